"""Restore a backup into a temporary server, and copy some of its tables into the live database.

The temporary server makes all backups look the same, and resolves partitions and generated columns. The live server
needs space only for the selected tables.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace

import asyncpg

from matriarch.backup.postgresql.drill.isolation import unconfined_warnings
from matriarch.backup.postgresql.drill.server import START_TIMEOUT, temporary_server
from matriarch.backup.postgresql.load import disk_space
from matriarch.backup.postgresql.load.locales import MISSING_LOCALE
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.backup.postgresql.recovery.plan import await_archived, plan_recovery
from matriarch.backup.postgresql.recovery.replay import recovered
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.tables.access import check_schema
from matriarch.backup.postgresql.tables.catalog import select_tables
from matriarch.backup.postgresql.tables.transfer import TableTransfer, find_own_copies
from matriarch.common.cancellation import in_thread
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.stalls import time_limit
from matriarch.jobs.live_spec import TablesResult
from matriarch.jobs.spec import RestoreTask, TablesTask, WalPoint
from matriarch.postgres.session_settings import set_sql
from matriarch.repository.inventory import check_before_restore
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_reader import find_trusted, require_engine
from matriarch.repository.stores.base import Store
from matriarch.sql.server import NoDatabase, Server, Session, read_server_facts, restore_parameters
from matriarch.sql.sessions import DRIVER_ERRORS

_NAME = "matriarch restore"
_ARCHIVE_TIMEOUT = 60.0  # seconds for the live server to archive its current segment
_TRANSIENT = ("08", "40", "53", "55", "57", "58")  # SQLSTATE classes


@dataclass(frozen=True, slots=True)
class _RestoredBackup:
    server: Server
    database: str
    origin: str
    has_unlogged_rows: bool


async def restore_tables(live: Server, database: str, source: RecoverySource, task: TablesTask) -> TablesResult:
    """Copy the task's tables into `database`. Raises MatriarchError, whose message has no row values."""
    try:
        return await _restore_tables(live, database, source, task)
    except DRIVER_ERRORS as error:
        raise _explain(error) from None


async def _restore_tables(live: Server, database: str, source: RecoverySource, task: TablesTask) -> TablesResult:
    source.tracker.step("Checking")
    store = source.open()
    replays = task.moment.kind != "backup"
    opened = await asyncio.to_thread(
        find_trusted, store, task.backup, source.keys, task.allow_unencrypted, "physical" if replays else None
    )
    require_engine(opened, sqlite=False)
    if not replays:
        await asyncio.to_thread(check_before_restore, store, opened.manifest, is_latest=task.backup == "latest")
        task = replace(task, backup=opened.body.name)
    async with _live_session(live, database) as session:  # refuse early: the restore may take hours
        await check_schema(session, task.into_schema)
        await find_own_copies(session, task, task.names)
        if replays and task.written is None and (written := await _switch_wal(session, opened, task)):
            source.tracker.note = "Waiting for the newest WAL to be archived."
            await in_thread(lambda: await_archived(store, source.keys, written, source.stop.sleep, _ARCHIVE_TIMEOUT))
            task = replace(task, written=written)
    temporary = _recovered(source, store, task) if opened.body.physical else _loaded(source, store, opened, task)
    async with temporary as backup, _backup_session(backup) as old:
        tables = await select_tables(old, task.names, has_unlogged_rows=backup.has_unlogged_rows)
        async with _live_session(live, database) as session:
            await session.execute("BEGIN")
            async with disk_space.stop_when_full(live, source.stop):
                copies = await TableTransfer(old, session, task, source.tracker, source.stop).run(tables, backup.origin)
            await session.execute("COMMIT")
    return TablesResult(origin=backup.origin, tables=copies)


@contextlib.asynccontextmanager
async def _live_session(live: Server, database: str) -> AsyncIterator[Session]:
    async with live.session(database, name=_NAME) as session:
        facts = await read_server_facts(session)
        if facts.role != "primary":
            raise Refused("The target is a replica; restore into the primary.", reason=Reason.TARGET_IS_REPLICA)
        if facts.superuser:
            settings = {**restore_parameters(facts.version_number), "session_replication_role": "replica"}
            del settings["default_transaction_read_only"]  # the agent sets it when the volume is almost full
            await session.execute(set_sql(settings))
        yield session


@contextlib.asynccontextmanager
async def _backup_session(backup: _RestoredBackup) -> AsyncIterator[Session]:
    try:
        session = await backup.server.connect(backup.database, name=_NAME)
    except NoDatabase:
        raise Refused(f"{backup.origin} has no database {backup.database}.", reason=Reason.BAD_SPEC) from None
    try:
        yield session
    finally:
        session.terminate()


