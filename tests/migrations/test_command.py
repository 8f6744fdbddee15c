"""`matriarch migrate` as users run it."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from dataclasses import replace

import pytest

from dev.host import PROJECT
from tests.migrations.folders import FOLDERS, execute, insert_log_sql, logged_numbers, write_sql_migrations
from tests.migrations.project import KEY, Project
from tests.postgres.backup.bed import Postgres

START = "CREATE TABLE guest (id integer PRIMARY KEY, mail text); INSERT INTO guest VALUES (1, 'a'), (2, 'a');"
UNIQUE_MAIL = "CREATE UNIQUE INDEX guest_mail ON guest (mail);"


def test_a_deploy_takes_a_backup_only_if_something_is_pending(project: Project) -> None:
    project.add("1_start", START)
    status = json.loads(project.run("status", "-o", "json", expect=1).stdout)
    assert [(item["name"], item["state"]) for item in status["migrations"]] == [("1_start", "Pending")]
    assert not (project.root / "dev.db").exists()
    project.run("deploy", expect=2)

    first = json.loads(project.run("deploy", "--store", "store", "-o", "json").stdout)
    assert [item["name"] for item in first["applied"]] == ["1_start"]
    assert list((project.root / "store").rglob(f"{first['backup']}*"))
    second = json.loads(project.run("deploy", "--store", "store", "-o", "json").stdout)
    assert (second["applied"], second["backup"]) == ([], None)
    assert "1_start" in project.run("status").stdout


def test_a_failed_backup_stops_the_deploy(project: Project) -> None:
    project.add("1_start", START)
    (project.root / "store").write_text("not a directory")
    with project.start("deploy", "--store", "store", "-o", "json") as process:
        report = json.loads(process.communicate(timeout=120)[0])
    assert process.returncode != 0
    assert (report["applied"], report["backup"]) == ([], None)
    assert project.states() == {"1_start": "Pending"}


def test_a_failed_rehearsal_leaves_the_database_untouched_and_a_good_one_deploys(project: Project) -> None:
    project.add("1_start", START)
    project.deploy()
    project.add("2_unique", UNIQUE_MAIL)
    report = json.loads(project.run("deploy", "--store", "store", "--rehearse", "-o", "json", expect=1).stdout)
    assert (report["error"]["reason"], report["rehearsal"]["failure"]["migration"]) == ("RehearsalFailed", "2_unique")
    assert project.states() == {"1_start": "Applied", "2_unique": "Pending"}

    project.add("2_unique", f"DELETE FROM guest WHERE id = 2; {UNIQUE_MAIL}")
    rehearse = ("deploy", "--store", "store", "--rehearse")
    assert "[DestructiveMigration]" in project.run(*rehearse, expect=1).stderr
    assert "1 row of guest" in project.run(*rehearse, "--allow-destructive", "2_unique").stdout
    assert project.plan().up_to_date


def test_a_failure_is_reported_and_resolved(sqlite: Project) -> None:
    sqlite.add("1_start", START)
    sqlite.add("2_unique", UNIQUE_MAIL)
    report = json.loads(sqlite.run("deploy", "--no-backup", "-o", "json", expect=1).stdout)
    assert ([item["name"] for item in report["applied"]], report["failure"]["outcome"]) == (["1_start"], "RolledBack")
    assert "UNIQUE constraint failed" in sqlite.run("status", expect=1).stdout
    sqlite.run("resolve", expect=2)
    sqlite.run("resolve", "--rolled-back", "prisma/migrations/2_unique/")

    sqlite.add("2_unique", "DELETE FROM guest;" + UNIQUE_MAIL)
    assert "[DestructiveMigration]" in sqlite.run("deploy", "--no-backup", expect=1).stderr
    sqlite.run("deploy", "--no-backup", "--allow-destructive", "2_unique")
    assert sqlite.plan().up_to_date


def test_reset_needs_the_mark_and_an_explicit_url(project: Project) -> None:
    project.add("1_start", START)
    if project.engine == "postgresql":
        project.add("2_audit", "CREATE SCHEMA audit; CREATE TABLE audit.log (id integer);")
    project.deploy()
    project.sql("INSERT INTO guest VALUES (3, 'c')")
    assert "[NotDevelopment]" in project.run("reset", "--url", project.url, "--yes", expect=1).stderr
    project.run("mark-development", "--url", project.url)
    project.run("reset", "--yes", expect=2)
    project.run("reset", "--url", project.url, expect=2)
    assert project.sql("SELECT count(*) FROM guest") == [(3,)]
    project.run("reset", "--url", project.url, "--yes")
    assert project.sql("SELECT count(*) FROM guest") == [(2,)]
    assert project.call(lambda database, _: database.is_development())
    project.run("mark-development", "--url", project.url, "--remove")
    assert not project.call(lambda database, _: database.is_development())


def test_the_mark_is_not_valid_for_a_copy(project: Project, request: pytest.FixtureRequest) -> None:
    project.add("1_start", START)
    project.deploy()
    project.call(lambda database, _: database.set_development(marked=True))
    if project.engine == "sqlite":
        copy_root = shutil.copytree(project.root, project.root.with_name(f"{project.root.name}-copy"))
        copy = replace(project, url=f"file:{copy_root / 'dev.db'}")
    else:
        server: Postgres = request.getfixturevalue("server")
        query = "SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = current_database()"
        server.sql("CREATE DATABASE marked_copy", f"COMMENT ON DATABASE marked_copy IS '{project.sql(query)[0][0]}'")
        copy = replace(project, url=server.url("marked_copy"))
    assert not copy.call(lambda database, _: database.is_development())


def test_a_missing_postgresql_database_is_created_if_the_role_may(postgresql: Project, server: Postgres) -> None:
    postgresql.add("1_start", START)
    postgresql.run("deploy", "--no-backup", "--url", server.url("created", "app"), expect=2)
    postgresql.run("deploy", "--no-backup", "--url", server.url("created"))
    assert server.sql("SELECT count(*) FROM guest", database="created") == [(2,)]


def test_no_second_database_is_started_beside_the_one_that_prisma_6_uses(sqlite: Project) -> None:
    sqlite.add("1_start", START)
    (sqlite.root / "prisma" / "dev.db").touch()
    with sqlite.start("deploy", "--no-backup", "--url", "file:./dev.db") as process:
        assert "file:./prisma/dev.db" in process.communicate(timeout=120)[1]
    assert not (sqlite.root / "dev.db").exists()


@pytest.mark.core
def test_all_commands_use_the_file_that_prisma_6_uses(sqlite: Project) -> None:
    sqlite.add("1_start", START)
    (sqlite.root / "prisma/schema.prisma").write_text('datasource db {\n  url = env("DATABASE_URL")\n}')
    variables = {"PYTHONPATH": str(PROJECT / "operator"), "DATABASE_URL": "file:./app.db", "BACKUP_ENCRYPTION_KEY": KEY}

    def run(arguments: str) -> None:
        command = [sys.executable, "-m", "matriarch.cli.main", *arguments.split()]
        subprocess.run(command, cwd=sqlite.root, env=os.environ | variables, check=True, timeout=120)

    run("migrate deploy --no-backup")
    run("backup --store store")
    (sqlite.root / "prisma/app.db").unlink()
    run("restore --store store --to file:./app.db")
    assert list(sqlite.root.rglob("app.db")) == [sqlite.root / "prisma/app.db"]
    assert replace(sqlite, url=f"file:{sqlite.root}/prisma/app.db").plan().up_to_date


def test_dev_and_generate_without_prisma_say_so(sqlite: Project) -> None:
    assert "[PrismaMissing]" in sqlite.run("generate", expect=1, PATH="").stderr
    (sqlite.root / "prisma" / "contract.prisma").touch()
    assert "[PrismaUnsupported]" in sqlite.run("dev", expect=1).stderr


def test_adopt_options_and_overruling_another_history(sqlite: Project) -> None:
    write_sql_migrations(sqlite, FOLDERS["dbmate"])
    execute(
        sqlite, f"{insert_log_sql(1)} CREATE TABLE done (version); INSERT INTO done VALUES ('001'), ('002'), ('009')"
    )
    source = ("--tool", "sql", "--migrations", str(sqlite.migrations.rename(sqlite.root / "db")))
    assert "[NotResolvable]" in sqlite.run("adopt", *source, expect=1).stderr
    assert "[MigrationMissing]" in sqlite.run("adopt", *source, "--table", "done", expect=1).stderr
    adopt = ("adopt", *source, "--table", "done", "--allow-missing", "-o", "json")
    assert json.loads(sqlite.run(*adopt, "--dry-run").stdout)["applied"] == ["001_m", "002_m"]
    sqlite.run("resolve", *source, "--pending", "002_m")
    assert json.loads(sqlite.run(*adopt).stdout)["applied"] == ["001_m"]
    sqlite.run("deploy", *source, "--no-backup")
    assert logged_numbers(sqlite) == [1, 2, 3]


def test_each_command_uses_the_placeholders(sqlite: Project) -> None:
    write_sql_migrations(sqlite, {"R__a.sql": insert_log_sql(1).replace("1", "${n}")})
    execute(sqlite, insert_log_sql(1))
    option = ("--tool", "sql", "--placeholder")
    sqlite.run("status", *option, "n", expect=2)
    sqlite.run("adopt", "--up-to", "R__a", *option, "n=1")
    sqlite.run("status", *option, "n=1")
    sqlite.run("resolve", "--applied", "R__a", *option, "n=2")
    for value in ("n=2", "n=3"):
        sqlite.run("deploy", "--no-backup", *option, value)
    assert logged_numbers(sqlite) == [1, 3]
    sqlite.run("mark-development", "--url", sqlite.url)
    sqlite.run("reset", "--url", sqlite.url, "--yes", *option, "n=4")
    assert logged_numbers(sqlite) == [4]


def test_generate_looks_at_the_project_of_the_given_migrations(sqlite: Project) -> None:
    (sqlite.root / "api").mkdir()
    (sqlite.root / "api/package.json").write_text('{"devDependencies": {"prisma": "8.0.1"}}')
    result = sqlite.run("generate", "--migrations", "api/prisma/migrations", expect=1, PATH="")
    assert "[PrismaUnsupported]" in result.stderr
