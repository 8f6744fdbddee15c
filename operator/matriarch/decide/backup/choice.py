"""Choose the Backup for a restore that names none. Pure.

The command, the REST API, a Restore from a schedule, `undo` and `recover` all call `choose_latest`, or
`choose_for_target` if they have a recovery target. These know only what the resources record. `restore/base_choice.py`
makes the same choice from a store's manifests and WAL.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.typed_time import to_rfc3339
from matriarch.decide.backup import recovery_point
from matriarch.decide.backup.emptied_cluster import emptying_of
from matriarch.decide.backup.record import BackupRecord, finish_order, newest_backup
from matriarch.decide.backup.recoverable import archive_store, first_target
from matriarch.decide.objects import Manifest, condition_of, parse_time, rfc3339, status_of
from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.postgres.lsn import parse_lsn

DATA_REPLACED = "DataReplaced"
FOUND_BY_REPLAY = ("xid", "name")
"""The kinds of target whose position no Backup shows."""
_FINISH_PRECISION = timedelta(seconds=1)
_NO_BACKUP = "There is no good Backup."
_NO_PHYSICAL = "Point-in-time recovery needs a good physical Backup, and there is none. A logical one takes no target."
_IN_THE_STORE = (
    "The store may have backups whose Backup resources are gone: a Restore with source.store finds them "
    "(docs/backup/restore.md)."
)


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceCluster:
    """The present state of the cluster that was backed up. It is empty if that cluster is gone."""

    created_at: datetime | None = None
    system_identifier: str = ""
    archive_store: str = ""
    changes_until: datetime | None = None
    """The end of its archived WAL, shipped changes or restore points."""
    is_archiving: bool = False
    lost_stores: frozenset[str] = frozenset()
    archive_since: datetime | None = None
    """The earliest time that the archive restores, perhaps from a base backup without a Backup resource."""
    schedule: str = ""

    @classmethod
    def parse(cls, cluster: Manifest | None) -> SourceCluster:
        status = status_of(cluster)
        backup = status.get("backup") or {}
        bases = (backup.get("bases") or {}).get("backups") or ()
        # A period before a gap is stated too, although its base backup no longer counts as good.
        starts = [*map(first_target, bases), *(since for since, _ in recovery_point.recovery_windows(status))]
        return cls(
            created_at=parse_time((cluster or {}).get("metadata", {}).get("creationTimestamp")),
            system_identifier=status.get("systemIdentifier") or "",
            archive_store=archive_store(status) or "",
            changes_until=parse_time(recovery_point.end_of_changes(status)),
            is_archiving=_is_archiving(cluster),
            lost_stores=recovery_point.stores_with_losses(status),
            archive_since=parse_time(min(starts)) if bases else None,
            schedule=backup.get("schedule") or "",
        )

    def archive_reaches(self, target: Target) -> bool:
        """Return whether a Restore from the schedule can reach the target with what the store alone has."""
        if self.archive_since is None or not self.schedule or target.kind == "immediate":
            return False
        return target.kind != "time" or datetime.fromisoformat(target.value) >= self.archive_since

    def has_data_of(self, backup: BackupRecord) -> bool:
        if backup.system_identifier:
            return backup.system_identifier == self.system_identifier
        # A Backup with members has no identifier.
        return bool(self.created_at and backup.finished_at and self.created_at <= backup.finished_at)


def _is_archiving(cluster: Manifest | None) -> bool:
    return any(condition_of(cluster, kind).get("status") == "True" for kind in ("ArchivingWal", "Shipping"))


@dataclass(frozen=True, slots=True)
class BackupChoice:
    backup: BackupRecord | None
    """None if the base backup has no resource. A Job then chooses it in the cluster's archive."""
    target: Target | None
    """None if the restore stops at the end of the Backup."""

    def source(self, cluster: SourceCluster) -> Manifest:
        """Return the Restore's `spec.source`."""
        return {"backup": {"name": self.backup.name}} if self.backup else {"schedule": {"name": cluster.schedule}}


