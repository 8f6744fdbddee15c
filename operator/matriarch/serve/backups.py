"""Start the backups, restores, drills and retention of `matriarch serve`."""

from __future__ import annotations

import asyncio
import heapq
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

from matriarch.common.cache import Cached
from matriarch.common.cancellation import StopFlag, in_thread
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.plural import counted
from matriarch.common.progress import ProgressTracker, size
from matriarch.common.reasons import Reason
from matriarch.decide.backup.choice import parse_target
from matriarch.decide.restore.pitr import Target
from matriarch.jobs.spec import BackupTask
from matriarch.local import backup, retention
from matriarch.local.configuration import NO_KEY, Settings
from matriarch.local.health.preconditions import check_next_backup
from matriarch.local.health.store_reader import StoreContents, StoreReader
from matriarch.local.notification import Assess, BackupReport
from matriarch.local.outcomes import record_failed_backup
from matriarch.local.ownership.backups import select_expirable
from matriarch.local.ownership.stale_database import require_current_database
from matriarch.local.transfer import Transfer
from matriarch.repository import names
from matriarch.repository.spec import Retention
from matriarch.repository.stored_backup import StoredBackup
from matriarch.serve.database import Database, refuse_options
from matriarch.serve.operations import Operation, Operations
from matriarch.serve.restore import Restore, run_drill
from matriarch.serve.stores import ServedStores
from matriarch.settings.project import Project
from matriarch.settings.stores import NO_STORE
from matriarch.web.errors import Unauthorized

SCHEDULE = "serve"
"""The schedule's name in manifests. Retention deletes only backups that carry it, or ANONYMOUS."""
ANONYMOUS = "serve-anonymous"
"""Takes the schedule's place in backups that were requested without a key, as any local user can."""
MAX_COPY_NAME = 63
STORE_TIMEOUT = 20.0  # seconds; one store that hangs must not make a restore from another time out
PRECONDITIONS_MAX_AGE = 30.0  # seconds; each run queries the catalogs, and tries a write to the store


