"""Recover a temporary server whose replay can be paused just before any WAL record.

The server starts as a hot standby, and gets the record's segment with zeros from that record onward. Replay waits there
until it gets more. A snapshot taken before the last commit survives the promotion, so that two sessions can differ by
exactly one transaction.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

import asyncpg

from matriarch.backup.postgresql.drill.server import ServerExitedError, TemporaryServer
from matriarch.backup.postgresql.recovery import restore
from matriarch.backup.postgresql.recovery.backup_choice import choose_backup
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan
from matriarch.backup.postgresql.recovery.plan_fetcher import PlanFetcher
from matriarch.backup.postgresql.recovery.replay import restored_files
from matriarch.backup.postgresql.recovery.replay_errors import replay_error
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.wal_archive.fetcher import FetchResult
from matriarch.backup.postgresql.wal_archive.restorable import base_of, end_of
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import Target, route
from matriarch.decide.verdict import Verdict
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, segment_start
from matriarch.postgres.sql import literal
from matriarch.postgres.timeline import WalPosition, follows
from matriarch.sql.server import Session
from matriarch.undo.footprint import Footprint
from matriarch.undo.live import CONNECTION_ERRORS, superuser_session
from matriarch.undo.records import RecordPosition
from matriarch.undo.wal import ArchivedWal

_POLL = 0.1  # seconds
_STUCK_AFTER = 25  # requests for one segment
_PAUSED_FETCH = 10.0  # seconds between the requests of a paused standby
# The server is not consistent yet, replay has cancelled the query, or recovery has just ended.
_WHILE_REPLAYING = (
    Unavailable,
    asyncpg.TransactionRollbackError,
    asyncpg.ObjectNotInPrerequisiteStateError,
    *CONNECTION_ERRORS,
)
_STANDBY = {
    "hot_standby": "on",
    "recovery_target_inclusive": "on",
    "wal_retrieve_retry_interval": "200ms",
    "max_standby_archive_delay": "0",
}


@dataclass(frozen=True, slots=True)
class Snapshots:
    before: Session  # read-only
    after: Session


class _WithholdingFetcher(PlanFetcher):
    withheld_from: int | None = None
    newest = ""
    repeats = 0
    is_closed = False
    resumed: asyncio.Event | None = None

    def resume(self) -> None:
        if self.resumed is not None:
            self.resumed.set()

    async def fetch(self, text: str) -> FetchResult:
        if self.resumed is not None:  # A paused standby would download its segment five times a second.
            with suppress(TimeoutError):
                await asyncio.wait_for(self.resumed.wait(), _PAUSED_FETCH)
        if self.is_closed:
            return FetchResult("no", "the server has stopped")
        result = await super().fetch(text)
        if "." in text:
            return result
        # A standby asks again and again for a segment in which it cannot continue.
        if text[8:] > self.newest[8:]:
            self.newest = text
            self.repeats = 0
        self.repeats += text == self.newest
        served_bytes = SEGMENT_SIZE if self.withheld_from is None else self.withheld_from - segment_start(text)
        if result.word == "ok" and 0 < served_bytes < SEGMENT_SIZE:
            os.truncate(result.text, served_bytes)
            os.truncate(result.text, SEGMENT_SIZE)
        return result


class _NoSnapshotError(Corrupt):
    """A standby takes no snapshot while a transaction is open that had over 64 subtransactions at the backup."""


@dataclass(slots=True)
class Standby:
    _temporary: TemporaryServer
    _fetcher: _WithholdingFetcher
    omitted: frozenset[str]
    position: RecordPosition  # of the first record that is not replayed

    @asynccontextmanager
    async def session(self, database: int) -> AsyncIterator[Session]:
        async with self._temporary.server.session("postgres", name="matriarch undo") as session:
            name = await session.fetchval("SELECT datname FROM pg_database WHERE oid = $1", database)
        if name is None:
            message = "The database was created later. A dropped database needs a point-in-time recovery."
            raise Refused(message, reason=Reason.CANNOT_UNDO)
        async with superuser_session(self._temporary.server, name) as session:
            await session.execute("SET lock_timeout = '10s'")  # A paused replay never releases a lock.
            yield session

    async def pause_before(self, position: RecordPosition) -> None:
        self.position = position
        await self._replay(position.lsn, f"pg_last_wal_replay_lsn() > '{format_lsn(position.previous_lsn)}'")
        self._fetcher.resumed = asyncio.Event()

    async def promote(self) -> None:
        """Replay up to and including the last record, and make the server writable."""
        await self._replay(None, "NOT pg_is_in_recovery()")

    async def _replay(self, withheld_from: int | None, is_done: str) -> None:
        self._fetcher.withheld_from = withheld_from
        self._fetcher.repeats = 0
        self._fetcher.resume()
        try:
            await self._wait_until(is_done)
        except ServerExitedError:
            raise replay_error(self._temporary.log_lines, self._fetcher.failures) from None

    async def _wait_until(self, is_done: str) -> None:
        temporary = self._temporary
        fetcher = self._fetcher
        query = f"SELECT {is_done}, pg_last_wal_replay_lsn()"
        while True:
            await asyncio.sleep(_POLL)
            is_stuck = fetcher.repeats > _STUCK_AFTER
            is_open = False
            try:
                temporary.check_running()
                async with temporary.server.session("postgres", name="matriarch undo") as session:
                    ((has_arrived, replayed),) = await session.fetch(query)
                    if has_arrived:
                        break
                    is_open = True
                    if await session.fetchval("SELECT pg_is_wal_replay_paused()"):
                        await _launch_with_limits(temporary)
            except Corrupt:
                if not await _launch_with_limits(temporary):
                    raise
            except _WHILE_REPLAYING:
                pass
            if is_stuck:
                is_at_record = segment_start(fetcher.newest) + SEGMENT_SIZE > self.position.lsn
                if is_at_record and not is_open:
                    raise _NoSnapshotError("The standby accepts no connections.", reason=Reason.RESTORE_FAILED)
                raise _stuck(fetcher)
        if fetcher.withheld_from is not None and replayed > fetcher.withheld_from:
            message = f"Recovery did not stop at {format_lsn(fetcher.withheld_from)}."
            raise Corrupt(message, reason=Reason.RESTORE_FAILED)


@asynccontextmanager
async def paused_standby(
    source: RecoverySource, wal: ArchivedWal, first: RecordPosition, last: int, omitted: frozenset[str]
) -> AsyncIterator[Standby]:
    """Yield a standby that waits before the record `first`, and can continue to the one at the LSN `last`."""
    ended_by = first.lsn
    while True:
        plan = await in_thread(partial(_plan, source, wal, first.lsn, last, ended_by))
        async with restored_files(source, plan, omitted) as temporary:
            fetcher = _WithholdingFetcher(source, plan, temporary)
            standby = Standby(temporary, fetcher, omitted, first)
            fetcher.withheld_from = first.lsn
            (temporary.data / "recovery.signal").rename(temporary.data / "standby.signal")
            temporary.overrides |= _STANDBY
            async with fetcher.serving():
                await _launch_with_limits(temporary)
                try:
                    await standby.pause_before(first)
                except _NoSnapshotError:
                    ended_by = base_of(plan.opened.body).stop - 1
                    continue
                try:
                    yield standby
                finally:
                    await in_thread(temporary.stop)
                    fetcher.is_closed = True
                    fetcher.resume()
                return


@asynccontextmanager
async def around_commit(
    source: RecoverySource, wal: ArchivedWal, footprint: Footprint, omitted: frozenset[str]
) -> AsyncIterator[Snapshots]:
    async with (
        paused_standby(source, wal, footprint.commit.position, footprint.commit.lsn, omitted) as standby,
        standby.session(footprint.database) as before,
        standby.session(footprint.database) as after,
    ):
        await before.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT")
        await standby.promote()
        if await after.fetchval("SELECT pg_xact_status($1::text::xid8)", str(footprint.xid)) != "committed":
            raise Corrupt(f"Recovery did not stop at the commit of {footprint.xid}.", reason=Reason.RESTORE_FAILED)
        await roll_back_prepared(after)
        yield Snapshots(before, after)


async def roll_back_prepared(session: Session) -> None:
    """Release the locks that prepared transactions still hold after the promotion."""
    for (name,) in await session.fetch("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"):
        await session.execute(f"ROLLBACK PREPARED {literal(name)}")


def can_reach(source: RecoverySource, wal: ArchivedWal, lsn: int) -> bool:
    try:
        _plan(source, wal, lsn, lsn, lsn)
    except Refused:
        return False
    return True


def _plan(source: RecoverySource, wal: ArchivedWal, first: int, last: int, ended_by: int) -> RecoveryPlan:
    store = source.open()
    target = Target("lsn", format_lsn(last))
    try:
        manifest, _ = choose_backup(store, source.keys, Target("lsn", format_lsn(ended_by)), wal.archive_since)
    except Refused as error:
        later = " Later ones are on an abandoned timeline, or overlap a transaction with over 64 subtransactions."
        raise Refused(
            f"{error}{later if ended_by < first else ''} Undo needs a physical backup from before the "
            "mistake; `matriarch restore --table` works with any backup.",
            reason=error.reason,
        ) from error
    opened = restore.find(store, manifest.body.file, source.keys, source.allow_unencrypted)
    base = base_of(opened.body)
    if not follows(WalPosition(base.timeline, base.stop), wal.live.timeline, wal.live.history):
        return _plan(source, wal, first, last, base.stop - 1)
    archive = wal.archive_since(end_of(opened.body))
    if isinstance(recovery_route := route(base, archive, target), Verdict):
        reason = Reason.WAL_MISSING if recovery_route.reason == Reason.TARGET_TOO_LATE else recovery_route.reason
        raise Refused(
            f"{recovery_route.message} Use `matriarch restore --table` with an earlier target.", reason=reason
        )
    return RecoveryPlan(opened, target, archive, recovery_route)


async def _launch_with_limits(temporary: TemporaryServer) -> bool:
    """Start or restart the server if it lacks the primary's limits, which a hot standby needs and WAL can raise."""
    needed = (await temporary.read_control()).critical
    raised = {name: str(value) for name, value in needed.items() if value > int(temporary.overrides.get(name, -1))}
    if raised:
        temporary.overrides |= raised
        await temporary.launch({})
    return bool(raised)


def _stuck(fetcher: _WithholdingFetcher) -> Corrupt:
    return Corrupt(
        f"Replay cannot continue in {fetcher.newest}. Check the archive with `matriarch verify`.",
        reason=Reason.RESTORE_FAILED,
    )
