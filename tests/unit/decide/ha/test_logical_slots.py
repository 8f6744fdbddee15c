"""The voters that logical slots wait for, chosen so that any elected primary has all that a consumer has seen."""

from __future__ import annotations

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_changes import taken_over
from matriarch.decide.ha.logical_slots import (
    missing_slots,
    must_disconnect_consumers,
    synchronized_after,
    synchronized_if_elected,
    synchronized_voters,
)
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import VoterChange
from matriarch.postgres.timeline import WalPosition

MEMBERS = tuple(Member(f"orders-{n}", "a") for n in range(2, 7))


@st.composite
def leases(draw: st.DrawFn) -> LeaseState:
    voters = tuple(sorted(draw(st.sets(st.sampled_from(MEMBERS), min_size=1))))
    k = draw(st.integers(1, len(voters)))
    return LeaseState(5, Member("orders-1", "a"), "orders-1", "quorum", voters, k)


_SOME = st.sets(st.sampled_from(MEMBERS))


@given(leases(), _SOME, _SOME)
def test_every_set_that_can_elect_holds_what_a_consumer_saw(
    lease: LeaseState, streaming: set[Member], present: set[Member]
) -> None:
    waited = synchronized_voters(lease, streaming, tuple(present))
    assert len(waited) == lease.k
    assert set(waited) <= set(lease.voters)
    for electing in combinations(lease.voters, lease.election_quorum):
        assert set(electing) & set(waited)


@given(leases(), _SOME, _SOME)
def test_streaming_voters_are_preferred_and_then_already_synchronized_ones(
    lease: LeaseState, streaming: set[Member], present: set[Member]
) -> None:
    waited = set(synchronized_voters(lease, streaming, tuple(present)))
    live = set(lease.voters) & streaming
    assert waited <= live or live <= waited
    kept = live & present
    assert waited <= kept or kept <= waited
    assert set(synchronized_voters(lease, streaming, tuple(waited))) == waited, "the choice must be stable"


@given(leases())
def test_voter_is_preconfigured_with_the_set_it_needs_if_elected(lease: LeaseState) -> None:
    for voter in lease.voters:
        elected = taken_over(lease, voter, 6, WalPosition(1, 100), "n")
        assert synchronized_if_elected(lease, voter) == synchronized_voters(elected)
    assert synchronized_if_elected(lease, Member("orders-1", "a")) == ()


def test_no_voter_is_synchronized_in_mode_alone() -> None:
    assert synchronized_voters(LeaseState(1, MEMBERS[0], "orders-1", "alone")) == ()


def _change(voters: tuple[Member, ...], k: int) -> VoterChange:
    return VoterChange("remove", "quorum", voters, k)


def test_consumers_are_disconnected_if_new_voters_may_lack_what_they_received() -> None:
    two, three, four = MEMBERS[:3]
    assert not must_disconnect_consumers(_change((two, three), 1), {two}, 1)
    assert must_disconnect_consumers(_change((two, three), 1), {two, four}, 1), "a synchronized voter leaves"
    assert must_disconnect_consumers(_change((two, three), 2), {two}, 1), "k rises to two"
    assert must_disconnect_consumers(_change((two, three), 1), {two}, 0), "no voter was synchronized before"
    assert not must_disconnect_consumers(VoterChange("to-alone", "alone", (), 0), {two}, 1)
    assert synchronized_after(_change((two, three), 1), {three}, (two,)) == (three,)
    assert synchronized_after(VoterChange("to-alone", "alone", (), 0), {three}, (two,)) == ()


def test_missing_copies_are_named() -> None:
    assert missing_slots(["b", "a", "c"], ["c"]) == ("a", "b")
