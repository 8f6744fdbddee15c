"""Combine the history of all instances with the live statistics of this one into the workload of a report."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from matriarch.common.errors import Refused
from matriarch.insights.history import (
    DAY,
    HOUR,
    STATEMENT_STEPS,
    Counters,
    HistoryStore,
    Key,
    Snapshot,
    StatementText,
    add_counters,
)
from matriarch.insights.postgresql.own_work import is_workload
from matriarch.insights.postgresql.server import Server
from matriarch.insights.postgresql.statements import Statement
from matriarch.insights.postgresql.statistics import read_snapshot, read_texts
from matriarch.insights.redact import redact
from matriarch.reports.insights import SkippedCheck

if TYPE_CHECKING:
    from matriarch.insights.postgresql.statistics import Connection

WINDOW_SECONDS = HOUR
BASELINE_SECONDS = 7 * DAY
MIN_HISTORY_SECONDS = 600
STATEMENTS_PER_RANKING = 150

_OTHER_ENCODINGS = """
SELECT oid, datname FROM pg_database
 WHERE datallowconn AND pg_encoding_to_char(encoding) <> ALL (
           SELECT current_setting('server_encoding') EXCEPT SELECT 'SQL_ASCII') ORDER BY 2 LIMIT 5"""


@dataclass(frozen=True, slots=True)
class Workload:
    window_seconds: float
    total_ms: float
    statements: list[Statement]
    """Those with the most time in the window come first."""
    notes: list[str]
    skipped: list[SkippedCheck] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Stored:
    baseline: Snapshot | None
    first_time: float | None
    recent: dict[Key, Counters]
    recent_on_peers: dict[Key, Counters]
    day: dict[Key, Counters]
    previous: dict[Key, Counters]
    texts: dict[Key, StatementText]


async def read_workload(
    connection: Connection, server: Server, store: HistoryStore, now: float, seconds: int = WINDOW_SECONDS
) -> Workload:
    start = now - seconds
    start -= start % min(step for step, retention in STATEMENT_STEPS.items() if seconds <= retention)
    # The history comes first. Against a newer baseline, the live counters would look as if they had been reset.
    stored = await asyncio.to_thread(_read_history, store, server.instance, start, now)
    notes = [f"The history is not available: {store.error}."] if store.error else []
    try:
        snapshot = await read_snapshot(connection, server, now)
    except Refused as error:
        return Workload(0, 0, [], notes, _skip("statement statistics", str(error)))
    skipped = []
    if not await connection.fetchval("SELECT pg_has_role('pg_read_all_stats', 'USAGE')"):
        skipped += _skip("other roles' queries", "this role sees only its own", "Grant it pg_monitor.")

    baseline = stored.baseline
    first_time = stored.first_time or now
    is_too_short = now - first_time < MIN_HISTORY_SECONDS and snapshot.reset_time < max(start, now - HOUR)
    if baseline is None or now - baseline.time > MIN_HISTORY_SECONDS or is_too_short:
        recent = stored.recent_on_peers
        add_counters(recent, snapshot.statements)
        day = recent
        previous = {}
        window = now - snapshot.reset_time
        notes.append("There is no history yet. Queries count since the last statistics reset, without regressions.")
    else:
        recent = stored.recent
        day = stored.day
        previous = stored.previous
        window = now - max(start, first_time)
        latest = snapshot.since(baseline)
        add_counters(recent, latest)
        add_counters(day, latest)

    keys = _top_statements(recent, day)
    texts = stored.texts | await read_texts(connection, server, keys)
    if unknown := sum(key in snapshot.statements and key not in texts for key in keys):
        skipped += await _skip_unknown_texts(connection, unknown)
    total_ms = sum(counters.total_ms for counters in recent.values())
    statements = []
    for key in keys:
        role, text = texts.get(key, ("", ""))
        statement = Statement(
            *key, role, redact(text), recent.get(key, Counters()), day.get(key, Counters()), previous.get(key)
        )
        if is_workload(statement.text):
            statements.append(statement)
        else:
            total_ms -= statement.recent.total_ms
    statements.sort(key=lambda statement: -statement.recent.total_ms)
    return Workload(max(window, 0), total_ms, statements, notes, skipped)


def _top_statements(recent: dict[Key, Counters], day: dict[Key, Counters]) -> dict[Key, None]:
    """Return the leaders of three rankings as an ordered set."""
    rankings = (
        sorted(recent, key=lambda key: -recent[key].total_ms),
        sorted(recent, key=lambda key: -recent[key].calls),
        sorted(day, key=lambda key: -day[key].total_ms),
    )
    return dict.fromkeys(key for ranking in rankings for key in ranking[:STATEMENTS_PER_RANKING])


def _skip(what: str, cause: str, fix: str | None = None) -> list[SkippedCheck]:
    return [
        SkippedCheck("queries", what, cause, fix),
        SkippedCheck("indexes", "index advice", f"it needs {what}"),
    ]


async def _skip_unknown_texts(connection: Connection, count: int) -> list[SkippedCheck]:
    """`pg_stat_statements` returns no text at all if it cannot convert one of them to the reader's encoding."""
    cause = f"pg_stat_statements returned no text for {count} statements"
    fix = "Ask again."
    if suspects := await connection.fetch(_OTHER_ENCODINGS):
        databases = ", ".join(name for _, name in suspects)
        cause += f", probably because of the encoding of a statement in {databases}"
        resets = ", ".join(f"pg_stat_statements_reset(0, {oid}, 0)" for oid, _ in suspects)
        fix = f"As a superuser, set pg_stat_statements.track = none for that database, and run SELECT {resets}."
    return _skip("query texts", cause, fix)


def _read_history(store: HistoryStore, instance: str, start: float, now: float) -> _Stored:
    for _ in range(3):  # The monitor may store a snapshot between these reads.
        stored = _Stored(
            baseline=store.last_snapshot(instance),
            first_time=store.first_statement_time(instance) if now - start < 2 * HOUR else store.statements_begin(now),
            recent=store.statements(start),
            recent_on_peers=store.statements(start, without_instance=instance),
            day=store.statements(now - DAY),
            previous=store.statements(start - BASELINE_SECONDS, start),
            texts=store.texts(),
        )
        if store.last_snapshot(instance) == stored.baseline:
            break
    return stored
