"""The work queue, which coalesces many events into few reconciles.

An event only identifies an object; the reconciler reads its current state when it runs. A key is therefore queued at
most once. A key that is added during its own reconcile runs once more afterwards, and a failed reconcile is retried
with exponential backoff. The design is that of controller-runtime's queue, and has no dependency on Kubernetes.

Keys wait in two lanes, which take turns: urgent ones for changes, and routine ones for timers and for the objects that
exist at startup. A change therefore never waits behind a backlog of routine work, and neither lane can starve.
"""

from __future__ import annotations

import asyncio
import heapq
import random
import time
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import NamedTuple

from matriarch.common.backoff import backoff

MIN_RETRY_DELAY, MAX_RETRY_DELAY = 0.5, 300.0  # seconds
DEADLINE = 300.0
"""Seconds that one reconcile may take. Every call inside it has its own, shorter timeout.

A reconcile can make dozens of requests in a row, and must reach its status write even if each takes several seconds.
"""


class Key(NamedTuple):
    """Identifies an object to reconcile."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"


@dataclass(slots=True)
class WorkQueue:
    """A queue of keys for a single event loop. Its size is bounded by the number of distinct keys, not of events."""

    _urgent: OrderedDict[Key, None] = field(default_factory=OrderedDict)
    _routine: OrderedDict[Key, None] = field(default_factory=OrderedDict)
    _was_urgent: bool = False  # the lane of the last key that was taken
    _added: asyncio.Event = field(default_factory=asyncio.Event)
    _again: dict[Key, bool] = field(default_factory=dict)  # due after the current reconcile, and whether urgently
    _busy: dict[Key, float] = field(default_factory=dict)  # running keys and their start times (monotonic)
    _failures: dict[Key, int] = field(default_factory=dict)
    _failing: dict[Key, float] = field(default_factory=dict)  # start of each key's run of failures (monotonic)
    _later: list[tuple[float, Key]] = field(default_factory=list)
    _due: dict[Key, float] = field(default_factory=dict)  # each key's valid entry in _later
    _due_urgently: set[Key] = field(default_factory=set)
    _timer: asyncio.TimerHandle | None = None

    def add(self, key: Key, *, urgent: bool = True) -> None:
        """Queue the key. An urgent one leaves its place in the routine lane."""
        if key in self._busy:
            self._again[key] = urgent or self._again.get(key, False)
        elif urgent:
            self._routine.pop(key, None)
            self._urgent[key] = None
        elif key not in self._urgent:
            self._routine[key] = None
        self._added.set()

    def add_after(self, key: Key, seconds: float, *, urgent: bool = False) -> None:
        """Queue the key after at most `seconds`. If it is scheduled more than once, the earliest time wins.

        Without a delay, the key is always urgent.
        """
        if seconds <= 0:
            self.add(key)
            return
        if urgent:
            self._due_urgently.add(key)
        due = time.monotonic() + seconds
        if key in self._due and self._due[key] <= due:
            return
        self._due[key] = due
        heapq.heappush(self._later, (due, key))
        if self._later[0] == (due, key):
            self._arm()

    def retry(self, key: Key) -> float:
        """Schedule the key again after a failure, with backoff. Return the delay in seconds."""
        failures = self._failures[key] = self._failures.get(key, 0) + 1
        self._failing.setdefault(key, time.monotonic())
        seconds = backoff(failures, MIN_RETRY_DELAY, MAX_RETRY_DELAY) * random.uniform(0.75, 1.0)  # noqa: S311 - jitter, not a secret
        self.add_after(key, seconds)
        return seconds

    def forget(self, key: Key) -> None:
        """Reset the key's backoff after a successful reconcile."""
        self._failures.pop(key, None)
        self._failing.pop(key, None)

    def discard_later(self, key: Key) -> None:
        """Cancel the key's delayed reconcile. The reconcile that is starting will schedule the next one."""
        self._due.pop(key, None)
        self._due_urgently.discard(key)

    async def get(self) -> Key:
        """Wait for the next key. The caller must call `done` when it has processed the key."""
        while not self.waiting:
            self._added.clear()
            await self._added.wait()
        self._was_urgent = bool(self._urgent) and not (self._was_urgent and self._routine)
        key, _ = (self._urgent if self._was_urgent else self._routine).popitem(last=False)
        self._busy[key] = time.monotonic()
        return key

    def done(self, key: Key) -> None:
        """Mark the key's reconcile as finished, and queue the key again if it was added meanwhile."""
        self._busy.pop(key, None)
        if key in self._again:
            self.add(key, urgent=self._again.pop(key))

    @property
    def waiting(self) -> int:
        """The number of keys that are ready to run."""
        return len(self._urgent) + len(self._routine)

    def failing(self) -> dict[Key, float]:
        """Return, for each failing key, the seconds since its reconciles began to fail."""
        now = time.monotonic()
        return {key: now - since for key, since in self._failing.items()}

    def oldest_run(self) -> float:
        """Return the age in seconds of the oldest running reconcile."""
        return max((time.monotonic() - since for since in self._busy.values()), default=0.0)

    def _arm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._later:
            delay = max(0.0, self._later[0][0] - time.monotonic())
            self._timer = asyncio.get_running_loop().call_later(delay, self._fire)

    def _fire(self) -> None:
        self._timer = None
        now = time.monotonic()
        while self._later and self._later[0][0] <= now:
            due, key = heapq.heappop(self._later)
            if self._due.get(key) == due:  # otherwise the entry was superseded or cancelled
                self.add(key, urgent=key in self._due_urgently)
                self.discard_later(key)
        self._arm()
