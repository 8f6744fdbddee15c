"""Recover a physical backup onto an instance's volume, for a new cluster's first instance or in place.

The steps are to lock the volume, empty `pgdata.new`, restore the backup into it, replay WAL, promote and stop the
server, set a new system identifier, write a marker that names the Restore, and rename the directory.

An agent deletes `pgdata.new` when it starts, and `pgdata` appears atomically with the marker inside. A run that is
killed at any point therefore leaves nothing that looks like valid data, and the next run starts with an empty
directory. A run that finds the marker of its own Restore reports the recorded result.

For an in-place restore, the existing `pgdata` is read to reuse identical data (delta restore), but never modified. The
result appears as `pgdata.restored-UID`, and the agent swaps it in when the Lease instructs it to.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import msgspec

from matriarch.backup.postgresql.deleted_roles import disable_recovered
from matriarch.backup.postgresql.drill.server import TemporaryServer, temporary_server
from matriarch.backup.postgresql.recovery import kept_copy, later_writes, system_identifier
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan, plan_recovery
from matriarch.backup.postgresql.recovery.replay import ReplayEnd, replay, restore_files
from matriarch.backup.postgresql.recovery.source import RecoverySource
from matriarch.common.architecture import node_architecture
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.files import fsync, is_disk_full
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.jobs.result import RecoverResult
from matriarch.jobs.runner import Job, reason_of
from matriarch.jobs.spec import RecoverTask, RecoveryTarget, VerifyTask
from matriarch.postgres.lsn import format_lsn, parse_lsn
from matriarch.postgres.restore_marker import MARK, RESTORED, restored_by
from matriarch.postgres.volume_lock import VolumeLock
from matriarch.repository.names import parse_timestamp, timestamp
from matriarch.repository.stores.base import Store

_LOCK_WAIT = 120.0  # Seconds. A previous run may still be exiting.


def _destination(task: RecoverTask) -> Path:
    """Return the path at which the recovered data directory appears."""
    return Path(task.volume, f"pgdata.{RESTORED}{task.restore_id}" if task.replaces else "pgdata")


async def recover(job: Job, task: RecoverTask) -> RecoverResult:
    """Recover onto the volume, or return the result of an earlier run of the same Restore. Raises MatriarchError."""
    volume = Path(task.volume)
    staging = volume / "pgdata.new"
    async with locked(volume):
        if (earlier_result := _earlier_result(task)) is not None:
            return earlier_result
        try:
            async with temporary_server(data=staging) as temporary:
                return await _recover(job, task, temporary)
        except (MatriarchError, OSError) as error:
            # The cluster may need this space to start again on its own data.
            await in_thread(lambda: shutil.rmtree(staging, ignore_errors=True))
            is_full = is_disk_full(error) if isinstance(error, OSError) else reason_of(error) == Reason.NO_ROOM
            if is_full:
                raise _volume_full(task) from error
            raise


async def _recover(job: Job, task: RecoverTask, temporary: TemporaryServer) -> RecoverResult:
    source = RecoverySource.of_job(job, task.volume, allow_unencrypted=task.allow_unencrypted)
    pgdata = source.folder / "pgdata"
    job.tracker.step("Checking")
    plan = await asyncio.to_thread(plan_task, job, job.store, task)
    evidence = None
    if plan.may_end_early:
        evidence = await asyncio.to_thread(later_writes.find_evidence, job.store, plan.opened.body)
    await in_thread(lambda: _remove_leftovers(temporary.data))
    await restore_files(source, plan, temporary, reuse=pgdata if task.replaces and pgdata.is_dir() else None)

    job.tracker.step("Replaying", bytes_total=plan.wal)
    await kept_copy.configure(temporary)
    end = await replay(source, plan, temporary)

    job.tracker.step("Finishing")
    data_time = end.last_commit or parse_timestamp(plan.opened.body.started)
    job.tracker.warnings += await disable_recovered(temporary.server, data_time)
    findings = await kept_copy.finish(temporary, own=_is_own(task, plan))
    job.tracker.warnings += findings.warnings
    result = replace(await _finish(task, plan, temporary, end, findings), reused=job.tracker.reused)
    if evidence is not None and plan.archive is not None and plan.route is not None:
        missing = later_writes.after_replay(evidence, plan.opened.body, plan.archive, plan.route, end.lsn)
        result = replace(result, not_restored=missing)
    await in_thread(lambda: _publish(task, temporary.data, result))
    return result


def _volume_full(task: RecoverTask) -> Refused:
    usage = shutil.disk_usage(task.volume)
    if task.replaces:
        cause = f"the restored data and its WAL need more than the {size(usage.free)} beside the current data"
        advice = "Raise spec.storage.size and create a new Restore, or restore into a new cluster."
    else:
        cause = "the restored data and its WAL do not fit"
        advice = "Give the new cluster a larger storage.size; a Restore sets it in target.overrides."
    return Refused(f"The data volume of {size(usage.total)} is full: {cause}. {advice}", reason=Reason.NO_ROOM)


@asynccontextmanager
async def locked(volume: Path) -> AsyncIterator[None]:
    """Hold the volume lock, which the agent's supervisor also takes, so that only one of them uses the volume."""
    try:
        lock = VolumeLock(str(volume / "lock"))
    except OSError as error:
        raise Unavailable(f"Cannot write to the volume ({error.strerror}).", reason=Reason.TARGET_UNAVAILABLE) from None
    deadline = time.monotonic() + _LOCK_WAIT
    while not lock.take():
        if time.monotonic() > deadline:
            raise Unavailable("Another Pod is using this volume.", reason=Reason.TARGET_UNAVAILABLE)
        await asyncio.sleep(1.0)
    try:
        yield
    finally:
        lock.drop()


