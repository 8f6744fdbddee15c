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
        return {name: each for name, each in self.groups.items() if each.inherit or each.set}

    @property
    def is_service(self) -> bool:
        return bool(PROVIDER_ROLE.match(self.name) or _OPERATOR_ROLE.match(self.name))

    @property
    def of_provider(self) -> bool:
        return self.is_service or (self.superuser and not self.owns)

    @property
    def is_plain_group(self) -> bool:
        """Whether it looks as an import creates a provider's role, and not like that of the target's own provider."""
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
    session = run.source.session
    used = {run.source.login, *run.options.passwords, *_DATA_GROUPS}
    used |= {grant.grantee or "" for grant in await read_grants(session, ON_DATABASES, "datname = current_database()")}
    used |= {setting.role for setting in await read_stored_settings(session, [run.source.database])}
    is_public = bool(await read_grants(session, ON_RELATIONS, f"grantee = 0 AND {IMPORTED_RELATION}"))
    for name, role in on_source.items():
        if role.referenced or (not role.of_provider and (is_public or role.groups.keys() & _SAFE_GROUPS)):
            used.add(name)
    members = _reachable(used, [(group, name) for name, role in on_source.items() for group in role.usable_groups])
    used = {name for name, role in on_source.items() if name in members and not role.of_provider}
    used = _reachable(used, [(name, group) for name, role in on_source.items() for group in role.usable_groups])
    return {name: role for name, role in on_source.items() if role.referenced or name in used}


def _reachable(start: set[str], edges: list[tuple[str, str]]) -> set[str]:
    while more := {end for begin, end in edges if begin in start} - start:
        start = start | more
    return start


async def copy_roles(run: ImportRun) -> None:
    """Create missing roles and update those created earlier. What the target refuses becomes a warning."""
    source = run.source
    target = run.target
    state = run.state
    on_source = await read_roles(source)
    roles = await used_roles(run, on_source) | {
        name: on_source[name] for name in on_source.keys() & state.created_roles
    }
    existing = await read_roles(target)
    passwords = await _verifiers(run)
    state.warnings = []
    if await target.session.fetchval("SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = current_user"):
        state.created_roles = sorted({*state.created_roles, *(roles.keys() - existing.keys())})
        await run.save()
    created = [roles[name] for name in state.created_roles if name in roles]
    for role in created:
        statement = f"{'ALTER' if role.name in existing else 'CREATE'} ROLE {quote(role.name)} "
        statement += _attributes(role, passwords.get(role.name), superuser=target.superuser)
        await execute_secret(target.session, statement)
        if role.owns and not target.superuser and role.name not in state.renamed_roles:
            await _try(run, f"GRANT {quote(role.name)} TO CURRENT_USER")
    for name in sorted((existing.keys() - on_source.keys()).intersection(state.created_roles)):
        await _try(run, f"ALTER ROLE {quote(name)} NOLOGIN")
    existing = await read_roles(target)
    if missing := sorted(roles.keys() - existing.keys() - state.renamed_roles.keys()):
        state.warnings.append(f"The target's login cannot create these roles: {format_names(missing)}.")
    own = {name: role for name, role in roles.items() if not role.of_provider}
    await _find_missing_passwords(run, own, existing, passwords)
    await _compare_row_security(run, own, existing)
    # Logins may have their ordinary privileges through a provider's role, which arrives without its powers.
    harmless = {*state.created_roles, *state.renamed_roles, *(n for n, role in existing.items() if role.is_plain_group)}
    roles = own | {name: role for name, role in roles.items() if name in harmless and not _OPERATOR_ROLE.match(name)}
    ordinary = {name: role for name, role in existing.items() if not role.superuser}
    await _copy_memberships(run, roles, ordinary)
    counterparts = {name: {name, state.renamed_roles.get(name, name)} & ordinary.keys() for name in roles}
    await _copy_database_grants(run, counterparts)
    await _copy_settings(run, {name: counterparts[name] for name in own})


async def _find_missing_passwords(
    run: ImportRun, roles: dict[str, ServerRole], existing: dict[str, ServerRole], passwords: dict[str, str]
) -> None:
    state = run.state
    target = run.target
    logins = {
        each for name, role in roles.items() if role.login for each in (name, state.renamed_roles.get(name, name))
    }
    logins &= existing.keys() - {target.login}
    if target.superuser:
        stored = await server_roles.read_roles(target.session, passwords=True)
        state.roles_without_password = sorted(name for name in logins if not stored[name].verifier)
        return
    state.roles_without_password = sorted(logins.intersection(state.created_roles) - passwords.keys())
    if unknown := sorted(logins.difference(state.created_roles)):
        state.warnings.append(f"The target's login cannot see whether these have a password: {', '.join(unknown)}.")


async def _compare_row_security(run: ImportRun, roles: dict[str, ServerRole], existing: dict[str, ServerRole]) -> None:
    changed = [
        other.name
        for name, role in roles.items()
        if (other := existing.get(run.state.renamed_roles.get(name, name)))
        and role.bypasses_row_security != other.bypasses_row_security
    ]
    if changed and await relations(run.source.session, "relrowsecurity"):
        run.state.warnings.append(f"These roles bypass row security on only one side: {format_names(changed)}.")


