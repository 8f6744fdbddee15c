"""Two sites as their agents drive them: copied, demoted, promoted by the token, and back; with crashes in between."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.replica_cluster import role_changes
from matriarch.agent.standby import follow
from matriarch.decide.instance import replica_repair
from tests.postgres.pgbox import Box, eventually
from tests.postgres.pgsites import Site, two_sites
from tests.postgres.replica_cluster.credentials import mount

pytestmark = pytest.mark.timeout(240)


@pytest.fixture
async def sites(box: Box, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[tuple[Site, Site]]:
    """`home` leads, `away` has just been created and copies it."""
    async with two_sites(box, monkeypatch) as (home, away):
        await home.start()
        await home.leads()
        await away.start()
        await away.follows()
        yield home, away


@pytest.mark.core
async def test_the_role_moves_by_a_token_and_back(sites: tuple[Site, Site]) -> None:
    home, away = sites
    await home.member.sql("INSERT INTO t VALUES (1)")
    await away.counts(1)
    state = away.api.state
    assert (state.mode, state.epoch, state.holder) == ("follow", 1, away.instance.me)
    for old, new, rows in ((home, away, 2), (away, home, 3)):
        new.wish(enabled=True, token="")
        old.wish(enabled=True, token="")
        token = await old.demoted()
        new.wish(enabled=False, token=token)
        await new.leads()
        assert new.api.state.mode == "alone"
        await new.member.sql("INSERT INTO t VALUES (2)")
        await old.follows()
        await old.counts(rows)
        timeline = new.api.state.timeline
        await eventually(lambda o=old, t=timeline: o.api.state.timeline == t, "the line is recorded", within=20)


async def test_a_token_is_refused_waits_and_is_used_once(sites: tuple[Site, Site]) -> None:
    home, away = sites
    away.wish(enabled=False)
    await eventually(lambda: away.instance.report.site.get("promotion") == "refuse", "refused without a token")
    assert "needs replica.promotionToken" in away.instance.report.site["message"]
    await home.member.sql("INSERT INTO t VALUES (1)")
    await away.counts(1)  # it follows on
    await away.member.server.following.cut_stream()
    away.instance.standby.following = None
    home.wish(enabled=True)
    token = await home.demoted()
    away.wish(token=token)
    await away.leads()
    assert away.api.state.site is not None
    used = away.api.state.epoch
    away.wish(enabled=True, token="")
    await away.demoted()
    away.wish(enabled=False, token=token)
    await eventually(
        lambda: away.instance.report.site.get("promotion") == "refuse", "refused the second time", within=30
    )
    assert "is valid only once" in away.instance.report.site["message"]
    assert away.api.state.epoch > used
    assert away.instance.server_role == "standby"


@pytest.mark.parametrize("lost", [False, True])
async def test_crashes_around_both_swaps(sites: tuple[Site, Site], *, lost: bool) -> None:
    home, away = sites
    home.api.lose = away.api.lose = int(lost)
    home.wish(enabled=True)
    token = await home.demoted()
    await home.crash()
    away.wish(enabled=False, token=token)
    await eventually(lambda: away.api.state.mode == "alone", "the promotion is decided", within=60)
    await away.crash()
    await home.start()
    await away.start()
    await away.leads()
    await away.member.sql("INSERT INTO t VALUES (1)")
    await home.follows()
    await home.counts(1)
    assert home.instance.server_role == "standby"


async def moved(home: Site, away: Site) -> dict[str, Any]:
    """The role, by a token; the copy of the Lease that `away` had before."""
    home.wish(enabled=True)
    token = await home.demoted()
    before = away.files.lease()
    assert before is not None
    away.wish(enabled=False, token=token)
    await away.leads()
    await eventually(lambda: away.api.state.promoting is None, "the promotion is recorded", within=20)
    return before


async def started_by(before: dict[str, Any], site: Site) -> None:
    """Killed, and started by that copy of the Lease, for the API server is away."""
    await site.crash()
    site.files.write_lease(before)
    site.api.away = True
    await site.start()


async def test_a_primary_that_starts_as_a_standby_by_an_old_copy_leads_again(sites: tuple[Site, Site]) -> None:
    """Killed before its promotion was on the volume too, and started while the API server is away: the copy says that
    this is a replica cluster. What the Lease says later makes it the primary that it was."""
    home, away = sites
    before = await moved(home, away)
    await away.member.sql("INSERT INTO t VALUES (1)")
    timeline = away.api.state.timeline
    epoch = away.api.state.epoch
    await started_by(before, away)
    await eventually(lambda: away.instance.server_role == "standby", "it runs as a standby", within=30)
    away.api.away = False
    await away.leads()
    await away.counts(1)
    assert away.api.state.timeline > timeline
    assert away.api.state.epoch > epoch
    await home.follows()
    await home.counts(1)


async def test_nothing_is_rewound_by_an_old_copy_of_the_lease(sites: tuple[Site, Site]) -> None:
    """The source was promoted by force meanwhile, so that its line left that of the primary which the copy forgot."""
    home, away = sites
    before = await moved(home, away)
    await home.follows()
    home.wish(enabled=False, forced=True)
    await home.leads()
    await home.member.sql("INSERT INTO t VALUES (7), (8)")
    await away.member.sql("INSERT INTO t VALUES (2), (3), (4)")  # acknowledged by the primary of its own Lease
    await started_by(before, away)
    said = "cannot justify a rewind or re-clone"
    await eventually(lambda: said in away.instance.report.site.get("problem", ""), "it says why it waits", within=40)
    away.api.away = False
    await away.leads()
    await away.counts(3)


async def test_force_parts_the_sites_and_the_old_one_keeps_what_it_acknowledged(sites: tuple[Site, Site]) -> None:
    home, away = sites
    away.wish(enabled=False, forced=True)
    await away.leads()
    assert away.api.state.site is not None
    assert away.api.state.site.forced
    assert away.api.state.timeline >= 17
    await away.member.sql("INSERT INTO t VALUES (1)")
    await home.member.sql("INSERT INTO t VALUES (2), (3)")
    home.wish(enabled=True)
    await home.demoted()
    said = "lacks its last writes"
    await eventually(lambda: said in home.instance.report.site.get("problem", ""), "it says what it has", within=40)
    assert await home.count() == 2


async def test_a_source_that_is_another_database_stops_nothing(sites: tuple[Site, Site], box: Box) -> None:
    home, _ = sites
    other = box.member(3)
    await other.server.datadir.initdb()
    await other.server.lifecycle.start_primary()
    await other.server.bootstrap.bootstrap_sql("app", "app", "secret", None)
    home.wish(enabled=True, host=other.address)
    await eventually(lambda: home.instance.report.site.get("promotion") == "refuse", "refused", within=30)
    assert "can never follow the source" in home.instance.report.site["message"]
    assert home.api.state.mode == "alone"
    await home.member.sql("INSERT INTO t VALUES (1)")


async def _third(two: Site, box: Box) -> Site:
    """Another instance at the second site."""
    three = Site(box.member(3), two.api, two.replica, two.cluster)
    mount(three.member, box.ca)
    await two.crash()
    await two.start()  # with both in its configuration
    await two.follows()
    await three.start()
    return three


async def test_the_other_instances_cascade_and_take_the_place(sites: tuple[Site, Site], box: Box) -> None:
    """A second instance joins the site; the designated primary is lost; it comes back; the place is moved; promoted."""
    home, two = sites
    three = await _third(two, box)
    await home.member.sql("INSERT INTO t VALUES (1)")
    await three.counts(1)

    async def streams() -> bool:
        return len(await two.member.server.queries.replication()) == 1  # the row may have come with the copy

    await eventually(streams, "the third follows the second", within=30)
    (sender,) = await two.member.server.queries.replication()
    assert (sender.role, sender.application_name) == ("matriarch_stream", str(three.instance.me))
    assert len(await home.member.server.queries.replication()) == 1

    await two.crash()
    await eventually(lambda: three.api.state.holder == three.instance.me, "it takes the place", within=30)
    await three.follows()
    await home.member.sql("INSERT INTO t VALUES (2)")
    await three.counts(2)
    await two.start()
    await two.counts(2)
    assert two.instance.server_role == "standby"
    assert len(await home.member.server.queries.replication()) == 1
    await eventually(lambda: _streams_from(three, two), "the other one cascades", within=30)

    next_one = await role_changes.check_designation_target(three.instance, two.member.instance)
    await role_changes.designate(three.instance, next_one)
    await two.follows()
    await eventually(lambda: _streams_from(two, three), "the places are exchanged", within=30)
    await home.member.sql("INSERT INTO t VALUES (3)")
    await three.counts(3)
    assert two.api.state.claimed == 1

    home.wish(enabled=True)
    token = await home.demoted()
    for each in (two, three):
        each.wish(enabled=False, token=token)
    await two.leads()
    await eventually(lambda: two.api.state.mode == "quorum", "it has a voter again", within=40)
    await two.member.sql("INSERT INTO t VALUES (4)")
    await three.counts(4)
    await eventually(lambda: _copies_slots(three), "it copies logical slots, which the next failover needs", within=30)
    await home.follows()
    await home.counts(4)


async def test_a_source_that_has_more_connections_now_is_followed_on(
    sites: tuple[Site, Site], box: Box, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Replay pauses at a standby that has less than its primary, and goes on after a restart alone."""
    monkeypatch.setattr(replica_repair, "PAUSED_FOR", 3 * replica_repair.SECOND)
    home, two = sites
    three = await _third(two, box)
    await eventually(lambda: _streams_from(two, three), "the third follows the second", within=30)

    started = await two.member.value("SELECT pg_postmaster_start_time()")
    await two.member.sql("SELECT pg_wal_replay_pause()")
    await home.member.sql("INSERT INTO t VALUES (1)")
    await asyncio.sleep(4)
    assert await two.member.value("SELECT pg_is_wal_replay_paused()"), "who paused it on purpose is left alone"
    assert await two.member.value("SELECT pg_postmaster_start_time()") == started
    await two.member.sql("SELECT pg_wal_replay_resume()")
    await two.counts(1)

    await home.crash()
    own = home.member.settings
    home.member.settings = replace(own, parameters={**own.parameters, "max_connections": "150"})
    await home.start()
    await home.leads()
    await home.member.sql("INSERT INTO t VALUES (2)")
    for each in (two, three):
        await each.counts(2, within=60)
        assert await each.member.value("SHOW max_connections") == "150"
    await two.follows()
    await eventually(lambda: _streams_from(two, three), "the third follows the second again", within=30)
    assert two.api.state.holder == two.instance.me


