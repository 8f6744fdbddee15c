"""Bring the application's roles, and the database's settings and grants, without the provider's privileges.

A role that the target already has keeps its attributes and its password. Settings are applied for this database only.
A repeated copy also withdraws what an earlier one brought and the source no longer has.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass

import asyncpg

from matriarch.backup.postgresql.databases import format_names
from matriarch.backup.postgresql.logical.properties import read_properties
from matriarch.common.error_text import safe_error_text
from matriarch.online_import.catalog import USER_RELATION, USER_SCHEMAS, names, relations, user_object
from matriarch.online_import.guard import ROUTE_SETTING
from matriarch.online_import.side import Side, execute_secret
from matriarch.online_import.state import ImportRun, State
from matriarch.postgres.role_settings import assignment, parameter_name
from matriarch.postgres.scram import verifier
from matriarch.postgres.sql import literal, quote

_SERVICE_ROLE = re.compile(
    r"rds(_|\w*admin$)|cloudsql|alloydb|azure(_|su$)|neon_|supabase_|matriarch_|import_by_matriarch$"
)
_SAFE_GROUPS = {"pg_read_all_data", "pg_write_all_data", "pg_monitor", "pg_read_all_stats", "pg_read_all_settings"}
# pg_shdepend omits the bootstrap superuser, so owners come from the catalogs.
_ROLES = f"""
    WITH owners AS (
        SELECT relowner FROM pg_class c WHERE {USER_RELATION} AND relkind NOT IN ('i', 'c')
        UNION SELECT proowner FROM pg_proc o WHERE {user_object("o", "pronamespace")}
        UNION SELECT typowner FROM pg_type o WHERE {user_object("o", "typnamespace")}
        UNION SELECT nspowner FROM pg_namespace WHERE oid IN {USER_SCHEMAS} AND nspname <> 'public'
        UNION SELECT defaclrole FROM pg_default_acl
        UNION SELECT datdba FROM pg_database WHERE datname = current_database())
    SELECT rolname AS name, rolcanlogin AS login, rolinherit AS inherit, rolbypassrls AS bypass_rls,
           rolsuper AS superuser, rolsuper OR rolcreaterole OR rolcreatedb OR rolreplication AS privileged,
           rolconnlimit AS connection_limit, rolvaliduntil::text AS valid_until, r.oid IN (TABLE owners) AS owns,
           r.oid IN (TABLE owners UNION SELECT refobjid FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
                     WHERE datname = current_database()) AS referenced,
           array(SELECT DISTINCT pg_get_userbyid(roleid)::text FROM pg_auth_members m WHERE member = r.oid
                 AND coalesce((to_jsonb(m) ->> 'inherit_option')::bool, true)) AS groups,
           array(SELECT DISTINCT pg_get_userbyid(roleid)::text FROM pg_auth_members m WHERE member = r.oid
                 AND coalesce((to_jsonb(m) ->> 'set_option')::bool, true)) AS settable_groups
    FROM pg_roles r WHERE rolname !~ '^pg_' ORDER BY 1
"""
_SETTINGS = """
    SELECT CASE WHEN setrole <> 0 THEN pg_get_userbyid(setrole) END, item
    FROM pg_db_role_setting, unnest(setconfig) item
    WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) ORDER BY setdatabase
"""


@dataclass(frozen=True, slots=True)
class ServerRole:
    name: str
    login: bool
    inherit: bool
    bypass_rls: bool
    superuser: bool
    privileged: bool
    connection_limit: int
    valid_until: str | None
    owns: bool
    referenced: bool  # by an object or a grant in the database
    groups: list[str]  # whose privileges it inherits
    settable_groups: list[str]

    @property
    def of_provider(self) -> bool:
        return bool(_SERVICE_ROLE.match(self.name)) or (self.superuser and not self.owns)


async def read_roles(side: Side) -> dict[str, ServerRole]:
    return {row["name"]: ServerRole(**dict(row)) for row in await side.session.fetch(_ROLES)}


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
    if reduced := [role.name for role in created if role.privileged]:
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
        and (role.superuser or role.bypass_rls) != (other.superuser or other.bypass_rls)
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
    flags = {"LOGIN": role.login, "INHERIT": role.inherit} | ({"BYPASSRLS": role.bypass_rls} if superuser else {})
    words = [word if on else f"NO{word}" for word, on in flags.items()]
    words.append(f"CONNECTION LIMIT {role.connection_limit}")
    words += [f"VALID UNTIL {literal(role.valid_until)}"] if role.valid_until else []
    words += [f"PASSWORD {literal(password)}"] if password else []
    return " ".join(words)


async def _stored_verifiers(side: Side) -> dict[str, str]:
    # An MD5 hash is useless on a server that requires SCRAM, so its role counts as having no password.
    query = "SELECT rolname, rolpassword FROM pg_authid WHERE rolpassword LIKE 'SCRAM-%'"
    return {row[0]: row[1] for row in await side.session.fetch(query)} if side.superuser else {}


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
        present = {*ordinary[member].groups, *ordinary[member].settable_groups}
        groups = {renamed.get(group, group): group for group in (*role.groups, *role.settable_groups)}
        granted |= {(member, group) for group in groups if [member, group] in earlier}
        for group in sorted(groups.keys() & allowed - present - {member}):
            granted.add((member, group))
            options = f" WITH INHERIT {groups[group] in role.groups}, SET {groups[group] in role.settable_groups}"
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
    def subject(role: str) -> str:
        return (f"ROLE {quote(role)} IN " if role else "") + f"DATABASE {quote(run.target.database)}"

    restricted = await names(run.target.session, "SELECT name FROM pg_settings WHERE context <> 'user'")
    copied = set()
    for on_source, item in await run.source.session.fetch(_SETTINGS):
        name, _, value = item.partition("=")
        if on_source is None and name in ("default_transaction_read_only", ROUTE_SETTING):
            continue
        change = assignment(f"role={run.state.renamed_roles.get(value, value)}" if name == "role" else item)
        for role in counterparts.get(on_source, ()) if on_source else [""]:
            if name in restricted:
                run.state.warnings.append(f"Not copied, because it needs a superuser: {name} of {subject(role)}.")
            else:  # The value may be a secret.
                await _try(run, f"ALTER {subject(role)} SET {change}", f"{name} of {subject(role)}")
                copied.add((role, name))
    for role, name in _withdrawn(run.state, "settings", copied):
        await _try(run, f"ALTER {subject(role)} RESET {parameter_name(name)}")


async def _try(run: ImportRun, statement: str, label: str = "") -> None:
    try:
        await run.target.session.execute(statement)
    except (asyncpg.SyntaxOrAccessError, asyncpg.DataError, asyncpg.InvalidGrantorError) as error:
        run.state.warnings.append(f"Not copied: {label or statement} ({safe_error_text(error)}).")
