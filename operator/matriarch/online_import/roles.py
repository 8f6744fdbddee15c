"""Bring the application's roles, and the database's settings and grants, without the provider's privileges.

A role that the target already has keeps its attributes and its password. Settings are applied for this database only.
A repeated copy also withdraws what an earlier one brought and the source no longer has.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass, replace

import asyncpg

from matriarch.backup.postgresql.databases import format_names
from matriarch.backup.postgresql.logical.properties import read_properties
from matriarch.common.error_text import safe_error_text
from matriarch.online_import.catalog import IMPORTED_RELATION, IMPORTED_SCHEMAS, kept, names, relations, user_object
from matriarch.online_import.settings import is_closing_setting
from matriarch.online_import.side import Side, execute_secret
from matriarch.online_import.state import ImportRun, State
from matriarch.postgres.providers import PROVIDER_ROLE
from matriarch.postgres.role_settings import parameter_name
from matriarch.postgres.scram import verifier
from matriarch.postgres.sql import quote
from matriarch.sql import roles as server_roles
from matriarch.sql.grants import ON_DATABASES, ON_RELATIONS, read_grants
from matriarch.sql.roles import Membership, Role, StoredSetting, read_stored_settings

# The roles that Matriarch and CloudNativePG create for themselves.
_OPERATOR_ROLE = re.compile(
    r"matriarch_|(import_by_matriarch|streaming_replica|cnpg_metrics_exporter|cnpg_pooler_pgbouncer)$"
)
_DATA_GROUPS = {"pg_read_all_data", "pg_write_all_data"}
_SAFE_GROUPS = {*_DATA_GROUPS, "pg_monitor", "pg_read_all_stats", "pg_read_all_settings"}
_SALT_BYTES = 16
# pg_shdepend omits the bootstrap superuser (OID 10), so owners and its grants come from the catalogs.
_ROLES_IN_USE = f"""
    WITH owners AS (
        SELECT relowner FROM pg_class c WHERE {IMPORTED_RELATION} AND relkind NOT IN ('i', 'c')
        UNION SELECT proowner FROM pg_proc o WHERE {user_object("o", "pronamespace")}
        UNION SELECT typowner FROM pg_type o WHERE {user_object("o", "typnamespace")}
        UNION SELECT nspowner FROM pg_namespace WHERE oid IN {IMPORTED_SCHEMAS} AND nspname <> 'public'
        UNION SELECT defaclrole FROM pg_default_acl o WHERE {kept("o")}
        UNION SELECT datdba FROM pg_database WHERE datname = current_database())
    SELECT ARRAY(TABLE owners), ARRAY(
        TABLE owners
        UNION SELECT refobjid FROM pg_shdepend o JOIN pg_database d ON d.oid = dbid
              WHERE datname = current_database() AND {kept("o", "classid", "objid")}
        UNION SELECT 10 FROM pg_policy WHERE 10 = ANY (polroles)
        UNION SELECT 10 FROM (SELECT relacl FROM pg_class WHERE relowner <> 10
                              UNION ALL SELECT proacl FROM pg_proc WHERE proowner <> 10
                              UNION ALL SELECT nspacl FROM pg_namespace WHERE nspowner <> 10
                              UNION ALL SELECT defaclacl FROM pg_default_acl) lists (acl), unnest(acl) item
              WHERE btrim(split_part(item::text, '=', 1), '"') = pg_get_userbyid(10))
