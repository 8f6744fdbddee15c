"""When a standby lets clients in: never before it follows, nor while the write Service may lead to it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.instance.routing import AFTER_SILENCE, CLOSE_AFTER_MOVE, SECOND, StandbyAccessFacts, gate_state

T = 1000 * SECOND


@pytest.mark.parametrize(
    ("facts", "wanted"),
    [
        (StandbyAccessFacts(now=T, follows=True), "open"),
        (StandbyAccessFacts(now=T, follows=False), "refuses"),  # what it holds may be nobody's
        (StandbyAccessFacts(now=T, follows=False, clients_expected_until=T + 1), "waits"),  # an heir's clients are kept
        # The switchover was called off: whoever still waits came for the primary.
        (StandbyAccessFacts(now=T, follows=True, clients_expected_until=T), "refuses"),
        (
            StandbyAccessFacts(now=T, follows=True, clients_expected_until=T - SECOND, last_routed_here=T - 4 * SECOND),
            "refuses",
        ),
        (StandbyAccessFacts(now=T, follows=True, clients_expected_until=T - CLOSE_AFTER_MOVE), "open"),
        (StandbyAccessFacts(now=T, follows=True, last_routed_here=T), "refuses"),  # the write Service leads here now
        (StandbyAccessFacts(now=T, follows=True, last_routed_here=T - CLOSE_AFTER_MOVE + 1), "refuses"),
        (StandbyAccessFacts(now=T, follows=True, last_routed_here=T - CLOSE_AFTER_MOVE), "open"),
        # The API server was away: nobody knows when each kube-proxy hears of the move.
        (
            StandbyAccessFacts(
                now=T, follows=True, last_routed_here=T - CLOSE_AFTER_MOVE, api_failed_at=T - 5 * SECOND
            ),
            "refuses",
        ),
        (StandbyAccessFacts(now=T, follows=True, last_routed_here=T - AFTER_SILENCE + 1, api_failed_at=T), "refuses"),
        (StandbyAccessFacts(now=T, follows=True, last_routed_here=T - AFTER_SILENCE, api_failed_at=T), "open"),
        (
            StandbyAccessFacts(
                now=T,
                follows=True,
                last_routed_here=T - CLOSE_AFTER_MOVE,
                api_failed_at=T - CLOSE_AFTER_MOVE - AFTER_SILENCE,
            ),
            "open",
        ),
        (
            StandbyAccessFacts(now=T, follows=True, api_failed_at=T),
            "open",
        ),  # it never led: clients here asked for a replica
    ],
)
def test_door(facts: StandbyAccessFacts, wanted: str) -> None:
    assert gate_state(facts) == wanted


instants = st.integers(0, 200 * SECOND)


@given(instants, instants, instants, instants, st.booleans())
def test_it_opens_by_itself(now: int, led: int, away: int, expected: int, follows: bool) -> None:
    facts = StandbyAccessFacts(
        now=now, follows=follows, clients_expected_until=expected, last_routed_here=led, api_failed_at=away
    )
    if gate_state(facts) == "open":
        assert follows
        assert now >= led + CLOSE_AFTER_MOVE or not led
    late = max(led, expected) + AFTER_SILENCE
    assert (
        gate_state(
            StandbyAccessFacts(
                now=late, follows=True, clients_expected_until=expected, last_routed_here=led, api_failed_at=away
            )
        )
        == "open"
    )
