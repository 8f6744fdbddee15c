"""Migrations on Citus, with CodePal's files."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import asyncpg
import pytest

from dev.codepal.schema import MIGRATIONS, NEXT_RELEASE
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.topology_spec import Table
from matriarch.migrations.deploy import DeployFailed, DeployResult, deploy
from matriarch.migrations.source import read_migrations
from matriarch.topology.citus.migration import open_database
from tests.topology.servers import Servers

TABLES = (
    Table(name="Project", key="id"),
    Table(name="ProjectFile", key="projectId", unenforced_keys=("ProjectFile_pkey",)),
    Table(name="ProjectMember", key="projectId", unenforced_keys=("ProjectMember_pkey",)),
    Table(name="Comment", key="projectId", unenforced=True),
)
SHARDED = "SELECT array_agg(table_name::text ORDER BY 1) FROM citus_tables WHERE citus_table_type = 'distributed'"
ROWS = """
    INSERT INTO "User" (id, email, "updatedAt") VALUES ('u', 'ada@example.com', now());
    INSERT INTO "Project" (id, name, "ownerId", "updatedAt") SELECT n, n, 'u', now() FROM generate_series(1, 20) n;
    INSERT INTO "ProjectFile" (id, "projectId", path, name, "updatedAt") SELECT id, id, '/', 'a', now() FROM "Project"
"""
TEAMS = """
    CREATE TYPE "Plan" AS ENUM ('free', 'paid');
    CREATE TABLE "Team" (id serial PRIMARY KEY, plan "Plan" NOT NULL DEFAULT 'free');
    INSERT INTO "Team" DEFAULT VALUES;
    ALTER TABLE "User" ADD COLUMN "teamId" int;
    UPDATE "User" SET "teamId" = 1;
    ALTER TABLE "User" ADD CONSTRAINT team FOREIGN KEY ("teamId") REFERENCES "Team"(id) ON UPDATE CASCADE;
    CREATE TABLE "Comment" (id text PRIMARY KEY, "projectId" text REFERENCES "Project" ON UPDATE CASCADE, file text);
    INSERT INTO "Comment" SELECT id, id, id FROM "Project";
    ALTER TABLE "Comment" ADD CONSTRAINT file FOREIGN KEY (file) REFERENCES "ProjectFile"(id);
    ALTER TABLE "Comment" DROP CONSTRAINT file;
    CREATE UNIQUE INDEX CONCURRENTLY ON "Comment" (file);
"""


async def test_codepal(servers: Servers, tmp_path: Path) -> None:
    folder = shutil.copytree(MIGRATIONS, tmp_path / "migrations")

    async def migrate(name: str = "", sql: str = "") -> DeployResult:
        if name:
            (folder / name).mkdir(exist_ok=True)
            (folder / name / "migration.sql").write_text(sql)
        async with open_database(servers.members, servers.url("co")) as database:
            return await deploy(database, read_migrations(folder))

    async def assert_refused(name: str = "", sql: str = "") -> None:
        with pytest.raises(DeployFailed) as raised:
            await migrate(name, sql)
        failure = raised.value.failure
        assert (failure.reason, failure.outcome, failure.needs_resolve) == ("DatabaseRefused", "RolledBack", False)

    await servers.start(
        "citus", "co", "s1", tables=tuple(replace(t, unenforced=False, unenforced_keys=()) for t in TABLES), buckets=4
    )
    with pytest.raises(Unavailable):
        await migrate()
    await servers.settle()
    with pytest.raises(Refused):
        await migrate()
    assert await servers.value("co", SHARDED) is None

    await servers.sql("co", "SELECT create_reference_table('_prisma_migrations')", as_owner=True)
    await servers.add("s2")  # It joins while there are only reference tables.
    await servers.reconcile_until(lambda outcome: outcome.members["s2"].state == "Active")
    servers.topology = replace(servers.topology, tables=TABLES)
    assert (await migrate()).applied == ()
    assert sorted(await servers.value("co", SHARDED)) == ['"Project"', '"ProjectFile"', '"ProjectMember"']
    for statement in ROWS.split(";"):
        await servers.sql("co", statement, as_owner=True)
    with pytest.raises(asyncpg.ForeignKeyViolationError):
        await servers.sql("co", 'DELETE FROM "User"', as_owner=True)

    shutil.copytree(NEXT_RELEASE, folder, dirs_exist_ok=True)
    assert len((await migrate("20250901000000_teams", TEAMS)).applied) == 2
    assert await servers.value("co", 'SELECT count(*) FROM "Comment" JOIN "Project" p ON p.id = "projectId"') == 20
    assert await servers.value("co", 'INSERT INTO "Team" DEFAULT VALUES RETURNING id', as_owner=True) == 2
    assert await servers.value("co", 'UPDATE "Team" SET plan = plan WHERE id = 2 RETURNING plan::text') == "free"
    await servers.sql("co", """DELETE FROM "Comment" """, as_owner=True)
    await servers.sql("co", """DELETE FROM "Project" WHERE id = '1'""", as_owner=True)
    assert await servers.value("co", 'SELECT count(*) FROM "ProjectFile"') == 19

    for unsupported in (
        'CREATE UNIQUE INDEX ON "Project" (name)',
        'CREATE TABLE "Star" (project text REFERENCES "Project")',
        'ALTER TABLE "Project" ALTER id TYPE varchar(40)',
        'CREATE TRIGGER t BEFORE UPDATE ON "Project" EXECUTE FUNCTION suppress_redundant_updates_trigger()',
    ):
        await assert_refused("20251001000000_bad", f'ALTER TABLE "Project" ADD COLUMN partial int; {unsupported}')
    await migrate("20251001000000_bad", 'ALTER TABLE "Project" ADD COLUMN partial int')
    await servers.add("s3")
    await servers.settle()
    assert await servers.value("co", 'SELECT count(*) FROM "ProjectFile" JOIN "User" ON true') == 19
