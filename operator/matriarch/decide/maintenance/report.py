"""The report of a maintenance run: what was done, what it gained, and what needs attention. Pure."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Literal

import msgspec

from matriarch.common.progress import size
from matriarch.common.records import Document, MutableDocument
from matriarch.decide.maintenance.tasks import TASKS
from matriarch.reports.insights import Finding

Outcome = Literal["skipped", "done", "unfinished", "failed"]
_OUTCOMES = ("skipped", "done", "unfinished", "failed")  # when two parts of a task are merged, the later one wins
_SEVERITIES = ("critical", "warning", "info")

MAX_ENTRIES = 20  # lines and findings of one task
MAX_TEXT = 500  # characters of one line or field
MAX_BYTES = 200_000  # of all tasks as JSON; a ConfigMap holds 1 MiB

_GAINS = {
    "rowsDeleted": "rows deleted",
    "tablesAnalyzed": "tables analyzed",
    "indexesRebuilt": "indexes rebuilt",
    "bytesFreed": "freed",
}


class TaskResult(MutableDocument):
    """What one task did. It is filled in while the task runs, so an interrupted task still reports its work."""

    name: str
    outcome: Outcome = "done"
    lines: tuple[str, ...] = ()
    gains: dict[str, int] = msgspec.field(default_factory=dict)
    findings: tuple[Finding, ...] = ()

    def log(self, line: str, outcome: Outcome | None = None) -> TaskResult:
        self.lines += (line,)
        if outcome is not None and self.outcome != "failed":
            self.outcome = outcome
        return self

    def report(self, *findings: Finding) -> None:
        """Add findings, except those that an earlier attempt has added."""
        self.findings += tuple(finding for finding in findings if finding not in self.findings)

    def gain(self, name: str, amount: int) -> None:
        self.gains[name] = self.gains.get(name, 0) + amount

    @property
    def is_complete(self) -> bool:
        return self.outcome in ("done", "skipped")

    @property
    def has_found_damage(self) -> bool:
        return self.name == "integrity" and any(finding.severity == "critical" for finding in self.findings)


class RunReport(Document, kw_only=True):
    subject: str
    """The cluster or the database."""
    started_at: str
    finished_at: str
    dry_run: bool
    result: str
    """`Clean`, `NeedsAttention`, `Unfinished` or `Failed`."""
    summary: str
    gains: dict[str, int]
    tasks: tuple[TaskResult, ...]


def build_report(
    subject: str, parts: Iterable[TaskResult], *, started_at: str, finished_at: str, dry_run: bool
) -> RunReport:
    """Merge the parts of each task, bound their size, and summarize them."""
    merged: dict[str, TaskResult] = {}
    for part in parts:
        merged[part.name] = _merge(merged[part.name], part) if part.name in merged else part
    tasks = bounded([merged[name] for name in TASKS if name in merged])
    gains = sum((Counter(task.gains) for task in tasks), Counter[str]())
    summary = _summary(tasks, gains)
    return RunReport(
        subject=subject,
        started_at=started_at,
        finished_at=finished_at,
        dry_run=dry_run,
        result=_result(tasks),
        summary=f"Dry run: {summary}" if dry_run else summary,
        gains=dict(gains),
        tasks=tasks,
    )


def parse_report(document: object) -> RunReport:
    """Return a stored report. Raises ValueError if it is not valid, because users can edit its file or ConfigMap."""
    report = msgspec.convert(document, RunReport)
    try:
        datetime.fromisoformat(report.finished_at)
        _rebuilt(report, report.tasks)  # This uses the lines, gains and findings of every task.
    except (TypeError, AttributeError) as error:
        raise ValueError(f"not a valid report: {error}") from error
    if any(task.outcome not in _OUTCOMES for task in report.tasks):
        raise ValueError("not a valid report: a task has an unknown outcome")
    return report


def latest_results(newest_first: Iterable[RunReport]) -> tuple[RunReport, ...]:
    """Reduce each report to the tasks that have not run since, so that a daily run does not hide a quarterly one."""
    seen: set[tuple[str, str]] = set()
    reports = []
    for report in newest_first:
        remaining = [task for task in report.tasks if (report.subject, task.name) not in seen]
        seen.update((report.subject, task.name) for task in remaining)
        if len(remaining) == len(report.tasks):
            reports.append(report)
        elif remaining:
            reports.append(_rebuilt(report, remaining))
    return tuple(reports)


def _rebuilt(report: RunReport, tasks: Iterable[TaskResult]) -> RunReport:
    return build_report(
        report.subject, tasks, started_at=report.started_at, finished_at=report.finished_at, dry_run=report.dry_run
    )


def _result(tasks: Sequence[TaskResult]) -> str:
    outcomes = {task.outcome for task in tasks}
    if "failed" in outcomes:
        return "Failed"
    if "unfinished" in outcomes:
        return "Unfinished"
    return "NeedsAttention" if _count_problems(tasks) else "Clean"


def _summary(tasks: Sequence[TaskResult], gains: Counter[str]) -> str:
    done = sum(task.outcome == "done" for task in tasks)
    clauses = [f"{done} of {len(tasks)} tasks done"]
    for outcome in ("failed", "unfinished"):
        names = ", ".join(task.name for task in tasks if task.outcome == outcome)
        if names:
            clauses.append(f"{outcome}: {names}")

    for name, description in _GAINS.items():
        if gains[name]:
            amount = size(gains[name]) if name == "bytesFreed" else f"{gains[name]:,}"
            clauses.append(f"{amount} {description}")

    problems = _count_problems(tasks)
    if problems == 0:
        clauses.append("no finding needs attention")
    elif problems == 1:
        clauses.append("1 finding needs attention")
    else:
        clauses.append(f"{problems} findings need attention")
    return "; ".join(clauses) + "."


def _count_problems(tasks: Sequence[TaskResult]) -> int:
    return sum(finding.severity != "info" for finding in unique_findings(tasks))


def _merge(first: TaskResult, second: TaskResult) -> TaskResult:
    return TaskResult(
        first.name,
        max(first.outcome, second.outcome, key=_OUTCOMES.index),
        first.lines + second.lines,
        dict(Counter(first.gains) + Counter(second.gains)),
        first.findings + second.findings,
    )


def bounded(tasks: Sequence[TaskResult]) -> tuple[TaskResult, ...]:
    """Shorten the tasks until they fit into MAX_BYTES."""
    for entries in (MAX_ENTRIES, 8, 3, 1):
        shortened = tuple(_bounded_task(task, entries) for task in tasks)
        if len(json.dumps(msgspec.to_builtins(shortened))) <= MAX_BYTES:
            break
    return shortened


def _bounded_task(task: TaskResult, entries: int) -> TaskResult:
    """Keep the worst findings, and the first and last lines. Query text is dropped, because reports are not secret."""
    lines = task.lines
    findings = sorted(task.findings, key=lambda finding: _SEVERITIES.index(finding.severity))
    if len(findings) > entries:
        lines += (f"Only the worst {entries} of {len(findings)} findings are listed.",)
    if len(lines) > entries + 1:
        head = entries // 2
        tail = entries - head
        lines = (*lines[:head], f"({len(lines) - entries} more lines)", *lines[-tail:])
    return replace(
        task, lines=tuple(line[:MAX_TEXT] for line in lines), findings=tuple(map(_shortened, findings[:entries]))
    )


def _shortened(finding: Finding) -> Finding:
    return replace(
        finding.without_query_text(),
        subject=finding.subject[:MAX_TEXT],
        title=finding.title[:MAX_TEXT],
        fix=finding.fix[:MAX_TEXT],
        evidence={key: value for key, value in finding.evidence.items() if len(str(value)) <= MAX_TEXT},
        sql=finding.sql if len(finding.sql or "") <= MAX_TEXT else None,  # a truncated statement could do harm
    )


def unique_findings(tasks: Iterable[TaskResult]) -> list[Finding]:
    """Return the findings of all tasks, worst first. Several tasks can report the same one."""
    findings = {}
    for task in tasks:
        for finding in task.findings:
            findings[finding.id, finding.database, finding.subject] = finding
    return sorted(findings.values(), key=lambda finding: _SEVERITIES.index(finding.severity))


def format_report(report: RunReport) -> str:
    """Return the report as text. Names from the database cannot add lines or control the terminal."""
    lines = [f"Maintenance of {report.subject}, {report.started_at} to {report.finished_at}", report.summary]
    findings = unique_findings(report.tasks)
    lines += _section("Needs attention", [finding for finding in findings if finding.severity != "info"])
    lines += _section("Hints", [finding for finding in findings if finding.severity == "info"])
    lines += ["", "Tasks"]
    for task in report.tasks:
        lines.append(f"  {task.name}: {task.outcome}")
        lines += [f"    {line}" for line in task.lines]
    return "\n".join(map(_escape_unprintable, lines))


def _section(heading: str, findings: Sequence[Finding]) -> list[str]:
    if not findings:
        return []
    lines = ["", heading]
    for finding in findings:
        lines.append(f"  {finding.severity}: {_title_with_location(finding)}")
        lines += [f"    {text}" for text in (finding.fix, finding.sql) if text]
    return lines


def _title_with_location(finding: Finding) -> str:
    location = []
    if finding.database:
        location.append(f"database {finding.database}")
    if finding.query_id:
        location.append(f"query {finding.query_id}")
    return f"{finding.title} ({', '.join(location)})" if location else finding.title


def _escape_unprintable(line: str) -> str:
    return "".join(character if character.isprintable() else repr(character)[1:-1] for character in line)
