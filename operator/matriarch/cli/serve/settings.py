"""The settings of `matriarch serve`, from its options and the BACKUP_* variables."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from cronsim import CronSim, CronSimError

from matriarch.cli.settings import variables
from matriarch.cli.settings.backup import parse_cron
from matriarch.cli.settings.project import Project
from matriarch.cli.settings.store_url import parse_store
from matriarch.cli.settings.stores import read_keys
from matriarch.cli.standalone.context import create_directory
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.migrations.source import Tool
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import StoreSpec

NO_KEY = (
    "Backups are encrypted, and no key was given. Restart with --key-file, with BACKUP_ENCRYPTION_KEY set to a key or "
    "to passphrase:TEXT, or with --unencrypted."
)
_PRISMA_MIGRATIONS = Path("prisma/migrations")


@dataclass(frozen=True, slots=True)
class BackupPolicy:
    cron: str | None
    """In UTC. None means that there is no schedule."""
    retention_days: int = 30
    compress: bool = True
    encrypt: bool = True
    keys: tuple[Kek, ...] = field(default=(), repr=False)

    @property
    def lacks_key(self) -> bool:
        return self.encrypt and not self.keys

    def next_run(self, now: datetime) -> datetime | None:
        return next(CronSim(self.cron, now), None) if self.cron is not None else None

    def last_run(self, now: datetime) -> datetime | None:
        return next(CronSim(self.cron, now, reverse=True), None) if self.cron is not None else None


@dataclass(frozen=True, slots=True)
class Settings:
    url: str = field(repr=False)
    store: StoreSpec
    backups: BackupPolicy
    migrations: Path | None = None
    tool: Tool = "prisma"
    allow_restore: bool = False
    allow_cancel: bool = False


def backup_policy(environment: Mapping[str, str], key_files: list[Path], *, unencrypted: bool) -> BackupPolicy:
    """Read the variables as `import-settings` does, with the same defaults. Raises Refused."""
    given = variables.Settings(environment)
    schedule = given.text("BACKUP_SCHEDULE", "0 2 * * *").strip("\"'")
    policy = BackupPolicy(
        cron=None if schedule.lower() == "off" else parse_cron(schedule),
        retention_days=given.number("BACKUP_RETENTION_DAYS", 30, 1, 36_500, "days"),
        compress=given.is_on("BACKUP_COMPRESSION"),
        encrypt=given.is_on("BACKUP_ENCRYPTION") and not unencrypted,
        keys=read_keys(Project.find().beside_flags(), key_files),
    )
    try:
        policy.next_run(datetime.now(UTC))
    except CronSimError as error:
        raise variables.bad_value(f"BACKUP_SCHEDULE is invalid ({error}). Use five fields, as in 0 2 * * *.") from None
    return policy


def prepare_store(text: str, endpoint: str | None) -> StoreSpec:
    """Parse `--store`, and create it if it is a missing directory."""
    spec = parse_store(text, endpoint)
    create_directory(spec)
    return spec


def migrations_directory(given: Path | None) -> Path | None:
    if given is None:
        return _PRISMA_MIGRATIONS if _PRISMA_MIGRATIONS.is_dir() else None
    if not given.is_dir():
        raise Refused(f"{given} is not a directory. Check --migrations.", reason=Reason.BAD_SPEC)
    return given
