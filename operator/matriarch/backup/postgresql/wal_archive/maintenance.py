"""Store maintenance (the task `maintain_store`): check that a store lost nothing, and expire archived WAL.

Each run takes one step of the expiry: inspect, mark, wait or delete. The controller records the findings in the
cluster's status. A run can be killed at any time, and it deletes nothing while expected data is missing.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.backup.postgresql.wal_archive import expire
from matriarch.backup.postgresql.wal_archive.expire import ArchiveSnapshot
from matriarch.backup.postgresql.wal_archive.listing import histories
from matriarch.backup.postgresql.wal_archive.point_records import expire_records
from matriarch.backup.postgresql.wal_archive.restorable import base_of
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.decide.backup.wal_retention import ExpiryAction, Step
from matriarch.decide.restore.wal_gaps import find_gaps
from matriarch.jobs.result import GapResult, MaintenanceResult, Result, WalResult
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import MaintenanceTask
from matriarch.postgres.lsn import format_lsn, parse_lsn
from matriarch.repository import catalog, integrity, manifest_reader, ownership, sharing
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import timestamp
from matriarch.repository.stores.base import Store

GAPS = 3
"""Number of newest gaps to report, because the size of a Job's result is limited."""


def maintain_store(store: Store, keys: tuple[Kek, ...], task: MaintenanceTask, uid: str = "") -> MaintenanceResult:
    """Inspect the store and take one expiry step for the cluster with this UID.

    Raises MatriarchError if the store is unavailable.
    """
    store.check()
    if store.get(ownership.OWNER) is None:
        lost = integrity.find_losses(store, catalog.Catalog((), ()), task.expected)
        return MaintenanceResult(backups=0, head=task.expected.head, lost=lost)
    if uid:
        sharing.write_note(store, uid)
    if not task.wal:
        known = catalog.read_catalog(store)
        lost = integrity.find_losses(store, known, task.expected)
        return MaintenanceResult(
            backups=len(known.manifests),
            head=integrity.head(store, known, task.expected.head),
            lost=lost,
            other_keys=manifest_reader.count_missing_keys(store, known, keys),
        )
    snapshot = expire.plan_expiry(
        store,
        keys,
        timedelta(days=task.window_days),
        expected=task.expected,
        elsewhere=tuple(_lsn(text) for text in task.elsewhere),
        uid=uid,
    )
    gaps = _gaps(store, keys, snapshot)
    turn = expire.apply_expiry(store, snapshot) if task.delete else snapshot.turn
    if task.delete and snapshot.plan.frozen is None:
        expire_records(store, snapshot.known)
    return MaintenanceResult(
        backups=len(snapshot.known.manifests),
        head=integrity.head(store, snapshot.known, task.expected.head),
        lost=snapshot.archive.lost,
        wal=_wal(snapshot, turn, task, gaps),
        other_keys=manifest_reader.count_missing_keys(store, snapshot.known, keys),
    )


def _lsn(text: str) -> int:
    """Parse an LSN. An invalid one becomes 0, which suspends WAL deletion."""
    try:
        return parse_lsn(text)
    except ValueError:
        return 0


def _gaps(store: Store, keys: tuple[Kek, ...], snapshot: ArchiveSnapshot) -> tuple[GapResult, ...] | str:
    """Return the newest gaps in the recovery window, or a message if they cannot be determined.

    Only good backups count, because the others cannot be recovered whatever WAL there is.
    """
    good = {b.id for b in snapshot.archive.backups if b.good}
    bases = [base_of(m.body) for m in snapshot.known.manifests if m.body.id in good]
    lines, unread = histories(store, snapshot.listing, keys)
    why = {timeline: str(error) for timeline, error in unread.items()}
    found = find_gaps(bases, snapshot.listing.segments, lines, snapshot.archive.now, why)
    if isinstance(found, str):
        return found
    return tuple(
        GapResult(since=timestamp(h.since), until=timestamp(h.until) if h.until else None, lacking=h.lacking)
        for h in found[-GAPS:]
    )


def _wal(
    snapshot: ArchiveSnapshot, turn: ExpiryAction, task: MaintenanceTask, gaps: tuple[GapResult, ...] | str
) -> WalResult:
    plan, files = snapshot.plan, snapshot.listing.files
    deleted = turn.gone if task.delete and turn.step is Step.DELETE else ()
    going, taken = set(plan.gone), set(deleted)
    left = going - taken
    kept = [s for s in files if s.name.text not in going]
    segments = [s.name for s in files if s.name.kind == "segment" and s.name.text not in taken]
    # Ask for another run only if the step was taken. If more files remain than one run deletes, the next continues.
    again = _rest(turn, snapshot) if task.delete else None
    newest = max((n.text for n in segments), default=None)  # Names sort by timeline, then by LSN.
    return WalResult(
        step=turn.step.value if task.delete else Step.NOTHING.value,
        going=len(left),
        going_bytes=snapshot.size(left),
        deleted=len(deleted),
        deleted_bytes=snapshot.size(deleted),
        kept=len(kept),
        kept_bytes=sum(s.size for s in kept),
        before=format_lsn(plan.before) if plan.frozen is None else None,
        because=plan.because,
        again=None if again is None else timestamp(again),
        frozen=plan.frozen,
        newest=newest,
        gaps=None if isinstance(gaps, str) else gaps,
        unsure=gaps[:256] if isinstance(gaps, str) else None,
    )


def _rest(turn: ExpiryAction, snapshot: ArchiveSnapshot) -> datetime | None:
    if turn.step is Step.DELETE and len(turn.gone) < len(snapshot.plan.gone):
        return snapshot.archive.now
    return turn.until


def summarize_maintenance(found: MaintenanceResult) -> str:
    """Summarize the result in one sentence."""
    if found.lost:
        return f"The store has lost data: {found.lost[0]}"
    if found.wal is None:
        return f"The store has all {found.backups} expected backups."
    wal = found.wal
    if wal.frozen is not None:
        return wal.frozen
    if wal.deleted:
        return f"Deleted {wal.deleted} archived files ({size(wal.deleted_bytes)}) and kept {wal.kept}."
    if wal.going:
        when = f" and will be deleted after {wal.again}" if wal.again else ""
        idle = f"{wal.going} files ({size(wal.going_bytes)})"
        return f"{idle} in the archive are no longer needed{when}; {wal.kept} are kept."
    return f"All {wal.kept} archived files are kept: {wal.because} needs them."


def run_maintenance(job: Job, task: MaintenanceTask) -> Result:
    """Run store maintenance. This is the Job handler that `jobs/kinds.py` names."""
    store = job.store
    owner, system = store.get(ownership.OWNER), job.spec.cluster.system_identifier
    if owner is not None and system is not None:
        ownership.check_owner(store, owner, system)
    found = maintain_store(store, job.keys, task, job.spec.cluster.uid)
    if task.sweep and owner is not None and not found.lost:
        catalog.sweep(store, integrity.make_loss_check(store, task.expected))
    return Result(
        ok=True,
        task="tend",
        reason=Reason.COMPLETED,
        message=summarize_maintenance(found),
        tend=found,
        backups=found.backups,
    )
