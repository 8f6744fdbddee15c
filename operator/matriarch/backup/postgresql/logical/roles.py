"""Dump roles as idempotent SQL that creates missing roles and leaves existing ones unchanged.

pg_dumpall is not used because it cannot exclude roles, fails on the first role that exists, and would reset the
passwords of the target's own roles (docs/decisions/backup-engine.md). An existing role keeps its password, because the
target's Secrets hold the current password and not the one in the backup.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

import asyncpg

from matriarch.backup.postgresql.logical.sql_statements import Statements
from matriarch.decide.role.rotation import login_roles
from matriarch.postgres.role_settings import assignment, parameter_name
from matriarch.postgres.sql import literal, quote
from matriarch.sql.server import Session

# The operator's own roles and PostgreSQL's belong to the server, not to the application.
_OURS = "rolname !~ '^pg_' AND rolname !~ '^matriarch_' AND rolname <> 'postgres'"
_ROLES = """
    SELECT oid, *, rolvaliduntil::pg_catalog.text AS until, -- 'infinity' too, which no datetime can be
           shobj_description(oid, 'pg_authid') AS comment FROM pg_catalog.{table} WHERE {ours}
    ORDER BY rolname COLLATE "C"
"""
_HASH = "pg_catalog.hashnameextended(rolname, 0)"
"""Hashes the bytes of a role name. Each database interprets names in its own encoding, wherever they were created."""
_CREATE = re.compile(rb'^ *CREATE ROLE "((?:[^"]|"")+)"', re.MULTILINE)
_GRANT = re.compile(rb'^GRANT "(?:[^"]|"")+" TO "((?:[^"]|"")+)"(?: WITH [A-Z, ]+)?;\n', re.MULTILINE)
_FOR_ALL = re.compile(
    rb"(?:\s|--[^\n]*\n)*(?:ALTER ROLE ALL SET |DO \$\w+\$\nBEGIN\n  BEGIN GRANT "
    rb"|GRANT (?:SET|ALTER SYSTEM) ON PARAMETER )"
)
SKIP_MARKER = "passed over: "
"""Starts the warning for a skipped statement. Stored backups contain it in their SQL: do not reword it."""
PASSED_OVER = re.compile(f"{SKIP_MARKER}.*")
"""Matches psql's warning about a statement that the target does not support or could not run."""


@dataclass(frozen=True, slots=True)
class RolesText:
    sql: str
    passwords: bool  # False if this login may not read pg_authid.
    known: frozenset[int]  # The _HASH of every role name that existed.


async def dump_roles(session: Session) -> RolesText:
    """Dump the application's roles.

    This covers attributes, password verifiers, settings, comments, parameter privileges, security labels and
    memberships. `session` must be in a transaction with a single snapshot, so that no membership refers to a role that
    was created after the roles were read.
    """
    try:
        async with session.transaction():  # Use a savepoint, so that an error does not abort the caller's transaction.
            roles = await session.fetch(_ROLES.format(table="pg_authid", ours=_OURS))
        passwords = True
    except asyncpg.InsufficientPrivilegeError:
        roles = await session.fetch(_ROLES.format(table="pg_roles", ours=_OURS))
        passwords = False
    settings: dict[int, list[str]] = {}
    for row in await session.fetch(
        "SELECT setrole, setconfig FROM pg_catalog.pg_db_role_setting WHERE setdatabase = 0"
    ):
        settings[row["setrole"]] = row["setconfig"]
    granted, labels = await _parameters(session), await _labels(session)

    # The databases contain grants to the operator's roles, so a server without the operator needs those roles to load
    # the dump. A server initialized with another superuser name also lacks postgres, and event triggers must be owned
    # by a superuser.
    names = await session.fetch("""
        SELECT rolname, CASE WHEN rolname = 'postgres' AND rolsuper THEN 'SUPERUSER ' ELSE '' END AS options
        FROM pg_catalog.pg_roles WHERE rolname ~ '^matriarch_' OR rolname = 'postgres' ORDER BY 1
    """)
    parts = [_if_missing(n["rolname"], f"CREATE ROLE {quote(n['rolname'])} {n['options']}NOLOGIN;") for n in names]
    parts += [
        _create(
            role,
            settings.get(role["oid"], ()),
            [*granted.get(role["oid"], ()), *labels.get(role["oid"], ())],
            passwords=passwords,
        )
        for role in roles
    ]
    parts.append(await _memberships(session))
    parts += [do_block(f"BEGIN\n  {grant}\nEND") for grant in granted.get(0, ())]
    parts += [f"ALTER ROLE ALL SET {assignment(item)};" for item in settings.get(0, ())]
    text = "\n".join(("-- Roles. Those that exist stay as they are.\n", *parts)) + "\n"
    known = await session.fetch(f"SELECT {_HASH} FROM pg_catalog.pg_roles")  # noqa: S608 - made of constants
    return RolesText(text, passwords, frozenset(name for (name,) in known))


