"""Find the base backups of a cluster's current WAL archive. Pure.

The last inspection of the store decides, because Backup resources are pruned, and outlive deleted data. They add only
the backups that were taken or found bad since.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.controller.backup.context import BackupContext, cluster_store_location, is_base
from matriarch.controller.backup.store import address
from matriarch.decide.backup.recoverable import current_gap
from matriarch.decide.objects import Manifest, status_of
from matriarch.decide.restore.wal_gaps import WalGap
from matriarch.kube.client import Object

RECENT_BASES = 3
"""The status has room for four backups. The oldest marks the start of the recovery window. The others are the newest,
so that one remains if the last ones turn out to be bad."""


@dataclass(frozen=True, slots=True)
class _Base:
    """A physical backup, and the position at which it ended."""

    id: str
    finished_at: str
    timeline: int
    lsn: str

    @classmethod
    def from_status(cls, status: Manifest) -> _Base:
        return cls(
            id=status.get("id", ""),
            finished_at=status["finishedAt"],
            timeline=status.get("timeline", 1),
            lsn=status.get("lsn", "0/0"),
        )

    def to_status(self) -> Object:
        return {"id": self.id, "finishedAt": self.finished_at, "timeline": self.timeline, "lsn": self.lsn}


def find(context: BackupContext) -> Object | None:
    """Return the value of `status.backup.bases`, or None if the cluster has no archive."""
    if context.has_members or context.archive is None:
        return None
    location = cluster_store_location(context, context.archive.name)
    if location is None or not location.folder:
        return None

    place = address(location)
    bases = _good_bases(context, _inspected(context, place))
    if len(bases) > 1 + RECENT_BASES:
        bases = [bases[0], *bases[-RECENT_BASES:]]
    return {"store": location.store.name, "place": place, "backups": [base.to_status() for base in bases]}


def _good_bases(context: BackupContext, inspection: Object) -> list[_Base]:
    """Return the inspection's backups that are still good, and those taken since, oldest first."""
    bad_ids = {backup.id for backup in context.own if backup.defect is not None}
    statuses = [status for status in inspection.get("bases") or () if status["id"] not in bad_ids]

    for backup in context.own:
        status = backup.status
        is_new = status.get("finishedAt", "") >= inspection.get("checkedAt", "0")
        if is_new and backup.is_good and is_base(context, backup):
            statuses.append(status)

    by_id = {base.id: base for base in map(_Base.from_status, statuses)}
    return sorted(by_id.values(), key=lambda base: base.finished_at)


def reported_gap(context: BackupContext) -> WalGap | None:
    """Return the gap after the newest base backup that the primary reports."""
    cluster = status_of(context.cluster_object)
    return current_gap(cluster, find(context)) if "recoveryGap" in cluster else None


def why_unusable(context: BackupContext) -> str | None:
    """Return a sentence on why the newest archived WAL cannot be restored. It is constant while its cause lasts."""
    if (bases := find(context)) is None:
        return None
    if (gap := reported_gap(context)) is not None:
        return f"In {bases['place']}, {gap.lacking}"
    if bases["backups"]:
        return None
    gaps = _inspected(context, bases["place"]).get("gaps") or ()
    open_gaps = [gap for gap in gaps if not gap.get("until")]
    cause = open_gaps[-1]["lacking"] if open_gaps else "there is no good physical backup."
    return f"In {bases['place']}, {cause}"


def _inspected(context: BackupContext, place: str) -> Object:
    """Return what store maintenance last found in the archive at `place`."""
    backup_status = status_of(context.cluster_object).get("backup") or {}
    for store in backup_status.get("stores") or ():
        if store.get("place") == place:
            return store.get("wal") or {}
    return {}
