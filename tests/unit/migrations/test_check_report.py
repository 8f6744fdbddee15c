"""A check's report starts with what happens to data, and does not grow with repeated warnings."""

from __future__ import annotations

from matriarch.cli.standalone.migration_check_report import format_markdown, format_text
from matriarch.migrations.check import CheckReport
from matriarch.migrations.drivers.base import Column, Table
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.lint import lint
from matriarch.migrations.rehearsal import Rehearsal, RehearsedMigration
from matriarch.migrations.source import MigrationFile

LOCKING = "CREATE INDEX ON guest (id);\nALTER TABLE guest ADD FOREIGN KEY (id) REFERENCES guest"
LAST = "ALTER TABLE guest DROP mail;\nALTER TABLE guest ADD age int NOT NULL, ADD city text NOT NULL"


def report_after(locking_files: int) -> CheckReport:
    files = [MigrationFile(f"m{number}", LOCKING) for number in range(locking_files)]
    rehearsed = [RehearsedMigration(file.name, 9.0 if file.name == "m7" else 0.1) for file in files]
    rehearsed.append(RehearsedMigration("last", 0.0, losses=(Loss("Column", "guest", "mail", 3),)))
    tables = [Table("public", "guest", (Column("id"), Column("mail")))]
    findings = lint([*files, MigrationFile("last", LAST)], tables, "postgresql")
    return CheckReport(findings=findings, rehearsal=Rehearsal(tuple(rehearsed)))


def test_findings_about_data_come_first():
    report = report_after(10)
    assert [finding.kind for finding in report.findings[:4]] == ["Destructive", "MayFail", "MayFail", "Locking"]
    for text in (format_text(report, None), format_markdown(report, None)):
        positions = [text.index(part) for part in ("guest.mail", "m7", "guest.age", "guest.city", "CONCURRENTLY")]
        assert positions == sorted(positions)


def test_repeats_add_no_lines():
    few, many = (format_text(report_after(count), None).splitlines() for count in (10, 200))
    assert len(few) == len(many) < 15
