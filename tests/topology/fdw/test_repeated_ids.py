"""The coordinator issues no acknowledged id again."""

import pytest

from matriarch.jobs.topology_spec import Table
from tests.topology.fdw.cluster import migrate, start_empty
from tests.topology.repeated_ids import NEXT_ID, TICKETS, advance, check_ids_follow_the_shards, fail_over_after_inserts


@pytest.fixture
async def tickets(servers):
    await start_empty(servers, (Table(name="ticket", key="team", unenforced=True),))
    await migrate(servers, TICKETS)
    return servers


async def test_ids_follow_the_shards_after_a_failover_and_a_crash(tickets):
    await check_ids_follow_the_shards(tickets)


async def test_a_lost_shard_does_not_keep_clients_out(tickets):
    rows = await fail_over_after_inserts(tickets, drawn_before=33 * 300 + 1)
    tickets.primaries["s2"].kill()
    await advance(tickets)
    assert await tickets.value("co", NEXT_ID) > rows[-1]["id"]
