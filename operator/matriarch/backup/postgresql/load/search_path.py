"""Rewrite a dump during a restore, so that functions can resolve unqualified names.

On the source, a function used the search path of the session that wrote the row. For example, `f_unaccent(text)` with
the body `SELECT unaccent($1)` worked in a CHECK constraint and in a generated column. A dump sets an empty search path,
and its definitions depend on that. Their unqualified names mean built-in objects, and any other path could resolve them
differently, because an exact type match wins wherever it is on the path. Rows, however, are loaded into tables whose
expressions are already bound. The database's own search path is therefore used only for rows.

Definitions that call functions themselves are tried with the dump's path first (see `with_function_paths`).
Materialized views are refreshed with their owner's settings.

Other statements that a target might reject are rewritten in the same pass. See `_rewrite_definition`.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import replace

from matriarch.backup.postgresql.load import extension_steps, extension_versions
from matriarch.backup.postgresql.load.batches import PsqlBatches
from matriarch.backup.postgresql.load.left_out import DumpFilter
from matriarch.backup.postgresql.load.locales import MAY_NAME_LOCALE
from matriarch.backup.postgresql.logical.roles import SKIP_MARKER
from matriarch.backup.postgresql.logical.sql_statements import Statement, Statements
from matriarch.common.errors import Corrupt
from matriarch.postgres.sql import literal
from matriarch.sql.application import ApplicationSettings, adopt_sql, with_function_paths

_USE_APPLICATION_PATH = b"RESET search_path;\n"  # loader.py has made that path the default.
_USE_DUMP_PATH = b"SET search_path = '';\n"
_ROWS = re.compile(rb"COPY .* FROM stdin ;")
# ATTACH PARTITION evaluates CHECK constraints, and all its names are schema-qualified.
_ATTACH = re.compile(rb"ALTER TABLE .* ATTACH PARTITION ")
_TABLE = re.compile(rb"CREATE (UNLOGGED |FOREIGN )?TABLE ")
_EVALUATES_ROWS = re.compile(rb"ALTER TABLE .* ADD CONSTRAINT .* (CHECK|EXCLUDE) |CREATE (UNIQUE )?INDEX ")
"""Statements that evaluate expressions for every existing row."""
_CURRENCY = re.compile(rb"SET lc_monetary ")  # Absent from older dumps, which have money in the source's format.
_ALL_SESSIONS = b"ALTER DATABASE :\"DBNAME\" SET lc_monetary = 'C';\n"  # This also covers pg_restore's sessions.
_TIMEOUT = re.compile(rb"SET transaction_timeout ")
"""pg_dump 17 writes this even for older servers, which reject it. Newer servers get it from restore_parameters."""
_OWNER = re.compile(rb"; Owner: (.*)")  # in pg_dump's comment

# COPY does not write to a materialized view, so the view is marked as a table within one transaction.
# See dump/protected_views.py.
_VIEW_ROWS = re.compile(rb"CREATE TEMPORARY TABLE matriarch_view_rows \(LIKE (.*)\);\s*", re.DOTALL)
_SET_KIND = "UPDATE pg_catalog.pg_class SET relkind = '{}', relispopulated = true WHERE oid = {}::regclass;\n"

# Statements that may fail with only a warning, which is better than a database that cannot be restored. A materialized
# view may read an unreachable server, or its query may fail on rows added since its last refresh. Only superusers may
# own event triggers and foreign-data wrappers, and the owner may no longer be a superuser.
_MAY_FAIL = re.compile(rb"REFRESH MATERIALIZED VIEW |ALTER (EVENT TRIGGER|FOREIGN DATA WRAPPER) .* OWNER TO ")
_EVENT_TRIGGER = re.compile(rb"(CREATE|ALTER|COMMENT ON) EVENT TRIGGER ")
_WARN_ON_FAILURE = """DO ${tag}_$
DECLARE tried text := ${tag}${statement}${tag}$;
BEGIN
    {setup}
    EXECUTE tried;
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING '{marker}% (%)', tried, SQLERRM;
END ${tag}_$;
"""


def rewrite_for_rows(
    text: Iterator[memoryview],
    settings: ApplicationSettings,
    extensions: Collection[str] = (),
    *,
    versions: Mapping[str, str] | None = None,
    partial: bool = False,
    dump_filter: DumpFilter | None = None,
    adapt_locales: Callable[[str], str] | None = None,
) -> Iterator[bytes]:
    """Rewrite a dump to load rows with the application's search path, and everything else with the dump's.

    `versions` has the extensions' versions. A `partial` dump may lack the functions of its event triggers.
    """
    statements = Statements(text)
    batches = PsqlBatches()
    while True:
        try:
            statement = statements.next()
        except Corrupt:  # Load the rest as pg_dump wrote it, which works for most databases.
            yield batches.end()
            yield from statements.rest()
            return
        if statement is None:
            yield batches.end()
            return
        if dump_filter and dump_filter.skips(statement):
            if _ROWS.fullmatch(statement.outline):
                for _ in statements.rows():
                    pass
        elif _ROWS.fullmatch(statement.outline):
            yield batches.hold(_USE_APPLICATION_PATH) + batches.end_with(statement.text)
            yield from statements.rows()
            yield batches.hold(_USE_DUMP_PATH)
        elif view := _VIEW_ROWS.fullmatch(statement.sql):
            yield batches.end()
            yield from _fill_view(view[1].decode(), statements)
        elif _ATTACH.match(statement.outline):
            yield batches.hold(_USE_APPLICATION_PATH) + batches.end_with(statement.text) + batches.hold(_USE_DUMP_PATH)
        elif "timescaledb" in extensions and (replacement := extension_steps.rewrite_foreign_key(statement)):
            yield batches.end() + replacement
        else:
            if adapt_locales and MAY_NAME_LOCALE.search(statement.sql):
                adapted = adapt_locales(statement.sql.decode("latin-1")).encode("latin-1")
                statement = replace(statement, text=statement.comments + adapted)
            if versions and statement.outline.startswith(b"CREATE EXTENSION "):
                versioned = extension_versions.with_version(statement.sql.decode("latin-1"), versions)
                statement = replace(statement, text=statement.comments + versioned.encode("latin-1"))
            sql = _rewrite_definition(statement.portable(), settings, partial)
            if dump_filter:
                sql = dump_filter.if_present(statement, sql)
            yield batches.add(statement.outline, sql)


def _fill_view(view: str, statements: Statements) -> Iterator[bytes]:
    """Load a materialized view with the rows that the dump has for a temporary table."""
    as_table = _SET_KIND.format("r", literal(view))
    as_view = _SET_KIND.format("m", literal(view))
    statements.next()  # COPY
    yield f"BEGIN;\n{as_table}".encode() + _USE_APPLICATION_PATH + f"COPY {view} FROM stdin;\n".encode()
    yield from statements.rows()
    statements.next()  # DROP TABLE
    yield _USE_DUMP_PATH + f"{as_view}COMMIT;\n".encode()


def _rewrite_definition(statement: Statement, settings: ApplicationSettings, partial: bool) -> bytes:
    """The dump can have any encoding. Latin-1 passes its bytes through unchanged."""
    if _MAY_FAIL.match(statement.outline) or (partial and _EVENT_TRIGGER.match(statement.outline)):
        tag = f"m{secrets.token_hex(16)}"  # A random tag, so that a definition cannot contain the closing dollar quote.
        alone = statement.sql.strip(b";\n").decode("latin-1")
        setup = ""
        if statement.outline.startswith(b"REFRESH") and (owner := _OWNER.search(statement.comments)):
            setup = adopt_sql(settings.of_roles(owner[1].decode(errors="replace")))
        return _WARN_ON_FAILURE.format(tag=tag, statement=alone, setup=setup, marker=SKIP_MARKER).encode("latin-1")
    if (replacement := extension_steps.rewrite_create(statement)) is not None:
        return replacement
    if _TIMEOUT.match(statement.outline):
        return b""
    if _CURRENCY.match(statement.outline):
        return statement.text + _ALL_SESSIONS
    # To check that a generated column or partition key is immutable, PostgreSQL parses the bodies of SQL functions.
    calls_functions = _EVALUATES_ROWS.match(statement.outline) or (
        _TABLE.match(statement.outline)
        and any(words in statement.text for words in (b" GENERATED ALWAYS AS (", b"\nPARTITION BY "))
    )
    if not calls_functions:
        return statement.text
    return with_function_paths(statement.text.decode("latin-1"), settings.for_rows()["search_path"]).encode("latin-1")
