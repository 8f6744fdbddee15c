"""The result of a failed Job says what failed, and only its log has the row that the database quoted."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from matriarch.common.errors import Refused, Unavailable
from matriarch.decide.public_errors import public_message
from matriarch.jobs.migration_spec import MigrateTask, MigrationOptions
from matriarch.jobs.result import Result
from matriarch.jobs.spec import JobSpec
from matriarch.migrations.history import ROLLED_BACK
from matriarch.migrations.rehearsal import check_rehearsal
from tests.migrations.failing_rows import MEMBERS, ROW, raising, run_job
from tests.migrations.rehearsals import back_up_and_rehearse
from tests.unit.support.sample_jobs import SPEC

ABORT = "CREATE TRIGGER no BEFORE UPDATE ON member BEGIN SELECT RAISE(ABORT, 'not ' || OLD.mail); END"
QUOTING = {
    "cast": ("postgresql", "ALTER TABLE member ALTER mail TYPE int USING mail::int", "type integer (SQLSTATE 22P02)"),
    "raise": ("postgresql", raising("cannot convert %"), "P0001"),
    "own state": ("postgresql", raising("cannot convert %", "0A000"), "0A000"),
    "timeout's state": ("postgresql", raising("waiting for %", "55P03"), "55P03"),
    "imitation": ("postgresql", raising("permission denied for table %"), "P0001"),
    "our words": ("postgresql", raising("x. It was rolled back, and none of %"), "P0001"),
    "dynamic": ("postgresql", "DO $$ BEGIN EXECUTE 'TABLE ' || (SELECT min(mail) FROM member); END $$", "42P01"),
    "sqlite raise": ("sqlite", f"{ABORT}; UPDATE member SET mail = 'a'", "Line 1"),
    "sqlite path": ("sqlite", "SELECT json_extract('{}', mail) FROM member", "Line 1"),
}


def public(message: str, reason: str) -> str:
    """Return what the controller makes of a message, and check that it has no row, even if it was cut short."""
    shortest = message.rfind(")") + 1 if "SQLSTATE" in message else 0  # PostgreSQL's own error is always short.
    assert all(ROW not in public_message(message[:length], reason) for length in range(shortest, len(message) + 1))
    result = public_message(message, reason, "WHERE")
    assert public_message(result, reason, "ELSEWHERE") == result
    return result


@pytest.mark.parametrize("case", QUOTING)
def test_a_deploy_and_the_next_check_keep_the_row_in_their_logs(request, caplog, case):
    engine, sql, kept = QUOTING[case]
    project = request.getfixturevalue(engine)
    project.prepare(MEMBERS, sql)
    result = run_job(project, "deploy")
    assert (result.ok, ROW in result.to_json(), kept in result.message) == (False, False, True)
    assert ROLLED_BACK in result.message

    (full,) = [line for line in caplog.messages if ROW in line]  # An older image reports this one.
    assert all(part in public(full, result.reason) for part in (kept, ROLLED_BACK, "WHERE"))
    if not (again := run_job(project, "check")).ok:
        assert ROW in again.message
        assert all(part in public(again.message, again.reason) for part in (kept, ROLLED_BACK, "WHERE"))


@pytest.mark.parametrize(
    ("sql", "kept"),
    [
        ("CREATE UNIQUE INDEX by_mail ON member (mail)", ("by_mail", "member.mail")),
        (
            "CREATE TABLE b (a text CONSTRAINT short CHECK (a = '')); INSERT INTO b SELECT * FROM member",
            ("short", "CHECK"),
        ),
        ("SELECT slug FROM member", ("slug", "slug")),
        ("DROP TABLE member", ("2:member", "2:member")),
    ],
)
def test_names_stay(project, sql, kept):
    project.prepare(MEMBERS, sql)
    result = run_job(project, "deploy")
    assert kept[project.engine == "sqlite"] in public(result.message, result.reason)


@pytest.mark.parametrize(("engine", "case"), [("postgresql", "cast"), ("sqlite", "sqlite raise")])
def test_a_rehearsal(request, engine, case):
    project = request.getfixturevalue(engine)
    project.prepare(MEMBERS, QUOTING[case][1])
    with pytest.raises(Refused, match=ROW) as refused:
        check_rehearsal(back_up_and_rehearse(project))
    assert QUOTING[case][2] in public(str(refused.value), refused.value.reason)


def test_an_error_that_passes_for_a_lost_connection(postgresql):
    postgresql.prepare(MEMBERS, raising("cannot reach %", "08006"))
    with pytest.raises(Unavailable, match=ROW) as lost:
        run_job(postgresql, "deploy")
    assert "WHERE" in public(str(lost.value), lost.value.reason)


def test_the_job_prints_what_another_tool_left_in_the_history_and_keeps_it_from_its_pod(sqlite, tmp_path):
    sqlite.prepare(MEMBERS, "SELECT * FROM missing")
    run_job(sqlite, "deploy")
    logs = f'Database error code: 23505\n\nERROR: could not create unique index "by_mail"\nDETAIL: Key (mail)=({ROW})'
    sqlite.sql(f"UPDATE _prisma_migrations SET logs = '{logs}' WHERE migration_name = '2'")

    task = MigrateTask(action="check", options=MigrationOptions(tool="prisma"), sqlite_path=str(tmp_path / "dev.db"))
    program = (
        f"from matriarch.common import migration_paths; migration_paths.SOURCE_FOLDER = {str(sqlite.migrations)!r}\n"
        "from matriarch.jobs.main import main; main()"
    )
    variables = {
        "PYTHONPATH": "operator",
        "MATRIARCH_JOB": JobSpec(task="migrate", cluster=SPEC.cluster, migrate=task).to_json(),
        "MATRIARCH_TERMINATION_LOG": str(tmp_path / "result"),
    }
    command = [sys.executable, "-c", program]
    job = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False, timeout=120)
    result = Result.from_json((tmp_path / "result").read_text())
    assert (result.reason, "by_mail" in result.message) == ("UnresolvedMigration", True), result.message
    assert (ROW in job.stdout, ROW in result.to_json()) == (True, False)
