"""Replicas that receive WAL and replay it late: neither elected before one that is current, nor handed the lead."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.agent.election import voting
from matriarch.agent.election.ballots import parse_ballot
from matriarch.agent.election.candidate import ElectionDeferred, complete_handed_over_election, run_election
from matriarch.agent.primary import demotion
from matriarch.common.errors import Refused
from matriarch.controller.cluster.facts import agent
from matriarch.decide.cluster.switchover import best_target
from matriarch.decide.ha import lease_codec
from matriarch.decide.ha.election import LONG_REPLAY, REPLAYED_ALIKE, choose_winner
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition
from tests.unit.agent.election.replay_fakes import END, herd_of, primary, sender
from tests.unit.decide.cluster.samples import ready
from tests.unit.support.herd import A, B, C, Herd

MIB = 1 << 20
ALIKE = {m: WalPosition(1, END) for m in (A, B, C)}


@pytest.mark.parametrize(
    ("behind", "priorities", "winner"),
    [
        pytest.param({}, {}, A, id="nobody tells: the lower name"),
        pytest.param({A: 0, B: 0, C: 0}, {"orders-2": 101}, B, id="all are current: the priority"),
        pytest.param({A: REPLAYED_ALIKE, B: 5, C: 0}, {}, A, id="a moment's replay is no difference"),
        pytest.param({A: REPLAYED_ALIKE + 1, B: 5, C: 0}, {"orders-1": 9}, B, id="a real one goes before priority"),
        pytest.param({A: 4 << 30, B: 5 << 30, C: 6 << 30}, {"orders-3": 9}, A, id="all are late: the least late"),
        pytest.param({A: 4 << 30, B: 4 << 30}, {}, C, id="who does not tell counts as current"),
        pytest.param({A: -5, B: 0, C: 0}, {}, A, id="it replayed on while others were asked"),
    ],
)
def test_of_equal_wal_the_replayed_one_wins(
    behind: dict[Member, int], priorities: dict[str, int], winner: Member
) -> None:
    assert choose_winner(ALIKE, priorities, {m: END - left for m, left in behind.items()}) == winner


@given(
    st.dictionaries(
        st.sampled_from([A, B, C]), st.builds(WalPosition, st.integers(1, 2), st.integers(0, 99)), min_size=1
    ),
    st.dictionaries(st.sampled_from([A, B, C]), st.integers(0, 99)),
)
def test_however_late_it_is_who_holds_more_wins(found: dict[Member, WalPosition], replayed: dict[Member, int]) -> None:
    far = {m: WalPosition(p.timeline, p.lsn * MIB) for m, p in found.items()}
    assert far[choose_winner(far, {}, {m: lsn * MIB for m, lsn in replayed.items()})] == max(far.values())


async def test_one_that_is_current_is_elected_although_another_has_the_lower_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    herd = herd_of(monkeypatch, b=5 << 30)
    with pytest.raises(ElectionDeferred, match="orders-3 was asked to run for election"):
        await run_election(herd.b)
    assert await run_election(herd.c) is not None
    assert herd.api.state.holder == C


async def test_and_whoever_begins_hands_over_to_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """The request to stand was lost, and the promises are there."""
    herd = herd_of(monkeypatch, b=100 * MIB)
    post = herd.post

    async def deaf(to: str, path: str, body: Any, **limits: float) -> dict[str, Any]:
        if path == "/v1/elect":
            raise Refused("busy", reason="Busy")
        return await post(to, path, body, **limits)

    monkeypatch.setattr(herd, "post", deaf)
    assert await run_election(herd.b) is None
    assert herd.api.state.holder == C


async def test_agents_of_before_do_not_tell_and_are_elected_as_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = herd_of(monkeypatch, b=100 * MIB)
    told = await voting.prevote(herd.b, 6)
    assert told["replayed"] == END - 100 * MIB
    del told["replayed"]
    assert parse_ballot(told, B).replayed == 0

    async def prevote(*_: object) -> dict[str, Any]:
        return dict(told)

    monkeypatch.setattr(herd, "post", _answered_by(herd, prevote))
    with pytest.raises(ElectionDeferred, match="orders-2 was asked to run for election"):
        await run_election(herd.c)


def _answered_by(herd: Herd, prevote: Any) -> Any:
    post = herd.post

    async def answer(to: str, path: str, body: Any, **limits: float) -> dict[str, Any]:
        return await (prevote() if path == "/v1/prevote" else post(to, path, body, **limits))

    return answer


async def test_who_alone_holds_the_newest_wal_leads_when_it_has_replayed_most_of_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Until then the old holder may come back, and go on: nothing is promised, and the Lease still names it."""
    herd = herd_of(monkeypatch, b=LONG_REPLAY + MIB, more=8)
    with pytest.raises(ElectionDeferred, match="orders-2 was asked to run for election"):
        await run_election(herd.c)
    with pytest.raises(ElectionDeferred, match="orders-2 has 1025 MiB of WAL to replay before it can be promoted"):
        await run_election(herd.b)
    assert not herd.b.server.readers, "one of them may hold up the replay"  # type: ignore[attr-defined]
    assert (herd.api.state.holder, herd.b.election.promised, herd.c.election.promised) == (A, 0, 0)
    herd.b.server.replayed += MIB  # type: ignore[attr-defined]
    assert await run_election(herd.b) is not None
    assert herd.api.state.holder == B


