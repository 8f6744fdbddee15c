"""Simple predictions that compete with the model. Each takes a series whose last value is known. Pure."""

from __future__ import annotations

import numpy as np

from matriarch.insights.forecast.model import DAY, WEEK, Values


def usual_day(series: Values, steps: int) -> Values:
    """Repeat the median day of the last week at the level of the last day, but predict no new record."""
    day = _median_cycle(series[-WEEK:], DAY)
    shifted = day + _median(series[-DAY:] - day)
    return np.resize(np.clip(shifted, 0, np.nanmax(series[-WEEK:])), steps)


def usual_week(series: Values, steps: int) -> Values:
    return np.resize(_median_cycle(series, WEEK), steps)


def recent_level(series: Values, steps: int) -> Values:
    return np.full(steps, _median(series[-DAY:]))


def usual_growth(series: Values, steps: int) -> Values:
    """Repeat the changes of the last week's median day, at the pace of the last day."""
    changes = _changes(series)[-WEEK:]
    day = _median_cycle(changes, DAY)
    return _repeat_changes(series, day + _median(changes[-DAY:] - day), steps)


def recent_growth(series: Values, steps: int) -> Values:
    """Repeat the last day's changes. Medians miss growth that comes at a different hour each day."""
    return _repeat_changes(series, _changes(series)[-DAY:], steps)


def straight_line(series: Values, steps: int) -> Values:
    """Continue the least-squares line through the series."""
    known = np.flatnonzero(~np.isnan(series))
    return np.polyval(np.polyfit(known, series[known], 1), np.arange(len(series), len(series) + steps)).astype(float)


def _changes(series: Values) -> Values:
    known = np.flatnonzero(~np.isnan(series))
    return np.diff(np.interp(np.arange(len(series)), known, series[known]))


def _repeat_changes(series: Values, changes: Values, steps: int) -> Values:
    return np.asarray(np.maximum(series[-1] + np.cumsum(np.resize(changes, steps)), 0))


def _median_cycle(series: Values, period: int) -> Values:
    """Return the median at each step of the next cycle. A step without samples gets the median of all."""
    cycles = np.concatenate((np.full(-len(series) % period, np.nan), series)).reshape(-1, period)
    ordered = np.sort(cycles, axis=0)
    counts = np.isfinite(cycles).sum(axis=0)
    phases = np.arange(period)
    medians = (ordered[(counts - 1) // 2, phases] + ordered[counts // 2, phases]) / 2  # NaN is sorted last
    return np.where(counts > 0, medians, _median(series))


def _median(values: Values) -> float:
    return float(np.median(values[~np.isnan(values)]))
