"""Changes of the voters: what users expect, and that acknowledging and electing sets always meet."""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.decide.ha.election import ASYNC_FENCE, MAX_ASYNC_LAG, T_FENCE
from matriarch.decide.ha.guard import guard_during, guard_of
from matriarch.decide.ha.lease import LeaseState, Mode
from matriarch.decide.ha.lease_changes import set_voters
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import (
    DEGRADE_AFTER,
    REMOVE_AFTER,
    STEPS,
    DesiredQuorum,
    Stream,
    VoterChange,
    names_if_elected,
    next_change,
    standby_names,
)
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.standby_names import UNSATISFIABLE

M = [Member(f"orders-{i}", f"{i:012x}") for i in range(1, 7)]
A, B, C, D, E = M[:5]
NAMES = tuple(m.instance for m in M)
THREE = DesiredQuorum(NAMES[:3], 1, required=True)
TWO_OF_THREE = DesiredQuorum(NAMES[:3], 2, required=False)


def state(mode: str = "quorum", voters: tuple[Member, ...] = (B, C), k: int = 1, **more: object) -> LeaseState:
    return LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode=mode, voters=voters, k=k, **more)  # type: ignore[arg-type]


def stream(*members: Member, lag: int = 0) -> list[Stream]:
    return [Stream(m, True, lag) for m in members]


ALONE = state("alone", (), 0)
ASYNC_WISH = DesiredQuorum(NAMES[:3], 0, required=False, asynchronous=True)


