import json

from matriarch.common.reasons import Reason
from matriarch.jobs.migration_spec import FindingResult, HistoryResult, MigrationResult, TimingResult
from matriarch.jobs.result import RESULT_LIMIT, Result


def test_a_large_report_is_cut_to_its_most_important_entries():
    names = tuple(f"2026030112{n:04}_a_migration_with_a_long_name" for n in range(400))
    timings = [TimingResult(name=name, milliseconds=5) for name in names]
    timings[200] = TimingResult(name=names[200], milliseconds=9000)
    timings[399] = TimingResult(name=names[399], milliseconds=1, lost=("table Session (9 rows)",))
    findings = [FindingResult(migration=name, kind="Locking", message="Locks.") for name in names]
    findings[300] = FindingResult(migration=names[300], kind="Destructive", message="Drops.")
    history = HistoryResult(applied_count=3, pending_count=400, pending=names, failed=("broken",))
    report = MigrationResult(history=history, timings=tuple(timings), findings=tuple(findings))

    text = Result(ok=False, task="rehearse", reason=Reason.BAD_SPEC, message="m" * 700, migration=report).to_json()

    result = Result.from_json(text)
    assert len(text) <= RESULT_LIMIT
    assert len(result.message) == 700
    assert {timings[200], timings[399]} <= set(result.migration.timings)
    assert findings[300] in result.migration.findings
    assert (result.migration.history.pending_count, result.migration.history.failed) == (400, ("broken",))
    assert result.migration.history.pending[0] == names[0]


def test_a_deploy_reports_its_newest_migrations_without_gaps():
    names = [f"2026{number:010}_add_a_column_to_the_orders" for number in range(137)]
    timings = tuple(TimingResult(name=name, milliseconds=1000 - number) for number, name in enumerate(names))
    result = Result(ok=True, task="migrate", reason="Completed", message="", migration=MigrationResult(timings=timings))

    reported = [timing["name"] for timing in json.loads(result.to_json())["migration"]["timings"]]

    assert len(reported) >= 25
    assert reported == names[-len(reported) :]
