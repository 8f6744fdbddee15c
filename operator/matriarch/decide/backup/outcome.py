"""Define a good backup: one that is complete and has no known defect. Pure.

Only a good backup counts as healthy, or as a way back from a change. The functions take a Backup resource.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, TypeVar

from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.decide.backup.failed_checks import is_machine_fault, shows_damaged_data
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import parse_time, status_of
from matriarch.decide.operations.states import WITHOUT_POD

B = TypeVar("B", bound=Mapping[str, Any])

UNRESTORABLE = "matriarch.dev/unrestorable"
"""On a Backup: why an attempt to restore it failed."""

_FAULTS = (
    Reason.MANIFEST_CORRUPT,
    Reason.OBJECT_CORRUPT,
    Reason.OBJECT_MISSING,
    Reason.BACKUP_NOT_FOUND,
)


@dataclass(frozen=True, slots=True)
class BackupDefect:
    """Why a complete backup cannot be relied on."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupOutcome:
    """How far a Backup has come, for an operation that waits for it."""

    name: str = ""
    phase: Phase | None = None  # None if the resource does not exist
    reason: str = ""
    message: str = ""
    defect: BackupDefect | None = None
    waiting: str = ""  # why it is not running; empty while it runs
    progress_at: datetime | None = None
    progress_step: str = ""
    databases: int = 1
    started_at: datetime | None = None
    is_physical: bool = False
    is_incremental: bool = False


def backup_defect(backup: Mapping[str, Any]) -> BackupDefect | None:
    status = status_of(backup)
    if (status.get("physical") or {}).get("pages") == "suspect":
        return BackupDefect(Reason.SUSPECT, "Some of its pages failed their checksum.")
    if is_unrestorable(backup):
        return BackupDefect("Unrestorable", backup["metadata"]["annotations"][UNRESTORABLE][:MAX_STATUS_TEXT])
    return None


def is_unrestorable(backup: Mapping[str, Any]) -> bool:
    return UNRESTORABLE in ((backup.get("metadata") or {}).get("annotations") or {})


def blames_backup(reason: str, message: str) -> bool:
    """Return whether a restore failed because of the backup, and not because of the machine that tried it."""
    return (reason in _FAULTS and not is_machine_fault(message)) or shows_damaged_data(reason, message)


def can_attempt_restore(backup: Mapping[str, Any]) -> bool:
    """Return whether a backup is good apart from a failed restore, whose cause may have been corrected since."""
    # The failure is recorded in an annotation, so leaving out the metadata ignores it.
    return is_good_backup({"status": backup.get("status")})


def backup_chain(backup: B, backups: Sequence[B]) -> list[B]:
    """Return a backup and those among `backups` that it depends on, newest first."""
    by_id = {status_of(b).get("id") or "": b for b in backups}
    chain = [backup]
    while (parent := _parent_id(chain[-1])) in by_id:
        chain.append(by_id.pop(parent))
    return chain


def _parent_id(backup: Mapping[str, Any]) -> str | None:
    physical = (backup.get("status") or {}).get("physical") or {}
    return physical.get("parent")


def needs_full_backup(backups: Sequence[Mapping[str, Any]], store: str) -> bool:
    """Return whether the next incremental backup in this store would depend on an unrestorable one."""
    physical = [
        b
        for b in backups
        if can_attempt_restore(b)
        and b["status"].get("physical")
        and (b["status"].get("store") or {}).get("name") == store
    ]
    newest = max(physical, key=lambda b: b["status"].get("finishedAt") or "", default=None)
    return newest is not None and any(map(is_unrestorable, backup_chain(newest, physical)))


def is_good_backup(backup: Mapping[str, Any]) -> bool:
    return status_of(backup).get("phase") == Phase.COMPLETE and backup_defect(backup) is None


def backup_outcome(name: str, backup: Mapping[str, Any] | None) -> BackupOutcome:
    if backup is None:
        return BackupOutcome(name=name)
    status = status_of(backup)
    phase = Phase(status.get("phase") or Phase.PENDING)
    ready: Mapping[str, Any] = next((c for c in status.get("conditions") or () if c.get("type") == "Ready"), {})
    latest = status.get("error") or ready
    is_idle = phase is Phase.PENDING or ready.get("reason") in WITHOUT_POD
    progress_at = (status.get("progress") or {}).get("updatedAt")
    return BackupOutcome(
        name=name,
        phase=phase,
        reason=latest.get("reason") or "",
        message=latest.get("message") or "",
        defect=backup_defect(backup),
        waiting=(ready.get("message") or "It has not started.") if is_idle else "",
        progress_at=datetime.fromisoformat(progress_at) if progress_at else None,
        progress_step=(status.get("progress") or {}).get("step") or "",
        databases=status.get("databases") or 1,
        started_at=parse_time(status.get("startedAt")),
        is_physical=(backup.get("spec") or {}).get("method") == "physical",
        is_incremental=(status.get("physical") or {}).get("type") == "incremental",
    )
