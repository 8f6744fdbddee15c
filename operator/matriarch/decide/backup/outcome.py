"""Read how a Backup resource has turned out: its defect, and its progress for an operation that waits. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from matriarch.common.reasons import Reason
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import annotations_of, parse_time, status_of
from matriarch.decide.operations.states import WITHOUT_POD

UNRESTORABLE = "matriarch.dev/unrestorable"
"""On a Backup: why an attempt to restore it failed."""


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
    if (failure := annotations_of(backup).get(UNRESTORABLE)) is not None:
        return BackupDefect("Unrestorable", failure[:MAX_STATUS_TEXT])
    return None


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
