"""Track the progress of a backup or restore. Worker threads update the counters, and a reporter reads them."""

from __future__ import annotations

import threading
import time
from collections import deque
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from matriarch.common.throttle import Throttle

_RATE_WINDOW = 10.0  # seconds over which the rate is averaged
_MAX_ESTIMATE = 365 * 86_400  # seconds; a longer estimate is meaningless and is not reported


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """A snapshot of a Job's progress.

    Byte counts refer to SQL text. `bytes_total` is an estimate for a backup, and exact for a restore.
    """

    step: str
    message: str = ""  # a readable summary of the rate, tables and time left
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
        """Return `status.progress` for a Backup or Restore, omitting unknown values.

        `updated_at` is the RFC 3339 time from which completion is estimated. Pass an empty string to compare two
        snapshots regardless of time.
        """
        end = None
        if updated_at and self.eta_seconds is not None and self.eta_seconds < _MAX_ESTIMATE:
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
    """The progress counters of a Job. Each has one writer and needs no lock, but `count` and `add` are thread-safe.

    With a `throttle`, `add` also blocks its callers, which limits the counted bytes to that rate.
    """

    current: str = "Starting"
    bytes_done: int = 0
    bytes_total: int | None = None
    tables_done: int = 0
    tables_total: int | None = None
    note: str = ""
    reused: int = 0  # bytes reused from another directory instead of downloaded; not reset between steps
    warnings: list[str] = field(default_factory=list)  # non-fatal problems of a restore; also not reset
    table_rows: dict[str, int] = field(default_factory=dict)  # as a restore has counted them; also not reset
    _warning_reasons: dict[str, str] = field(default_factory=dict)
    throttle: Throttle | None = None
    _begun: float = field(default_factory=time.monotonic)
    _samples: deque[tuple[float, int]] = field(default_factory=deque)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def warn(self, warning: str, reason: str) -> None:
        """Add a warning once, so that `warnings_of` finds it."""
        if warning not in self.warnings:
            self.warnings.append(warning)
        self._warning_reasons[warning] = reason

    def warnings_of(self, *reasons: str) -> list[str]:
        return [warning for warning in self.warnings if self._warning_reasons.get(warning) in reasons]

    def count(self, size: int) -> None:
        with self._lock:
            self.bytes_done += size

    def add(self, size: int) -> None:
        """Count `size` bytes and wait for the throttle. Raise Unavailable (`Cancelled`) if the Job is cancelled."""
        self.count(size)
        if self.throttle is not None:
            self.throttle(size)

    def step(self, name: str, *, bytes_total: int | None = None, tables_total: int | None = None) -> None:
        self.current = name
        self._begun = time.monotonic()
        self.bytes_done = 0
        self.bytes_total = bytes_total
        self.tables_done = 0
        self.tables_total = tables_total
        self.note = ""
        self._samples.clear()

    def read(self) -> Progress:
        now = time.monotonic()
        self._samples.append((now, self.bytes_done))
        while now - self._samples[0][0] > _RATE_WINDOW:
            self._samples.popleft()
        sample_time, sample_bytes = self._samples[0]
        rate = max(0, int((self.bytes_done - sample_bytes) / (now - sample_time))) if now > sample_time else 0
        remaining = self.bytes_total - self.bytes_done if self.bytes_total is not None else None
        eta = remaining // rate if remaining is not None and remaining >= 0 and rate > 0 else None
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
            limit = f" (limit {size(self.throttle.rate)}/s)" if self.throttle is not None else ""
            parts.append(f"{size(rate)}/s{limit}")
        if self.tables_total:
            parts.append(f"{self.tables_done} of {self.tables_total} tables")
        if eta is not None and eta > 1:
            parts.append(f"{duration(eta)} left")
        return ", ".join(parts)


def size(count: int) -> str:
    """Format a byte count, such as `1.2 GiB`."""
    value = float(count)
    for unit in ("B", "KiB", "MiB", "GiB"):
        if value < 1024:
            return f"{int(value)} B" if unit == "B" else f"{value:.1f} {unit}"
        value /= 1024
    return f"{value:.1f} TiB"


def duration(seconds: float) -> str:
    """Format a duration, such as `3 s`, `2 min` or `1 h 35 min`."""
    rounded = round(seconds)
    if rounded < 90:
        return f"{rounded} s"
    minutes = round(rounded / 60)
    return f"{minutes} min" if minutes < 90 else f"{minutes // 60} h {minutes % 60} min"
