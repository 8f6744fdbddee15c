"""Mode changes on a running primary, with lost, late or unanswered writes, and interruptions at each step.

The Lease, heartbeat and primary logic are real. PostgreSQL and the API server are fakes.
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
from tests.unit.agent.primary.mode_fakes import ALONE, NAMES, QUORUM, WAL_END, Api, B, C, Stage

ASYNC = replace(QUORUM, mode="async", k=0)


@pytest.fixture(autouse=True)
def short_fencing_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the timeouts. The async one stays longer, by an amount that a test can wait for."""
    monkeypatch.setattr(deadlines, "T_FENCE", 500 * MILLISECOND)
    monkeypatch.setattr(deadlines, "ASYNC_FENCE", 900 * MILLISECOND)
    monkeypatch.setattr(voters, "T_FENCE", 0)


async def test_voter_with_possible_gap_at_fork_cannot_acknowledge_commits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """C has flushed what comes after the fork's segment and cannot replay past the fork (`decide/ha/fork.py`)."""
    stage = Stage(QUORUM, asynchronous=False)
    await stage.begin()
    fork = SEGMENT_SIZE - 100
    flushed = SEGMENT_SIZE + 100
    stage.leadership.voters.record = fork + 50
    stage.leadership.voters.fork = fork
    caught_up = [replace(sender, sent_lsn=flushed, flush_lsn=flushed, replay_lsn=flushed) for sender in stage.senders()]
    gap = [caught_up[0], replace(caught_up[1], replay_lsn=fork)]
    for senders, expected_voters in ((gap, [B]), (caught_up, [B, C]), (gap, [B, C])):  # a gapless voter stays gapless
        monkeypatch.setattr(stage, "senders", lambda senders=senders: senders)
        await stage.tick()
        assert stage.postgres.names[-1] == render_names(1, map(str, expected_voters))


INITIAL_STATES = [pytest.param(ALONE, id="alone"), pytest.param(QUORUM, id="quorum")]


@pytest.mark.parametrize("initial", INITIAL_STATES)
@pytest.mark.parametrize("fault", ["", "lost", "late", "unanswered"])
async def test_change_to_async_survives_write_faults(initial: LeaseState, fault: str) -> None:
    stage = Stage(initial, asynchronous=True)
    await stage.begin()
    stage.api.fail = ["", fault, fault] if fault else []
    await stage.until("async")
    await stage.tick()
    assert stage.postgres.names[-1] == ""
    assert stage.api.state.wal == WalPosition(1, WAL_END)
    assert stage.beats.last is not None
    assert (stage.beats.last.k, stage.beats.last.by_lease) == (0, True)


@pytest.mark.parametrize("initial", [pytest.param(ALONE, id="alone"), pytest.param(ASYNC, id="async")])
@pytest.mark.parametrize("step", ["", "set_standby_names", "probe_sync_rep", "barrier"])
async def test_change_to_quorum_survives_failure_at_any_step(initial: LeaseState, step: str) -> None:
    stage = Stage(initial, asynchronous=False)
    await stage.begin()

    stage.postgres.fail = step
    for _ in range(8):
        await stage.tick()
        await asyncio.sleep(0.05)
    if step:
        assert stage.api.state.mode == initial.mode, "the mode changes only after every step succeeded"
        assert stage.guardian.armed == (initial.mode == "async"), "no election is possible in alone mode"
        stage.postgres.fail = ""

    # Once no step fails, the change completes.
    await stage.until("quorum")
    await stage.tick()
    assert stage.postgres.names[-1].startswith("ANY 1 (")
    assert "nobody" not in stage.postgres.names[-1]
    assert stage.beats.last is not None
    assert (stage.beats.last.k, stage.beats.last.by_lease) == (1, False)
    assert stage.guardian.armed


@pytest.mark.parametrize("lands", [True, False])
async def test_primary_partitioned_during_change_to_quorum_has_fencing_deadline(
    monkeypatch: pytest.MonkeyPatch, lands: bool
) -> None:
    """The primary still assumes alone mode, while a replica that sees the new Lease could be elected."""
    stage = Stage(ALONE, asynchronous=False)
    await stage.begin()
    original = stage.api.replace

    async def cut_off_at_quorum_write(obj: dict[str, Any], **more: object) -> dict[str, Any]:
        if lease_codec.from_manifest(obj).state.mode == "quorum":
            stage.api.fail = ["cut"]
        return await original(obj, **more)

    # During the partition, the write may still be applied, so the primary has a deadline.
    monkeypatch.setattr(stage.api, "replace", cut_off_at_quorum_write)
    for _ in range(2):
        await stage.tick()  # also checks the writes in flight
        assert stage.live()
        assert stage.instance.lease is not None
        assert stage.instance.lease.mode == "alone"
        assert stage.beats.view.deadline is not None
        assert stage.beats.view.deadline <= boottime() + deadlines.ASYNC_FENCE

    # The partition ends. The write either arrives, or a newer one invalidates it.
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
    assert not stage.guardian.armed, "no other instance can be elected"


