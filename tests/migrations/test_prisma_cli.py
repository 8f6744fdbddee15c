"""Prisma's own CLI and the built-in runner, each continuing where the other stopped."""

from __future__ import annotations

import subprocess
from dataclasses import replace

import pytest

from dev.migration_tools import prisma as installation
from dev.migration_tools.prisma import Prisma
from matriarch.migrations.deploy import DeployFailed
from tests.migrations.project import Project
from tests.postgres.backup.bed import Postgres

START = "CREATE TABLE guest (id integer PRIMARY KEY, mail text);\r\nINSERT INTO guest VALUES (1, 'a'), (2, 'a');\r\n"
UNIQUE_MAIL = "CREATE UNIQUE INDEX guest_mail ON guest (mail);"
HISTORY = """SELECT migration_name, checksum, applied_steps_count, finished_at IS NULL, rolled_back_at IS NULL,
    coalesce(logs, 'NULL') IN ('', 'NULL'), logs IS NULL, length(id) FROM _prisma_migrations ORDER BY started_at"""
DEFINITION = {
    "sqlite": """SELECT *, (SELECT typeof(started_at) || typeof(finished_at) FROM _prisma_migrations)
        FROM pragma_table_info('_prisma_migrations')""",
    "postgresql": """SELECT column_name, data_type, character_maximum_length, is_nullable, column_default
        FROM information_schema.columns WHERE table_name = '_prisma_migrations' ORDER BY ordinal_position""",
}


@pytest.fixture(scope="session")
def prisma() -> Prisma:
    return installation.ensure()


def write_schema(project: Project, models: str = "") -> None:
    source = f'datasource db {{\n  provider = "{project.engine}"\n  url = env("DATABASE_URL")\n}}\n'
    (project.root / "prisma" / "schema.prisma").write_text(source + models)


def run_prisma(prisma: Prisma, project: Project, *arguments: str, expect: int = 0) -> str:
    write_schema(project)
    result = subprocess.run(
        [*prisma.command, "migrate", *arguments],
        cwd=project.root,
        env=prisma.environment(project.url.replace("@/", "@localhost/")),  # Prisma needs a host, but `?host=` wins.
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert result.returncode == expect, result.stdout + result.stderr
    return result.stdout + result.stderr


def test_both_tools_write_the_same_history(prisma: Prisma, project: Project, request: pytest.FixtureRequest) -> None:
    if project.engine == "sqlite":
        prisma_project = replace(project, url=f"file:{project.root / 'theirs.db'}")
    else:
        server: Postgres = request.getfixturevalue("server")
        server.sql("CREATE DATABASE theirs OWNER app")
        prisma_project = replace(project, url=server.url("theirs", "app"))
    project.add("10_start", START)
    project.add("11 empty", "")
    project.add("9_unique", UNIQUE_MAIL)

    with pytest.raises(DeployFailed):
        project.deploy()
    run_prisma(prisma, prisma_project, "deploy", expect=1)
    assert project.sql(HISTORY) == prisma_project.sql(HISTORY)
    assert project.sql(DEFINITION[project.engine]) == prisma_project.sql(DEFINITION[project.engine])
    assert prisma_project.states() == {"10_start": "Applied", "11 empty": "Applied", "9_unique": "Failed"}

    project.resolve("9_unique", "applied")
    run_prisma(prisma, prisma_project, "resolve", "--applied", "9_unique")
    assert project.sql(HISTORY) == prisma_project.sql(HISTORY)
    assert prisma_project.plan().up_to_date


def test_the_tools_can_take_turns(prisma: Prisma, project: Project) -> None:
    if project.engine == "postgresql":
        project = replace(project, url=f"{project.url}&schema=shop")
    project.add("1_start", START)
    project.deploy()
    project.add("2_phone", "ALTER TABLE guest ADD COLUMN phone text;")
    run_prisma(prisma, project, "deploy")
    project.add("3_unique", UNIQUE_MAIL)
    with pytest.raises(DeployFailed) as caught:
        project.deploy()
    assert caught.value.result.plan.pending == ("3_unique",)
    assert "P3009" in run_prisma(prisma, project, "deploy", expect=1)

    run_prisma(prisma, project, "resolve", "--rolled-back", "3_unique")
    project.add("3_unique", f"DELETE FROM guest WHERE id = 2; {UNIQUE_MAIL}")
    assert [migration.name for migration in project.deploy().applied] == ["3_unique"]
    assert "No pending migrations" in run_prisma(prisma, project, "deploy")
    run_prisma(prisma, project, "status")


def test_dev_creates_a_migration_whose_table_rebuild_deploys_without_a_loss(prisma: Prisma, sqlite: Project) -> None:
    production = replace(sqlite, url=f"file:{sqlite.root / 'production.db'}")
    sqlite.add("0_start", 'CREATE TABLE "Album" ("id" INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT, "title" TEXT);')
    sqlite.deploy()
    production.deploy()
    production.sql("""INSERT INTO "Album" VALUES (1, 'Tides')""")

    write_schema(sqlite, "model Album {\n  id Int @id @default(autoincrement())\n  title String\n}\n")
    sqlite.run("dev", "--name", "title_required", "--skip-generate", **prisma.variables)
    assert sqlite.plan().up_to_date
    (created,) = sqlite.migrations.glob("*_title_required/migration.sql")
    assert "DROP TABLE" in created.read_text()
    assert production.deploy().plan.findings == ()
    assert production.sql('SELECT * FROM "Album"') == [(1, "Tides")]


def test_generate_runs_the_generators_of_the_schema(prisma: Prisma, sqlite: Project) -> None:
    generator = 'generator client {\n  provider = "not-installed"\n}\n'
    write_schema(sqlite, generator + "model Album {\n  id Int @id\n}\n")
    assert "not-installed" in sqlite.run("generate", expect=1, **prisma.variables).stderr
