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
    """Makes a logical slot that survives failovers, and waits until `replica` has its copy."""
    one = primary.member
    other = replica.member
    await one.value("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', false, false, true)")

    async def copied() -> bool:
        await other.server.logical.wake_slot_worker()
        await one.sql("SELECT pg_log_standby_snapshot()")
        await one.sql("SELECT pg_logical_slot_get_changes('cdc', NULL, NULL)")
        return [s.name for s in await other.server.logical.failover_slots() if s.synced and s.usable] == ["cdc"]

    await eventually(copied, "it copies the slot", within=60)


async def has_no_copy(site: Site) -> bool:
    try:
        return await site.member.value("SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical'") == 0
    except (asyncpg.PostgresError, asyncpg.InternalClientError, OSError):
        return False  # the server is restarting


async def test_replica_streams_from_relay_and_survives_its_loss(sites: list[Site]) -> None:
    one, two, three = sites
    await wait_streaming(two, three)
    await insert_rows(one, 10)
    await three.wait_row_count(10)
    names = [s.application_name for s in await one.member.server.queries.replication()]
    assert str(three.instance.me) not in names, "the replica must not stream from the primary"

    def serves_reads() -> bool:
        routed = one.instance.routing.routed  # type: ignore[attr-defined]  # a stand-in
        return [e["targetRef"]["name"] for e in routed.get("ro", ())] == ["orders-2", "orders-3"]

    await eventually(serves_reads, "the read Service includes the replica")

    async def slots_are_free() -> bool:
        """Check that the slot has advanced on every member, and retains no rows on the primary (the relay's does)."""
        lsn = one.instance.primary.relayed_lsns.get("orders-3", 0)
        kept = [
            s
            for m in sites
            if m is not three
            for s in await m.member.server.slots.member_slots()
            if s.name == "matriarch_3"
        ]
        return (
            len(kept) == 2
            and all((s.restart_lsn or 0) >= written for s in kept)
            and lsn >= written
            and not kept[0].retains_rows
        )

    written = await one.member.server.quorum.write_record()
    await eventually(slots_are_free, "no slot retains WAL that the replica has", within=40)

    await two.crash()
    await wait_streaming(one, three)
    await eventually(lambda: "orders-2 does not answer" in three.instance.report.reason, "the reason is reported")
    await insert_rows(one, 5)
    await three.wait_row_count(15)
    await start_cascading(two)
    await wait_streaming(two, three)
    await insert_rows(one, 5)
    await three.wait_row_count(20)


async def test_replica_follows_failover_to_and_from_its_relay(sites: list[Site]) -> None:
    one, two, three = sites
    await wait_streaming(two, three)
    await insert_rows(one, 10)
    await three.wait_row_count(10)
    await one.crash()
    await force_takeover(two)
    await insert_rows(two, 1)
    await three.wait_row_count(11)
    await wait_streaming(two, three)
    assert three.instance.standby.following is not None
    assert three.instance.standby.following[0] == two.instance.me
    await start_cascading(one)
    await one.wait_row_count(11, within=60)

    await two.crash()
    await force_takeover(one)
    await insert_rows(one, 1)
    await three.wait_row_count(12)
    await wait_streaming(one, three)
    await start_cascading(two)
    await wait_streaming(two, three)
    await insert_rows(one, 1)
    for site in sites:
        await site.wait_row_count(13, within=60)


@pytest.mark.parametrize("sites", [4], indirect=True)
async def test_relay_and_replica_discard_wal_that_new_primary_lacks(sites: list[Site]) -> None:
    """A lagging fourth instance becomes primary. The test edits the Lease, because a takeover would be refused."""
    one, two, three, lagging = sites
    await wait_streaming(two, three)
    await insert_rows(one, 10)
    await lagging.wait_row_count(10)
    async with lagging.instance.control:  # its agent would attach it again
        await lagging.member.server.following.cut_stream()
        await insert_rows(one, 5)
        await three.wait_row_count(15)
        await one.crash()
        winner = lagging.instance.me
        position = await lagging.instance.position()
        assert winner is not None
        await lagging.instance.leases.change(
            lambda s: lease_changes.force_takeover(s, winner, s.epoch + 1, position, new_nonce())
        )
    await lagging.wait_primary()
    await insert_rows(lagging, 2)
    for site in (two, three):
        await site.wait_row_count(12, within=90)
    await wait_streaming(two, three)
    await insert_rows(lagging, 1)
    await three.wait_row_count(13)
    assert three.api.state.holder == winner


