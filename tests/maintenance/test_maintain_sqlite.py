"""`matriarch maintain` on a SQLite file."""

from __future__ import annotations

import asyncio
import contextlib
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

import apsw
import pytest

from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.jobs.maintenance_spec import MaintainTask
from matriarch.maintenance import sqlite
from matriarch.maintenance.runner import Runner
from tests.insights.health.cli import json_output, matriarch


@pytest.fixture
def database(tmp_path):
    with contextlib.closing(apsw.Connection(str(tmp_path / "dev.db"))) as connection:
        connection.execute("CREATE TABLE Session (id INTEGER PRIMARY KEY, expires DATETIME)")
        yield connection


def run(database, task, table="Session", column="expires", seconds=60, **options):
    deadline = (datetime.now(UTC) + timedelta(seconds=seconds)).isoformat()
    cleanup = Cleanup(table=table, column=column, older_than_days=0)
    spec = MaintainTask(tasks=(task,), deadline=deadline, cleanups=(cleanup,), **options)
    return asyncio.run(Runner(sqlite.SqliteDatabase(Path(database.filename), spec), spec, ()).run())[0]


def forms(time):
    """The ways in which Prisma and SQLite store a time."""
    return [
        int(time.timestamp() * 1000),
        time.isoformat(timespec="milliseconds"),
        f"{time:%Y-%m-%dT%H:%M:%S}.000Z",
        f"{time:%Y-%m-%d %H:%M:%S}",
        time.astimezone(timezone(timedelta(hours=9))).isoformat(),
        time.astimezone(timezone(timedelta(hours=-9))).isoformat(),
    ]


@pytest.mark.parametrize("journal", ["wal", "delete"])
@pytest.mark.core
def test_every_form_of_a_time_is_read_and_other_values_are_kept(database, journal):
    database.execute(f"PRAGMA journal_mode = {journal}").fetchall()
    database.execute("CREATE TABLE _prisma_migrations (id)")
    now = datetime.now(UTC)
    hour = timedelta(hours=1)
    kept = [*forms(now + hour), None, int((now + hour).timestamp()), 0, "never", "12:00", b"\x00"]
    database.executemany("INSERT INTO Session (expires) VALUES (?)", [(v,) for v in (*forms(now - hour), *kept)])
    assert run(database, "cleanup", dry_run=True).gains == {"rowsDeleted": 0}
    result = run(database, "cleanup", batch_size=4)
    assert (result.outcome, result.gains) == ("done", {"rowsDeleted": 6})
    assert [(finding.id, finding.evidence) for finding in result.findings] == [("cleanup-unreadable", {"rows": 5})]
    assert database.execute("SELECT expires FROM Session ORDER BY id").get == kept


@pytest.mark.core
def test_deletes_cascade_in_a_table_without_rowid_and_with_odd_names(database):
    database.execute("""
        CREATE TABLE "a""; b" (x, y, "when?" DATETIME, PRIMARY KEY (y, x)) WITHOUT ROWID;
        CREATE TABLE child (x, y, FOREIGN KEY (y, x) REFERENCES "a""; b" ON DELETE CASCADE);
        INSERT INTO "a""; b" VALUES (1, 1, '2020-01-01'), (2, 1, '2999-01-01'), (3, 1, '2020-01-01');
        INSERT INTO child VALUES (1, 1), (2, 1)
    """)
    assert run(database, "cleanup", 'a"; b', "when?", batch_size=2).gains == {"rowsDeleted": 2}
    assert database.execute("SELECT x FROM child").get == 2


@pytest.mark.parametrize(("table", "column"), [("Nope", "expires"), ("Session", "2020-01-01")])
@pytest.mark.core
def test_an_unknown_name_deletes_nothing(database, table, column):
    database.execute("INSERT INTO Session VALUES (1, '2020-01-01')")
    assert run(database, "cleanup", table, column).outcome == "failed"
    assert database.execute("SELECT count(*) FROM Session").get == 1


@pytest.mark.core
def test_a_long_writer_and_a_closed_window_stop_the_clean_up(database, monkeypatch):
    monkeypatch.setattr(sqlite, "BUSY_TIMEOUT", 0.1)
    database.execute("INSERT INTO Session VALUES (1, '2020-01-01')")
    assert run(database, "cleanup", seconds=-1).outcome == "unfinished"
    database.execute("BEGIN IMMEDIATE")
    assert run(database, "cleanup").outcome == "failed"
    assert database.execute("SELECT count(*) FROM Session").get == 1


def test_dry_run_of_analyze_needs_no_write_with_several_indexed_tables(database):
    database.execute("CREATE INDEX by_time ON Session (expires); CREATE TABLE Account (name TEXT UNIQUE)")
    result = run(database, "analyze", dry_run=True)
    assert result.outcome != "failed", result
    assert not database.table_exists("main", "sqlite_stat1")


def test_statistics_are_gathered_only_when_they_are_stale(database):
    database.execute("CREATE INDEX by_time ON Session (expires); INSERT INTO Session VALUES (1, 1), (2, 2)")
    assert run(database, "analyze", dry_run=True).gains == {}
    assert run(database, "analyze").gains == {"tablesAnalyzed": 1}
    assert run(database, "analyze").gains == {}
    assert run(database, "statistics").gains == {"tablesAnalyzed": 1}
    assert database.execute("SELECT idx FROM sqlite_stat1").get == "by_time"


def test_the_command_runs_every_task_and_a_dry_run_leaves_the_file_alone(database, tmp_path):
    database.execute("INSERT INTO Session VALUES (1, '2020-01-01')")
    before = (tmp_path / "dev.db").read_bytes()
    arguments = ("maintain", "-t", "all", "--cleanup", "Session.expires")
    assert "Would delete 1 rows" in matriarch(*arguments, "--dry-run", cwd=tmp_path, DATABASE_URL="file:./dev.db")
    assert (tmp_path / "dev.db").read_bytes() == before
    report = json_output(*arguments, "--url", "file:./dev.db", cwd=tmp_path)
    assert (report["result"], report["gains"]["rowsDeleted"], len(report["tasks"])) == ("Clean", 1, 19)


@pytest.mark.parametrize(
    "arguments",
    [("--task", "analyse"), ("--cleanup", "Session"), ("--cleanup", "Log.createdAt"), ("--url", "file:./missing.db")],
)
def test_bad_input_is_explained(database, tmp_path, arguments):
    expect = 3 if arguments[0] == "--url" else 2
    output = matriarch("maintain", *arguments, cwd=tmp_path, expect=expect, DATABASE_URL="file:./dev.db")
    assert arguments[1].removeprefix("file:./") in output
    assert [path.name for path in tmp_path.iterdir()] == ["dev.db"]


def test_the_last_report_is_kept_but_not_that_of_a_dry_run(database, tmp_path):
    command = ("maintain", "--url", f"file:{database.filename}")
    state = {"XDG_STATE_HOME": str(tmp_path / "state")}
    assert "[NotFound]" in matriarch(*command, "--last", expect=3, **state)
    report = json_output(*command, "--task", "analyze", **state)
    json_output(*command, "--task", "integrity", "--dry-run", **state)
    assert json_output(*command, "--last", **state) == report
