"""Gather the facts of a report, and apply the rules to them."""

from __future__ import annotations

from matriarch.common.errors import Refused
from matriarch.common.insights import QueryStats, Report
from matriarch.insights.history import HistoryStore
from matriarch.insights.postgresql import statistics
from matriarch.insights.postgresql.server import Server
from matriarch.insights.redact import redact


async def build_report(server: Server, store: HistoryStore, now: float) -> Report:
    async with statistics.transaction(server.connect, server.statistics_database) as connection:
        try:
            snapshot = await statistics.read_snapshot(connection, server, now)
        except Refused as error:
            return Report(now, "postgresql", 0, notes=(str(error),))
        busiest = dict(list(snapshot.statements.items())[:50])
        texts = await statistics.read_texts(connection, server, busiest)
    total = sum(counters.total_ms for counters in snapshot.statements.values()) or 1
    queries = tuple(
        QueryStats(
            key[1],
            key[0],
            c.calls,
            c.total_ms,
            c.mean_ms,
            c.rows_per_call,
            c.total_ms / total,
            query=redact(texts[key].query),
        )
        for key, c in busiest.items()
        if key in texts
    )
    return Report(now, "postgresql", now - snapshot.reset_time, queries=queries)
