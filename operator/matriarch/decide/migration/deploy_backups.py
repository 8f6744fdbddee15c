"""Link a backup to the deploy that it preceded. Pure.

A Backup resource has the link in an annotation. Outside Kubernetes it is in the manifest's `schedule`, because earlier
releases refuse a manifest with an unknown field. That part of a manifest is not encrypted, so it has only the version
of the first pending migration: the rest of a name often reveals a table or a column.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime

from matriarch.decide.objects import Manifest, annotations_of

BEFORE_DEPLOY = "matriarch.dev/before-deploy"
"""The annotation on the Backup to which a deploy can be rolled back. It describes what was pending."""

_SCHEDULE = re.compile(r"before-deploy/(?P<count>\d+)/(?P<version>.*)")
_VERSION = re.compile(r"[A-Za-z]?\d+(?:[._-]\d+)*")


@dataclass(frozen=True, slots=True)
class PendingDeploy:
    """What was pending when a backup was taken. Nothing is known about the migrations of the user's own tool."""

    first: str = ""
    count: int = 0

    @classmethod
    def of(cls, pending: Sequence[str]) -> PendingDeploy:
        """Return it as a manifest may record it."""
        return cls(_version(pending[0]), len(pending)) if pending else cls()

    @classmethod
    def from_schedule(cls, schedule: str | None) -> PendingDeploy | None:
        match = _SCHEDULE.fullmatch(schedule or "")
        return cls(match["version"], int(match["count"])) if match else None

    def to_schedule(self) -> str:
        return f"before-deploy/{self.count}/{self.first}"

    def describe(self) -> str:
        if not self.first:
            return "migrations"
        return f"{self.first} and {self.count - 1} more" if self.count > 1 else self.first


@dataclass(frozen=True, slots=True)
class DeployBackup:
    name: str
    finished_at: datetime
    pending: PendingDeploy


def deploy_after_resource(backup: Manifest) -> str | None:
    """Return what was deployed after a Backup, or None if no deploy asked for it."""
    return annotations_of(backup).get(BEFORE_DEPLOY)


def deploy_after_manifest(schedule: str | None) -> str | None:
    """Return the same for a stored backup with this `schedule`."""
    pending = PendingDeploy.from_schedule(schedule)
    return pending.describe() if pending is not None else None


def preceding_backups(applied: Sequence[tuple[str, datetime]], backups: Sequence[DeployBackup]) -> dict[str, str]:
    """Return the name of the backup before each applied migration. `applied` is in the order of its times.

    A migration that was deployed without a backup has no entry, although older backups exist.
    """
    links: dict[str, str] = {}
    # A deploy that was repeated has several backups. The later one replaces the earlier for what it still had to apply.
    for backup in sorted(backups, key=lambda backup: backup.finished_at):
        later = [name for name, applied_at in applied if applied_at >= backup.finished_at]
        if later and _version(later[0]) == backup.pending.first:
            links |= dict.fromkeys(later[: backup.pending.count], backup.name)
    return links


def _version(migration: str) -> str:
    match = _VERSION.match(migration)
    return match[0] if match else ""
