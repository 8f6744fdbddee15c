"""Restore a physical backup into a temporary server, replay WAL up to the recovery target, and promote it.

Every recovery that Matriarch runs takes these steps: onto a cluster's volume, into one server, for a table, and in a
drill. None of the source's configuration applies, because it may refer to files, libraries and memory that are not
available here.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from matriarch.backup.postgresql.drill.server import ServerExitedError, TemporaryServer, temporary_server
from matriarch.backup.postgresql.drill.superuser import find_superuser
from matriarch.backup.postgresql.recovery import restore, settings
from matriarch.backup.postgresql.recovery.member_links import cut_member_links
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan
from matriarch.backup.postgresql.recovery.plan_fetcher import PlanFetcher, restore_command
from matriarch.backup.postgresql.recovery.replay_errors import ran_out_of_wal, replay_error
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.recovery.time_target import refine_time_target
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.postgres.failure_causes import blame_for
from matriarch.postgres.lsn import format_lsn
from matriarch.postgres.timeline import parse_history

_PREFETCH_SEGMENTS = 16
_LOG_TIMEOUT = 30.0  # Seconds allowed for reading the log of a server that is ready.
_READY = "database system is ready to accept connections"
_LAST_COMMIT = re.compile(r"last completed transaction was at log time (\S+ \S+)")


@dataclass(frozen=True, slots=True)
class ReplayEnd:
    """Where the copy's own `timeline` branched off. `last_commit` is None if no commit was replayed."""

    timeline: int
    lsn: int
    last_commit: datetime | None


@contextlib.asynccontextmanager
async def recovered(source: RecoverySource, plan: RecoveryPlan) -> AsyncIterator[TemporaryServer]:
    """Yield a server that was recovered to the plan's target and promoted. The caller must set a timeout."""
    async with restored_files(source, plan) as server:
        await replay(source, plan, server)
        yield server


@contextlib.asynccontextmanager
async def restored_files(
    source: RecoverySource, plan: RecoveryPlan, omitted: frozenset[str] = frozenset()
) -> AsyncIterator[TemporaryServer]:
    """Yield a server that has the backup's files and recovery settings but is not started. It is deleted on exit."""
    async with temporary_server(source.folder) as server:
        server.overrides |= {"fsync": "off", "full_page_writes": "off"}
        await restore_files(source, plan, server, temporary=True, omitted=omitted)
        source.tracker.step("Replaying", bytes_total=plan.wal)
        yield server


async def restore_files(source: RecoverySource, plan: RecoveryPlan, server: TemporaryServer, **options: Any) -> None:
    """Restore the backup and write the recovery settings. `options` are those of PhysicalRestoreRequest."""
    request = restore.PhysicalRestoreRequest(
        store=await in_thread(source.open),
        keys=source.keys,
        backup=plan.opened.body.name,
        directory=server.data,
        allow_unencrypted=source.allow_unencrypted,
        tracker=source.tracker,
        stop=source.stop,
        **options,
    )
    await in_thread(lambda: restore.restore(request))
    server.superuser = await in_thread(lambda: find_superuser(server.data))
    server.overrides |= settings.BOUNDED_WAL
    _set_target(server, plan, plan.target)


async def replay(source: RecoverySource, plan: RecoveryPlan, server: TemporaryServer) -> ReplayEnd:
    """Start the server on its restored files, and check that replay reaches the plan's target. It keeps running.

    Raises Corrupt (RestoreFailed, ObjectCorrupt) or Refused if a retry cannot help, and otherwise Unavailable.
    """
    if plan.target.kind == "time" and plan.route is not None:
        wal = await in_thread(lambda: source.open_wal(int(plan.opened.body.origin.system_identifier)))
        refined = await in_thread(lambda: refine_time_target(plan, wal, source.stop))
        _set_target(server, plan, refined.target)
        if refined.is_last_commit:  # The WAL may end with that commit, which an LSN target accepts.
            plan = replace(plan, target=refined.target)
    fetcher = PlanFetcher(source, plan, server, ahead=_PREFETCH_SEGMENTS)
    try:
        async with fetcher.serving():
            has_reached_target = await _run(server, fetcher)
    except (Corrupt, Refused):
        await fetcher.record_faults()
        raise
    await fetcher.record_faults()
    last_commit = _last_commit(server.log_lines.copy())
    if not has_reached_target:
        if fetcher.limit is not None and plan.target.kind != "immediate":
            raise fetcher.limit.refusal(last_commit)
        await _promote_at_end_of_wal(server, plan, fetcher, last_commit)
    end = _find_end(server.data, last_commit)
    if not has_reached_target or plan.target == LATEST:
        _require_all_wal(plan, end, server.error_message())
    await cut_member_links(server.server)
    return end


