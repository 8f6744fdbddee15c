"""What clients of an fdw cluster can and cannot do."""

from __future__ import annotations

import asyncio

import asyncpg
import pytest

from tests.insights.health.cli import json_output
from tests.topology.fdw.cluster import accounts_on, migrate, start
from tests.topology.servers import Servers


async def test_guards_and_privileges(servers: Servers) -> None:
    await start(servers)
    one, another, *_ = await accounts_on(servers, "s1")
    two, *_ = await accounts_on(servers, "s2")
    client = await servers.client("co")

    for refused in (
        f"INSERT INTO entries VALUES ({one}, 1); INSERT INTO entries VALUES ({two}, 2)",
        f"INSERT INTO entries VALUES ({one}, 1), ({two}, 2)",
        f"INSERT INTO currencies VALUES ('EUR'); INSERT INTO entries VALUES ({one}, 1)",
        f"INSERT INTO entries VALUES ({one}, 1); INSERT INTO currencies VALUES ('EUR')",
        "UPDATE accounts SET total = 1",
        "DELETE FROM accounts",
        "TRUNCATE entries",
        "CREATE TABLE notes (id int)",
        "ALTER TABLE accounts ADD COLUMN note text",
        "DROP TABLE currencies",
        "CREATE INDEX CONCURRENTLY ON currencies (code)",
        "CREATE SCHEMA other",
    ):
        with pytest.raises(asyncpg.FeatureNotSupportedError):
            await client.execute(refused)
    with pytest.raises(asyncpg.FeatureNotSupportedError):
        await client.copy_records_to_table("entries", records=[(one, 1), (two, 2)], columns=["account", "number"])
    with pytest.raises(asyncpg.FeatureNotSupportedError):
        await servers.sql("s1", "DROP SCHEMA matriarch_b0 CASCADE", as_owner=True)
    left = (
        "SELECT (SELECT count(*) FROM entries), (SELECT count(*) FROM currencies), sum(total), count(*) FROM accounts"
    )
    assert tuple(await client.fetchrow(left)) == (0, 0, 0, 60)
    assert await client.fetchval("SELECT count(*) FROM pg_index WHERE NOT indisvalid") == 0

    await client.execute(f"INSERT INTO entries VALUES ({one}, 1), ({another}, 2); SELECT count(*) FROM accounts")
    await client.execute("CREATE TEMP TABLE t (id serial PRIMARY KEY); CREATE INDEX ON t (id); DROP TABLE t; ANALYZE")
    with pytest.raises(asyncpg.CheckViolationError):
        await client.execute(f"UPDATE entries SET account = {two} WHERE account = {one}")
    with pytest.raises(asyncpg.ForeignKeyViolationError):
        await client.execute("INSERT INTO entries VALUES (1000, 3)")
    with pytest.raises(asyncpg.UniqueViolationError):
        await client.execute(f"INSERT INTO accounts VALUES ({one})")
    assert await client.execute(f"INSERT INTO accounts VALUES ({one}) ON CONFLICT DO NOTHING") == "INSERT 0 0"

    await servers.sql("co", "CREATE ROLE analyst LOGIN PASSWORD 'analyst'")
    await servers.sql("co", "CREATE TABLE by_the_superuser ()")
    await client.execute("GRANT SELECT ON accounts TO analyst")
    await client.close()
    analyst = await asyncpg.connect(servers.url("co", "analyst", "analyst"))
    assert await analyst.fetchval("SELECT count(*) FROM accounts") == 60
    assert await analyst.fetchval("SELECT count(umoptions) FROM pg_user_mappings") == 0
    for refused in ("TABLE entries", f"DELETE FROM accounts WHERE id = {one}", "TABLE matriarch_b0.entries"):
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            await analyst.execute(refused)
    await analyst.close()


async def test_a_failover_of_one_shard_fails_no_query_on_another(servers: Servers) -> None:
    await start(servers)
    await servers.add_standby("s2")
    one, *_ = await accounts_on(servers, "s1")
    two, *_ = await accounts_on(servers, "s2")
    client = await servers.client("co")
    update = await client.prepare("UPDATE accounts SET total = total + 1 WHERE id = $1 RETURNING total")
    assert [await update.fetchval(one), await update.fetchval(two)] == [1, 1]

    servers.primaries["s2"].kill()
    assert [await update.fetchval(one) for _ in range(10)] == list(range(2, 12))
    outcome = await servers.reconcile()
    assert [(problem.reason, problem.needs_user) for problem in outcome.problems] == [("MemberUnreachable", False)]
    assert (outcome.members["s2"].state, outcome.members["s2"].buckets) == ("Active", 3)

    await servers.fail_over("s2")
    assert await update.fetchval(two) == 2
    await client.close()
    await servers.settle()


async def test_expired_rows_are_cleaned_up_on_every_shard(servers: Servers) -> None:
    await start(servers)
    await migrate(
        servers,
        "ALTER TABLE accounts ADD expires timestamptz",
        "UPDATE accounts SET expires = now() - interval '1 year' WHERE id < 40",
    )
    arguments = ("--url", servers.url("co"), "--task", "cleanup", "--cleanup", "accounts.expires")
    report = await asyncio.to_thread(json_output, "maintain", *arguments)
    assert report["tasks"][0]["findings"] == []
    left = await servers.value("co", "SELECT array_agg(id ORDER BY id) FROM accounts", as_owner=True)
    assert left == list(range(40, 60))
