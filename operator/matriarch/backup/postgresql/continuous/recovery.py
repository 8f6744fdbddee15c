"""Recover a whole server in a temporary one, with the databases that were dropped after the target time.

PostgreSQL stops before the first commit after a target time. DROP DATABASE deletes the files before it commits, so if
it is that first commit, the database is already gone. The recovery is then repeated, and stops right after the last
commit instead. That state has the same rows.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

from matriarch.backup.postgresql.drill.recovered import RecoveryEnd, RecoverySource, replay_plan, restored_files
from matriarch.backup.postgresql.drill.server import TemporaryServer
from matriarch.backup.postgresql.dump.database import translate_errors
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.restorable import base_of
from matriarch.backup.postgresql.wal_archive.segment import find_transaction_end
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import Target
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, segment_name

_PREFETCH_SEGMENTS = 8
# DROP DATABASE sets this connection limit outside its transaction, before it deletes anything.
_HAS_UNFINISHED_DROP = "SELECT EXISTS (SELECT FROM pg_database WHERE datconnlimit = -2)"


@asynccontextmanager
async def recovered_server(source: RecoverySource, plan: RecoveryPlan) -> AsyncIterator[TemporaryServer]:
    """Yield a server that was recovered to the plan's target and promoted. The caller must set a timeout."""
    async with restored_files(source, plan) as server:
        end = await replay_plan(source, plan, server, ahead=_PREFETCH_SEGMENTS)
        if plan.target.kind != "time" or not await _has_unfinished_drop(server):
            yield server
            return

    target = await in_thread(lambda: _after_last_transaction(source, plan, end))
    exact_plan = replace(plan, target=target, whole=None)
    async with restored_files(source, exact_plan) as server:
        exact_end = await replay_plan(source, exact_plan, server, ahead=_PREFETCH_SEGMENTS)
        if exact_end.newest != end.newest:  # The commit's record spans two segments, or is on an earlier timeline.
            raise Refused(
                "A database was dropped right after the target time, and the last commit before that was not found in "
                "the WAL. Choose an earlier time with --target-time.",
                reason=Reason.TARGET_NOT_REACHED,
            )
        yield server


async def _has_unfinished_drop(recovered: TemporaryServer) -> bool:
    with translate_errors():
        async with recovered.server.session("postgres", name="matriarch restore") as session:
            return bool(await session.fetchval(_HAS_UNFINISHED_DROP))


def _after_last_transaction(source: RecoverySource, plan: RecoveryPlan, end: RecoveryEnd) -> Target:
    """Return the target right after the last transaction that was replayed, or else the backup's end. This blocks."""
    if end.newest is None or plan.route is None:
        return Target("immediate")
    base = base_of(plan.opened.body)
    wal = source.open_wal(int(plan.opened.body.origin.system_identifier))
    for number in range(end.end // SEGMENT_SIZE, base.stop // SEGMENT_SIZE - 1, -1):
        source.stop.check()
        name = WalName(segment_name(plan.route.timeline, number * SEGMENT_SIZE), "segment")
        data = wal.get(name)
        lsn = find_transaction_end(name, data, end.newest) if data is not None else None
        if lsn is not None and lsn >= base.stop:
            return Target("lsn", format_lsn(lsn + 1))  # Recovery stops before the first record at or after this.
    return Target("immediate")
