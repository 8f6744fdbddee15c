"""The mode changes on a holder that leads: with its writes lost, late or unanswered, and broken off after any step.

The Lease, the heartbeat's rules and the holder's duties are the real ones; PostgreSQL and the API server are stand-ins.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from dataclasses import replace
from typing import Any

import pytest

from matriarch.agent.clock import MILLISECOND, boottime
from matriarch.agent.election import voters
from matriarch.agent.heartbeat import deadline as deadlines
from matriarch.common.errors import Unavailable
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.voters import VoterChange
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.standby_names import render_names
from matriarch.postgres.timeline import WalPosition
from tests.unit.agent.primary.mode_fakes import ALONE, NAMES, QUORUM, Api, B, C, Stage

ASYNC = replace(QUORUM, mode="async", k=0)


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """A second rule that is longer than the first by as much as a test can wait for."""
    monkeypatch.setattr(deadlines, "T_FENCE", 500 * MILLISECOND)
    monkeypatch.setattr(deadlines, "ASYNC_FENCE", 900 * MILLISECOND)
    monkeypatch.setattr(voters, "T_FENCE", 0)


async def test_a_voter_that_may_lack_the_beginning_of_the_timeline_is_asked_for_no_commit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """C has flushed what comes after the fork's segment and cannot replay past the fork (`decide/ha/fork.py`)."""
    stage = Stage(QUORUM, asynchronous=False)
    await stage.begin()
    fork = SEGMENT_SIZE - 100
    flushed = SEGMENT_SIZE + 100
    stage.leadership.voters.record = fork + 50
    stage.leadership.voters.fork = fork
    whole = [replace(s, sent_lsn=flushed, flush_lsn=flushed, replay_lsn=flushed) for s in stage.senders()]
    gap = [whole[0], replace(whole[1], replay_lsn=fork)]
    for senders, named in ((gap, [B]), (whole, [B, C]), (gap, [B, C])):  # what was had once is not lost again
        monkeypatch.setattr(stage, "senders", lambda senders=senders: senders)
        await stage.tick()
        assert stage.postgres.names[-1] == render_names(1, map(str, named))


BEGIN = [pytest.param(ALONE, id="alone"), pytest.param(QUORUM, id="quorum")]


@pytest.mark.parametrize("begin", BEGIN)
@pytest.mark.parametrize("fate", ["", "lost", "late", "unanswered"])
async def test_to_async(begin: LeaseState, fate: str) -> None:
    stage = Stage(begin, asynchronous=True)
    await stage.begin()
    stage.api.fail = ["", fate, fate] if fate else []
    await stage.until("async")
    await stage.tick()
    assert stage.postgres.names[-1] == ""
    assert stage.api.state.wal == WalPosition(1, 100)
    assert stage.beats.last is not None
    assert (stage.beats.last.k, stage.beats.last.by_lease) == (0, True)


@pytest.mark.parametrize("begin", [pytest.param(ALONE, id="alone"), pytest.param(ASYNC, id="async")])
@pytest.mark.parametrize("step", ["", "set_standby_names", "probe_sync_rep", "barrier"])
async def test_to_quorum_and_broken_off_after_any_step(begin: LeaseState, step: str) -> None:
    stage = Stage(begin, asynchronous=False)
    await stage.begin()
    stage.postgres.fail = step
    for _ in range(8):
        await stage.tick()
        await asyncio.sleep(0.05)
    if step:
        assert stage.api.state.mode == begin.mode, "nothing is counted before it is sure"
        assert stage.guardian.armed == (begin.mode == "async"), "alone nobody else can be elected"
        stage.postgres.fail = ""
    await stage.until("quorum")
    await stage.tick()
    assert stage.postgres.names[-1].startswith("ANY 1 (")
    assert "nobody" not in stage.postgres.names[-1]
    assert stage.beats.last is not None
    assert (stage.beats.last.k, stage.beats.last.by_lease) == (1, False)
    assert stage.guardian.armed


@pytest.mark.parametrize("lands", [True, False])
async def test_a_holder_cut_off_on_its_way_back_to_quorum_ends_in_time(
    monkeypatch: pytest.MonkeyPatch, lands: bool
) -> None:
    """It still believes that it is alone, and a replica that sees the Lease may elect itself."""
    stage = Stage(ALONE, asynchronous=False)
    await stage.begin()
    original = stage.api.replace

    async def cut(obj: dict[str, Any], **more: object) -> dict[str, Any]:
        if lease_codec.from_manifest(obj).state.mode == "quorum":
            stage.api.fail = ["cut"]
        return await original(obj, **more)

    monkeypatch.setattr(stage.api, "replace", cut)
    for _ in range(2):
        await stage.tick()  # and with it the check of what may land
        assert stage.live()
        assert stage.instance.lease is not None
        assert stage.instance.lease.mode == "alone"
        assert stage.beats.view.deadline is not None
        assert stage.beats.view.deadline <= boottime() + deadlines.ASYNC_FENCE
    monkeypatch.setattr(stage.api, "replace", original)
    stage.api.down = False
    if lands:
        stage.api.land(stage.api.late[0])
        await stage.until("quorum")
        assert stage.guardian.armed
        return
    monkeypatch.setattr(stage, "senders", list)  # the replica is lost again
    await stage.tick()
    assert stage.live() == []
    assert (stage.api.state.mode, stage.postgres.names[-1]) == ("alone", "")
    assert not stage.guardian.armed, "nobody else can be elected"


