"""List commits, and preview or undo a transaction or a span of time. The caller must set a timeout.

Archiving    Close the current WAL segment, and wait until it is archived.
Searching    Read the WAL with pg_waldump (listing/, footprint.py, span/search.py).
Restoring    Restore a physical backup into a temporary server.
Replaying    Stop just before and just after the mistake (snapshots.py, span/before.py).
Reading      Write the difference to files (difference.py, span/difference.py).
Comparing    Compare it with the live rows (revert/plan.py). If some were written again, search the later WAL
             (later_writes.py), and compare once more (revert/identity.py).
Checking     Find the conflicts (revert/conflicts.py).
Reverting    Create a restore point, write the rows and commit (revert/transaction.py).
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from pathlib import Path

import asyncpg

from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.scratch_folder import scratch_folder
from matriarch.jobs.live_spec import UndoReport, UndoTask
from matriarch.postgres.lsn import format_lsn
from matriarch.postgres.timeline import WalPosition, canonical, follows
from matriarch.reports.undo import RowSample, TransactionList, UndoResult, span_warnings
from matriarch.sql.server import Server, Session
from matriarch.undo import live
from matriarch.undo.catalog import cannot_undo
from matriarch.undo.difference import TableDifference, write_difference
from matriarch.undo.footprint import find_footprint
from matriarch.undo.later_writes import load_later_writes
from matriarch.undo.listing.commits import CommitReader, ListRequest
from matriarch.undo.listing.names import read_former_names
from matriarch.undo.records import full_xid
from matriarch.undo.revert.transaction import Span, UndoRequest, revert
from matriarch.undo.snapshots import around_commit
from matriarch.undo.span.difference import write_span_difference
from matriarch.undo.span.search import find_span
from matriarch.undo.span.tables import select_tables, warn_of_related_tables
from matriarch.undo.unrelated_files import try_without, unrelated_files
from matriarch.undo.wal import ArchivedWal

__all__ = ["ListRequest", "Span", "UndoRequest", "list_transactions", "run_task", "undo"]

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


@dataclass(frozen=True, slots=True)
class _Mistake:
    name: str
    database: int
    last_commit: int  # LSN
    tables: list[TableDifference]
    result: UndoResult


async def run_task(server: Server, source: RecoverySource, task: UndoTask, *, samples: int) -> UndoReport:
    since = datetime.fromisoformat(task.since)
    until = datetime.fromisoformat(task.until) if task.until else None
    mistake: int | Span | None = task.transaction
    if task.whole_span and until:
        mistake = Span(since, until, task.tables, task.columns, task.delete_inserted, task.database)
    if mistake is None:
        listed = ListRequest(since, task.limit, until, task.tables, task.database)
        return UndoReport(listing=await list_transactions(server, source, listed))
    request = UndoRequest(mistake, task.apply, task.skip_conflicts, task.skip_tables, samples)
    result, rows = await undo(server, source, request)
    return UndoReport(result=result, samples=rows)


async def list_transactions(server: Server, source: RecoverySource, request: ListRequest) -> TransactionList:
    with _workspace(source) as folder:
        source.tracker.step("Archiving")
        async with live.superuser_session(server) as session:
            facts = await live.read_live_facts(session)
            newest = await live.archive_current_wal(session, source)
        source.tracker.step("Searching")
        wal = await in_thread(lambda: ArchivedWal(source, facts, folder))
        reader = CommitReader(wal, request, folder)
        omitted = frozenset[str]()
        for oid, database in facts.databases.items():
            if database != "template1":  # A session there would block CREATE DATABASE.
                async with live.superuser_session(server, database) as session:
                    await reader.names[oid].read(session)
                    omitted |= await unrelated_files(session, [])
        listing = await in_thread(lambda: reader.read_list(newest))
        if not reader.unnamed:
            return listing
        reason = "no physical backup is older than the drop"
        try:
            await try_without(omitted, partial(read_former_names, source, wal, reader.names, reader.unnamed))
        except (MatriarchError, asyncpg.PostgresError, *live.CONNECTION_ERRORS) as error:
            reason = live.error_without_values(error).rstrip(".")
        source.tracker.step("Searching")
        listing = await in_thread(lambda: reader.read_list(newest))
    unknown = [f"The names of some dropped tables or columns are unknown: {reason}."] if reader.unnamed else []
    return replace(listing, warnings=(*listing.warnings, *unknown))


async def undo(
    server: Server, source: RecoverySource, request: UndoRequest
) -> tuple[UndoResult, tuple[RowSample, ...]]:
    """Preview or apply an undo. It is safe to repeat after any error. Only the samples contain row values."""
    with _workspace(source) as folder:
        source.tracker.step("Archiving")
        async with live.superuser_session(server) as session:
            facts = await live.read_live_facts(session)
            target = request.mistake
            if isinstance(target, int):
                target = full_xid(target, facts.next_xid)
                await live.require_committed(session, target)
                if await live.is_undone(session, str(target)):
                    return UndoResult(outcome="AlreadyUndone", transaction=target), ()
            newest = await live.archive_current_wal(session, source)
        source.tracker.step("Searching")
        wal = await in_thread(lambda: ArchivedWal(source, facts, folder))
        if isinstance(target, int):
            mistake = await _read_transaction(server, source, wal, target, request.skip_tables, folder)
        else:
            mistake = await _read_span(server, source, wal, target, newest, folder)
        result, samples = await _revert_with_retries(server, facts, mistake, request, source, folder)
    return replace(result, warnings=(*span_warnings(result), *result.warnings)), samples


async def _read_transaction(
    server: Server, source: RecoverySource, wal: ArchivedWal, xid: int, skip_tables: Sequence[str], folder: Path
) -> _Mistake:
    footprint = await in_thread(lambda: find_footprint(wal, xid, folder))
    if (database := wal.live.databases.get(footprint.database)) is None:
        raise cannot_undo(f"Transaction {xid} changed no logged table in a database that is still open.")
    async with live.superuser_session(server, database) as session:
        await _check_database(session, database)
        unrelated = await unrelated_files(session, [file for _, file in footprint.blocks])

    async def read(omitted: frozenset[str]) -> tuple[list[TableDifference], list[str]]:
        async with around_commit(source, wal, footprint, omitted) as snapshots:
            source.tracker.step("Reading")
            return await write_difference(snapshots, footprint, skip_tables, folder)

    tables, warnings = await try_without(unrelated, read)
    commit = footprint.commit
    result = UndoResult(
        outcome="Previewed", transaction=xid, committed=commit.timestamp, database=database, warnings=tuple(warnings)
    )
    return _Mistake(str(xid), footprint.database, commit.lsn, tables, result)


async def _read_span(
    server: Server, source: RecoverySource, wal: ArchivedWal, request: Span, newest: int, folder: Path
) -> _Mistake:
    database = request.database or server.database or "postgres"
    oid = next((oid for oid, name in wal.live.databases.items() if name == database), None)
    if oid is None:
        raise Refused(f"The server has no database {database}.", reason=Reason.BAD_SPEC)
    span = await in_thread(lambda: find_span(wal, oid, request.since, request.until, newest, folder))
    async with live.superuser_session(server, database) as session:
        await _check_database(session, database)
        named = await select_tables(session, request.tables, request.columns)
        related = await warn_of_related_tables(session, named, span)
        files = [leaf.file_number for table in named for leaf in table.live.leaves.values()]
        unrelated = await unrelated_files(session, files)
    read = partial(write_span_difference, source, wal, span, named, delete_inserted=request.delete_inserted)
    tables, warnings = await try_without(unrelated, read)
    result = UndoResult(
        outcome="Previewed",
        transaction=0,
        committed=span.first.timestamp,
        until=span.last.timestamp,
        lsn=format_lsn(span.first.lsn),
        database=database,
        warnings=(*related, *warnings),
    )
    # The same span can be undone again for other tables or columns.
    selection = sorted((table.root.oid, sorted(table.span.reverted)) for table in tables if table.span)
    digest = hashlib.sha256(repr((oid, span.first.lsn, span.last.lsn, selection, request.delete_inserted)).encode())
    return _Mistake(f"span-{digest.hexdigest()[:12]}", oid, span.last.lsn, tables, result)


@contextmanager
def _workspace(source: RecoverySource) -> Iterator[Path]:
    """Yield a private directory, and replace errors with ones that have no row values, even in their cause."""
    try:
        with scratch_folder(source.folder) as folder:
            yield folder
    except (asyncpg.PostgresError, *live.CONNECTION_ERRORS) as error:
        message = (
            f"Undo failed in step {source.tracker.current} and changed nothing: {live.error_without_values(error)}."
        )
        if isinstance(error, live.CONNECTION_ERRORS):
            raise Unavailable(message, reason=Reason.TARGET_UNAVAILABLE) from None
        raise cannot_undo(message) from None


async def _check_database(session: Session, database: str) -> None:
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


async def _require_same_history(session: Session, before: live.LiveFacts, mistake: _Mistake) -> None:
    if await session.fetchval("SELECT pg_is_in_recovery()"):
        raise Unavailable("the server is a standby now")
    now = await live.read_live_facts(session)
    oid = mistake.database
    position = canonical(WalPosition(before.timeline, mistake.last_commit + 1), before.history)
    is_same = (now.system, now.databases.get(oid)) == (before.system, before.databases[oid])
    if not is_same or not follows(position, now.timeline, now.history):
        raise Refused(
            f"After a failover or a restore, the database no longer contains {mistake.result.subject}.",
            reason=Reason.CANNOT_UNDO,
        )


async def _revert_with_retries(
    server: Server,
    facts: live.LiveFacts,
    mistake: _Mistake,
    request: UndoRequest,
    source: RecoverySource,
    folder: Path,
) -> tuple[UndoResult, tuple[RowSample, ...]]:
    """Repeat the transaction after contention or a failover. The marker shows if an unanswered commit succeeded."""
    unconfirmed = None
    attempts = 0
    deadline = None
    tables = mistake.tables
    result = mistake.result
    blocks = {(mistake.database, leaf.file_number): leaf.blocks for table in tables for leaf in table.leaves}
    while True:
        try:
            async with live.superuser_session(server, result.database) as session:
                await _require_same_history(session, facts, mistake)
                attempts += 1
                deadline = None
                load_later = partial(load_later_writes, session, source, blocks, mistake.last_commit, folder)
                attempt, samples = await revert(
                    session, mistake.name, tables, request, result, source.tracker, load_later
                )
                if attempt.outcome == "AlreadyUndone" and unconfirmed:
                    return unconfirmed
                if attempt.outcome == "Applied":
                    unconfirmed = attempt, samples
                await session.execute("COMMIT" if attempt.outcome == "Applied" else "ROLLBACK", timeout=RECONNECT_WAIT)
                return attempt, samples
        except (Unavailable, *_CONTENTION, *live.CONNECTION_ERRORS) as error:
            cause = live.error_without_values(error)
            deadline = deadline or time.monotonic() + RECONNECT_WAIT
            # Someone who cancels the statement wants its locks released for good.
            if attempts >= ATTEMPTS or time.monotonic() > deadline or isinstance(error, asyncpg.QueryCanceledError):
                state = "It is unknown whether it was committed" if unconfirmed else "Nothing was changed"
                raise Unavailable(
                    f"The undo did not finish: {cause}. {state}. It is safe to run the command again.",
                    reason=Reason.TARGET_UNAVAILABLE,
                ) from None
            source.tracker.note = f"trying again: {cause}"
        await asyncio.sleep(1)