async def _switch_wal(session: Session, opened: OpenedManifest, task: TablesTask) -> WalPoint | None:
    """Close the current segment if the backup is of this server. A recent target is not in the archive before that."""
    facts = await read_server_facts(session)
    time = task.moment.value if task.moment.kind == "time" else None
    if not facts.superuser or facts.system_identifier != opened.body.origin.system_identifier:
        return None
    is_useful = "SELECT current_setting('archive_mode') <> 'off' AND coalesce($1::text::timestamptz < now(), true)"
    if task.moment.kind == "immediate" or not await session.fetchval(is_useful, time):
        return None
    await session.execute("SELECT pg_current_xact_id()")  # a commit after the target, at which recovery can stop
    ((lsn, file),) = await session.fetch("SELECT lsn::text, pg_walfile_name(lsn) FROM pg_switch_wal() lsn")
    return WalPoint(timeline=int(file[:8], 16), lsn=lsn)


@contextlib.asynccontextmanager
async def _recovered(source: RecoverySource, store: Store, task: TablesTask) -> AsyncIterator[_RestoredBackup]:
    plan = await in_thread(
        lambda: plan_recovery(
            store,
            task.backup,
            source.keys,
            task.moment,
            allow_unencrypted=task.allow_unencrypted,
            manifest_sha256=task.manifest_sha256,
            written=task.written,
            pause=source.stop.sleep,
        )
    )
    source.tracker.warnings += filter(None, [plan.choice])
    origin = plan.opened.body.name
    if task.moment.kind != "backup":
        origin += f", recovered to {task.moment.kind} {task.moment.value}".rstrip()
    async with recovered(source, plan) as place:
        async with time_limit(None, source.tracker, source.stop, stall=START_TIMEOUT):
            await place.preload_installed()
        yield _RestoredBackup(place.server, task.database, origin, has_unlogged_rows=False)


@contextlib.asynccontextmanager
async def _loaded(
    source: RecoverySource, store: Store, opened: OpenedManifest, task: TablesTask
) -> AsyncIterator[_RestoredBackup]:
    databases = {database.name: database for database in opened.details.databases}
    if task.database not in databases:
        message = f"{opened.body.name} has no database {task.database}. Select one of: {', '.join(databases)}."
        raise Refused(message, reason=Reason.BAD_SPEC)
    load = RestoreTask(
        backup=task.backup,
        mode="new",
        restore_id=task.restore_id,
        databases=(task.database,),
        manifest_sha256=task.manifest_sha256,
        allow_unencrypted=task.allow_unencrypted,
        trust_source=task.trust_source,
        locale_fallback=True,
        amcheck=False,
    )
    tracker = source.tracker
    async with temporary_server(source.folder) as place:
        place.overrides |= {"fsync": "off", "full_page_writes": "off"}
        await place.start_for(opened, task.database)
        database = await _load(
            RestoreRequest(
                store=store, servers=[place.server], keys=source.keys, task=load, tracker=tracker, stop=source.stop
            )
        )
        # A replaced collation reaches the restored tables. Other warnings concern only the temporary server.
        tracker.warnings[:] = tracker.warnings_of(MISSING_LOCALE)
        async with place.server.session(database, name=_NAME) as session:
            tracker.warnings += await unconfined_warnings(session)
        is_complete = not databases[task.database].unlogged_skipped
        yield _RestoredBackup(place.server, database, opened.body.name, has_unlogged_rows=is_complete)


async def _load(request: RestoreRequest) -> str:
    """Load the backup, and return the name of its database."""
    try:
        return (await restore(request)).databases[0]
    except Corrupt as error:
        if error.reason != Reason.RESTORE_FAILED:
            raise
        raise Corrupt(
            "The backup does not load into a temporary server, so no table was restored. PostgreSQL's message can "
            "quote a row, and is left out. A restore of the whole backup under a new name writes it to the server log.",
            reason=error.reason,
        ) from None


def _explain(error: Exception) -> MatriarchError:
    state = getattr(error, "sqlstate", None)
    if isinstance(error, asyncpg.DiskFullError | asyncpg.ReadOnlySQLTransactionError):
        return Refused(
            "The database is read-only, or its volume is full. No table was restored.", reason=Reason.NO_ROOM
        )
    if state is None or state.startswith(_TRANSIENT):
        return Unavailable(f"The restore was interrupted: {safe_error_text(error)}", reason=Reason.TARGET_UNAVAILABLE)
    # Even the primary message of a data error quotes the value.
    names_only = state.startswith("42") and not getattr(error, "context", None)
    text = safe_error_text(error) if names_only else f"{type(error).__name__}, SQLSTATE {state}"
    return Refused(f"PostgreSQL rejected the copy ({text}). No table was restored.", reason=Reason.RESTORE_FAILED)
