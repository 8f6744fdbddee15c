"""Recover the audit of a database from the result of a security task. Pure.

That result merges three parts: the Job's audit of the database, the controller's audit of the Kubernetes objects, and
the review of the logs. A reader that audits the objects itself must drop that part, or a corrected fault would remain.
"""

from __future__ import annotations

from matriarch.decide.maintenance.report import RunReport, TaskResult
from matriarch.decide.maintenance.tasks import of_kind
from matriarch.decide.security.rules import OBJECT_FINDINGS
from matriarch.reports.audit import Audit

# The first line of each part. Stored reports have these words, so they cannot change.
DATABASE_HEADING = "Findings in the database:"
KUBERNETES_HEADING = "Findings in Kubernetes:"

_OMISSIONS = ("Only the worst ", "The log review was skipped")


def database_audit(report: RunReport) -> Audit | None:
    """Return the findings about the database and its logs, or None if the run did not audit the database."""
    tasks = [task for task in report.tasks if _has_audited_database(task)]
    if not tasks:
        return None
    task = tasks[-1]  # Both tasks run the same checks, and the later one reads more of the logs.
    findings = [finding for finding in task.findings if finding.id not in OBJECT_FINDINGS]
    return Audit.of(findings, _not_checked(task))


def _has_audited_database(task: TaskResult) -> bool:
    return bool(of_kind([task.name], "security")) and any(line.startswith(DATABASE_HEADING) for line in task.lines)


def _not_checked(task: TaskResult) -> list[str]:
    notes = []
    is_about_database = False
    for line in task.lines:
        if line.startswith((DATABASE_HEADING, KUBERNETES_HEADING)):
            is_about_database = line.startswith(DATABASE_HEADING)
        elif is_about_database or line.startswith(_OMISSIONS):
            notes.append(line)
    return notes
