"""List, preview and undo transactions. The caller must set a timeout.

Archiving    Close the current WAL segment, and wait until it is archived.
Searching    Read the WAL with pg_waldump (ranking.py, footprint.py).
Restoring    Restore a physical backup into a temporary server.
Replaying    Take snapshots just before and just after the commit (snapshots.py).
Reading      Write the difference to files (difference.py).
Comparing    Compare it with the live rows (revert/plan.py). If some were written again, search the later WAL
             (later_writes.py), and compare once more (revert/identity.py).
Checking     Find the conflicts (revert/conflicts.py).
Reverting    Create a restore point, write the rows and commit (revert/transaction.py).
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from pathlib import Path

import asyncpg

from matriarch.backup.postgresql.drill.recovered import RecoverySource
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.postgres.timeline import follows
from matriarch.reports.undo import RowSample, TransactionList, UndoResult
from matriarch.sql.server import Server, Session
from matriarch.undo import live, ranking
from matriarch.undo.catalog import cannot_undo
from matriarch.undo.difference import TableDifference, write_difference
from matriarch.undo.footprint import Footprint, find_footprint
from matriarch.undo.later_writes import load_later_writes
from matriarch.undo.records import full_xid
from matriarch.undo.revert.transaction import UndoRequest, revert
from matriarch.undo.snapshots import around_commit
from matriarch.undo.unrelated_files import unrelated_files
from matriarch.undo.wal import ArchivedWal

__all__ = ["UndoRequest", "list_transactions", "undo"]

ATTEMPTS = 5
RECONNECT_WAIT = 120.0  # seconds
_CONTENTION = (
    asyncpg.TransactionRollbackError,
    asyncpg.LockNotAvailableError,
    asyncpg.UniqueViolationError,  # A value was taken after the check. The next attempt reports the conflict.
    asyncpg.ExclusionViolationError,
)
_IS_READ_ONLY = "SELECT reset_val = 'on' FROM pg_settings WHERE name = 'default_transaction_read_only'"
_IS_MEMBER = """
    SELECT to_regnamespace('matriarch_fdw') IS NOT NULL OR EXISTS (
        SELECT FROM pg_extension
        WHERE extname = 'citus' OR extname = 'pglogical' AND to_regclass('matriarch.schema_version') IS NOT NULL)
