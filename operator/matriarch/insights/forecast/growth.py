"""Tell from the finest samples whether growth is going on, recurs, or has ended. Pure.

The predictions work on steps of two hours. They notice a runaway late, and continue an import that has finished.
Urgent findings and the expansion of a volume, which cannot be undone, therefore depend on these checks.
"""

from __future__ import annotations

import bisect
import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from statistics import fmean, median

from matriarch.insights.history import DAY, HOUR
from matriarch.reports.forecast import Growth

_WINDOWS = (1200, 1800, HOUR, 5400, 3 * HOUR, 6 * HOUR, DAY)  # seconds; the longer ones find growth in batches
_PAUSES = (600, 1800, 2 * HOUR, 6 * HOUR)
_MIN_RISE = 0.001  # of the limit within a window; less is noise
_REPEATS = 3  # Growth recurs if it has happened this often.
_NEARLY_FULL = 0.95  # of the limit


@dataclass(frozen=True, slots=True)
class Samples:
    """Unevenly spaced values, latest first. Ages are seconds before the latest sample."""

    ages: Sequence[float]
    values: Sequence[float]

    def at(self, age: float) -> float:
        older = bisect.bisect_right(self.ages, age)
        if older == len(self.ages):
            return self.values[-1]
        share = (age - self.ages[older - 1]) / (self.ages[older] - self.ages[older - 1])
        return self.values[older - 1] + share * (self.values[older] - self.values[older - 1])

    def rate(self, age: float, seconds: float) -> float:
        """Return the growth per second in the period of this length that ended at `age`."""
        return (self.at(age) - self.at(age + seconds)) / seconds

    def between(self, newest: float, oldest: float) -> Sequence[float]:
        return self.values[bisect.bisect_left(self.ages, newest) : bisect.bisect_right(self.ages, oldest)]


def current_growth(samples: Samples, limit: float | None) -> Growth | None:
    """Return growth that has lasted for 15 minutes or more, has not ended, and is not a daily routine."""
    growth = None
    for window in _WINDOWS:
        growth = _growth_within(samples, window, limit) or growth
        if growth is not None and growth.limit_seconds is not None:
            break
    return growth


def justified_daily_growth(samples: Samples, predicted: float) -> float:
    """Return the `predicted` growth of the next day if the past shows such growth to recur, and otherwise less."""
    rises = _daily_rises(samples)
    if _count_streaks(rise >= predicted / 2 for rise in rises) >= _REPEATS:
        return predicted  # It has come back after quiet days, as a weekly job does.
    usual = min(rises[:_REPEATS], default=0)
    justified = predicted if usual >= predicted / 2 else usual
    return 0 if _has_ended(samples, justified / DAY, _REPEATS * DAY, allow_purges=True) else justified


def _growth_within(samples: Samples, window: int, limit: float | None) -> Growth | None:
    third = window / 3
    current = samples.values[0]
    if not all(samples.between(part * third, (part + 1) * third) for part in range(3)):
        return None
    rates = [samples.rate(part * third, third) for part in range(3)]
    rate = median(rates)
    is_sustained = min(rates) > fmean(rates) / 3 and rate * window > _MIN_RISE * (limit or current)
    if not is_sustained or _has_ended(samples, rate, window) or _was_freed_before(samples, window, limit):
        return None
    free = None if limit is None else max(limit - current, 0)
    if _is_routine(samples, window, rate) and not _could_routine_fill(samples, free):
        return None
    lasted = float(window)
    while lasted < DAY and samples.rate(lasted, third) > rate / 2:
        lasted += third
    seconds_to_limit = round(free / rate) if free is not None and free <= rate * DAY else None
    return Growth(rate, lasted, seconds_to_limit)


def _could_routine_fill(samples: Samples, free: float | None) -> bool:
    """Whether two days of the last week needed all of the space that is free now."""
    if free is None:
        return False
    last_week = _daily_rises(samples)[:7]
    return sum(rise >= free for rise in last_week) >= 2


def _count_streaks(flags: Iterable[bool]) -> int:
    """Count the runs of consecutive true values."""
    return sum(flag for flag, _ in itertools.groupby(flags))


def _is_routine(samples: Samples, window: int, rate: float) -> bool:
    """Whether two of the last four days had half of this growth at about the same time."""
    span = window + HOUR  # Older samples are means of 30 minutes, which spread a short rise.
    rise = max(rate * window, samples.rate(0, span) * span)
    similar_days = sum(
        any(samples.rate(day + offset, span) * span >= rise / 2 for offset in (-HOUR, -HOUR / 2, 0, HOUR / 2))
        for day in range(DAY, 5 * DAY, DAY)
    )
    return similar_days >= 2


def _was_freed_before(samples: Samples, window: int, limit: float | None) -> bool:
    """Whether the same space was taken and freed twice in the last 12 hours, without nearly reaching the limit."""
    start = samples.at(window)
    current = samples.values[0]
    earlier = samples.between(window, 12 * HOUR)
    low = start + (current - start) / 3
    high = current - (current - start) / 3
    extremes = (value for value in earlier if not low < value < high)
    peaks = _count_streaks(value >= high for value in extremes)
    return peaks >= 2 and (limit is None or max(earlier) < _NEARLY_FULL * limit)


def _has_ended(samples: Samples, rate: float, lookback: int, *, allow_purges: bool = False) -> bool:
    """Whether growth at `rate` has now paused for over twice as long as in any pause after which it continued.

    A decline is a pause too, unless `allow_purges` makes it part of a longer trend.
    """
    for span in _PAUSES:
        if 2 * span > lookback or len(samples.between(0, span)) < 2:
            continue
        rates = (samples.rate(age, span) for age in range(0, lookback, span // 2))
        paused = [(abs(past_rate) if allow_purges else past_rate) < rate / 3 for past_rate in rates]
        runs = [len(list(run)) for _, run in itertools.groupby(paused)]
        # Pauses and growth alternate, latest first. The oldest run is left out, because its start is unknown.
        earlier_pauses = runs[2:-1:2]
        if paused[0] and runs[0] > 2 * max(earlier_pauses, default=0):
            return True
    return False


def _daily_rises(samples: Samples) -> list[float]:
    """Return the largest rise within each period of 24 hours, latest first."""
    rises = []
    for age in range(0, int(samples.ages[-1]) - DAY + 1, DAY):
        values = [samples.at(age), *samples.between(age, age + DAY), samples.at(age + DAY)]
        later_peaks = itertools.accumulate(values, max)
        rises.append(max(peak - value for peak, value in zip(later_peaks, values, strict=True)))
    return rises
