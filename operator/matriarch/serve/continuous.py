"""Run the continuous backup of `matriarch serve --continuous` beside the scheduled backups."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import UTC, datetime
from typing import Protocol

from matriarch.backup.continuous import ALREADY_RUNNING, ContinuousState, Failure
from matriarch.common.errors import MatriarchError
from matriarch.decide.health.notification import is_notification_due
from matriarch.decide.objects import rfc3339
from matriarch.local.configuration import Settings
from matriarch.serve.backups import Backups
from matriarch.serve.database import Database
from matriarch.serve.failure_notices import FailureNotices

POLL_SECONDS = 1.0
RESTART_SECONDS = 30.0
FINISH_SECONDS = 8.0  # Compose kills a container 10 seconds after SIGTERM.

log = logging.getLogger(__name__)


class Worker(Protocol):
    """One engine's continuous backup."""

    @property
    def state(self) -> ContinuousState:
        """Must not block: it is read on the event loop."""

    async def run(self) -> None:
        """Run until cancelled. If it raises, the error becomes the failure, and it is called again later."""

    async def finish(self) -> None:
        """Store every commit up to now, while `run` continues. Raises MatriarchError. The caller sets a timeout."""


def _create_worker(settings: Settings, database: Database, backups: Backups) -> Worker:
    """Load only the engine that the database needs."""
    if database.engine == "sqlite":
        from matriarch.serve.sqlite_continuous import PagesWorker

        return PagesWorker(settings, backups)
    from matriarch.serve.postgresql_continuous import PostgresWorker

    return PostgresWorker(settings, database.name, backups)


class ContinuousBackup:
    def __init__(self, settings: Settings, database: Database, backups: Backups) -> None:
        self._settings = settings
        self._database = database
        self._backups = backups
        self._worker: Worker | None = None
        self._crash: Failure | None = None

    @property
    def state(self) -> ContinuousState | None:
        """None unless this process runs a continuous backup."""
        if self._worker is None:
            return None
        if self._crash is not None:
            return replace(self._worker.state, failure=self._crash)
        return self._worker.state

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run the worker if the settings ask for it, and wait for it to clean up at the end."""
        policy = self._settings.backups
        if not policy.continuous or policy.lacks_key:
            yield
            return
        self._worker = _create_worker(self._settings, self._database, self._backups)
        notices = FailureNotices(self._settings.url, self._database.address, self._backups)
        work = [self._keep_running(self._worker), self._report_changes(notices)]
        if self._settings.notifier is not None:
            work.append(notices.deliver())
        tasks = list(map(asyncio.create_task, work))
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def finish(self) -> bool:
        """Store the last commits before the process ends. Report the outcome in time, and return whether it is good."""
        if self._worker is None or (self._crash is not None and self._crash.reason == ALREADY_RUNNING):
            return True
        subject = f"Database/{self._database.name}"
        record = self._backups.operations.record
        requested = datetime.now(UTC)
        if (cause := await self._try_to_finish(self._worker)) is None:
            record(subject, "LastCommitsStored", f"Every commit up to {rfc3339(requested)} is stored.")
            return True
        if (point := self._worker.state.recovery_point) is not None:
            safe = f"Commits up to {rfc3339(point)} are safe."
        else:
            safe = "`matriarch status` shows the time up to which commits are safe."
        message = (
            f"A store may lack the last commits. {cause.rstrip('.')}. {safe} Before you give up this database, run "
            "`matriarch backup`."
        )
        record(subject, "LastCommitsNotStored", message, warning=True)
        return False

    async def _try_to_finish(self, worker: Worker) -> str | None:
        """Return why it failed. A task that waits for a silent store or server may take long to be cancelled."""
        task = asyncio.create_task(worker.finish())
        await asyncio.wait([task], timeout=FINISH_SECONDS)
        if task.cancel():
            return f"The store or the database did not finish within {FINISH_SECONDS:g} seconds."
        try:
            task.result()
        except MatriarchError as error:
            return str(error)
        return None

    async def _keep_running(self, worker: Worker) -> None:
        while True:
            self._crash = None
            try:
                await worker.run()
            except MatriarchError as error:
                self._crash = Failure.of(error)
            except Exception:  # a bug must not end the continuous backup for good
                log.exception("the continuous backup failed")
                self._crash = Failure("InternalError", "Internal error: see the server's output for details.")
            await asyncio.sleep(RESTART_SECONDS)

    async def _report_changes(self, notices: FailureNotices) -> None:
        """Record one event for each new reason of a failure, and one when the recovery point advances again.

        A failure that lasts gets one notification, and so does its end.
        """
        subject = f"Database/{self._database.name}"
        record = self._backups.operations.record
        failed: ContinuousState | None = None
        failed_at = 0.0
        started = datetime.now(UTC)
        while (state := self.state) is not None:
            if state.failure is not None:
                if failed is None:
                    failed_at = time.monotonic()
                if failed is None or failed.failure is None or failed.failure.reason != state.failure.reason:
                    record(subject, "ContinuousBackupFailed", state.failure.message, warning=True)
                failed = state
                if is_notification_due(state.failure.reason, time.monotonic() - failed_at):
                    notices.report(state.failure)
            elif failed is not None and state.recovery_point not in (None, failed.recovery_point):
                record(subject, "ContinuousBackupResumed", "Changes are stored again.")
                failed = None
            # After a restart, the recovery point may still be that of the previous process.
            if failed is None and state.recovery_point is not None and state.recovery_point > started:
                notices.report(None)
            await asyncio.sleep(POLL_SECONDS)
