"""Why a Backup or a cluster rules out a Restore. The controller and `restore --dry-run` share these rules. Pure."""

from __future__ import annotations

import re

from matriarch.decide.backup.record import (
    BackupRecord,
)
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import Manifest, condition_of, status_of
from matriarch.decide.verdict import Verdict

WITHOUT_PHYSICAL = (
    "In a new Restore, name a physical Backup that ended before the target. If there is none, name a logical Backup "
    "from before the target and omit recoveryTarget: that restores the data as of that Backup."
)
PART_OF_PHYSICAL_BACKUP = Verdict.stalled(
    "BadSpec", "A physical backup has the files of all databases. Select a logical backup, or restore tables."
)
PART_OF_CLUSTER_WITH_MEMBERS = Verdict.stalled(
    "HasMembers",
    "A multi-primary or sharded cluster is restored only as a whole. Restore it into a new cluster, and copy the rows "
    "from there.",
)
MEMBERS_IN_PLACE = Verdict.stalled(
    "UnsupportedByMode",
    "Of a multi-primary or sharded cluster, only a lost shard can be restored in place, because the members would no "
    "longer agree. Nothing was changed. Restore the parent's Backup into a new cluster.",
)


def incomplete_backup(name: str, phase: str | None) -> Verdict:
    if phase == Phase.FAILED:
        message = f"Backup {name} failed and cannot be restored. Create a new Restore with another source."
        return Verdict.stalled("BackupFailed", message)
    return Verdict.working("BackupNotComplete", f"Backup {name} is not complete yet.")


def check_backup(backup: BackupRecord, *, has_recovery_target: bool) -> Verdict | None:
    """Return why a complete Backup cannot serve the Restore, or None if it can."""
    name = backup.name
    if not backup.is_physical:
        if not has_recovery_target:
            return None
        message = f"Backup {name} is logical, and point-in-time recovery needs a physical one. {WITHOUT_PHYSICAL}"
        return Verdict.stalled("LogicalBackup", message)
    if (defect := backup.defect) is not None and not backup.can_attempt_restore:
        message = f"Backup {name} cannot be relied on. {defect.message} Create a new Restore from another Backup."
        return Verdict.stalled(defect.reason, message)
    return None


def needs_current_archive(recovery_target: Manifest, *, is_local: bool) -> bool:
    """Return whether the target can be reached only from a Backup beside the cluster's present WAL archive."""
    # A time may predate the archive's move from the Backup's bucket. A local store never had an archive.
    return recovery_target.get("to") == "latest" or (is_local and "time" in recovery_target)


def archive_elsewhere(backup: str, store: str, archive_store: str, *, is_local: bool) -> Verdict:
    alternative = "without a recoveryTarget" if is_local else "to a `time` before the archive was moved there"
    message = (
        f"Backup {backup} is in store {store} and the WAL archive is in {archive_store}, but recovery reads only one "
        f"store. Create a new Restore from a Backup in {archive_store}, or {alternative}."
    )
    return Verdict.stalled("ArchiveElsewhere", message)


def check_in_place(cluster: str, *, replica_of: str | None, has_store: bool, skip_safety: bool) -> Verdict | None:
    """Return why an existing cluster cannot be restored in place, or None if it can."""
    if replica_of is not None:
        message = (
            f"DatabaseCluster {cluster} is a replica cluster and gets its data from {replica_of}: "
            "restore the source, or promote this cluster first."
        )
        return Verdict.stalled("ReplicaCluster", message)
    if skip_safety or has_store:
        return None
    message = (
        f"DatabaseCluster {cluster} has no backup store, and its data is replaced only after a safety backup: set "
        "its spec.backup.stores, or restore into a new cluster."
    )
    return Verdict.stalled("NoStore", message)


def read_only_replica(cluster: str) -> Verdict:
    return Verdict.stalled("ReplicaCluster", f"{cluster} is a read-only replica cluster. Use its source.")


def used_by_import(cluster: str, held: Verdict) -> Verdict:
    message = f"An Import uses {cluster}, and its two sides would diverge. Finish or delete the Import first."
    return Verdict.stalled(held.reason, message)


def check_versions(cluster: str, backup_version: str | None, cluster_version: str | None) -> Verdict | None:
    """Return why a physical backup cannot replace the cluster's data, if its major version differs."""
    if not backup_version or not cluster_version or backup_version == cluster_version:
        return None
    message = (
        f"The physical backup is from PostgreSQL {backup_version}, but DatabaseCluster {cluster} runs "
        f"{cluster_version}. Nothing was changed. Restore it into a new cluster, which gets the backup's version."
    )
    return Verdict.stalled("VersionUnsupported", message)


def major(version: str | None) -> str | None:
    """Return the major version: `17` for `17.11 (Debian 17.11-1)`."""
    match = re.match(r"\d+", version or "")
    return match[0] if match else None


def lacks_backup(restore: Manifest) -> bool:
    """Return whether a Restore waits for a missing Backup, and so gives way to a later one."""
    is_pending = status_of(restore).get("phase") == Phase.PENDING
    return is_pending and condition_of(restore, "Ready").get("reason") == "MissingBackup"
