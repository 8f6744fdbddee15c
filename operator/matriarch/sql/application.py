"""Find the settings under which an application's expressions run, for every command that loads its rows.

Our own sessions fix the time zone, the search path and the formats. But checks, generated columns, indexes and
materialized views were written for the application's values, which can come from the server, the database, a role, or a
role in that database. All SQL that this module adds is ASCII, so that it fits into a dump of any encoding.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import asyncpg

from matriarch.postgres.session_settings import NO_TIMEOUTS, TEXT_OUTPUT, supported
from matriarch.postgres.sql import literal, quote
from matriarch.sql.sessions import Session

_AFFECT_RESULTS = (*TEXT_OUTPUT, "search_path", "default_text_search_config", "lc_numeric", "lc_time")
_SERVER_WIDE = ("default", "environment variable", "configuration file", "command line")
_OWNERS = """
    SELECT pg_get_userbyid(datdba), pg_get_userbyid(coalesce(
        (SELECT mode() WITHIN GROUP (ORDER BY relowner) FROM pg_class WHERE relkind = 'r' AND oid >= 16384), datdba))
    FROM pg_database WHERE datname = current_database()
"""
# The settings from ALTER ROLE and ALTER DATABASE for all roles, the owners $1 and the owners of relations. Later rows
# override earlier ones. $2 is whether this database's settings count.
_STORED = """
    SELECT rolname, name, substr(item, length(name) + 2)
    FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole,
         unnest(setconfig) item, split_part(item, '=', 1) name
    WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database() AND $2))
      AND (setrole = 0 OR rolname = ANY ($1::name[]) OR setrole IN (SELECT relowner FROM pg_class))
      AND name NOT IN (SELECT s.name FROM pg_settings s WHERE context <> 'user')
    ORDER BY setrole <> 0, array_position($1::name[], rolname), setdatabase
"""
# The application may log in as a member of an owner. A person's login is a member too, so membership alone counts only
# if the owner cannot log in, and only the settings on which all such logins agree.
# `setting` has each role's effective stored values. `member` has each owner's logins, and their number.
_OF_MEMBERS = """
    WITH setting AS (
        SELECT DISTINCT ON (setrole, name) setrole, name, substr(item, length(name) + 2) AS value
        FROM pg_db_role_setting, unnest(setconfig) item, split_part(item, '=', 1) name
        WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database() AND $2))
        ORDER BY setrole, name, setdatabase DESC
    ), member AS (
        SELECT o.rolname, m.oid, count(*) OVER (PARTITION BY o.oid) AS members
        FROM pg_roles o JOIN pg_roles m ON m.oid <> o.oid AND pg_has_role(m.oid, o.oid, 'MEMBER')
        WHERE o.rolname = ANY ($1::name[]) AND m.rolcanlogin AND NOT m.rolsuper AND m.rolname !~ '^matriarch_'
          AND (NOT o.rolcanlogin OR (m.oid, 'role', o.rolname::text) IN (TABLE setting))
    )
    SELECT rolname, name, value FROM member JOIN setting ON setrole = oid
    WHERE name NOT IN (SELECT s.name FROM pg_settings s WHERE context <> 'user')
    GROUP BY rolname, name, value, members HAVING count(*) = members
"""
_IN_FILES = """
    SELECT s.name, f.setting FROM pg_file_settings f JOIN pg_settings s ON lower(s.name) = lower(f.name)
    WHERE f.error IS NULL AND s.name = ANY ($1) ORDER BY seqno
"""
_TRY_SETTING = """
    BEGIN PERFORM pg_catalog.set_config({}, {}, true);
    EXCEPTION WHEN data_exception OR syntax_error_or_access_rule_violation THEN END;"""
_WITH_FUNCTION_PATHS = """DO ${tag}_$
DECLARE
    definition pg_catalog.text := ${tag}${statement}${tag}$;
    own_path pg_catalog.text := pg_catalog.current_setting('search_path');
    functions pg_catalog.text[];
    function pg_catalog.text;
BEGIN
    EXECUTE definition;
EXCEPTION WHEN undefined_function OR undefined_table OR undefined_object THEN
    PERFORM pg_catalog.set_config('search_path', '', true);
    functions := ARRAY(
        SELECT p.oid::regprocedure::text FROM pg_proc p JOIN pg_language l ON l.oid = prolang
        WHERE p.oid >= 16384 AND prokind = 'f' AND lanname NOT IN ('c', 'internal') AND pg_has_role(proowner, 'USAGE')
          AND NOT EXISTS (SELECT FROM unnest(proconfig) item WHERE starts_with(item, 'search_path=')));
    PERFORM set_config('search_path', {path}, true);
    FOREACH function IN ARRAY functions LOOP
        EXECUTE pg_catalog.format('ALTER FUNCTION %s SET search_path FROM CURRENT', function);
    END LOOP;
    PERFORM pg_catalog.set_config('search_path', own_path, true);
    EXECUTE definition;
    FOREACH function IN ARRAY functions LOOP
        EXECUTE pg_catalog.format('ALTER FUNCTION %s RESET search_path', function);
    END LOOP;
