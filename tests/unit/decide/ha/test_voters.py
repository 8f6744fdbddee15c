"""Voter changes: the expected change in each situation, and that commit and election quorums always intersect."""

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

MEMBERS = [Member(f"orders-{i}", f"{i:012x}") for i in range(1, 7)]
A, B, C, D, E = MEMBERS[:5]
NAMES = tuple(m.instance for m in MEMBERS)

# Clusters of three instances, by their number of synchronous replicas and their durability.
ONE_REQUIRED = DesiredQuorum(NAMES[:3], 1, required=True)
TWO_PREFERRED = DesiredQuorum(NAMES[:3], 2, required=False)


def state(mode: str = "quorum", voters: tuple[Member, ...] = (B, C), k: int = 1, **more: object) -> LeaseState:
    """Return a Lease that A holds. A commit needs the acknowledgement of `k` voters."""
    return LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode=mode, voters=voters, k=k, **more)  # type: ignore[arg-type]


def stream(*members: Member, lag: int = 0) -> list[Stream]:
    return [Stream(m, True, lag) for m in members]


ALONE = state("alone", (), 0)
DESIRED_ASYNC = DesiredQuorum(NAMES[:3], 0, required=False, asynchronous=True)


@pytest.mark.parametrize(
    ("lease", "desired", "streams", "absent_for", "kind", "voters"),
    [
        pytest.param(
            ALONE,
            DesiredQuorum(NAMES[:1], 0, required=True),
            stream(B),
            {},
            None,
            (),
            id="a single instance has no voters",
        ),
        pytest.param(ALONE, ONE_REQUIRED, stream(B), {}, "to-quorum", (B,), id="the first standby is enough for k 1"),
        pytest.param(
            ALONE, DesiredQuorum(NAMES[:5], 2, required=True), stream(B), {}, None, (), id="k 2 waits for two"
        ),
        pytest.param(ALONE, ONE_REQUIRED, stream(B, lag=SEGMENT_SIZE), {}, None, (), id="not while it is far behind"),
        pytest.param(state(voters=(B,)), ONE_REQUIRED, stream(B, C), {}, "add", (B, C), id="the next standby joins"),
        pytest.param(state(), ONE_REQUIRED, stream(B, C), {}, None, (), id="no change needed"),
        pytest.param(state(), ONE_REQUIRED, stream(B), {C: REMOVE_AFTER - 1}, None, (), id="briefly unavailable"),
        pytest.param(
            state(), ONE_REQUIRED, stream(B), {C: REMOVE_AFTER}, "remove", (B,), id="unavailable for too long"
        ),
        pytest.param(
            state(voters=(B,)), ONE_REQUIRED, [], {B: REMOVE_AFTER}, None, (), id="the last voter stays: required"
        ),
        pytest.param(
            state(voters=(B,)),
            DesiredQuorum(NAMES[:2], 1, required=False),
            [],
            {B: DEGRADE_AFTER},
            "to-alone",
            (),
            id="preferred continues alone",
        ),
        pytest.param(
            state(k=2),
            TWO_PREFERRED,
            stream(C),
            {B: DEGRADE_AFTER},
            "lower-k",
            (B, C),
            id="preferred: one voter streams",
        ),
        pytest.param(
            state(k=2),
            TWO_PREFERRED,
            [],
            {B: DEGRADE_AFTER, C: DEGRADE_AFTER - 1},
            None,
            (),
            id="preferred: the other voter is within its grace period",
        ),
        pytest.param(
            state(k=2),
            TWO_PREFERRED,
            [],
            {B: DEGRADE_AFTER, C: DEGRADE_AFTER},
            "to-alone",
            (),
            id="preferred: no voter streams",
        ),
        pytest.param(state(k=1), TWO_PREFERRED, stream(B, C), {}, "raise-k", (B, C), id="preferred: both are back"),
        pytest.param(ALONE, TWO_PREFERRED, stream(B), {}, "to-quorum", (B,), id="preferred: the first is enough"),
        pytest.param(ALONE, TWO_PREFERRED, [], {}, None, (), id="preferred: alone while no replica streams"),
        pytest.param(
            state("async", (B, C), 0), TWO_PREFERRED, stream(B), {}, "to-quorum", (B,), id="preferred: also from async"
        ),
        pytest.param(
            state(),
            ONE_REQUIRED,
            stream(B, Member("orders-3", "new")),
            {C: 1},
            "remove",
            (B,),
            id="voter has a new volume",
        ),
        pytest.param(
            state(voters=(C,)),
            ONE_REQUIRED,
            stream(Member("orders-3", "new")),
            {C: 1},
            "add",
            (C, Member("orders-3", "new")),
            id="only voter was re-cloned: added before the old incarnation is removed",
        ),
        pytest.param(state(leaving=("orders-3",)), ONE_REQUIRED, stream(B, C), {}, "remove", (B,), id="leaving"),
        pytest.param(
            state(leaving=("orders-3",)),
            DesiredQuorum(NAMES[:2], 1, required=False),
            stream(C),
            {B: REMOVE_AFTER},
            "remove",
            (C,),
            id="unavailable voter is removed instead of the leaving one",
        ),
        pytest.param(
            state(), DesiredQuorum(NAMES[:1], 0, required=True), stream(B, C), {}, "to-alone", (), id="scaled to one"
        ),
        pytest.param(
            state(),
            DesiredQuorum(NAMES[1:2], 0, required=True),
            stream(B, C),
            {},
            "remove",
            (B,),
            id="scaled to one that is not the holder",
        ),
        pytest.param(
            state(voters=(B,)),
            DesiredQuorum(NAMES[1:2], 0, required=True),
            stream(B),
            {},
            None,
            (),
            id="last voter stays until the switchover",
        ),
        pytest.param(
            ALONE,
            DesiredQuorum(NAMES[1:2], 0, required=True),
            stream(B),
            {},
            "to-quorum",
            (B,),
            id="already alone: the switchover needs a voter",
        ),
        pytest.param(
            state(voters=(B, C, D), k=1),
            DesiredQuorum(NAMES[:4], 2, required=True),
            stream(B, C, D),
            {},
            "raise-k",
            (B, C, D),
            id="raise k",
        ),
        pytest.param(
            state(voters=(B, C, D), k=2),
            DesiredQuorum(NAMES[:4], 1, required=True),
            stream(B, C, D),
            {},
            "lower-k",
            (B, C, D),
            id="lower k",
        ),
        pytest.param(ALONE, DESIRED_ASYNC, stream(B), {}, "to-async", (B,), id="async: the first replica"),
        pytest.param(ALONE, DESIRED_ASYNC, [], {}, None, (), id="async: no replica streams"),
        pytest.param(state(), DESIRED_ASYNC, stream(B, C), {}, "to-async", (B, C), id="from quorum to async"),
        pytest.param(state(), DESIRED_ASYNC, [], {}, "to-async", (B, C), id="to async to unblock writes"),
        pytest.param(
            state("async", (B,), 0), DESIRED_ASYNC, stream(B, C), {}, "candidates", (B, C), id="async: candidate added"
        ),
        pytest.param(
            state("async", (B, C), 0),
            DESIRED_ASYNC,
            stream(B),
            {C: REMOVE_AFTER},
            "candidates",
            (B,),
            id="async: unavailable for too long",
        ),
        pytest.param(
            state("async", (B,), 0), DESIRED_ASYNC, [], {B: REMOVE_AFTER}, None, (), id="async: last candidate stays"
        ),
        pytest.param(
            state("async", (B, C), 0),
            DESIRED_ASYNC,
            [*stream(B), *stream(C, lag=MAX_ASYNC_LAG + 1)],
            {},
            "candidates",
            (B,),
            id="far behind",
        ),
        pytest.param(
            state("async", (B,), 0),
            DESIRED_ASYNC,
            [*stream(B), *stream(C, lag=MAX_ASYNC_LAG)],
            {},
            None,
            (),
            id="lag at the limit",
        ),
        pytest.param(
            state("async", (B, C), 0), ONE_REQUIRED, stream(B, C), {}, "to-quorum", (B, C), id="back to quorum"
        ),
        pytest.param(
            state("async", (B, C), 0), ONE_REQUIRED, [], {}, None, (), id="no quorum until enough replicas stream"
        ),
        pytest.param(
            state("async", (B,), 0),
            DesiredQuorum(NAMES[:1], 0, required=False),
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
            id="async: no replica is desired",
        ),
        pytest.param(
            state("async", (B, C), 0),
            replace(DESIRED_ASYNC, instances=NAMES[:2]),
            stream(C),
            {B: REMOVE_AFTER},
            None,
            (),
            id="async: the last one that streams stays although it leaves",
        ),
        pytest.param(
            state(),
            replace(DESIRED_ASYNC, instances=NAMES[:2]),
            stream(C),
            {B: REMOVE_AFTER},
            "to-async",
            (B, C),
            id="from quorum to async: the last one that streams stays a candidate",
        ),
        pytest.param(
            state("async", (C,), 0),
            replace(DESIRED_ASYNC, instances=NAMES[:2]),
            stream(C),
            {},
            None,
            (),
            id="async: leaving replica stays as the only candidate",
        ),
        pytest.param(
            state("async", (C,), 0),
            replace(DESIRED_ASYNC, instances=NAMES[:2]),
            stream(B, C),
            {},
            "candidates",
            (B, C),
            id="async: returning replica is added first",
        ),
        pytest.param(
            state("async", (B, C), 0),
            replace(DESIRED_ASYNC, instances=NAMES[:2]),
            stream(B, C),
            {},
            "candidates",
            (B,),
            id="async: leaving replica is removed afterwards",
        ),
    ],
)
def test_next_change(
    lease: LeaseState,
    desired: DesiredQuorum,
    streams: list[Stream],
    absent_for: dict[Member, int],
    kind: str | None,
    voters: tuple[Member, ...],
) -> None:
    """`kind` is the expected change, or None for no change. `voters` are the voters after it."""
    change = next_change(lease, desired, streams, absent_for)
    assert (change.kind if change else None) == kind
    if change:
        assert change.voters == voters


