"""A Backup resource as a typed record, for the controller, the command and the REST API. Pure.

A good backup is complete and has no known defect. Only a good backup counts as healthy, or as a way back from a change.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Literal

from matriarch.common.reasons import Reason
from matriarch.decide.backup.outcome import UNRESTORABLE, BackupDefect, backup_defect
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import Manifest, annotations_of, labels_of, parse_time, status_of
from matriarch.decide.sqlite.backup import is_sqlite_backup

SCHEDULE_LABEL = "matriarch.dev/schedule"
_NEVER = datetime.min.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupRecord:
    """What decisions read of a Backup. A text is empty until the status has it."""

    name: str
    cluster: str = ""
    schedule: str = ""
    is_physical: bool = False
    phase: str = Phase.PENDING
    defect: BackupDefect | None = None
    failure_mark: str | None = None
    """Why an attempt to restore it failed."""
    id: str = ""
    parent_id: str | None = None
    """The backup that an incremental one depends on."""
    file: str = ""
    """The backup's name in the store."""
    store: str = ""
    """The store's name. Of a Backup with members, only the parts record it."""
    folder: str | None = None
    starts_chain: bool = False
    """Whether a SQLite cluster's changed pages follow it in the same store."""
    started_at: datetime | None = None
    finished_at: datetime | None = None
    """Truncated to whole seconds."""
    lsn: str = ""
    system_identifier: str = ""
    resource: Manifest = field(default_factory=dict, compare=False, repr=False)

    @classmethod
    def parse(cls, resource: Manifest) -> BackupRecord:
        spec = resource.get("spec") or {}
        status = status_of(resource)
        return cls(
            name=resource["metadata"]["name"],
            cluster=spec.get("cluster", ""),
            schedule=labels_of(resource).get(SCHEDULE_LABEL, ""),
            # A cluster with members has no other method, so its Backups may leave it out.
            is_physical=spec.get("method") == "physical" or "members" in status,
            phase=status.get("phase") or Phase.PENDING,
            defect=backup_defect(resource),
            failure_mark=annotations_of(resource).get(UNRESTORABLE),
            id=status.get("id") or "",
            parent_id=(status.get("physical") or {}).get("parent"),
            file=status.get("backupName") or "",
            store=(status.get("store") or {}).get("name", ""),
            folder=status.get("folder"),
            starts_chain=bool(status.get("startsChain")),
            started_at=parse_time(status.get("startedAt")),
            finished_at=parse_time(status.get("finishedAt")),
            lsn=status.get("lsn") or "",
            system_identifier=status.get("systemIdentifier") or "",
            resource=resource,
        )

    @property
    def status(self) -> Manifest:
        """For the fields that only one decision reads."""
        return status_of(self.resource)

    @property
    def method(self) -> Literal["logical", "physical"]:
        return "physical" if self.is_physical else "logical"

    @property
    def is_sqlite(self) -> bool:
        return is_sqlite_backup(self.file)

    @property
    def in_bucket(self) -> bool:
        if "clusterSpec" not in self.status:  # Only a Backup with members has it.
            return "local" not in self.status.get("store", {})
        stores = json.loads(self.status["clusterSpec"]).get("backup", {}).get("stores", ())
        requested = self.resource["spec"].get("store")
        return "local" not in next((store for store in stores if requested in (None, store["name"])), {})

    @property
    def is_complete(self) -> bool:
        return self.phase == Phase.COMPLETE

    @property
    def is_good(self) -> bool:
        return self.is_complete and self.defect is None

    @property
    def is_unrestorable(self) -> bool:
        return self.failure_mark is not None

    @property
    def can_attempt_restore(self) -> bool:
        """Whether it is good apart from a failed restore, whose cause may have been corrected since."""
        return self.is_complete and (self.defect is None or self.defect.reason != Reason.SUSPECT)


def parse_backups(resources: Iterable[Manifest]) -> list[BackupRecord]:
    return [BackupRecord.parse(resource) for resource in resources]


def finish_order(backup: BackupRecord) -> tuple[datetime, str, str]:
    """Return the key that sorts the newest Backup last. Within a second the file decides, which has the start time."""
    return backup.finished_at or _NEVER, backup.file, backup.name


def newest_backup(backups: Iterable[BackupRecord]) -> BackupRecord | None:
    return max(backups, key=finish_order, default=None)


def backup_chain(backup: BackupRecord, backups: Sequence[BackupRecord]) -> list[BackupRecord]:
    """Return a backup and those among `backups` that it depends on, newest first."""
    by_id = {other.id: other for other in backups}
    chain = [backup]
    while (parent := chain[-1].parent_id) in by_id:
        chain.append(by_id.pop(parent))
    return chain


def needs_full_backup(backups: Sequence[BackupRecord], store: str) -> bool:
    """Return whether the next incremental backup in this store would depend on an unrestorable one."""
    physical = [b for b in backups if b.is_physical and b.can_attempt_restore and b.store == store]
    newest = newest_backup(physical)
    return newest is not None and any(backup.is_unrestorable for backup in backup_chain(newest, physical))


def verified_backup_ids(
    backups: Iterable[BackupRecord], restores: Iterable[Manifest], schedules: Iterable[Manifest]
) -> frozenset[str]:
    """Return the IDs of backups that a completed Restore or a passed drill has verified."""
    restored_files = {status_of(restore).get("backupName") for restore in restores if _restored_everything(restore)}
    verified = {backup.id for backup in backups if backup.id and backup.file in restored_files}
    for schedule in schedules:
        for drill in status_of(schedule).get("drills") or ():
            if drill.get("result") == "Passed" and drill.get("backupId"):
                verified.add(drill["backupId"])
    return frozenset(verified)


def _restored_everything(restore: Manifest) -> bool:
    is_partial = any(key in restore.get("spec", {}) for key in ("tables", "undo", "database"))
    return not is_partial and status_of(restore).get("phase") == Phase.COMPLETE
