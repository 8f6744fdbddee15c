"""Election rules: when a voter promises, when a candidate runs, which one wins, and when the connection gate opens."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.ha.election import (
    ASYNC_FENCE,
    ASYNC_LEASE,
    LEASE,
    MAX_ASYNC_LAG,
    SECOND,
    SUSPECT,
    T_FENCE,
    Candidate,
    LeaderLiveness,
    PreVoteReply,
    Voter,
    choose_winner,
    gate_opens_at,
    may_start_election,
    next_epoch,
    no_quorum,
    shortfall,
    would_promise,
)
from matriarch.decide.ha.lease import CleanStop, LeaseState, Promotion
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import Switch, WalPosition

A, B, C = (Member(f"orders-{i}", f"{i}" * 12) for i in (1, 2, 3))
LEASED = LeaseState(epoch=5, holder=A, bootstrap="orders-1", mode="quorum", voters=(B, C), k=1)
NOW = 1000 * SECOND
KILL_TIME = SECOND // 5  # how long a primary may take to stop after its fencing deadline

# What a voter knows of the primary, by the expiry of the lease that it granted at the last heartbeat.
FRESH = LeaderLiveness(now=NOW, started=0, granted_until=NOW + T_FENCE - SECOND // 5)
SILENT = LeaderLiveness(now=NOW, started=0, granted_until=NOW - 1)
LONG_SILENT = LeaderLiveness(now=NOW, started=0, granted_until=NOW - SECOND)
SUSPECTED = LeaderLiveness(now=NOW, started=0, granted_until=NOW + T_FENCE - SUSPECT)  # suspected, lease still valid


def voter(liveness: LeaderLiveness = SILENT, **facts: object) -> Voter:
    """Return B as a voter in epoch 5, with the given fields replaced."""
    return replace(Voter(me=B, lease=LEASED, promised=5, liveness=liveness), **facts)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("member", "epoch", "yes"),
    [
        pytest.param(voter(), 6, True, id="silent for longer than its lease"),
        pytest.param(voter(FRESH), 6, False, id="recent heartbeat"),
        pytest.param(voter(SUSPECTED), 6, False, id="suspected, but the lease is valid"),
        pytest.param(voter(replace(FRESH, fenced=5)), 6, True, id="reported fenced at this epoch"),
        pytest.param(voter(replace(FRESH, fenced=4)), 6, False, id="reported fenced at an older epoch"),
        pytest.param(voter(replace(FRESH, gone=True)), 6, True, id="its PID 1 is gone"),
        pytest.param(voter(), 5, False, id="not above the Lease"),
        pytest.param(voter(promised=7), 6, False, id="a higher epoch is promised"),
        pytest.param(voter(promised=6), 6, True, id="the same epoch again is the same answer"),
        pytest.param(voter(blocker="cloning"), 6, False, id="a clone that is not complete is not counted"),
        pytest.param(voter(me=Member("orders-2", "other")), 6, False, id="another incarnation is not a voter"),
        pytest.param(
            voter(lease=replace(LEASED, mode="alone", voters=(), k=0)), 6, False, id="no election in mode alone"
        ),
        pytest.param(
            voter(LeaderLiveness(now=NOW, started=NOW - SECOND)),
            6,
            False,
            id="restarted heartbeat may have forgotten a grant",
        ),
        pytest.param(
            voter(LeaderLiveness(now=NOW, started=NOW - T_FENCE)), 6, True, id="forgotten grants have expired"
        ),
    ],
)
def test_would_promise(member: Voter, epoch: int, yes: bool) -> None:
    assert would_promise(member, epoch).yes is yes


ONE_VOTER = replace(LEASED, voters=(B,))


def candidate_with(
    liveness: LeaderLiveness, lease: LeaseState = LEASED, *, renewed: int = 0, others: int = 0
) -> Candidate:
    return Candidate(voter(liveness, lease=lease, renewal_seen=renewed), others)


@pytest.mark.parametrize(
    ("candidate", "yes"),
    [
        pytest.param(candidate_with(FRESH), False, id="no suspicion"),
        pytest.param(candidate_with(SUSPECTED), True, id="five heartbeats missed"),
        pytest.param(
            candidate_with(SILENT, ONE_VOTER, renewed=NOW - SECOND),
            False,
            id="one vote: the Lease was renewed just now",
        ),
        pytest.param(
            candidate_with(LONG_SILENT, ONE_VOTER, renewed=NOW - LEASE), True, id="one vote: the Lease has expired too"
        ),
        pytest.param(
            candidate_with(replace(FRESH, fenced=5), ONE_VOTER, renewed=NOW), True, id="one vote: primary is fenced"
        ),
        pytest.param(
            candidate_with(replace(FRESH, gone=True), ONE_VOTER, renewed=NOW),
            False,
            id="one vote: a reset may affect only one link",
        ),
        pytest.param(
            candidate_with(replace(LONG_SILENT, since=NOW - 1)), False, id="new holder had no time for a heartbeat"
        ),
        pytest.param(
            candidate_with(replace(LONG_SILENT, since=NOW - SUSPECT)), True, id="new holder missed its heartbeats"
        ),
        pytest.param(
            candidate_with(replace(LONG_SILENT, since=NOW, gone=True)), True, id="exited primary needs no timeout"
        ),
        pytest.param(
            candidate_with(SILENT, replace(LEASED, k=2, no_voters=True), renewed=NOW, others=1),
            True,
            id="holder reports no voters",
        ),
        pytest.param(
            candidate_with(SILENT, replace(ONE_VOTER, no_voters=True), renewed=NOW),
            False,
            id="holder reports no voters, and no peer answers",
        ),
    ],
)
def test_may_start_election(candidate: Candidate, yes: bool) -> None:
    assert may_start_election(candidate).yes is yes


ASYNC = replace(LEASED, mode="async", k=0, wal=WalPosition(2, 1000), lineage=(Switch(2, 1, 500),), claimed=2)
CLEANLY_STOPPED = replace(ASYNC, clean_stop=CleanStop(2, 1000), switchover_target=C)
FENCED = replace(FRESH, fenced=5)


@pytest.mark.parametrize(
    ("liveness", "lease", "age", "yes"),
    [
        pytest.param(SILENT, ASYNC, ASYNC_LEASE, True, id="Lease expired"),
        pytest.param(SILENT, ASYNC, ASYNC_LEASE - 1, False, id="silence before expiry proves nothing"),
        pytest.param(replace(SILENT, gone=True), ASYNC, 0, False, id="closed sockets prove nothing"),
        pytest.param(FRESH, ASYNC, ASYNC_LEASE, True, id="heartbeats are not renewals"),
        pytest.param(FENCED, ASYNC, 0, True, id="primary reported fenced"),
        pytest.param(FENCED, CLEANLY_STOPPED, 0, False, id="lossless switchover in progress"),
        pytest.param(FENCED, CLEANLY_STOPPED, ASYNC_LEASE, True, id="switchover target never took the Lease"),
    ],
)
def test_in_mode_async_the_lease_decides_alone(
    liveness: LeaderLiveness, lease: LeaseState, age: int, yes: bool
) -> None:
    member = voter(liveness, lease=lease, renewal_seen=NOW - age)
    assert would_promise(member, 6).yes is yes
    assert may_start_election(Candidate(member)).yes is yes
    assert lease.election_quorum == 1


@given(st.integers(0, 10 * SECOND), st.integers(0, SECOND))
def test_in_mode_async_two_holders_never_overlap(in_flight: int, kill: int) -> None:
    """The holder counts from before it sent its renewal, others from when they saw it land."""
    sent_at = NOW - ASYNC_LEASE - in_flight
    seen_at = sent_at + in_flight
    assert would_promise(voter(SILENT, lease=ASYNC, renewal_seen=seen_at), 6).yes
    assert sent_at + ASYNC_FENCE + min(kill, KILL_TIME) < NOW


@pytest.mark.parametrize(
    ("lease", "position", "acceptable"),
    [
        pytest.param(ASYNC, WalPosition(2, 1000), True, id="at the recorded position"),
        pytest.param(ASYNC, WalPosition(2, 2000), True, id="more"),
        pytest.param(replace(ASYNC, wal=WalPosition(2, MAX_ASYNC_LAG)), WalPosition(2, 0), True, id="a little less"),
        pytest.param(replace(ASYNC, wal=WalPosition(2, MAX_ASYNC_LAG + 1)), WalPosition(2, 0), False, id="far less"),
        pytest.param(ASYNC, WalPosition(1, 500), True, id="not yet on the new timeline"),
        pytest.param(ASYNC, WalPosition(1, 501), False, id="diverged old primary"),
        pytest.param(ASYNC, WalPosition(0, 0), False, id="unknown position"),
        pytest.param(ASYNC, WalPosition(3, 5), True, id="later timeline than recorded"),
        pytest.param(
            replace(ASYNC, wal=WalPosition(3, 900), promoting=Promotion(3, 2, 800), claimed=3),
            WalPosition(2, 700),
            True,
            id="before the fork of an unrecorded timeline",
        ),
        pytest.param(
            replace(ASYNC, wal=WalPosition(3, 900), promoting=Promotion(3, 2, 800), claimed=3),
            WalPosition(2, 801),
            False,
            id="past the fork of an unrecorded timeline",
        ),
        pytest.param(replace(ASYNC, wal=None), WalPosition(1, 1), True, id="no recorded position"),
        pytest.param(replace(LEASED, wal=WalPosition(9, 9)), WalPosition(1, 1), True, id="not checked in quorum mode"),
    ],
)
def test_async_mode_bounds_the_wal_that_a_candidate_may_lack(
    lease: LeaseState, position: WalPosition, acceptable: bool
) -> None:
    assert (shortfall(lease, position) == "") is acceptable


@pytest.mark.parametrize(
    ("need", "replies", "message"),
    [
        pytest.param(
            2,
            [PreVoteReply("api-2", age=12 * SECOND), PreVoteReply("api-3", yes=True)],
            "no quorum: 1 of 2 voters answered; api-2 last seen 12 s ago",
            id="one is silent",
        ),
        pytest.param(
            2,
            [PreVoteReply("api-2", why="PostgreSQL of api-2 is stopped"), PreVoteReply("api-3", yes=True)],
            "no quorum: 1 of 2 voters would promise; api-2: PostgreSQL of api-2 is stopped",
            id="one refuses",
        ),
        pytest.param(
            2,
            [PreVoteReply("api-2", age=47 * SECOND), PreVoteReply("api-3", age=None), PreVoteReply("api-4", yes=True)],
            "no quorum: 1 of 2 voters answered; api-2 last seen 45 s ago; api-3 was never seen by this instance",
            id="ages are rounded to keep the message stable",
        ),
        pytest.param(
            1,
            [PreVoteReply("api-2", why="it lacks 20 MiB of WAL")],
            "no quorum: 0 of 1 voters would promise; api-2: it lacks 20 MiB of WAL",
            id="async",
        ),
    ],
)
def test_no_quorum_message_explains_each_missing_vote(need: int, replies: list[PreVoteReply], message: str) -> None:
    assert no_quorum(need, replies) == message


def test_the_timeline_counts_before_the_lsn_and_priority_only_breaks_ties() -> None:
    assert choose_winner({B: WalPosition(2, 10), C: WalPosition(1, 900)}, {"orders-3": 1000}) == B
    assert choose_winner({B: WalPosition(2, 10), C: WalPosition(2, 10)}, {"orders-3": 101}) == C
    assert choose_winner({B: WalPosition(2, 10), C: WalPosition(2, 10)}, {"orders-3": 99}) == B  # the others have 100
    assert choose_winner({B: WalPosition(2, 10), C: WalPosition(2, 10)}, {}) == B


positions = st.builds(WalPosition, st.integers(1, 3), st.integers(0, 50))


@given(
    st.dictionaries(st.sampled_from([A, B, C]), positions, min_size=1),
    st.dictionaries(st.just("orders-3"), st.integers()),
)
def test_winner_has_the_most_wal_of_all_voters_that_promised(
    wal_ends: dict[Member, WalPosition], priorities: dict[str, int]
) -> None:
    assert wal_ends[choose_winner(wal_ends, priorities)] == max(wal_ends.values())


@given(st.integers(0, 99), st.integers(0, 99), st.integers(0, 99))
def test_next_epoch_exceeds_every_known_epoch(lease: int, promised: int, heard: int) -> None:
    assert next_epoch(replace(LEASED, epoch=lease), promised, heard) > max(lease, promised, heard)


@pytest.mark.parametrize(
    ("facts", "until"),
    [
        ({"evidence": "fenced"}, NOW),
        ({"evidence": "gone"}, NOW),
        ({"evidence": "silent", "clean": True}, NOW),
        ({"evidence": "silent", "strict": False}, NOW),
        ({"evidence": "silent", "renewal_seen": NOW - SECOND}, NOW + SECOND),
        ({"evidence": "silent", "last_grant": NOW - SECOND // 2}, NOW + LEASE - SECOND // 2),
        ({"evidence": "silent"}, NOW),
    ],
)
def test_gate_stays_closed_while_the_old_primary_may_serve_reads(facts: dict[str, object], until: int) -> None:
    arguments = {"clean": False, "strict": True, "renewal_seen": 0, "last_grant": 0, "swapped": NOW, **facts}
    assert gate_opens_at(**arguments) == until  # type: ignore[arg-type]


@given(st.integers(0, 5 * SECOND), st.integers(0, 5 * SECOND))
def test_strict_reads_never_overlap(last_answer_age: int, renewal_age: int) -> None:
    """The primary fences itself T_fence + 0.2 s after it sent its last acknowledged heartbeat or renewal."""
    opens_at = gate_opens_at(
        evidence="silent",
        clean=False,
        strict=True,
        renewal_seen=NOW - renewal_age,
        last_grant=NOW - last_answer_age,
        swapped=NOW,
    )
    fenced_at = max(NOW - last_answer_age, NOW - renewal_age) + T_FENCE + KILL_TIME
    assert opens_at >= fenced_at
