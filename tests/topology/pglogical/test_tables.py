"""What clients may do on a writer, which tables are accepted, and how conflicts end."""

from __future__ import annotations

import secrets
from dataclasses import replace

import asyncpg
import pytest

from matriarch.jobs.topology_spec import Table
from matriarch.migrations.deploy import DeployFailed
from matriarch.topology.pglogical import links
from tests.topology.pglogical.helpers import converge, migrate, rows, run, start
from tests.topology.servers import Servers

SCHEMA = """
CREATE TABLE files (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text, content text);
CREATE TABLE "o'users" (id text PRIMARY KEY, email text UNIQUE);
CREATE TABLE tokens (owner text NOT NULL, token text NOT NULL UNIQUE, UNIQUE (owner, token));
CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE parts_1 PARTITION OF parts DEFAULT;
CREATE MATERIALIZED VIEW names AS SELECT name FROM files
"""
USERS = Table(name="o'users", home_writer="w1")


async def test_clients_write_rows_and_nothing_that_would_stay_on_one_writer(servers: Servers) -> None:
    await start(servers, SCHEMA, tables=(USERS,))
    for statement in (
        "CREATE TABLE more (id int PRIMARY KEY)",
        "ALTER TABLE files ADD size int",
        "DROP TABLE tokens",
        "DROP MATERIALIZED VIEW names",
        "CREATE INDEX CONCURRENTLY ON files (name)",
        "GRANT SELECT ON files TO PUBLIC",
        "TRUNCATE files",
        "TRUNCATE parts",
    ):
        with pytest.raises(asyncpg.FeatureNotSupportedError):
            await run(servers, "w1", "CREATE TEMP TABLE t (id int)", statement)
    for statement in ("SELECT matriarch.keep_local(true)", "SELECT pglogical.drop_subscription('pgl_w2_to_w1')"):
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            await run(servers, "w1", statement)
    temporary = ("CREATE TEMP TABLE t (id serial PRIMARY KEY, n int)", "CREATE INDEX ON t (n)", "DROP TABLE t")
    await run(servers, "w1", *temporary, "REFRESH MATERIALIZED VIEW names", "ANALYZE files")
    for name in ("w1", "w2"):
        await servers.sql(name, "CREATE ROLE reader")
        await servers.sql(name, "GRANT SELECT ON files TO reader")

    await run(servers, "w2", "INSERT INTO tokens VALUES ('a', 'b')", "UPDATE tokens SET owner = 'c'")
    await run(servers, "w2", "INSERT INTO parts VALUES (7), (8)", "DELETE FROM parts WHERE id = 8")
    assert await rows(servers, "SELECT owner, id FROM tokens, parts") == [("c", 7)]

    add_user = """INSERT INTO "o'users" VALUES ('a', 'a@example.org')"""
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        await run(servers, "w2", add_user)
    servers.topology = replace(servers.topology, tables=(replace(USERS, home_writer="w2"),))
    await servers.settle()
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        await run(servers, "w1", add_user)
    await run(servers, "w2", add_user)

    await servers.sql("w2", "CREATE TABLE stray (id int PRIMARY KEY)")
    servers.topology = replace(servers.topology, tables=())
    await servers.reconcile()
    assert [problem.reason for problem in (await servers.reconcile()).problems] == ["TableRefused"]
    servers.topology = replace(servers.topology, tables=(USERS,))
    await servers.reconcile()
    assert [problem.reason for problem in (await servers.reconcile()).problems] == ["TableNotReplicated"]


async def test_a_migration_that_makes_a_table_in_use_unsafe_changes_nothing(servers: Servers) -> None:
    first = "CREATE TABLE items (id int PRIMARY KEY, name text); INSERT INTO items VALUES (1, 'a')"
    await start(servers, first)
    for script in (
        "ALTER TABLE items DROP CONSTRAINT items_pkey",
        "ALTER TABLE items DROP CONSTRAINT items_pkey, ADD UNIQUE (name)",
        "ALTER TABLE items DROP CONSTRAINT items_pkey, ADD PRIMARY KEY (id) DEFERRABLE",
        "ALTER TABLE items SET UNLOGGED",
        "ALTER TABLE items ADD twice int GENERATED ALWAYS AS (id * 2) STORED",
        "ALTER TABLE items ADD during int4range, ADD EXCLUDE USING gist (during WITH &&)",
        "CREATE TABLE t AS TABLE items; DROP TABLE items; ALTER TABLE t RENAME TO items",
        "ALTER TABLE items REPLICA IDENTITY FULL",
        "CREATE UNIQUE INDEX ON items (lower(name))",
    ):
        with pytest.raises(DeployFailed) as failed:
            await migrate(servers, first, script, "CREATE TABLE t (id int PRIMARY KEY)")
        assert (script, failed.value.reason) == (script, "DatabaseRefused")
    assert await rows(servers, "SELECT *, to_regclass('t') FROM items") == [(1, "a", None)]
    scripts = (first, "ALTER TABLE items ADD n float", "UPDATE items SET n = random()")
    with pytest.raises(DeployFailed) as failed:
        await migrate(servers, *scripts, "CREATE UNIQUE INDEX CONCURRENTLY ON items (name)")
    assert (failed.value.reason, len(failed.value.result.applied)) == ("DatabaseRefused", 2)
    assert (await rows(servers, "SELECT n FROM items"))[0][0] > 0
    assert await rows(servers, "SELECT count(*) FROM pg_indexes WHERE tablename = 'items'") == [(1,)]


async def test_the_newest_whole_row_wins_and_the_conflict_is_counted(servers: Servers) -> None:
    await start(servers, SCHEMA, tables=(USERS,))
    old = secrets.token_hex(20_000)
    new = secrets.token_hex(20_000)
    await servers.sql("w1", "INSERT INTO files (name, content) VALUES ('a', $1)", old, as_owner=True)
    await converge(servers)
    await run(servers, "w2", "UPDATE files SET name = 'b'")  # no conflict: w2 has seen the row
    await converge(servers)
    assert [member.conflicts for member in (await servers.settle()).members.values()] == [0, 0]

    for source, target in (("w1", "w2"), ("w2", "w1")):
        async with servers.connect(target) as session:
            await links.disable(session, links.link_name(source, target))
    await servers.sql("w1", "UPDATE files SET content = $1", new, as_owner=True)
    await run(servers, "w2", "UPDATE files SET name = 'c'")
    servers.superuser_password = "new:pass\\word"
    for name in ("w1", "w2"):
        await servers.sql(name, "ALTER ROLE postgres PASSWORD 'new:pass\\word'")
    await servers.settle()
    assert await rows(servers, "SELECT name, content FROM files") == [("c", old)]
    outcome = await servers.settle()
    assert [(m.conflicts, m.clock_skew_milliseconds) for m in outcome.members.values()] == [(0, 0), (1, 0)]
    assert not any("WARNING" in primary.log.read_text() for primary in servers.primaries.values())
