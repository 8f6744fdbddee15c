"""Predict a series from its trend, its daily and weekly cycles, and its jumps. Pure.

A series has one value per two hours, and NaN where samples are missing. Its parts are estimated in this order:

1. A robust regression on the changes between values gives the cycles. The changes that it cannot explain are jumps,
   such as a drop after a vacuum or a bulk load.
2. Holt's exponential smoothing follows the level and the trend of what remains.
3. Jumps that recur are continued at their past intervals. A single jump only moves the level.

Only a series that accumulates has jumps. In one that does not, such as connections, a sharp change is part of a cycle
or a spike, and spikes are removed before the smoothing.
"""

from __future__ import annotations

import itertools
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

Values = npt.NDArray[np.float64]
Indexes = npt.NDArray[np.intp]

DAY = 12  # steps
WEEK = 7 * DAY
_WEEKLY_HARMONICS = (1, 2, 3, 4, 5, 6, 8, 9, 10)  # Those around 7 let the daily cycle differ on weekends.
_JUMP_FACTOR = 4.5  # times the upper quartile of the unexplained changes, which is about 5 standard deviations
_LEVEL_FACTORS = (0.02, 0.1, 0.3, 0.6, 1.0)  # Holt's alpha
_TREND_FACTORS = (0.0, 0.01, 0.05, 0.2)  # Holt's beta
_SMOOTHING = np.array(list(itertools.product(_LEVEL_FACTORS, _TREND_FACTORS))).T
_SPIKE_WINDOW = 5  # steps; a moving median of this width removes spikes of up to two steps
_REWEIGHTINGS = 8
_OVERDUE_FACTOR = 1.5  # times the longest interval between past jumps
_SIMULATIONS = 101


class Jump(NamedTuple):
    step: int
    size: float


def predict(series: Values, steps: int, *, accumulates: bool) -> Values:
    """Return the next `steps` values. If the series `accumulates`, as used bytes do, a jump is taken to last."""
    known = np.flatnonzero(~np.isnan(series))
    if not accumulates:
        series = np.minimum(series, np.sort(series[known])[-3])  # One spike, in up to two steps, is no cycle.
    cycles, unexplained = _fit_cycles(series, known, len(series) + steps, has_jumps=accumulates)
    jumped = np.concatenate(([0.0], np.cumsum(unexplained)))
    past = np.arange(len(series))
    remainder = np.interp(past, known, series[known] - cycles[known] - jumped)
    if not accumulates:
        windows = np.lib.stride_tricks.sliding_window_view(remainder, _SPIKE_WINDOW)
        remainder[_SPIKE_WINDOW - 1 :] = np.median(windows, axis=1)
    smooth = np.concatenate((remainder, _extrapolate(remainder, steps))) + cycles
    prediction: Values = smooth[len(series) :] + jumped[-1]
    jumps = _group_jumps(known[1:], unexplained)
    for sign in (-1, 1):
        prediction += _continue_jumps([jump for jump in jumps if jump.size * sign > 0], smooth, len(series))
    return np.maximum(prediction, 0)


def _fit_cycles(series: Values, known: Indexes, length: int, *, has_jumps: bool) -> tuple[Values, Values]:
    """Return the cycles for `length` steps, and for each change between known values the part that is a jump."""
    steps = np.arange(length)
    columns = [steps, *(steps % DAY == phase for phase in range(DAY))]
    if len(known) >= WEEK + 2 * DAY:
        angle = 2 * np.pi * steps / WEEK
        columns += [wave(harmonic * angle) for harmonic in _WEEKLY_HARMONICS for wave in (np.sin, np.cos)]
    basis = np.column_stack(columns).astype(float)
    spread = np.sqrt(np.diff(known))  # A change across a gap is less certain.
    design = np.diff(basis[known], axis=0) / spread[:, None]
    changes = np.diff(series[known]) / spread
    epsilon = 1e-3 * np.abs(changes).mean() + 1e-9

    def solve(weights: Values) -> Values:
        weighted = design.T * (weights / weights.mean())
        ridge = np.diag([0.0, *[1e-3] * (len(columns) - 1)])  # for times of day without samples
        return np.linalg.solve(weighted @ design + ridge, weighted @ changes).astype(float)

    weights = np.ones(len(changes))
    if not has_jumps:
        return basis[:, 1:] @ solve(weights)[1:], np.zeros(len(changes))
    for _ in range(_REWEIGHTINGS):  # Reweighting approaches Huber's regression, which jumps hardly affect.
        misfit = np.abs(changes - design @ solve(weights))
        weights = 1 / np.maximum(misfit, np.median(misfit) + epsilon)
    is_jump = misfit > _JUMP_FACTOR * np.quantile(misfit, 0.75) + epsilon
    # A value is the mean of its step, so a jump within a step is spread over two changes.
    is_near_jump = np.convolve(is_jump, np.ones(3), "same") > 0
    coefficients = solve(np.where(is_near_jump, 1e-6, 1.0))
    cycles = basis[:, 1:] @ coefficients[1:]  # The first column is the trend.
    residuals = (changes - design @ coefficients) * spread
    return cycles, residuals * is_near_jump


