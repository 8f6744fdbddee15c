"""The coordinator refuses DDL that would give unequal copies or an unenforced foreign key."""

from __future__ import annotations

import re
from pathlib import Path

import asyncpg
import pytest

from matriarch.jobs.topology_spec import Table
from matriarch.migrations.deploy import DeployFailed
from matriarch.sql.sessions import Connection
from tests.topology.citus.cluster import CitusServers

SCHEMA = """
    CREATE TABLE "Us er" (id int PRIMARY KEY); CREATE TABLE unused (id int); CREATE TABLE item (id int PRIMARY KEY);
    CREATE TABLE log (id int) PARTITION BY RANGE (id); CREATE DOMAIN stamp AS timestamptz DEFAULT now();
    CREATE TYPE mood AS ENUM ('good'); INSERT INTO "Us er" VALUES (1)
"""
LOG_KEY = 'ALTER TABLE log ADD CONSTRAINT author FOREIGN KEY (id) REFERENCES "Us er"'
REFUSED = (
    'ALTER TABLE "Us er" ADD x timestamp(3) DEFAULT CURRENT_TIMESTAMP',
    'ALTER TABLE "Us er" ADD x stamp',
    """ALTER TABLE "Us er" ADD x timestamptz DEFAULT 'now'""",
    'DO $$ BEGIN ALTER TABLE "Us er" ADD x uuid DEFAULT gen_random_uuid(); END $$',
    """INSERT INTO unused VALUES (1); ALTER TABLE unused ENABLE ROW LEVEL SECURITY;
       ALTER TABLE unused FORCE ROW LEVEL SECURITY; ALTER TABLE unused ADD x float8 DEFAULT random()""",
    LOG_KEY,
    "CREATE TABLE other_log (id int REFERENCES item) PARTITION BY RANGE (id)",
)
ACCEPTED = (
    'ALTER TABLE "Us er" ADD a money DEFAULT 0, ADD b jsonb DEFAULT jsonb_build_object(), ADD c int DEFAULT 1 + 1',
    'ALTER TABLE "Us er" ADD d timestamptz, ALTER d SET DEFAULT now()',
    "ALTER TABLE unused ADD a timestamptz DEFAULT now(), ADD b mood; INSERT INTO unused VALUES (1)",
    "ALTER TABLE item ADD a float8 DEFAULT random()",
    "CREATE TABLE event (id int REFERENCES item) PARTITION BY RANGE (id)",
    'CREATE TABLE note (id int REFERENCES "Us er")',
)


async def run(session: Connection, script: str) -> None:
    """Citus needs DDL one statement at a time."""
    async with session.transaction():
        for statement in re.split(r";\s+(?!END)", script):
            await session.execute(statement)


@pytest.mark.timeout(600)
async def test_only_ddl_with_a_wrong_result_is_refused(servers: CitusServers, tmp_path: Path) -> None:
    await servers.start("citus", "co", "s1", "s2", buckets=2)
    await servers.settle()
    servers.declare(Table(name="item", key="id"), Table(name="event", key="id"))
    await servers.migrate(tmp_path, SCHEMA)
    await servers.reconcile()
    await servers.migrate(tmp_path, 'ALTER TABLE "Us er" ADD at timestamptz DEFAULT now(), ADD r real DEFAULT random()')
    client = await servers.client("co")
    for statement in REFUSED:
        with pytest.raises(asyncpg.FeatureNotSupportedError) as refusal:
            await run(client, statement)
        assert "matriarch_citus_guard" in refusal.value.context, statement
    for statement in ACCEPTED:
        await run(client, statement)

    await client.execute("BEGIN; LOCK note IN ACCESS SHARE MODE")
    (warning,) = (await servers.reconcile()).warnings
    assert "note_id_fkey" in warning.message
    await client.close()
    assert (await servers.settle()).warnings == ()
    assert await servers.unequal_copies() == []

    with pytest.raises(DeployFailed) as failed:
        await servers.migrate(tmp_path, LOG_KEY)
    assert (failed.value.failure.reason, failed.value.failure.outcome) == ("DatabaseRefused", "RolledBack")
    async with servers.connect("co") as session:  # a key from before the guard
        await run(session, f"SET event_triggers = off; SET search_path = public; {LOG_KEY}")
    assert [problem.reason for problem in (await servers.reconcile()).problems] == ["TableNotShardable"]
    await servers.run("ALTER TABLE log ADD a int; ALTER TABLE log DROP CONSTRAINT author")
    await servers.settle()
