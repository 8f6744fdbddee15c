"""The documents about running statements, and about the statements of a chosen period.

Only `query` and `summary` hold a user's SQL, and never with literal values. They are None for callers without the
permission for query text.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace

from matriarch.common.errors import Refused
from matriarch.common.records import Document
from matriarch.reports.insights import QueryStats, SkippedCheck

ACTIVITY_PATH = "/v1/activity"
QUERIES_PATH = "/v1/queries"
QUERY_RANGES = {"15m": 900, "1h": 3600, "6h": 21_600, "24h": 86_400, "7d": 604_800}
STATEMENT_ID = re.compile(r"[0-9]{1,10}-[0-9a-f]{1,16}")


class RunningStatement(Document):
    """A session that runs a statement, is idle in a transaction, or blocks another session."""

    pid: int
    instance: str = ""
    id: str | None = None
    """The process, and when its statement started or it became idle. Its next statement has another ID."""
    database: str | None = None
    role: str | None = None
    application: str | None = None
    state: str | None = None
    """As in `pg_stat_activity`. None if the reading role may not see this session."""
    age_seconds: float | None = None
    """How long the statement has run, or how long the session has been idle."""
    transaction_seconds: float | None = None
    wait_event: str | None = None
    """The type and the name, such as `Lock:transactionid`."""
    waiting_seconds: float = 0.0
    """How long it has waited for a lock."""
    blocked_by: tuple[int, ...] = ()
    """Processes on the same instance. 0 stands for a prepared transaction."""
    system: bool = False
    """Whether the session belongs to Matriarch, to replication or to PostgreSQL itself."""
    cancel_obstacle: str | None = None
    """Why the statement cannot be cancelled, or None if it can. Cancelling an idle blocker ends its session."""
    query: str | None = None
    """An idle session has its last statement here."""
    summary: str | None = None
    truncated: bool = False
    """Whether `query` is only the beginning of the statement."""


class Activity(Document):
    """What is running now, oldest first."""

    time: float
    statements: tuple[RunningStatement, ...] = ()
    skipped: tuple[SkippedCheck, ...] = ()
    """The instances and sessions that are missing from the list, with the cause."""
    has_query_text: bool = True

    def without_query_text(self) -> Activity:
        statements = tuple(replace(statement, query=None, summary=None) for statement in self.statements)
        return replace(self, statements=statements, has_query_text=False)

    def cancellable(self, statement_id: str) -> RunningStatement:
        """Return the statement with this ID. Raises MatriarchError unless it can be cancelled."""
        found = next((statement for statement in self.statements if statement.id == statement_id), None)
        if found is None and self.skipped:
            message = f"The statement has ended or cannot be seen, so nothing was cancelled. {self.skipped[0].note}"
            raise Refused(message, reason="StatementNotVisible")
        if found is None:
            raise statement_ended()
        if found.cancel_obstacle:
            raise Refused(f"Process {found.pid} was not cancelled. {found.cancel_obstacle}", reason="NotCancellable")
        return found


class Cancellation(Document):
    """PostgreSQL has sent the signal that cancels the statement, or that ends the idle blocker."""

    id: str
    instance: str
    pid: int
    ended: bool
    """False if the statement still ran two seconds later."""
    message: str


class ListedQuery(QueryStats):
    """The statistics of a statement, with a short text that differs from the others in its list."""

    summary: str | None = None
    is_ddl: bool = False
    """Whether it changes the schema or is maintenance, such as VACUUM. These are ranked apart from the others."""


class QueryList(Document):
    """The statements that took the most time within a period."""

    time: float
    window_seconds: float
    """The period that the numbers cover. It starts with a step of the history, or where the history starts."""
    queries: tuple[ListedQuery, ...] = ()
    notes: tuple[str, ...] = ()
    has_query_text: bool = True

    def without_query_text(self) -> QueryList:
        queries = tuple(replace(query, query=None, summary=None) for query in self.queries)
        return replace(self, queries=queries, has_query_text=False)


def oldest_first(statements: Iterable[RunningStatement]) -> tuple[RunningStatement, ...]:
    return tuple(sorted(statements, key=lambda each: -(each.age_seconds or each.waiting_seconds)))


def statement_ended() -> Refused:
    return Refused("The statement is no longer running. Nothing was cancelled.", reason="StatementEnded")


def sqlite_has_no_activity() -> Refused:
    message = (
        "SQLite does not report statements. `matriarch inspect connections` shows the processes that use the file."
    )
    return Refused(message, reason="UnsupportedByEngine")
