"""Format forecasts for a terminal."""

from __future__ import annotations

from matriarch.cli.insights_output import format_findings
from matriarch.cli.terminal import table
from matriarch.common.progress import size
from matriarch.reports.forecast import Forecast, Forecasts, days_text

_HEAD = ("RESOURCE", "NOW", "LIMIT", "IN 24 H (90% INTERVAL)", "METHOD", "ERROR", "LIMIT REACHED")
_LEGEND = "METHOD won a back-test of one-day forecasts on this history, and ERROR is its mean error there."


def format_forecasts(result: Forecasts) -> str:
    if not result.forecasts:
        return format_findings(result.findings) if result.findings else "No forecasts."
    return f"{table(_HEAD, map(_row, result.forecasts))}\n{_LEGEND}\n\n{format_findings(result.findings)}"


def _row(forecast: Forecast) -> tuple[str, ...]:
    def amount(value: float) -> str:
        if forecast.resource in ("disk", "database-size"):
            return size(round(value))
        return f"{value:.3g}" if value < 100 or value >= 1e12 else f"{value:,.0f}"

    name = ".".join(filter(None, (forecast.database, forecast.subject)))
    day = forecast.next_day
    return (
        f"{forecast.resource} {name}" if forecast.resource == "sequence" else forecast.resource,
        amount(forecast.current),
        "-" if forecast.limit is None else amount(forecast.limit),
        f"{amount(day.value)} ({amount(day.lower)} to {amount(day.upper)})",
        forecast.backtest.method,
        amount(forecast.backtest.error),
        _limit_reached(forecast),
    )


def _limit_reached(forecast: Forecast) -> str:
    expected = forecast.limit_seconds
    earliest = forecast.earliest_limit_seconds
    latest = forecast.latest_limit_seconds
    if forecast.limit is None:
        return "-"
    if earliest is None:
        return f"not within {days_text(forecast.horizon_seconds)}"
    if expected is None:
        return f"possibly in {days_text(earliest)}"
    if expected == 0:
        return "now"
    return f"in {days_text(expected)} ({days_text(earliest)} {f'to {days_text(latest)}' if latest else 'or later'})"
