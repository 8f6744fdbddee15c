"""Resolve `--backup` and REST's `backupId` to a Backup resource. It is apart from `names`, which every Job loads."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.choice import BackupChoice, SourceCluster, choose_for_target, choose_latest
from matriarch.decide.backup.record import BackupRecord
from matriarch.decide.restore.pitr import Target
from matriarch.repository.names import BackupCandidate, find, parse


def find_resource(
    selector: str, backups: Sequence[BackupRecord], target: Target | None, cluster: SourceCluster
) -> BackupChoice:
    """Return the Backup resource that `selector` names, and the recovery target for it. Raises Refused.

    A resource's name matches in any phase, because a Restore waits for it. The other forms match only complete Backups.
    """
    if named := next((backup for backup in backups if backup.name == selector), None):
        return BackupChoice(named, target)
    if selector == "latest":
        return choose_latest(backups, cluster) if target is None else choose_for_target(backups, target, cluster)
    by_file = {file: backup for backup in backups if backup.is_complete and (file := parse(backup.file))}
    if not by_file:
        raise Refused(
            f"There is no Backup {selector}, and no complete Backup that the name could refer to.",
            reason=Reason.BACKUP_NOT_FOUND,
        )
    candidates = [BackupCandidate(file, backup.name) for file, backup in by_file.items()]
    return BackupChoice(by_file[find(selector, candidates)], target)