@pytest.mark.parametrize(
    ("lease", "wish", "streams", "away", "kind", "voters"),
    [
        pytest.param(
            ALONE, DesiredQuorum(NAMES[:1], 0, True), stream(B), {}, None, (), id="a single instance has no voters"
        ),
        pytest.param(ALONE, THREE, stream(B), {}, "to-quorum", (B,), id="the first standby is enough for k 1"),
        pytest.param(ALONE, DesiredQuorum(NAMES[:5], 2, True), stream(B), {}, None, (), id="k 2 waits for two"),
        pytest.param(ALONE, THREE, stream(B, lag=SEGMENT_SIZE), {}, None, (), id="not while it is far behind"),
        pytest.param(state(voters=(B,)), THREE, stream(B, C), {}, "add", (B, C), id="the next standby joins"),
        pytest.param(state(), THREE, stream(B, C), {}, None, (), id="all is well"),
        pytest.param(state(), THREE, stream(B), {C: REMOVE_AFTER - 1}, None, (), id="away for a moment"),
        pytest.param(state(), THREE, stream(B), {C: REMOVE_AFTER}, "remove", (B,), id="away for long"),
        pytest.param(state(voters=(B,)), THREE, [], {B: REMOVE_AFTER}, None, (), id="the last voter stays: required"),
        pytest.param(
            state(voters=(B,)),
            DesiredQuorum(NAMES[:2], 1, False),
            [],
            {B: DEGRADE_AFTER},
            "to-alone",
            (),
            id="preferred goes on",
        ),
        pytest.param(
            state(k=2), TWO_OF_THREE, stream(C), {B: DEGRADE_AFTER}, "lower-k", (B, C), id="preferred: one is there"
        ),
        pytest.param(
            state(k=2),
            TWO_OF_THREE,
            [],
            {B: DEGRADE_AFTER, C: DEGRADE_AFTER - 1},
            None,
            (),
            id="preferred: the other has its time, too",
        ),
        pytest.param(
            state(k=2),
            TWO_OF_THREE,
            [],
            {B: DEGRADE_AFTER, C: DEGRADE_AFTER},
            "to-alone",
            (),
            id="preferred: nobody is there",
        ),
        pytest.param(state(k=1), TWO_OF_THREE, stream(B, C), {}, "raise-k", (B, C), id="preferred: both are back"),
        pytest.param(ALONE, TWO_OF_THREE, stream(B), {}, "to-quorum", (B,), id="preferred: the first is enough"),
        pytest.param(ALONE, TWO_OF_THREE, [], {}, None, (), id="preferred: alone while nobody streams"),
        pytest.param(
            state("async", (B, C), 0), TWO_OF_THREE, stream(B), {}, "to-quorum", (B,), id="preferred: also from async"
        ),
        pytest.param(
            state(), THREE, stream(B, Member("orders-3", "new")), {C: 1}, "remove", (B,), id="its volume is another"
        ),
        pytest.param(
            state(voters=(C,)),
            THREE,
            stream(Member("orders-3", "new")),
            {C: 1},
            "add",
            (C, Member("orders-3", "new")),
            id="the only voter came back anew: added before the old one goes",
        ),
        pytest.param(state(leaving=("orders-3",)), THREE, stream(B, C), {}, "remove", (B,), id="leaving"),
        pytest.param(
            state(leaving=("orders-3",)),
            DesiredQuorum(NAMES[:2], 1, False),
            stream(C),
            {B: REMOVE_AFTER},
            "remove",
            (C,),
            id="the one that leaves has to stay: the one that is away goes",
        ),
        pytest.param(state(), DesiredQuorum(NAMES[:1], 0, True), stream(B, C), {}, "to-alone", (), id="scaled to one"),
        pytest.param(
            state(),
            DesiredQuorum(NAMES[1:2], 0, True),
            stream(B, C),
            {},
            "remove",
            (B,),
            id="scaled to one that is not the holder",
        ),
        pytest.param(
            state(voters=(B,)),
            DesiredQuorum(NAMES[1:2], 0, True),
            stream(B),
            {},
            None,
            (),
            id="it goes when it has handed over",
        ),
        pytest.param(
            ALONE,
            DesiredQuorum(NAMES[1:2], 0, True),
            stream(B),
            {},
            "to-quorum",
            (B,),
            id="alone already: somebody has to vote",
        ),
        pytest.param(
            state(voters=(B, C, D), k=1),
            DesiredQuorum(NAMES[:4], 2, True),
            stream(B, C, D),
            {},
            "raise-k",
            (B, C, D),
            id="raise k",
        ),
        pytest.param(
            state(voters=(B, C, D), k=2),
            DesiredQuorum(NAMES[:4], 1, True),
            stream(B, C, D),
            {},
            "lower-k",
            (B, C, D),
            id="lower k",
        ),
        pytest.param(ALONE, ASYNC_WISH, stream(B), {}, "to-async", (B,), id="async: the first replica"),
        pytest.param(ALONE, ASYNC_WISH, [], {}, None, (), id="async: nobody is there"),
        pytest.param(state(), ASYNC_WISH, stream(B, C), {}, "to-async", (B, C), id="from quorum to async"),
        pytest.param(state(), ASYNC_WISH, [], {}, "to-async", (B, C), id="also when it is what lets writes go on"),
        pytest.param(state("async", (B,), 0), ASYNC_WISH, stream(B, C), {}, "candidates", (B, C), id="one more"),
        pytest.param(
            state("async", (B, C), 0), ASYNC_WISH, stream(B), {C: REMOVE_AFTER}, "candidates", (B,), id="away for long"
        ),
        pytest.param(state("async", (B,), 0), ASYNC_WISH, [], {B: REMOVE_AFTER}, None, (), id="the last one stays"),
        pytest.param(
            state("async", (B, C), 0),
            ASYNC_WISH,
            [*stream(B), *stream(C, lag=MAX_ASYNC_LAG + 1)],
            {},
            "candidates",
            (B,),
            id="far behind",
        ),
        pytest.param(
            state("async", (B,), 0),
            ASYNC_WISH,
            [*stream(B), *stream(C, lag=MAX_ASYNC_LAG)],
            {},
            None,
            (),
            id="edge",
        ),
        pytest.param(state("async", (B, C), 0), THREE, stream(B, C), {}, "to-quorum", (B, C), id="back to quorum"),
        pytest.param(state("async", (B, C), 0), THREE, [], {}, None, (), id="not before enough stream"),
        pytest.param(
            state("async", (B,), 0),
            DesiredQuorum(NAMES[:1], 0, False),
            stream(B),
            {},
            "to-alone",
            (),
            id="async: scaled to one",
        ),
        pytest.param(
            state("async", (B,), 0),
            DesiredQuorum(NAMES[:1], 0, False, asynchronous=True),
            stream(B),
            {},
            "to-alone",
            (),
            id="async: nobody else is wanted",
        ),
        pytest.param(
            state("async", (B, C), 0),
            replace(ASYNC_WISH, instances=NAMES[:2]),
            stream(C),
            {B: REMOVE_AFTER},
            None,
            (),
            id="async: the last one that streams stays although it leaves",
        ),
        pytest.param(
            state(),
            replace(ASYNC_WISH, instances=NAMES[:2]),
            stream(C),
            {B: REMOVE_AFTER},
            "to-async",
            (B, C),
            id="from quorum to async: the last one that streams stays a candidate",
        ),
        pytest.param(
            state("async", (C,), 0),
            replace(ASYNC_WISH, instances=NAMES[:2]),
            stream(C),
            {},
            None,
            (),
            id="async: also as the only candidate",
        ),
        pytest.param(
            state("async", (C,), 0),
            replace(ASYNC_WISH, instances=NAMES[:2]),
            stream(B, C),
            {},
            "candidates",
            (B, C),
            id="async: until another one is back",
        ),
        pytest.param(
            state("async", (B, C), 0),
            replace(ASYNC_WISH, instances=NAMES[:2]),
            stream(B, C),
            {},
            "candidates",
            (B,),
            id="async: then it goes",
        ),
    ],
)
def test_next_change(
    lease: LeaseState, wish: DesiredQuorum, streams: list[Stream], away: dict[Member, int], kind: str | None,
    voters: tuple[Member, ...],
) -> None:  # fmt: skip
    change = next_change(lease, wish, streams, away)
    assert (change.kind if change else None) == kind
    if change:
        assert change.voters == voters


