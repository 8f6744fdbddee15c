"""Deploying the folders of other tools, directly and in a Migration's Job."""

from __future__ import annotations

import asyncio
import hashlib
import subprocess
import uuid
from pathlib import Path
from typing import Any

import pytest

from matriarch.common.errors import Refused
from matriarch.jobs.migration_spec import MigrateTask, MigrationOptions
from matriarch.jobs.result import Result
from matriarch.migrations import job_handlers
from matriarch.migrations.database import Timeouts, open_database
from matriarch.migrations.deploy import DeployFailed
from matriarch.migrations.rehearsal import rehearse
from tests.migrations.folders import FOLDERS, execute, insert_log_sql, logged_numbers, write_sql_migrations
from tests.migrations.project import Project


@pytest.mark.parametrize("layout", FOLDERS)
def test_each_up_section_runs_once(project: Project, layout: str) -> None:
    write_sql_migrations(project, FOLDERS[layout])
    assert project.deploy().plan.warnings == ()
    assert (project.deploy().applied, logged_numbers(project)) == ((), [1, 2, 3])


def test_a_refused_file_stops_the_whole_deploy_and_a_reset(sqlite: Project) -> None:
    write_sql_migrations(sqlite, {"1_a.sql": insert_log_sql(1)})
    sqlite.deploy()
    write_sql_migrations(sqlite, {"2_b.sql": insert_log_sql(2), "more/3_c.sql": insert_log_sql(3)})
    sqlite.call(lambda database, _: database.set_development(marked=True))
    for command in (["status"], ["deploy", "--no-backup"], ["reset", "--yes", "--url", sqlite.url]):
        assert "more/3_c.sql" in sqlite.run(*command, "--tool", "sql", expect=1).stderr
    assert logged_numbers(sqlite) == [1]


def test_without_a_transaction_earlier_statements_stay(postgresql: Project) -> None:
    write_sql_migrations(
        postgresql,
        {"1_a.sql": f"-- migrate:up transaction:false\n{insert_log_sql(1)}\nSELECT * FROM absent;\n-- migrate:down"},
    )
    with pytest.raises(DeployFailed) as caught:
        postgresql.deploy()
    assert (caught.value.failure.outcome, caught.value.failure.line, logged_numbers(postgresql)) == ("Partial", 4, [1])


def test_repeatable_migrations_and_callbacks(project: Project) -> None:
    write_sql_migrations(
        project,
        {
            "beforeMigrate.sql": insert_log_sql(0),
            "V1__a.sql": insert_log_sql(1),
            "R__view.sql": insert_log_sql(5),
        },
    )
    write_sql_migrations(project, {"afterEachMigrate.sql": insert_log_sql(7), "afterMigrate.sql": insert_log_sql(9)})

    def deploy(files: dict[str, str]) -> list[int]:
        write_sql_migrations(project, files)
        assert not any(migration.out_of_order for migration in project.deploy().plan.migrations)
        assert project.plan().up_to_date
        numbers = logged_numbers(project)
        project.sql("DELETE FROM log")
        return numbers

    assert deploy({}) == [0, 1, 7, 5, 7, 9]
    assert deploy({}) == []
    assert deploy({"V2__b.sql": insert_log_sql(2)}) == [0, 2, 7, 9]
    assert deploy({"R__view.sql": insert_log_sql(6)}) == [0, 6, 7, 9]
    with pytest.raises(DeployFailed):
        deploy({"R__view.sql": insert_log_sql(5), "afterMigrate.sql": "SELECT * FROM absent"})
    project.resolve("afterMigrate", "rolled-back")
    assert deploy({"afterMigrate.sql": insert_log_sql(9)}) == [0, 5, 7, 9]
    (project.migrations / "R__view.sql").unlink()
    assert deploy({"B2__all.sql": insert_log_sql(8)}) == []


def migrate_as_0_3(project: Project, name: str, sql: str) -> None:
    """Run the whole file, and write the row that version 0.3 wrote."""
    write_sql_migrations(project, {f"{name}.sql": sql})
    execute(project, sql)

    async def create_history(database, _) -> None:
        async with database.deploy_lock(Timeouts(), lambda: None):
            await database.create_history("_matriarch_migrations")

    project.call(create_history)
    project.sql(
        "INSERT INTO _matriarch_migrations (id, checksum, finished_at, migration_name, applied_steps_count) VALUES "
        f"('{uuid.uuid4()}', '{hashlib.sha256(sql.encode()).hexdigest()}', current_timestamp, '{name}', 1)"
    )


def test_files_that_a_release_skipped_warn_until_they_are_resolved(project: Project) -> None:
    migrate_as_0_3(project, "V1__a", f"{insert_log_sql(1)}\n-- Rollback\nSELECT '${{text}}';")
    write_sql_migrations(
        project,
        {
            "x/V2__b.sql": insert_log_sql(2),
            "V3__c.sql": insert_log_sql(3),
            "V4__d.java": "",
            "old/V1__a.sql": "\0",
        },
    )
    for _ in range(2):
        assert (len(project.deploy().plan.warnings), logged_numbers(project)) == (3, [1, 3])
    assert project.plan().up_to_date
    project.resolve("V2__b", "pending")
    project.resolve("V4__d.java", "applied")
    assert (len(project.deploy().plan.warnings), logged_numbers(project)) == (1, [1, 3, 2])


