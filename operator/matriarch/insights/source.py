"""The interface through which the monitor, `matriarch serve` and the commands read insights, whatever the engine."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from matriarch.reports.activity import Activity, Cancellation, QueryList
from matriarch.reports.insights import History, Inspection, Report, Topic

if TYPE_CHECKING:
    from matriarch.reports.forecast import Forecasts


class Source(Protocol):
    """A database and its history. Each method raises MatriarchError if the database cannot be read."""

    async def sample(self) -> None:
        """Add the current statistics to the history. This is cheap enough to run every few seconds."""

    async def history(self, seconds: float) -> History:
        """Return the key metrics of the last `seconds`."""

    async def report(self) -> Report:
        """Analyze the database and its history. The report includes query text, without literal values."""

    async def forecast(self) -> Forecasts:
        """Predict from the history alone. This takes about a second of CPU, so callers keep the result."""

    async def inspect(self, topic: Topic) -> Inspection:
        """Return a table about one topic."""

    async def queries(self, seconds: int) -> QueryList:
        """Return the statements that took the most time in the last `seconds`."""

    async def activity(self) -> Activity:
        """Return the running statements."""

    async def cancel(self, statement_id: str) -> Cancellation:
        """Cancel one of the running statements, with the privileges of the source's role."""
