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
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from matriarch.backup.postgresql.recovery import later_writes, system_identifier
from matriarch.backup.postgresql.recovery import restore as physical_restore
from matriarch.backup.postgresql.recovery.plan import RecoveryPlan, plan_recovery
from matriarch.backup.postgresql.recovery.replay import NotReached, Replayed, replay, restore_command, serving_wal
from matriarch.backup.postgresql.recovery.settings import settings
from matriarch.backup.postgresql.subprocesses import data_major, find_tool
from matriarch.backup.postgresql.wal_archive.config import ArchiveConfig
from matriarch.common.architecture import node_architecture
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.jsonclass import decode, encode
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.restore.pitr import LATEST
from matriarch.jobs.result import RecoverResult
from matriarch.jobs.spec import JobSpec, RecoverTask, RecoveryTarget
from matriarch.postgres.controldata import ControlData, parse_controldata
from matriarch.postgres.lsn import format_lsn, parse_lsn
from matriarch.postgres.restore_marker import MARK, RESTORED, restored_by
from matriarch.postgres.volume_lock import VolumeLock
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import timestamp
from matriarch.repository.spec import ClusterIdentity
from matriarch.repository.stores.base import Store

_LOCK_WAIT = 120.0  # Seconds. A previous run may still be exiting.
_AUTO_CONF = "postgresql.auto.conf"


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryRequest:
    """The inputs of a recovery. `key_folder` is the directory that holds the key files named in `spec`."""

    spec: JobSpec
    task: RecoverTask
    store: Store
    keys: tuple[Kek, ...]
    key_folder: str
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)

    @property
    def volume(self) -> Path:
        return Path(self.task.volume)

    @property
    def pgdata(self) -> Path:
        """Return the path of the current data directory, which may not exist yet."""
        return self.volume / "pgdata"

    @property
    def made(self) -> Path:
        """Return the path at which the recovered data directory appears."""
        return self.pgdata.with_name(f"pgdata.{RESTORED}{self.task.restore_id}") if self.task.replaces else self.pgdata


async def recover(request: RecoveryRequest) -> RecoverResult:
    """Recover onto the volume, or return the result of an earlier run of the same Restore. Raises MatriarchError."""
    async with locked(request.volume):
        if (done := _done(request)) is not None:
            return done
        request.tracker.step("Checking")
        way = await asyncio.to_thread(_make_plan, request)
        evidence = await asyncio.to_thread(later_writes.find_evidence, request.store) if way.may_end_early else None
        new = request.pgdata.with_name("pgdata.new")
        await in_thread(lambda: _remove_leftovers(new))
        await in_thread(lambda: _restore_files(request, way, new))
        replayed = await _replay(request, way, new)
        missing = ""
        if evidence is not None and way.archive is not None and way.route is not None:
            missing = later_writes.after_replay(evidence, way.opened.body, way.archive, way.route, replayed.lsn)
        return await in_thread(lambda: _finish(request, way, new, replayed, missing))


@asynccontextmanager
async def locked(volume: Path) -> AsyncIterator[None]:
    """Hold the volume lock, which the agent's supervisor also takes, so that only one of them uses the volume."""
    try:
        lock = VolumeLock(str(volume / "lock"))
    except OSError as error:
        raise Unavailable(f"Cannot write to the volume ({error.strerror}).", reason=Reason.TARGET_UNAVAILABLE) from None
    end = time.monotonic() + _LOCK_WAIT
    while not lock.take():
        if time.monotonic() > end:
            raise Unavailable("Another Pod is using this volume.", reason=Reason.TARGET_UNAVAILABLE)
        await asyncio.sleep(1.0)
    try:
        yield
    finally:
        lock.drop()


def _done(request: RecoveryRequest) -> RecoverResult | None:
    """Return the result of an earlier run of this Restore, or None.

    Raises Refused if a volume that should be empty holds other data. That data is never modified.
    """
    try:
        text = (request.made / MARK).read_text()
    except FileNotFoundError:
        text = ""
    if restored_by(text) == request.task.restore_id:
        return decode(RecoverResult, json.loads(text)["result"])
    if request.task.replaces:
        return None
    other = (request.pgdata, *(request.pgdata.with_name(f"pgdata.{word}") for word in ("ready", "old")))
    found = [path for path in other if path.exists()]
    if found:
        raise Refused(
            f"The volume already contains data ({found[0].name}) that does not belong to this restore; it was "
            "not changed.",
            reason=Reason.TARGET_NOT_EMPTY,
        )
    return None