END ${tag}_$;
"""


@dataclass(frozen=True, slots=True)
class ApplicationSettings:
    owners: Sequence[str] = ()
    """The roles that the application is assumed to log in as: the owners of the database and of most tables."""
    entries: Sequence[tuple[str | None, str, str]] = ()
    """The role (None for all roles), name and value of each setting. A later entry overrides an earlier one."""

    def of_roles(self, *roles: str) -> dict[str, str]:
        """Return the settings of these roles' sessions."""
        entries = [
            (name, value) for role, name, value in self.entries if role in (None, *roles) and _affects_results(name)
        ]
        # Append the overridden paths too, because another role with another path may have written the rows.
        paths = [value for name, value in reversed(entries) if name == "search_path" and value]
        path = ", ".join(dict.fromkeys(("pg_catalog", *paths, '"$user", public')))
        own_schemas = ", ".join(map(quote, dict.fromkeys(reversed(roles)))) or '"$user"'
        return dict(entries) | {"search_path": path.replace('"$user"', own_schemas)}

    def for_rows(self) -> dict[str, str]:
        """Return the settings for writing rows, without those that would misread or round a value's text."""
        settings = self.of_roles(*self.owners)
        return {name: value for name, value in settings.items() if name not in ("lc_monetary", "extra_float_digits")}


def _affects_results(name: str) -> bool:
    """A name with a dot is a variable of the application or of an extension."""
    return name in _AFFECT_RESULTS or ("." in name and not name.startswith(("matriarch.", "timescaledb.")))


async def application_settings(
    session: Session, owners: Sequence[str] = (), *, in_this_database: bool = True
) -> ApplicationSettings:
    """Read the settings. For a database that does not exist yet, pass its `owners`, and `in_this_database=False`."""
    owners = owners or tuple((await session.fetch(_OWNERS))[0])
    server: dict[str, str] = {}
    # A session shows the server's value only if nothing overrides it.
    if session.get_settings().is_superuser == "on":
        server |= {row[0]: row[1] for row in await session.fetch(_IN_FILES, _AFFECT_RESULTS)}
    entries: list[tuple[str | None, str, str]] = [(None, name, value) for name, value in server.items()]
    with contextlib.suppress(asyncpg.TooManyConnectionsError):
        defaults = await login_defaults(session, _AFFECT_RESULTS)
        entries += [(None, name, value) for name, value, is_server_wide in defaults if is_server_wide]

    stored = list(await session.fetch(_OF_MEMBERS, owners, in_this_database))
    stored += await session.fetch(_STORED, owners, in_this_database)
    stored.sort(key=lambda row: row[0] is not None)  # A role's own settings override those for all roles.
    entries += [(role, name, value) for role, name, value in stored if _affects_results(name)]
    return ApplicationSettings(owners, entries)


async def login_defaults(session: Session, names: Sequence[str]) -> list[tuple[str, str, bool]]:
    """Log in again without our overrides. Return each setting's name and value, and whether that is the server's."""
    plain = await session.login(supported(NO_TIMEOUTS))
    try:
        query = "SELECT name, setting, source FROM pg_catalog.pg_settings WHERE name OPERATOR(pg_catalog.=) ANY ($1)"
        rows = await plain.fetch(query, names, timeout=60)
    finally:
        plain.terminate()
    return [(name, value, source in _SERVER_WIDE) for name, value, source in rows]


def adopt_sql(settings: Mapping[str, str]) -> str:
    """Return a statement that applies the settings to the transaction. It skips one that needs a missing locale."""
    attempts = "".join(_TRY_SETTING.format(_ascii(name), _ascii(value)) for name, value in settings.items())
    block = f"BEGIN {attempts} END"
    return f"DO {literal(block)};"


def with_function_paths(statement: str, search_path: str) -> str:
    """Wrap a definition that may call functions whose bodies have unqualified names.

    The session's path is no help: it could bind the definition itself to other objects, and an index build ignores it
    since PostgreSQL 17. If a name is not found, the statement is retried with the path set on the functions meanwhile.
    """
    tag = f"m{secrets.token_hex(16)}"  # A random tag, so that a definition cannot contain the closing dollar quote.
    return _WITH_FUNCTION_PATHS.format(tag=tag, statement=statement, path=_ascii(search_path))


def _ascii(text: str) -> str:
    if text.isascii():
        return literal(text)
    return f"pg_catalog.convert_from(pg_catalog.decode('{text.encode().hex()}', 'hex'), 'UTF8')"
