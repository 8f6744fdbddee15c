"""Dump one database and compute its fingerprint, both in the same exported snapshot.

The session that exports the snapshot stays open for the whole dump, and takes ACCESS SHARE locks on every table before
pg_dump starts. The dump and the manifest therefore describe the same state, or the dump fails. This also holds on a
standby, even if it is promoted during the dump.

Rows are counted and hashed as they stream past (see copy_text.py). If that result is doubtful, the session counts the
table's rows, or has the server read and hash the table again.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from typing import TypeVar

import asyncpg

from matriarch.backup.postgresql import databases
from matriarch.backup.postgresql.dump import large_tables
from matriarch.backup.postgresql.dump.background_writer import BackgroundWriter
from matriarch.backup.postgresql.dump.copy_reader import Sink
from matriarch.backup.postgresql.dump.copy_text import BackgroundCopyText, Rows, rows_from_checksum
from matriarch.backup.postgresql.dump.directory_objects import Parts
from matriarch.backup.postgresql.dump.parallel import MAX_TABLES, ParallelDump, plan_page_ranges
from matriarch.backup.postgresql.dump.protected_views import copy_protected_views, find_protected_views
from matriarch.backup.postgresql.dump.remote_rows import check_remote_rows
from matriarch.backup.postgresql.dump.sql_dump import SET_MONETARY_LOCALE, DumpSource, SqlDump
from matriarch.backup.postgresql.logical import extensions, fingerprint, roles
from matriarch.backup.postgresql.logical.fingerprint import DumpedTable
from matriarch.backup.postgresql.logical.postgres_database import POSTGRES, Exclusions, find_exclusions
from matriarch.backup.postgresql.logical.properties import create_section, read_properties
from matriarch.backup.postgresql.logical.saved_settings import settings_comment
from matriarch.backup.postgresql.owner.backup import DumpScope, copy_forced_tables, read_scope, unforced
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.repository.manifest_body import Database, Table
from matriarch.repository.pipeline import Packer
from matriarch.sql.server import NOT_PROVIDED, Server, ServerFacts, Session, read_server_facts
from matriarch.sql.sessions import DRIVER_ERRORS

T = TypeVar("T")

_SESSION_START_TIMEOUT = 15.0  # Seconds for pg_dump's session to appear on the server that holds the snapshot.
_SESSION_POLL_INTERVAL = 0.02


async def dump_database(
    server: Server,
    name: str,
    packer: Packer,
    tracker: ProgressTracker,
    stop: StopFlag,
    parts: Parts | None = None,
    *,
    roles_made: set[int],
    as_owner: bool = False,
    warn: Callable[[str], None],
) -> Database:
    """Write the `create` and `database` sections of one database.

    With `parts`, large tables and the post-data section go into separate objects. `roles_made` identifies the roles
    that the SQL creates so far. The database may refer to newer roles, so an extra `roles` section is written for those
    first. `warn` receives a warning for everything that a restore will not reproduce exactly. For `as_owner`, see
    owner/backup.py.

    Raises Unavailable (SourceUnavailable, SourceChanged, DumpFailed, Cancelled) or Refused (PermissionDenied, …).
    """
    label = f"matriarch backup {secrets.token_hex(6)}"
    session = await server.connect(name, name=label)
    try:
        with translate_errors(f"database {name}"):
            before = await read_server_facts(session)
            async with session.transaction(isolation="repeatable_read", readonly=not as_owner):
                await _add_roles(session, packer, roles_made, warn)
                for warning in await check_remote_rows(session, name):
                    warn(warning)
                pinned_server = server.at(before.address)
                scope = await read_scope(session, name, warn) if as_owner else DumpScope()
                database = await _dump(
                    pinned_server, session, before, name, label, packer, tracker, stop, parts, warn, scope
                )
            after = await read_server_facts(session)
        if (after.role, after.timeline) != (before.role, before.timeline):
            raise Unavailable(
                f"{server.address} changed from {before.role} on timeline {before.timeline} to {after.role} "
                f"on {after.timeline} during the dump; the backup will be retried.",
                reason=Reason.SOURCE_CHANGED,
            )
        return database
    finally:
        with contextlib.suppress(Exception):
            await session.close(timeout=5)


async def _add_roles(session: Session, packer: Packer, created_roles: set[int], warn: Callable[[str], None]) -> None:
    if late := await roles.find_new_roles(session, created_roles):
        names = list(late.values())
        warn(roles.new_roles_warning(names))
        await in_thread(lambda: packer.write(roles.placeholder_roles_sql(names).encode()))
        packer.end_section("roles")
        created_roles.update(late)


async def _dump(
    server: Server,
    session: Session,
    facts: ServerFacts,
    name: str,
    label: str,
    packer: Packer,
    tracker: ProgressTracker,
    stop: StopFlag,
    parts: Parts | None,
    warn: Callable[[str], None],
    scope: DumpScope,
) -> Database:
    if session.dropped:
        await _check_currency(session, server)
    snapshot = await session.fetchval("SELECT pg_catalog.pg_export_snapshot()")
    lsn = await _wal_position(session, facts)
    properties = await read_properties(session, name, version=facts.version_number)
    size = await session.fetchval("SELECT pg_catalog.pg_database_size(pg_catalog.current_database())")
    versions = await session.fetch("SELECT extname, extversion FROM pg_catalog.pg_extension ORDER BY 1")
    excluded = await find_exclusions(session) if name == POSTGRES else Exclusions()
    installed = {extension: version for extension, version in versions if extension not in excluded.extensions}
    dumped_tables = [t for t in await fingerprint.find_tables(session) if t.schema not in scope.omitted_schemas]
    on_standby = facts.role == "standby"
    # A standby has no rows of unlogged tables, and pg_dump skips them too.
    skipped = [t for t in dumped_tables if t.unlogged and on_standby]
    included = [t for t in dumped_tables if not (t.unlogged and on_standby)]
    tracker.tables_total = (tracker.tables_total or 0) + len(included)
    if views := await databases.find_foreign_matviews(session):
        warn(databases.empty_views_warning(name, views))
    protected = [
        v
        for v in await find_protected_views(session)
        if v.identifier not in views and not scope.omits(v.schema, v.name)
    ]
    if warning := await extensions.skipped_tables_warning(session, name):
        warn(warning)
    await fingerprint.lock_tables(session, included)
    sequences_before = await fingerprint.find_sequences(session, scope.omits)

    create = create_section(properties, name).encode() + await settings_comment(session, installed)
    await in_thread(lambda: packer.write(create))
    packer.end_section("create", name)
    await in_thread(lambda: packer.write(SET_MONETARY_LOCALE + scope.preamble))

    done_before = tracker.tables_done
    # Checksum the rows in the stream only for UTF-8. With other encodings, the comparison after a restore might read
    # different bytes.
    row_parser = BackgroundCopyText() if properties.encoding == "UTF8" else None

    start = packer.text_size
    packing: BackgroundWriter[bytes] = BackgroundWriter(packer.write, "packing")

    def take(piece: bytes | memoryview) -> None:
        packing.put(bytes(piece))
        tracker.add(len(piece))
        tables_started = len(dump.sums) + (row_parser.tables if row_parser is not None else 0)
        tracker.tables_done = min(done_before + tables_started, tracker.tables_total or 0)

    def inspect_chunk(piece: bytes | memoryview) -> None:
        piece = bytes(piece)  # Copy once for both consumers.
        if row_parser is not None:
            row_parser.update(piece)
        take(piece)

    max_tables = None if parts is None else MAX_TABLES
    forced = [table for table in included if scope.is_forced(table)]
    large = (
        await large_tables.find_large_tables(session, included, max_tables)
        if row_parser is not None and not forced
        else []
    )
    source = DumpSource(
        server,
        name,
        label,
        snapshot,
        properties.encoding,
        (*views, *(view.identifier for view in protected)),
        excluded.pg_dump_options + scope.pg_dump_options,
        facts.major,
    )
    sink = Sink(inspect_chunk, take)
    if forced:
        dump = SqlDump(source, [], sink, stop, [["--section=pre-data", "--section=data"]])
    elif parts is None:
        dump = SqlDump(source, large, sink, stop)
    else:
        dump = ParallelDump(source, await plan_page_ranges(session, large), parts, sink, tracker, stop)
    try:
        await _run_with_check(asyncio.to_thread(dump.write), _same_server(session, dump), end=dump.kill)
        written = dump.size
        if forced:
            await asyncio.to_thread(dump.kill)
            written += await copy_forced_tables(session, forced, inspect_chunk, stop, restricted=dump.restricted)
            dump = SqlDump(source, [], sink, stop, [["--section=post-data"]])
            await _run_with_check(asyncio.to_thread(dump.write), _same_server(session, dump), end=dump.kill)
            written += dump.size
        written += await copy_protected_views(session, protected, take, stop, restricted=dump.restricted)
        await asyncio.to_thread(packing.finish)
        if row_parser is not None:
            await asyncio.to_thread(row_parser.finish)
    finally:
        await asyncio.to_thread(dump.kill)
        await asyncio.to_thread(packing.end)
        if row_parser is not None:
            await asyncio.to_thread(row_parser.end)
    if (packed := packer.text_size - start) != written:
        raise Unavailable(
            f"The dump of {name} has {written} bytes of SQL, but {packed} were passed to the store; the "
            "backup will be retried.",
            reason=Reason.DUMP_FAILED,
        )
    packer.end_section("database", name)
    large_columns = {table.key: table.columns for table in large}

    async def streamed_rows(table: DumpedTable) -> Rows | None:
        key = table.schema, table.name
        if key in large_columns:
            return rows_from_checksum(large_columns[key], dump.sums[key])
        if row_parser is None or session.dropped:  # Without its settings, pg_dump may have used other formats.
            return None
        rows = row_parser.found(*key)
        if rows is not None and rows.doubtful and await fingerprint.count_rows(session, table) != rows.rows:
            return None
        return rows

    tables = await _fingerprint_tables(session, name, included, streamed_rows, scope, stop, warn)
    tracker.tables_done = done_before + len(included)
    sequences_after = await fingerprint.find_sequences(session, scope.omits)
    large_objects = await fingerprint.read_large_objects(session)
    return Database(
        name=name,
        size=size,
        properties=properties,
        snapshot_lsn=lsn,
        source=facts.role,
        tables=tuple(tables),
        sequences=fingerprint.sequence_ranges(sequences_before, sequences_after),
        large_objects=large_objects,
        unlogged_skipped=tuple(f"{t.schema}.{t.name}" for t in skipped),
        extensions=tuple(installed),
        restricted=dump.restricted,
        omitted_schemas=scope.omitted_schemas,
    )


async def _fingerprint_tables(
    session: Session,
    database: str,
    tables: list[DumpedTable],
    streamed_rows: Callable[[DumpedTable], Awaitable[Rows | None]],
    scope: DumpScope,
    stop: StopFlag,
    warn: Callable[[str], None],
) -> list[Table]:
    """Return the tables' manifest entries. Their hashes omit the columns that a restore cannot reproduce exactly."""
    entries: list[Table] = []
    dangling_oids: list[str] = []
    lossy_xml: list[str] = []
    for table in tables:
        stop.check()
        async with unforced(session, table) if scope.is_forced(table) else contextlib.nullcontext():
            rows = await streamed_rows(table)
            entry = table_from_stream(table, rows) or await fingerprint.hash_table(session, table)
            oid_columns = await fingerprint.find_dangling_oid_columns(session, table)
            xml_columns = await fingerprint.find_lossy_xml_columns(session, table)
            dangling_oids += [f"{table.schema}.{table.name}.{column}" for column in oid_columns]
            lossy_xml += [f"{table.schema}.{table.name}.{column}" for column in xml_columns]
            if omitted := oid_columns + xml_columns:
                comparable = tuple(column for column in table.sorted_columns if column not in omitted)
                entry = await fingerprint.sum_table(session, replace(entry, columns=comparable))
        entries.append(entry)
    if dangling_oids:
        warn(databases.dangling_oid_warning(database, dangling_oids))
    if lossy_xml:
        warn(databases.xml_warning(database, lossy_xml))
    return entries


