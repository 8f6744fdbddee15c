"""Resolve `--backup latest` to a Backup from which recovery can reach the target."""

from __future__ import annotations

from matriarch.cli.kubernetes import cluster as kubernetes
from matriarch.cli.kubernetes.backups import parent_or_self
from matriarch.cli.terminal import note
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.outcome import can_attempt_restore
from matriarch.decide.restore.backup_resource_choice import choose_for_target
from matriarch.decide.restore.pitr import Target
from matriarch.decide.sqlite.backup import is_sqlite_backup
from matriarch.kube.client import Kube, Object
from matriarch.repository.records import Record, physical_backup, status

_IN_THE_STORE = (
    "The store may have physical backups whose Backup resources are gone: a Restore with source.store finds them "
    "(docs/backup/restore.md)."
)


def latest_for_target(cluster: str, namespace: str | None, target: Target, *, in_place: bool = False) -> str:
    """Return the value to use for `--backup`. Exits with an error if no Backup can reach the target."""

    async def work(kube: Kube, here: str) -> str:
        source = await parent_or_self(kube, here, cluster) if in_place else cluster
        backups = [b for b in await kube.list("Backup", here) if b["spec"].get("cluster") == source]
        if any(is_sqlite_backup(status(b).get("backupName")) for b in backups):
            return "latest"  # The shipped changes are restored, and the Backup only identifies the cluster.
        name = _choose(cluster, backups, status(await kube.get("DatabaseCluster", here, cluster) or {}), target)
        note(f"recovery starts from Backup {name}")
        return name

    return kubernetes.call(work, namespace)


def _choose(cluster: str, backups: list[Object], cluster_status: Record, target: Target) -> str:
    physical = [
        physical_backup(backup, cluster_status)
        for backup in backups
        if (backup["spec"].get("method") == "physical" or "members" in status(backup)) and can_attempt_restore(backup)
    ]
    if not physical:
        raise Refused(
            f"{cluster} has no good physical Backup, and point-in-time recovery needs one from before the target. "
            f"{_IN_THE_STORE} Otherwise, choose a logical backup from before the target with `matriarch backups "
            f"{cluster}`, and restore it by name without a target.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    if (chosen := choose_for_target(physical, target)) is None:
        first = min(physical, key=lambda b: b.finished)
        raise Refused(
            f"No physical Backup of {cluster} ended before {target.value}. The oldest, {first.name}, ended at "
            f"{first.finished:%Y-%m-%dT%H:%M:%SZ}. {_IN_THE_STORE}",
            reason=Reason.TARGET_TOO_EARLY,
        )
    return chosen.name