class Backups:
    def __init__(self, settings: Settings, database: Database) -> None:
        self.operations = Operations(self._on_finished)
        self.assess: Assess | None = None  # for notifications
        self._settings = settings
        self._database = database
        self._stop = StopFlag()
        self._notifying = asyncio.Lock()
        self._notifications: set[asyncio.Task[bool]] = set()
        self.stores = [StoreReader(spec, settings, self._stop) for spec in settings.stores]
        self.preconditions = {
            store: Cached(partial(self._find_obstacles, store), PRECONDITIONS_MAX_AGE) for store in self.stores
        }

    async def close(self) -> None:
        self._stop.set()
        await self.operations.cancel()
        await asyncio.gather(*self._notifications)

    def invalidate(self) -> None:
        for store in self.stores:
            store.contents.invalidate()
            self.preconditions[store].invalidate()

    async def _find_obstacles(self, store: StoreReader) -> list[MatriarchError]:
        """Return the error that would stop the next backup to this store, if there is one."""
        policy = self._settings.backups
        task = self._database.backup_task(BackupTask(encryption=policy.encrypt), {})
        try:
            self._require_current_database()
            async with self._database.reading():
                await check_next_backup(store.spec, store.open_folder, self._settings.url, task, policy.keys)
        except MatriarchError as error:
            return [error]
        return []

    def _require_current_database(self) -> None:
        if self._settings.is_project:
            require_current_database(Project.find(), self._settings.url)

    async def readable_contents(self) -> dict[StoreReader, StoreContents]:
        """Return the contents of the stores that respond. Raises Unavailable if none does."""
        limit = STORE_TIMEOUT if len(self.stores) > 1 else None
        by_store = await asyncio.gather(*(store.contents_within(limit) for store in self.stores))
        if by_store and not any(contents.readable for contents in by_store):
            raise Unavailable(str(by_store[0].problem), reason="StoreUnavailable")
        return {store: contents for store, contents in zip(self.stores, by_store, strict=True) if contents.readable}

    async def stored(self) -> list[tuple[StoreReader, StoredBackup]]:
        """Return the backups of the stores that respond, newest first. Raises Unavailable if none does."""
        lists: list[list[tuple[StoreReader, StoredBackup]]] = []
        for store, contents in (await self.readable_contents()).items():
            lists.append([(store, stored) for stored in contents.backups])
            lists.append([(store, stored) for stored in contents.others])
            lists.append([(store, stored) for stored in contents.foreign])
        # A merge keeps each store's own order, which does not depend on a clock.
        return list(heapq.merge(*lists, key=lambda pair: pair[1].manifest.body.finished, reverse=True))

    def _on_finished(self, operation: Operation) -> None:
        self.invalidate()
        if operation.kind != "Backup":
            return
        report = BackupReport(
            database=self._database.address,
            name=operation.name,
            is_complete=operation.state == "Complete",
            is_emptied=operation.emptied is not None,
            has_new_omission=operation.omission is not None,
            backup_id=operation.manifest.body.file if operation.manifest else None,
            failed_stores=operation.pending_stores,
            messages=[operation.message],
        )
        self.notify(report)

    def notify(self, report: BackupReport) -> asyncio.Task[bool]:
        """Send the report in the background, if there is a URL for it. The task returns whether it was delivered."""
        task = asyncio.create_task(self._send(report))
        self._notifications.add(task)
        task.add_done_callback(self._notifications.discard)
        return task

    async def _send(self, report: BackupReport) -> bool:
        """A failure becomes an event, and does not affect the backup."""
        if (notifier := self._settings.notifier) is None:
            return False
        report.assess = None if self._stop.is_set() else self.assess
        try:
            async with self._notifying:  # A late failure after a success would leave a monitor in the failed state.
                await notifier.send(report)
        except Unavailable as error:
            self.operations.record(f"Backup/{report.name}", "NotificationFailed", str(error), warning=True)
            return False
        return True

    async def require_space_for_anonymous_backup(self) -> None:
        """Raises Unauthorized once such backups take more of a disk than is free, so that they cannot fill it."""
        # Expired ones do not count: without a schedule, only the next of these backups deletes them.
        kept_since = datetime.now(UTC) - timedelta(days=self._settings.backups.retention_days)
        for store in self.stores:
            if store.spec.local is None:
                continue
            contents = await store.contents_within(STORE_TIMEOUT)
            bodies = [manifest.body for manifest in contents.manifests if manifest.body.schedule == ANONYMOUS]
            used = sum(body.stored_size for body in bodies if names.parse_timestamp(body.finished) > kept_since)
            if used and used > (await asyncio.to_thread(shutil.disk_usage, store.spec.local.path)).free:
                raise Unauthorized(
                    f"Backups that were requested without a token take {size(used)} in {store.address}, which is more "
                    "than is still free there. Send the token of `serve --token-file`, or delete some of them.",
                    reason="TooManyAnonymousBackups",
                )

    def start_backup(self, operation: Operation, options: Mapping[str, Any], only: Sequence[str] = ()) -> Operation:
        """Back up to every store, or to those whose address is in `only`.

        Raises Refused if the options do not apply, there is no store or no key, or another operation is running.
        """
        if not self.stores:
            raise Refused(NO_STORE, reason="NoStore")
        policy = self._settings.backups
        if options.get("method") == "physical":
            message = "`matriarch serve` takes logical backups. Use `matriarch backup --method physical` instead."
            raise Refused(message, reason="Unsupported")
        common = BackupTask(
            compression=policy.compress,
            encryption=policy.encrypt,
            schedule=_schedule_of(operation),
        )
        task = self._database.backup_task(common, options)
        if policy.lacks_key:
            raise Refused(NO_KEY, reason=Reason.KEY_MISSING)
        chosen = [store for store in self.stores if not only or store.address in only]
        operation.pending_stores = [store.address for store in chosen]

        async def work() -> str:
            messages = []
            for number, store in enumerate(chosen, 1):
                name = operation.name if number == 1 else f"{operation.name}-{number}"
                try:
                    message = await self._back_up(operation, store, replace(task, resource=name))
                except MatriarchError as error:
                    message = str(error)
                messages.append(self.labelled(store, message))
            messages += filter(None, (operation.emptied, operation.omission))
            if operation.pending_stores:
                record_failed_backup(self._settings.url, operation.pending_stores, " ".join(messages))
                raise Unavailable(" ".join(messages))
            return " ".join(messages)

        return self.operations.start(operation, work)

    def labelled(self, store: StoreReader, message: str) -> str:
        return f"{store.address}: {message}" if len(self.stores) > 1 else message

    async def _back_up(self, operation: Operation, store: StoreReader, task: BackupTask) -> str:
        operation.tracker = ProgressTracker()
        operation.stop = StopFlag()  # A failed backup may have set the previous flag.
        sources = ServedStores(self._settings, operation)
        stored = await backup.back_up(sources, store.spec, backup.Request(url=self._settings.url, task=task))
        manifest = stored.opened.manifest
        operation.manifest = operation.manifest or manifest
        operation.pending_stores.remove(store.address)
        subject = self._settings.subject
        comparison = await in_thread(lambda: backup.compare_with_earlier(sources, store.spec, manifest, subject))
        operation.emptied = operation.emptied or comparison.emptied
        operation.omission = operation.omission or comparison.omission
        store.contents.invalidate()
        contents = await store.contents_within(STORE_TIMEOUT)
        transfer = sources.transfer(stored.store)
        policy = self._settings.backups
        if operation.is_scheduled:
            await self._apply_retention(store, transfer, replace(policy.retention, schedule=SCHEDULE))
        if task.schedule and any(other.body.schedule == ANONYMOUS for other in contents.manifests):
            rules = replace(policy.retention, weekly=None, monthly=None, yearly=None, schedule=ANONYMOUS)
            await self._apply_retention(store, transfer, rules)
        body = manifest.body
        messages = [f"Stored {body.file} ({size(body.stored_size)}).", *body.warnings]
        if operation.is_anonymous:
            days = counted(policy.retention_days, "day")
            messages.append(f"It was requested without a token, so it expires after {days}.")
        return " ".join(messages)

    async def start_restore(self, operation: Operation, options: Mapping[str, Any]) -> Operation:
        """Raises Refused if the options do not apply, the backup is unknown, or a requested operation is running."""
        refuse_options(options, ("backupId", "target", "recoveryTarget"))
        if not self.stores:
            raise Refused(NO_STORE, reason="NoStore")
        operation.target = options.get("target")
        operation.requested_backup = options["backupId"]
        if "recoveryTarget" in options:
            operation.recovery_target = self._parse_target(options["recoveryTarget"])
        if operation.target is None:
            self._require_current_database()
            url = self._settings.url
        else:
            url = await self._free_copy_url(operation.target)
        if not self._gives_way(operation):
            self.operations.require_idle()
        restore = Restore(self._settings, operation, url)
        try:
            await restore.check()
            if self._gives_way(operation):
                await self.operations.cancel()
            return self.operations.start(operation, restore.run)
        except BaseException:
            restore.abandon()
            raise

    def _parse_target(self, requested: Mapping[str, Any]) -> Target:
        target = parse_target(requested) if len(requested) == 1 else None
        if target is None:
            message = 'recoveryTarget must have one valid field, as in {"time": "2026-03-01T14:05:00Z"}.'
            raise Refused(message, reason="BadRequest")
        if self._database.engine == "sqlite" and target.kind not in ("time", "latest"):
            raise Refused("The recovery target of a SQLite database must be a time.", reason="UnsupportedByEngine")
        return target

    async def _free_copy_url(self, target: str) -> str:
        if len(target) > MAX_COPY_NAME:
            raise Refused(f"target must have at most {MAX_COPY_NAME} characters.", reason="BadRequest")
        copy = self._database.copy_named(target)
        if await self._database.has_copy(target):
            raise Refused(f"{copy.address} already exists: choose another target.", reason="TargetExists")
        return copy.url

    def _gives_way(self, restore: Operation) -> bool:
        """Return whether a scheduled backup or a drill is cancelled for it. A recovery script cannot know of them."""
        running = self.operations.running
        return restore.target is None and running is not None and (running.is_scheduled or running.kind == "Drill")

    def start_drill(self, operation: Operation) -> Operation:
        """Raises Refused if there is no store, or another operation is running."""
        if not self.stores:
            raise Refused(NO_STORE, reason="NoStore")
        return self.operations.start(operation, partial(run_drill, self._settings, operation))

    async def _apply_retention(self, store: StoreReader, transfer: Transfer, rules: Retention) -> None:
        """Delete a schedule's expired backups. A failure becomes an event, because the backup itself succeeded."""
        request = retention.Request(
            store=transfer.store,
            keys=transfer.keys if self._settings.backups.encrypt else (),
            rules=rules,
            select_own=partial(select_expirable, self._settings.subject, transfer.keys),
            losses=store.losses,
        )
        subject = f"BackupSchedule/{rules.schedule}"
        transfer.tracker.step("Applying retention")
        try:
            outcome = await in_thread(lambda: retention.apply_retention(request, transfer.tracker, transfer.stop))
        except MatriarchError as error:
            self.operations.record(subject, "RetentionFailed", str(error), warning=True)
            return
        if outcome.frozen is not None:
            self.operations.record(subject, "RetentionOnHold", outcome.frozen, warning=True)
        elif outcome.summary:
            self.operations.record(subject, "BackupsExpired", outcome.summary)


def _schedule_of(operation: Operation) -> str | None:
    if operation.is_scheduled:
        return SCHEDULE
    return ANONYMOUS if operation.is_anonymous else None