"""


@dataclass(frozen=True, kw_only=True)
class ServerRole(Role):
    owns: bool
    referenced: bool  # by an object or a grant in the database

    @property
    def bypasses_row_security(self) -> bool:
        return self.superuser or "BYPASSRLS" in self.attributes

    @property
    def usable_groups(self) -> dict[str, Membership]:
        return {name: membership for name, membership in self.groups.items() if membership.inherit or membership.set}

    @property
    def is_service(self) -> bool:
        return bool(PROVIDER_ROLE.match(self.name) or _OPERATOR_ROLE.match(self.name))

    @property
    def of_provider(self) -> bool:
        return self.is_service or (self.superuser and not self.owns)

    @property
    def is_plain_group(self) -> bool:
        """Whether the role has no special attributes or groups.

        An import creates the roles of the source's provider in this form. The target's own provider gives them more.
        """
        return self.attributes <= {"INHERIT"} and self.groups.keys() <= _SAFE_GROUPS


async def read_roles(side: Side) -> dict[str, ServerRole]:
    ((owners, referenced),) = await side.session.fetch(_ROLES_IN_USE)
    return {
        name: ServerRole(**vars(role), owns=role.oid in owners, referenced=role.oid in referenced)
        for name, role in (await server_roles.read_roles(side.session, passwords=False)).items()
        if not name.startswith("pg_")
    }


async def renamed_roles(source: Side, target: Side, owner: str | None) -> dict[str, str]:
    """Map the source's owner to the target's, if that is an ordinary role that the source database does not use."""
    owner = owner or target.owner
    on_source = (await read_roles(source)).get(owner)
    on_target = (await read_roles(target)).get(owner)
    if on_target is None or on_target.superuser or (on_source and on_source.referenced):
        return {}
    return dict.fromkeys([source.owner] if source.superuser else [source.owner, source.login], owner)


async def used_roles(run: ImportRun, on_source: dict[str, ServerRole]) -> dict[str, ServerRole]:
    """Return the roles that the database uses, with their members and the groups of all these."""
    direct_users = await _direct_users(run, on_source)
    member_to_group = [(name, group) for name, role in on_source.items() for group in role.usable_groups]
    group_to_member = [(group, member) for member, group in member_to_group]

    with_members = _reachable(direct_users, group_to_member)
    application_roles = {name for name, role in on_source.items() if name in with_members and not role.of_provider}
    with_groups = _reachable(application_roles, member_to_group)
    return {name: role for name, role in on_source.items() if role.referenced or name in with_groups}


async def _direct_users(run: ImportRun, on_source: dict[str, ServerRole]) -> set[str]:
    """Return the roles that the import or the database names, and those that need no grant of their own."""
    session = run.source.session
    database_grants = await read_grants(session, ON_DATABASES, "datname = current_database()")
    settings = await read_stored_settings(session, [run.source.database])
    public_grants = await read_grants(session, ON_RELATIONS, f"grantee = 0 AND {IMPORTED_RELATION}")

    users = {run.source.login, *run.options.passwords, *_DATA_GROUPS}
    users.update(grant.grantee or "" for grant in database_grants)
    users.update(setting.role for setting in settings)
    for name, role in on_source.items():
        has_implicit_access = bool(public_grants) or not _SAFE_GROUPS.isdisjoint(role.groups)
        if role.referenced or (has_implicit_access and not role.of_provider):
            users.add(name)
    return users


def _reachable(start: set[str], edges: list[tuple[str, str]]) -> set[str]:
    reached = set(start)
    while True:
        successors = {end for begin, end in edges if begin in reached}
        if successors <= reached:
            return reached
        reached |= successors


async def copy_roles(run: ImportRun) -> None:
    """Create missing roles and update those created earlier. What the target refuses becomes a warning."""
    state = run.state
    on_source = await read_roles(run.source)
    roles = await used_roles(run, on_source)
    for name in on_source.keys() & state.created_roles:
        roles[name] = on_source[name]
    preexisting = await read_roles(run.target)
    passwords = await _verifiers(run)

    state.warnings = []
    await _create_or_update_roles(run, roles, preexisting, passwords)
    await _disable_dropped_roles(run, on_source, preexisting)

    on_target = await read_roles(run.target)
    missing = sorted(name for name in roles if name not in on_target and name not in state.renamed_roles)
    if missing:
        state.warnings.append(f"The target's login cannot create these roles: {format_names(missing)}.")
    application_roles = {name: role for name, role in roles.items() if not role.of_provider}
    await _find_missing_passwords(run, application_roles, on_target, passwords)
    await _compare_row_security(run, application_roles, on_target)

    grantees = application_roles | _harmless_roles(state, roles, on_target)
    non_superusers = {name: role for name, role in on_target.items() if not role.superuser}
    await _copy_memberships(run, grantees, non_superusers)
    counterparts = {name: _old_and_new_name(state, name) & non_superusers.keys() for name in grantees}
    await _copy_database_grants(run, counterparts)
    await _copy_settings(run, {name: counterparts[name] for name in application_roles})


async def _create_or_update_roles(
    run: ImportRun, roles: dict[str, ServerRole], existing: dict[str, ServerRole], passwords: dict[str, str]
) -> None:
    state = run.state
    target = run.target
    if await target.session.fetchval("SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = current_user"):
        new_names = roles.keys() - existing.keys()
        state.created_roles = sorted(new_names.union(state.created_roles))
        await run.save()

    created = [roles[name] for name in state.created_roles if name in roles]
    for role in created:
        verb = "ALTER" if role.name in existing else "CREATE"
        attributes = _attributes(role, passwords.get(role.name), superuser=target.superuser)
        await execute_secret(target.session, f"{verb} ROLE {quote(role.name)} {attributes}")
        if role.owns and not target.superuser and role.name not in state.renamed_roles:
            await _execute_or_warn(run, f"GRANT {quote(role.name)} TO CURRENT_USER")


async def _disable_dropped_roles(
    run: ImportRun, on_source: dict[str, ServerRole], on_target: dict[str, ServerRole]
) -> None:
    """Take LOGIN from the roles that an earlier copy created and the source no longer has."""
    for name in sorted(on_target):
        if name in run.state.created_roles and name not in on_source:
            await _execute_or_warn(run, f"ALTER ROLE {quote(name)} NOLOGIN")


def _harmless_roles(
    state: State, roles: dict[str, ServerRole], on_target: dict[str, ServerRole]
) -> dict[str, ServerRole]:
    """Return the roles that have none of a provider's powers on the target.

    Logins may have their ordinary privileges through a provider's role, so its grants must be copied too.
    """
    plain_groups = [name for name, role in on_target.items() if role.is_plain_group]
    harmless = {*state.created_roles, *state.renamed_roles, *plain_groups}
    return {name: role for name, role in roles.items() if name in harmless and not _OPERATOR_ROLE.match(name)}


def _old_and_new_name(state: State, name: str) -> set[str]:
    return {name, state.renamed_roles.get(name, name)}


async def _find_missing_passwords(
    run: ImportRun, roles: dict[str, ServerRole], existing: dict[str, ServerRole], passwords: dict[str, str]
) -> None:
    state = run.state
    target = run.target
    logins: set[str] = set()
    for name, role in roles.items():
        if role.login:
            logins |= _old_and_new_name(state, name)
    logins.intersection_update(existing)
    logins.discard(target.login)

    if target.superuser:
        stored = await server_roles.read_roles(target.session, passwords=True)
        state.roles_without_password = sorted(name for name in logins if not stored[name].verifier)
        return
    state.roles_without_password = sorted(logins.intersection(state.created_roles) - passwords.keys())
    if unknown := sorted(logins.difference(state.created_roles)):
        state.warnings.append(f"The target's login cannot see whether these have a password: {', '.join(unknown)}.")


async def _compare_row_security(run: ImportRun, roles: dict[str, ServerRole], existing: dict[str, ServerRole]) -> None:
    changed: list[str] = []
    for name, role in roles.items():
        counterpart = existing.get(run.state.renamed_roles.get(name, name))
        if counterpart and role.bypasses_row_security != counterpart.bypasses_row_security:
            changed.append(counterpart.name)
    if changed and await relations(run.source.session, "relrowsecurity"):
        run.state.warnings.append(f"These roles bypass row security on only one side: {format_names(changed)}.")


def _read_copied(state: State, kind: str) -> set[tuple[str, str]]:
    """Return the pairs of role and item, such as a group or a salt, that the import has given the target."""
    return {(role, item) for role, item in state.copied.get(kind, ())}


def _add_copied(state: State, kind: str, pairs: list[tuple[str, str]]) -> None:
    recorded = _read_copied(state, kind)
    state.copied.setdefault(kind, []).extend(list(pair) for pair in pairs if pair not in recorded)


def _replace_copied(state: State, kind: str, current: set[tuple[str, str]]) -> list[tuple[str, str]]:
    """Record what is copied now, and return what only the last copy had."""
    earlier = _read_copied(state, kind)
    state.copied[kind] = sorted(map(list, current))
    return sorted(earlier - current)


def _attributes(role: ServerRole, password: str | None, *, superuser: bool) -> str:
    if role.of_provider:
        return "NOLOGIN"
    keywords = ["LOGIN", "INHERIT"]
    if superuser:
        keywords.append("BYPASSRLS")
    return replace(role, verifier=password).options_sql(keywords, exists=True)


async def _stored_verifiers(side: Side) -> dict[str, str]:
    # An MD5 hash is useless on a server that requires SCRAM, so its role counts as having no password.
    roles = await server_roles.read_roles(side.session, passwords=side.superuser)
    return {name: role.verifier for name, role in roles.items() if role.verifier and role.verifier.startswith("SCRAM-")}


async def _verifiers(run: ImportRun) -> dict[str, str]:
    """Return the passwords to set. One that the user has set on the target stays: it has another salt."""
    plain_passwords = {run.source.login: run.source.server.password, **run.options.passwords}
    verifiers = await _stored_verifiers(run.source)
    for name, password in plain_passwords.items():
        if password:
            # The salt is not random, so that a repeated copy keeps the verifier that a pooler's clients depend on.
            salt = hashlib.sha256(f"{run.state.id} {name}".encode()).digest()[:_SALT_BYTES]
            verifiers[name] = verifier(password, salt)
    _add_copied(run.state, "salts", [(name, _salt_of(value)) for name, value in verifiers.items()])

    imported_salts = _read_copied(run.state, "salts")
    on_target = await _stored_verifiers(run.target)
    for name, target_verifier in on_target.items():
        if (name, _salt_of(target_verifier)) not in imported_salts:
            verifiers[name] = target_verifier
    return verifiers


def _salt_of(scram_verifier: str) -> str:
    """Return the middle part of `SCRAM-SHA-256$iterations:salt$keys`."""
    return scram_verifier.split("$")[1]


async def _copy_memberships(
    run: ImportRun, roles: dict[str, ServerRole], non_superusers: dict[str, ServerRole]
) -> None:
    renamed = run.state.renamed_roles
    target_names = {renamed.get(name, name) for name in roles}
    allowed_groups = _SAFE_GROUPS | target_names.intersection(non_superusers)
    granted = set[tuple[str, str]]()
    granted_earlier = _read_copied(run.state, "memberships")
    for name, role in roles.items():
        member = renamed.get(name, name)
        if member not in non_superusers:
            continue
        if member != name and name in run.state.created_roles:
            # A client that still logs in under the old name gets the privileges of the renamed role.
            await _execute_or_warn(run, f"GRANT {quote(member)} TO {quote(name)}")

        groups = {renamed.get(group, group): membership for group, membership in role.usable_groups.items()}
        granted |= {(member, group) for group in groups if (member, group) in granted_earlier}
        current_groups = {member, *non_superusers[member].usable_groups}
        missing_groups = [group for group in groups if group in allowed_groups and group not in current_groups]
        for group in sorted(missing_groups):
            granted.add((member, group))
            statement = f"GRANT {quote(group)} TO {quote(member)}"
            if run.source.major >= 16:
                statement += f" WITH INHERIT {groups[group].inherit}, SET {groups[group].set}"
            await _execute_or_warn(run, statement)

    for member, group in _replace_copied(run.state, "memberships", granted):
        await _execute_or_warn(run, f"REVOKE {quote(group)} FROM {quote(member)}")


async def _copy_database_grants(run: ImportRun, counterparts: dict[str, set[str]]) -> None:
    source = run.source
    database = quote(run.target.database)
    properties = await read_properties(source.session, source.database, version=source.major * 10000)
    owner = run.state.renamed_roles.get(source.owner, source.owner)
    if owner != run.target.owner:
        change = "ALTER DATABASE {} OWNER TO {}" if run.target.superuser else "GRANT ALL ON DATABASE {} TO {}"
        await _execute_or_warn(run, change.format(database, quote(owner)))
    if properties.grants is None:
        return

    statements = [f"REVOKE ALL ON DATABASE {database} FROM PUBLIC"]
    granted: set[tuple[str, str]] = set()
    for grant in properties.grants:
        if not grant.grantee:
            statements.append(f"GRANT {grant.privilege} ON DATABASE {database} TO PUBLIC")
            continue
        for role in counterparts.get(grant.grantee, ()):
            statements.append(f"GRANT {grant.privilege} ON DATABASE {database} TO {quote(role)}")
            granted.add((role, grant.privilege))
    await run.target.session.execute("; ".join(statements))

    for role, privilege in _replace_copied(run.state, "grants", granted):
        await _execute_or_warn(run, f"REVOKE {quote(privilege.lower())} ON DATABASE {database} FROM {quote(role)}")


async def _copy_settings(run: ImportRun, counterparts: dict[str, set[str]]) -> None:
    database = run.target.database
    restricted = await names(run.target.session, "SELECT name FROM pg_settings WHERE context <> 'user'")
    copied = set()
    for stored in await read_stored_settings(run.source.session, ["", run.source.database]):
        source_role, _, name, value = stored
        if is_closing_setting(stored) or name in restricted:
            continue
        target_value = run.state.renamed_roles.get(value, value) if name == "role" else value
        # A setting without a role applies to the whole database.
        target_roles = counterparts.get(source_role, set()) if source_role else {""}
        for role in target_roles:
            setting = StoredSetting(role, database, name, target_value)
            label = f"{name} of {setting.subject}"  # The value may be a secret.
            await _execute_or_warn(run, setting.set_sql(), label)
            copied.add((role, name))
    for role, name in _replace_copied(run.state, "settings", copied):
        subject = StoredSetting(role, database, name, "").subject
        await _execute_or_warn(run, f"ALTER {subject} RESET {parameter_name(name)}")


async def _execute_or_warn(run: ImportRun, statement: str, label: str = "") -> None:
    try:
        async with run.target.session.transaction():
            await run.target.session.execute(statement)
    except (
        asyncpg.SyntaxOrAccessError,
        asyncpg.DataError,
        asyncpg.InvalidGrantorError,
        asyncpg.FeatureNotSupportedError,
    ) as error:
        run.state.warnings.append(f"Not copied: {label or statement} ({safe_error_text(error)}).")
