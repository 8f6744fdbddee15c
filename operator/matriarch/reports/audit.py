"""The result of a security audit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from matriarch.common.records import Document
from matriarch.reports.insights import Finding

MAX_PER_KIND = 50


class Audit(Document):
    findings: tuple[Finding, ...] = ()
    """Worst first."""
    not_checked: tuple[str, ...] = ()
    """What the audit could not check or list, and why."""

    @classmethod
    def of(cls, findings: Iterable[Finding], not_checked: Iterable[str] = ()) -> Audit:
        """Keep the worst MAX_PER_KIND findings of each kind."""
        counts: Counter[str] = Counter()
        kept = []
        for finding in sorted(findings, key=_rank):
            counts[finding.id] += 1
            if counts[finding.id] <= MAX_PER_KIND:
                kept.append(finding)
        omissions = [
            f"Not listed: {count - MAX_PER_KIND} more {kind} findings."
            for kind, count in counts.items()
            if count > MAX_PER_KIND
        ]
        return cls(tuple(kept), (*not_checked, *omissions))

    @classmethod
    def unreadable(cls, subject: str, error: Exception) -> Audit:
        """Return the result for a database that cannot be read. Such an audit must not pass."""
        fix = "Make the database available and check your permissions, then run the audit again."
        finding = Finding(
            "audit-incomplete", "critical", subject, f"Cannot audit {subject}", fix, {"error": str(error)}
        )
        return cls((finding,), (f"Not checked: the database {subject} itself.",))

    def __add__(self, other: Audit) -> Audit:
        findings = sorted(self.findings + other.findings, key=_rank)
        return Audit(tuple(findings), tuple(dict.fromkeys(self.not_checked + other.not_checked)))

    @property
    def passed(self) -> bool:
        return all(finding.severity != "critical" for finding in self.findings)


def _rank(finding: Finding) -> int:
    return ("critical", "warning", "info").index(finding.severity)