async def _run(server: TemporaryServer, fetcher: PlanFetcher) -> bool:
    """Start the server and wait for its promotion. Return False if it has exited because the WAL ended first."""
    try:
        await server.start()
    except ServerExitedError:
        if ran_out_of_wal(server.log_lines):
            return False
        raise replay_error(server.log_lines, fetcher.failures) from None
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_LOG_TIMEOUT):
            while not any(_READY in line for line in server.log_lines.copy()):  # noqa: ASYNC110 - A thread reads it.
                await asyncio.sleep(0.02)
    return True


async def _promote_at_end_of_wal(
    server: TemporaryServer, plan: RecoveryPlan, fetcher: PlanFetcher, last_commit: datetime | None
) -> None:
    """After PostgreSQL has run out of WAL, accept its end if that is equivalent to the target. Raises Refused if not.

    PostgreSQL recognizes a target only from the WAL that follows it, and there may be none. The end of WAL is
    equivalent in three cases:

    - The target is `immediate` and the server was idle during the backup. No WAL follows the consistency point, so all
      of that WAL represents the same state.
    - The target is a time after the last commit, and the archive is known to be complete up to that time.
    - The target is an LSN after the last record. The plan has already checked that the WAL reaches it.

    The second run uses only the WAL that the first run left in pg_wal, so it ends at the same point. With the archive,
    it could replay a commit after the target time that was archived in the meantime.
    """
    kind = plan.target.kind
    if kind not in ("immediate", "lsn") and plan.whole is None:
        raise Refused(
            "Recovery replayed all available WAL without reaching the target. The last transaction was committed at "
            f"{last_commit or 'a time before the backup'}. Choose an earlier target, or `latest`.{plan.gap_note}",
            reason=Reason.TARGET_NOT_REACHED,
        )
    timeline = plan.route.timeline if plan.route and kind != "immediate" else None
    _write_settings(server.data, settings.settings(LATEST, None, timeline))
    await _run(server, fetcher)


def _require_all_wal(plan: RecoveryPlan, end: ReplayEnd, log_excerpt: str) -> None:
    """PostgreSQL takes an unreadable record for the end of WAL, and promotes without an error. Raises Corrupt."""
    route = plan.route
    if route is None:
        return
    # The last record before a gap continues into the missing segment, so replay ends slightly before an LSN there.
    ended_early = plan.target.kind in ("latest", "lsn") and route.has_wal_after(end.lsn)
    lacks_commits = plan.whole is not None and end.lsn < plan.whole
    if ended_early or lacks_commits:
        raise Corrupt(
            f"Replay ended at {format_lsn(end.lsn)} although the archive reaches {format_lsn(route.end)} on timeline "
            f"{route.timeline}: the WAL in between is damaged. To restore the data before it, target the LSN where "
            f"replay ended. PostgreSQL log: {log_excerpt}",
            reason=Reason.OBJECT_CORRUPT,
            blame=blame_for(log_excerpt),
        )


def _last_commit(log_lines: Sequence[str]) -> datetime | None:
    """Read the log, because a server that has run out of WAL cannot be queried."""
    times = _LAST_COMMIT.findall("\n".join(log_lines))
    return datetime.fromisoformat(times[-1]) if times else None


def _find_end(data: Path, last_commit: datetime | None) -> ReplayEnd:
    """Find where replay ended from the newest timeline history file, which the promotion wrote."""
    ends = []
    for path in (data / "pg_wal").glob("*.history"):
        with contextlib.suppress(ValueError):
            timeline = int(path.stem, 16)
            if switches := parse_history(timeline, path.read_text()):
                ends.append(ReplayEnd(timeline, switches[-1].lsn, last_commit))
    if not ends:
        raise Corrupt("The recovered server did not start a new timeline.", reason=Reason.RESTORE_FAILED)
    return max(ends, key=lambda end: end.timeline)


def _set_target(server: TemporaryServer, plan: RecoveryPlan, target: Target) -> None:
    if plan.route is None:
        _write_settings(server.data, settings.settings(target, None))
    else:
        _write_settings(server.data, settings.settings(target, restore_command(server), plan.route.timeline))


def _write_settings(data: Path, text: str) -> None:
    # Replace the source's file, so that none of its ALTER SYSTEM settings apply.
    (data / "postgresql.auto.conf").write_text(text, encoding="utf-8")
