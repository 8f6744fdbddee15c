# ruff: noqa: S608 - queries are composed of constants only
"""List the statements that are running on one instance."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from matriarch.insights.postgresql.reader import Reader
from matriarch.insights.redact import redact_running
from matriarch.insights.shorten import shorten_all
from matriarch.reports.activity import Activity, RunningStatement, oldest_first
from matriarch.reports.insights import SkippedCheck
from matriarch.sql.running_sessions import CLIENT_SESSION, ID, MAX_WAITERS, OBSTACLE, OBSTACLES, OWN_SESSION

MAX_STATEMENTS = 200
MAX_TEXT_BYTES = 4096

_SYSTEM = f"(NOT {CLIENT_SESSION} OR {OWN_SESSION})"

# The sessions that wait for a lock (`waiting`), block another (`blocking`), run a statement, or have been idle in a
# transaction for a second. Those at the head of a chain of waits come first, so that the limit $1 keeps them.
#
# pg_locks shows the waits of all roles, while pg_stat_activity hides those of other roles. A parallel worker's wait
# counts as its leader's. The text is read as bytes, because it has the encoding of the session's own database.
# A statement that may have failed gets no text: after a misplaced quote, as in 'O'Brien', values look like names.
_SESSIONS = rf"""
    WITH waiting AS MATERIALIZED (
        SELECT pid, pg_blocking_pids(pid) AS blocked_by, extract(epoch FROM clock_timestamp() - since) AS seconds
        FROM (SELECT coalesce(leader_pid, pid) AS pid, min(waitstart) AS since
              FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE NOT granted
              GROUP BY coalesce(leader_pid, pid) ORDER BY since LIMIT {MAX_WAITERS}) l),
    blocking AS (SELECT unnest(blocked_by) FROM waiting)
    SELECT pid, {ID} AS id, datname AS database, usename AS role, application_name AS application, state,
           round(extract(epoch FROM clock_timestamp() - since)::numeric, 3)::float8 AS age_seconds,
           round(extract(epoch FROM clock_timestamp() - xact_start)::numeric, 3)::float8 AS transaction_seconds,
           wait_event_type || ':' || wait_event AS wait_event,
           round(coalesce(w.seconds, 0)::numeric, 3)::float8 AS waiting_seconds,
           coalesce(w.blocked_by, '{{}}') AS blocked_by, {_SYSTEM} AS system, {OBSTACLE} AS cancel_obstacle,
           CASE WHEN state IN ('active', 'idle in transaction')
                THEN substr(replace(query, E'\\', E'\\\\')::bytea, 1, {MAX_TEXT_BYTES}) END AS query,
           octet_length(query) + 4 >= least({MAX_TEXT_BYTES},
               pg_size_bytes(current_setting('track_activity_query_size'))) AS truncated,
           count(*) OVER () AS total
    FROM pg_stat_activity LEFT JOIN waiting w USING (pid),
         LATERAL (SELECT CASE state WHEN 'active' THEN query_start ELSE state_change END) started (since)
    WHERE pid <> pg_backend_pid() AND (w.pid IS NOT NULL OR pid IN (TABLE blocking) OR {CLIENT_SESSION} AND (
              state = 'active' AND NOT {OWN_SESSION}
           OR state NOT IN ('idle', 'disabled') AND since < now() - interval '1 second'))
    ORDER BY pid IN (TABLE blocking) AND w.pid IS NULL DESC, state = 'active' DESC, since LIMIT $1
"""
# Counts the sessions that this role may not see, and those with track_activities off.
_UNSEEN = f"""
    SELECT count(*) FILTER (WHERE backend_type IS NULL), count(*) FILTER (WHERE state = 'disabled')
    FROM pg_stat_activity WHERE NOT {_SYSTEM}
"""


async def read_activity(reader: Reader, instance: str, limit: int = MAX_STATEMENTS) -> Activity:
    """Return the sessions of all databases. Raises one of `reader.ERRORS`."""
    rows = await reader.fetch(_SESSIONS, limit)
    ((hidden, untracked),) = await reader.fetch(_UNSEEN)
    gaps = (
        (hidden, "this role may not see other roles' sessions", "Grant it pg_monitor."),
        (untracked, "track_activities is off", "Switch it on."),
        (rows[0]["total"] - len(rows) if rows else 0, f"only the oldest {limit} are read", None),
    )
    skipped = tuple(
        SkippedCheck("queries", f"{count} of the sessions on {instance}", cause, fix)
        for count, cause, fix in gaps
        if count
    )
    return Activity(time.time(), await asyncio.to_thread(_statements, rows, instance), skipped)


def _statements(rows: list[Any], instance: str) -> tuple[RunningStatement, ...]:
    """A long text takes milliseconds, and sessions that pile up mostly share theirs, so each is handled once."""
    texts = {raw: redact_running(raw.decode(errors="replace")) for raw in {row["query"] for row in rows} if raw}
    summaries = dict(zip(texts, shorten_all(list(texts.values())), strict=True))
    return oldest_first(_statement(row, instance, texts.get(row["query"]), summaries.get(row["query"])) for row in rows)


def _statement(row: Any, instance: str, query: str | None, summary: str | None) -> RunningStatement:
    fields = {name: value for name, value in row.items() if name != "total"}
    fields |= {
        "blocked_by": tuple(sorted(set(row["blocked_by"]))),
        "cancel_obstacle": OBSTACLES.get(row["cancel_obstacle"]),
        "query": query,
    }
    return RunningStatement(instance=instance, summary=summary, **fields)