def test_a_down_section_that_a_release_ran_is_reported(sqlite: Project) -> None:
    migrate_as_0_3(sqlite, "1_m", FOLDERS["node-pg-migrate"]["1_m.sql"])
    assert sqlite.plan().up_to_date
    assert ["1_m" in warning for warning in sqlite.plan().warnings] == [True]


def test_a_placeholder_without_a_value_is_refused_only_while_its_file_is_pending(sqlite: Project) -> None:
    migrate_as_0_3(sqlite, "V1__a", "CREATE TABLE mail AS SELECT 'Hi ${name}';")
    write_sql_migrations(sqlite, {"V2__b.sql": "INSERT INTO mail VALUES ('Bye');"})
    sqlite.deploy()

    write_sql_migrations(sqlite, {"V3__c.sql": "INSERT INTO mail VALUES ('${secret}');"})
    with pytest.raises(Refused, match="secret") as refusal:
        sqlite.deploy()
    assert refusal.value.reason == "BadMigrationSource"

    write_sql_migrations(sqlite, {"V3__c.sql.conf": "placeholderReplacement=false"})
    sqlite.deploy()
    assert sqlite.sql("SELECT * FROM mail") == [("Hi ${name}",), ("Bye",), ("${secret}",)]


FAMILY = """CREATE TABLE parent (id integer PRIMARY KEY);
CREATE TABLE log (n REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE);
INSERT INTO parent VALUES (1), (2); INSERT INTO log VALUES (1), (2);"""
REINSERT = "DELETE FROM parent WHERE id = 1; INSERT INTO parent VALUES (1);"


@pytest.mark.parametrize(("suffix", "marker"), [(".up", ""), ("", "-- +goose Up\n"), ("", "-- migrate:up\n")])
def test_a_delete_still_cascades_after_a_release(sqlite: Project, suffix: str, marker: str) -> None:
    migrate_as_0_3(sqlite, f"1_a{suffix}", marker + FAMILY)
    write_sql_migrations(sqlite, {f"2_b{suffix}.sql": marker + REINSERT})
    sqlite.deploy()
    assert logged_numbers(sqlite) == [2]


@pytest.mark.parametrize(
    ("sql", "children", "warnings"),
    [
        ("INSERT INTO log VALUES (3); INSERT INTO parent VALUES (3); DELETE FROM parent WHERE id = 1;", [2, 3], 0),
        ("INSERT INTO parent VALUES (3); UPDATE parent SET id = 4 WHERE id = 2;", [1, 4], 0),
        (REINSERT, [1, 2], 1),
    ],
)
def test_an_up_file_cascades_unless_it_replaces(sqlite: Project, sql: str, children: list[int], warnings: int) -> None:
    write_sql_migrations(sqlite, {"1_a.up.sql": FAMILY, "2_b.up.sql": sql})
    assert (len(sqlite.deploy().plan.warnings), logged_numbers(sqlite)) == (warnings, children)


def test_a_rehearsal_cascades_like_the_deploy_after_a_release(sqlite: Project) -> None:
    migrate_as_0_3(sqlite, "1_a.up", FAMILY)
    write_sql_migrations(sqlite, {"2_b.up.sql": REINSERT})
    sqlite.call(rehearse)
    assert logged_numbers(sqlite) == [2]


@pytest.mark.parametrize("heading", ["-- Up\n", "-- migrate:up\n"])
def test_an_up_heading_alone_leaves_foreign_keys_on(sqlite: Project, heading: str) -> None:
    write_sql_migrations(sqlite, {"1_a.sql": heading + FAMILY + REINSERT})
    sqlite.deploy()
    assert logged_numbers(sqlite) == [2]


def test_files_outside_drizzles_journal_still_run_if_a_release_ran_one(sqlite: Project) -> None:
    migrate_as_0_3(sqlite, "0001_a", insert_log_sql(1))
    write_sql_migrations(sqlite, {"0002_b.sql": insert_log_sql(2), "meta/_journal.json": '{"entries": []}'})
    sqlite.deploy()
    assert logged_numbers(sqlite) == [1, 2]


def test_a_renamed_file_does_not_run_again(sqlite: Project) -> None:
    write_sql_migrations(sqlite, {"1_a.sql": insert_log_sql(1)})
    sqlite.deploy()
    (sqlite.migrations / "1_a.sql").rename(sqlite.migrations / "001_b.sql")
    with pytest.raises(Refused, match="1_a"):
        sqlite.deploy(allow_missing=True)
    sqlite.resolve("001_b", "applied")
    assert (sqlite.deploy().applied, logged_numbers(sqlite)) == ((), [1])


