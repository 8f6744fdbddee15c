"""Where functions of a database find what they name without its schema, while a restore loads it.

At the source it was the search path of whoever wrote: `f_unaccent(text)` with the body `SELECT unaccent($1)` worked in
a CHECK and in a generated column. A dump sets an empty one, and its definitions need that: what they name without a
schema is of PostgreSQL itself, which any other path may find elsewhere, for an exact match of types wins wherever it
stands. Rows come into tables whose expressions are bound already. So the path is the database's own for them alone.

Definitions that call functions themselves are tried by the dump's path first (`_CALLED`). Materialized views are filled
without the database's, as since PostgreSQL 17 at the source.

What else a target may take amiss in a dump is changed on the way too, see `_made`.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterator

from matriarch.common.errors import Corrupt
from matriarch.engines.postgresql.logical.fingerprint import literal, quote
from matriarch.engines.postgresql.logical.roles import SKIP_MARKER
from matriarch.engines.postgresql.logical.sql_statements import Statement, Statements
from matriarch.engines.postgresql.server import Session
from matriarch.repository.manifest_body import Properties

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
"""The session has one of its own, so the server can't be asked for the value that others get."""
_CURRENCY_OF_ALL = """
    SELECT setting FROM pg_catalog.pg_file_settings WHERE lower(name) = 'lc_monetary' ORDER BY seqno DESC LIMIT 1
"""

_OWN = b"RESET search_path;\n"  # to what the database has, see of_owner
_DUMPS = b"SET search_path = '';\n"
_ROWS = re.compile(rb"COPY .* FROM stdin ;")
_ATTACH = re.compile(rb"ALTER TABLE .* ATTACH PARTITION ")  # looks into CHECKs, and all that it names has its schema
_TABLE = re.compile(rb"CREATE (UNLOGGED |FOREIGN )?TABLE ")
_CALLING = re.compile(rb"ALTER TABLE .* ADD CONSTRAINT .* (CHECK|EXCLUDE) |CREATE (UNIQUE )?INDEX ")
"""For every row that is there."""
_CURRENCY = re.compile(rb"SET lc_monetary ")  # not in older dumps, whose money is as the source showed it
_ALL_SESSIONS = b"ALTER DATABASE :\"DBNAME\" SET lc_monetary = 'C';\n"  # those of pg_restore too
_TIMEOUT = re.compile(rb"SET transaction_timeout ")
"""pg_dump 17 writes it for older servers too, which do not know it. Others have it from server.undisturbed."""
_COMMENTS = re.compile(rb"\A(?:\s|--[^\n]*\n)*")

# Some definitions call functions. PostgreSQL puts the body of one in SQL in the place of its call when it looks whether
# a generated column or the key of partitions is immutable, and reads that by the path of the dump. It leaves a function
# with a path of its own alone.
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

# A materialized view may read a server that is out of reach, or rows that its definition fails on since it was filled.
# PostgreSQL gives some things to superusers alone, and their owner may have been one only when he made them. Each of
# this is less than a database that can't be restored.
_TRIED = re.compile(rb"REFRESH MATERIALIZED VIEW |ALTER (EVENT TRIGGER|FOREIGN DATA WRAPPER) .* OWNER TO ")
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


async def of_owner(session: Session, properties: Properties) -> str:
    """By which an application writes that logs in as the owner of the database; a value of the setting. `session`: a
    superuser's, at a server that has this role."""
    ((of_role, of_all),) = await session.fetch(_ELSEWHERE, properties.owner)
    return of_database(properties, of_role, of_all)


def of_database(properties: Properties, of_role: str | None, of_all: str | None) -> str:
    """The same, in PostgreSQL's order. Outside of the database its owner has set `of_role`, and the server `of_all`."""
    said = {s.role: s.value for s in properties.settings if s.name.lower() == "search_path"}
    # The others follow: whoever writes may be another role than the owner, with another path.
    paths = ("pg_catalog", said.get(properties.owner), of_role, said.get(None), of_all, _DEFAULT)
    return ", ".join(dict.fromkeys(p for p in paths if p)).replace('"$user"', quote(properties.owner))


async def currency(session: Session, properties: Properties) -> str:
    """lc_monetary of those who read the database: views keep money as text."""
    own = next((s.value for s in properties.settings if s.role is None and s.name.lower() == "lc_monetary"), None)
    return own or await session.fetchval(_CURRENCY_OF_ALL) or "C"


def for_rows(text: Iterator[memoryview], currency: str = "C") -> Iterator[bytes]:
    """A dump that loads rows by the path of the database, and makes all else by its own. `currency`: see above."""
    found = Statements(text)
    while True:
        try:
            statement = found.next()
        except Corrupt:  # then it is loaded as pg_dump wrote it, which suits most databases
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
        else:
            yield _made(statement, currency)


def _made(statement: Statement, currency: str) -> bytes:
    tag = f"m{secrets.token_hex(16)}"  # nobody who wrote a definition knows where it ends here
    if _TRIED.match(statement.outline):
        alone = _COMMENTS.sub(b"", statement.text).strip(b";\n")
        shown = _SHOWN % literal(currency) if statement.outline.startswith(b"REFRESH") else ""
        return _TRYING.format(tag, SKIP_MARKER).encode().replace(b"%c", shown.encode()).replace(b"%s", alone)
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
