"""What a user asks a restore to do."""

from __future__ import annotations

import tempfile
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.jobs.spec import RestoreTask


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    url: str = field(repr=False)
    """The destination."""
    task: RestoreTask
    """How to load the data. Its `backup` is `latest`, or any form of a backup's name."""
    target: Target = LATEST
    replays: bool = False
    """Whether the WAL archive was asked for, as any target does."""
    is_project: bool = False
    """Whether `url` is the application's own, from the settings."""
    is_preview: bool = False
    scratch: Path = field(default_factory=lambda: Path(tempfile.gettempdir()).absolute())
    timeout: float | None = None

    @property
    def is_latest(self) -> bool:
        """Whether it names no backup and no target, and so must reach the time that `status` states."""
        return self.task.backup == "latest" and self.target.kind == "latest"

    @property
    def is_in_place(self) -> bool:
        return self.task.mode == "in-place"

    @property
    def time(self) -> datetime | None:
        return datetime.fromisoformat(self.target.value) if self.target.kind == "time" else None
