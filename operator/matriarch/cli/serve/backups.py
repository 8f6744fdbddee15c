"""Read the store, and start the backups, restores and retention of `matriarch serve`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from matriarch.backup.postgresql.wal_archive.restorable import restorable
from matriarch.backup.survivors import checked_retention
from matriarch.cli.serve.database import Database, refuse_options
from matriarch.cli.serve.operations import Operation, Operations
from matriarch.cli.serve.settings import NO_KEY, Settings
from matriarch.cli.standalone.transfer import Transfer
from matriarch.common.cache import Cached
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.jobs.spec import BackupTask, RestoreTask
from matriarch.repository import catalog, expire, names
from matriarch.repository.inventory import StoredBackup, inspect_backups
from matriarch.repository.manifest import Manifest
from matriarch.repository.spec import Retention
from matriarch.repository.stores.factory import open_store

SCHEDULE = "serve"
"""The schedule's name in manifests. Retention deletes only backups that carry it."""
STORE_OUTAGE = 3.0  # seconds for which a request retries an unavailable store
STORE_MAX_AGE = 2.0  # seconds
INSPECTION_MAX_AGE = 600.0  # seconds, for archived WAL and the backups before the newest good one


@dataclass(frozen=True, slots=True)
class StoreContents:
    backups: tuple[StoredBackup, ...] = ()
    """Newest first."""
    problem: str | None = None
    readable: bool = True
    has_key: bool = False
    """Whether `serve` can decrypt. If so, a backup under another key does not count."""

    @property
    def manifests(self) -> list[Manifest]:
        return [backup.manifest for backup in self.backups]

    @property
    def good(self) -> list[Manifest]:
        return [backup.manifest for backup in self.backups if backup.is_good and (backup.opens or not self.has_key)]


