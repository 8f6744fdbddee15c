"""Test a cascading replica with real agents and servers, through the loss of its relay and through failovers.

The harness is `pgsites.py`. The primary has no voters, so each failover is a forced takeover.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

import asyncpg
import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.election.leases import new_nonce
from matriarch.agent.standby import follow
from matriarch.decide.ha import lease_changes
from matriarch.decide.instance import replica_repair
from tests.postgres.pgbox import eventually
from tests.postgres.pgsites import Site
from tests.postgres.replication.cascade import (
    configure_cascading,
    force_takeover,
    insert_rows,
    sites,
    start_cascading,
    wait_streaming,
)

__all__ = ["sites"]


pytestmark = pytest.mark.timeout(240)


async def create_synced_slot(primary: Site, replica: Site) -> None:
    """Create a logical slot that survives failovers, and wait until `replica` has its copy."""
    source = primary.member
    standby = replica.member
    await source.value("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', false, false, true)")

    async def copied() -> bool:
        await standby.server.logical.wake_slot_worker()
        await source.sql("SELECT pg_log_standby_snapshot()")
        await source.sql("SELECT pg_logical_slot_get_changes('cdc', NULL, NULL)")
        return [s.name for s in await standby.server.logical.failover_slots() if s.synced and s.usable] == ["cdc"]

    await eventually(copied, "the replica synchronizes the slot", within=60)


async def has_no_copy(site: Site) -> bool:
    try:
        return await site.member.value("SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical'") == 0
    except (asyncpg.PostgresError, asyncpg.InternalClientError, OSError):
        return False  # the server is restarting


async def test_replica_streams_from_relay_and_survives_its_loss(sites: list[Site]) -> None:
    primary, relay, replica = sites
    await wait_streaming(relay, replica)
    await insert_rows(primary, 10)
    await replica.wait_row_count(10)
    names = [s.application_name for s in await primary.member.server.queries.replication()]
    assert str(replica.instance.me) not in names, "the replica must not stream from the primary"

    def serves_reads() -> bool:
        routed = primary.instance.routing.routed  # type: ignore[attr-defined]  # a stand-in
        return [e["targetRef"]["name"] for e in routed.get("ro", ())] == ["orders-2", "orders-3"]

    await eventually(serves_reads, "the read Service includes the replica")

    async def slots_are_free() -> bool:
        """Check that the slot has advanced on every member, and retains no rows on the primary (the relay's does)."""
        lsn = primary.instance.primary.relayed_lsns.get("orders-3", 0)
        slots = []
        for site in (primary, relay):
            member_slots = await site.member.server.slots.member_slots()
            slots += [slot for slot in member_slots if slot.name == "matriarch_3"]
        return (
            len(slots) == 2
            and all((s.restart_lsn or 0) >= written for s in slots)
            and lsn >= written
            and not slots[0].retains_rows
        )

    written = await primary.member.server.quorum.write_record()
    await eventually(slots_are_free, "no slot retains WAL that the replica has", within=40)

    await relay.crash()
    await wait_streaming(primary, replica)
    await eventually(lambda: "orders-2 does not answer" in replica.instance.report.reason, "the reason is reported")
    await insert_rows(primary, 5)
    await replica.wait_row_count(15)
    await start_cascading(relay)
    await wait_streaming(relay, replica)
    await insert_rows(primary, 5)
    await replica.wait_row_count(20)


async def test_replica_follows_failover_to_and_from_its_relay(sites: list[Site]) -> None:
    first_primary, relay, replica = sites
    await wait_streaming(relay, replica)
    await insert_rows(first_primary, 10)
    await replica.wait_row_count(10)
    await first_primary.crash()
    await force_takeover(relay)
    await insert_rows(relay, 1)
    await replica.wait_row_count(11)
    await wait_streaming(relay, replica)
    assert replica.instance.standby.following is not None
    assert replica.instance.standby.following[0] == relay.instance.me
    await start_cascading(first_primary)
    await first_primary.wait_row_count(11, within=60)

    await relay.crash()
    await force_takeover(first_primary)
    await insert_rows(first_primary, 1)
    await replica.wait_row_count(12)
    await wait_streaming(first_primary, replica)
    await start_cascading(relay)
    await wait_streaming(relay, replica)
    await insert_rows(first_primary, 1)
    for site in sites:
        await site.wait_row_count(13, within=60)


@pytest.mark.parametrize("sites", [4], indirect=True)
async def test_relay_and_replica_discard_wal_that_new_primary_lacks(sites: list[Site]) -> None:
    """A lagging fourth instance becomes primary. The test edits the Lease, because a takeover would be refused."""
    first_primary, relay, replica, lagging = sites
    await wait_streaming(relay, replica)
    await insert_rows(first_primary, 10)
    await lagging.wait_row_count(10)
    async with lagging.instance.control:  # its agent would attach it again
        await lagging.member.server.following.cut_stream()
        await insert_rows(first_primary, 5)
        await replica.wait_row_count(15)
        await first_primary.crash()
        winner = lagging.instance.me
        position = await lagging.instance.position()
        assert winner is not None
        await lagging.instance.leases.change(
            lambda s: lease_changes.force_takeover(s, winner, s.epoch + 1, position, new_nonce())
        )
    await lagging.wait_primary()
    await insert_rows(lagging, 2)
    for site in (relay, replica):
        await site.wait_row_count(12, within=90)
    await wait_streaming(relay, replica)
    await insert_rows(lagging, 1)
    await replica.wait_row_count(13)
    assert replica.api.state.holder == winner


async def test_a_replica_that_begins_to_cascade_gives_up_its_copies_of_logical_slots(sites: list[Site]) -> None:
    primary, relay, replica = sites
    await wait_streaming(relay, replica)
    configure_cascading(replica, enabled=False)
    await wait_streaming(primary, replica)
    await create_synced_slot(primary, replica)
    configure_cascading(replica, enabled=True)
    await eventually(lambda: has_no_copy(replica), "the copy is gone", within=60)
    await wait_streaming(relay, replica)
    await insert_rows(primary, 3)
    await replica.wait_row_count(3)
    assert await has_no_copy(replica)


async def test_a_voter_that_begins_to_cascade_holds_up_no_commit(sites: list[Site]) -> None:
    """The voter gets the new configuration first, but streams from the primary until it is no longer a voter."""
    primary, relay, replica = sites
    for site in sites:
        configure_cascading(site, enabled=False, number=1)
    await eventually(lambda: len(primary.api.state.voters) == 2, "both vote", within=60)
    await create_synced_slot(primary, replica)
    postmaster = replica.member.server.postmaster()
    configure_cascading(replica, enabled=True, number=1)
    await asyncio.sleep(follow.SLOTS_INTERVAL / SECOND + 2)
    await wait_streaming(primary, replica)
    assert replica.member.server.postmaster() == postmaster, "a voter must not restart"
    assert [s.name for s in await replica.member.server.logical.failover_slots() if s.synced] == ["cdc"], (
        "a voter must keep its slots, because it may be elected"
    )
    for site in (primary, relay):
        configure_cascading(site, enabled=True, number=1)
    await wait_streaming(relay, replica)
    await eventually(lambda: has_no_copy(replica), "the copy is gone", within=60)
    await wait_streaming(relay, replica)
    assert primary.api.state.mode == "quorum"
    assert primary.api.state.voters == (relay.instance.me,)
    assert str(replica.instance.me) not in str(await primary.member.value("SHOW synchronous_standby_names"))
    await insert_rows(primary, 3)
    await replica.wait_row_count(3)


async def test_paused_delayed_replica_stays_paused_across_failover(
    sites: list[Site], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may hold the last copy of data deleted by mistake. A replica without a delay is resumed for its readers."""
    monkeypatch.setattr(replica_repair, "PAUSED_FOR", 3 * replica_repair.SECOND)
    primary, replica, delayed = sites
    await insert_rows(primary, 10)
    await delayed.wait_row_count(10)
    for site in sites:
        assert site.instance.config is not None
        site.instance.config = replace(site.instance.config, cascading={}, delays={"orders-3": 2})
    await eventually(lambda: _is_delayed(delayed), "the delay is applied")
    for site in (replica, delayed):
        await site.member.sql("SELECT pg_wal_replay_pause()")
    started = await delayed.member.value("SELECT pg_postmaster_start_time()")
    await primary.member.sql("TRUNCATE t")
    await replica.wait_row_count(0)
    assert await delayed.count() == 10

    await primary.crash()
    await force_takeover(replica)
    await insert_rows(replica, 3)
    await asyncio.sleep(follow.STREAM_TIMEOUT / SECOND + 25)  # long enough for every repair of a lost stream
    assert await delayed.count() == 10
    assert await delayed.member.value("SELECT pg_postmaster_start_time()") == started
    await delayed.member.sql("SELECT pg_wal_replay_resume()")
    await delayed.wait_row_count(3, within=60)


async def _is_delayed(site: Site) -> bool:
    return await site.member.value("SHOW recovery_min_apply_delay") == "2s"
