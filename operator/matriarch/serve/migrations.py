"""Report the state of a project's migrations, for `matriarch serve` and `matriarch status`."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

from matriarch.decide.migration.deploy_backups import DeployBackup, PendingDeploy, preceding_backups
from matriarch.local.configuration import Settings
from matriarch.local.health.facts import StoreFacts
from matriarch.migrations.database import open_database
from matriarch.migrations.drivers.base import read_lock_holder
from matriarch.migrations.plan import Plan, read_plan
from matriarch.migrations.source import read_migrations
from matriarch.repository.names import parse_timestamp
from matriarch.serve.responses import backup_name
from matriarch.web import models
from matriarch.web.responses import timestamp

MAX_HISTORY = 50  # migrations, as in a Migration's status


async def read_state(settings: Settings) -> list[models.Migration]:
    """Return one entry, or none if the project has no migrations. Raises MatriarchError."""
    if settings.migrations is None:
        return [_unknown(settings.other_tool)] if settings.other_tool else []
    source = await asyncio.to_thread(read_migrations, settings.migrations, settings.tool, environment=os.environ)
    async with open_database(settings.url) as database:
        plan = await read_plan(database, source)
        lock_holder = await read_lock_holder(database)
    return [_compared(str(settings.migrations), plan, lock_holder)]


def with_backups(migration: models.Migration, stores: Sequence[StoreFacts]) -> models.Migration:
    """Add the backup that preceded each deploy, and cut the history to its limit."""
    backups = [backup for store in stores for backup in _deploy_backups(store)]
    oldest_first = reversed(migration["history"])
    applied = [(entry["name"], datetime.fromisoformat(at)) for entry in oldest_first if (at := entry["deployed"])]
    links = preceding_backups(applied, backups)
    newest = migration["history"][:MAX_HISTORY]
    history: list[models.DeployedMigration] = [{**entry, "backup": links.get(entry["name"])} for entry in newest]
    return {**migration, "history": history, "backup": history[0]["backup"] if history else None}


def _deploy_backups(store: StoreFacts) -> Iterator[DeployBackup]:
    for manifest in store.contents.manifests:
        if pending := PendingDeploy.from_schedule(manifest.body.schedule):
            yield DeployBackup(backup_name(manifest), parse_timestamp(manifest.body.finished), pending)


def _unknown(tool: str) -> models.Migration:
    return {
        "name": tool,
        "upToDate": False,
        "state": "Unknown",
        "reason": "HistoryUnknown",
        "message": f"This project uses {tool}. Only that tool can tell which migrations are pending.",
        "checked": None,
        "backup": None,
        "appliedCount": None,
        "pendingCount": None,
        "latest": None,
        "pending": [],
        "failed": [],
        "changed": [],
        "missing": [],
        "outOfOrder": [],
        "invalidIndexes": [],
        "findings": [],
        "history": [],
        "run": None,
    }


def _compared(name: str, plan: Plan, lock_holder: str | None) -> models.Migration:
    applied = plan.names("Applied")
    blocking = next((state for state in ("Failed", "Changed", "Missing") if plan.names(state)), None)
    reason = "UpToDate" if plan.up_to_date else f"Migration{blocking or 'Pending'}"
    outdated_state = "Failed" if blocking else "Pending"
    message = f"{len(applied)} of {len(plan.migrations)} migrations are applied."
    if lock_holder is not None:
        message += f" {lock_holder}"
    elif not plan.up_to_date:
        message += " See `matriarch migrate status`."
    return {
        "name": name,
        "upToDate": plan.up_to_date,
        "state": "Ready" if plan.up_to_date else outdated_state,
        "reason": reason,
        "message": message,
        "checked": timestamp(datetime.now(UTC)),
        "backup": None,
        "appliedCount": len(applied),
        "pendingCount": len(plan.pending),
        "latest": applied[-1] if applied else None,
        "pending": list(plan.pending),
        "failed": list(plan.names("Failed")),
        "changed": list(plan.names("Changed")),
        "missing": list(plan.names("Missing")),
        "outOfOrder": [each.name for each in plan.migrations if each.out_of_order],
        "invalidIndexes": list(plan.invalid_indexes),
        "findings": [
            {"migration": finding.migration, "kind": finding.kind, "message": f"Line {finding.line}: {finding.message}"}
            for finding in plan.findings
        ],
        "history": _history(plan),
        "run": None,
    }


def _history(plan: Plan) -> list[models.DeployedMigration]:
    """Return the newest first. The times keep their fractions, since a deploy follows its backup within a second."""
    history: list[models.DeployedMigration] = [
        {"name": each.name, "deployed": _utc_time(each.applied_at), "backup": None}
        for each in plan.migrations
        if each.applied_at is not None
    ]
    history.sort(key=lambda entry: entry["deployed"] or "")
    return history[::-1]


def _utc_time(text: str) -> models.Time | None:
    """In SQLite, another program may have stored any text. CURRENT_TIMESTAMP is in UTC, and has no zone."""
    try:
        time = datetime.fromisoformat(text)
        time = time.astimezone(UTC) if time.tzinfo else time
    except (ValueError, OverflowError):
        return None
    return models.Time(f"{time.replace(tzinfo=None).isoformat(timespec='milliseconds')}Z")