async def test_no_instance_keeps_wal_that_the_designated_primary_has(
    sites: tuple[Site, Site], box: Box, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(follow, "SLOTS_EVERY", follow.SECOND)
    home, two = sites
    three = await _third(two, box)
    await eventually(lambda: _streams_from(two, three), "the third follows the second", within=30)
    assert not await _copies_slots(three), "there are none"
    written = await home.member.server.quorum.write_record()

    async def moves() -> bool:
        kept = {s.name: s.restart_lsn for s in await three.member.server.slots.member_slots()}
        return (kept.get(two.member.slot) or 0) >= written

    await eventually(moves, "its slot for the second moves", within=15)


async def _copies_slots(site: Site) -> bool:
    return await site.member.value("SHOW sync_replication_slots") == "on"


async def _streams_from(source: Site, member: Site) -> bool:
    senders = await source.member.server.queries.replication()
    return any(s.application_name == str(member.instance.me) and s.state == "streaming" for s in senders)


async def test_a_demotion_waits_until_logical_slots_are_dropped(sites: tuple[Site, Site]) -> None:
    home, _ = sites
    await home.member.sql("SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
    home.wish(enabled=True)
    await eventually(lambda: home.instance.report.site.get("promotion") == "refuse", "refused", within=30)
    assert "the logical slots cdc cannot move" in home.instance.report.site["message"]
    await home.member.sql("INSERT INTO t VALUES (1)")
    assert home.api.state.mode == "alone"
