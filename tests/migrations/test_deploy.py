"""Deploys that behave the same on both engines."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import msgspec
import pytest

from matriarch.common.errors import Refused, Unavailable
from matriarch.migrations.database import Timeouts, open_database
from matriarch.migrations.deploy import DeployFailed, DeployResult, deploy
from matriarch.migrations.plan import Plan
from matriarch.migrations.source import read_migrations
from tests.migrations.project import Project

pytestmark = pytest.mark.core

GUESTS = """CREATE TABLE guest (id integer PRIMARY KEY, mail text);
INSERT INTO guest VALUES (1, 'a@example.org'), (2, 'a@example.org');
"""
UNIQUE_MAIL = "ALTER TABLE guest ADD COLUMN phone text;\nCREATE UNIQUE INDEX guest_mail ON guest (mail);\n"
LAMP = "CREATE TABLE lamp (\n  id integer PRIMARY KEY\n);\n"
ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n;"


def refusal(project: Project, **options: object) -> str:
    with pytest.raises(Refused) as caught:
        project.deploy(**options)
    return caught.value.reason


def test_pending_migrations_apply_once_and_in_order(project: Project) -> None:
    project.add("001_start", "\ufeff" + GUESTS)
    project.add("002 it's \\ empty", "")
    project.add("003_comment", "INSERT INTO guest VALUES (3, 'x;y') -- no semicolon")
    result = project.deploy()
    assert [migration.name for migration in result.applied] == ["001_start", "002 it's \\ empty", "003_comment"]
    assert msgspec.convert(msgspec.to_builtins(result), DeployResult) == result
    assert project.deploy().applied == ()
    assert project.plan().up_to_date
    assert project.sql("SELECT mail FROM guest WHERE id = 3") == [("x;y",)]


def test_a_failed_migration_is_rolled_back_and_blocks_deploys_until_it_is_resolved(project: Project) -> None:
    project.add("001_start", GUESTS)
    project.add("002_unique_mail", UNIQUE_MAIL)
    with pytest.raises(DeployFailed) as caught:
        project.deploy()
    failure = caught.value.failure
    assert (failure.migration, failure.reason, failure.outcome) == ("002_unique_mail", "MigrationFailed", "RolledBack")
    assert "unique" in failure.error.lower()
    assert "a@example.org" not in str(caught.value)
    assert [migration.name for migration in caught.value.result.applied] == ["001_start"]
    assert project.columns("guest") == ["id", "mail"]
    assert (project.plan().migrations[1].state, project.plan().migrations[1].error) == ("Failed", failure.message)
    assert refusal(project) == "UnresolvedMigration"

    project.sql("DELETE FROM guest WHERE id = 2")
    project.resolve("002_unique_mail", "rolled-back")
    assert project.states()["002_unique_mail"] == "Pending"
    project.deploy()
    assert project.columns("guest") == ["id", "mail", "phone"]


def test_a_file_that_commits_in_the_middle_is_reported_as_partly_applied(project: Project) -> None:
    project.add("001_start", GUESTS)
    project.add("002_unique_mail", "BEGIN;" + UNIQUE_MAIL.replace(";\n", "; COMMIT;\n", 1))
    with pytest.raises(DeployFailed) as caught:
        project.deploy()
    assert (caught.value.failure.outcome, caught.value.failure.line) == ("Partial", 2)
    assert [finding.kind for finding in caught.value.result.plan.findings] == ["NotAtomic"]
    assert project.columns("guest") == ["id", "mail", "phone"]
    project.resolve("002_unique_mail", "applied")
    assert project.plan().up_to_date


@pytest.mark.parametrize(("first", "second"), [("\n", "\r\n"), ("\r\n", "\n")])
def test_other_line_endings_are_no_change_but_an_edit_is(project: Project, first: str, second: str) -> None:
    project.add("001_start", LAMP.replace("\n", first))
    project.deploy()
    project.add("001_start", LAMP.replace("\n", second))
    assert project.states() == {"001_start": "Applied"}
    project.add("001_start", LAMP + "-- checked\n")
    assert project.states() == {"001_start": "Changed"}
    assert refusal(project) == "MigrationChanged"


def test_missing_migrations_block_new_ones_and_late_ones_apply(project: Project) -> None:
    project.add("002_start", GUESTS)
    project.deploy()
    shutil.rmtree(project.migrations / "002_start")
    assert project.deploy().plan.names("Missing") == ("002_start",)
    project.add("001_late", LAMP)
    assert refusal(project) == "MigrationMissing"
    assert project.deploy(allow_missing=True).plan.migrations[0].out_of_order
    assert project.states() == {"001_late": "Applied", "002_start": "Missing"}


def test_existing_tables_need_a_baseline(project: Project) -> None:
    project.sql(LAMP)
    project.add("001_start", LAMP)
    project.add("002_guests", GUESTS)
    assert refusal(project) == "NotBaselined"
    project.resolve("001_start", "applied")
    assert [migration.name for migration in project.deploy().applied] == ["002_guests"]


@pytest.mark.parametrize("resolution", ["applied", "rolled-back"])
@pytest.mark.parametrize("name", ["001_start", "unknown"])
def test_resolve_refuses_applied_and_unknown_migrations(project: Project, name: str, resolution: str) -> None:
    project.add("001_start", LAMP)
    project.deploy()
    with pytest.raises(Refused) as caught:
        project.resolve(name, resolution)
    assert caught.value.reason == "NotResolvable"
    assert project.plan().up_to_date


def test_destroying_existing_data_must_be_allowed_by_name(project: Project) -> None:
    project.add("001_start", GUESTS + LAMP)
    project.add("002_no_lamp", "DROP TABLE lamp;")
    project.deploy()  # The database started empty.
    project.add("003_no_mail", "ALTER TABLE guest DROP COLUMN mail;")
    with pytest.raises(DeployFailed) as caught:
        project.deploy(allow_destructive=["002_no_lamp"])
    assert caught.value.failure.unallowed == ("003_no_mail:guest.mail",)
    project.deploy(allow_destructive=["003_no_mail"])
    assert project.columns("guest") == ["id"]


def test_the_hook_runs_under_the_lock_and_its_failure_stops_the_deploy(project: Project) -> None:
    async def second_deploy(plan: Plan) -> None:
        async with open_database(project.url) as other:
            await deploy(other, read_migrations(project.migrations), timeouts=Timeouts(deploy_lock=0.3))

    project.add("001_start", LAMP)
    with pytest.raises(Unavailable) as caught:
        project.deploy(before_changes=second_deploy)
    assert caught.value.reason == "DeployInProgress"
    assert project.states() == {"001_start": "Pending"}
    project.deploy()
    project.deploy(before_changes=second_deploy)  # Nothing is pending, so the hook does not run.


def test_simultaneous_deploys_apply_each_migration_once(project: Project) -> None:
    for number in range(20):
        project.add(f"{number:03}_table", f"CREATE TABLE t{number} (id integer);")
    with ThreadPoolExecutor(4) as pool:
        results = list(pool.map(lambda _: project.deploy(), range(4)))
    assert sorted(len(result.applied) for result in results) == [0, 0, 0, 20]


def test_a_statement_timeout_leaves_the_migration_pending(project: Project) -> None:
    project.add("001_slow", LAMP + ENDLESS)
    with pytest.raises(DeployFailed) as caught:
        project.deploy(timeouts=Timeouts(statement=1))
    assert (caught.value.reason, caught.value.failure.needs_resolve) == ("StatementTimeout", False)
    assert (project.states(), project.columns("lamp")) == ({"001_slow": "Pending"}, [])


def test_numbered_files_run_in_numeric_order_with_their_own_history(project: Project) -> None:
    project = replace(project, tool="sql")
    project.add("9_lamp", LAMP)
    project.add("9_lamp.down", "DROP TABLE lamp;")
    project.add("10_colour", "ALTER TABLE lamp ADD COLUMN colour text;")
    project.deploy()
    assert list(project.states().items()) == [("9_lamp", "Applied"), ("10_colour", "Applied")]
    assert project.sql("SELECT count(*) FROM _matriarch_migrations") == [(2,)]


def test_migrations_of_another_engine_are_refused(project: Project) -> None:
    project.add("001_start", LAMP)
    (project.migrations / "migration_lock.toml").write_text('provider = "mysql"\n')
    assert refusal(project) == "WrongProvider"
