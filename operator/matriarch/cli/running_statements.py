"""Show and cancel running statements, in a cluster or at a URL."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from matriarch.cli import insights_output as out
from matriarch.cli import terminal
from matriarch.cli.dashboard.backend import ProxiedMonitors
from matriarch.cli.kubernetes.cluster import call, get_cluster
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.common import console
from matriarch.common.progress import duration
from matriarch.insights.shorten import shorten_all
from matriarch.kube.client import Object
from matriarch.local.insights import open_source
from matriarch.reports.activity import STATEMENT_ID, Activity, Cancellation, RunningStatement
from matriarch.web.kubernetes import activity as cluster_activity

T = TypeVar("T")

_QUERY_WIDTH = 80
_BLOCKERS_SHOWN = 3
_UNCHANGED = "nothing was changed"
_UNKNOWN = "the statement may have been cancelled"
_NO_TEXT = "Query text is hidden. It needs the permission to `get` the Secret <cluster>-insights."


@dataclass(frozen=True, slots=True)
class AtUrl:
    url: str

    def read(self) -> Activity:
        return terminal.run(out.with_printable_errors(open_source(self.url).activity()), interrupted=_UNCHANGED)

    def cancel(self, statement_id: str) -> Cancellation:
        return terminal.run(out.with_printable_errors(open_source(self.url).cancel(statement_id)), interrupted=_UNKNOWN)


@dataclass(frozen=True, slots=True)
class InCluster:
    name: str
    namespace: str | None

    def read(self) -> Activity:
        return self._call(cluster_activity.list_activity, _UNCHANGED)

    def cancel(self, statement_id: str) -> Cancellation:
        return self._call(
            lambda kube, monitors, cluster: cluster_activity.cancel(kube, monitors, cluster, statement_id), _UNKNOWN
        )

    def _call(self, action: Callable[[PodClient, ProxiedMonitors, Object], Awaitable[T]], interrupted: str) -> T:
        async def work(kube: PodClient, here: str) -> T:
            cluster = await get_cluster(kube, here, self.name)
            return await out.with_printable_errors(action(kube, ProxiedMonitors(kube), cluster))

        return call(work, self.namespace, interrupted=interrupted)


def show(target: AtUrl | InCluster, *, as_json: bool) -> None:
    activity = target.read()
    empty = "No statement is running" + (" in the sessions that could be read." if activity.skipped else ".")
    notes = [gap.note for gap in activity.skipped] + ([] if activity.has_query_text else [_NO_TEXT])
    text = _table(activity.statements) if activity.statements else empty
    out.show_report(activity, text, notes, ok=True, as_json=as_json)


def cancel(target: AtUrl | InCluster, statement_id: str, *, yes: bool, as_json: bool) -> None:
    if not STATEMENT_ID.fullmatch(statement_id):
        terminal.usage(
            "--cancel needs a value of the ID column, such as 4711-64c1f0a2b3d4e. A process ID is not enough, because "
            "the process may have started another statement."
        )
    activity = target.read()
    statement = activity.cancellable(statement_id)
    console.note(_table([statement]))
    if statement.state == "active":
        question = "Cancel this statement? Its client gets an error, and its transaction fails."
    else:
        question = "End this session, which blocks others? Its transaction is rolled back, and its connection closed."
    terminal.confirm(question, yes=yes)
    result = target.cancel(statement_id)
    out.show_report(result, console.printable(result.message), ok=result.ended, as_json=as_json)


def _table(statements: Sequence[RunningStatement]) -> str:
    queries = shorten_all([statement.query or "-" for statement in statements], _QUERY_WIDTH)
    rows = [_row(statement, query) for statement, query in zip(statements, queries, strict=True)]
    return terminal.table(("INSTANCE", "PID", "AGE", "STATE", "WAIT", "BLOCKED BY", "SESSION", "ID", "QUERY"), rows)


def _row(statement: RunningStatement, query: str) -> tuple[str, ...]:
    role = statement.role or "-"
    database = statement.database or "-"
    return (
        statement.instance,
        str(statement.pid),
        "-" if statement.age_seconds is None else duration(statement.age_seconds),
        statement.state or "hidden",
        statement.wait_event or "-",
        _blockers(statement.blocked_by),
        f"{role}@{database}",
        statement.id or "-",
        f"{query} (truncated)" if statement.truncated else query,
    )


def _blockers(pids: Sequence[int]) -> str:
    # PostgreSQL reports a prepared transaction as process 0.
    names = [str(pid or "prepared") for pid in pids[:_BLOCKERS_SHOWN]]
    if len(pids) > _BLOCKERS_SHOWN:
        names.append("...")
    return ",".join(names) or "-"
