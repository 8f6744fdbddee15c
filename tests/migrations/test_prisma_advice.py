"""A Prisma project follows the index advice with Prisma's own migration generator, and its next deploy succeeds."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.host import run
from dev.migration_tools import prisma
from tests.insights.health.cli import matriarch
from tests.migrations.project import Project
from tests.postgres.backup.bed import Postgres

SCHEMA = """
datasource db {
  provider = "sqlite"
  url      = env("DATABASE_URL")
}
model Job {
  id     String @id
  teamId Int
  rank   Int
  userId Int    @map("user_id")

  @@index([teamId])
  @@index([teamId, rank])
}
"""
FIRST_MIGRATION = """
    CREATE TABLE "Job" (
        "id" TEXT NOT NULL PRIMARY KEY, "teamId" INTEGER NOT NULL, "rank" INTEGER NOT NULL, "user_id" INTEGER NOT NULL);
    CREATE INDEX "Job_teamId_idx" ON "Job"("teamId");
    CREATE INDEX "Job_teamId_rank_idx" ON "Job"("teamId", "rank");
"""
ROWS = """
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50000)
    INSERT INTO "Job" SELECT i, i % 50, i % 7, i % 5000 FROM n
"""
QUERY = 'SELECT id FROM "Job" WHERE user_id = 7'


@pytest.fixture
def postgresql(tools: Path, short_folder: Path, tmp_path: Path) -> Iterator[Project]:
    server = Postgres(short_folder / "statements")
    try:
        server.create().stop()
        with (server.folder / "data" / "postgresql.conf").open("a") as file:
            file.write("shared_preload_libraries = 'pg_stat_statements'\n")
        server.start().sql("CREATE DATABASE app")
        server.sql("CREATE EXTENSION pg_stat_statements", database="app")
        yield Project(tmp_path, "postgresql", server.url("app", "postgres"))
    finally:
        server.stop()


def generate_migration(folder: Path, schema: str) -> str:
    """Return what `migrate dev` writes. Here it runs only on SQLite, whose index statements are PostgreSQL's too."""
    development = Project(folder, "sqlite", f"file:{folder}/dev.db")
    for number, statement in enumerate(FIRST_MIGRATION.split(";")[:-1]):  # The WebAssembly engine takes one per file.
        development.add(str(number), statement)
    development.deploy()
    (folder / "prisma/schema.prisma").write_text(schema)
    cli = prisma.ensure()
    command = (*cli.command, "migrate", "dev", "--create-only", "--name", "advice")
    run(*command, cwd=folder, env=cli.environment(development.url))
    (generated,) = development.migrations.glob("*_advice/migration.sql")
    return generated.read_text()


def test_the_deploy_after_the_advice_succeeds(project: Project, tmp_path_factory: pytest.TempPathFactory) -> None:
    is_postgresql = project.engine == "postgresql"
    (project.root / "prisma/schema.prisma").write_text(SCHEMA.replace("sqlite", project.engine))
    project.prepare(FIRST_MIGRATION)
    project.sql(ROWS)
    project.sql("ANALYZE")
    for _ in range(5):
        project.sql(QUERY)
    (project.root / "queries.sql").write_text(QUERY)
    options = () if is_postgresql else ("--queries", "queries.sql")
    command = ("insights", "--url", project.url, *options)

    advice = matriarch(*command, cwd=project.root, expect=0 if is_postgresql else 1)
    assert not re.search("(CREATE|DROP) INDEX", advice)
    (added,) = re.findall("Add to model Job: (.*)", advice)
    removed = re.findall("Remove from model Job: (.*)", advice)
    assert (added, removed) == ("@@index([userId])", ["@@index([teamId])"] if is_postgresql else [])

    schema = SCHEMA.replace("@@index([teamId])", added if removed else f"@@index([teamId])\n  {added}")
    generated = generate_migration(tmp_path_factory.mktemp("development"), schema)
    for number, statement in enumerate(re.findall("(?:CREATE|DROP) INDEX .*", generated), 2):
        project.add(str(number), statement.replace("INDEX", "INDEX CONCURRENTLY") if is_postgresql else statement)
    assert len(project.deploy().applied) == 1 + len(removed)
    assert "model Job" not in matriarch(*command, cwd=project.root)
