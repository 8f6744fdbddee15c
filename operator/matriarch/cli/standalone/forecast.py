"""Forecast a database without Kubernetes, from the history in the user's state directory."""

from __future__ import annotations

from dataclasses import replace

from matriarch.cli.standalone.insights import history_path, open_source
from matriarch.reports.forecast import Forecasts

_RECORD_HISTORY = "To record a history, keep `matriarch serve` running, or run this command every hour."


async def forecast_database(url: str) -> Forecasts:
    """Add a sample first. Raises MatriarchError if the database cannot be read."""
    source = open_source(url, history_path(url))
    await source.sample()
    result = await source.forecast()
    return result if result.forecasts else replace(result, notes=(*result.notes, _RECORD_HISTORY))
