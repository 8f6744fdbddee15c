"""Report the grouped entries of a cluster's logs, and the period that each log covered. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from matriarch.decide.maintenance.log_entries import Group, LogTally, Source
from matriarch.decide.maintenance.report import TaskResult
from matriarch.decide.maintenance.tasks import DEFAULT_PERIODS
from matriarch.decide.security.rules import MANY_FAILED_LOGINS
from matriarch.reports.insights import Finding

LOG_TASKS = ("error-log", "security-review", "security-audit")
LISTED_GROUPS = 10
LISTED_OTHER_CODES = 20
MANY_DENIALS = 100

_DAYS = {"daily": 1, "weekly": 7, "monthly": 31, "quarterly": 92}
_MEANINGS = {  # of common codes, and of classes
    "08": "connection error",
    "0A": "not supported",
    "22": "invalid data",
    "22012": "division by zero",
    "23": "constraint violation",
    "23502": "not-null violation",
    "23503": "foreign key violation",
    "23505": "unique violation",
    "25": "invalid transaction state",
    "25006": "read-only transaction",
    "28": "login refused",
    "28P01": "wrong password or user",
    "3D000": "unknown database",
    "40001": "serialization failure",
    "40P01": "deadlock",
    "42": "invalid statement",
    "42501": "permission denied",
    "42601": "syntax error",
    "42703": "unknown column",
    "42P01": "unknown table",
    "53": "insufficient resources",
    "53100": "disk full",
    "53200": "out of memory",
    "53300": "too many connections",
    "54": "limit exceeded",
    "55P03": "lock not available",
    "57014": "cancelled or timed out",
    "57P01": "session terminated",
    "57P03": "server not ready",
    "58": "system error",
    "58030": "I/O error",
    "P0": "raised by PL/pgSQL",
    "XX": "internal error",
    "XX001": "corrupt data",
    "XX002": "corrupt index",
}


@dataclass(slots=True)
class Coverage:
    """The part of one container's log that was read."""

    name: str
    first: datetime | None = None
    last: datetime | None = None
    failure: str | None = None


def new_tally(task: str, period: str, now: datetime) -> LogTally:
    """A review looks back as far as the task's period. A task that is never scheduled takes its default."""
    days = _DAYS.get(period) or _DAYS[DEFAULT_PERIODS[task]]
    return LogTally(now - timedelta(days=days), security_only=task != "error-log")


def skipped_log(task: str, cause: str) -> TaskResult:
    return TaskResult(task).log(f"The log review was skipped: {cause}", "skipped")


def with_log_reviews(parts: Sequence[TaskResult], reviews: Sequence[TaskResult]) -> list[TaskResult]:
    """Add the reviews to a run's other results. The monitor's counters alone do not make `error-log` done."""
    was_skipped = any(review.name == "error-log" and review.outcome == "skipped" for review in reviews)
    results = []
    for part in parts:
        if was_skipped and part.name == "error-log" and part.outcome == "done":
            results.append(replace(part, outcome="skipped"))
        else:
            results.append(part)
    return [*results, *reviews]


def review_log(task: str, tally: LogTally, logs: Sequence[Coverage]) -> TaskResult:
    periods: dict[str, list[str]] = defaultdict(list)
    for log in logs:
        if log.first is not None and log.last is not None and log.last >= tally.since:
            period = _period(max(log.first, tally.since), log.last)
            if log.first > tally.since:
                period += " (the node has no earlier entries)"
            periods[period].append(log.name)
    failures = [log for log in logs if log.failure]
    if periods:
        covered = (f"Read the log of {', '.join(names)} from {period}." for period, names in periods.items())
        result = TaskResult(task, lines=(*_group_lines(tally), *covered))
    else:
        result = skipped_log(task, str(failures[0].failure) if failures else "the nodes have no entries.")
    for log in failures:
        extent = " to its end" if log.last else ""
        title = f"The log of {log.name} was not reviewed{extent}: {log.failure}"
        result.report(Finding("log-not-read", "warning", log.name, title, "Remove the cause, and run the task again."))
    result.report(*(_security_findings(tally) if tally.security_only else _damage_findings(tally)))
    return result


def _group_lines(tally: LogTally) -> Iterator[str]:
    kind = "Failed logins and denied permissions" if tally.security_only else "Errors"
    total_count = sum(group.count for group in tally.groups.values())
    yield f"{kind} in the logs: {total_count:,}."
    ordered = _by_importance(tally)
    for source, group in ordered[:LISTED_GROUPS]:
        origin = f"role {source.role}, client {source.client}" if source.role else f"process {source.client}"
        pods = ", ".join(sorted(group.pods))
        yield f"{group.count:,} x {_code(source)}, {origin}, on {pods}, {_period(group.first, group.last)}."
    rest = Counter[str]()
    for source, group in ordered[LISTED_GROUPS:]:
        rest[source.sqlstate] += group.count
    if rest:
        codes = ", ".join(f"{count:,} x {sqlstate}" for sqlstate, count in rest.most_common(LISTED_OTHER_CODES))
        yield f"The other groups have {rest.total():,} entries, including {codes}."
    if tally.unreadable:
        yield f"Errors that were not grouped, because they are not complete lines of JSON: {tally.unreadable:,}."


def _by_importance(tally: LogTally) -> list[tuple[Source, Group]]:
    """Each SQLSTATE's largest group comes before any second one, so that a flood of one error hides no other."""
    sources = sorted(tally.groups, key=lambda source: (not source.is_damage, -tally.groups[source].count))
    first_of_code = {source.sqlstate: source for source in reversed(sources)}
    sources.sort(key=lambda source: source != first_of_code[source.sqlstate])
    return [(source, tally.groups[source]) for source in sources]


def _damage_findings(tally: LogTally) -> Iterator[Finding]:
    counts = Counter[str]()
    for source, group in tally.groups.items():
        if source.is_damage:
            counts[_code(source)] += group.count
    for code, count in counts.items():
        fix = "Read the entries with `matriarch logs NAME --level error`."
        yield Finding("log-damage", "warning", code, f"The logs have {count:,} x {code}", fix, {"errors": count})


def _security_findings(tally: LogTally) -> Iterator[Finding]:
    clients = Counter[str]()
    roles = Counter[str]()
    for source, group in tally.groups.items():
        if source.is_failed_login:
            clients[source.client] += group.count
        else:
            roles[source.role or source.client] += group.count
    if (total := clients.total()) >= MANY_FAILED_LOGINS:
        client, count = clients.most_common(1)[0]
        title = f"The logs have {total:,} failed logins, {count:,} of them from {client}"
        fix = "Correct the client's credentials. If the client is not yours, block it with a NetworkPolicy."
        yield Finding("log-failed-logins", "warning", client, title, fix, {"logins": total, "clients": len(clients)})
    for role, count in roles.items():
        if count >= MANY_DENIALS:
            title = f"{role} was denied a permission {count:,} times"
            fix = "Read the statements with `matriarch logs NAME --level error`. Correct the client or its grants."
            yield Finding("log-denied-permissions", "warning", role, title, fix, {"errors": count})


def _code(source: Source) -> str:
    meaning = _MEANINGS.get(source.sqlstate) or _MEANINGS.get(source.sqlstate[:2])
    code = f"PANIC {source.sqlstate}" if source.is_panic else source.sqlstate
    return f"{code} ({meaning})" if meaning else code


def _period(first: datetime, last: datetime) -> str:
    return f"{first:%Y-%m-%dT%H:%MZ} to {last:%Y-%m-%dT%H:%MZ}"
