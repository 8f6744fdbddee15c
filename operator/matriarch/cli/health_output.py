"""Format a database's assessment for `status` and `doctor`."""

from __future__ import annotations

from matriarch.common.console import printable
from matriarch.reports.health import Assessment

LABEL_WIDTH = 12


def assessment_lines(assessment: Assessment) -> list[str]:
    """Return what would be lost now, and then each problem with its next step."""
    lines = [assessment.summary]
    for problem in assessment.problems:
        lines.append(f"{problem.severity:<{LABEL_WIDTH}}{problem.type}: {problem.message}")
        lines.append(f"{'':<{LABEL_WIDTH}}next: {problem.next_step}")
    return [printable(line) for line in lines]


def advice_lines(assessment: Assessment) -> list[str]:
    return [printable(f"{'advice':<{LABEL_WIDTH}}{entry.type}: {entry.message}") for entry in assessment.advice]
