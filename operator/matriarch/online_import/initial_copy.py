"""Copy the schema and the rows as of the slot's snapshot, and start following.

The rows pass through this process, into tables without indexes. The snapshot is lost if the process is killed. The next
run keeps the finished tables, and leaves the others to PostgreSQL's own table synchronization, which is slower.
"""

from __future__ import annotations

import asyncio
import io
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager

import asyncpg

from matriarch.backup.postgresql.databases import format_names
from matriarch.common.cancellation import together
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.online_import import description, identities, paused_tables, schema, scope
from matriarch.online_import.catalog import ImportedTable, names, read_tables
from matriarch.online_import.dump import dump_schema
from matriarch.online_import.logins import compare_logins
from matriarch.online_import.model import DIFFERS
from matriarch.online_import.replication import ReplicationLink, create_slot, slot_lost, slot_usage
from matriarch.online_import.roles import copy_roles
from matriarch.online_import.side import BEGIN_SNAPSHOT
from matriarch.online_import.state import ImportRun, write_state
from matriarch.postgres.sql import literal, quote
from matriarch.sql.application import adopt_sql, application_settings
from matriarch.sql.copy import copy_rows
from matriarch.sql.keys import read_foreign_keys
from matriarch.sql.replication import drop_subscription
from matriarch.sql.server import Session

_JOBS = 3
_MAX_SYNC_ERRORS = 10
_UNFINISHED = "SELECT name FROM matriarch_import.tables WHERE NOT copied"
_FREE_SLOTS = "SELECT current_setting('max_replication_slots')::int - count(*) FROM pg_replication_slots"
_COUNT_UNSYNCHRONIZED = "SELECT count(*) FROM pg_subscription_rel WHERE srsubid = $1 AND srsubstate <> 'r'"
_SYNC_WORKERS = "SELECT pid FROM pg_stat_subscription WHERE subid = $1 AND relid IS NOT NULL"


async def can_resume(run: ImportRun) -> bool:
    link = ReplicationLink(run, "source")
    state = run.state
    return bool(
        await slot_usage(run.source, link.name)
        and await run.target.session.fetchval("SELECT bool_or(copied AND size > 0) FROM matriarch_import.tables")
        and state.schema_digest == description.digest(await description.describe(run.source, state.renamed_roles))
        and (state.sync_slots or await run.source.session.fetchval(_FREE_SLOTS) > 0)
        and await _can_synchronize(run)
    )


async def _can_synchronize(run: ImportRun) -> bool:
    """The tables of the pause stay at the lost snapshot, so a foreign key between them and others might not hold."""
    paused = set(run.state.paused_tables)
    unfinished = await names(run.target.session, _UNFINISHED)
    if not (paused and unfinished):
        return True
    keys = await read_foreign_keys(run.source.session, "true")
    is_linked = any((key.child.identifier in paused) != (key.parent.identifier in paused) for key in keys)
    return paused.isdisjoint(unfinished) and not is_linked


async def copy_from_start(run: ImportRun) -> None:
    """Discard any earlier copy, and copy the tables and their rows."""
    source = run.source
    target = run.target
    state = run.state
    link = ReplicationLink(run, "source")
    run.tracker.step("schema")
    state.schema_digest = None
    state.verified_at = None
    state.pending_identities = []
    await run.save()
    await link.drop()
    await schema.empty_target(target)

    await copy_roles(run)
    tables = await read_tables(source.session)
    if not state.offline:
        await _publish_tables(run, link, tables)

    digest = description.digest(await description.describe(source, state.renamed_roles))
    async with _snapshot(run, link.name) as snapshot:
        await schema.create_tables(run, *await dump_schema(run, f"--snapshot={snapshot}"))
        await scope.leave_out(target, state.left_out)
        # The application's rows may need an extension's configuration, such as a reference system of PostGIS.
        configuration = [rows for rows in await paused_tables.read_paused(run) if rows.extension]
        await paused_tables.copy_paused(run, configuration, is_final=False)
        async with target.session.transaction():
            await target.session.executemany(
                "INSERT INTO matriarch_import.tables VALUES ($1, $2, $3, false)",
                [(table.identifier, table.size, table.estimated_rows or 0) for table in tables],
            )
            state.schema_digest = digest
            state.copy_started = time.time()
            await write_state(target, state)

        run.tracker.step("copy", bytes_total=sum(table.size for table in tables), tables_total=len(tables))
        pending = iter(sorted(tables, key=state.replicates))  # An interrupted copy can finish only replicated tables.
        # The search path stays empty, as it is for the apply worker.
        setup = adopt_sql((await application_settings(target.session)).for_rows() | {"search_path": ""})
        await together(*(_copy_tables(run, pending, snapshot, setup) for _ in tables[:_JOBS]))


async def _publish_tables(run: ImportRun, link: ReplicationLink, tables: Sequence[ImportedTable]) -> None:
    """Publish the tables that can be replicated, and record the others for the pause."""
    source = run.source
    state = run.state
    await link.publish([])
    await link.subscribe()  # This fails now, and not after the copy, if the target cannot reach the source.
    await drop_subscription(run.target.session, link.name)

    state.paused_tables = [table.identifier for table in tables if await paused_tables.reason_to_pause(source, table)]
    await identities.set_identities(run, source)
    await link.publish(table.identifier for table in tables if state.replicates(table))
    await identities.watch_keys(source)


