"""Run a drill: restore a backup into a temporary server, check and time it, and delete it.

    Checking      Check the manifest, and that the WAL archive is complete.
    Restoring     Restore the files (physical), or create an empty server and load the SQL (logical).
    Replaying     Replay the archived WAL (physical), or compare counts and hashes with the manifest (logical).
    Amcheck       Run pg_amcheck on all databases.
    Querying      Run the user's queries.

Apart from its sockets, a drill writes only under the task's directory. It changes nothing in the store but the
record of a failed check, and never contacts the cluster.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from matriarch.backup.postgresql.drill import checks
from matriarch.backup.postgresql.drill.server import TemporaryServer, temporary_server
from matriarch.backup.postgresql.load import restore
from matriarch.backup.postgresql.load.naming import default_name
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.logical.postgres_database import POSTGRES
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan, plan_recovery, require_sound
from matriarch.backup.postgresql.recovery.replay import replay, restore_files
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.backup.postgresql.wal_archive.restorable import require_route
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.scratch import require_scratch
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.restore.pitr import LATEST, Route
from matriarch.jobs.drill_spec import DrillResult, DrillTask, allows_empty
from matriarch.jobs.spec import JobSpec, RecoveryTarget, RestoreTask
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn, segment_name
from matriarch.repository import failed_checks, manifest_reader, names
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.names import timestamp
from matriarch.repository.stores.base import Store
from matriarch.sql.reindex.collations import adopt_icu_version

_CHECKS = ("Comparing", "Amcheck", "Querying")  # Steps that an emergency restore would skip.
_GAP_POLL = 5.0  # seconds
_REPLAYS = ("Roles", "Loading", "Replaying")

AfterRecovery = Callable[[TemporaryServer, RecoverySource], Awaitable[None]]
"""Further steps that a real restore would take with the recovered server."""


@dataclass(slots=True)
class Clock(ProgressTracker):
    """A progress tracker that also records the seconds spent in each step."""

    spent: dict[str, float] = field(default_factory=dict)
    _since: float = field(default_factory=time.monotonic)

    def step(self, name: str, *, bytes_total: int | None = None, tables_total: int | None = None) -> None:
        self.settle()
        ProgressTracker.step(self, name, bytes_total=bytes_total, tables_total=tables_total)

    def settle(self) -> None:
        """Add the elapsed time to the current step."""
        now = time.monotonic()
        self.spent[self.current] = self.spent.get(self.current, 0.0) + now - self._since
        self._since = now

    def parts(self) -> tuple[float, float, float]:
        """Return the seconds spent on download, replay and checks."""
        download = replaying = checking = 0.0
        for name, seconds in self.spent.items():
            if name in _CHECKS:
                checking += seconds
            elif name in _REPLAYS:
                replaying += seconds
            else:
                download += seconds
        return download, replaying, checking


async def drill(
    spec: JobSpec,
    task: DrillTask,
    store: Store,
    keys: tuple[Kek, ...],
    clock: Clock,
    stop: StopFlag,
    after_recovery: AfterRecovery | None = None,
) -> DrillResult:
    """Run the drill and always clean up. Raises MatriarchError for a fault in the backup or in the drill itself."""
    source = RecoverySource(
        spec.required_store, keys, Path(task.folder), task.allow_unencrypted, spec.max_rate, clock, stop
    )
    end = time.monotonic() + task.timeout
    # Threads check only the stop flag, and the event loop waits for them.
    timer = asyncio.get_running_loop().call_later(task.timeout, stop.set)
    try:
        async with temporary_server(source.folder) as temporary, asyncio.timeout(task.timeout):
            return await _drill(temporary, source, task, store, clock, after_recovery)
    except (TimeoutError, MatriarchError) as error:
        if time.monotonic() < end:
            raise
        raise Refused(
            f"The drill timed out after {task.timeout:g} s in step {clock.current}; a restore takes longer "
            "than that. Raise the drill's timeoutSeconds, give it more resources, or use physical backups.",
            reason=Reason.TIMED_OUT,
        ) from error
    finally:
        timer.cancel()


async def _drill(
    temporary: TemporaryServer,
    source: RecoverySource,
    task: DrillTask,
    store: Store,
    clock: Clock,
    after_recovery: AfterRecovery | None,
) -> DrillResult:
    started = datetime.now(UTC)
    clock.step("Checking")
    opened = await open_backup(store, source.keys, task)
    if task.method == "physical":
        require_scratch(temporary.folder, opened.body.restored_size)
        plan = await in_thread(lambda: _plan(source, task, store, opened))
        wal = plan.route
        await restore_files(source, plan, temporary)
        clock.step("Replaying")
        async with failed_checks.recording_failure(store, opened.manifest, Depth.DRILL):
            replayed = await replay(source, plan, temporary)
        newest = replayed.last_commit
        idle = wal.idle if wal is not None else None
        lsn = format_lsn(replayed.lsn)
        timeline = replayed.timeline
        clock.step("Comparing")
        await temporary.preload_installed()
        # As a restored cluster does; pg_amcheck would otherwise report damage.
        await adopt_icu_version(temporary.server)
        contents = await checks.count_contents(temporary)
        if after_recovery is not None:
            await after_recovery(temporary, source)
    else:
        newest = None
        idle = None
        lsn = None
        timeline = None
        contents = await _load(temporary, source, store, opened)
    clock.step("Amcheck")
    depth = Depth.HEAPALLINDEXED if task.amcheck == "heapallindexed" else Depth.DRILL
    if task.method == "physical":
        async with failed_checks.recording_failure(store, opened.manifest, depth):
            clock.warnings += await checks.amcheck_recovered(temporary, task.amcheck, source.stop)
    else:
        await checks.amcheck(temporary, task.amcheck, source.stop, is_loaded=True)
    await asyncio.to_thread(failed_checks.record_success, store, opened.manifest, depth)
    clock.step("Querying")
    clock.warnings += await checks.find_unconfined_code(temporary)
    queries = task.queries
    in_backup = [database.name for database in opened.details.databases]
    if task.method == "logical" and POSTGRES in in_backup:
        queries = tuple(replace(query, database=default_name(query.database, in_backup)) for query in queries)
    await checks.run_queries(temporary, queries)
    clock.settle()
    # The backup holds everything committed before it began. Later commits come from the WAL.
    backup_time = names.parse_timestamp(opened.body.started)
    newest = max(newest or backup_time, backup_time)
    complete_until = max(newest, idle.until) if idle is not None else newest
    download, replaying, checking = clock.parts()
    return DrillResult(
        backup_id=opened.body.id,
        backup_name=opened.body.file,
        started=timestamp(started),
        download=round(download, 3),
        replay=round(replaying, 3),
        checks=round(checking, 3),
        size=opened.body.size,
        databases=contents.databases,
        tables=contents.tables,
        queries=len(task.queries),
        newest_transaction=timestamp(newest),
        age=round(max((started - complete_until).total_seconds(), 0.0), 3),
        lsn=lsn,
        timeline=timeline,
    )


async def open_backup(store: Store, keys: tuple[Kek, ...], task: DrillTask) -> OpenedManifest:
    """Return the manifest of the backup to restore. Raises MatriarchError if that backup cannot be trusted."""
    opened = await asyncio.to_thread(
        manifest_reader.find_trusted, store, task.backup, keys, task.allow_unencrypted, task.method
    )
    manifest_reader.require_engine(opened, sqlite=False)
    require_sound(opened, task.manifest_sha256)
    if task.method == "logical" and opened.details.tables == 0 and not allows_empty():
        raise Corrupt(
            f"{opened.body.name} contains no tables: the server was empty or had already lost its data when "
            "it was backed up. Check the cluster and its earlier backups.",
            reason=Reason.EMPTY_BACKUP,
        )
    return opened


def _plan(source: RecoverySource, task: DrillTask, store: Store, opened: OpenedManifest) -> RecoveryPlan:
    """Plan the recovery as a Restore does, but accept no gap at the end of the archive.

    The cluster uploads in parallel, so a gap near the end may be filled moments later. Raises Refused (WalMissing) if
    a gap persists, or if the archive ends before the position that the cluster reports as archived.
    """
    until = time.monotonic() + task.gap_patience
    target = RecoveryTarget(kind="latest" if task.archive else "backup")
    while True:
        source.stop.check()
        try:
            plan = plan_recovery(
                store, opened.body.name, source.keys, target, allow_unencrypted=task.allow_unencrypted, waits=False
            )
            if plan.archive is not None:
                _require_archived(require_route(plan.archive, opened.body, LATEST), task.archived_to)
        except Refused as error:
            if error.reason != Reason.WAL_MISSING or time.monotonic() >= until:
                raise
        else:
            return plan
        source.stop.sleep(min(_GAP_POLL, task.gap_patience))


def _require_archived(recovery_route: Route, archived_to: str | None) -> None:
    if archived_to is None or recovery_route.end >= parse_lsn(archived_to):
        return
    missing = segment_name(recovery_route.timeline, recovery_route.end // SEGMENT_SIZE * SEGMENT_SIZE)
    raise Refused(
        f"The archive ends at {format_lsn(recovery_route.end)} on timeline {recovery_route.timeline}, but the cluster "
        f"reports WAL archived up to {archived_to}: {missing} is missing, as is all later WAL.",
        reason=Reason.WAL_MISSING,
    )


async def _load(
    temporary: TemporaryServer, source: RecoverySource, store: Store, opened: OpenedManifest
) -> checks.ContentSummary:
    """Load a logical backup with the normal restore code, which compares every count and hash with the manifest."""
    keys = source.keys
    clock = source.tracker
    stop = source.stop
    clock.step("Loading")
    await temporary.start_for(opened)
    restore_task = RestoreTask(
        backup=opened.body.name,
        mode="new",
        restore_id=temporary.folder.name,
        manifest_sha256=opened.manifest.sha256,
        allow_unencrypted=source.allow_unencrypted,
        locale_fallback=True,
        amcheck=False,  # The drill runs it later, on all databases.
    )
    result = await restore.restore(
        RestoreRequest(
            store=store,
            servers=[temporary.server],
            keys=keys,
            task=restore_task,
            tracker=clock,
            stop=stop,
            is_managed=True,
            is_temporary=True,
        )
    )
    clock.step("Comparing")
    await checks.count_contents(temporary)
    return checks.ContentSummary(len(result.databases), result.tables)