async def test_primary_disarms_fence_when_it_learns_of_alone_mode_late() -> None:
    """The response was lost. In alone mode no voter's replies would extend the deadline."""
    stage = Stage(QUORUM, asynchronous=False, instances=1)
    await stage.begin()
    assert stage.guardian.armed

    # The write of alone mode is in flight when the API server becomes unreachable.
    stage.api.fail = ["cut"]
    await stage.tick()
    (late,) = stage.live()
    assert lease_codec.from_manifest(late).state.mode == "alone"

    # It is applied later, and the primary reads it.
    stage.api.down = False
    stage.api.land(late)
    await stage.instance.leases.read()
    await stage.tick()
    assert stage.api.state.mode == "alone"
    assert not stage.guardian.armed


async def test_reverted_mode_change_leaves_no_write_in_flight() -> None:
    """The write of async mode is delayed and the spec is reverted.

    A newer write must invalidate it before the fence is disarmed.
    """
    stage = Stage(ALONE, asynchronous=True)
    await stage.begin()
    stage.api.fail = ["", *["late"] * 7]  # the first write succeeds, and the next ones are delayed
    await stage.tick()
    assert stage.live(), "it may land at any time"

    # Revert the spec to a single instance.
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


async def test_fence_stays_armed_if_api_server_fails_during_change() -> None:
    stage = Stage(ALONE, asynchronous=True)
    await stage.begin()
    stage.api.fail = ["", "late"]
    original = stage.api.replace

    async def replace_then_go_down(obj: dict[str, Any], **more: object) -> dict[str, Any]:
        try:
            return await original(obj, **more)
        finally:
            stage.api.down = bool(stage.api.late)

    stage.api.replace = replace_then_go_down  # type: ignore[method-assign]
    await stage.tick()
    assert stage.live()
    await stage.tick()
    assert stage.guardian.armed, "members that see the late write rely on the fence"


async def test_change_from_async_to_single_instance_disarms_fence() -> None:
    stage = Stage(ASYNC, asynchronous=False, instances=1)
    await stage.begin()
    await stage.until("alone")
    assert not stage.guardian.armed


async def test_voter_with_pending_removal_does_not_extend_deadline() -> None:
    """Under the new Lease, the other voters can elect without it."""
    stage = Stage(QUORUM, asynchronous=False)
    await stage.begin()
    stage.leadership.voters.gapless = {B, C}

    # The removal of C has an unknown outcome. The heartbeat already ignores C.
    stage.api.fail = ["cut"]
    lease = stage.instance.lease
    assert lease is not None
    with pytest.raises(Unavailable):
        await stage.leadership.voters._apply_change(lease, VoterChange("remove", "quorum", (B,), 1, "gone"))
    assert stage.beats.last is not None
    assert stage.beats.last.voters == (B,)

    # The removal arrives, and the temporary rule is lifted.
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
async def test_no_voter_change_starts_during_api_server_outage(monkeypatch: pytest.MonkeyPatch, known: bool) -> None:
    """A partial change would last for the whole outage, and C would not count even after it returned."""
    stage = Stage(QUORUM, asynchronous=False)
    await stage.begin()
    await stage.tick()
    both_voters = render_names(1, [str(B), str(C)])
    assert stage.postgres.names[-1] == both_voters

    # The API server fails, and C has been absent for long enough to be removed.
    stage.api.down = True
    if not known:  # the renewal finds out
        monkeypatch.setattr(Api, "is_unavailable", False)
    only_b = stage.senders()[:1]
    monkeypatch.setattr(stage, "senders", lambda: only_b)
    stage.leadership.voters._absent_since = {C: boottime() - 20_000 * MILLISECOND}
    for _ in range(3):
        await stage.tick()
    assert stage.instance.leases.settled
    assert stage.instance.fencing.guard_override is None
    assert stage.postgres.names[-1] == both_voters


async def test_narrowed_standby_names_are_widened_without_api_server() -> None:
    """None of this agent's writes is in flight, so its cached Lease is authoritative."""
    stage = Stage(QUORUM, asynchronous=False)
    await stage.begin()
    stage.leadership.voters.names = render_names(1, [str(B)])
    stage.api.down = True
    await stage.tick()
    assert stage.postgres.names[-1] == render_names(1, [str(B), str(C)])


async def test_the_barrier_covers_the_sender_of_a_voter_that_leaves(monkeypatch: pytest.MonkeyPatch) -> None:
    """That WAL sender briefly keeps the old standby names, and could release a commit that only its voter has."""
    stage = Stage(QUORUM, asynchronous=False)
    barriers = []
    await stage.begin()
    stage.leadership.voters.gapless = {B, C}

    async def barrier(voters: list[str], k: int, *, also: Collection[str] = (), **_: object) -> None:
        barriers.append(
            {
                "voters": voters,
                "k": k,
                "senders": set(also),
                "standby names": stage.postgres.names[-1],
                "voters in the Lease": stage.api.state.voters,
            }
        )

    monkeypatch.setattr(stage.postgres, "barrier", barrier)
    lease = stage.instance.lease
    assert lease is not None
    await stage.leadership.voters._apply_change(lease, VoterChange("remove", "quorum", (B,), 1, "gone"))
    assert barriers == [
        {
            "voters": [str(B)],
            "k": 1,
            "senders": {str(B), str(C)},
            "standby names": render_names(1, [str(B)]),
            "voters in the Lease": (B, C),
        }
    ]
    assert stage.api.state.voters == (B,)
