"""Voters' responses to a pre-vote or a promise request, and how a candidate evaluates them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from matriarch.agent.clock import boottime
from matriarch.agent.instance import Instance
from matriarch.decide.ha.election import SECOND, Evidence, PreVoteReply, no_quorum, shortfall
from matriarch.decide.ha.election import choose_winner as best
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.stale_volume import stale_vote_reason
from matriarch.postgres.timeline import WalPosition


@dataclass(frozen=True, slots=True)
class Ballot:
    """One voter's response. Durations are relative to when the response arrived on this machine."""

    member: Member
    yes: bool
    why: str
    wait: int | None
    promised: int
    evidence: Evidence
    position: WalPosition
    replayed: int  # LSN, or 0 if not reported
    epoch: int  # epoch of the Lease that the voter knows
    # Its last heartbeat from the primary, in local boot time; never earlier than the real one.
    last_heartbeat: int | None


def parse_ballot(doc: dict[str, Any], member: Member) -> Ballot:
    """Parse the response of `member` to a pre-vote or a promise request."""
    age = doc.get("sign_age")
    reported = doc.get("member")
    responder = Member(*reported) if reported else member
    yes = bool(doc.get("yes")) and responder == member  # another incarnation is a different voter
    return Ballot(
        member=member,
        yes=yes,
        why=str(doc.get("why") or ("" if responder == member else f"{member.instance} has a new incarnation")),
        wait=doc.get("wait"),
        promised=int(doc.get("promised") or 0) if responder == member else 0,
        evidence=doc.get("evidence") or "fresh",
        position=WalPosition(int(doc.get("timeline") or 0), int(doc.get("lsn") or 0)),
        replayed=int(doc.get("replayed") or 0),
        epoch=int(doc.get("epoch") or 0),
        last_heartbeat=None if age is None or age < 0 else boottime() - int(age),
    )


def choose_winner(
    instance: Instance, positions: Mapping[Member, WalPosition], replayed: Mapping[Member, int] | None = None
) -> Member:
    """Return the best member by WAL position, then replay progress, then priority (I4)."""
    return best(positions, dict(instance.config.priorities) if instance.config else {}, replayed)


def eligible_ballots(lease: LeaseState, ballots: Sequence[Ballot]) -> tuple[list[Ballot], dict[Member, str]]:
    """Return the eligible ballots, and why the others are not: a rolled-back volume, or lag in mode `async`."""
    objections = {
        b.member: shortfall(lease, b.position) or stale_vote_reason(lease, b.member, b.position) for b in ballots
    }
    return [b for b in ballots if not objections[b.member]], {m: cause for m, cause in objections.items() if cause}


def explain_no_quorum(
    instance: Instance, lease: LeaseState, ballots: Sequence[Ballot], ineligible: dict[Member, str]
) -> str:
    """Explain why there is no quorum, with each voter's response and when the silent voters were last heard from."""
    by_member = {b.member: b for b in ballots}
    now = boottime()
    replies = []
    for m in lease.voters:
        if (ballot := by_member.get(m)) is not None:
            reason = ineligible.get(m) or ballot.why
            replies.append(PreVoteReply(m.instance, yes=ballot.yes and m not in ineligible, why=reason))
        else:
            peer = instance.peer(m.instance)
            last_contact = peer.heard if peer is not None else None
            replies.append(PreVoteReply(m.instance, age=None if last_contact is None else now - last_contact))
    return no_quorum(lease.election_quorum, replies)


def voter_to_wait_for(lease: LeaseState, yes: Sequence[Ballot], ballots: Sequence[Ballot]) -> Ballot | None:
    """In mode `async`, return a voter that is worth waiting for, if any.

    Such a voter saw the last renewal slightly later, so it cannot vote yet, and it has WAL that this election would
    lose.
    """
    if lease.mode != "async":
        return None
    most = max(b.position for b in yes)
    later = (b for b in ballots if not b.yes and b.wait is not None and b.wait <= SECOND and b.position > most)
    return next(later, None)
