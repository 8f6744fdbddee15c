"""The coordinator issues no acknowledged id again."""

import asyncio

import pytest

from matriarch.jobs.topology_spec import Table
from tests.topology.repeated_ids import NEXT_ID, TICKETS, advance, check_ids_follow_the_shards, fail_over_after_inserts
from tests.topology.restored import isolated_copy


@pytest.fixture
async def tickets(servers, tmp_path):
    tables = (Table(name="ticket", key="team", unenforced_keys=("ticket_pkey",)),)
    await servers.start("citus", "co", "s1", tables=tables, buckets=4, unlisted_tables="coordinator")
    await servers.settle()
    await servers.migrate(tmp_path, TICKETS)
    return servers


async def test_ids_follow_the_shards_after_a_failover_and_a_crash(tickets):
    await check_ids_follow_the_shards(tickets)


async def test_a_shard_that_hangs_does_not_keep_clients_out(tickets):
    rows = await fail_over_after_inserts(tickets, drawn_before=33 * 300 + 1)
    bucket = await tickets.value("co", "SELECT shard_name(logicalrelid, shardid) FROM pg_dist_shard")
    async with tickets.connect("s1") as shard, shard.transaction():
        await shard.execute("SET citus.enable_manual_changes_to_shards = on")
        await shard.execute(f"LOCK public.{bucket}")
        await asyncio.wait_for(advance(tickets), 15)
    assert await tickets.value("co", NEXT_ID) > 1_000_000 > rows[-1]["id"]


async def test_a_prepared_transaction_that_locks_a_sequence_does_not_keep_clients_out(tickets):
    await tickets.run("CREATE SEQUENCE orm_ids")
    await tickets.run("BEGIN; ALTER SEQUENCE orm_ids CACHE 2; PREPARE TRANSACTION 'in doubt'")
    await asyncio.wait_for(advance(tickets), 15)
    assert await tickets.value("co", NEXT_ID) > 1000


async def test_a_restored_coordinator_skips_ids_before_it_knows_its_shards(tickets):
    await tickets.run("CREATE SEQUENCE orm_ids")
    await advance(tickets)
    # The shards' restore points follow the coordinator's, so their rows can be ahead of its sequences.
    await tickets.run("INSERT INTO ticket (id, team) VALUES (20000, 1)")
    drawn = await tickets.value("co", "SELECT nextval('orm_ids')")
    async with isolated_copy(tickets, "co", "s1") as copy:
        await advance(copy)
        await copy.settle()
        assert await copy.value("co", "INSERT INTO ticket (team) VALUES (2) RETURNING id", as_owner=True) > 20_000
        assert await copy.value("co", "SELECT nextval('orm_ids')") > drawn + 1000
