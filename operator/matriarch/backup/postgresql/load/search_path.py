"""Rewrite a dump during a restore, so that functions can resolve unqualified names.

On the source, a function used the search path of the session that wrote the row. For example, `f_unaccent(text)` with
the body `SELECT unaccent($1)` worked in a CHECK constraint and in a generated column. A dump sets an empty search path,
and its definitions depend on that. Their unqualified names mean built-in objects, and any other path could resolve them
differently, because an exact type match wins wherever it is on the path. Rows, however, are loaded into tables whose
expressions are already bound. The database's own search path is therefore used only for rows.

Definitions that call functions themselves are tried with the dump's path first (see `_CALLED`). Materialized views are
refreshed without the database's path, as they are on the source since PostgreSQL 17.

Other statements that a target might reject are rewritten in the same pass. See `_made`.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Collection, Iterator

from matriarch.backup.postgresql.load import extension_steps
from matriarch.backup.postgresql.logical.roles import SKIP_MARKER
from matriarch.backup.postgresql.logical.sql_statements import Statement, Statements
from matriarch.common.errors import Corrupt
from matriarch.postgres.sql import literal, quote
from matriarch.repository.manifest_body import Properties
from matriarch.sql.server import Session

_DEFAULT = '"$user", public'
_ELSEWHERE = """
    WITH own AS (
        SELECT setrole, substr(item, length('search_path=') + 1) AS path
        FROM pg_catalog.pg_db_role_setting, unnest(setconfig) item
        WHERE setdatabase = 0 AND starts_with(item, 'search_path='))
    SELECT (SELECT path FROM own JOIN pg_catalog.pg_roles r ON r.oid = setrole WHERE rolname = $1),
           coalesce((SELECT path FROM own WHERE setrole = 0),
                    (SELECT setting FROM pg_catalog.pg_file_settings WHERE lower(name) = 'search_path'
                     ORDER BY seqno DESC LIMIT 1))
"""
"""Reads the owner's and the server's search path from the catalogs. The session's own setting hides the default."""
_CURRENCY_OF_ALL = """
    SELECT setting FROM pg_catalog.pg_file_settings WHERE lower(name) = 'lc_monetary' ORDER BY seqno DESC LIMIT 1
"""

_OWN = b"RESET search_path;\n"  # Resets to the database's setting. See of_owner.
_DUMPS = b"SET search_path = '';\n"
_ROWS = re.compile(rb"COPY .* FROM stdin ;")
# ATTACH PARTITION evaluates CHECK constraints, and all its names are schema-qualified.
_ATTACH = re.compile(rb"ALTER TABLE .* ATTACH PARTITION ")
_TABLE = re.compile(rb"CREATE (UNLOGGED |FOREIGN )?TABLE ")
_CALLING = re.compile(rb"ALTER TABLE .* ADD CONSTRAINT .* (CHECK|EXCLUDE) |CREATE (UNIQUE )?INDEX ")
"""Statements that evaluate expressions for every existing row."""
_CURRENCY = re.compile(rb"SET lc_monetary ")  # Absent from older dumps, which have money in the source's format.
_ALL_SESSIONS = b"ALTER DATABASE :\"DBNAME\" SET lc_monetary = 'C';\n"  # This also covers pg_restore's sessions.
_TIMEOUT = re.compile(rb"SET transaction_timeout ")
"""pg_dump 17 writes this even for older servers, which reject it. Newer servers get it from server.undisturbed."""
COLUMN_OPTIONS = re.compile(rb"ALTER (FOREIGN )?TABLE .* ALTER COLUMN \S+ SET \( \) ;")
"""A pg_dump that predates attribute versions (17.12) writes them as the option pg_attver, which others reject."""
_COMMENTS = re.compile(rb"\A(?:\s|--[^\n]*\n)*")

# Some definitions call functions. To check that a generated column or partition key is immutable, PostgreSQL inlines
# SQL functions and parses their bodies with the dump's search path. It does not inline a function that has its own
# search path, so the statement is retried with one set temporarily on the functions.
_CALLED = """DO ${0}_$
DECLARE called oid[];
BEGIN
    EXECUTE ${0}$%s${0}$;
EXCEPTION WHEN undefined_function OR undefined_table OR undefined_object THEN
    WITH given AS (
        UPDATE pg_catalog.pg_proc SET proconfig = ARRAY['search_path=' || reset_val] FROM pg_catalog.pg_settings
        WHERE name = 'search_path' AND proconfig IS NULL AND pg_proc.oid >= 16384  -- PostgreSQL's own name all in full
        RETURNING pg_proc.oid)
    SELECT pg_catalog.array_agg(oid) INTO called FROM given;
    EXECUTE ${0}$%s${0}$;
    UPDATE pg_catalog.pg_proc SET proconfig = NULL WHERE oid = ANY (called);
END ${0}_$;
"""