async def test_nor_does_it_take_what_another_hands_over(monkeypatch: pytest.MonkeyPatch) -> None:
    herd = herd_of(monkeypatch, b=LONG_REPLAY + MIB, more=8)
    await herd.b.poll_postgres()
    await voting.persist_promise(herd.b, 6)
    body = {"epoch": 6, "state": lease_codec.encode(herd.api.state), "others": 1, "sign_ages": []}
    with pytest.raises(Refused, match="to replay"):
        await complete_handed_over_election(herd.b, body)
    assert herd.api.state.holder == A


# --- planned ----------------------------------------------------------------------------------------------------------


async def test_an_heir_with_much_to_replay_is_refused_at_once() -> None:
    assert await demotion.check_switchover_target(primary([sender(END - LONG_REPLAY)]), "orders-2") == B
    with pytest.raises(Refused, match="orders-2 has 5120 MiB of WAL to replay; wait until it has caught up"):
        await demotion.check_switchover_target(primary([sender(END - (5 << 30))]), "orders-2")


async def test_a_short_delay_is_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demotion, "REPLAYED_WITHIN", 0.05)
    late = [sender(END - 8)] * 5
    await demotion.await_replay(primary([*late, sender(END)]), B)
    # One that writes on and on: what counts is that the heir is close behind.
    await demotion.await_replay(primary([sender(END - 8), sender(END, END + 99)]), B)


async def test_an_heir_that_stays_late_by_one_record_costs_no_client_its_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A reader's lock: the primary would stop, wait for 1 s, and take the lead back."""
    monkeypatch.setattr(demotion, "REPLAY_WAIT", 0.1)

    async def resume(_: object) -> None: ...

    monkeypatch.setattr(demotion.poolers, "resume", resume)
    instance = primary([sender(END - 8)])
    with pytest.raises(Refused, match="WAL replay on orders-2 is lagging"):
        await demotion.switchover(instance, B)
    assert instance.primary.switchover["state"] == "aborted"


def test_the_controller_passes_over_one_that_replays_late() -> None:
    w = ready(3, priorities={"orders-2": 200})
    among = frozenset({"orders-2", "orders-3"})
    facts = w.facts()
    assert best_target(facts, among=among) == "orders-2"
    late = tuple(
        replace(i, agent=replace(i.agent, to_replay=REPLAYED_ALIKE + 1)) if i.name == "orders-2" and i.agent else i
        for i in facts.instances
    )
    assert best_target(replace(facts, instances=late), among=among) == "orders-3"
    assert best_target(replace(facts, instances=late), among=frozenset({"orders-2"})) == "orders-2", "who says why not"
    assert agent({"role": "replica", "lag_bytes": 7}).to_replay == 7
