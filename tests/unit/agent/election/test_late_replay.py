"""A replica with replay lag loses elections to an up-to-date one, and is refused as a switchover target."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.agent.election import voting
from matriarch.agent.election.candidate import ElectionDeferred, complete_handed_over_election, run_election
from matriarch.agent.primary import demotion
from matriarch.common.errors import Refused
from matriarch.controller.cluster.facts import agent
from matriarch.decide.cluster.switchover import best_target
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.election import LONG_REPLAY, REPLAYED_ALIKE, choose_winner
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition
from tests.unit.agent.election.replay_fakes import END, fake_primary, voter_group, wal_sender
from tests.unit.decide.cluster.samples import ready_cluster
from tests.unit.support.herd import A, B, C

MIB = 1 << 20
EQUAL_POSITIONS = {m: WalPosition(1, END) for m in (A, B, C)}


@pytest.mark.parametrize(
    ("behind", "priorities", "winner"),
    [
        pytest.param({}, {}, A, id="no replay positions: lowest name wins"),
        pytest.param({A: 0, B: 0, C: 0}, {"orders-2": 101}, B, id="no lag: priority wins"),
        pytest.param({A: REPLAYED_ALIKE, B: 5, C: 0}, {}, A, id="small lag is ignored"),
        pytest.param({A: REPLAYED_ALIKE + 1, B: 5, C: 0}, {"orders-1": 9}, B, id="larger lag outweighs priority"),
        pytest.param({A: 4 << 30, B: 5 << 30, C: 6 << 30}, {"orders-3": 9}, A, id="all lag: smallest lag wins"),
        pytest.param({A: 4 << 30, B: 4 << 30}, {}, C, id="unreported lag counts as none"),
        pytest.param({A: -5, B: 0, C: 0}, {}, A, id="replay advanced during the vote"),
    ],
)
def test_replay_position_breaks_ties_in_wal_position(
    behind: dict[Member, int], priorities: dict[str, int], winner: Member
) -> None:
    assert choose_winner(EQUAL_POSITIONS, priorities, {m: END - lag for m, lag in behind.items()}) == winner


@given(
    st.dictionaries(
        st.sampled_from([A, B, C]), st.builds(WalPosition, st.integers(1, 2), st.integers(0, 99)), min_size=1
    ),
    st.dictionaries(st.sampled_from([A, B, C]), st.integers(0, 99)),
)
def test_most_wal_wins_regardless_of_replay_lag(found: dict[Member, WalPosition], replayed: dict[Member, int]) -> None:
    scaled = {m: WalPosition(p.timeline, p.lsn * MIB) for m, p in found.items()}
    assert scaled[choose_winner(scaled, {}, {m: lsn * MIB for m, lsn in replayed.items()})] == max(scaled.values())


async def test_up_to_date_replica_wins_over_lower_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    herd = voter_group(monkeypatch, b=5 << 30)
    with pytest.raises(ElectionDeferred, match="orders-3 was asked to run for election"):
        await run_election(herd.b)
    assert await run_election(herd.c) is not None
    assert herd.api.state.holder == C


async def test_lagging_candidate_hands_election_over_to_up_to_date_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    """The request to run for election failed, and the lagging candidate has collected the promises."""
    herd = voter_group(monkeypatch, b=100 * MIB)
    post = herd.post

    async def failing_post(to: str, path: str, body: Any, **limits: float) -> dict[str, Any]:
        if path == "/v1/elect":
            raise Refused("busy", reason="Busy")
        return await post(to, path, body, **limits)

    monkeypatch.setattr(herd, "post", failing_post)
    assert await run_election(herd.b) is None
    assert herd.api.state.holder == C


async def test_only_replica_with_newest_wal_wins_after_replaying_most_of_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Until then the old primary can return and resume: nothing is promised, and the Lease still names it."""
    herd = voter_group(monkeypatch, b=LONG_REPLAY + MIB, more=8)
    with pytest.raises(ElectionDeferred, match="orders-2 was asked to run for election"):
        await run_election(herd.c)
    with pytest.raises(ElectionDeferred, match="orders-2 has 1025 MiB of WAL to replay before it can be promoted"):
        await run_election(herd.b)
    assert not herd.b.server.readers, "a reader could block replay"  # type: ignore[attr-defined]
    assert (herd.api.state.holder, herd.b.election.promised, herd.c.election.promised) == (A, 0, 0)
    herd.b.server.replayed += MIB  # type: ignore[attr-defined]
    assert await run_election(herd.b) is not None
    assert herd.api.state.holder == B


async def test_replica_with_long_replay_refuses_handed_over_election(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = voter_group(monkeypatch, b=LONG_REPLAY + MIB, more=8)
    await herd.b.poll_postgres()
    await voting.persist_promise(herd.b, 6)
    body = {"epoch": 6, "state": lease_codec.encode(herd.api.state), "others": 1, "sign_ages": []}
    with pytest.raises(Refused, match="to replay"):
        await complete_handed_over_election(herd.b, body)
    assert herd.api.state.holder == A


# --- switchover -------------------------------------------------------------------------------------------------------


async def test_switchover_target_with_long_replay_is_refused_immediately() -> None:
    assert await demotion.check_switchover_target(fake_primary([wal_sender(END - LONG_REPLAY)]), "orders-2") == B
    with pytest.raises(Refused, match="orders-2 has 5120 MiB of WAL to replay; wait until it has caught up"):
        await demotion.check_switchover_target(fake_primary([wal_sender(END - (5 << 30))]), "orders-2")


async def test_switchover_waits_for_short_replay_lag(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demotion, "MAX_REPLAY_SECONDS", 60)  # longer than a poll takes on a busy machine
    late = [wal_sender(END - 8)] * 5
    await demotion.await_replay(fake_primary([*late, wal_sender(END)]), B)
    # If the primary writes continuously, the target only needs to be close behind.
    await demotion.await_replay(fake_primary([wal_sender(END - 8), wal_sender(END, END + 99)]), B)


async def test_stalled_replay_on_target_aborts_switchover_before_disconnecting_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A reader's lock blocks replay. Without the check, the primary would stop, wait 1 s and resume its role."""
    monkeypatch.setattr(demotion, "REPLAY_WAIT", 0.1)

    async def resume(_: object) -> None: ...

    monkeypatch.setattr(demotion.poolers, "resume", resume)
    instance = fake_primary([wal_sender(END - 8)])
    with pytest.raises(Refused, match="WAL replay on orders-2 is lagging"):
        await demotion.switchover(instance, B)
    assert instance.primary.switchover["state"] == "aborted"


def test_controller_skips_target_with_replay_lag() -> None:
    world = ready_cluster(3, priorities={"orders-2": 200})
    among = frozenset({"orders-2", "orders-3"})
    facts = world.facts()
    assert best_target(facts, among=among) == "orders-2"
    late = tuple(
        replace(i, agent=replace(i.agent, to_replay=REPLAYED_ALIKE + 1)) if i.name == "orders-2" and i.agent else i
        for i in facts.instances
    )
    assert best_target(replace(facts, instances=late), among=among) == "orders-3"
    assert best_target(replace(facts, instances=late), among=frozenset({"orders-2"})) == "orders-2", (
        "the agent explains the refusal"
    )
    assert agent({"role": "replica", "lag_bytes": 7}).to_replay == 7
