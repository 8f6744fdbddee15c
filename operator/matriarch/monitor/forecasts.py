"""Keep the latest forecasts, which a child process renews every five minutes.

They stay JSON here, because the document's classes would add to the resident memory.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import time
from typing import Any

from matriarch.common.cache import Cached
from matriarch.common.errors import MatriarchError
from matriarch.common.exposition import Metrics
from matriarch.insights.forecast import may_fill_soon, short_history_note
from matriarch.insights.history import HistoryStore
from matriarch.monitor.analysis import Analyses, read_outcome

MAX_AGE = 300.0  # seconds


class LatestForecasts:
    def __init__(self, analyses: Analyses, history: HistoryStore) -> None:
        self._analyses = analyses
        self._history = history
        self._outcome = Cached(self._compute, MAX_AGE)

    async def renew(self) -> None:
        """Make new forecasts if they are due. Raises MatriarchError if the latest attempt failed."""
        read_outcome(await self._outcome.get())

    async def document(self) -> Any:
        """Return the forecasts at once, unless the first ones are still being made. Raises MatriarchError."""
        return read_outcome(await self._outcome.latest(0) or await self._outcome.get())

    async def findings(self) -> list[Any]:
        try:
            return list((await self.document())["findings"])
        except MatriarchError:
            return []

    async def add_metrics(self, metrics: Metrics) -> None:
        outcome = await self._outcome.latest(0)
        with contextlib.suppress(MatriarchError):
            document = read_outcome(outcome) if outcome else {}
            if (seconds := (document.get("volumeGrowth") or {}).get("limitSeconds")) is not None:
                metrics.add(
                    "matriarch_forecast_volume_full_seconds",
                    "Time until the volume is full at its current rate of growth, if that is within a day.",
                    seconds,
                )
            for forecast in document.get("forecasts", ()):
                labels = {name: forecast[name] for name in ("resource", "subject")} | {"datname": forecast["database"]}
                seconds = forecast["limitSeconds"]
                metrics.add(
                    "matriarch_forecast_limit_seconds",
                    "Predicted time until a resource reaches its limit, or +Inf if not within the horizon.",
                    math.inf if seconds is None else seconds,
                    labels,
                )
                metrics.add(
                    "matriarch_forecast_error_ratio",
                    "Back-tested mean error of the forecast for the next day, relative to the limit.",
                    forecast["backtest"]["error"] / (forecast["limit"] or math.nan),
                    labels,
                )

    async def _compute(self) -> bytes:
        now = time.time()
        note = await asyncio.to_thread(short_history_note, self._history, now)
        if note and not await asyncio.to_thread(may_fill_soon, self._history, now):  # needs no child
            empty = {"time": now, "forecasts": [], "anomalies": [], "findings": [], "notes": [note]}
            return json.dumps({"document": empty}).encode()
        return await self._analyses.run("forecast")