def test_names_are_never_empty_before_the_first_client_of_a_required_cluster() -> None:
    assert standby_names(ALONE, ONE_REQUIRED) == "ANY 1 (nobody)"
    assert standby_names(state("alone", (), 0, opened=True), ONE_REQUIRED) == ""  # scaled up from one serving instance
    assert standby_names(ALONE, DesiredQuorum(NAMES[:2], 1, required=False)) == ""
    assert standby_names(state(), ONE_REQUIRED) == f'ANY 1 ("{B}", "{C}")'


def test_names_are_empty_in_mode_async_on_the_holder_alone() -> None:
    asynchronous = state("async", (B, C), 0)
    assert standby_names(asynchronous, ONE_REQUIRED) == "", "the Lease decides, even if the spec requests quorum (I7)"
    assert standby_names(state(), DESIRED_ASYNC) == f'ANY 1 ("{B}", "{C}")'
    assert names_if_elected(asynchronous, B) == UNSATISFIABLE, "the mode may change to quorum before the election"
    assert names_if_elected(state(), B) == f'ANY 1 ("{A}", "{C}")'


def commit_quorums(holder: Member, voters: tuple[Member, ...], k: int) -> list[frozenset[Member]]:
    """Return each smallest set of members that has an acknowledged commit."""
    return [frozenset({holder, *subset}) for subset in combinations(voters, k)] if k <= len(voters) else []


