"""What the monitor needs from a database engine."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Protocol

from matriarch.common.exposition import Metrics
from matriarch.insights.source import Source
from matriarch.monitor.settings import Settings


class Engine(Protocol):
    @property
    def source(self) -> Source: ...

    async def collect(self) -> Metrics:
        """Return the engine's metrics. A database that cannot be read is reported by a metric, not by an error."""

    def analyzing(self) -> AbstractContextManager[object]:
        """Hold this during a report or an inspection. Entering it can block briefly, and raise Unavailable."""


def open_engine(settings: Settings) -> Engine:
    """Import only the engine in use, to save memory."""
    if settings.sqlite is not None:
        from matriarch.monitor.sqlite import SqliteEngine

        return SqliteEngine(settings.sqlite, settings)
    from matriarch.monitor.postgresql.engine import PostgresEngine

    return PostgresEngine(settings)
