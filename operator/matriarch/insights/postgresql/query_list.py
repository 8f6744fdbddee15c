"""List the most expensive statements of a period. Unlike a report, this plans nothing."""

from __future__ import annotations

from dataclasses import asdict

from matriarch.insights.history import HistoryStore
from matriarch.insights.postgresql.report import query_stats
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.statistics import transaction
from matriarch.insights.postgresql.workload import read_workload
from matriarch.insights.shorten import shorten_all
from matriarch.reports.activity import ListedQuery, QueryList


async def list_queries(server: Server, store: HistoryStore, now: float, seconds: int) -> QueryList:
    async with transaction(server.connect, server.statistics_database) as connection:
        workload = await read_workload(connection, server, store, now, seconds)
    stats = query_stats(workload)
    whole_texts = {(each.database, each.id): each.text for each in workload.statements}
    summaries = shorten_all([whole_texts[each.database, each.id] for each in stats])
    queries = (ListedQuery(**asdict(each), summary=text or None) for each, text in zip(stats, summaries, strict=True))
    notes = (*workload.notes, *(check.note for check in workload.skipped if check.area == "queries"))
    return QueryList(now, workload.window_seconds, tuple(queries), notes)
