"""A database outside Kubernetes, with its stores and its backup policy."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from cronsim import CronSim

from matriarch.local.health.key_watch import KeyWatch
from matriarch.local.health.settings_watch import SettingsWatch
from matriarch.local.notification import Notifier
from matriarch.local.ownership.backups import Subject, subject_of
from matriarch.migrations.source import Tool
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import Retention, StoreSpec
from matriarch.settings import variables
from matriarch.settings.backup import (
    read_retention,
)

NO_KEY = (
    "Backups are encrypted, and no key was given. Restart with --key-file, with BACKUP_ENCRYPTION_KEY set to a key or "
    "to passphrase:TEXT, or with --unencrypted."
)


@dataclass(frozen=True, slots=True)
class BackupPolicy:
    cron: str | None
    """In UTC. None means that there is no schedule."""
    retention: Retention = field(default_factory=lambda: read_retention(variables.Settings({})))
    compress: bool = True
    encrypt: bool = True
    keys: tuple[Kek, ...] = field(default=(), repr=False)
    continuous: bool = False
    sync_interval: float = 30.0
    """The seconds between two rounds of the continuous backup."""

    @property
    def retention_days(self) -> int:
        assert self.retention.days is not None
        return self.retention.days

    @property
    def lacks_key(self) -> bool:
        return self.encrypt and not self.keys

    @property
    def archive_keys(self) -> tuple[Kek, ...]:
        """With a key, unencrypted WAL would count as forged."""
        return self.keys if self.encrypt else ()

    def next_run(self, now: datetime) -> datetime | None:
        return next(CronSim(self.cron, now), None) if self.cron is not None else None

    def last_run(self, now: datetime) -> datetime | None:
        return next(CronSim(self.cron, now, reverse=True), None) if self.cron is not None else None


@dataclass(frozen=True, slots=True)
class Settings:
    url: str = field(repr=False)
    stores: tuple[StoreSpec, ...]
    backups: BackupPolicy
    migrations: Path | None = None
    tool: Tool = "prisma"
    other_tool: str | None = None  # the project's migration tool, if its history cannot be read
    allow_restore: bool = False
    allow_cancel: bool = False
    databases: tuple[str, ...] = ()  # empty: those that the URL selects
    is_project: bool = False  # The URL is the application's own, from the settings.
    command_options: Mapping[str, str] = field(default_factory=dict, compare=False)
    """By command, the options with which it reaches this database and its stores. A project needs none."""
    notifier: Notifier | None = None
    key_watch: KeyWatch | None = field(default=None, compare=False)
    settings_watch: SettingsWatch | None = field(default=None, compare=False)
    unused: tuple[str, ...] = ()  # one sentence for each setting that has no effect

    @property
    def subject(self) -> Subject:
        return subject_of(self.url, self.databases)