async def find_new_roles(session: Session, known: Collection[int]) -> dict[int, str]:
    """Return the roles that are not in `known`, by hash. A database dumped with a later snapshot may refer to them."""
    late = f"SELECT {_HASH}, rolname FROM pg_catalog.pg_roles WHERE {_HASH} <> ALL ($1::bigint[])"  # noqa: S608 - as above
    return {row[0]: row[1] for row in await session.fetch(f"{late} ORDER BY rolname", list(known))}


def placeholder_roles_sql(names: Iterable[str]) -> str:
    """Return SQL that creates missing roles without privileges, so that grants to them can be loaded."""
    made = (_if_missing(name, f"CREATE ROLE {quote(name)} NOLOGIN;") for name in names)
    return "\n".join(("-- Roles that came while the backup ran", "SET client_encoding = 'UTF8';", *made)) + "\n"


def new_roles_warning(names: Sequence[str]) -> str:
    """Return a warning about roles that were created while the backup ran."""
    more = f" and {len(names) - 5} more" if len(names) > 5 else ""
    return (
        "Roles created during the backup will be restored by name only, without login: "
        f"{', '.join(names[:5])}{more}. The next backup will include them in full."
    )


def _create(role: asyncpg.Record, settings: Iterable[str], tried: Iterable[str], *, passwords: bool) -> str:
    name = quote(role["rolname"])
    options = [
        word if role[column] else f"NO{word}"
        for column, word in (
            ("rolsuper", "SUPERUSER"),
            ("rolinherit", "INHERIT"),
            ("rolcreaterole", "CREATEROLE"),
            ("rolcreatedb", "CREATEDB"),
            ("rolcanlogin", "LOGIN"),
            ("rolreplication", "REPLICATION"),
            ("rolbypassrls", "BYPASSRLS"),
        )
    ]
    if role["rolconnlimit"] != -1:
        options.append(f"CONNECTION LIMIT {role['rolconnlimit']}")
    if passwords and role["rolpassword"] is not None:
        options.append(f"PASSWORD {literal(role['rolpassword'])}")
    if role["until"] is not None:
        options.append(f"VALID UNTIL {literal(role['until'])}")
    statements = [f"CREATE ROLE {name} WITH {' '.join(options)};"]
    statements += [f"ALTER ROLE {name} SET {assignment(item)};" for item in settings]
    statements += tried
    if role["comment"]:
        statements.append(f"COMMENT ON ROLE {name} IS {literal(role['comment'])};")
    return _if_missing(role["rolname"], *statements)


def _if_missing(role: str, *statements: str) -> str:
    body = "\n    ".join(statements)
    return do_block(f"BEGIN\n  {_missing(role)}{body}\n  END IF;\nEND")


def _missing(role: str) -> str:
    exists = f"SELECT FROM pg_catalog.pg_roles WHERE rolname = {literal(role)}"
    return f"IF NOT EXISTS ({exists}) THEN\n    "


def for_new_cluster(text: bytes, there: Iterable[str]) -> bytes:
    """Rewrite the roles SQL for a new cluster whose bootstrap has already created the roles in `there`.

    Those roles are altered to match the backup. They keep only LOGIN, their password and its expiry, because the new
    cluster's Secret logs in with them. The rewrite happens at restore time, so that it also applies to older backups.
    """
    sql = text.decode()
    for role in there:
        create = re.escape(f"{_missing(role)}CREATE ROLE {quote(role)} WITH ")
        options = r"([A-Z0-9 ]*?)(?: PASSWORD '[^']*')?(?: VALID UNTIL '[^']*')?;"
        alter = f"IF true THEN\n    ALTER ROLE {quote(role)} WITH "
        sql = re.sub(create + options, lambda found, alter=alter: f"{alter}{found[1].replace('NOLOGIN ', '')};", sql)  # type: ignore[misc]
    return sql.encode()


def created_role_names(text: bytes) -> set[str]:
    """Return the names of the roles that this SQL creates if they are missing."""
    return {name.decode().replace('""', '"') for name in _CREATE.findall(text)}


def stale_logins(text: bytes, existing: Collection[str]) -> list[str]:
    """Return the rotation's login roles that this SQL would add to existing roles, with passwords from the backup."""
    return sorted(
        login
        for role in existing
        for login in login_roles(role)
        if login not in existing and f"\nGRANT {quote(role)} TO {quote(login)}".encode() in text
    )


def clear_passwords_sql(names: Iterable[str]) -> bytes:
    return "".join(f"\nALTER ROLE {quote(name)} PASSWORD NULL;\n" for name in names).encode()


def without_grants(text: bytes, members: Iterable[str]) -> bytes:
    """Remove the memberships of `members` from the SQL, so that those revoked since the backup are not restored."""
    kept = {quote(member)[1:-1].encode() for member in members}
    return _GRANT.sub(lambda found: b"" if found[1] in kept else found[0], text)


def split_settings(text: bytes) -> tuple[bytes, list[str]]:
    """Split the roles SQL into its main part and the final statements that apply to all roles.

    Those are ALTER ROLE ALL SET and parameter grants to PUBLIC, which could change how the rest of the backup is
    loaded. The SQL is split by statement, because any role can give itself a setting whose value contains such a line.
    """
    statements = list(Statements([text]))
    end = len(statements)
    while end and _FOR_ALL.match(statements[end - 1].text):
        end -= 1
    return b"".join(s.text for s in statements[:end]), [s.text.decode() for s in statements[end:]]