def parse_target(requested: Manifest) -> Target | None:
    """Parse a Restore's `recoveryTarget`. Return None for a mistake, which the API server or the Restore explains."""
    for kind, value in requested.items():
        with suppress(ValueError):
            if kind == "to" and value in ("latest", "immediate"):
                return Target(value)
            if kind in ("time", "lsn", "xid", "name") and isinstance(value, str):
                return Target(kind, to_rfc3339(value) if kind == "time" else value)  # type: ignore[arg-type]
    return None


def choose_latest(
    backups: Sequence[BackupRecord], cluster: SourceCluster, *, history: Sequence[BackupRecord] | None = None
) -> BackupChoice:
    """Return how to restore a cluster to its stated recovery point, or to a later time. Raises Refused.

    If `backups` is a selection, `history` has all Backups of the cluster, which show whether it was emptied.
    """
    current = of_current_data([backup for backup in backups if backup.is_complete], cluster)
    has_archive = cluster.archive_reaches(LATEST)
    if has_archive and not any(backup.is_good and cluster.has_data_of(backup) for backup in current):
        return BackupChoice(None, LATEST)
    good = _require_good(current, _NO_BACKUP)
    newest = recovery_point.covering_backup(good, cluster.lost_stores) or good[-1]
    _refuse_replaced_data(newest, cluster)
    # Only the user knows whether the rows were lost or deleted.
    if emptying := emptying_of(newest, backups if history is None else history):
        raise Refused(f"{emptying.message} Name the Backup to restore.", reason=Reason.BACKUP_AMBIGUOUS)
    if not cluster.has_data_of(newest):
        return _latest_of_lost_cluster(good, newest)

    # Members begin their parts after the parent's Backup does, so their times pass its start even without an archive.
    covered = newest.finished_at if "members" in newest.status else newest.started_at
    has_later_changes = cluster.changes_until is not None and (covered is None or cluster.changes_until > covered)
    # The status follows the archive with a delay, and a replay onto the newest Backup can only add writes.
    is_base = newest.starts_chain or (newest.is_physical and _is_beside_archive(newest, cluster))
    if not has_later_changes:
        return BackupChoice(newest, LATEST if is_base and cluster.is_archiving else None)
    if newest.is_sqlite:
        return BackupChoice(newest, LATEST)

    bases = [backup for backup in current if backup.is_physical and _is_beside_archive(backup, cluster)]
    if has_archive and not any(backup.is_good for backup in bases):
        return BackupChoice(None, LATEST)
    no_base = (
        f"The archive has the writes until {rfc3339(cluster.changes_until)}, but no good physical Backup is in its "
        f"store. To restore without the writes since {rfc3339(covered)}, name Backup {newest.name}."
    )
    return BackupChoice(_require_good(bases, no_base)[-1], LATEST)


def _latest_of_lost_cluster(good: Sequence[BackupRecord], newest: BackupRecord) -> BackupChoice:
    """No status shows how far the archive reaches. A physical backup to a bucket starts one by default."""
    same_data = [backup for backup in good if backup.system_identifier == newest.system_identifier]
    base = newest_backup(b for b in same_data if b.starts_chain or (b.is_physical and b.in_bucket))
    if base is None:
        return BackupChoice(newest, None)
    # A restore of SQLite's changes also considers the later backups in their store.
    if base is newest or (newest.is_sqlite and base.store == newest.store):
        return BackupChoice(newest, LATEST)
    raise Refused(
        f"The cluster that was backed up is gone, and only the store shows whether the changes that were archived "
        f"after Backup {base.name} reach further than Backup {newest.name}. A Restore with source.store finds the "
        f"latest data in a store. Otherwise name {newest.name}, or {base.name} with the recovery target `latest`.",
        reason=Reason.BACKUP_AMBIGUOUS,
    )


def choose_for_target(backups: Sequence[BackupRecord], target: Target, cluster: SourceCluster) -> BackupChoice:
    """Prefer a Backup, but the archive keeps base backups for longer than their resources exist. Raises Refused."""
    if not cluster.archive_reaches(target):
        return BackupChoice(choose_backup(backups, target, cluster), target)
    with suppress(Refused):
        if cluster.has_data_of(backup := choose_backup(backups, target, cluster)):
            return BackupChoice(backup, target)
    return BackupChoice(None, target)