async def _wal_position(session: Session, facts: ServerFacts) -> str:
    """Return 0/0 if the server does not report a position, as Aurora may not. A restore does not need it."""
    function = "pg_last_wal_replay_lsn" if facts.role == "standby" else "pg_current_wal_insert_lsn"
    with contextlib.suppress(*NOT_PROVIDED):
        async with session.transaction():
            return await session.fetchval(f"SELECT pg_catalog.{function}()::text") or "0/0"
    return "0/0"


async def _check_currency(session: Session, server: Server) -> None:
    """pg_dump takes settings only at login. A restore reads its output under all defaults but a foreign lc_monetary."""
    sample = "SELECT (-1234.5)::money::text"
    expected = await session.fetchval(sample)
    await session.execute("RESET lc_monetary")
    if await session.fetchval(sample) != expected:
        raise Refused(
            f"The proxy at {server.address} drops connection settings, so pg_dump would write money in a format that "
            "cannot be restored. Use the server's direct URL, or set lc_monetary to C for the backup's role.",
            reason=Reason.BAD_SPEC,
        )
    await session.repeat_dropped_settings()


def table_from_stream(table: DumpedTable, rows: Rows | None) -> Table | None:
    """Return the table's manifest entry from the dump stream, or None if the server must hash the table.

    The stream is unreliable if the table appeared twice (a function body can look like COPY) or not at all, or if its
    text depends on server settings.
    """
    if rows is None or table.money or set(rows.columns) != set(table.sorted_columns):
        return None
    return Table(schema=table.schema, name=table.name, rows=rows.rows, hash=rows.digest, columns=rows.columns)


