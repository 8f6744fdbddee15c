"""Find the base backups of a cluster's current WAL archive. Pure.

The last inspection of the store decides, because Backup resources are pruned, and outlive deleted data. They add only
the backups that were taken or found bad since.
"""

from __future__ import annotations

from matriarch.controller.backup.context import BackupContext, cluster_store_location, is_base
from matriarch.controller.backup.store import address
from matriarch.decide.backup.outcome import backup_defect, is_good_backup
from matriarch.decide.backup.recoverable import current_gap
from matriarch.decide.objects import status_of
from matriarch.decide.restore.wal_gaps import WalGap
from matriarch.kube.client import Object


def find(context: BackupContext) -> Object | None:
    """Return the value of `status.backup.bases`, or None if the cluster has no archive."""
    archive = None if context.has_members else context.archive
    location = cluster_store_location(context, archive.name) if archive is not None else None
    if location is None or not location.folder:
        return None
    inspected = _inspected(context, address(location))
    bad = {status_of(backup).get("id") for backup in context.own if backup_defect(backup) is not None}
    bases = {base["id"]: base for base in inspected.get("bases") or () if base["id"] not in bad}
    for backup in context.own:
        made = status_of(backup)
        is_new = made.get("finishedAt", "") >= inspected.get("checkedAt", "0")
        if is_good_backup(backup) and is_new and is_base(context, backup):
            end = {"finishedAt": made["finishedAt"], "timeline": made.get("timeline", 1), "lsn": made.get("lsn", "0/0")}
            bases[made.get("id")] = {"id": made.get("id", ""), **end}
    ordered = sorted(bases.values(), key=lambda base: base["finishedAt"])
    return {"store": location.store.name, "place": address(location), "backups": ordered[:1] + ordered[1:][-3:]}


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
    gaps = [gap for gap in _inspected(context, bases["place"]).get("gaps") or () if not gap.get("until")]
    return f"In {bases['place']}, {gaps[-1]['lacking'] if gaps else 'there is no good physical backup.'}"


def _inspected(context: BackupContext, place: str) -> Object:
    stores = (status_of(context.cluster_object).get("backup") or {}).get("stores") or ()
    return next((store.get("wal") or {} for store in stores if store.get("place") == place), {})
