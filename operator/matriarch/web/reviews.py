"""The responses for routine reviews: the reports of maintenance, and the security audit."""

from __future__ import annotations

from typing import Annotated, Literal

from matriarch.common.records import Document
from matriarch.decide.maintenance.report import RunReport
from matriarch.reports.insights import Finding


class MaintenanceReview(Document):
    reports: Annotated[
        tuple[RunReport, ...],
        "Newest first, without dry runs. An earlier report has only the tasks that have not run since. A report that "
        "cannot be read has no tasks.",
    ] = ()
    not_checked: Annotated[tuple[str, ...], "What could not be read, and why."] = ()


class AuditPart(Document):
    scope: Literal["kubernetes", "database"]
    subject: Annotated[str, "The cluster, or one of its members."]
    checked_at: Annotated[str | None, "When this part was audited, or null if there is no result."]
    findings: Annotated[tuple[Finding, ...], "Worst first."] = ()
    not_checked: Annotated[tuple[str, ...], "What could not be checked, and why."] = ()


class SecurityReview(Document):
    parts: Annotated[
        tuple[AuditPart, ...],
        "Kubernetes objects are audited for this request. A database in Kubernetes has the result of its latest "
        "maintenance task security-review or security-audit.",
    ]
