"""Decide whether the samples of a soak stay within their bounds. Pure.

The first third of the run is warm-up. A level or a rate is compared between the second and the last third. Whatever is
kept for a while by design has a ceiling instead.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from statistics import median

Points = Sequence[tuple[float, float]]  # minute and value


@dataclass(frozen=True, slots=True)
class Sample:
    minute: float
    values: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class Check:
    measured: float
    allowed: float

    @property
    def excess(self) -> float:
        return self.measured - self.allowed


@dataclass(frozen=True, slots=True)
class Level:
    """The median may rise by `slack`."""

    slack: float

    def check(self, middle: Points, last: Points) -> Check:
        return Check(median(value for _, value in last), median(value for _, value in middle) + self.slack)


@dataclass(frozen=True, slots=True)
class Drift:
    """In at least one third, the median rises by no more than `slack` between its halves.

    This finds a steady leak that is smaller than a single step, such as the 0.9 MiB by which CPython's table of
    interned strings grows once.
    """

    slack: float

    def check(self, middle: Points, last: Points) -> Check:
        halves = ((part[: len(part) // 2], part[len(part) // 2 :]) for part in (middle, last))
        return min((Level(self.slack).check(*pair) for pair in halves), key=lambda check: check.excess)


@dataclass(frozen=True, slots=True)
class Rate:
    """A counter's increase per minute may rise by `factor`, and by `slack` on top."""

    factor: float
    slack: float = 0

    def check(self, middle: Points, last: Points) -> Check:
        before, after = ((part[-1][1] - part[0][1]) / (part[-1][0] - part[0][0]) for part in (middle, last))
        return Check(after, before * self.factor + self.slack)


@dataclass(frozen=True, slots=True)
class Ceiling:
    """No value exceeds `base`, plus `per_minute` for as long as nothing expires."""

    base: float
    per_minute: float = 0
    kept_minutes: float = math.inf

    def check(self, middle: Points, last: Points) -> Check:
        checks = (Check(n, self.base + self.per_minute * min(at, self.kept_minutes)) for at, n in (*middle, *last))
        return max(checks, key=lambda check: check.excess)


Bound = Level | Drift | Rate | Ceiling

BOUNDS: Mapping[str, Bound] = {  # the first matching pattern applies
    "pss_mib/*/postgres": Level(24),  # the growing table fills shared_buffers
    "pss_mib/*": Level(4),
    "heap_mib/*/agent.*": Drift(0.3),
    "files/*/postgres": Level(100),  # summed over the backends, whose number varies
    "files/*": Level(2),
    "objects/drill-*": Ceiling(1, 0.1, 24 * 60 + 10),  # kept for a day
    "objects/job": Ceiling(10, 1.5, 65),  # three for each backup, kept for an hour; set-up leaves up to seven
    "objects/pod": Ceiling(15, 1.5, 65),
    "objects/event": Ceiling(300, 30, 65),
    "objects/*": Level(2),
    "age_minutes/newest-backup": Ceiling(6),
    "age_minutes/oldest-*": Ceiling(70),  # Jobs and Events do expire
    "store/wal": Ceiling(20, 4, 140),  # a range is deleted an hour after it is marked, and then the next is marked
    "store/tombstones": Ceiling(2, 0.5),  # one for each deleted backup, kept forever
    "store/physical": Level(8),
    "store/*": Level(2),
    "metric_lines": Level(100),
    "api_requests": Rate(1.25),
    "log_bytes/*": Rate(1.25, 1000),
    "failures/*": Ceiling(0),
}


def check_growth(samples: Sequence[Sample], bounds: Mapping[str, Bound] = BOUNDS) -> dict[str, Check | None]:
    """Check each series that has a bound. A series or a pattern with too few samples gets None."""
    third = max((sample.minute for sample in samples), default=0) / 3
    checks: dict[str, Check | None] = dict.fromkeys(bounds)
    for name in sorted({name for sample in samples if sample.minute > third for name in sample.values}):
        if pattern := next((pattern for pattern in bounds if fnmatchcase(name, pattern)), None):
            points = [(sample.minute, sample.values[name]) for sample in samples if name in sample.values]
            middle = [p for p in points if third < p[0] <= 2 * third]
            last = [p for p in points if p[0] > 2 * third]
            checks.pop(pattern, None)
            checks[name] = bounds[pattern].check(middle, last) if min(len(middle), len(last)) > 1 else None
    return checks


def check_requests(samples: Sequence[Sample]) -> dict[str, Check]:
    """Compare the peak memory of each kind of Pod with its default request, over the whole run."""
    peaks: dict[str, Check] = {}
    for sample in samples:
        for name, value in sample.values.items():
            if name.startswith("pod_mib/") and (name not in peaks or value > peaks[name].measured):
                peaks[name] = Check(value, sample.values[name.replace("pod_mib/", "request_mib/")])
    return peaks


def violations(checks: Mapping[str, Check | None]) -> list[str]:
    """Return the names of the checks that failed or could not be made."""
    return [name for name, check in checks.items() if check is None or check.excess > 0]
