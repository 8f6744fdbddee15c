"""Recover a temporary server on which one session sees the data just before a commit, and another just after it.

The server starts as a hot standby, and gets the commit's segment with zeros from the commit onward. Replay waits there
while the first session takes its snapshot. The server then gets the real segment, replays that one record and is
promoted. The snapshot survives the promotion, so the two sessions differ by exactly one transaction.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial

import asyncpg

from matriarch.backup.postgresql.drill.recovered import (
    PlanFetcher,
    RecoverySource,
    explaining_wal_failures,
    restored_files,
)
from matriarch.backup.postgresql.drill.server import TemporaryServer
from matriarch.backup.postgresql.recovery import restore
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan
from matriarch.backup.postgresql.wal_archive.fetcher import FetchResult
from matriarch.backup.postgresql.wal_archive.restorable import base_of, choose_backup
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import Target, route
from matriarch.decide.verdict import Verdict
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn, segment_start
from matriarch.postgres.sql import literal
from matriarch.postgres.timeline import WalPosition, follows
from matriarch.sql.server import Session
from matriarch.undo.footprint import Footprint
from matriarch.undo.live import CONNECTION_ERRORS, superuser_session
from matriarch.undo.wal import ArchivedWal

_POLL = 0.1  # seconds
_STUCK_AFTER = 25  # requests for one segment
_STANDBY = {
    "hot_standby": "on",
    "recovery_target_inclusive": "on",
    "wal_retrieve_retry_interval": "200ms",
    "max_standby_archive_delay": "0",
}


@dataclass(frozen=True, slots=True)
class Snapshots:
    place: TemporaryServer
    before: Session  # read-only
    after: Session


class _WithholdingFetcher(PlanFetcher):
    withheld_from: int | None = None
    newest = ""
    repeats = 0

    async def fetch(self, text: str) -> FetchResult:
        found = await super().fetch(text)
        if "." in text:
            return found
        # A standby asks again and again for a segment in which it cannot continue.
        if text[8:] > self.newest[8:]:
            self.newest, self.repeats = text, 0
        self.repeats += text == self.newest
        kept = SEGMENT_SIZE if self.withheld_from is None else self.withheld_from - segment_start(text)
        if found.word == "ok" and 0 < kept < SEGMENT_SIZE:
            os.truncate(found.text, kept)
            os.truncate(found.text, SEGMENT_SIZE)
        return found


class _NoSnapshotError(Exception):
    """A standby takes no snapshot while a transaction is open that had over 64 subtransactions at the backup."""


@asynccontextmanager
async def around_commit(
    source: RecoverySource, wal: ArchivedWal, footprint: Footprint, omitted: frozenset[str]
) -> AsyncIterator[Snapshots]:
    ended_by = footprint.commit.lsn
    while True:
        plan = await in_thread(partial(_plan, source, wal, footprint, ended_by))
        async with restored_files(source, plan, omitted) as place, AsyncExitStack() as sessions:
            fetcher = _WithholdingFetcher(source, plan, place)
            try:
                async with fetcher.serving():
                    replay = partial(_replay, place, fetcher, footprint, sessions)
                    snapshots = await explaining_wal_failures(replay, fetcher.failures)
            except _NoSnapshotError:
                ended_by = base_of(plan.opened.body).stop - 1
                continue
            yield snapshots
            return


def _plan(source: RecoverySource, wal: ArchivedWal, footprint: Footprint, ended_by: int) -> RecoveryPlan:
    store, target = source.open(), Target("lsn", format_lsn(footprint.commit.lsn))
    try:
        manifest, _ = choose_backup(store, source.keys, Target("lsn", format_lsn(ended_by)), wal.archive)
    except Refused as error:
        later = " Later ones are on an abandoned timeline, or overlap a transaction with over 64 subtransactions."
        raise Refused(
            f"{error}{later if ended_by < footprint.commit.lsn else ''} Undo needs a physical backup from before the "
            "transaction; `matriarch restore --table` works with any backup.",
            reason=error.reason,
        ) from error
    opened = restore.find(store, manifest.body.file, source.keys, source.allow_unencrypted)
    base = base_of(opened.body)
    if not follows(WalPosition(base.timeline, base.stop), wal.live.timeline, wal.live.history):
        return _plan(source, wal, footprint, base.stop - 1)
    if isinstance(found := route(base, wal.archive, target), Verdict):
        reason = Reason.WAL_MISSING if found.reason == Reason.TARGET_TOO_LATE else found.reason
        raise Refused(f"{found.message} Use `matriarch restore --table` with an earlier target.", reason=reason)
    return RecoveryPlan(opened, target, wal.archive, found)


async def _replay(
    place: TemporaryServer, fetcher: _WithholdingFetcher, footprint: Footprint, sessions: AsyncExitStack
) -> Snapshots:
    commit = footprint.commit
    fetcher.withheld_from = commit.lsn
    (place.data / "recovery.signal").rename(place.data / "standby.signal")
    database = await _replay_until_withheld(place, fetcher, footprint)
    before = await sessions.enter_async_context(superuser_session(place.server, database))
    after = await sessions.enter_async_context(superuser_session(place.server, database))
    await before.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
    was_before = parse_lsn(await before.fetchval("SELECT pg_last_wal_replay_lsn()::text")) <= commit.lsn
    fetcher.withheld_from, fetcher.repeats = None, 0
    while await after.fetchval("SELECT pg_is_in_recovery()"):
        if fetcher.repeats > _STUCK_AFTER:
            raise _stuck(fetcher)
        await asyncio.sleep(_POLL)
    status = await after.fetchval("SELECT pg_xact_status($1::text::xid8)", str(footprint.xid))
    if not was_before or status != "committed":
        raise Corrupt(f"Recovery did not stop at the commit of {footprint.xid}.", reason=Reason.RESTORE_FAILED)
    for (name,) in await after.fetch("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"):
        await after.execute(f"ROLLBACK PREPARED {literal(name)}")  # It may hold locks.
    return Snapshots(place, before, after)


async def _replay_until_withheld(place: TemporaryServer, fetcher: _WithholdingFetcher, footprint: Footprint) -> str:
    """Replay every record before the commit, and return the name that the database had then."""
    place.overrides |= _STANDBY
    await _launch_with_limits(place)
    query = "SELECT datname FROM pg_database WHERE oid = $1 AND pg_last_wal_replay_lsn() > $2"
    while True:
        await asyncio.sleep(_POLL)
        is_stuck, is_open = fetcher.repeats > _STUCK_AFTER, False
        try:
            place.check_running()
            async with place.server.session("postgres", name="matriarch undo") as session:
                if name := await session.fetchval(query, footprint.database, footprint.commit.previous_lsn):
                    return str(name)
                is_open = True
                if await session.fetchval("SELECT pg_is_wal_replay_paused()"):
                    await _launch_with_limits(place)
        except Corrupt:
            if not await _launch_with_limits(place):
                raise
        except (Unavailable, asyncpg.TransactionRollbackError, *CONNECTION_ERRORS):
            pass  # The server is not consistent yet, or replay has cancelled the query.
        if is_stuck:
            is_at_commit = segment_start(fetcher.newest) + SEGMENT_SIZE > footprint.commit.lsn
            raise _NoSnapshotError if is_at_commit and not is_open else _stuck(fetcher)


async def _launch_with_limits(place: TemporaryServer) -> bool:
    """Start or restart the server if it lacks the primary's limits, which a hot standby needs and WAL can raise."""
    needed = (await place.read_control()).critical
    raised = {name: str(value) for name, value in needed.items() if value > int(place.overrides.get(name, -1))}
    if raised:
        place.overrides |= raised
        await place.launch({})
    return bool(raised)


def _stuck(fetcher: _WithholdingFetcher) -> Corrupt:
    return Corrupt(
        f"Replay cannot continue in {fetcher.newest}. Check the archive with `matriarch verify`.",
        reason=Reason.RESTORE_FAILED,
    )