def _extrapolate(values: Values, steps: int) -> Values:
    """Apply Holt's method, with the smoothing factors that predicted half a day ahead best."""
    alpha, beta = _SMOOTHING
    slope, intercept = np.polyfit(np.arange(len(values)), values, 1)
    level = np.full(len(alpha), intercept - slope)
    trend = np.full(len(alpha), slope)
    lead = DAY // 2
    predictions = np.empty((len(values), len(alpha)))
    for step, value in enumerate(values):
        correction = alpha * (value - level - trend)
        level = level + trend + correction
        trend = trend + beta * correction
        predictions[step] = level + lead * trend
    errors = np.abs(predictions[:-lead] - values[lead:, None])
    best = errors[-WEEK:].mean(axis=0).argmin()
    return np.asarray(level[best] + trend[best] * np.arange(1, steps + 1))


def _group_jumps(steps: Indexes, sizes: Values) -> list[Jump]:
    """Merge adjacent changes into one jump. A spike that reverts at once is none."""
    nonzero = np.flatnonzero(sizes)
    groups = np.split(nonzero, np.flatnonzero(np.diff(nonzero) > 1) + 1) if len(nonzero) else []
    jumps = []
    for group in groups:
        magnitudes = np.abs(sizes[group])
        net_size = sizes[group].sum()
        if abs(net_size) > magnitudes.max() / 2:
            step = steps[group][magnitudes.argmax()]
            jumps.append(Jump(int(step), float(net_size)))
    return jumps


def _continue_jumps(jumps: list[Jump], smooth: Values, now: int) -> Values:
    """Return the median sum of future jumps at each step from `now`. `smooth` is the series without any jumps."""
    zeros = np.zeros(len(smooth) - now)
    if len(jumps) < 2:
        return zeros
    large = np.quantile([abs(jump.size) for jump in jumps], 0.75)
    jumps = [jump for jump in jumps if abs(jump.size) >= large / 4]
    if len(jumps) < (3 if jumps[0].size > 0 else 2):  # Two imports are no reason to warn of a third.
        return zeros
    steps = np.array([jump.step for jump in jumps])
    sizes = np.array([jump.size for jump in jumps])
    # A scheduled job recurs after some time, and autovacuum after some growth. The more regular measure is used.
    clock = np.arange(len(smooth), dtype=float)
    growth = np.maximum.accumulate(smooth)
    if _irregularity(growth[steps]) < _irregularity(clock[steps]):
        clock = growth
    intervals = np.diff(clock[steps])
    elapsed = clock[now - 1 :] - clock[steps[-1]]
    if elapsed[0] > _OVERDUE_FACTOR * intervals.max():
        return zeros  # They have stopped, as when an old transaction blocks vacuum.
    return np.asarray(_simulate_jump_counts(intervals, elapsed, len(zeros)) * sizes.mean())


def _simulate_jump_counts(intervals: Values, elapsed: Values, steps: int) -> Values:
    """Return the median number of jumps until each future step, drawing intervals from a fitted gamma distribution.

    `elapsed` counts from the last jump. Its first value is the present, before which the next jump cannot come.
    """
    random = np.random.default_rng(0)
    variance = (intervals.std() / intervals.mean()) ** 2 * (1 + 2 / len(intervals)) + 1e-6
    count = min(steps, int(2 * elapsed[-1] / intervals.mean()) + 2)
    draws = random.gamma(1 / variance, intervals.mean() * variance, (_SIMULATIONS, count))
    pending = draws[draws > elapsed[0]]
    draws[:, 0] = random.choice(pending, _SIMULATIONS) if len(pending) else elapsed[1]
    draws[:, 0] -= np.diff(elapsed).mean() / 2  # rounds each time to the nearest step
    counts = [np.searchsorted(times, elapsed[1:], side="right") for times in draws.cumsum(axis=1)]
    return np.asarray(np.median(counts, axis=0))


def _irregularity(times: Values) -> float:
    intervals = np.diff(times)
    return float(intervals.std() / intervals.mean()) if intervals.min() > 0 else np.inf
