"""The database's own findings are separated from those about Kubernetes objects in a maintenance report."""

import ast
from pathlib import Path

from matriarch.decide.maintenance.report import TaskResult, build_report
from matriarch.decide.maintenance.stored_audit import database_audit
from matriarch.decide.security import rules
from matriarch.reports.insights import Finding

OBJECTS = TaskResult("security-review", lines=("Findings in Kubernetes: 0.", "Not checked: an object."))


def report_of(*parts):
    return build_report("orders", parts, started_at="", finished_at="", dry_run=False)


def test_the_list_of_findings_about_objects_is_complete():
    ids = set()
    for file in Path(rules.__file__).parent.glob("*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "Finding":
                ids.add(node.args[0].value)
    assert ids == rules.OBJECT_FINDINGS


def test_a_run_whose_job_failed_has_no_audit_of_the_database():
    assert database_audit(report_of(TaskResult("security-review").log("No connection.", "failed"), OBJECTS)) is None


def test_a_shortened_list_of_findings_is_noted():
    findings = tuple(Finding("public-grant", "warning", f"table_{number}", "", "") for number in range(30))
    database = TaskResult("security-review", lines=("Findings in the database: 30.",), findings=findings)
    audit = database_audit(report_of(database, OBJECTS))
    assert len(audit.findings) == 20
    assert ["30" in note for note in audit.not_checked] == [True]