def do_block(body: str) -> str:
    """Wrap `body` in a DO block, with a dollar-quote tag that does not occur in the body."""
    tag = "$matriarch$"
    while tag in body:
        tag = tag[:-1] + "_$"
    return f"DO {tag}\n{body}\n{tag};\n"


async def _parameters(session: Session) -> dict[int, list[str]]:
    """Return GRANT … ON PARAMETER statements for a DO block, by grantee OID. 0 stands for PUBLIC.

    A later version of PostgreSQL or of an extension may lack the parameter. That does not fail the restore.
    """
    found: dict[int, list[str]] = {}
    for row in await _rights(session):
        to = quote(row["name"]) if row["grantee"] else "PUBLIC"
        grant = f"GRANT {row['privilege']} ON PARAMETER {parameter_name(row['parameter'])} TO {to}"
        grant += " WITH GRANT OPTION" if row["grantable"] else ""
        found.setdefault(row["grantee"], []).append(_tried(grant, "undefined_object OR invalid_name"))
    return found


async def _labels(session: Session) -> dict[int, list[str]]:
    """Return SECURITY LABEL statements for a DO block, by role OID.

    Extensions use these labels to decide which roles see masked data. If the label provider is not loaded, or is loaded
    only in the application's database, the restore reports a warning and continues.
    """
    found: dict[int, list[str]] = {}
    for row in await session.fetch("""
        SELECT oid, rolname, provider, label FROM pg_catalog.pg_shseclabel JOIN pg_catalog.pg_roles ON oid = objoid
        WHERE classoid = 'pg_catalog.pg_authid'::regclass ORDER BY rolname, provider
    """):
        role = f"FOR {quote(row['provider'])} ON ROLE {quote(row['rolname'])}"
        found.setdefault(row["oid"], []).append(_tried(f"SECURITY LABEL {role} IS {literal(row['label'])}", "OTHERS"))
    return found


def _tried(statement: str, failures: str) -> str:
    return (
        f"BEGIN {statement}; EXCEPTION WHEN {failures} THEN "
        f"RAISE WARNING '{SKIP_MARKER}% (%)', {literal(statement)}, SQLERRM; END;"
    )


async def revoke_parameters(session: Session, role: str) -> list[str]:
    """Return statements that revoke a role's parameter privileges, which would prevent dropping the role."""
    names = {row["parameter"] for row in await _rights(session) if row["grantee"] and row["name"] == role}
    return [f"REVOKE ALL ON PARAMETER {parameter_name(name)} FROM {quote(role)} CASCADE;" for name in sorted(names)]


async def _rights(session: Session) -> list[asyncpg.Record]:
    if not await session.fetchval("SELECT pg_catalog.to_regclass('pg_catalog.pg_parameter_acl') IS NOT NULL"):
        return []  # before PostgreSQL 15
    return await session.fetch("""
        SELECT parname AS parameter, a.grantee, pg_catalog.pg_get_userbyid(a.grantee) AS name,
               a.privilege_type AS privilege, bool_or(a.is_grantable) AS grantable
        FROM pg_catalog.pg_parameter_acl, pg_catalog.aclexplode(paracl) a
        GROUP BY 1, 2, 3, 4 ORDER BY parname COLLATE "C", 4
    """)


async def _memberships(session: Session) -> str:
    rows = await session.fetch(f"""
        SELECT r.rolname AS role, m.rolname AS member, to_jsonb(a) AS options
        FROM pg_catalog.pg_auth_members a
        JOIN pg_catalog.pg_roles r ON r.oid = a.roleid AND r.rolname !~ '^matriarch_'
        JOIN (SELECT oid, rolname FROM pg_catalog.pg_roles WHERE {_OURS}) m ON m.oid = a.member
        ORDER BY 1, 2, a.grantor
    """)  # noqa: S608 - made of constants
    merged: dict[tuple[str, str], dict[str, bool]] = {}
    for row in rows:  # A member may have a role from several grantors. It has the union of their options.
        options = json.loads(row["options"])
        seen = merged.setdefault((row["role"], row["member"]), {})
        for key in ("admin_option", "inherit_option", "set_option"):  # the last two since PostgreSQL 16
            if key in options:
                seen[key] = seen.get(key, False) or options[key]
    lines = []
    for (role, member), options in sorted(merged.items()):
        words = [f"{key.removesuffix('_option').upper()} {str(value).upper()}" for key, value in options.items()]
        if list(options) == ["admin_option"]:  # Before PostgreSQL 16, the option has no FALSE form.
            words = ["ADMIN OPTION"] if options["admin_option"] else []
        grant = f"GRANT {quote(role)} TO {quote(member)}"
        lines.append(f"{grant} WITH {', '.join(words)};" if words else f"{grant};")
    return "\n".join(lines)