async def _run_with_check(work: Awaitable[None], check: Awaitable[T], *, end: Callable[[], None]) -> T:
    """Run both awaitables and return the result of `check`.

    If one fails, the other is stopped before the error propagates. `end()` stops the work that `work` waits for.
    """
    work_task = asyncio.ensure_future(work)
    check_task = asyncio.ensure_future(check)
    try:
        done, _ = await asyncio.wait((work_task, check_task), return_when=asyncio.FIRST_EXCEPTION)
        for task in done:
            task.result()
        return check_task.result()
    finally:
        if not work_task.done():
            await asyncio.to_thread(end)
        check_task.cancel()
        await asyncio.gather(work_task, check_task, return_exceptions=True)


async def _same_server(session: Session, dump: SqlDump) -> None:
    """Check that the dump's sessions are on this session's server. A load balancer could route them to another."""
    if session.dropped:  # The proxy may also drop the names by which they are found.
        return
    waited = 0.0
    connected: set[str] = set()
    while waited < _SESSION_START_TIMEOUT and (missing := dump.sessions - connected):
        await session.execute("SELECT pg_catalog.pg_stat_clear_snapshot()")
        sessions = await session.fetch(
            "SELECT application_name FROM pg_catalog.pg_stat_activity WHERE application_name = ANY ($1)", list(missing)
        )
        connected |= {row[0] for row in sessions}
        if dump.sessions <= connected:
            return
        await asyncio.sleep(_SESSION_POLL_INTERVAL)
        waited += _SESSION_POLL_INTERVAL
    if not dump.sessions <= connected:
        raise Unavailable(
            "pg_dump connected to a server that does not have the snapshot; connect to a single server "
            "instead of a load balancer.",
            reason=Reason.SOURCE_CHANGED,
        )


@contextlib.contextmanager
def translate_errors(where: str = "the server") -> Iterator[None]:
    """Translate the errors of our own session into the error classes that determine whether the caller can retry."""
    try:
        yield
    except asyncpg.InsufficientPrivilegeError as error:
        raise Refused(
            f"The role cannot read the whole database: {safe_error_text(error)}. It needs pg_read_all_data "
            "and BYPASSRLS.",
            reason=Reason.PERMISSION_DENIED,
        ) from error
    except (asyncpg.CharacterNotInRepertoireError, asyncpg.UntranslatableCharacterError) as error:
        raise Refused(
            f"A name in {where} cannot be read as UTF-8 ({safe_error_text(error)}). Logical backups do not support "
            "such names. Rename the table, column or other object, or take a physical backup.",
            reason=Reason.BAD_SPEC,
        ) from error
    except asyncpg.DataCorruptedError as error:
        raise Corrupt(
            f"PostgreSQL found damaged data: {safe_error_text(error)}", reason=Reason.OBJECT_CORRUPT
        ) from error
    except DRIVER_ERRORS as error:
        raise Unavailable(
            f"The server interrupted the read: {safe_error_text(error)}", reason=Reason.SOURCE_CHANGED
        ) from error
