"""Test demotion and promotion between two sites that run real agents, including crashes between the steps."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.replica_cluster import cascade, role_changes
from matriarch.agent.standby import follow
from matriarch.common.errors import Unavailable
from matriarch.decide.instance import replica_repair
from tests.postgres.pgbox import Box, eventually
from tests.postgres.pgsites import Site, two_sites
from tests.postgres.replica_cluster.credentials import mount_source_secret

pytestmark = pytest.mark.timeout(240)


@pytest.fixture
async def sites(box: Box, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Site, Site]]:
    """Yield the primary site `home` and its newly cloned replica site `away`."""
    async with two_sites(box, monkeypatch) as (home, away):
        await home.start()
        await home.wait_primary()
        await away.start()
        await away.wait_following()
        yield home, away


@pytest.mark.core
async def test_token_moves_primary_role_to_other_site_and_back(sites: tuple[Site, Site]) -> None:
    home, away = sites
    await home.member.sql("INSERT INTO t VALUES (1)")
    await away.wait_row_count(1)
    state = away.api.state
    assert (state.mode, state.epoch, state.holder) == ("follow", 1, away.instance.me)
    for old, new, rows in ((home, away, 2), (away, home, 3)):
        new.configure_replica(enabled=True, token="")
        old.configure_replica(enabled=True, token="")
        token = await old.wait_demoted()
        new.configure_replica(enabled=False, token=token)
        await new.wait_primary()
        assert new.api.state.mode == "alone"
        await new.member.sql("INSERT INTO t VALUES (2)")
        await old.wait_following()
        await old.wait_row_count(rows)
        timeline = new.api.state.timeline
        await eventually(lambda o=old, t=timeline: o.api.state.timeline == t, "the timeline is recorded", within=20)


async def test_promotion_requires_a_token_that_is_valid_only_once(sites: tuple[Site, Site]) -> None:
    home, away = sites
    away.configure_replica(enabled=False)
    await eventually(lambda: away.instance.report.site.get("promotion") == "refuse", "refused without a token")
    assert "needs replica.promotionToken" in away.instance.report.site["message"]
    await home.member.sql("INSERT INTO t VALUES (1)")
    await away.wait_row_count(1)  # replication continues
    await away.member.server.following.cut_stream()
    away.instance.standby.following = None
    home.configure_replica(enabled=True)
    token = await home.wait_demoted()
    away.configure_replica(token=token)
    await away.wait_primary()
    assert away.api.state.site is not None
    used = away.api.state.epoch
    away.configure_replica(enabled=True, token="")
    await away.wait_demoted()
    away.configure_replica(enabled=False, token=token)
    await eventually(
        lambda: away.instance.report.site.get("promotion") == "refuse", "refused the second time", within=30
    )
    assert "is valid only once" in away.instance.report.site["message"]
    assert away.api.state.epoch > used
    assert away.instance.server_role == "standby"


@pytest.mark.parametrize("lost", [False, True])
async def test_role_change_survives_crashes_after_demotion_and_promotion(
    sites: tuple[Site, Site], *, lost: bool
) -> None:
    home, away = sites
    home.api.responses_to_lose = away.api.responses_to_lose = int(lost)
    home.configure_replica(enabled=True)
    token = await home.wait_demoted()
    await home.crash()
    away.configure_replica(enabled=False, token=token)
    await eventually(lambda: away.api.state.mode == "alone", "the promotion is decided", within=60)
    await away.crash()
    await home.start()
    await away.start()
    await away.wait_primary()
    await away.member.sql("INSERT INTO t VALUES (1)")
    await home.wait_following()
    await home.wait_row_count(1)
    assert home.instance.server_role == "standby"


async def switch_sites(home: Site, away: Site) -> dict[str, Any]:
    """Move the primary role to `away` with a token. Return the Lease that `away` had cached before."""
    home.configure_replica(enabled=True)
    token = await home.wait_demoted()
    before = away.files.lease()
    assert before is not None
    away.configure_replica(enabled=False, token=token)
    await away.wait_primary()
    await eventually(lambda: away.api.state.promoting is None, "the promotion is recorded", within=20)
    return before


async def restart_from_cached_lease(before: dict[str, Any], site: Site) -> None:
    """Kill the instance and restart it from the cached Lease `before`, with the API server unavailable."""
    await site.crash()
    site.files.write_lease(before)
    site.api.unavailable = True
    await site.start()


async def test_primary_started_as_standby_from_stale_lease_becomes_primary_again(sites: tuple[Site, Site]) -> None:
    """The instance is killed before its promotion is cached on the volume, and restarts without the API server.

    The cached Lease still describes a replica cluster. The current Lease later restores the primary role.
    """
    home, away = sites
    before = await switch_sites(home, away)
    await away.member.sql("INSERT INTO t VALUES (1)")
    timeline = away.api.state.timeline
    epoch = away.api.state.epoch
    await restart_from_cached_lease(before, away)
    await eventually(lambda: away.instance.server_role == "standby", "it runs as a standby", within=30)
    away.api.unavailable = False
    await away.wait_primary()
    await away.wait_row_count(1)
    assert away.api.state.timeline > timeline
    assert away.api.state.epoch > epoch
    await home.wait_following()
    await home.wait_row_count(1)


async def test_stale_cached_lease_never_causes_a_rewind(sites: tuple[Site, Site]) -> None:
    """The source was force-promoted meanwhile, so it diverged from a primary that the cached Lease does not record."""
    home, away = sites
    before = await switch_sites(home, away)
    await home.wait_following()
    home.configure_replica(enabled=False, forced=True)
    await home.wait_primary()
    await home.member.sql("INSERT INTO t VALUES (7), (8)")
    await away.member.sql("INSERT INTO t VALUES (2), (3), (4)")  # acknowledged by the primary of its own Lease
    await restart_from_cached_lease(before, away)
    expected = "cannot justify a rewind or re-clone"
    await eventually(
        lambda: expected in away.instance.report.site.get("problem", ""), "the reason is reported", within=40
    )
    away.api.unavailable = False
    await away.wait_primary()
    await away.wait_row_count(3)


async def test_old_primary_keeps_acknowledged_writes_after_forced_promotion(sites: tuple[Site, Site]) -> None:
    home, away = sites
    away.configure_replica(enabled=False, forced=True)
    await away.wait_primary()
    assert away.api.state.site is not None
    assert away.api.state.site.forced
    assert away.api.state.timeline >= 17
    await away.member.sql("INSERT INTO t VALUES (1)")
    await home.member.sql("INSERT INTO t VALUES (2), (3)")
    home.configure_replica(enabled=True)
    await home.wait_demoted()
    expected = "lacks its last writes"
    await eventually(
        lambda: expected in home.instance.report.site.get("problem", ""), "divergence is reported", within=40
    )
    assert await home.count() == 2


async def test_old_primary_without_later_writes_reports_that_and_rejoins_as_a_clone(sites: tuple[Site, Site]) -> None:
    home, away = sites
    await home.member.sql("INSERT INTO t VALUES (1)")
    await away.wait_row_count(1)
    await home.crash()
    away.configure_replica(enabled=False, forced=True)
    await away.wait_primary()
    await away.member.sql("INSERT INTO t VALUES (2)")
    await home.start()
    await home.wait_primary()
    await home.member.sql("ANALYZE t")
    home.configure_replica(enabled=True)
    await home.wait_demoted()
    expected = "has all its rows"
    await eventually(lambda: expected in home.instance.report.site.get("problem", ""), "the WAL is read", within=40)

    await home.crash()
    shutil.rmtree(home.member.paths.pgdata)
    for file in home.files.folder.iterdir():
        file.unlink()
    await home.start()
    await home.wait_following()
    await home.wait_row_count(2)


async def test_demotion_is_refused_if_source_is_another_database(sites: tuple[Site, Site], box: Box) -> None:
    home, _ = sites
    other = box.member(3)
    await other.server.datadir.initdb()
    await other.server.lifecycle.start_primary()
    await other.server.bootstrap.bootstrap_sql("app", "app", "secret", None)
    home.configure_replica(enabled=True, host=other.address)
    await eventually(lambda: home.instance.report.site.get("promotion") == "refuse", "refused", within=30)
    assert "can never follow the source" in home.instance.report.site["message"]
    assert home.api.state.mode == "alone"
    await home.member.sql("INSERT INTO t VALUES (1)")


async def _start_third(two: Site, box: Box) -> Site:
    """Start another instance at the replica site."""
    three = Site(box.member(3), two.api, two.replica, two.cluster)
    mount_source_secret(three.member, box.ca)
    await two.crash()
    await two.start()  # so that its configuration lists both instances
    await two.wait_following()
    await three.start()
    return three


async def test_cascading_instance_takes_over_as_designated_primary(sites: tuple[Site, Site], box: Box) -> None:
    """Add a second instance, fail over to it, restart the first, switch back, and promote the site."""
    home, two = sites
    three = await _start_third(two, box)
    await home.member.sql("INSERT INTO t VALUES (1)")
    await three.wait_row_count(1)

    async def streams() -> bool:
        return len(await two.member.server.queries.replication()) == 1  # the row may have come with the copy

    await eventually(streams, "the third follows the second", within=30)
    (sender,) = await two.member.server.queries.replication()
    assert (sender.role, sender.application_name) == ("matriarch_stream", str(three.instance.me))
    assert len(await home.member.server.queries.replication()) == 1

    await two.crash()
    await eventually(lambda: three.api.state.holder == three.instance.me, "the third takes over", within=30)
    await three.wait_following()
    await home.member.sql("INSERT INTO t VALUES (2)")
    await three.wait_row_count(2)
    await two.start()
    await two.wait_row_count(2)
    assert two.instance.server_role == "standby"
    assert len(await home.member.server.queries.replication()) == 1
    await eventually(lambda: _streams_from(three, two), "the other one cascades", within=30)

    target = await role_changes.check_designation_target(three.instance, two.member.instance)
    await role_changes.designate(three.instance, target)
    await two.wait_following()
    await eventually(lambda: _streams_from(two, three), "the roles are swapped", within=30)
    await home.member.sql("INSERT INTO t VALUES (3)")
    await three.wait_row_count(3)
    assert two.api.state.claimed == 1

    home.configure_replica(enabled=True)
    token = await home.wait_demoted()
    for site in (two, three):
        site.configure_replica(enabled=False, token=token)
    await two.wait_primary()
    await eventually(lambda: two.api.state.mode == "quorum", "it has a voter again", within=40)
    await two.member.sql("INSERT INTO t VALUES (4)")
    await three.wait_row_count(4)
    await eventually(lambda: _copies_slots(three), "it copies logical slots, which the next failover needs", within=30)
    await home.wait_following()
    await home.wait_row_count(4)


async def test_replicas_restart_when_source_raises_max_connections(
    sites: tuple[Site, Site], box: Box, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A standby with a lower limit than its primary pauses replay, and only a restart resumes it."""
    monkeypatch.setattr(replica_repair, "PAUSED_FOR", 3 * replica_repair.SECOND)
    home, two = sites
    three = await _start_third(two, box)
    await eventually(lambda: _streams_from(two, three), "the third follows the second", within=30)

    started = await two.member.value("SELECT pg_postmaster_start_time()")
    await two.member.sql("SELECT pg_wal_replay_pause()")
    await home.member.sql("INSERT INTO t VALUES (1)")
    await asyncio.sleep(4)
    assert await two.member.value("SELECT pg_is_wal_replay_paused()"), "a manual pause must be kept"
    assert await two.member.value("SELECT pg_postmaster_start_time()") == started
    await two.member.sql("SELECT pg_wal_replay_resume()")
    await two.wait_row_count(1)

    await home.crash()
    settings = home.member.settings
    home.member.settings = replace(settings, parameters={**settings.parameters, "max_connections": "150"})
    await home.start()
    await home.wait_primary()
    await home.member.sql("INSERT INTO t VALUES (2)")
    for site in (two, three):
        await site.wait_row_count(2, within=60)
        assert await site.member.value("SHOW max_connections") == "150"
    await two.wait_following()
    await eventually(lambda: _streams_from(two, three), "the third follows the second again", within=30)
    assert two.api.state.holder == two.instance.me


