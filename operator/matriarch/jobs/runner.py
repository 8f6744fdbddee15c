"""Run one Job: call the handler of its kind, report progress, and turn every outcome into a Result.

SIGTERM cancels the handler, which kills its child processes and aborts its uploads. No partial work is left that
could be taken for complete.
"""

from __future__ import annotations

import asyncio
import contextlib
import enum
import inspect
import logging
import os
import pkgutil
import signal
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path
from typing import Any

from matriarch.common.cancellation import StopFlag
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.common.stalls import STALL_VARIABLE, until_stalled
from matriarch.common.throttle import Throttle
from matriarch.decide.backup.failed_checks import blames_backup
from matriarch.jobs import spec as job_spec
from matriarch.jobs.kinds import kind_of
from matriarch.jobs.result import Result
from matriarch.jobs.spec import JobSpec
from matriarch.repository import generations
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.names import timestamp
from matriarch.repository.ownership import only_cluster
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store

log = logging.getLogger(__name__)

REPORT_INTERVAL = 2.0  # seconds between progress reports
FINAL_REPORT_TIMEOUT = 10.0  # timeout of the final progress report, in seconds


@dataclass
class Job:
    """One run of a Job, with the resources that its handler uses. `folder` is where the keys are mounted."""

    spec: JobSpec
    folder: str = job_spec.KEY_FOLDER
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)
    keys: tuple[Kek, ...] = field(default=(), init=False, repr=False)
    """Read from `folder` before the handler is called."""

    @cached_property
    def store(self) -> Store:
        return open_store(self.spec.required_store, self.stop)

    async def run(self, on_terminate: Callable[[], None] = lambda: None) -> Result:
        """Run the task, and return every outcome as a Result. The signal handler calls `on_terminate` directly."""
        spec = self.spec
        if spec.max_rate is not None:
            self.tracker.throttle = Throttle(spec.max_rate, self.stop.sleep)
        work = asyncio.ensure_future(self._work())
        loop = asyncio.get_running_loop()

        def end() -> None:
            self.stop.set()
            work.cancel()

        async def end_if_stalled() -> str | None:
            if not (seconds := os.environ.get(STALL_VARIABLE)):
                return None
            cause = await until_stalled(lambda: self.tracker, float(seconds))
            on_terminate()
            end()
            return cause

        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, end)
            # The event loop still receives the signal through its wakeup descriptor. This handler also runs when the
            # loop itself is blocked on the store.
            signal.signal(number, lambda *_: on_terminate())
        reporter = asyncio.ensure_future(self._report())
        watcher = asyncio.ensure_future(end_if_stalled())
        try:
            result = await work
            if result.ok:
                self.tracker.step("Done")
            return result
        except asyncio.CancelledError:
            if watcher.done() and (cause := watcher.result()):
                return failure(spec, Refused(f"{cause}. Check the store and the server.", reason=Reason.TIMED_OUT))
            message = "The Job was stopped; this attempt left nothing behind."
            return Result(ok=False, task=spec.task, reason=Reason.CANCELLED, message=message, retryable=True)
        except MatriarchError as error:
            return failure(spec, error)
        except Exception as error:
            log.exception("unexpected error")
            message = f"{type(error).__name__}: {safe_error_text(error)}"
            return Result(ok=False, task=spec.task, reason=Reason.INTERNAL, message=message, retryable=True)
        finally:
            watcher.cancel()
            reporter.cancel()
            await asyncio.gather(reporter, return_exceptions=True)
            for number in (signal.SIGTERM, signal.SIGINT):
                loop.remove_signal_handler(number)

    async def _work(self) -> Result:
        payload = self.spec.payload
        handler = pkgutil.resolve_name(kind_of(payload, sqlite=self.spec.sqlite_file is not None).handler)
        self.keys = await asyncio.to_thread(self.read_keys)
        is_async = inspect.iscoroutinefunction(handler)
        result: Result = await (handler(self, payload) if is_async else asyncio.to_thread(handler, self, payload))
        return result

    def read_keys(self) -> tuple[Kek, ...]:
        return Kek.read_all(Path(self.folder), self.spec.keys)

    def completed(self, message: str, **details: Any) -> Result:
        """Return the Result of a successful run. `details` are its further fields."""
        return Result(ok=True, task=self.spec.task, reason=Reason.COMPLETED, message=message, **details)

    def find_cluster(self, backup: str = "latest") -> tuple[Store, str | None]:
        """Return the cluster's part of the store, and its folder if the Restore named only the store's root.

        The restore then reads below that folder, even if other clusters appear in the store in the meantime.
        """
        self.store.check()
        folder = only_cluster(self.store)
        if not folder and generations.later_folders(self.store):  # the store of a project
            folder = (
                generations.locate(self.spec.required_store, lambda spec: open_store(spec, self.stop), backup) or ""
            )
        return (open_store(self.spec.required_store.below(folder), self.stop), folder) if folder else (self.store, None)

    async def _report(self) -> None:
        """Write `status.progress` of the owning resource periodically. A failure to do so never fails the Job."""
        target = self.spec.report
        if target is None:
            return
        from matriarch.kube.client import Kube

        last: Mapping[str, Any] = {}
        kube: Kube | None = None

        async def send_progress() -> None:
            nonlocal last, kube
            progress = self.tracker.read()
            if (now := progress.to_status("")) == last:
                return
            last = now
            try:
                kube = kube or Kube.connect()
                await kube.apply_status(
                    {
                        "apiVersion": "matriarch.dev/v1alpha1",
                        "kind": target.kind,
                        "metadata": {"namespace": target.namespace, "name": target.name, "uid": target.uid},
                        "status": {"progress": progress.to_status(timestamp(datetime.now(UTC)))},
                    },
                    manager="matriarch-job",
                )
            except (MatriarchError, OSError, ValueError) as error:
                log.warning("progress could not be reported: %s", error)

        try:
            while True:
                await asyncio.sleep(REPORT_INTERVAL)
                await send_progress()
        finally:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FINAL_REPORT_TIMEOUT):
                    if last:
                        await send_progress()  # otherwise the status would show partial progress forever
            if kube is not None:
                with contextlib.suppress(MatriarchError, OSError):
                    await kube.close()


def reason_of(error: MatriarchError) -> str:
    """Return the error's reason if it is a Reason or belongs to another enumeration, and otherwise InternalError."""
    reason = getattr(error, "reason", "")
    try:
        return reason if isinstance(reason, enum.StrEnum) else Reason(reason)
    except ValueError:
        return Reason.INTERNAL


def failure(spec: JobSpec, error: MatriarchError) -> Result:
    reason = reason_of(error)
    is_bad = blames_backup(reason, error.blame) if isinstance(error, Corrupt) else reason == Reason.BACKUP_NOT_FOUND
    return Result(
        ok=False,
        task=spec.task,
        reason=reason,
        message=error.describe(in_resource=True),
        retryable=not isinstance(error, Refused | Corrupt),
        bad_backup=is_bad,
    )