def election_quorums(lease: LeaseState) -> list[frozenset[Member]]:
    """Return each smallest set of members that can elect the next primary."""
    if lease.mode != "quorum":
        return [frozenset({A})]  # only the holder itself
    return [frozenset(subset) for subset in combinations(lease.voters, lease.election_quorum)]


def assert_quorums_intersect(lease: LeaseState, postgres: tuple[tuple[Member, ...], int]) -> None:
    """Assert that every election includes a member with each future commit (invariants I2 and I7).

    `postgres` holds the voters and the k of `synchronous_standby_names`.
    """
    for commit_quorum in commit_quorums(A, *postgres):
        for election_quorum in election_quorums(lease):
            assert commit_quorum & election_quorum, (lease, postgres)


subsets = st.lists(st.sampled_from(MEMBERS[1:]), unique=True).map(lambda ms: tuple(sorted(ms)))
# One round: the replicas that stream, the desired replicas, the desired k, whether it is required, and the number of
# steps after which the change is interrupted.
any_round = st.tuples(subsets, subsets, st.integers(0, 3), st.booleans(), st.integers(0, 4))


@settings(max_examples=300)
@given(
    subsets.filter(bool),
    st.integers(1, 3),
    st.lists(any_round, max_size=8),
)
def test_commit_and_election_quorums_intersect_at_every_step_of_every_change(
    voters: tuple[Member, ...], k: int, rounds: list[tuple[tuple[Member, ...], tuple[Member, ...], int, bool, int]]
) -> None:
    """A change may be interrupted after any step. The next round continues from the resulting state."""
    lease = state(voters=voters, k=min(k, len(voters)))
    postgres = (lease.voters, lease.k)
    for streaming, replicas, number, required, interrupted_at in rounds:
        desired = DesiredQuorum((A.instance, *(m.instance for m in replicas)), min(number, len(replicas)), required)
        absent_for = {v: REMOVE_AFTER for v in lease.voters if v not in streaming}
        if postgres != (lease.voters, lease.k):
            postgres = (lease.voters, lease.k)  # the primary first aligns PostgreSQL with the Lease
            assert_quorums_intersect(lease, postgres)
        change = next_change(lease, desired, stream(*streaming), absent_for)
        if change is None:
            continue
        for step in STEPS[change.kind][:interrupted_at]:
            if step == "lease":
                lease = set_voters(lease, change.mode, change.voters, change.k)
            elif step == "postgres":
                postgres = (change.voters, change.k)
            elif step == "barrier" and sum(v in streaming for v in change.voters) < change.k:
                break  # a barrier that can't be passed stops the change
            assert_quorums_intersect(lease, postgres)