@pytest.fixture
def config_map(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (tmp_path / "mount" / "..data").mkdir(parents=True)
    monkeypatch.setattr(job_handlers, "SOURCE_FOLDER", str(tmp_path / "mount"))
    return tmp_path / "mount"


def mount(config_map: Path, files: dict[str, str]) -> None:
    """Flatten the names as the manual says, and link them as the kubelet does."""
    for name, text in files.items():
        key = name.removeprefix("meta/").removeprefix("sub/").replace("/migration.sql", ".sql").replace("/", ".")
        (config_map / "..data" / key).write_text(text)
        (config_map / key).symlink_to(f"..data/{key}")


def run_job(project: Project, resolve: str | None = None, **options: Any) -> Result:
    settings = MigrationOptions(**{"tool": "sql", "flat": True, **options})
    task = MigrateTask(action="check" if resolve else "deploy", options=settings, resolve=resolve)
    return asyncio.run(job_handlers.check_or_deploy(open_database(project.url), task))


@pytest.mark.parametrize("layout", FOLDERS)
def test_a_job_deploys_a_config_map(sqlite: Project, config_map: Path, layout: str) -> None:
    mount(config_map, FOLDERS[layout])
    assert (run_job(sqlite).ok, logged_numbers(sqlite)) == (True, [1, 2, 3])


@pytest.mark.parametrize("layout", ["goose", "golang-migrate", "flyway"])
def test_a_job_with_the_default_tool_runs_no_down_migration(sqlite: Project, config_map: Path, layout: str) -> None:
    mount(config_map, FOLDERS[layout])
    assert (run_job(sqlite, tool="prisma").reason, sqlite.columns("log")) == ("BadMigrationSource", [])


def test_a_job_replaces_placeholders_and_reports_warnings(sqlite: Project, config_map: Path) -> None:
    mount(config_map, {"V1__a.sql": insert_log_sql(1).replace("1", "${n}"), "seed.sql": insert_log_sql(2)})
    result = run_job(sqlite, placeholders={"n": "4"})
    assert logged_numbers(sqlite) == [4]
    assert ["seed.sql" in warning for warning in result.migration.history.warnings] == [True]


def test_a_job_reports_a_table_that_became_empty(sqlite: Project, config_map: Path) -> None:
    mount(config_map, {"1.sql": "CREATE TABLE t (n); INSERT INTO t VALUES (1)"})
    assert run_job(sqlite).migration.history.warnings == ()
    mount(config_map, {"2.sql": "DELETE FROM t WHERE n - n = 0"})
    assert ["all rows of t" in warning for warning in run_job(sqlite).migration.history.warnings] == [True]


@pytest.mark.parametrize("annotation", ["adopt", "adopt/schema_migrations", "up-to/001_m"])
def test_a_job_adopts_a_database(sqlite: Project, config_map: Path, annotation: str) -> None:
    mount(config_map, FOLDERS["dbmate"])
    execute(sqlite, f"{insert_log_sql(1)} CREATE TABLE schema_migrations AS SELECT '001' AS version")
    assert run_job(sqlite).reason == "NotBaselined"
    with pytest.raises(Refused):
        run_job(sqlite, "up-to")
    assert [run_job(sqlite, annotation).ok for _ in range(2)] == [True, True]  # A Pod can be retried.
    assert (run_job(sqlite).ok, logged_numbers(sqlite)) == (True, [1, 2, 3])


def test_a_baseline_from_pg_dump_deploys(postgresql: Project) -> None:
    execute(postgresql, insert_log_sql(1))
    dump = subprocess.check_output(["pg_dump", "--inserts", postgresql.url], text=True, timeout=60)
    assert "\\restrict" in dump
    postgresql.sql("DROP TABLE log")
    write_sql_migrations(postgresql, {"1_baseline.sql": dump, "2_b.sql": insert_log_sql(2)})
    postgresql.deploy()
    assert logged_numbers(postgresql) == [1, 2]


@pytest.mark.parametrize(("name", "marker"), [("{}_a.sql", "-- +goose Up\n"), ("{}_a.up.sql", ""), ("{}_a/up.sql", "")])
def test_replacing_a_parent_row_keeps_its_children(sqlite: Project, name: str, marker: str) -> None:
    start = "CREATE TABLE parent (id integer PRIMARY KEY); CREATE TABLE log (n REFERENCES parent ON DELETE CASCADE);"
    steps = [
        (f"{start} INSERT INTO parent VALUES (1), (2); INSERT INTO log VALUES (1), (2);", [1, 2]),
        ("INSERT OR REPLACE INTO parent VALUES (1);", [1, 2]),
        ("PRAGMA foreign_keys = ON; DELETE FROM parent WHERE id = 1;", [2]),
    ]
    for number, (sql, children) in enumerate(steps):
        write_sql_migrations(sqlite, {name.format(number): marker + sql})
        sqlite.deploy()
        assert logged_numbers(sqlite) == children


def test_a_session_setting_that_later_files_may_rely_on_warns(postgresql: Project) -> None:
    setting = "SET search_path = shop;"
    write_sql_migrations(
        postgresql, {"1_a.sql": setting, "2_b.sql": f"{setting} RESET search_path;", "3_c.sql": setting}
    )
    assert ["1_a" in warning for warning in postgresql.plan().warnings] == [True]
