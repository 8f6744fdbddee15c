"""The coordinator issues no acknowledged id again."""

import pytest

from matriarch.jobs.topology_spec import Table
from matriarch.topology.coordinator_sequences import advance_after_recovery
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


async def test_a_wide_sequence_still_fits_its_narrow_column(servers):
    await start_empty(servers, (Table(name="seat", key="team"),))
    await migrate(servers, "CREATE SEQUENCE wide; CREATE TABLE seat (team int, number int2 DEFAULT nextval('wide'))")
    servers.primaries["s2"].kill()
    await advance(servers)
    assert 1 < await servers.value("co", "SELECT nextval('wide')") < 100


async def test_a_start_before_the_database_exists_counts_as_advanced(tickets):
    assert await advance_after_recovery(tickets.primaries["co"].server.handle.sessions.new, "missing", "app")
    assert not await advance(tickets)
    assert await tickets.value("co", NEXT_ID) == 1
