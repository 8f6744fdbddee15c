"""Decide which physical backups a run takes, and which ones retention must keep. Pure.

An incremental backup holds the pages that changed since its parent began. To keep the application's stop short, a run
therefore first takes a backup that may be full, and then catches up with the writes made meanwhile. Every backup after
the first fails if it cannot be incremental.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from typing import Any

from matriarch.decide.backup.chain import MAX_CHAIN_LENGTH, NEW_CHAIN_AFTER
from matriarch.decide.backup.outcome import BackupOutcome
from matriarch.decide.migration.facts import MigrationStep, Run
from matriarch.decide.objects import status_of

RECENT = timedelta(seconds=30)
MAX_EARLY_BACKUPS = 4
"""An application that writes as fast as a backup reads would otherwise never be stopped."""


def needs_catch_up(latest: BackupOutcome, taken: int, now: datetime) -> bool:
    """Return whether to take another backup before the application stops."""
    if taken >= MAX_EARLY_BACKUPS:
        return False
    if taken == 1 and not latest.is_incremental:  # Nothing shows yet that this server can take an incremental backup.
        return True
    return latest.started_at is None or now - latest.started_at > RECENT


def must_be_incremental(run: Run) -> bool:
    return run.early_backups is not None and run.step is not MigrationStep.BASE_BACKUP


def max_increments(run: Run) -> int:
    return MAX_CHAIN_LENGTH if must_be_incremental(run) else NEW_CHAIN_AFTER


def rollback_backups(migrations: Iterable[Mapping[str, Any]], backups: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the physical backups that Migrations name in `status.backup`. Retention keeps each with its chain.

    A backup is identified by its ID or, if its resource was deleted, by that name, which its manifest records.
    """
    ids = {backup["metadata"]["name"]: status_of(backup).get("id") for backup in backups}
    physical = [obj for obj in migrations if (obj["spec"].get("backup") or {}).get("method") == "physical"]
    names = [status_of(migration).get("backup") for migration in physical]
    return tuple(ids.get(name) or name for name in names if name)
