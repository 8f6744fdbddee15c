"""Turn a series into a forecast, with the time at which it reaches its limit. Pure."""

from __future__ import annotations

import math

import numpy as np

from matriarch.insights.forecast.backtest import predict_with_interval
from matriarch.insights.forecast.growth import justified_daily_growth
from matriarch.insights.forecast.model import DAY, WEEK, Values
from matriarch.insights.forecast.series import STEP_SECONDS, Series
from matriarch.reports.forecast import Curve, Estimate, Forecast, Growth

TREND_SECONDS = 12 * 3600
"""Growth that has lasted this long is predicted to stay. Shorter growth is predicted to last as long again."""
_NEGLIGIBLE = 0.01  # of what is left until the limit, per day


def project(series: Series, now: float, growth: Growth | None = None) -> Forecast | None:
    """Look twice as far ahead as there are samples. Return None if the model cannot be back-tested."""
    first = min(series.values)
    present = int(now // STEP_SECONDS)
    observed = np.array([series.values.get(step, np.nan) for step in range(first, present + 1)], dtype=float)
    steps = 2 * len(series.values)
    prediction = predict_with_interval(observed, steps, accumulates=series.resource != "connections")
    if prediction is None:
        return None

    current = float(observed[-1])
    ceiling = series.ceiling or math.inf
    lead = STEP_SECONDS * np.arange(1.0, steps + 1)
    values = highest = _without_ended_growth(series, prediction.values, current)
    if growth is not None:
        lasts = growth.lasted_seconds if growth.lasted_seconds < TREND_SECONDS else math.inf
        values = np.maximum(values, current + growth.per_second * np.minimum(lead, lasts))
        highest = np.maximum(values, current + growth.per_second * np.minimum(lead, DAY * STEP_SECONDS))
    values = np.minimum(values, ceiling)
    lower = np.maximum(values - prediction.margins, 0)
    if growth is not None:
        lower = np.minimum(lower, current)  # It can end at any time.
    upper = np.minimum(highest + prediction.margins, ceiling)
    at_current_rate = growth.limit_seconds if growth is not None and series.ceiling is None else None

    def seconds_to_limit(curve: Values) -> float | None:
        reached = np.flatnonzero(np.concatenate(([current], curve)) >= (series.limit or math.inf))
        return int(reached[0]) * STEP_SECONDS if len(reached) else None

    shown = observed[-2 * WEEK :]
    return Forecast(
        series.resource,
        series.subject,
        current,
        series.limit,
        Estimate(*(round(curve[DAY - 1]) for curve in (values, lower, upper))),
        prediction.backtest,
        history_seconds=len(series.values) * STEP_SECONDS,
        horizon_seconds=steps * STEP_SECONDS,
        curve=Curve(
            now - (len(shown) - 1) * STEP_SECONDS,
            STEP_SECONDS,
            tuple(None if math.isnan(value) else round(value) for value in shown),
            *(tuple(map(round, curve[:WEEK].tolist())) for curve in (values, lower, upper)),
        ),
        limit_seconds=_earlier(seconds_to_limit(values), at_current_rate),
        earliest_limit_seconds=_earlier(seconds_to_limit(upper), at_current_rate),
        latest_limit_seconds=seconds_to_limit(lower),
        database=series.database,
    )


def _without_ended_growth(series: Series, values: Values, current: float) -> Values:
    predicted = float(values[:DAY].max()) - current
    headroom = current if series.limit is None else max(series.limit - current, 0)
    if series.samples is None or predicted <= _NEGLIGIBLE * headroom:
        return values
    justified = justified_daily_growth(series.samples, predicted)
    return values if justified >= predicted else current + justified * np.arange(1.0, len(values) + 1) / DAY


def _earlier(*seconds: float | None) -> float | None:
    return min((value for value in seconds if value is not None), default=None)
