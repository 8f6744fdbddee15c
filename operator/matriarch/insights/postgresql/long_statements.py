"""Report statements that have been running for long. Pure. The resident monitor applies this to other instances."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from matriarch.common.progress import duration
from matriarch.reports.activity import RunningStatement
from matriarch.reports.insights import Finding

_MAX_LISTED = 20  # items that are reported individually
LONG_SECONDS = 60.0


def long_statements(sessions: Iterable[RunningStatement]) -> Iterator[Finding]:
    for session in sessions:
        if session.state != "active" or session.age_seconds is None or session.age_seconds < LONG_SECONDS:
            continue
        is_expected = session.system or session.application == "pg_dump"
        if is_expected:
            fix = "It is part of a backup, a migration, replication or maintenance. Wait for it to finish."
        elif session.cancel_obstacle:
            fix = session.cancel_obstacle
        else:
            fix = (
                f"If it is not needed, cancel it with `matriarch activity --cancel {session.id}` or on the dashboard's "
                "Activity page. statement_timeout limits later statements."
            )
        age = duration(session.age_seconds)
        yield Finding(
            id="long-running-query",
            severity="info" if is_expected else "warning",
            subject=f"process {session.pid} on {session.instance}",
            title=f"Process {session.pid} on {session.instance} has run one statement for {age}",
            fix=fix,
            evidence={
                "pid": session.pid,
                "instance": session.instance,
                "role": session.role,
                "application": session.application,
                "ageSeconds": round(session.age_seconds, 1),
                "waitEvent": session.wait_event,
                "blockedBy": ", ".join(map(str, session.blocked_by[:_MAX_LISTED])) or None,
                "statementId": session.id,
            },
            database=session.database,
            query=session.query,
        )