def choose_backup(backups: Sequence[BackupRecord], target: Target | None, cluster: SourceCluster) -> BackupRecord:
    """Return the one among a cluster's `backups` from which to reach `target`. Raises Refused.

    Without a target, that is the newest good one, for a caller that cannot replay archived changes.
    """
    if target is None:
        return _require_good(backups, _NO_BACKUP)[-1]
    newest = newest_backup(backup for backup in backups if backup.is_complete)
    if newest is not None and newest.is_sqlite:
        return newest  # The shipped changes are restored, and the Backup only identifies the cluster.

    physical = [backup for backup in backups if backup.is_physical and backup.is_complete]
    # A time is either before or after a Restore that replaced the data, but LSNs and transaction IDs are used again.
    if target.kind != "time":
        physical = of_current_data(physical, cluster)
    good = _require_good(physical, _NO_PHYSICAL)
    if target.kind not in ("time", "immediate"):
        _refuse_replaced_data(good[-1], cluster)

    preceding = [backup for backup in good if may_precede(backup, target)]
    if not preceding:
        raise Refused(
            f"No good physical Backup ended before {target.value}. The oldest, {good[0].name}, ended at "
            f"{rfc3339(good[0].finished_at)}. {_IN_THE_STORE}",
            reason=Reason.TARGET_TOO_EARLY,
        )
    if target.kind != "immediate":  # Recovery reads only one store. A time may predate the archive's move.
        preceding = [backup for backup in preceding if _is_beside_archive(backup, cluster)] or preceding
    return preceding[0] if target.kind in FOUND_BY_REPLAY else preceding[-1]


def _require_good(backups: Sequence[BackupRecord], problem: str) -> list[BackupRecord]:
    """Return the good Backups, oldest first."""
    if good := [backup for backup in backups if backup.is_good]:
        return sorted(good, key=finish_order)
    failed = newest_backup(backup for backup in backups if backup.can_attempt_restore)
    way_out = f"{failed.name} failed to restore, and is tried again only if you name it." if failed else _IN_THE_STORE
    raise Refused(f"{problem} {way_out}", reason=Reason.BACKUP_NOT_FOUND)


def of_current_data(backups: Sequence[BackupRecord], cluster: SourceCluster) -> list[BackupRecord]:
    """Return the Backups since the cluster's data was last replaced, or all if there are none."""
    return [backup for backup in backups if backup.system_identifier == cluster.system_identifier] or list(backups)


def _refuse_replaced_data(backup: BackupRecord, cluster: SourceCluster) -> None:
    """After a physical in-place Restore, the WAL of an earlier Backup leads to the state that was abandoned."""
    identifiers = {backup.system_identifier, cluster.system_identifier}
    if len(identifiers) == 1 or "" in identifiers:
        return
    if backup.finished_at and cluster.created_at and backup.finished_at < cluster.created_at:
        return  # The cluster was recreated, so this is the newest backup of the lost data.
    raise Refused(
        f"The data of DatabaseCluster {backup.cluster} was replaced after Backup {backup.name}, the newest suitable "
        f"one, so this would bring back the old data. Name a later Backup, or {backup.name} if you want the "
        "old data.",
        reason=DATA_REPLACED,
    )


def may_precede(backup: BackupRecord, target: Target) -> bool:
    """Return False if the Backup's status shows that it ended after the target, or may have."""
    if target.kind == "time":
        latest_end = datetime.fromisoformat(target.value) - _FINISH_PRECISION
        return backup.finished_at is not None and backup.finished_at <= latest_end
    return target.kind != "lsn" or parse_lsn(backup.lsn or "0/0") <= parse_lsn(target.value)


def _is_beside_archive(backup: BackupRecord, cluster: SourceCluster) -> bool:
    # Without a cluster to ask, any bucket may have an archive. A local store never has one.
    return backup.store == cluster.archive_store if cluster.archive_store else backup.in_bucket