class Backups:
    def __init__(self, settings: Settings, database: Database) -> None:
        self.contents = Cached(lambda: asyncio.to_thread(self._read_store), STORE_MAX_AGE, idle_factor=0)
        self.operations = Operations(self.contents.invalidate)
        self._settings = settings
        self._database = database
        self._stop = StopFlag()
        self.store = open_store(settings.store, self._stop, outage=STORE_OUTAGE)
        self._manifests: dict[str, Manifest] = {}
        self._inspected: dict[str, StoredBackup] = {}
        self._inspection_key: object = None
        self._wal_gap = ""

    async def close(self) -> None:
        self._stop.set()
        await self.operations.cancel()

    def start_backup(self, operation: Operation, options: Mapping[str, Any], *, scheduled: bool = False) -> Operation:
        """Raises Refused if the options do not apply, there is no key, or another operation is running."""
        policy = self._settings.backups
        if options.get("method") == "physical":
            message = "`matriarch serve` takes logical backups. Use `matriarch backup --method physical` instead."
            raise Refused(message, reason="Unsupported")
        common = BackupTask(
            compression=policy.compress,
            encryption=policy.encrypt,
            resource=operation.name,
            schedule=SCHEDULE if scheduled else None,
        )
        task = self._database.backup_task(common, options)
        if policy.lacks_key:
            raise Refused(NO_KEY, reason=Reason.KEY_MISSING)

        async def work() -> str:
            transfer = self._transfer(operation)
            opened = await self._database.backup(task, transfer)
            operation.manifest, body = opened.manifest, opened.body
            if scheduled:
                await self._apply_retention(transfer)
            return " ".join([f"Stored {body.file} ({size(body.stored_size)}).", *body.warnings])

        return self.operations.start(operation, work)

    def start_restore(self, operation: Operation, options: Mapping[str, Any], contents: StoreContents) -> Operation:
        """Raises Refused if the options do not apply, the backup is unknown, or another operation is running."""
        refuse_options(options, ("backupId", "target"))
        target = operation.target = options.get("target")
        if target is not None:
            self._database.check_copy(target)
        candidates = [names.BackupCandidate(each.name, each.body.resource) for each in contents.manifests]
        chosen = names.find(options["backupId"], candidates)
        manifest = operation.manifest = next(each for each in contents.manifests if each.name == chosen)
        task = RestoreTask(
            backup=manifest.body.name,
            mode="in-place" if target is None else "new",
            restore_id=f"serve-{names.new_id()}",
            keep_old=True,
            manifest_sha256=manifest.sha256,
            allow_unencrypted=not self._settings.backups.encrypt,
        )

        async def work() -> str:
            done = await self._database.restore(task, target, self._transfer(operation))
            restored = f"Restored {done.backup_name} to {', '.join(done.databases)}."
            kept = [f"The replaced database is kept as {name}." for name in done.kept]
            kept += [f"The replaced rows are kept in the schema {name}." for name in done.kept_schemas]
            return " ".join([restored, *kept, *operation.tracker.warnings])

        return self.operations.start(operation, work)

    def _transfer(self, operation: Operation) -> Transfer:
        store = open_store(self._settings.store, operation.stop)
        return Transfer(store, self._settings.backups.keys, operation.tracker, operation.stop)

    async def _apply_retention(self, transfer: Transfer) -> None:
        """Delete expired scheduled backups. A failure becomes an event, because the backup itself succeeded."""
        rules = Retention(days=self._settings.backups.retention_days, schedule=SCHEDULE)
        keys = transfer.keys if self._settings.backups.encrypt else ()  # with a key, unencrypted backups do not count
        subject = f"BackupSchedule/{SCHEDULE}"
        transfer.tracker.step("Applying retention")
        try:
            checked = await in_thread(
                lambda: checked_retention(transfer.store, rules, keys, transfer.tracker, transfer.stop)
            )
            done = await in_thread(lambda: expire.retain(transfer.store, keys, checked, None))
        except MatriarchError as error:
            self.operations.record(subject, "RetentionFailed", str(error), warning=True)
            return
        if done.frozen is not None:
            self.operations.record(subject, "RetentionOnHold", done.frozen, warning=True)
        elif done.deleted:
            self.operations.record(subject, "BackupsExpired", f"Deleted {len(done.deleted)} expired backups.")

    def _read_store(self) -> StoreContents:
        """List the store. A manifest never changes, so only new ones are downloaded."""
        known, listed = self._manifests, set[str]()

        def is_new(backup_id: str) -> bool:
            listed.add(backup_id)
            return backup_id not in known

        try:
            self.store.check()
            new = catalog.read_catalog(self.store, is_new)
            found = [*new.manifests, *(known[backup_id] for backup_id in listed & known.keys())]
            manifests = tuple(sorted(found, key=lambda each: (each.body.sequence, each.body.finished), reverse=True))
            self._manifests = {each.body.id: each for each in manifests}
            backups = self._inspect(catalog.Catalog(manifests, new.broken))
        except MatriarchError as error:
            return StoreContents(problem=str(error), readable=False)
        problems = [*(b.problem for b in backups[:1]), *(str(b.error) for b in new.broken), self._wal_gap]
        has_key = self._settings.backups.encrypt and any(key.opens for key in self._settings.backups.keys)
        return StoreContents(backups, next(filter(None, problems), None), has_key=has_key)

    def _inspect(self, known: catalog.Catalog) -> tuple[StoredBackup, ...]:
        """Inspect the backups down to the newest good one. Older findings are reused until a check is recorded."""
        keys = self._settings.backups.keys
        key = (time.monotonic() // INSPECTION_MAX_AGE, list(self.store.list(catalog.CHECKS)))
        earlier = self._inspected if key == self._inspection_key else {}
        found, ids = dict(earlier), [manifest.body.id for manifest in known.manifests]
        for backup in inspect_backups(self.store, known, keys):
            found[backup.id] = backup
            if backup.is_good and found.keys() >= set(ids):
                break
        backups = tuple(found[backup_id] for backup_id in ids)
        if found != earlier:
            archive = restorable(self.store, keys, backups=backups)
            self._wal_gap = archive.archive_problem if archive.open_gap is not None else ""
        self._inspected, self._inspection_key = found, key
        return backups