async def test_a_holder_that_learns_late_that_it_is_alone_takes_its_fence_off() -> None:
    """The answer was lost; from now on no voter's answers move the deadline."""
    stage = Stage(QUORUM, asynchronous=False, instances=1)
    await stage.begin()
    assert stage.guardian.armed
    stage.api.fail = ["cut"]
    await stage.tick()
    (late,) = stage.live()
    assert lease_codec.from_manifest(late).state.mode == "alone"
    stage.api.down = False
    stage.api.land(late)
    await stage.instance.leases.read()
    await stage.tick()
    assert stage.api.state.mode == "alone"
    assert not stage.guardian.armed


async def test_a_wish_taken_back_in_the_middle_leaves_no_write_behind() -> None:
    """The write of async is late; the wish goes; a newer one makes it void before the fence is taken off."""
    stage = Stage(ALONE, asynchronous=True)
    await stage.begin()
    stage.api.fail = ["", "late", "late", "late", "late", "late", "late", "late"]
    await stage.tick()
    assert stage.live(), "it may land at any time"
    stage.api.fail = []
    stage.leadership.voters.names = ""  # nothing else is to be written
    config = stage.instance.config
    assert config is not None
    stage.instance.config = replace(config, asynchronous=False, instances=NAMES[:1])
    for _ in range(5):
        await stage.tick()
    assert stage.live() == []
    assert stage.api.state.mode == "alone"
    assert not stage.guardian.armed


async def test_with_the_api_away_in_the_middle_the_fence_stays() -> None:
    stage = Stage(ALONE, asynchronous=True)
    await stage.begin()
    stage.api.fail = ["", "late"]
    original = stage.api.replace

    async def then_away(obj: dict[str, Any], **more: object) -> dict[str, Any]:
        try:
            return await original(obj, **more)
        finally:
            stage.api.down = bool(stage.api.late)

    stage.api.replace = then_away  # type: ignore[method-assign]
    await stage.tick()
    assert stage.live()
    await stage.tick()
    assert stage.guardian.armed, "whoever sees the late write land counts on it"


async def test_async_to_a_single_instance_takes_the_fence_off_after_the_lease() -> None:
    stage = Stage(ASYNC, asynchronous=False, instances=1)
    await stage.begin()
    await stage.until("alone")
    assert not stage.guardian.armed


async def test_a_voter_whose_removal_may_have_landed_keeps_no_fence_away() -> None:
    """By the new Lease the others may elect without it."""
    stage = Stage(QUORUM, asynchronous=False)
    await stage.begin()
    stage.leadership.voters.gapless = {B, C}
    stage.api.fail = ["cut"]
    lease = stage.instance.lease
    assert lease is not None
    with pytest.raises(Unavailable):
        await stage.leadership.voters._apply_change(lease, VoterChange("remove", "quorum", (B,), 1, "gone"))
    assert stage.beats.last is not None
    assert stage.beats.last.voters == (B,)
    stage.api.down = False
    for late in stage.api.late:
        stage.api.land(late)
    await stage.instance.leases.read()
    assert stage.instance.lease is not None
    assert stage.instance.lease.voters == (B,)
    stage.leadership.voters._absent_since = {}
    await stage.leadership.voters._clean_up_interrupted_change()
    assert stage.instance.fencing.guard_override is None
    assert stage.beats.last.voters == (B,)


@pytest.mark.parametrize("known", [True, False])
async def test_without_the_api_server_no_change_of_the_voters_is_begun(
    monkeypatch: pytest.MonkeyPatch, known: bool
) -> None:
    """Half of one would last as long as that is away: C, which comes back, would count for nothing."""
    stage = Stage(QUORUM, asynchronous=False)
    await stage.begin()
    await stage.tick()
    both = render_names(1, [str(B), str(C)])
    assert stage.postgres.names[-1] == both
    stage.api.down = True
    if not known:  # the renewal finds out
        monkeypatch.setattr(Api, "is_unavailable", False)
    alone = stage.senders()[:1]
    monkeypatch.setattr(stage, "senders", lambda: alone)
    stage.leadership.voters._absent_since = {C: boottime() - 20_000 * MILLISECOND}
    for _ in range(3):
        await stage.tick()
    assert stage.instance.leases.settled
    assert stage.instance.fencing.guard_override is None
    assert stage.postgres.names[-1] == both


async def test_a_rule_that_was_narrowed_is_widened_without_the_api_server() -> None:
    """No write of this agent's can still land, so the Lease that it knows is the one that counts."""
    stage = Stage(QUORUM, asynchronous=False)
    await stage.begin()
    stage.leadership.voters.names = render_names(1, [str(B)])
    stage.api.down = True
    await stage.tick()
    assert stage.postgres.names[-1] == render_names(1, [str(B), str(C)])


async def test_the_barrier_covers_the_sender_of_a_voter_that_leaves(monkeypatch: pytest.MonkeyPatch) -> None:
    """It goes on by the old names for a moment, and would release a commit that it alone has."""
    stage = Stage(QUORUM, asynchronous=False)
    passed = []
    await stage.begin()
    stage.leadership.voters.gapless = {B, C}

    async def barrier(voters: list[str], k: int, *, also: Collection[str] = (), **_: object) -> None:
        passed.append((voters, k, set(also), stage.postgres.names[-1], stage.api.state.voters))

    monkeypatch.setattr(stage.postgres, "barrier", barrier)
    lease = stage.instance.lease
    assert lease is not None
    await stage.leadership.voters._apply_change(lease, VoterChange("remove", "quorum", (B,), 1, "gone"))
    assert passed == [([str(B)], 1, {str(B), str(C)}, render_names(1, [str(B)]), (B, C))]
    assert stage.api.state.voters == (B,)