def test_a_delayed_replica_never_votes() -> None:
    desired = DesiredQuorum(NAMES[:3], 1, True, nonvoting=(C.instance,))
    change = next_change(state(voters=(B,)), desired, stream(B, C), {})
    assert change is None, "it is not added"
    change = next_change(state(voters=(B, C)), desired, stream(B, C), {})
    assert change is not None
    assert (change.kind, change.voters) == ("remove", (B,))
    change = next_change(ALONE, desired, stream(C), {})
    assert change is None, "the mode stays alone without another replica"


def test_preferred_lowers_k_during_an_outage_and_restores_it_afterwards() -> None:
    """After a drain caused a switchover to A, B is unavailable for a minute and C streams."""
    lease = state(k=2)
    changes = []
    for streaming, absent_for in (((C,), DEGRADE_AFTER), ((C,), REMOVE_AFTER), ((B, C), 0), ((B, C), 0), ((B, C), 0)):
        change = next_change(lease, TWO_PREFERRED, stream(*streaming), {B: absent_for})
        if change is not None:
            lease = set_voters(lease, change.mode, change.voters, change.k)
            changes.append(change.kind)
    assert changes == ["lower-k", "remove", "add", "raise-k"]
    assert (lease.voters, lease.k) == ((B, C), 2)


def test_preferred_raises_k_as_each_replica_joins() -> None:
    lease = ALONE
    desired = DesiredQuorum(NAMES[:4], 3, required=False)
    changes = []
    for streaming in ((B,), (B,), (B, C), (B, C), (B, C), (B, C, D), (B, C, D), (B, C, D)):
        change = next_change(lease, desired, stream(*streaming), {})
        if change is not None:
            lease = set_voters(lease, change.mode, change.voters, change.k)
            changes.append((change.kind, change.k))
    assert changes == [("to-quorum", 1), ("add", 1), ("raise-k", 2), ("add", 2), ("raise-k", 3)]


def test_a_change_never_leaves_fewer_voters_than_k() -> None:
    change = next_change(
        state(voters=(B, C, D), k=2), DesiredQuorum(NAMES[:4], 2, required=True), stream(B, C), {D: REMOVE_AFTER}
    )
    assert change == VoterChange("remove", "quorum", (B, C), 2, "orders-4 has not streamed for 10 s")
    assert next_change(state(k=2), DesiredQuorum(NAMES[:3], 2, required=True), stream(B), {C: REMOVE_AFTER}) is None


def election_waits_for(lease: LeaseState) -> tuple[bool, bool]:
    """Return whether an election from this Lease waits for the voters' peer leases, and for renewals."""
    return lease.mode == "quorum", lease.mode == "async"


@given(
    st.sampled_from([("alone", (), 0), ("quorum", (B, C), 1), ("async", (B, C), 0)]),
    st.sampled_from([DESIRED_ASYNC, ONE_REQUIRED, DesiredQuorum(NAMES[:1], 0, required=False)]),
    st.booleans(),
)
def test_while_the_mode_changes_the_holder_obeys_the_rules_of_both(
    before: tuple[Mode, tuple[Member, ...], int], desired: DesiredQuorum, landed: bool
) -> None:
    """The new Lease may be written at any time after the first step, even without the primary's knowledge."""
    lease = state(*before)
    change = next_change(lease, desired, stream(B, C), {})
    if change is None:
        return
    guard = guard_during(lease, change) or guard_of(lease)
    current_lease = set_voters(lease, change.mode, change.voters, change.k) if landed else lease
    by_peers, by_renewals = election_waits_for(current_lease)
    if by_renewals:
        assert guard is not None
        assert guard.by_lease
    if by_peers and lease.mode != "alone":  # when leaving mode alone, no client was admitted under another rule
        assert guard is not None
        assert guard.k >= current_lease.k
        assert set(guard.voters) <= set(current_lease.voters)


def test_mode_change_waits_for_the_longer_fence_and_orders_its_steps_safely() -> None:
    assert ASYNC_FENCE > T_FENCE
    change = next_change(state("async", (B, C), 0), ONE_REQUIRED, stream(B, C), {})
    assert change is not None
    assert STEPS[change.kind][0] == "probe"
    assert STEPS[change.kind][-1] == "lease", "PostgreSQL must wait for replicas before the Lease assumes it"
    assert STEPS["to-async"][0] == "lease", "the Lease must change before commits wait for fewer replicas"
