"""Make all forecasts and find the anomalies. This reads only the history, so it works while the database is down."""

from __future__ import annotations

from dataclasses import replace

from matriarch.insights.forecast import MIN_HISTORY_SECONDS, rules, short_history_note
from matriarch.insights.forecast.anomalies import find_anomalies
from matriarch.insights.forecast.growth import current_growth
from matriarch.insights.forecast.series import STEP_SECONDS, Series, read_series
from matriarch.insights.history import DAY, HOUR, HistoryStore
from matriarch.reports.forecast import Forecast, Forecasts, Growth
from matriarch.reports.insights import Finding, worst_first


def build_forecasts(store: HistoryStore, instance: str, now: float) -> Forecasts:
    all_series = list(read_series(store, instance, now))
    notes = [] if all_series else [f"There are no forecasts, because {instance} has no sample in the last hour."]
    forecasts = []
    findings = []
    volume_growth = None
    for series in all_series:
        growth = current_growth(series.samples, series.limit) if series.samples else None
        forecast = _forecast(series, now, growth)
        if series.resource == "disk":
            volume_growth = growth
        if finding := _finding(series, forecast, growth):
            findings.append(finding)
        if forecast:
            forecasts.append(forecast)
        else:
            notes.append(
                f"No {series.resource} forecast for {series.subject}: it needs {MIN_HISTORY_SECONDS // DAY} days of "
                f"samples without long gaps, and has {len(series.values) * STEP_SECONDS / DAY:.1f}."
            )
    if note := short_history_note(store, now):
        return Forecasts(now, findings=worst_first(findings), notes=(note,), volume_growth=volume_growth)
    anomalies = tuple(find_anomalies(store.metrics(2 * HOUR, now), store.metrics(7 * DAY, now), now))
    findings += map(rules.anomaly_finding, anomalies)
    return Forecasts(now, tuple(forecasts), anomalies, worst_first(findings), tuple(notes), volume_growth)


def _finding(series: Series, forecast: Forecast | None, growth: Growth | None) -> Finding | None:
    """Report whichever reaches the limit first: the prediction, or a volume's current growth."""
    predicted = rules.forecast_finding(forecast) if forecast else None
    if series.resource != "disk" or growth is None or (forecast and forecast.limit_seconds != growth.limit_seconds):
        return predicted
    finding = rules.volume_growth_finding(series.subject, series.values[max(series.values)], series.limit or 0, growth)
    return replace(finding, evidence={**predicted.evidence, **finding.evidence}) if finding and predicted else finding


def _forecast(series: Series, now: float, growth: Growth | None) -> Forecast | None:
    if len(series.values) * STEP_SECONDS < MIN_HISTORY_SECONDS:
        return None
    from matriarch.insights.forecast.projection import project  # imports numpy

    return project(series, now, growth)