def test_names_are_never_empty_before_the_first_client_of_a_required_cluster() -> None:
    assert standby_names(ALONE, THREE) == "ANY 1 (nobody)"
    assert standby_names(state("alone", (), 0, opened=True), THREE) == ""  # it grows from one instance, with clients
    assert standby_names(ALONE, DesiredQuorum(NAMES[:2], 1, required=False)) == ""
    assert standby_names(state(), THREE) == f'ANY 1 ("{B}", "{C}")'


def test_names_are_empty_in_mode_async_on_the_holder_alone() -> None:
    asynchronous = state("async", (B, C), 0)
    assert standby_names(asynchronous, THREE) == "", "also while the spec asks for quorum: the Lease counts (I7)"
    assert standby_names(state(), ASYNC_WISH) == f'ANY 1 ("{B}", "{C}")'
    assert names_if_elected(asynchronous, B) == UNSATISFIABLE, "a Lease of quorum may come before the election"
    assert names_if_elected(state(), B) == f'ANY 1 ("{A}", "{C}")'


def acknowledging(holder: Member, voters: tuple[Member, ...], k: int) -> list[frozenset[Member]]:
    return [frozenset({holder, *c}) for c in combinations(voters, k)] if k <= len(voters) else []


def electing(lease: LeaseState) -> list[frozenset[Member]]:
    if lease.mode != "quorum":
        return [frozenset({A})]  # only the holder itself
    return [frozenset(c) for c in combinations(lease.voters, lease.election_quorum)]


def check(lease: LeaseState, postgres: tuple[tuple[Member, ...], int]) -> None:
    """I2 for commits from now on, and I7: what PostgreSQL asks for is never less than what the Lease counts on."""
    for acked in acknowledging(A, *postgres):
        for chosen in electing(lease):
            assert acked & chosen, (lease, postgres)


subsets = st.lists(st.sampled_from(M[1:]), unique=True).map(lambda ms: tuple(sorted(ms)))


@settings(max_examples=300)
@given(
    subsets.filter(bool), st.integers(1, 3),
    st.lists(st.tuples(subsets, subsets, st.integers(0, 3), st.booleans(), st.integers(0, 4)), max_size=8),
)  # fmt: skip
def test_at_every_step_of_every_change_acknowledging_and_electing_sets_meet(
    voters: tuple[Member, ...], k: int, rounds: list[tuple[tuple[Member, ...], tuple[Member, ...], int, bool, int]]
) -> None:
    """Each change may break off after any of its steps; the next round then goes on from what is there."""
    lease = state(voters=voters, k=min(k, len(voters)))
    postgres = (lease.voters, lease.k)
    for streaming, wanted, number, required, broken_after in rounds:
        wish = DesiredQuorum((A.instance, *(m.instance for m in wanted)), min(number, len(wanted)), required)
        away = {v: REMOVE_AFTER for v in lease.voters if v not in streaming}
        if postgres != (lease.voters, lease.k):
            postgres = (lease.voters, lease.k)  # the holder names what the Lease says before it asks for a change
            check(lease, postgres)
        change = next_change(lease, wish, stream(*streaming), away)
        if change is None:
            continue
        for i, step in enumerate(STEPS[change.kind]):
            if i >= broken_after:
                break
            if step == "lease":
                lease = set_voters(lease, change.mode, change.voters, change.k)
            elif step == "postgres":
                postgres = (change.voters, change.k)
            elif step == "barrier" and sum(v in streaming for v in change.voters) < change.k:
                break  # a barrier that can't be passed stops the change
            check(lease, postgres)


