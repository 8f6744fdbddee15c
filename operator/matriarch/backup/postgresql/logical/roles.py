"""Dump roles as idempotent SQL that creates missing roles and leaves existing ones unchanged.

pg_dumpall is not used because it cannot exclude roles, fails on the first role that exists, and would reset the
passwords of the target's own roles (docs/decisions/backup-engine.md). An existing role keeps its password, because the
target's Secrets hold the current password and not the one in the backup.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

import asyncpg

from matriarch.backup.postgresql.logical.sql_statements import Statements
from matriarch.decide.role.rotation import login_roles
from matriarch.postgres.sql import literal, quote
from matriarch.sql.grants import ON_PARAMETERS, Grant, read_grants
from matriarch.sql.roles import read_roles, read_stored_settings
from matriarch.sql.server import Session

_HASH = "pg_catalog.hashnameextended(rolname, 0)"
"""Hashes the bytes of a role name. Each database interprets names in its own encoding, wherever they were created."""
_CREATE = re.compile(rb'^ *CREATE ROLE "((?:[^"]|"")+)"', re.MULTILINE)
_GRANT = re.compile(rb'^GRANT "(?:[^"]|"")+" TO "((?:[^"]|"")+)"(?: WITH [A-Z, ]+)?;\n', re.MULTILINE)
_FOR_ALL = re.compile(
    rb"ALTER ROLE ALL SET |DO \$\w+\$\nBEGIN\n  BEGIN GRANT |GRANT (?:SET|ALTER SYSTEM) ON PARAMETER "
    rb"|DO '[^;]+; ALTER ROLE ALL SET "
)
_ROLE_OPTIONS = r"(?P<attributes>[A-Z0-9 ]*?)(?: PASSWORD '[^']*')?(?: VALID UNTIL '[^']*')?;"
_MAX_LISTED = 5  # role names in a warning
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
            roles = await read_roles(session, passwords=True)
        passwords = True
    except asyncpg.InsufficientPrivilegeError:
        roles = await read_roles(session, passwords=False)
        passwords = False
    settings = defaultdict(list)
    for setting in await read_stored_settings(session, [""]):
        settings[setting.role].append(f"{setting.set_sql()};")
    granted = await _parameters(session)
    labels = await _labels(session)

    # The databases contain grants to the operator's roles, so a server without the operator needs those roles to load
    # the dump. A server initialized with another superuser name also lacks postgres, and event triggers must be owned
    # by a superuser.
    parts = []
    memberships = []
    for name, role in roles.items():
        if role.is_reserved and not name.startswith("pg_"):
            options = "SUPERUSER NOLOGIN" if name == "postgres" and role.superuser else "NOLOGIN"
            parts.append(_if_missing(name, f"CREATE ROLE {quote(name)} {options};"))
    for name, role in roles.items():
        if not role.is_reserved:
            create = (f"{statement};" for statement in role.create_statements())
            parts.append(_if_missing(name, *create, *settings[name], *granted[name], *labels.get(role.oid, ())))
            groups = (group for group in role.groups.values() if not group.role.startswith("matriarch_"))
            memberships += [f"{group.grant_sql(name, session.get_server_version().major)};" for group in groups]
    parts.append("\n".join(sorted(memberships)))
    parts += [do_block(f"BEGIN\n  {grant}\nEND") for grant in granted[None]]
    parts += settings[""]
    text = "\n".join(("-- Roles. Those that exist stay as they are.\n", *parts)) + "\n"
    name_hashes = await session.fetch(f"SELECT {_HASH} FROM pg_catalog.pg_roles")  # noqa: S608 - made of constants
    return RolesText(text, passwords, frozenset(name for (name,) in name_hashes))


async def find_new_roles(session: Session, known: Collection[int]) -> dict[int, str]:
    """Return the roles that are not in `known`, by hash. A database dumped with a later snapshot may refer to them."""
    query = f"SELECT {_HASH}, rolname FROM pg_catalog.pg_roles WHERE {_HASH} <> ALL ($1::bigint[])"  # noqa: S608 - as above
    return {row[0]: row[1] for row in await session.fetch(f"{query} ORDER BY rolname", list(known))}


def placeholder_roles_sql(names: Iterable[str]) -> str:
    """Return SQL that creates missing roles without privileges, so that grants to them can be loaded."""
    statements = (_if_missing(name, f"CREATE ROLE {quote(name)} NOLOGIN;") for name in names)
    return "\n".join(("-- Roles that came while the backup ran", "SET client_encoding = 'UTF8';", *statements)) + "\n"


def new_roles_warning(names: Sequence[str]) -> str:
    """Return a warning about roles that were created while the backup ran."""
    more = f" and {len(names) - _MAX_LISTED} more" if len(names) > _MAX_LISTED else ""
    return (
        "Roles created during the backup will be restored by name only, without login: "
        f"{', '.join(names[:_MAX_LISTED])}{more}. The next backup will include them in full."
    )


def _if_missing(role: str, *statements: str) -> str:
    body = "\n    ".join(statements)
    return do_block(f"BEGIN\n  {_missing(role)}{body}\n  END IF;\nEND")


def _missing(role: str) -> str:
    exists = f"SELECT FROM pg_catalog.pg_roles WHERE rolname = {literal(role)}"
    return f"IF NOT EXISTS ({exists}) THEN\n    "


def for_new_cluster(text: bytes, existing: Iterable[str]) -> bytes:
    """Rewrite the roles SQL for a new cluster whose bootstrap has already created the roles in `existing`.

    Those roles are altered to match the backup. They keep only LOGIN, their password and its expiry, because the new
    cluster's Secret logs in with them. The rewrite happens at restore time, so that it also applies to older backups.
    """
    sql = text.decode()
    for role in existing:
        sql = _alter_instead_of_create(sql, role)
    return sql.encode()


def _alter_instead_of_create(sql: str, role: str) -> str:
    def alter(match: re.Match[str]) -> str:
        attributes = match["attributes"].replace("NOLOGIN ", "")
        return f"IF true THEN\n    ALTER ROLE {quote(role)} WITH {attributes};"

    create = re.escape(f"{_missing(role)}CREATE ROLE {quote(role)} WITH ")
    return re.sub(create + _ROLE_OPTIONS, alter, sql)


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
    escaped_names = {quote(member)[1:-1].encode() for member in members}
    return _GRANT.sub(lambda grant: b"" if grant[1] in escaped_names else grant[0], text)


def split_settings(text: bytes) -> tuple[bytes, list[str]]:
    """Split the roles SQL into its main part and the final statements that apply to all roles.

    Those are ALTER ROLE ALL SET and parameter grants to PUBLIC, which could change how the rest of the backup is
    loaded. The SQL is split by statement, because any role can give itself a setting whose value contains such a line.
    """
    statements = list(Statements([text]))
    end = len(statements)
    while end and _FOR_ALL.match(statements[end - 1].sql):
        end -= 1
    return b"".join(s.text for s in statements[:end]), [s.text.decode() for s in statements[end:]]


def do_block(body: str) -> str:
    """Wrap `body` in a DO block, with a dollar-quote tag that does not occur in the body."""
    tag = "$matriarch$"
    while tag in body:
        tag = tag[:-1] + "_$"
    return f"DO {tag}\n{body}\n{tag};\n"


async def _parameters(session: Session) -> defaultdict[str | None, list[str]]:
    """Return GRANT … ON PARAMETER statements for a DO block, by grantee. None stands for PUBLIC.

    A later version of PostgreSQL or of an extension may lack the parameter. That does not fail the restore.
    """
    by_role = defaultdict(list)
    for grant in await _parameter_grants(session):
        by_role[grant.grantee].append(_warn_on_failure(grant.grant_sql(), "undefined_object OR invalid_name"))
    return by_role


async def _labels(session: Session) -> dict[int, list[str]]:
    """Return SECURITY LABEL statements for a DO block, by role OID.

    Extensions use these labels to decide which roles see masked data. If the label provider is not loaded, or is loaded
    only in the application's database, this SQL gives a warning, and `load/role_labels.py` takes over.
    """
    labels: dict[int, list[str]] = {}
    for row in await session.fetch("""
        SELECT oid, rolname, provider, label FROM pg_catalog.pg_shseclabel JOIN pg_catalog.pg_roles ON oid = objoid
        WHERE classoid = 'pg_catalog.pg_authid'::regclass ORDER BY rolname, provider
    """):
        role = f"FOR {quote(row['provider'])} ON ROLE {quote(row['rolname'])}"
        labels.setdefault(row["oid"], []).append(
            _warn_on_failure(f"SECURITY LABEL {role} IS {literal(row['label'])}", "OTHERS")
        )
    return labels


def _warn_on_failure(statement: str, failures: str) -> str:
    return (
        f"BEGIN {statement}; EXCEPTION WHEN {failures} THEN "
        f"RAISE WARNING '{SKIP_MARKER}% (%)', {literal(statement)}, SQLERRM; END;"
    )


async def revoke_parameters(session: Session, role: str) -> list[str]:
    """Return statements that revoke a role's parameter privileges, which would prevent dropping the role."""
    parameters = {grant.on for grant in await _parameter_grants(session) if grant.grantee == role}
    return [f"REVOKE ALL ON {parameter} FROM {quote(role)} CASCADE;" for parameter in sorted(parameters)]


async def _parameter_grants(session: Session) -> list[Grant]:
    return await read_grants(session, ON_PARAMETERS) if session.get_server_version().major >= 15 else []