async def test_a_replica_that_begins_to_cascade_gives_up_its_copies_of_logical_slots(sites: list[Site]) -> None:
    one, two, three = sites
    await wait_streaming(two, three)
    configure_cascading(three, enabled=False)
    await wait_streaming(one, three)
    await create_synced_slot(one, three)
    configure_cascading(three, enabled=True)
    await eventually(lambda: has_no_copy(three), "the copy is gone", within=60)
    await wait_streaming(two, three)
    await insert_rows(one, 3)
    await three.wait_row_count(3)
    assert await has_no_copy(three)


async def test_a_voter_that_begins_to_cascade_holds_up_no_commit(sites: list[Site]) -> None:
    """The voter gets the new configuration first, but streams from the primary until it is no longer a voter."""
    one, two, three = sites
    for site in sites:
        configure_cascading(site, enabled=False, number=1)
    await eventually(lambda: len(one.api.state.voters) == 2, "both vote", within=60)
    await create_synced_slot(one, three)
    postmaster = three.member.server.postmaster()
    configure_cascading(three, enabled=True, number=1)
    await asyncio.sleep(follow.SLOTS_INTERVAL / SECOND + 2)
    await wait_streaming(one, three)
    assert three.member.server.postmaster() == postmaster, "commits may wait for it"
    assert [s.name for s in await three.member.server.logical.failover_slots() if s.synced] == ["cdc"], (
        "it may be elected"
    )
    for site in (one, two):
        configure_cascading(site, enabled=True, number=1)
    await wait_streaming(two, three)
    await eventually(lambda: has_no_copy(three), "the copy is gone", within=60)
    await wait_streaming(two, three)
    assert one.api.state.mode == "quorum"
    assert one.api.state.voters == (two.instance.me,)
    assert str(three.instance.me) not in str(await one.member.value("SHOW synchronous_standby_names"))
    await insert_rows(one, 3)
    await three.wait_row_count(3)


async def test_paused_delayed_replica_stays_paused_across_failover(
    sites: list[Site], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may hold the last copy of data deleted by mistake. A replica without a delay is resumed for its readers."""
    monkeypatch.setattr(replica_repair, "PAUSED_FOR", 3 * replica_repair.SECOND)
    one, two, three = sites
    await insert_rows(one, 10)
    await three.wait_row_count(10)
    for site in sites:
        assert site.instance.config is not None
        site.instance.config = replace(site.instance.config, cascading={}, delays={"orders-3": 2})
    await eventually(lambda: _is_delayed(three), "the delay is applied")
    for site in (two, three):
        await site.member.sql("SELECT pg_wal_replay_pause()")
    started = await three.member.value("SELECT pg_postmaster_start_time()")
    await one.member.sql("TRUNCATE t")
    await two.wait_row_count(0)
    assert await three.count() == 10

    await one.crash()
    await force_takeover(two)
    await insert_rows(two, 3)
    await asyncio.sleep(follow.STREAM_TIMEOUT / SECOND + 25)  # long enough for every repair of a lost stream
    assert await three.count() == 10
    assert await three.member.value("SELECT pg_postmaster_start_time()") == started
    await three.member.sql("SELECT pg_wal_replay_resume()")
    await three.wait_row_count(3, within=60)


async def _is_delayed(site: Site) -> bool:
    return await site.member.value("SHOW recovery_min_apply_delay") == "2s"
