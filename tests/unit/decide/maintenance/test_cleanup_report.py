"""The report accounts for every part of a clean-up."""

from matriarch.decide.maintenance.report import TaskResult, build_report, format_report
from matriarch.reports.insights import Finding


def test_no_deleted_row_line_or_finding_is_left_out():
    finding = Finding("cleanup-unreadable", "warning", "invite", "Unreadable times", "Convert them.")
    first = TaskResult("cleanup", gains={"rowsDeleted": 7}).log("from token").log("from cart\x1b[2J")
    second = TaskResult("cleanup", gains={"rowsDeleted": 5}, findings=(finding,)).log("from invite")
    report = build_report("orders", [first, second], started_at="a", finished_at="b", dry_run=False)
    assert report.gains == {"rowsDeleted": 12}
    text = format_report(report)
    for expected in (report.summary, "from token\n", "from cart\\x1b[2J", "from invite", finding.title, finding.fix):
        assert text.count(expected) == 1
