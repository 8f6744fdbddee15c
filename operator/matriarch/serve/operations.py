"""Run one backup, restore or drill at a time in the background, and remember the latest ones until the server exits."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime

from matriarch.common.cancellation import StopFlag
from matriarch.common.console import note, printable
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.decide.restore.pitr import Target
from matriarch.jobs.drill_spec import DrillResult
from matriarch.repository.manifest import Manifest
from matriarch.web import models
from matriarch.web.responses import timestamp

MAX_OPERATIONS = 200

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Operation:
    kind: str  # Backup, Restore or Drill
    name: str
    digest: str = ""  # of the request, to recognize a repeat
    target: str | None = None  # the name of a restored copy
    requested_backup: str = ""  # the `backupId` of a restore
    recovery_target: Target | None = None
    drilled: DrillResult | None = None
    manifest: Manifest | None = None  # the backup that was made, or that is being restored
    is_scheduled: bool = False
    is_anonymous: bool = False  # requested without a key
    pending_stores: list[str] = field(default_factory=list)  # addresses of the stores that still lack this backup
    emptied: str | None = None  # the message, if this is a backup of a database that was recently emptied
    omission: str | None = None  # the message, if this backup omits a schema that an earlier one has
    state: str = "Running"
    message: str = ""
    started: datetime = field(default_factory=lambda: datetime.now(UTC))
    completed: datetime | None = None
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)


class Operations:
    def __init__(self, on_finished: Callable[[Operation], None]) -> None:
        self.recent: deque[Operation] = deque(maxlen=MAX_OPERATIONS)
        """Newest first, like `events`."""
        self.events: deque[models.Event] = deque(maxlen=MAX_OPERATIONS)
        self._on_finished = on_finished
        self._task: asyncio.Task[None] | None = None

    @property
    def running(self) -> Operation | None:
        return self.recent[0] if self.recent and self.recent[0].completed is None else None

    def of_kind(self, kind: str) -> list[Operation]:
        return [operation for operation in self.recent if operation.kind == kind]

    def find(self, kind: str, name: str | None) -> Operation | None:
        return next((operation for operation in self.of_kind(kind) if operation.name == name), None)

    def require_idle(self) -> None:
        if (other := self.running) is not None:
            raise Refused(f"{other.kind} {other.name} is running: retry when it is done.", reason="OperationRunning")

    def start(self, operation: Operation, work: Callable[[], Awaitable[str]]) -> Operation:
        """Start `work`, which returns the final message. Raises Refused if another operation is running."""
        self.require_idle()
        self.recent.appendleft(operation)
        self._task = asyncio.create_task(self._run(operation, work))
        return operation

    async def cancel(self) -> None:
        """Stop the running operation, and wait until it has cleaned up."""
        if self._task is not None and (operation := self.running) is not None:
            note(f"cancelling {operation.kind} {operation.name}")
            operation.stop.set()
            self._task.cancel()
            await asyncio.wait([self._task])
            if operation.completed is None:
                operation.message = "Cancelled for a restore, or because the server stops."
                operation.state = "Failed"
                self._finish(operation)

    def record(self, subject: str, reason: str, message: str, *, warning: bool = False) -> None:
        """Add an event, and print it."""
        time = timestamp(datetime.now(UTC))
        kind = "Warning" if warning else "Normal"
        self.events.appendleft(
            {"time": time, "type": kind, "reason": reason, "message": message, "object": subject, "count": 1}
        )
        note(printable(f"{time} {reason}: {message}"))

    async def _run(self, operation: Operation, work: Callable[[], Awaitable[str]]) -> None:
        try:
            operation.message = await work()
            operation.state = "Complete"
        except MatriarchError as error:
            operation.message = str(error)
            operation.state = "Failed"
        except Exception:  # a bug must not block all later operations
            log.exception("%s %s failed", operation.kind, operation.name)
            operation.message = "Internal error: see the server's output for details."
            operation.state = "Failed"
        self._finish(operation)

    def _finish(self, operation: Operation) -> None:
        operation.completed = datetime.now(UTC)
        operation.ended.set()
        self._on_finished(operation)
        subject = f"{operation.kind}/{operation.name}"
        reason = operation.kind + operation.state
        self.record(subject, reason, operation.message, warning=operation.state == "Failed")