def _withdrawn(state: State, kind: str, current: set[tuple[str, str]]) -> list[tuple[str, str]]:
    """Record what is copied now, and return what only the last copy had."""
    earlier = {(role, item) for role, item in state.copied.get(kind, ())}
    state.copied[kind] = sorted(map(list, current))
    return sorted(earlier - current)


def _attributes(role: ServerRole, password: str | None, *, superuser: bool) -> str:
    if role.of_provider:
        return "NOLOGIN"
    keywords = ["LOGIN", "INHERIT", *(["BYPASSRLS"] if superuser else [])]
    return replace(role, verifier=password).options_sql(keywords, exists=True)


async def _stored_verifiers(side: Side) -> dict[str, str]:
    # An MD5 hash is useless on a server that requires SCRAM, so its role counts as having no password.
    roles = await server_roles.read_roles(side.session, passwords=side.superuser)
    return {name: role.verifier for name, role in roles.items() if role.verifier and role.verifier.startswith("SCRAM-")}


async def _verifiers(run: ImportRun) -> dict[str, str]:
    """Return the passwords to set. One that the user has set on the target stays: it has another salt."""
    given = {run.source.login: run.source.server.password, **run.options.passwords}
    verifiers = await _stored_verifiers(run.source)
    for name, password in given.items():
        if password:  # A pooler's clients need the same password to keep its verifier.
            verifiers[name] = verifier(password, hashlib.sha256(f"{run.state.id} {name}".encode()).digest()[:16])
    salts = run.state.copied.setdefault("salts", [])
    salts += [entry for name, value in verifiers.items() if (entry := [name, value.split("$")[1]]) not in salts]
    on_target = await _stored_verifiers(run.target)
    return verifiers | {name: value for name, value in on_target.items() if [name, value.split("$")[1]] not in salts}


async def _copy_memberships(run: ImportRun, roles: dict[str, ServerRole], ordinary: dict[str, ServerRole]) -> None:
    renamed = run.state.renamed_roles
    allowed = _SAFE_GROUPS | ({renamed.get(name, name) for name in roles} & ordinary.keys())
    granted = set[tuple[str, str]]()
    earlier = run.state.copied.get("memberships", [])
    for name, role in roles.items():
        member = renamed.get(name, name)
        if member not in ordinary:
            continue
        if member != name and name in run.state.created_roles:  # Its URL keeps working.
            await _try(run, f"GRANT {quote(member)} TO {quote(name)}")
        present = set(ordinary[member].usable_groups)
        groups = {renamed.get(group, group): each for group, each in role.usable_groups.items()}
        granted |= {(member, group) for group in groups if [member, group] in earlier}
        for group in sorted(groups.keys() & allowed - present - {member}):
            granted.add((member, group))
            options = f" WITH INHERIT {groups[group].inherit}, SET {groups[group].set}"
            await _try(run, f"GRANT {quote(group)} TO {quote(member)}{options if run.source.major >= 16 else ''}")
    for member, group in _withdrawn(run.state, "memberships", granted):
        await _try(run, f"REVOKE {quote(group)} FROM {quote(member)}")


async def _copy_database_grants(run: ImportRun, counterparts: dict[str, set[str]]) -> None:
    source = run.source
    database = quote(run.target.database)
    properties = await read_properties(source.session, source.database, version=source.major * 10000)
    owner = run.state.renamed_roles.get(source.owner, source.owner)
    if owner != run.target.owner:
        change = "ALTER DATABASE {} OWNER TO {}" if run.target.superuser else "GRANT ALL ON DATABASE {} TO {}"
        await _try(run, change.format(database, quote(owner)))
    if properties.grants is not None:
        statements = [f"REVOKE ALL ON DATABASE {database} FROM PUBLIC"]
        for grant in properties.grants:
            grantees = [*map(quote, counterparts.get(grant.grantee, ()))] if grant.grantee else ["PUBLIC"]
            statements += [f"GRANT {grant.privilege} ON DATABASE {database} TO {grantee}" for grantee in grantees]
        await run.target.session.execute("; ".join(statements))
        granted = {(role, g.privilege) for g in properties.grants for role in counterparts.get(g.grantee or "", ())}
        for role, privilege in _withdrawn(run.state, "grants", granted):
            await _try(run, f"REVOKE {quote(privilege.lower())} ON DATABASE {database} FROM {quote(role)}")


async def _copy_settings(run: ImportRun, counterparts: dict[str, set[str]]) -> None:
    database = run.target.database
    restricted = await names(run.target.session, "SELECT name FROM pg_settings WHERE context <> 'user'")
    copied = set()
    for stored in await read_stored_settings(run.source.session, ["", run.source.database]):
        on_source, _, name, value = stored
        if is_closing_setting(stored) or name in restricted:
            continue
        on_target = run.state.renamed_roles.get(value, value) if name == "role" else value
        for role in counterparts.get(on_source, ()) if on_source else [""]:
            setting = StoredSetting(role, database, name, on_target)
            await _try(run, setting.set_sql(), f"{name} of {setting.subject}")  # The value may be a secret.
            copied.add((role, name))
    for role, name in _withdrawn(run.state, "settings", copied):
        await _try(run, f"ALTER {StoredSetting(role, database, name, '').subject} RESET {parameter_name(name)}")


async def _try(run: ImportRun, statement: str, label: str = "") -> None:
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