def _make_plan(request: RecoveryRequest) -> RecoveryPlan:
    task = request.task
    return plan_recovery(
        request.store,
        task.backup,
        request.keys,
        task.moment,
        allow_unencrypted=task.allow_unencrypted,
        manifest_sha256=task.manifest_sha256,
        written=task.written,
        pause=request.stop.sleep,
    )


def _remove_leftovers(new: Path) -> None:
    """Remove what an earlier run left: a partly restored backup, or a copy that was not renamed."""
    try:
        if new.exists():
            shutil.rmtree(new)
            _sync(new.parent)
    except OSError as error:
        raise Unavailable(
            f"Cannot remove the files of an earlier attempt: {error.strerror}.", reason=Reason.TARGET_UNAVAILABLE
        ) from None


def _restore_files(request: RecoveryRequest, way: RecoveryPlan, new: Path) -> None:
    command = restore_command(_socket(request)) if way.route is not None else None
    timeline = way.route.timeline if way.route is not None else None
    physical_restore.restore(
        physical_restore.PhysicalRestoreRequest(
            store=request.store,
            keys=request.keys,
            backup=way.opened.body.file,
            directory=new,
            target=way.target,
            restore_command=command,
            timeline=timeline,
            reuse=request.pgdata if request.task.replaces and request.pgdata.is_dir() else None,
            allow_unencrypted=request.task.allow_unencrypted,
            tracker=request.tracker,
            stop=request.stop,
        )
    )
    # Discard the source's ALTER SYSTEM settings. They apply neither here nor under the agent, which rewrites the file.
    (new / _AUTO_CONF).write_text(settings(way.target, command, timeline), encoding="utf-8")


def _socket(request: RecoveryRequest) -> Path:
    """Return the path of the WAL fetcher's socket. It must be short and must not be on a volume."""
    return Path(tempfile.gettempdir()) / f"wal-{request.task.restore_id[:8]}.sock"


async def _replay(request: RecoveryRequest, way: RecoveryPlan, new: Path) -> Replayed:
    tracker, body = request.tracker, way.opened.body
    assert body.physical is not None
    begin = parse_lsn(body.physical.start_lsn)
    floors = (await asyncio.to_thread(_control, new)).critical
    tracker.step("Replaying", bytes_total=way.wal)

    async def run() -> Replayed:
        with tempfile.TemporaryDirectory(prefix="pg-") as folder:
            return await replay(new, Path(folder), floors, begin, tracker, own=_is_own(request, way))

    if way.route is not None:
        async with serving_wal(_archive(request, new)):
            return await _replay_to_target_or_end(request.task.moment, way, new, run)
    return await _replay_to_target_or_end(request.task.moment, way, new, run)


def _is_own(request: RecoveryRequest, way: RecoveryPlan) -> bool:
    """Return whether the cluster is being restored to its own earlier data.

    Either identity may match, because an in-place Restore changes the system identifier, and deleting and adopting the
    cluster changes its UID.
    """
    replaced, origin = request.task.replaced, way.opened.body.origin
    if replaced is None:
        return False
    return origin.system_identifier == replaced.system_identifier or (origin.cluster_uid or None) == replaced.uid


async def _replay_to_target_or_end(
    moment: RecoveryTarget, way: RecoveryPlan, new: Path, run: Callable[[], Awaitable[Replayed]]
) -> Replayed:
    """Replay to the target. If PostgreSQL runs out of WAL first, accept the end of WAL where that is equivalent.

    PostgreSQL recognizes a target only from the WAL that follows it, and there may be none. The end of WAL is
    equivalent in three cases:

    - The target is `immediate` and the server was idle during the backup. No WAL follows the consistency point, so all
      of that WAL represents the same state.
    - The target is a time after the last commit, and the archive is known to be complete up to that time.
    - The target is an LSN after the last record. The plan has already checked that the WAL reaches it.

    The second run uses only the WAL that the first run left in pg_wal, so it ends at the same point. With the archive,
    it could replay a commit after the target time that was archived in the meantime.
    """
    try:
        return await run()
    except NotReached:
        if moment.kind not in ("immediate", "lsn") and way.whole is None:
            raise
    timeline = way.route.timeline if moment.kind != "immediate" and way.route is not None else None
    await asyncio.to_thread((new / _AUTO_CONF).write_text, settings(LATEST, None, timeline), encoding="utf-8")
    replayed = await run()
    # The last record before a gap continues into the missing segment, so replay ends slightly before an LSN there.
    short = moment.kind == "lsn" and way.route is not None and way.route.goes_on_after(replayed.lsn)
    if short or (way.whole is not None and replayed.lsn < way.whole):
        reaches = format_lsn(way.whole) if way.whole is not None else moment.value
        raise Unavailable(
            f"Replay ended at {format_lsn(replayed.lsn)}, but the commits up to {moment.value} extend to "
            f"{reaches}: a WAL file in between could not be fetched or is damaged.",
            reason=Reason.TARGET_UNAVAILABLE,
        )
    return replayed


