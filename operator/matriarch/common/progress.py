"""How far a backup or a restore is: counted by worker threads, read by whoever reports it."""

from __future__ import annotations

import threading
import time
from collections import deque
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from matriarch.common.throttle import Throttle

_WINDOW = 10.0  # seconds over which the rate is taken
_LONGEST = 365 * 86_400  # seconds; an end further away than that is no estimate


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """Where the Job is. Bytes are of SQL text; `bytes_total` is an estimate for a backup and exact for a restore."""

    step: str
    message: str = ""  # rate, tables, time left, as a sentence
    bytes_done: int = 0
    bytes_total: int | None = None
    bytes_per_second: int = 0
    tables_done: int = 0
    tables_total: int | None = None
    eta_seconds: int | None = None

    @property
    def percent(self) -> int | None:
        if not self.bytes_total:
            return None
        return min(100 * self.bytes_done // self.bytes_total, 100)

    def to_status(self, updated_at: str) -> dict[str, Any]:
        """status.progress of a Backup or Restore; absent values are left out.

        `updated_at`: RFC 3339, from which the end is reckoned; empty to compare two of them.
        """
        end = None
        if updated_at and self.eta_seconds is not None and self.eta_seconds < _LONGEST:
            end = datetime.fromisoformat(updated_at) + timedelta(seconds=self.eta_seconds)
        status = {
            "step": self.step,
            "percent": self.percent,
            "bytesDone": self.bytes_done,
            "bytesTotal": self.bytes_total,
            "bytesPerSecond": self.bytes_per_second or None,
            "estimatedCompletion": None if end is None else f"{end:%Y-%m-%dT%H:%M:%SZ}",
            "updatedAt": updated_at,
            "message": self.message or None,
        }
        return {key: value for key, value in status.items() if value is not None}


@dataclass(slots=True)
class ProgressTracker:
    """Plain counters, each with one writer, so that no lock is needed; `add` is for several.

    With a `throttle` it also holds those up who add: what is counted is what may come at that rate.
    """

    current: str = "Starting"
    bytes_done: int = 0
    bytes_total: int | None = None
    tables_done: int = 0
    tables_total: int | None = None
    note: str = ""
    reused: int = 0  # bytes that were not fetched because another directory had them; stays over all steps
    warnings: list[str] = field(default_factory=list)  # of a restore that goes on; they stay, too
    throttle: Throttle | None = None
    _begun: float = field(default_factory=time.monotonic)
    _samples: deque[tuple[float, int]] = field(default_factory=deque)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def count(self, size: int) -> None:
        with self._lock:
            self.bytes_done += size

    def add(self, size: int) -> None:
        """Of a thread that goes on when the throttle lets it. Raises Unavailable (Cancelled) when it is to end."""
        self.count(size)
        if self.throttle is not None:
            self.throttle(size)

    def step(self, name: str, *, bytes_total: int | None = None, tables_total: int | None = None) -> None:
        self.current, self._begun = name, time.monotonic()
        self.bytes_done, self.bytes_total = 0, bytes_total
        self.tables_done, self.tables_total = 0, tables_total
        self.note = ""
        self._samples.clear()

    def read(self) -> Progress:
        now = time.monotonic()
        self._samples.append((now, self.bytes_done))
        while now - self._samples[0][0] > _WINDOW:
            self._samples.popleft()
        then, done = self._samples[0]
        rate = max(0, int((self.bytes_done - done) / (now - then))) if now > then else 0
        left = self.bytes_total - self.bytes_done if self.bytes_total is not None else None
        eta = left // rate if left is not None and left >= 0 and rate > 0 else None
        return Progress(
            step=self.current,
            message=self._sentence(rate, eta),
            bytes_done=self.bytes_done,
            bytes_total=self.bytes_total,
            bytes_per_second=rate,
            tables_done=self.tables_done,
            tables_total=self.tables_total,
            eta_seconds=eta,
        )

    def _sentence(self, rate: int, eta: int | None) -> str:
        parts = [self.note] if self.note else []
        if self.bytes_done:
            parts.append(size(self.bytes_done))
        if rate:
            most = f" (limit {size(self.throttle.rate)}/s)" if self.throttle is not None else ""
            parts.append(f"{size(rate)}/s{most}")
        if self.tables_total:
            parts.append(f"{self.tables_done} of {self.tables_total} tables")
        if eta is not None and eta > 1:
            parts.append(f"{duration(eta)} left")
        return ", ".join(parts)


def size(count: int) -> str:
    """`1.2 GiB`."""
    value = float(count)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if value < 1024:
            return f"{int(value)} B" if unit == "B" else f"{value:.1f} {unit}"
        value /= 1024
    return f"{value:.1f} TiB"


def duration(seconds: float) -> str:
    """`3 s`, `2 min`, `1 h 5 min`."""
    whole = round(seconds)
    if whole < 90:
        return f"{whole} s"
    minutes = round(whole / 60)
    return f"{minutes} min" if minutes < 90 else f"{minutes // 60} h {minutes % 60} min"
