"""Copy all rows of a cluster with members into the tables of an ordinary database, in one transaction.

The application's own migrations create those tables, so they have the constraints that sharding left out, and none of
an engine's triggers. Members have no common snapshot. The sources are therefore read a second time before the commit,
and must equal what the target stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass

import asyncpg

from matriarch.backup.postgresql.databases import format_names
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.move import load
from matriarch.move.plan import HISTORY_TABLES
from matriarch.move.target import has_rows
from matriarch.online_import.catalog import materialized_views
from matriarch.postgres.session_settings import RESTRICTED_KINDS, set_sql
from matriarch.postgres.sql import quote
from matriarch.sql.application import adopt_sql, application_settings, with_function_paths
from matriarch.sql.catalog import Table
from matriarch.sql.copy import copy_rows, read_copy_text, transfer_encoding
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.rows import Checksum
from matriarch.sql.sequences import advance, read_furthest, set_positions_sql
from matriarch.sql.server import Server, Session
from matriarch.sql.sessions import DRIVER_ERRORS
from matriarch.topology.export import rules
from matriarch.topology.export.catalog import Catalog, read_catalog

REFUSED = "ExportRefused"

_ALLOW_FOREIGN_TABLES = set_sql({RESTRICTED_KINDS: "view"})
_ALLOW_VIEWS = set_sql({RESTRICTED_KINDS: ""})
_UNPOPULATED_VIEWS = "SELECT oid::regclass::text FROM pg_class c WHERE NOT relispopulated ORDER BY c.oid"


@dataclass(frozen=True, slots=True)
class ExportResult:
    rows: dict[str, int]  # by table
    warnings: list[str]


async def export(sources: Sequence[Server], target: Server, tracker: ProgressTracker, *, replace: bool) -> ExportResult:
    """Copy the rows of the first source, and compare the result with all of them. Raises Refused or Unavailable."""
    with ExitStack() as stack:
        sessions = []
        for server in (*sources, target):
            if server.database is None:
                raise Refused(f"The URL of {server.address} names no database.", reason=Reason.BAD_SPEC)
            sessions.append(session := await server.connect(name="matriarch export"))
            stack.callback(session.terminate)  # Rolls back an open transaction.
        try:
            return await _export(sessions[:-1], sessions[-1], tracker, replace=replace)
        except DRIVER_ERRORS as error:
            raise _explain(error) from None


async def _export(sources: list[Session], target: Session, tracker: ProgressTracker, *, replace: bool) -> ExportResult:
    tracker.step("check")
    catalogs = [await read_catalog(source) for source in sources]
    catalog = await read_catalog(target)
    if obstacles := dict.fromkeys(rules.obstacles(catalogs, catalog)):
        raise Refused(f"Nothing was copied. {' '.join(obstacles)}", reason=REFUSED)
    for source in sources:
        await source.execute(_ALLOW_FOREIGN_TABLES)
    tables = list(catalog.tables.values())
    await target.execute(f"{_ALLOW_VIEWS}; BEGIN; LOCK {', '.join(catalog.tables)}")
    async with all_rows_visible(target, await load.tables_read_by_load(target, tables)):
        if not replace:
            await _require_no_rows(target, tables)
        settings = await load.read_row_settings(target, tables[0].schema)
        restore_statements = await load.prepare_tables(
            target, tables, settings, disable_triggers=True, keep_unchecked_rows=True
        )
        tracker.step("copy")
        for table in tables:
            await _copy(sources[0], target, catalogs[0].tables[table.identifier], tracker)
        tracker.step("constraints")
        tracker.note = ""
        for statement in (f"ANALYZE {', '.join(catalog.tables)}", *restore_statements):
            await target.execute(statement)
        await _set_sequences(target, catalogs, catalog)
        tracker.step("verify")
        await target.execute("SET LOCAL search_path = ''")
        rows = await _verify(list(zip(sources, catalogs, strict=True)), target, tables, tracker)
    await _refresh_views(target, settings["search_path"])
    views = [row[0] for row in await target.fetch(_UNPOPULATED_VIEWS)]
    await target.execute("COMMIT")
    extensions = catalogs[0].extensions_with_tables
    warnings = [f"The tables of these extensions were not copied: {', '.join(extensions)}."] if extensions else []
    warnings += [f"Refresh these materialized views: {', '.join(views)}."] if views else []
    return ExportResult(rows, warnings)


async def _refresh_views(target: Session, search_path: str) -> None:
    """The migrations computed the materialized views from empty tables, so none may keep its rows."""
    if not (views := await materialized_views(target)):
        return
    application = await application_settings(target)
    settings = application.of_roles(*application.owners) | {"search_path": search_path}
    await target.execute(adopt_sql(settings))
    for view in views:
        refresh = f"REFRESH MATERIALIZED VIEW {view}"
        await target.execute("SAVEPOINT refresh")
        try:
            await target.execute(with_function_paths(refresh, search_path))
        except asyncpg.PostgresError:  # as under row security. Reading the view then fails until it is refreshed.
            await target.execute(f"ROLLBACK TO refresh; {refresh} WITH NO DATA")


async def _require_no_rows(target: Session, tables: Sequence[Table]) -> None:
    if occupied := [t.name for t in tables if t.name not in HISTORY_TABLES and await has_rows(target, t)]:
        raise Refused(
            f"Nothing was copied, because the target has rows in {format_names(occupied)}. If its migrations inserted "
            "them, add --replace to delete them.",
            reason=Reason.TARGET_NOT_EMPTY,
        )


def _columns(table: Table) -> list[str]:
    return sorted(table.copied_columns)


def _select(table: Table) -> str:
    return f"SELECT {', '.join(map(quote, _columns(table)))} FROM {table.own_rows}"  # noqa: S608 - quoted


async def _copy(source: Session, target: Session, table: Table, tracker: ProgressTracker) -> None:
    rows = 0

    async def count(chunk: bytes) -> None:
        nonlocal rows
        rows += chunk.count(b"\n")
        tracker.note = f"{table.name}, {rows:,} rows"

    await copy_rows(source, target, (table.schema, table.name), _columns(table), query=_select(table), on_chunk=count)


async def _set_sequences(target: Session, sources: Sequence[Catalog], catalog: Catalog) -> None:
    await target.execute(set_positions_sql(rules.sequence_states(sources, catalog)))
    # Rows can have later IDs, from a writer that has left.
    for table, uses in catalog.uses.items():
        for use in (use for use in uses if use.is_integer):
            if (used := await read_furthest(target, use.sequence, quote(use.column), table)) is not None:
                await advance(target, use.sequence, used)


async def _verify(
    sources: Sequence[tuple[Session, Catalog]], target: Session, tables: Sequence[Table], tracker: ProgressTracker
) -> dict[str, int]:
    rows = {}
    encoding = transfer_encoding(sources[0][0], target)
    for table in tables:
        tracker.note = table.name
        stored = await _checksum(target, table, encoding)
        for number, (source, catalog) in enumerate(sources):
            if await _checksum(source, catalog.tables[table.identifier], encoding) != stored:
                advice = ", and make the writers equal with `matriarch writers repair`" if number else ""
                raise Refused(
                    f"The copy of {table.identifier} differs from source {number + 1}, so it was rolled back. Stop "
                    f"the application{advice}. Then run the export again.",
                    reason=Reason.SOURCE_CHANGED,
                )
        rows[f"{table.schema}.{table.name}"] = stored.rows
    return rows


async def _checksum(session: Session, table: Table, encoding: str) -> Checksum:
    checksum = Checksum()
    await read_copy_text(session, _select(table), checksum.update, encoding)
    return checksum


def _explain(error: Exception) -> MatriarchError:
    # The message of a DataError can quote a value.
    text = type(error).__name__ if isinstance(error, asyncpg.DataError) else safe_error_text(error)
    if isinstance(error, asyncpg.InsufficientPrivilegeError):
        return Refused(
            f"Nothing was copied: {text}. Connect as the tables' owner, or to the source as the superuser if it has "
            "forced row security.",
            reason=Reason.PERMISSION_DENIED,
        )
    if isinstance(error, asyncpg.IntegrityConstraintViolationError):
        return Refused(
            f"Nothing was copied: {text}. The source did not enforce that across its members. Correct the rows there.",
            reason="RowRejected",
        )
    disconnected = asyncpg.PostgresConnectionError | asyncpg.OperatorInterventionError
    if isinstance(error, asyncpg.PostgresError) and not isinstance(error, disconnected):
        return Refused(f"Nothing was copied: {text}.", reason=REFUSED)
    return Unavailable(
        f"The export lost a connection: {text}. Either all rows were copied or none.", reason=Reason.SOURCE_UNAVAILABLE
    )
