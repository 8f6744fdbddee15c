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
from matriarch.online_import.catalog import IMPORTED_RELATION, IMPORTED_SCHEMAS, names, relations, user_object
from matriarch.online_import.guard import ROUTE_SETTING
from matriarch.online_import.side import Side, execute_secret
from matriarch.online_import.state import ImportRun, State
from matriarch.postgres.role_settings import parameter_name
from matriarch.postgres.scram import verifier
from matriarch.postgres.sql import quote
from matriarch.sql import roles as server_roles
from matriarch.sql.roles import Role, StoredSetting, read_stored_settings

_SERVICE_ROLE = re.compile(
    r"rds(_|\w*admin$)|cloudsql|alloydb|azure(_|su$)|neon_|supabase_|matriarch_|import_by_matriarch$"
)
_SAFE_GROUPS = {"pg_read_all_data", "pg_write_all_data", "pg_monitor", "pg_read_all_stats", "pg_read_all_settings"}
_WITHHELD = {"SUPERUSER", "CREATEROLE", "CREATEDB", "REPLICATION"}
# pg_shdepend omits the bootstrap superuser, so owners come from the catalogs.
_ROLES_IN_USE = f"""
    WITH owners AS (
        SELECT relowner FROM pg_class c WHERE {IMPORTED_RELATION} AND relkind NOT IN ('i', 'c')
        UNION SELECT proowner FROM pg_proc o WHERE {user_object("o", "pronamespace")}
        UNION SELECT typowner FROM pg_type o WHERE {user_object("o", "typnamespace")}
        UNION SELECT nspowner FROM pg_namespace WHERE oid IN {IMPORTED_SCHEMAS} AND nspname <> 'public'
        UNION SELECT defaclrole FROM pg_default_acl
        UNION SELECT datdba FROM pg_database WHERE datname = current_database())
    SELECT ARRAY(TABLE owners), ARRAY(TABLE owners UNION SELECT refobjid FROM pg_shdepend
                                      JOIN pg_database d ON d.oid = dbid WHERE datname = current_database())
"""


@dataclass(frozen=True, kw_only=True)
class ServerRole(Role):
    owns: bool
    referenced: bool  # by an object or a grant in the database

    @property
    def bypasses_row_security(self) -> bool:
        return self.superuser or "BYPASSRLS" in self.attributes

    @property
    def of_provider(self) -> bool:
        return bool(_SERVICE_ROLE.match(self.name)) or (self.superuser and not self.owns)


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
    on_source, on_target = (await read_roles(source)).get(owner), (await read_roles(target)).get(owner)
    if on_target is None or on_target.superuser or (on_source and on_source.referenced):
        return {}
    return dict.fromkeys([source.owner] if source.superuser else [source.owner, source.login], owner)


async def copy_roles(run: ImportRun) -> None:
    """Create missing roles and update those created earlier. What the target refuses becomes a warning."""
    source, target, state = run.source, run.target, run.state
    on_source = await read_roles(source)
    roles = {name: role for name, role in on_source.items() if role.referenced or not role.of_provider}
    existing, passwords = await read_roles(target), await _verifiers(run)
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
    logins = {name for name, role in existing.items() if role.login}
    if omitted := [name for name, role in on_source.items() if role.superuser and role.login and name not in logins]:
        state.warnings.append(f"These superusers of the source have no login on the target: {format_names(omitted)}.")
    if reduced := [role.name for role in created if role.attributes & _WITHHELD]:
        state.warnings.append(
            f"Created without SUPERUSER, CREATEROLE, CREATEDB or REPLICATION: {format_names(reduced)}."
        )
    known = passwords.keys() | (await _stored_verifiers(target)).keys()
    state.roles_without_password = [r.name for r in created if r.login and not r.of_provider and r.name not in known]
    roles = {name: role for name, role in roles.items() if not role.of_provider}
    await _compare_row_security(run, roles, existing)
    ordinary = {name: role for name, role in existing.items() if not role.superuser}
    await _copy_memberships(run, roles, ordinary)
    counterparts = {name: {name, state.renamed_roles.get(name, name)} & ordinary.keys() for name in roles}
    await _copy_database_grants(run, counterparts)
    await _copy_settings(run, counterparts)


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
    found = await _stored_verifiers(run.source)
    for name, password in given.items():
        if password:  # A pooler's clients need the same password to keep its verifier.
            found[name] = verifier(password, hashlib.sha256(f"{run.state.id} {name}".encode()).digest()[:16])
    salts = run.state.copied.setdefault("salts", [])
    salts += [entry for name, value in found.items() if (entry := [name, value.split("$")[1]]) not in salts]
    on_target = await _stored_verifiers(run.target)
    return found | {name: value for name, value in on_target.items() if [name, value.split("$")[1]] not in salts}


async def _copy_memberships(run: ImportRun, roles: dict[str, ServerRole], ordinary: dict[str, ServerRole]) -> None:
    renamed = run.state.renamed_roles
    allowed = _SAFE_GROUPS | ({renamed.get(name, name) for name in roles} & ordinary.keys())
    granted, earlier = set[tuple[str, str]](), run.state.copied.get("memberships", [])
    for name, role in roles.items():
        member = renamed.get(name, name)
        if member not in ordinary:
            continue
        if member != name and name in run.state.created_roles:  # Its URL keeps working.
            await _try(run, f"GRANT {quote(member)} TO {quote(name)}")
        present = {group for group, each in ordinary[member].groups.items() if each.inherit or each.set}
        groups = {renamed.get(group, group): each for group, each in role.groups.items() if each.inherit or each.set}
        granted |= {(member, group) for group in groups if [member, group] in earlier}
        for group in sorted(groups.keys() & allowed - present - {member}):
            granted.add((member, group))
            options = f" WITH INHERIT {groups[group].inherit}, SET {groups[group].set}"
            await _try(run, f"GRANT {quote(group)} TO {quote(member)}{options if run.source.major >= 16 else ''}")
    for member, group in _withdrawn(run.state, "memberships", granted):
        await _try(run, f"REVOKE {quote(group)} FROM {quote(member)}")


async def _copy_database_grants(run: ImportRun, counterparts: dict[str, set[str]]) -> None:
    source, database = run.source, quote(run.target.database)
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
    for on_source, _, name, value in await read_stored_settings(run.source.session, ["", run.source.database]):
        if not on_source and name in ("default_transaction_read_only", ROUTE_SETTING):
            continue
        on_target = run.state.renamed_roles.get(value, value) if name == "role" else value
        for role in counterparts.get(on_source, ()) if on_source else [""]:
            setting = StoredSetting(role, database, name, on_target)
            if name in restricted:
                run.state.warnings.append(f"Not copied, because it needs a superuser: {name} of {setting.subject}.")
            else:  # The value may be a secret.
                await _try(run, setting.set_sql(), f"{name} of {setting.subject}")
                copied.add((role, name))
    for role, name in _withdrawn(run.state, "settings", copied):
        await _try(run, f"ALTER {StoredSetting(role, database, name, '').subject} RESET {parameter_name(name)}")


async def _try(run: ImportRun, statement: str, label: str = "") -> None:
    try:
        await run.target.session.execute(statement)
    except (asyncpg.SyntaxOrAccessError, asyncpg.DataError, asyncpg.InvalidGrantorError) as error:
        run.state.warnings.append(f"Not copied: {label or statement} ({safe_error_text(error)}).")
