"""Store maintenance (the task `maintain_store`): check that a store lost nothing, and expire archived WAL.

Each run takes one step of the expiry: inspect, mark, wait or delete. The controller records the findings in the
cluster's status. A run can be killed at any time, and it deletes nothing while expected data is missing.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime, timedelta
from itertools import islice

from matriarch.backup.postgresql.wal_archive import expire
from matriarch.backup.postgresql.wal_archive.expire import ArchiveSnapshot
from matriarch.backup.postgresql.wal_archive.point_records import expire_records
from matriarch.backup.postgresql.wal_archive.restorable import Restorable, base_of, restorable
from matriarch.common.errors import Refused
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_SHORT_TEXT
from matriarch.decide.backup.wal_retention import ExpiryAction, WalRetentionStep
from matriarch.decide.restore.recovery_window import round_inwards
from matriarch.decide.restore.wal_gaps import WalGap
from matriarch.jobs.result import MAX_DEFECTS, BaseResult, GapResult, MaintenanceResult, Result, WalResult
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import PINS_VARIABLE, MaintenanceTask
from matriarch.postgres.lsn import SEGMENT_SIZE, format_lsn, parse_lsn, segment_name
from matriarch.postgres.timeline import history_file
from matriarch.repository import catalog, integrity, manifest_reader, ownership, sharing
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.inventory import read_inventory
from matriarch.repository.names import timestamp
from matriarch.repository.pins import write_pins
from matriarch.repository.spec import ExpectedStore
from matriarch.repository.stored_backup import StoredBackup
from matriarch.repository.stores.base import Store

MAX_REPORTED_GAPS = 3
"""Number of newest gaps to report, because the size of a Job's result is limited."""


def maintain_store(store: Store, keys: tuple[Kek, ...], task: MaintenanceTask, uid: str = "") -> MaintenanceResult:
    """Inspect the store and take one expiry step for the cluster with this UID.

    Raises MatriarchError if the store is unavailable.
    """
    store.check()
    if ownership.read_claim(store) is None:
        lost = integrity.find_losses(store, catalog.Catalog((), ()), task.expected)
        return MaintenanceResult(backups=0, head=task.expected.head, lost=lost, defects=_defects((), task.expected))
    if uid:
        sharing.write_note(store, uid)
    if not task.wal:
        inventory = read_inventory(store, keys)
        backups = inventory.catalog
        lost = integrity.find_losses(store, backups, task.expected)
        return MaintenanceResult(
            backups=len(backups.manifests),
            head=integrity.head(store, backups, task.expected.head),
            lost=lost,
            other_keys=manifest_reader.count_missing_keys(store, backups, keys),
            defects=_defects(inventory.backups, task.expected),
        )
    snapshot = expire.plan_expiry(
        store,
        keys,
        timedelta(days=task.window_days),
        expected=task.expected,
        elsewhere=tuple(_lsn(text) for text in task.elsewhere),
        uid=uid,
    )
    contents = restorable(store, keys, listing=snapshot.listing, backups=snapshot.backups)
    contents = _without_locked_bases(contents)
    with _deleting():
        action = expire.apply_expiry(store, snapshot) if task.delete else snapshot.turn
        if task.delete and snapshot.plan.frozen is None:
            expire_records(store, snapshot.known)
    return MaintenanceResult(
        backups=len(snapshot.known.manifests),
        head=integrity.head(store, snapshot.known, task.expected.head),
        lost=snapshot.archive.lost,
        wal=_wal_result(snapshot, action, task, contents),
        other_keys=manifest_reader.count_missing_keys(store, snapshot.known, keys),
        defects=_defects(contents.backups, task.expected),
    )


@contextmanager
def _deleting() -> Iterator[None]:
    """Give a refusal its own reason, because the backups in a store that only forbids deletions can be restored."""
    try:
        yield
    except Refused as error:
        raise Refused(str(error), reason=Reason.EXPIRY_FAILED) from error


def _without_locked_bases(contents: Restorable) -> Restorable:
    """Leave out the base backups whose recovery would stop at a later history file that needs another key."""
    bases = [base_of(backup.manifest.body) for backup in contents.backups if backup.id in contents.good]
    usable = frozenset(base.id for base in bases if base.timeline >= contents.locked_timeline)
    if usable or not bases:
        return replace(contents, good=usable)
    cause = f"{history_file(contents.locked_timeline)} needs another key."
    gap = WalGap(since=max(base.finished for base in bases), until=None, lacking=cause)
    return replace(contents, good=usable, gaps=(gap,))


def _lsn(text: str) -> int:
    """Parse an LSN. An invalid one becomes 0, which suspends WAL deletion."""
    try:
        return parse_lsn(text)
    except ValueError:
        return 0


def _defects(backups: tuple[StoredBackup, ...], expected: ExpectedStore) -> dict[str, str]:
    """Return the defects of the backups that have a Backup resource, which already shows its own bad pages."""
    stored = {backup.id: backup for backup in backups}
    defects = dict[str, str]()
    for manifest in reversed(expected.backups):
        if (backup := stored.get(manifest.id)) is None:
            defects[manifest.id] = "Missing"
        elif backup.defects and not backup.manifest.body.suspect:
            defects[manifest.id] = backup.defects[0].kind.value
    return dict(islice(defects.items(), MAX_DEFECTS))


