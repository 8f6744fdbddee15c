"""The source keeps WAL for a replica cluster: through failovers at both sites, up to the cap, and not for ever."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace

import pytest

from matriarch.agent import settings
from matriarch.agent.election import takeover
from matriarch.agent.postgres.replication.slots import PhysicalSlots
from matriarch.agent.standby import follow
from matriarch.agent.status import instance_status
from matriarch.decide.ha.takeover import SILENCE_TIMEOUT
from matriarch.decide.replica_cluster.wal_retention import MARGIN, SiteSlot, slot_for
from matriarch.insights.postgresql import health_collectors
from tests.postgres.pgbox import Box, eventually
from tests.postgres.pgsites import Site, two_sites
from tests.postgres.replica_cluster.credentials import mount_source_secret

pytestmark = pytest.mark.timeout(240)

SLOT = slot_for("replica n/orders-2")
VOLUME = 800 << 20  # gives a wal_keep_size of 4 segments, and a cap of 10


@pytest.fixture
async def sites(box: Box, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Site, Site]]:
    """`home` is the primary cluster, and has a slot for `away`."""
    monkeypatch.setattr(settings, "_volume_size", lambda: VOLUME)
    monkeypatch.setattr(follow, "SLOTS_INTERVAL", follow.SECOND)
    async with two_sites(box, monkeypatch) as (home, away):
        home.wal_hours = away.wal_hours = 24
        await home.start()
        await home.wait_primary()
        await away.start()
        await away.wait_following()
        await slots_become(home, {SLOT: False})
        yield home, away
        for site in (*home.cluster.values(), *away.cluster.values()):
            await site.crash()


async def slots_become(site: Site, lost_by_name: dict[str | None, bool]) -> None:
    async def found() -> bool:
        return {s.name: s.lost for s in await site.member.server.slots.site_slots()} == lost_by_name

    await eventually(found, f"the slots {lost_by_name} on {site.member.instance}", within=30)


async def add_instance(to: Site, box: Box, number: int) -> Site:
    added = Site(box.member(number), to.api, to.replica, to.cluster)
    added.wal_hours = to.wal_hours
    mount_source_secret(added.member, box.ca)
    assert to.instance.config is not None
    to.instance.config = replace(to.instance.config, instances=tuple(sorted(to.cluster)), number=1)
    to.instance.addresses[added.member.instance] = added.member.address
    await added.start()
    await added.wait_row_count(0, within=60)
    return added


async def write_segments(site: Site, number: int) -> None:
    """Write one row into each of `number` WAL segments, and let the primary remove all the WAL that it may."""
    for _ in range(number):
        await site.member.sql("INSERT INTO t VALUES (1)")
        await site.member.sql("SELECT pg_switch_wal()")
    await site.member.sql("CHECKPOINT")


async def test_a_replica_cluster_catches_up_after_failovers_at_both_sites(
    sites: tuple[Site, Site], box: Box, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, away = sites
    home_standby = await add_instance(home, box, 3)
    away_standby = await add_instance(away, box, 4)
    await slots_become(home_standby, {SLOT: False})
    assert await home_standby.member.value("SHOW wal_keep_size") == "50MB"
    data = away_standby.instance.me
    await away.crash()
    await away_standby.crash()

    await write_segments(home, 7)
    await home.member.sql("INSERT INTO t VALUES (1)")
    await home_standby.wait_row_count(8)
    await home.crash()
    monkeypatch.setattr(takeover, "_primary_silence", lambda _: SILENCE_TIMEOUT)
    await takeover.take_over(home_standby.instance, home.api.state.epoch)
    await home_standby.wait_primary()
    # Its slot for the lost primary would keep the same WAL for a while.
    await home_standby.member.sql("SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", home.member.slot)
    await home_standby.member.sql("CHECKPOINT")
    await home_standby.member.sql("INSERT INTO t VALUES (1)")

    away_standby.replica = replace(away.replica, host=home_standby.member.address)
    await away_standby.start()
    await away_standby.wait_row_count(9, within=60)
    assert away.api.state.holder == away_standby.instance.me == data, "it took over, and was not re-cloned"

    async def released() -> bool:
        query = "SELECT pg_current_wal_lsn() - restart_lsn FROM pg_replication_slots WHERE slot_name = $1"
        return await home_standby.member.value(query, SLOT) < 2 * MARGIN

    await eventually(released, "the same slot advances again", within=30)
    inactive = await home_standby.member.sql(health_collectors._SLOTS)
    assert [row["name"] for row in inactive] == [home.member.slot], "the slot in use is no finding"


async def test_past_the_cap_wal_is_removed_and_the_loss_is_reported_until_the_slot_expires(
    sites: tuple[Site, Site], monkeypatch: pytest.MonkeyPatch
) -> None:
    home, away = sites
    await away.crash()
    oldest = "SELECT min(name) FROM pg_ls_waldir()"
    needed = await home.member.value("SELECT pg_walfile_name(pg_current_wal_lsn())")
    await write_segments(home, 14)
    await slots_become(home, {SLOT: True})
    assert await home.member.value(oldest) > needed

    async def reported() -> bool:
        return any(SLOT in warning for warning in (await instance_status(home.instance))["warnings"])

    await eventually(reported, "the warning", within=30)
    site_slots = PhysicalSlots.site_slots

    async def a_day_later(self: PhysicalSlots) -> list[SiteSlot]:
        return [replace(slot, idle_seconds=slot.idle_seconds + 24 * 3600) for slot in await site_slots(self)]

    monkeypatch.setattr(PhysicalSlots, "site_slots", a_day_later)
    await slots_become(home, {})
    assert not await reported()


async def test_the_slot_moves_with_the_primary_role_and_is_dropped_when_switched_off(sites: tuple[Site, Site]) -> None:
    home, away = sites
    for old, new in ((home, away), (away, home)):
        old.configure_replica(enabled=True, token="")
        new.configure_replica(enabled=False, token=await old.wait_demoted())
        await new.wait_primary()
        await old.wait_following()
        await slots_become(new, {SLOT: False})
        await slots_become(old, {})
    assert home.instance.config is not None
    home.instance.config = replace(home.instance.config, replica_cluster_wal_hours=0)
    await slots_become(home, {})
