"""The document in which forecasts travel: from a monitor to the controller, the REST API and the command line.

A monitor serves it on its plain port at `FORECAST_PATH`.
"""

from __future__ import annotations

from typing import Literal

from matriarch.common.records import Document
from matriarch.reports.insights import Finding

FORECAST_PATH = "/v1/forecast"

Resource = Literal["disk", "database-size", "connections", "transaction-ids", "sequence"]


class Estimate(Document):
    """A predicted value, and the bounds of its 90% interval."""

    value: float
    lower: float
    upper: float


class Backtest(Document):
    """How well the chosen method predicted the next 24 hours from earlier parts of the same history."""

    runs: int
    error: float
    """The mean absolute error, in the unit of the forecast."""
    straight_line_error: float
    """The same for a least-squares line."""
    method: str = "model"
    """The winner: `model`, `usual-day`, `usual-week`, `recent-level`, `usual-growth` or `recent-growth`."""


class Growth(Document):
    """Growth that is going on now, and is not a daily routine."""

    per_second: float
    lasted_seconds: float
    limit_seconds: float | None = None
    """When this rate reaches the limit, if it does within a day."""


class Curve(Document):
    """Evenly spaced values for a chart. The first predicted value follows the last observed one."""

    start_time: float
    step_seconds: float
    observed: tuple[float | None, ...]
    predicted: tuple[float, ...]
    lower: tuple[float, ...]
    upper: tuple[float, ...]


class Forecast(Document):
    """The future use of one resource, in bytes, connections, transaction ID age or sequence values."""

    resource: Resource
    subject: str
    """The instance whose volume it is, the sequence, or `server`."""
    current: float
    limit: float | None
    next_day: Estimate
    """The value in 24 hours."""
    backtest: Backtest
    history_seconds: float
    horizon_seconds: float
    """How far ahead the limit was looked for."""
    curve: Curve
    limit_seconds: float | None = None
    """When the prediction or the current growth reaches the limit. None means not within the horizon."""
    earliest_limit_seconds: float | None = None
    """When the upper bound does."""
    latest_limit_seconds: float | None = None
    """When the lower bound does."""
    database: str | None = None


class Anomaly(Document):
    """A metric that has been far above its usual range for the last 15 minutes."""

    metric: Literal["latency", "errors"]
    """The mean query time in milliseconds, or errors per second."""
    instance: str
    value: float
    usual: float
    threshold: float


class Forecasts(Document):
    """A resource with too little history has a note instead of a forecast."""

    time: float
    """Unix time. All durations count from it."""
    forecasts: tuple[Forecast, ...] = ()
    anomalies: tuple[Anomaly, ...] = ()
    findings: tuple[Finding, ...] = ()
    notes: tuple[str, ...] = ()
    volume_growth: Growth | None = None
    """In bytes. Unlike the disk forecast, it needs only 20 minutes of history."""

    @property
    def disk(self) -> Forecast | None:
        """The used bytes on the volume of the instance that made the document."""
        return next((forecast for forecast in self.forecasts if forecast.resource == "disk"), None)


def days_text(seconds: float) -> str:
    """Format a lead time no more precisely than a forecast can know it."""
    if 0 < seconds < 3000:
        return f"{max(round(seconds / 600), 1) * 10} min"
    hours = round(seconds / 3600)
    return f"{hours} h" if hours < 48 else f"{round(hours / 24)} days"