# Statements that may fail with only a warning, which is better than a database that cannot be restored. A materialized
# view may read an unreachable server, or its query may fail on rows added since its last refresh. Only superusers may
# own event triggers and foreign-data wrappers, and the owner may no longer be a superuser.
_TRIED = re.compile(rb"REFRESH MATERIALIZED VIEW |ALTER (EVENT TRIGGER|FOREIGN DATA WRAPPER) .* OWNER TO ")
_EVENT_TRIGGER = re.compile(rb"(CREATE|ALTER|COMMENT ON) EVENT TRIGGER ")
_TRYING = """DO ${0}_$
DECLARE tried text := ${0}$%s${0}$;
BEGIN
%c    EXECUTE tried;
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING '{1}% (%)', tried, SQLERRM;
END ${0}_$;
"""
_SHOWN = """    BEGIN
        PERFORM pg_catalog.set_config('lc_monetary', %s, true);
    EXCEPTION WHEN OTHERS THEN  -- a server without this locale shows money as the dump has it
    END;
"""


async def owner_search_path(session: Session, properties: Properties) -> str:
    """Return the search_path value of an application that logs in as the database's owner.

    `session` must be a superuser's, on a server where the owner's role exists.
    """
    ((of_role, of_all),) = await session.fetch(_ELSEWHERE, properties.owner)
    return combine_search_paths(properties, of_role, of_all)


def combine_search_paths(properties: Properties, of_role: str | None, of_all: str | None) -> str:
    """Combine the search paths that apply to the owner, in PostgreSQL's order of precedence.

    `of_role` is the owner's setting for all databases, and `of_all` is the server-wide setting.
    """
    by_role = {s.role: s.value for s in properties.settings if s.name.lower() == "search_path"}
    # Append the lower-priority paths too, because another role with another path may have written the rows.
    paths = ("pg_catalog", by_role.get(properties.owner), of_role, by_role.get(None), of_all, _DEFAULT)
    return ", ".join(dict.fromkeys(p for p in paths if p)).replace('"$user"', quote(properties.owner))


async def read_lc_monetary(session: Session, properties: Properties) -> str:
    """Return the lc_monetary of the database's clients. Materialized views may store money formatted as text."""
    own = next((s.value for s in properties.settings if s.role is None and s.name.lower() == "lc_monetary"), None)
    return own or await session.fetchval(_CURRENCY_OF_ALL) or "C"


def rewrite_for_rows(
    text: Iterator[memoryview], currency: str = "C", extensions: Collection[str] = (), *, partial: bool = False
) -> Iterator[bytes]:
    """Rewrite a dump to load rows with the database's search path, and everything else with the dump's.

    `currency` is the lc_monetary for refreshing materialized views. A `partial` dump may lack the functions of its
    event triggers.
    """
    found = Statements(text)
    while True:
        try:
            statement = found.next()
        except Corrupt:  # Load the rest as pg_dump wrote it, which works for most databases.
            yield from found.rest()
            return
        if statement is None:
            return
        if _ROWS.fullmatch(statement.outline):
            yield _OWN + statement.text
            yield from found.rows()
            yield _DUMPS
        elif _ATTACH.match(statement.outline):
            yield _OWN + statement.text + _DUMPS
        elif "timescaledb" in extensions and (replacement := extension_steps.rewrite_foreign_key(statement)):
            yield replacement
        else:
            yield _made(statement, currency, partial)


def _made(statement: Statement, currency: str, partial: bool) -> bytes:
    tag = f"m{secrets.token_hex(16)}"  # A random tag, so that a definition cannot contain the closing dollar quote.
    if _TRIED.match(statement.outline) or (partial and _EVENT_TRIGGER.match(statement.outline)):
        alone = _COMMENTS.sub(b"", statement.text).strip(b";\n")
        shown = _SHOWN % literal(currency) if statement.outline.startswith(b"REFRESH") else ""
        return _TRYING.format(tag, SKIP_MARKER).encode().replace(b"%c", shown.encode()).replace(b"%s", alone)
    if (replacement := extension_steps.rewrite_create(statement)) is not None:
        return replacement
    if COLUMN_OPTIONS.fullmatch(statement.outline):
        return without_attribute_version(statement.text)
    if _TIMEOUT.match(statement.outline):
        return b""
    if _CURRENCY.match(statement.outline):
        return statement.text + _ALL_SESSIONS
    calls = _CALLING.match(statement.outline) or (
        _TABLE.match(statement.outline)
        and any(words in statement.text for words in (b" GENERATED ALWAYS AS (", b"\nPARTITION BY "))
    )
    if not calls:
        return statement.text
    return _CALLED.format(tag).encode().replace(b"%s", statement.text)


def without_attribute_version(text: bytes) -> bytes:
    head, _, options = text.rpartition(b"(")
    kept = [option for option in options.rstrip(b");\n").split(b", ") if not option.startswith(b"pg_attver=")]
    return head + b"(" + b", ".join(kept) + b");\n" if kept else b""
