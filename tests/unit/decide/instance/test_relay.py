"""From whom a cascading replica streams, look by look."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.instance.relay import (
    CALM_FOR,
    LONGEST,
    PATIENCE,
    SECOND,
    STILL_FOR,
    WELL_FOR,
    Cascading,
    RelayObservation,
    RelayState,
    RelayStatus,
    choose_relay,
    follows,
    update_relay_state,
)
from matriarch.postgres.lsn import SEGMENT_SIZE

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
LEASE = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1)
LSN = 10 * SEGMENT_SIZE
WELL = RelayStatus(B, 5, "orders-1", LSN)
START = 1000 * SECOND
LOOK = RelayObservation(START, LEASE, WELL, LSN)
BY_RELAY = RelayState(A, relay=B, seen=B, since=START)


def walk(way: RelayState, look: RelayObservation, seconds: int) -> RelayState:
    """A look a second."""
    for second in range(seconds + 1):
        way = update_relay_state(way, replace(look, now=look.now + second * SECOND))
    return way


def test_it_begins_at_the_primary_and_goes_to_a_relay_that_is_well_for_a_while() -> None:
    patience = WELL_FOR // SECOND
    assert walk(RelayState(), LOOK, patience - 1).relay is None
    assert walk(RelayState(), LOOK, patience).relay == B


def test_who_votes_stays_at_the_primary() -> None:
    """Commits may wait for it until the primary took it out of the voters."""
    assert walk(RelayState(), replace(LOOK, votes=True), 300).relay is None


BY_OTHERS = replace(LEASE, epoch=6, holder=C, voters=(A, B))


@pytest.mark.parametrize(
    ("look", "at_once"),
    [
        pytest.param(replace(LOOK, status=None), False, id="its agent does not answer"),
        pytest.param(replace(LOOK, status=replace(WELL, upstream="")), False, id="it gets no WAL"),
        pytest.param(replace(LOOK, status=replace(WELL, upstream="orders-3")), False, id="it gets WAL from another"),
        pytest.param(replace(LOOK, status=replace(WELL, epoch=4)), False, id="it has not heard of this epoch"),
        pytest.param(replace(LOOK, status=replace(WELL, lsn=LSN - SEGMENT_SIZE)), False, id="it was set back"),
        pytest.param(
            replace(LOOK, status=replace(WELL, member=replace(B, incarnation="new"))), True, id="it was copied"
        ),
        pytest.param(replace(LOOK, status=replace(WELL, member=C)), True, id="another one is named"),
        pytest.param(replace(LOOK, lease=BY_OTHERS), True, id="another primary, of which it has not heard"),
        pytest.param(
            replace(LOOK, lease=BY_OTHERS, status=replace(WELL, epoch=6, upstream="orders-3")),
            True,
            id="another primary, which it follows already",
        ),
        pytest.param(replace(LOOK, lease=replace(LEASE, epoch=6, holder=B)), True, id="it is the primary"),
        pytest.param(replace(LOOK, lease=replace(LEASE, mode="follow", voters=())), True, id="a replica cluster"),
        pytest.param(replace(LOOK, runs=False), True, id="this replica has just started"),
        pytest.param(replace(LOOK, votes=True), True, id="this replica votes yet"),
        pytest.param(replace(LOOK, silent_since=START - PATIENCE), True, id="no stream from it for long"),
        pytest.param(replace(LOOK, still_since=START - STILL_FOR), True, id="it passes nothing on"),
    ],
)
def test_a_relay_is_left(look: RelayObservation, *, at_once: bool) -> None:
    assert (update_relay_state(BY_RELAY, look).relay is None) is at_once
    assert walk(BY_RELAY, look, PATIENCE // SECOND).relay is None


@pytest.mark.parametrize(
    "look",
    [
        pytest.param(LOOK, id="all is well"),
        pytest.param(
            replace(LOOK, status=replace(WELL, epoch=6, upstream="orders-3")), id="the Lease here is the older"
        ),
        pytest.param(replace(LOOK, lease=replace(LEASE, epoch=6), status=replace(WELL, epoch=6)), id="reclaimed"),
        pytest.param(replace(LOOK, silent_since=START), id="the stream begins"),
        pytest.param(replace(LOOK, lsn=LSN + 1), id="a little less than here, by when it was asked"),
    ],
)
def test_a_relay_is_kept(look: RelayObservation) -> None:
    assert update_relay_state(BY_RELAY, look).relay == B


def test_a_relay_that_starts_its_agent_again_is_kept() -> None:
    way = walk(BY_RELAY, replace(LOOK, status=None), PATIENCE // SECOND - 1)
    later = replace(LOOK, now=START + PATIENCE)
    assert walk(way, later, 60) == BY_RELAY


def _seconds_until_back(way: RelayState, now: int) -> tuple[RelayState, int]:
    for second in range(1, 2000):
        way = update_relay_state(way, replace(LOOK, now=now + second * SECOND))
        if way.relay is not None:
            return way, second
    raise AssertionError("it never goes back")


def test_who_fails_again_and_again_is_gone_back_to_ever_later_within_a_bound() -> None:
    way = BY_RELAY
    now = START
    waited = []
    for _ in range(8):
        way = update_relay_state(way, replace(LOOK, now=now, silent_since=now - PATIENCE))
        assert way.relay is None
        way, seconds = _seconds_until_back(way, now)
        now += seconds * SECOND
        waited.append(seconds)
    assert waited == [61, 121, 241, 481, 601, 601, 601, 601]
    assert max(waited) <= LONGEST // SECOND + 1
    way = update_relay_state(way, replace(LOOK, now=now + CALM_FOR))
    assert way.departures == 0, "it was well for long"


def test_a_relay_that_comes_and_goes_is_not_well() -> None:
    way = RelayState()
    for second in range(0, 600, 20):
        way = walk(way, replace(LOOK, now=START + second * SECOND), 18)
        way = update_relay_state(way, replace(LOOK, now=START + (second + 19) * SECOND, status=None))
        assert way.relay is None


@pytest.mark.parametrize(
    ("wanted", "own", "voters", "before", "relay"),
    [
        pytest.param("orders-2", "orders-4", (B, C), "orders-3", "orders-2", id="who is named"),
        pytest.param("orders-2", "orders-4", (), "", "orders-2", id="also while nobody votes"),
        pytest.param("", "orders-4", (B, C), "", "orders-2", id="a voter"),
        pytest.param("", "orders-5", (B, C), "", "orders-3", id="the next replica takes the next one"),
        pytest.param("", "orders-4", (B, C), "orders-3", "orders-3", id="the one of before"),
        pytest.param("", "orders-4", (B,), "orders-3", "orders-2", id="which does not vote any more"),
        pytest.param("", "orders-4", (), "orders-3", "", id="nobody"),
    ],
)
def test_whose_turn_it_is(wanted: str, own: str, voters: tuple[Member, ...], before: str, relay: str) -> None:
    assert choose_relay(wanted, own, replace(LEASE, voters=voters), before) == relay


SAYS = Cascading(epoch=5, timeline=3, upstream="orders-2", lsn=LSN, accepts_clients=True)


@pytest.mark.parametrize(
    ("told", "well"),
    [
        pytest.param(SAYS, True, id="by way of a replica that streams"),
        pytest.param(replace(SAYS, upstream="orders-1"), True, id="from the primary"),
        pytest.param(replace(SAYS, upstream="orders-3"), False, id="by way of one that gets nothing itself"),
        pytest.param(replace(SAYS, upstream=""), False, id="from nobody"),
        pytest.param(replace(SAYS, epoch=4), False, id="of a primary before"),
        pytest.param(replace(SAYS, timeline=2), False, id="nothing of this timeline is there yet"),
    ],
)
def test_what_a_primary_believes(told: Cascading, *, well: bool) -> None:
    assert follows(told, epoch=5, timeline=3, through={"orders-1", "orders-2"}) is well