"""


async def list_transactions(
    server: Server, source: RecoverySource, since: datetime, limit: int = 20
) -> TransactionList:
    with _workspace(source) as folder:
        source.tracker.step("Archiving")
        async with live.superuser_session(server) as session:
            facts = await live.read_live_facts(session)
            newest = await live.archive_current_wal(session)
        source.tracker.step("Searching")
        wal = await in_thread(lambda: ArchivedWal(source, facts, folder))
        names = await ranking.read_table_names(server, facts)
        found, warnings = await in_thread(lambda: ranking.largest_transactions(wal, names, since, limit, folder))
    if wal.last < newest:
        warnings.append(f"{wal.name(wal.last + 1)} is not archived yet, so the newest transactions are not listed.")
    return TransactionList(transactions=found, warnings=tuple(warnings))


async def undo(
    server: Server, source: RecoverySource, request: UndoRequest
) -> tuple[UndoResult, tuple[RowSample, ...]]:
    """Preview or apply an undo. It is safe to repeat after any error. Only the samples contain row values."""
    with _workspace(source) as folder:
        source.tracker.step("Archiving")
        async with live.superuser_session(server) as session:
            facts = await live.read_live_facts(session)
            xid = full_xid(request.transaction, facts.next_xid)
            await live.require_committed(session, xid)
            if await live.is_undone(session, xid):
                return UndoResult(outcome="AlreadyUndone", transaction=xid), ()
            await live.archive_current_wal(session)
        source.tracker.step("Searching")
        wal = await in_thread(lambda: ArchivedWal(source, facts, folder))
        footprint = await in_thread(lambda: find_footprint(wal, xid, folder))
        database = await _require_database(server, facts, footprint)
        async with live.superuser_session(server, database) as session:
            omitted = await unrelated_files(session, footprint)
        tables, warnings = await _read_difference(source, wal, footprint, request, folder, omitted)
        committed = footprint.commit.time.isoformat().replace("+00:00", "Z")
        result = UndoResult(
            outcome="Previewed", transaction=xid, committed=committed, database=database, warnings=tuple(warnings)
        )
        return await _revert_with_retries(server, facts, footprint, tables, request, result, source, folder)


async def _read_difference(
    source: RecoverySource,
    wal: ArchivedWal,
    footprint: Footprint,
    request: UndoRequest,
    folder: Path,
    omitted: frozenset[str],
) -> tuple[list[TableDifference], list[str]]:
    try:
        async with around_commit(source, wal, footprint, omitted) as snapshots:
            source.tracker.step("Reading")
            return await write_difference(snapshots, footprint, request.skip_tables, folder)
    except (Corrupt, asyncpg.PostgresError, *live.CONNECTION_ERRORS) as error:
        if not omitted or (isinstance(error, Corrupt) and error.reason != Reason.RESTORE_FAILED):
            raise
    return await _read_difference(source, wal, footprint, request, folder, omitted=frozenset())


@contextmanager
def _workspace(source: RecoverySource) -> Iterator[Path]:
    """Yield a private directory, and replace errors with ones that have no row values, even in their cause."""
    try:
        source.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="undo-", dir=source.folder) as folder:
            yield Path(folder)
    except (asyncpg.PostgresError, *live.CONNECTION_ERRORS) as error:
        message = (
            f"Undo failed in step {source.tracker.current} and changed nothing: {live.error_without_values(error)}."
        )
        if isinstance(error, live.CONNECTION_ERRORS):
            raise Unavailable(message, reason=Reason.TARGET_UNAVAILABLE) from None
        raise cannot_undo(message) from None


async def _require_database(server: Server, facts: live.LiveFacts, footprint: Footprint) -> str:
    if (database := facts.databases.get(footprint.database)) is None:
        raise cannot_undo(f"Transaction {footprint.xid} changed no logged table in a database that is still open.")
    async with live.superuser_session(server, database) as session:
        if await session.fetchval(_IS_MEMBER):
            raise Refused(
                f"{database} is part of a multi-primary or sharded cluster, and one member's WAL does not show a whole "
                "transaction. Restore the cluster under a new name, and copy the rows from there.",
                reason=Reason.CANNOT_UNDO,
            )
        if await session.fetchval(_IS_READ_ONLY):
            raise Refused(
                f"{database} has default_transaction_read_only on, as after a full volume or an import. Undo writes "
                "temporary tables even for a preview, so make the database writable first.",
                reason=Reason.CANNOT_UNDO,
            )
    return database


async def _require_same_history(session: Session, before: live.LiveFacts, footprint: Footprint) -> None:
    if await session.fetchval("SELECT pg_is_in_recovery()"):
        raise Unavailable("the server is a standby now")
    now, oid = await live.read_live_facts(session), footprint.database
    is_same = (now.system, now.databases.get(oid)) == (before.system, before.databases[oid])
    if not is_same or not follows(footprint.position, now.timeline, now.history):
        raise Refused(
            f"After a failover or a restore, the database no longer contains transaction {footprint.xid}.",
            reason=Reason.CANNOT_UNDO,
        )


async def _revert_with_retries(
    server: Server,
    facts: live.LiveFacts,
    footprint: Footprint,
    tables: Sequence[TableDifference],
    request: UndoRequest,
    result: UndoResult,
    source: RecoverySource,
    folder: Path,
) -> tuple[UndoResult, tuple[RowSample, ...]]:
    """Repeat the transaction after contention or a failover. The marker shows if an unanswered commit succeeded."""
    unconfirmed, attempts, deadline = None, 0, None
    while True:
        try:
            async with live.superuser_session(server, result.database) as session:
                await _require_same_history(session, facts, footprint)
                attempts, deadline = attempts + 1, None
                load_later = partial(load_later_writes, session, source, footprint, folder)
                done, samples = await revert(session, tables, request, result, source.tracker, load_later)
                if done.outcome == "AlreadyUndone" and unconfirmed:
                    return unconfirmed
                if done.outcome == "Applied":
                    unconfirmed = done, samples
                await session.execute("COMMIT" if done.outcome == "Applied" else "ROLLBACK", timeout=RECONNECT_WAIT)
                return done, samples
        except (Unavailable, *_CONTENTION, *live.CONNECTION_ERRORS) as error:
            why, deadline = live.error_without_values(error), deadline or time.monotonic() + RECONNECT_WAIT
            # Someone who cancels the statement wants its locks released for good.
            if attempts >= ATTEMPTS or time.monotonic() > deadline or isinstance(error, asyncpg.QueryCanceledError):
                state = "It is unknown whether it was committed" if unconfirmed else "Nothing was changed"
                raise Unavailable(
                    f"The undo did not finish: {why}. {state}. It is safe to run the command again.",
                    reason=Reason.TARGET_UNAVAILABLE,
                ) from None
            source.tracker.note = f"trying again: {why}"
        await asyncio.sleep(1)