def test_a_delayed_replica_never_votes() -> None:
    wish = DesiredQuorum(NAMES[:3], 1, True, nonvoting=(C.instance,))
    change = next_change(state(voters=(B,)), wish, stream(B, C), {})
    assert change is None, "it is not added"
    change = next_change(state(voters=(B, C)), wish, stream(B, C), {})
    assert change is not None
    assert (change.kind, change.voters) == ("remove", (B,))
    change = next_change(ALONE, wish, stream(C), {})
    assert change is None, "alone stays alone with nobody else"


def test_preferred_waits_for_as_many_as_are_there_and_for_all_when_they_are_back() -> None:
    """A drained primary handed over to A: B is away for a minute, and C streams."""
    lease = state(k=2)
    seen = []
    for streaming, away in (((C,), DEGRADE_AFTER), ((C,), REMOVE_AFTER), ((B, C), 0), ((B, C), 0), ((B, C), 0)):
        change = next_change(lease, TWO_OF_THREE, stream(*streaming), {B: away})
        if change is not None:
            lease = set_voters(lease, change.mode, change.voters, change.k)
            seen.append(change.kind)
    assert seen == ["lower-k", "remove", "add", "raise-k"]
    assert (lease.voters, lease.k) == ((B, C), 2)


def test_preferred_counts_on_each_replica_that_comes() -> None:
    lease = ALONE
    wish = DesiredQuorum(NAMES[:4], 3, required=False)
    seen = []
    for streaming in ((B,), (B,), (B, C), (B, C), (B, C), (B, C, D), (B, C, D), (B, C, D)):
        change = next_change(lease, wish, stream(*streaming), {})
        if change is not None:
            lease = set_voters(lease, change.mode, change.voters, change.k)
            seen.append((change.kind, change.k))
    assert seen == [("to-quorum", 1), ("add", 1), ("raise-k", 2), ("add", 2), ("raise-k", 3)]


def test_a_change_never_leaves_fewer_voters_than_k() -> None:
    change = next_change(
        state(voters=(B, C, D), k=2), DesiredQuorum(NAMES[:4], 2, True), stream(B, C), {D: REMOVE_AFTER}
    )
    assert change == VoterChange("remove", "quorum", (B, C), 2, "orders-4 has not streamed for 10 s")
    assert next_change(state(k=2), DesiredQuorum(NAMES[:3], 2, True), stream(B), {C: REMOVE_AFTER}) is None


def weakest(lease: LeaseState) -> tuple[bool, bool]:
    """What an election that starts from this Lease waits for: peer leases of its voters, renewals."""
    return lease.mode == "quorum", lease.mode == "async"


@given(
    st.sampled_from([("alone", (), 0), ("quorum", (B, C), 1), ("async", (B, C), 0)]),
    st.sampled_from([ASYNC_WISH, THREE, DesiredQuorum(NAMES[:1], 0, False)]),
    st.booleans(),
)
def test_while_the_mode_changes_the_holder_obeys_the_rules_of_both(
    before: tuple[Mode, tuple[Member, ...], int], wish: DesiredQuorum, landed: bool
) -> None:
    """The write of the new Lease may land at any time after the first step, whatever the holder knows of it."""
    lease = state(*before)
    change = next_change(lease, wish, stream(B, C), {})
    if change is None:
        return
    guard = guard_during(lease, change) or guard_of(lease)
    known = set_voters(lease, change.mode, change.voters, change.k) if landed else lease
    by_peers, by_renewals = weakest(known)
    if by_renewals:
        assert guard is not None
        assert guard.by_lease
    if by_peers and lease.mode != "alone":  # from alone nobody was let in under another rule
        assert guard is not None
        assert guard.k >= known.k
        assert set(guard.voters) <= set(known.voters)


def test_what_a_change_of_the_mode_waits_out_is_the_longer_rule() -> None:
    assert ASYNC_FENCE > T_FENCE
    change = next_change(state("async", (B, C), 0), THREE, stream(B, C), {})
    assert change is not None
    assert STEPS[change.kind][0] == "probe"
    assert STEPS[change.kind][-1] == "lease", "PostgreSQL waits before the Lease counts on it"
    assert STEPS["to-async"][0] == "lease", "the Lease says so before anything is acknowledged by less"