def _gaps(contents: Restorable) -> tuple[GapResult, ...] | str:
    if isinstance(contents.gaps, str):
        return contents.gaps
    return tuple(
        GapResult(since=timestamp(gap.since), until=timestamp(gap.until) if gap.until else None, lacking=gap.lacking)
        for gap in contents.gaps[-MAX_REPORTED_GAPS:]
    )


def _windows(contents: Restorable) -> tuple[tuple[str, str], ...]:
    """The cluster's status has whole seconds, and a recovery refuses any time before the end of its backup."""
    rounded = [round_inwards(*window, keeps_end=True) for window in contents.windows[-MAX_REPORTED_GAPS:]]
    return tuple((timestamp(since), timestamp(until)) for since, until in rounded)


def _bases(contents: Restorable) -> tuple[BaseResult, ...]:
    """Return the oldest and the two newest good physical backups after the last gap."""
    bases = [base_of(backup.manifest.body) for backup in reversed(contents.backups) if backup.id in contents.good]
    gaps = () if isinstance(contents.gaps, str) else contents.gaps
    for gap in gaps:
        bases = [base for base in bases if gap.until is not None and base.finished >= gap.until]
    oldest = bases[:1]
    two_newest = bases[1:][-2:]
    return tuple(
        BaseResult(id=base.id, finished=timestamp(base.finished), timeline=base.timeline, lsn=format_lsn(base.stop))
        for base in oldest + two_newest
    )


def _wal_result(
    snapshot: ArchiveSnapshot, action: ExpiryAction, task: MaintenanceTask, contents: Restorable
) -> WalResult:
    gaps = _gaps(contents)
    oldest = next((m.body for m in reversed(snapshot.known.manifests) if m.body.physical is not None), None)
    plan = snapshot.plan
    listing = snapshot.listing
    deleted = action.files if task.delete and action.step is WalRetentionStep.DELETE else ()
    deleted_names = {file.name for file in deleted}
    deleted_bytes = sum(file.size for file in deleted)
    # Ask for another run only if the step was taken. If more files remain than one run deletes, the next continues.
    next_run = _next_run_time(action, snapshot) if task.delete else None
    segments = (segment_name(timeline, number * SEGMENT_SIZE) for timeline, number in listing.segments.newest_first())
    newest = next((name for name in segments if name not in deleted_names), None)
    return WalResult(
        step=action.step.value if task.delete else WalRetentionStep.NOTHING.value,
        going=plan.count - len(deleted),
        going_bytes=plan.size - deleted_bytes,
        deleted=len(deleted),
        deleted_bytes=deleted_bytes,
        kept=listing.count - plan.count,
        kept_bytes=listing.stored_bytes - plan.size,
        before=format_lsn(plan.before) if plan.frozen is None else None,
        because=plan.because,
        again=None if next_run is None else timestamp(next_run),
        frozen=plan.frozen,
        newest=newest,
        gaps=None if isinstance(gaps, str) else gaps,
        unsure=gaps[:MAX_SHORT_TEXT] if isinstance(gaps, str) else None,
        windows=_windows(contents),
        bases=_bases(contents),
        oldest_backup=oldest.finished if oldest is not None else None,
        oldest_schedule=oldest.schedule if oldest is not None else None,
    )


def _next_run_time(action: ExpiryAction, snapshot: ArchiveSnapshot) -> datetime | None:
    if action.step is WalRetentionStep.DELETE and len(action.files) < snapshot.plan.count:
        return snapshot.archive.now
    return action.until


def summarize_maintenance(result: MaintenanceResult) -> str:
    """Summarize the result in one sentence."""
    if result.lost:
        return f"The store has lost data: {result.lost[0]}"
    if result.wal is None:
        return f"The store has all {result.backups} expected backups."
    wal = result.wal
    if wal.frozen is not None:
        return wal.frozen
    if wal.deleted:
        return f"Deleted {wal.deleted} archived files ({size(wal.deleted_bytes)}) and kept {wal.kept}."
    if wal.going:
        deletion_notice = f" and will be deleted after {wal.again}" if wal.again else ""
        expired = f"{wal.going} files ({size(wal.going_bytes)})"
        return f"{expired} in the archive are no longer needed{deletion_notice}; {wal.kept} are kept."
    return f"All {wal.kept} archived files are kept: {wal.because} needs them."


def run_maintenance(job: Job, task: MaintenanceTask) -> Result:
    """Run store maintenance. This is the Job handler that `jobs/kinds.py` names."""
    store = job.store
    owner = ownership.read_claim(store)
    system = job.spec.cluster.system_identifier
    if owner is not None and system is not None:
        ownership.check_owner(store, owner, system)
    if owner is not None:
        write_pins(store, json.loads(os.environ.get(PINS_VARIABLE, "[]")))
    outcome = maintain_store(store, job.keys, task, job.spec.cluster.uid)
    if task.sweep and owner is not None and not outcome.lost:
        with _deleting():
            catalog.sweep(store, integrity.make_loss_check(store, task.expected))
    return job.completed(summarize_maintenance(outcome), tend=outcome, backups=outcome.backups)
