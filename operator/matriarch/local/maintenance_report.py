"""Keep the report of a database's last maintenance run, for `maintain --last` and the dashboard."""

from __future__ import annotations

import msgspec

from matriarch.decide.maintenance.report import RunReport, parse_report
from matriarch.local import last_results

KIND = "maintenance"


def save_report(url: str, report: RunReport) -> None:
    """A dry run has changed nothing, so it must not replace the report of a real one."""
    if not report.dry_run:
        last_results.save(url, KIND, msgspec.to_builtins(report))


def load_report(url: str) -> RunReport | None:
    try:
        return parse_report(last_results.load(url, KIND))
    except ValueError:
        return None
