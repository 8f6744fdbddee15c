"""Report statements that have been running for long. Pure. The resident monitor applies this to other instances."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from matriarch.common.progress import duration
from matriarch.reports.activity import RunningStatement
from matriarch.reports.insights import Finding

_MAX_LISTED = 20  # items that are reported individually
LONG_SECONDS = 60.0


def long_statements(sessions: Iterable[RunningStatement]) -> Iterator[Finding]:
    for each in sessions:
        if each.state != "active" or each.age_seconds is None or each.age_seconds < LONG_SECONDS:
            continue
        is_expected = each.system or each.application == "pg_dump"
        yield Finding(
            id="long-running-query",
            severity="info" if is_expected else "warning",
            subject=f"process {each.pid} on {each.instance}",
            title=f"Process {each.pid} on {each.instance} has run one statement for {duration(each.age_seconds)}",
            fix="It is part of a backup, a migration, replication or maintenance. Wait for it to finish."
            if is_expected
            else each.cancel_obstacle
            or f"If it is not needed, cancel it with `matriarch activity --cancel {each.id}` or on the dashboard's "
            "Activity page. statement_timeout limits later statements.",
            evidence={
                "pid": each.pid,
                "instance": each.instance,
                "role": each.role,
                "application": each.application,
                "ageSeconds": round(each.age_seconds, 1),
                "waitEvent": each.wait_event,
                "blockedBy": ", ".join(map(str, each.blocked_by[:_MAX_LISTED])) or None,
                "statementId": each.id,
            },
            database=each.database,
            query=each.query,
        )