def _earlier_result(task: RecoverTask) -> RecoverResult | None:
    """Return the result of an earlier run of this Restore, or None.

    Raises Refused if a volume that should be empty holds other data. That data is never modified.
    """
    try:
        text = (_destination(task) / MARK).read_text()
    except FileNotFoundError:
        text = ""
    if restored_by(text) == task.restore_id:
        return msgspec.convert(json.loads(text)["result"], RecoverResult)
    if task.replaces:
        return None
    data_directories = (Path(task.volume, name) for name in ("pgdata", "pgdata.ready", "pgdata.old"))
    existing = [path for path in data_directories if path.exists()]
    if existing:
        raise Refused(
            f"The volume already contains data ({existing[0].name}) that does not belong to this restore; it was "
            "not changed.",
            reason=Reason.TARGET_NOT_EMPTY,
        )
    return None


def plan_task(job: Job, store: Store, task: RecoverTask | VerifyTask) -> RecoveryPlan:
    assert task.moment is not None
    return plan_recovery(
        store,
        task.backup,
        job.keys,
        task.moment,
        allow_unencrypted=task.allow_unencrypted,
        manifest_sha256=task.manifest_sha256,
        written=task.written,
        pause=job.stop.sleep,
        check_only=isinstance(task, VerifyTask),
    )


def _remove_leftovers(staging: Path) -> None:
    """Remove what an earlier run left: a partly restored backup, or a copy that was not renamed."""
    try:
        if staging.exists():
            shutil.rmtree(staging)
            fsync(staging.parent)
    except OSError as error:
        raise Unavailable(
            f"Cannot remove the files of an earlier attempt: {error.strerror}.", reason=Reason.TARGET_UNAVAILABLE
        ) from None


def _is_own(task: RecoverTask, plan: RecoveryPlan) -> bool:
    """Return whether the cluster is being restored to its own earlier data.

    Either identity may match, because an in-place Restore changes the system identifier, and deleting and adopting the
    cluster changes its UID.
    """
    replaced = task.replaced
    origin = plan.opened.body.origin
    if replaced is None:
        return False
    return origin.system_identifier == replaced.system_identifier or (origin.cluster_uid or None) == replaced.uid


async def _finish(
    task: RecoverTask, plan: RecoveryPlan, temporary: TemporaryServer, replayed: ReplayEnd, findings: kept_copy.Findings
) -> RecoverResult:
    """Check the stopped server's data, and give it a system identifier of its own."""
    control = await temporary.read_control()
    physical = plan.opened.body.physical
    assert physical is not None
    if control.state != "shut down":
        raise Unavailable(
            f"The recovered data directory is in state {control.state!r} instead of shut down.",
            reason=Reason.TARGET_UNAVAILABLE,
        )
    system = await in_thread(lambda: system_identifier.renew(temporary.data, system_identifier.new_identifier()))
    (temporary.data / "recovery.signal").unlink(missing_ok=True)
    until = timestamp(plan.route.until) if plan.route is not None else plan.opened.body.finished
    result = RecoverResult(
        backup_name=plan.opened.body.file,
        system_identifier=system,
        timeline=replayed.timeline,
        lsn=format_lsn(replayed.lsn),
        last_commit=timestamp(replayed.last_commit) if replayed.last_commit is not None else None,
        archived_until=until,
        idle_until=timestamp(plan.route.idle.until) if plan.route and plan.route.idle else None,
        size=plan.opened.body.restored_size,
        wal=max(0, replayed.lsn - parse_lsn(physical.start_lsn)),
        subscriptions=findings.subscriptions,
        closed_by_import=findings.closed_by_import,
        own=_is_own(task, plan),
        architecture=node_architecture(),
        backup_architecture=plan.opened.manifest.architecture,
    )
    if control.timeline != replayed.timeline or (await temporary.read_control()).timeline != replayed.timeline:
        raise Corrupt(
            f"The recovered data directory is on timeline {control.timeline} instead of {replayed.timeline}.",
            reason=Reason.RESTORE_FAILED,
        )
    return result


def _publish(task: RecoverTask, staging: Path, result: RecoverResult) -> None:
    mark = staging / MARK
    mark.write_text(json.dumps({"restore": task.restore_id, "result": msgspec.to_builtins(result)}, sort_keys=True))
    mark.chmod(0o600)
    fsync(mark, staging, staging / "global", staging / "pg_wal")
    staging.rename(_destination(task))
    fsync(staging.parent)


def describe_recovery(result: RecoverResult, moment: RecoveryTarget) -> str:
    """Describe the result of a recovery for the user."""
    target_text = "its end" if moment.kind in ("backup", "latest") else f"{moment.kind} {moment.value}".strip()
    last = f", last commit {result.last_commit}" if result.last_commit else ""
    return f"{result.backup_name} was replayed to {target_text}: {result.lsn}{last}, timeline {result.timeline}."
