"""Choose the Backup for a restore that names none. Pure.

The command, the REST API, a Restore from a schedule, `undo` and `recover` all call `choose_backup`. It knows only what
the resources record. `restore/base_choice.py` makes the same choice from a store's manifests and WAL.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.typed_time import to_rfc3339
from matriarch.decide.backup.emptied_cluster import emptying_of
from matriarch.decide.backup.record import BackupRecord, finish_order, newest_backup
from matriarch.decide.backup.recoverable import archive_store
from matriarch.decide.objects import Manifest, parse_time, rfc3339, status_of
from matriarch.decide.restore.pitr import Target
from matriarch.postgres.lsn import parse_lsn

DATA_REPLACED = "DataReplaced"
FOUND_BY_REPLAY = ("xid", "name")
"""The kinds of target whose position no Backup shows."""
_FINISH_PRECISION = timedelta(seconds=1)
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

    @classmethod
    def parse(cls, cluster: Manifest | None) -> SourceCluster:
        status = status_of(cluster)
        return cls(
            created_at=parse_time((cluster or {}).get("metadata", {}).get("creationTimestamp")),
            system_identifier=status.get("systemIdentifier") or "",
            archive_store=archive_store(status) or "",
        )


def parse_target(requested: Manifest) -> Target | None:
    """Parse a Restore's `recoveryTarget`. Return None for a mistake, which the API server or the Restore explains."""
    for kind, value in requested.items():
        with suppress(ValueError):
            if kind == "to" and value in ("latest", "immediate"):
                return Target(value)
            if kind in ("time", "lsn", "xid", "name") and isinstance(value, str):
                return Target(kind, to_rfc3339(value) if kind == "time" else value)  # type: ignore[arg-type]
    return None


def choose_backup(
    backups: Sequence[BackupRecord],
    target: Target | None,
    cluster: SourceCluster,
    *,
    history: Sequence[BackupRecord] | None = None,
) -> BackupRecord:
    """Return the one among a cluster's `backups` from which to restore. Raises Refused.

    If `backups` is a selection, `history` has all Backups of the cluster, which show whether it was emptied.
    """
    if target is None:
        return _choose_without_target(backups, backups if history is None else history)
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


def _choose_without_target(backups: Sequence[BackupRecord], history: Sequence[BackupRecord]) -> BackupRecord:
    """Return the newest good Backup, by either method. No archived change is replayed onto it."""
    newest = _require_good(backups, "There is no good Backup.")[-1]
    # Only the user knows whether the rows were lost or deleted.
    if emptying := emptying_of(newest, history):
        raise Refused(f"{emptying.message} Name the Backup to restore.", reason=Reason.BACKUP_AMBIGUOUS)
    return newest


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
        f"one, so this would bring back the old data. Name a later physical Backup, or {backup.name} if you want the "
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