def _archive(request: RecoveryRequest, new: Path) -> ArchiveConfig:
    return ArchiveConfig(
        cluster=ClusterIdentity(namespace="", name="", uid=""),  # Unused, because nothing is archived.
        store=request.spec.required_store,
        pgdata=str(new),
        keys=request.spec.keys,
        key_folder=request.key_folder,
        socket=str(_socket(request)),
        spool=str(request.volume / "archive-spool"),
        mode="fetch",
        max_rate=request.spec.max_rate,
        parent=os.getpid(),
    )


def _finish(
    request: RecoveryRequest, way: RecoveryPlan, new: Path, replayed: Replayed, not_restored: str
) -> RecoverResult:
    request.tracker.step("Finishing")
    control, physical = _control(new), way.opened.body.physical
    assert physical is not None
    if request.task.moment.kind == "latest" and way.route is not None and way.route.goes_on_after(replayed.lsn):
        raise Unavailable(
            f"Replay ended at {format_lsn(replayed.lsn)} although the archive reaches "
            f"{format_lsn(way.route.end)} on timeline {way.route.timeline}: a WAL file in between could not "
            "be fetched or is damaged. To restore the data before it, target the LSN where replay ended.",
            reason=Reason.TARGET_UNAVAILABLE,
        )
    if control.state != "shut down":
        raise Unavailable(
            f"The recovered data directory is in state {control.state!r} instead of shut down.",
            reason=Reason.TARGET_UNAVAILABLE,
        )
    system = system_identifier.renew(new, system_identifier.new_identifier())
    (new / "recovery.signal").unlink(missing_ok=True)
    until = timestamp(way.route.until) if way.route is not None else way.opened.body.finished
    result = RecoverResult(
        backup_name=way.opened.body.file,
        system_identifier=system,
        timeline=replayed.timeline,
        lsn=format_lsn(replayed.lsn),
        last_commit=timestamp(replayed.last_commit) if replayed.last_commit is not None else None,
        archived_until=until,
        not_restored=not_restored,
        size=way.opened.body.restored_size,
        wal=max(0, replayed.lsn - parse_lsn(physical.start_lsn)),
        reused=request.tracker.reused,
        subscriptions=replayed.subscriptions,
        closed_by_import=replayed.closed_by_import,
        own=_is_own(request, way),
        architecture=node_architecture(),
        backup_architecture=way.opened.manifest.architecture,
    )
    if control.timeline != replayed.timeline or _control(new).timeline != replayed.timeline:
        raise Corrupt(
            f"The recovered data directory is on timeline {control.timeline} instead of {replayed.timeline}.",
            reason=Reason.RESTORE_FAILED,
        )
    mark = new / MARK
    mark.write_text(json.dumps({"restore": request.task.restore_id, "result": encode(result)}, sort_keys=True))
    mark.chmod(0o600)
    _sync(mark)
    for folder in (new, new / "global", new / "pg_wal"):
        _sync(folder)
    new.rename(request.made)
    _sync(request.volume)
    return result


def _control(pgdata: Path) -> ControlData:
    done = subprocess.run(
        [find_tool("pg_controldata", data_major(pgdata)), "-D", str(pgdata)],
        env={"PATH": os.environ.get("PATH", ""), "LC_ALL": "C"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    return parse_controldata(done.stdout)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def describe_recovery(result: RecoverResult, moment: RecoveryTarget) -> str:
    """Describe the result of a recovery for the user."""
    what = "its end" if moment.kind in ("backup", "latest") else f"{moment.kind} {moment.value}".strip()
    last = f", last commit {result.last_commit}" if result.last_commit else ""
    return f"{result.backup_name} was replayed to {what}: {result.lsn}{last}, timeline {result.timeline}."
