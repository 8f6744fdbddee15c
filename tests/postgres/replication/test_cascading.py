"""A cascading replica as its agent drives it, with real servers: past the loss of its relay, and over failovers.

The parts are those of `pgsites.py`. The primary leads alone, so each failover is a takeover that somebody forces.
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
from tests.postgres.replication.cascade import cascade, lead_by_force, sites, start, streams, write

__all__ = ["sites"]


pytestmark = pytest.mark.timeout(240)


async def copies_a_slot(primary: Site, replica: Site) -> None:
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
        return False  # it starts again


async def test_it_streams_from_its_relay_and_past_its_loss(sites: list[Site]) -> None:
    one, two, three = sites
    await streams(two, three)
    await write(one, 10)
    await three.counts(10)
    names = [s.application_name for s in await one.member.server.queries.replication()]
    assert str(three.instance.me) not in names, "the primary is spared"

    def read_there() -> bool:
        routed = one.instance.routing.routed  # type: ignore[attr-defined]  # a stand-in
        return [e["targetRef"]["name"] for e in routed.get("ro", ())] == ["orders-2", "orders-3"]

    await eventually(read_there, "readers are led to it")

    async def slots_are_free() -> bool:
        """On every member, with no rows kept on the primary for readers that the relay speaks for."""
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
    await eventually(slots_are_free, "no slot holds back WAL that it has", within=40)

    await two.crash()
    await streams(one, three)
    await eventually(lambda: "orders-2 does not answer" in three.instance.report.reason, "it says why")
    await write(one, 5)
    await three.counts(15)
    await start(two)
    await streams(two, three)
    await write(one, 5)
    await three.counts(20)


async def test_it_goes_on_over_a_failover_to_its_relay_and_away_from_it(sites: list[Site]) -> None:
    one, two, three = sites
    await streams(two, three)
    await write(one, 10)
    await three.counts(10)
    await one.crash()
    await lead_by_force(two)
    await write(two, 1)
    await three.counts(11)
    await streams(two, three)
    assert three.instance.standby.following is not None
    assert three.instance.standby.following[0] == two.instance.me
    await start(one)
    await one.counts(11, within=60)

    await two.crash()
    await lead_by_force(one)
    await write(one, 1)
    await three.counts(12)
    await streams(one, three)
    await start(two)
    await streams(two, three)
    await write(one, 1)
    for site in sites:
        await site.counts(13, within=60)


@pytest.mark.parametrize("sites", [4], indirect=True)
async def test_what_the_new_primary_lacks_goes_from_relay_and_replica(sites: list[Site]) -> None:
    """The fourth has less and leads: by the Lease alone, for a takeover would be refused."""
    one, two, three, less = sites
    await streams(two, three)
    await write(one, 10)
    await less.counts(10)
    async with less.instance.control:  # its agent would attach it again
        await less.member.server.following.cut_stream()
        await write(one, 5)
        await three.counts(15)
        await one.crash()
        winner = less.instance.me
        position = await less.instance.position()
        assert winner is not None
        await less.instance.leases.change(
            lambda s: lease_changes.force_takeover(s, winner, s.epoch + 1, position, new_nonce())
        )
    await less.leads()
    await write(less, 2)
    for site in (two, three):
        await site.counts(12, within=90)
    await streams(two, three)
    await write(less, 1)
    await three.counts(13)
    assert three.api.state.holder == winner


async def test_a_replica_that_begins_to_cascade_gives_up_its_copies_of_logical_slots(sites: list[Site]) -> None:
    one, two, three = sites
    await streams(two, three)
    cascade(three, wanted=False)
    await streams(one, three)
    await copies_a_slot(one, three)
    cascade(three, wanted=True)
    await eventually(lambda: has_no_copy(three), "the copy is gone", within=60)
    await streams(two, three)
    await write(one, 3)
    await three.counts(3)
    assert await has_no_copy(three)


async def test_a_voter_that_begins_to_cascade_holds_up_no_commit(sites: list[Site]) -> None:
    """It knows of it first, and stays where the primary sees its stream until that has let go of it."""
    one, two, three = sites
    for site in sites:
        cascade(site, wanted=False, number=1)
    await eventually(lambda: len(one.api.state.voters) == 2, "both vote", within=60)
    await copies_a_slot(one, three)
    postmaster = three.member.server.postmaster()
    cascade(three, wanted=True, number=1)
    await asyncio.sleep(follow.SLOTS_EVERY / SECOND + 2)
    await streams(one, three)
    assert three.member.server.postmaster() == postmaster, "commits may wait for it"
    assert [s.name for s in await three.member.server.logical.failover_slots() if s.synced] == ["cdc"], (
        "it may be elected"
    )
    for site in (one, two):
        cascade(site, wanted=True, number=1)
    await streams(two, three)
    await eventually(lambda: has_no_copy(three), "the copy is gone", within=60)
    await streams(two, three)
    assert one.api.state.mode == "quorum"
    assert one.api.state.voters == (two.instance.me,)
    assert str(three.instance.me) not in str(await one.member.value("SHOW synchronous_standby_names"))
    await write(one, 3)
    await three.counts(3)


async def test_a_delayed_replica_that_somebody_paused_stays_so_over_a_failover(
    sites: list[Site], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has the last copy of what a mistake destroyed. One without a delay is resumed: others read there."""
    monkeypatch.setattr(replica_repair, "PAUSED_FOR", 3 * replica_repair.SECOND)
    one, two, three = sites
    await write(one, 10)
    await three.counts(10)
    for site in sites:
        assert site.instance.config is not None
        site.instance.config = replace(site.instance.config, cascading={}, delays={"orders-3": 2})
    await eventually(lambda: _is_late(three), "it is late")
    for site in (two, three):
        await site.member.sql("SELECT pg_wal_replay_pause()")
    started = await three.member.value("SELECT pg_postmaster_start_time()")
    await one.member.sql("TRUNCATE t")
    await two.counts(0)
    assert await three.count() == 10

    await one.crash()
    await lead_by_force(two)
    await write(two, 3)
    await asyncio.sleep(follow.SILENT_STREAM / SECOND + 25)  # long enough for each remedy of a lost stream
    assert await three.count() == 10
    assert await three.member.value("SELECT pg_postmaster_start_time()") == started
    await three.member.sql("SELECT pg_wal_replay_resume()")
    await three.counts(3, within=60)


async def _is_late(site: Site) -> bool:
    return await site.member.value("SHOW recovery_min_apply_delay") == "2s"
