"""Describe what the database of `matriarch serve` can be restored to, and its drills, restores and copies."""

from __future__ import annotations

import contextlib
import heapq
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime

from matriarch.common.cache import Cached
from matriarch.common.cancellation import in_thread
from matriarch.common.errors import MatriarchError
from matriarch.local.configuration import BackupPolicy, Settings
from matriarch.local.health.store_reader import StoreContents, StoreReader
from matriarch.repository.manifest import Manifest
from matriarch.serve import responses
from matriarch.serve.backups import SCHEDULE, Backups
from matriarch.serve.database import Database
from matriarch.serve.operations import Operation
from matriarch.serve.stores import ServedStores
from matriarch.web import models
from matriarch.web.responses import timestamp, window

WINDOWS_MAX_AGE = 10.0  # seconds; each reading lists the whole archive, so only an open page causes one
WINDOWS_WAIT = 3.0  # seconds, after which a response has the previous reading
MAX_TABLES = 200


class RecoveryReader:
    def __init__(self, name: str, settings: Settings, database: Database, backups: Backups) -> None:
        self._name = name
        self._settings = settings
        self._database = database
        self._backups = backups
        self._windows = Cached(self._read_windows, WINDOWS_MAX_AGE)

    async def read(self) -> models.Recovery:
        """Raises Unavailable if no store responds."""
        contents = await self._backups.readable_contents()
        good = {store: _good_backups(found) for store, found in contents.items()}
        times = sorted(responses.finished(manifest) for manifests in good.values() for manifest in manifests)
        in_bucket = any(manifests and store.spec.local is None for store, manifests in good.items())
        operations = self._backups.operations
        restores = operations.of_kind("Restore")
        drills = operations.of_kind("Drill")
        return {
            "cluster": self._name,
            "namespace": responses.NAMESPACE,
            "isDeleted": False,
            "windows": await self._recent_windows() if times else [],
            "oldestBackupAt": times[0] if times else None,
            "newestBackupAt": times[-1] if times else None,
            "schedules": _schedules(self._settings.backups),
            "drills": [_drill(drill) for drill in drills if drill.completed],
            "isDrilling": any(drill.completed is None for drill in drills),
            # A bucket that does not respond has a problem of its own, and may well have backups.
            "onlyLocal": bool(times) and not in_bucket and len(contents) == len(self._backups.stores),
            "restoreCommand": _restore_command(self._settings),
            "restores": [responses.restore(self._name, operation) for operation in restores],
            "copies": await self._copies(restores),
        }

    async def _recent_windows(self) -> list[models.RecoveryWindow]:
        windows = await self._windows.latest(WINDOWS_WAIT)
        return await self._windows.get() if windows is None else windows

    async def _read_windows(self) -> list[models.RecoveryWindow]:
        """A store that fails has no windows. The health report explains why."""
        from matriarch.local.restore import windows

        with contextlib.suppress(MatriarchError):
            contents = await self._backups.readable_contents()
            usable = {store: found for store, found in contents.items() if not found.read_refusal}
            if not usable:
                return []
            sources = self._sources(list(usable))
            if self._database.engine == "sqlite":
                names = {manifest.body.name for found in usable.values() for manifest in _good_backups(found)}
                periods = await in_thread(lambda: windows.file_windows(sources, names))
            else:
                periods = await in_thread(lambda: windows.server_windows(sources))
            return [window(start, end) for start, end in periods]
        return []

    def _sources(self, stores: Sequence[StoreReader]) -> ServedStores:
        """A page must not wait for a store for as long as a restore does."""
        settings = replace(self._settings, stores=tuple(store.spec for store in stores))
        sources = ServedStores(settings, Operation("Listing", self._name))
        sources.open_folder = sources.open_briefly
        return sources

    async def _copies(self, restores: Sequence[Operation]) -> list[models.Copy]:
        """A name may have been used again, so only its newest restore counts."""
        newest = {each.target: each for each in reversed(restores) if each.target and each.state == "Complete"}
        copies = []
        for target, operation in newest.items():
            with contextlib.suppress(MatriarchError):  # The database is down, so its copy is too.
                if await self._database.has_copy(target):
                    copies.append(self._copy(target, operation))
        return copies

    def _copy(self, target: str, operation: Operation) -> models.Copy:
        copy = self._database.copy_named(target)
        counted = operation.tracker.table_rows
        largest = heapq.nlargest(MAX_TABLES, counted, key=counted.__getitem__)
        return {
            "restore": operation.name,
            "name": target,
            "database": copy.source,
            "tables": [{"name": name, "rows": counted[name]} for name in largest],
            "rows": sum(counted.values()),
            "connectCommand": copy.connect_command,
            "removeCommand": copy.remove_command,
        }


def _good_backups(contents: StoreContents) -> list[Manifest]:
    """Include the store's other generations, which a restore to an earlier time reads too."""
    return [*contents.good, *replace(contents, backups=contents.others).good]


def _restore_command(settings: Settings) -> str | None:
    return f"matriarch restore {settings.command_options.get('restore', '')}".rstrip() if settings.stores else None


def _schedules(policy: BackupPolicy) -> list[models.Schedule]:
    if policy.cron is None or (next_run := policy.next_run(datetime.now(UTC))) is None:
        return []
    return [
        {
            "name": SCHEDULE,
            "cron": policy.cron,
            "timeZone": "UTC",
            "suspended": policy.lacks_key,
            "nextRun": timestamp(next_run),
        }
    ]


def _drill(operation: Operation) -> models.Drill:
    assert operation.completed is not None
    result = operation.drilled
    return {
        "schedule": SCHEDULE,
        "backupId": result.backup_id if result else None,
        "result": "Passed" if result else "Failed",
        "message": operation.message,
        "completed": timestamp(operation.completed),
        "rtoSeconds": result.recovery if result else None,
        "rpoSeconds": None,
    }