async def test_no_instance_keeps_wal_that_the_designated_primary_has(
    sites: tuple[Site, Site], box: Box, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(follow, "SLOTS_INTERVAL", follow.SECOND)
    home, two = sites
    three = await _start_third(two, box)
    await eventually(lambda: _streams_from(two, three), "the third follows the second", within=30)
    assert not await _copies_slots(three), "a replica cluster has no logical slots"
    written = await home.member.server.quorum.write_record()

    async def slot_advanced() -> bool:
        slot_positions = {s.name: s.restart_lsn for s in await three.member.server.slots.member_slots()}
        return (slot_positions.get(two.member.slot) or 0) >= written

    await eventually(slot_advanced, "the slot for the second instance advances", within=15)


async def _copies_slots(site: Site) -> bool:
    return await site.member.value("SHOW sync_replication_slots") == "on"


async def _streams_from(source: Site, member: Site) -> bool:
    senders = await source.member.server.queries.replication()
    return any(s.application_name == str(member.instance.me) and s.state == "streaming" for s in senders)


async def test_a_demotion_waits_until_logical_slots_are_dropped(sites: tuple[Site, Site]) -> None:
    home, _ = sites
    await home.member.sql("SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
    home.configure_replica(enabled=True)
    await eventually(lambda: home.instance.report.site.get("promotion") == "refuse", "refused", within=30)
    assert "the logical slots cdc cannot move" in home.instance.report.site["message"]
    await home.member.sql("INSERT INTO t VALUES (1)")
    assert home.api.state.mode == "alone"


async def test_a_demotion_continues_once_the_operator_has_dropped_a_search_slot(sites: tuple[Site, Site]) -> None:
    home, _ = sites
    await home.member.sql("SELECT pg_create_logical_replication_slot('matriarch_search_1', 'pgoutput')")
    home.configure_replica(enabled=True)
    await eventually(lambda: "promotion" in home.instance.report.site, "a report", within=30)
    assert home.instance.report.site["promotion"] == "wait"
    await home.member.sql("SELECT pg_drop_replication_slot('matriarch_search_1')")
    await eventually(lambda: home.api.state.mode == "follow", "demoted", within=40)


async def test_a_site_drops_the_warnings_of_its_former_role(sites: tuple[Site, Site], monkeypatch) -> None:
    home, away = sites

    def failing_label(*, as_primary: bool):
        async def label(roles: dict[str, str]) -> None:
            if ("primary" in roles.values()) == as_primary:
                raise Unavailable("the API server is slow")

        return label

    def warns(site: Site) -> bool:
        return "the API server is slow" in site.instance.primary.failed_duties.values()

    monkeypatch.setattr(cascade, "ROUTES_INTERVAL", 0)
    monkeypatch.setattr(home.instance.routing, "label", failing_label(as_primary=True))
    monkeypatch.setattr(away.instance.routing, "label", failing_label(as_primary=False))
    await eventually(lambda: warns(home) and warns(away), "a warning at each site", within=30)
    home.configure_replica(enabled=True)
    away.configure_replica(enabled=False, token=await home.wait_demoted())
    await away.wait_primary()
    assert (warns(home), warns(away)) == (False, False)
