"""Choose the method that predicted the series' own past best, and derive the interval from its errors. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

import numpy as np

from matriarch.insights.forecast import baselines
from matriarch.insights.forecast.model import DAY, Values, predict
from matriarch.reports.forecast import Backtest

MIN_RUNS = 4
MAX_RUNS = 24
COVERAGE = 0.9
_MIN_TRAINING = 2 * DAY
_REQUIRED_LEAD = 1.1  # over the first method, because a smaller lead in so few runs is often chance

Methods = Mapping[str, Callable[[Values, int], Values]]
LEVEL_METHODS: Methods = {
    "usual-day": baselines.usual_day,
    "usual-week": baselines.usual_week,
    "recent-level": baselines.recent_level,
    "model": partial(predict, accumulates=False),
}
GROWTH_METHODS: Methods = {
    "usual-growth": baselines.usual_growth,
    "recent-growth": baselines.recent_growth,
    "model": partial(predict, accumulates=True),
}


@dataclass(frozen=True, slots=True)
class Prediction:
    values: Values
    margins: Values
    """Half the width of the interval at each step."""
    backtest: Backtest


def predict_with_interval(series: Values, steps: int, *, accumulates: bool) -> Prediction | None:
    """Return None if the series is too short or has too many gaps for a back-test."""
    is_known = ~np.isnan(series)
    origins = [
        origin
        for origin in range(len(series) - DAY, 0, -1)
        if is_known[origin - 1] and is_known[origin + DAY - 1] and is_known[:origin].sum() >= _MIN_TRAINING
    ][: 14 * DAY]
    if len(origins) < MIN_RUNS:
        return None
    days = len(origins) / DAY
    origins = origins[:: -(-len(origins) // MAX_RUNS)]
    actual = np.array([series[origin : origin + DAY] for origin in origins])

    def errors_of(method: Callable[[Values, int], Values]) -> Values:
        return np.asarray(np.abs(actual - [method(series[:origin], DAY) for origin in origins]))

    methods = GROWTH_METHODS if accumulates else LEVEL_METHODS
    errors = {name: errors_of(method) for name, method in methods.items()}
    first = next(iter(methods))
    means = {name: float(np.nanmean(model_errors)) for name, model_errors in errors.items()}
    best = min(means, key=lambda name: means[name] * (1 if name == first else _REQUIRED_LEAD))
    backtest = Backtest(len(origins), means[best], float(np.nanmean(errors_of(baselines.straight_line))), best)
    return Prediction(methods[best](series, steps), _margins(errors[best], days, steps), backtest)


def _margins(errors: Values, days: float, steps: int) -> Values:
    """Take the margin at one day from the errors, and let it grow beyond that day as they did within it."""
    late = errors[:, -DAY // 4 :]
    margin = np.nanquantile(late, COVERAGE) * (1 + 1 / days)  # A few days understate the error.
    early = errors[:, : DAY // 2]
    early_error = np.nanmean(early) if np.isfinite(early).any() else 0.0
    # The mean lead times of the two parts are 3.5 and 11 steps.
    power = np.log((np.nanmean(late) + 1e-9) / (early_error + 1e-9)) / np.log(11 / 3.5)
    lead_days = np.arange(1, steps + 1) / DAY
    return np.asarray(margin * lead_days ** np.where(lead_days < 1, 0.2, np.clip(power, 0.3, 1)))