async def complete_copy(run: ImportRun) -> None:
    """Build the indexes and constraints, and subscribe. Every step can be repeated."""
    state = run.state
    link = ReplicationLink(run, "source")
    run.tracker.step("indexes")
    await schema.run_pending(run, "index")
    await schema.run_pending(run, "identity")
    await identities.set_identities(run, run.target)
    if unfinished := await names(run.target.session, _UNFINISHED):
        await _synchronize(run, link, unfinished)
    run.tracker.step("constraints")
    await schema.run_pending(run, "other")

    on_source, on_target = await description.describe_both(run)
    if description.digest(on_source) != state.schema_digest:
        raise Unavailable(
            "The source's schema changed during the copy. Hold migrations, and run `start` again.",
            reason=Reason.SOURCE_CHANGED,
        )
    state.equivalent |= description.equivalents(on_source, on_target)
    if differences := description.differences(on_source, on_target, state.equivalent):
        raise Refused(f"The copy's schema is not the source's: {format_names(differences)}.", reason=DIFFERS)
    state.agreed = description.fingerprints(on_source, on_target) if run.source.major != run.target.major else None
    state.warnings += map(str, await compare_logins(run))

    run.tracker.step("materialized views")
    await schema.refresh_views(run)
    if not state.offline:
        if not await link.subscription_oid():
            await link.subscribe()
        await link.enable()


@asynccontextmanager
async def _snapshot(run: ImportRun, slot: str) -> AsyncIterator[str]:
    """Create the slot, and yield a snapshot that has exactly the transactions that the slot will not send."""
    source = run.source
    settings: dict[str, str] = {} if run.state.offline else {"replication": "database"}
    async with source.worker(**settings) as session:
        await session.execute(BEGIN_SNAPSHOT)
        if not run.state.offline:
            options = "(SNAPSHOT 'use', FAILOVER)" if source.major >= 17 else "USE_SNAPSHOT"
            await create_slot(run, source, session, f"CREATE_REPLICATION_SLOT {quote(slot)} LOGICAL pgoutput {options}")
        name = io.BytesIO()  # A replication connection accepts only the simple protocol, which asyncpg uses for COPY.
        await session.copy_from_query("SELECT pg_export_snapshot()", output=name)
        yield name.getvalue().decode().strip()


async def _copy_tables(run: ImportRun, pending: Iterator[ImportedTable], snapshot: str, setup: str) -> None:
    async with run.source.worker() as reader, run.target.worker(synchronous_commit="off") as writer:
        for table in pending:
            run.tracker.note = str(table)
            # Check constraints and generated columns run the source's functions, so they run as the table's owner.
            owner = run.state.renamed_roles.get(table.owner, table.owner)
            name = literal(table.identifier)
            await reader.execute(f"{BEGIN_SNAPSHOT}; SET TRANSACTION SNAPSHOT {literal(snapshot)}")
            await writer.execute(f"""
                BEGIN; UPDATE matriarch_import.tables SET copied = true WHERE name = {name};
                TRUNCATE ONLY {table.identifier};
                SELECT set_config('role', {literal(owner)}, true) FROM pg_class WHERE oid = {name}::regclass
                AND has_table_privilege(relowner, oid, 'INSERT')
                AND has_schema_privilege(relowner, relnamespace, 'USAGE');
                {setup}
            """)
            try:
                await _copy_rows(run, reader, writer, table)
            except asyncpg.PostgresError as error:
                error.add_note(f"table {table}")
                raise
            await together(reader.execute("COMMIT"), writer.execute("COMMIT"))
            run.tracker.tables_done += 1


async def _copy_rows(run: ImportRun, reader: Session, writer: Session, table: ImportedTable) -> None:
    remaining_bytes = table.size  # Progress counts bytes on disk.

    async def count(chunk: bytes) -> None:
        nonlocal remaining_bytes
        counted = min(len(chunk), remaining_bytes)
        run.tracker.count(counted)
        remaining_bytes -= counted

    name = table.schema, table.name
    await copy_rows(reader, writer, name, table.copied_columns, binary=table.binary, freeze=True, on_chunk=count)
    run.tracker.count(remaining_bytes)


async def _synchronize(run: ImportRun, link: ReplicationLink, unfinished: Sequence[str]) -> None:
    """Let the subscription copy the unfinished tables. It ignores their changes until it has taken its own snapshot."""
    session = run.target.session
    tables = set(await names(session, "SELECT name FROM matriarch_import.tables")) - set(run.state.paused_tables)
    run.tracker.step("copy", tables_total=len(tables))
    if not await link.subscription_oid():
        await link.publish(tables.difference(unfinished))
        await link.subscribe()
    oid = await link.subscription_oid()
    system_identifier, _, _ = run.target.identity.partition("/")
    run.state.sync_slots = f"pg_{oid}_sync_%_{system_identifier}"
    await run.save()
    await link.publish(tables)
    await link.enable()
    await link.alter("REFRESH PUBLICATION WITH (copy_data = true)")

    progressed_at = time.monotonic()
    workers = set[str]()
    max_errors = await link.errors() + _MAX_SYNC_ERRORS
    while remaining := await session.fetchval(_COUNT_UNSYNCHRONIZED, oid):
        previous_workers = workers
        workers = set(await names(session, _SYNC_WORKERS, oid))
        is_copying = not workers.isdisjoint(previous_workers)  # A worker that fails is replaced by a new process.
        tables_done = len(tables) - remaining
        if is_copying or tables_done != run.tracker.tables_done:
            progressed_at = time.monotonic()
        run.tracker.tables_done = tables_done
        if await slot_usage(run.source, link.name) is None:
            raise slot_lost("source")
        if time.monotonic() - progressed_at > run.options.timeout or await link.errors() > max_errors:
            raise link.stalled()
        await link.send_marker()  # An idle apply worker starts the next table only once a second.
        await asyncio.sleep(0.1)

    await link.drain()
    await link.alter("DISABLE")  # Adding foreign keys could deadlock with the apply worker.
    await session.execute("UPDATE matriarch_import.tables SET copied = true")
