"""A voter with less WAL than the Lease records for it does not count in an election."""

from __future__ import annotations

from dataclasses import replace

import pytest

from matriarch.agent.clock import SECOND
from matriarch.agent.election.candidate import ElectionDeferred, run_election
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import Promotion
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.stale_volume import stale_vote_reason
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.herd import QUORUM, WAL, A, B, C, VoterGroup

BEHIND = WalPosition(1, WAL - 800)
END = WalPosition(1, WAL)
RECORDED = replace(QUORUM, wal=WalPosition(1, WAL + 800), voter_wal=((B, BEHIND), (C, END)))


async def test_a_rolled_back_voter_completes_no_quorum(monkeypatch):
    herd = VoterGroup(monkeypatch, QUORUM, b=BEHIND.lsn, c=BEHIND.lsn)
    herd.api.write(RECORDED, "t1")  # Neither member has seen this renewal.
    herd.now += 10 * SECOND
    for member in (herd.b, herd.c):
        with pytest.raises(ElectionDeferred, match="orders-3: its WAL had reached"):
            await run_election(member)
    assert (herd.api.state.holder, herd.b.election.promised, herd.c.election.promised) == (A, 0, 0)


async def test_the_promise_is_checked_if_the_pre_vote_had_no_position(monkeypatch):
    herd = VoterGroup(monkeypatch, RECORDED, b=BEHIND.lsn, c=BEHIND.lsn)
    herd.now += 10 * SECOND

    async def no_status(**_):
        return None

    monkeypatch.setattr(herd.c.server.queries, "status", no_status)
    with pytest.raises(ElectionDeferred, match="orders-3: its WAL had reached"):
        await run_election(herd.b)
    assert (herd.api.state.holder, herd.c.election.promised) == (A, 6)


async def test_lagging_voters_count_and_positions_survive_the_failover(monkeypatch):
    herd = VoterGroup(monkeypatch, RECORDED, b=BEHIND.lsn, c=END.lsn)
    herd.now += 10 * SECOND
    assert await run_election(herd.c) is not None
    assert herd.api.state.voter_wal == ((A, END), (B, BEHIND))


async def test_the_other_voters_elect_if_they_are_a_quorum(monkeypatch):
    herd = VoterGroup(monkeypatch, replace(RECORDED, k=2), b=END.lsn, c=BEHIND.lsn)
    herd.now += 10 * SECOND
    assert await run_election(herd.b) is not None


@pytest.mark.parametrize(
    ("lease", "voter", "position"),
    [
        pytest.param(RECORDED, C, WalPosition(2, 100), id="rewound"),
        pytest.param(RECORDED, Member(C.instance, "new"), BEHIND, id="re-cloned, restored or upgraded"),
        pytest.param(QUORUM, C, BEHIND, id="primary of an older release"),
        pytest.param(replace(RECORDED, mode="async"), C, BEHIND, id="async"),
    ],
)
def test_votes_that_count_despite_a_lower_lsn(lease, voter, position):
    assert stale_vote_reason(lease, voter, position) == ""


def test_renewals_only_raise_the_positions_of_voters():
    renewed = lease_changes.renewed_with(RECORDED, no_voters=False, voter_wal=[(A, END), (B, END), (C, BEHIND)])
    assert renewed.voter_wal == ((B, END), (C, END))
    assert lease_changes.revised(RECORDED, renewed).revision == RECORDED.revision
    assert lease_codec.decode(lease_codec.encode(renewed)) == renewed
    assert "voterWal" not in lease_codec.encode(QUORUM)


def test_a_winner_that_was_never_promoted_may_have_less_wal_than_its_voters():
    interrupted = replace(RECORDED, promoting=Promotion(2, 1, BEHIND.lsn), claimed=2)
    assert lease_changes.taken_over(interrupted, C, 6, END, "n").voter_wal == ((B, BEHIND),)


def test_a_forced_takeover_clears_the_positions():
    assert lease_changes.force_takeover(RECORDED, C, 6, BEHIND, "n").voter_wal == ()
