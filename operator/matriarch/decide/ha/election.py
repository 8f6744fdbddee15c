"""Election rules: when a voter may promise or run as a candidate, who wins, and when the winner may serve reads.

In mode `quorum`, write safety does not depend on clocks. A candidate collects enough promises from voters to stop
streaming from older epochs, and the voter with the most WAL takes the Lease by compare-and-swap. Clocks only bound
stale reads. All timestamps are boot-time nanoseconds of one machine: machines exchange durations, never timestamps.

The rules are specified in `docs/internals/protocol.md`. A label made of S, L or T and a number names the failure
scenario that a rule prevents.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

from matriarch.decide.ha.member import Member
from matriarch.postgres.lsn import SEGMENT_SIZE
from matriarch.postgres.timeline import Switch, WalPosition, follows

if TYPE_CHECKING:
    # The import costs 0.4 MiB, and the heartbeat process needs only the timeouts below.
    from matriarch.decide.ha.lease import LeaseState

SECOND = 1_000_000_000
T_FENCE = 1_600_000_000
"""A primary with neither voter responses nor a Lease renewal for this long is suspended, which may take 0.2 s."""
LEASE = 2_000_000_000
"""How long observers wait after the last sign of life from a silent primary.

This is L in the protocol. With clock drift rho it must satisfy L (1-rho) >= (T_FENCE + kill) (1+rho).
"""
ASYNC_FENCE = 10_000_000_000
"""In mode `async`, a primary that has not renewed the Lease for this long fences itself, even if peers respond."""
ASYNC_LEASE = 15_000_000_000
"""In mode `async`, an election waits until the Lease has not been renewed for this long. Safety relies on clocks."""
MAX_ASYNC_LAG = 16 * 1024 * 1024
"""In mode `async`, a replica is not elected if it lags the last renewal's WAL position by more bytes than this.

A failover also loses whatever was written after that renewal.
"""
DEFAULT_PRIORITY = 100
"""The priority of an instance that `spec.replication.priorities` does not list."""
REPLAYED_ALIKE = SEGMENT_SIZE
"""Replicas whose replay positions differ by at most this many bytes rank equally. The difference replays quickly."""
LONG_REPLAY = 1 << 30
"""A replica with more than this many bytes left to replay does not take the Lease yet.

Its promotion would have to wait for the replay anyway. Meanwhile the old primary or another voter may return, and a
successor that already held the Lease would keep it from leading.
"""
SUSPECT = 1_000_000_000
"""The silence after which a voter suspects the primary: five missed heartbeats of 200 ms."""

Evidence = Literal["fresh", "silent", "gone", "fenced"]


@dataclass(frozen=True, slots=True)
class LeaderLiveness:
    """One voter's own observations of the Lease holder.

    `granted_until` is the end of the latest peer lease that this voter granted to that holder in that epoch. A
    restarted heartbeat process may have forgotten a grant, so the peer lease is assumed to last until at least `started
    + T_FENCE`.
    """

    now: int
    started: int
    granted_until: int | None = None
    fenced: int = 0  # the highest epoch for which the primary reported "fenced"
    since: int = 0  # when this member learned that it is a voter of this primary; no heartbeat was due earlier
    gone: bool = False  # the socket of the primary's PID 1 closed (FIN or RST), and two connects were then refused
    stepped_down: bool = False  # the primary is silent on purpose; unlike "fenced", this proves nothing
    extra_silence: int = 0  # by how much `failover.silenceTimeout` exceeds LEASE

    @property
    def lease_until(self) -> int:
        return max(self.granted_until or 0, self.started + T_FENCE)

    @property
    def last_heartbeat(self) -> int:
        """When the latest answered heartbeat arrived, or when this process began to listen."""
        return self.lease_until - T_FENCE

    @property
    def suspected_at(self) -> int:
        """When silence becomes a reason to start an election.

        Safety does not depend on this time. It includes `since` only so that a new primary is not suspected at once.
        """
        return max(self.last_heartbeat, self.since) + SUSPECT + self.extra_silence

    def evidence(self, lease: LeaseState) -> Evidence:
        if self.fenced >= lease.epoch > 0:
            return "fenced"
        if self.gone:
            return "gone"
        return "silent" if self.now >= self.suspected_at else "fresh"


@dataclass(frozen=True, slots=True)
class Voter:
    """The state on which a voter bases its response: its latest Lease, its promise and its view of the primary.

    `blocker` is the reason why it cannot vote, and is empty if it can.
    """

    me: Member
    lease: LeaseState
    promised: int
    liveness: LeaderLiveness
    blocker: str = ""
    renewal_seen: int = 0  # when this process last saw the Lease's renew time change


@dataclass(frozen=True, slots=True)
class VoteResponse:
    """The response to a vote request.

    `wait` is the number of nanoseconds after which the same request may succeed, or None if waiting does not help.
    """

    yes: bool
    why: str = ""
    wait: int | None = None


def would_promise(voter: Voter, epoch: int) -> VoteResponse:
    """Return whether `voter` may promise `epoch`.

    This is checked for the pre-vote, which has no side effects, and again for the promise itself.
    """
    lease = voter.lease
    liveness = voter.liveness
    if lease.mode == "alone":
        return VoteResponse(yes=False, why=f"there are no elections in mode {lease.mode}")
    if voter.me not in lease.voters:
        return VoteResponse(yes=False, why=f"{voter.me} is not a voter in epoch {lease.epoch}")
    if voter.blocker:
        return VoteResponse(yes=False, why=voter.blocker)
    if epoch <= lease.epoch:
        return VoteResponse(yes=False, why=f"epoch {epoch} is not above {lease.epoch}")
    if epoch < voter.promised:
        return VoteResponse(yes=False, why=f"epoch {voter.promised} is already promised")
    if lease.mode == "async":
        return lease_is_over(voter)
    if liveness.evidence(lease) in ("fenced", "gone"):
        return VoteResponse(yes=True)
    left = liveness.lease_until + liveness.extra_silence - liveness.now
    if left > 0:
        return VoteResponse(yes=False, why="the primary sent a heartbeat recently", wait=left)
    return VoteResponse(yes=True)


def lease_is_over(voter: Voter) -> VoteResponse:
    """Return whether the primary's lease has expired in mode `async`, as far as this voter has observed.

    The lease ends at once when the primary reports "fenced", unless it stopped cleanly. In that case the voter waits
    for the switchover, which loses nothing. Closed sockets are not accepted as evidence in this mode, because forging
    them would produce two primaries.
    """
    lease = voter.lease
    liveness = voter.liveness
    if liveness.evidence(lease) == "fenced" and lease.clean_stop is None:
        return VoteResponse(yes=True)
    left = voter.renewal_seen + ASYNC_LEASE + liveness.extra_silence - liveness.now
    if left > 0:
        return VoteResponse(yes=False, why="the Lease was renewed recently", wait=left)
    return VoteResponse(yes=True)


def shortfall(lease: LeaseState, position: WalPosition) -> str:
    """Return why a member whose WAL ends at `position` must not be elected in mode `async`, or an empty string."""
    wal = lease.wal
    if lease.mode != "async" or wal is None or position.timeline > wal.timeline:
        return ""
    line = lease.lineage
    if (claim := lease.promoting) is not None:
        line = (*line, Switch(claim.timeline, claim.parent, claim.lsn))
    if not follows(position, wal.timeline, line):
        return f"its WAL ends at {position}, which is not in the history of {wal}"
    behind = wal.lsn - position.lsn
    return f"it lacks {behind >> 20} MiB of WAL" if behind > MAX_ASYNC_LAG else ""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A voter that considers starting an election."""

    voter: Voter
    others_answering: int = 0  # the number of other voters that answered the pre-vote


def may_start_election(candidate: Candidate) -> VoteResponse:
    """Return whether the candidate may start an election.

    It must suspect the primary. Where a single vote would win, the Lease must also confirm the failure as a second
    witness (L5).
    """
    lease = candidate.voter.lease
    liveness = candidate.voter.liveness
    if lease.mode == "async":
        return lease_is_over(candidate.voter)
    evidence = liveness.evidence(lease)
    if evidence == "fresh":
        return VoteResponse(
            yes=False, why="the primary is sending heartbeats", wait=liveness.suspected_at - liveness.now
        )
    if lease.election_quorum > 1 or evidence == "fenced":
        return VoteResponse(yes=True)
    if lease.no_voters and candidate.others_answering:
        return VoteResponse(yes=True)
    until = max(liveness.last_heartbeat, candidate.voter.renewal_seen) + LEASE
    if liveness.now < until:
        return VoteResponse(
            yes=False,
            why="a single vote would win the election, and the Lease was renewed recently",
            wait=until - liveness.now,
        )
    return VoteResponse(yes=True)


def may_be_starved(liveness: LeaderLiveness, lease: LeaseState, *, heard: int, stall_timeout: int) -> bool:
    """Return whether a silent primary should get more time, provided that its node still responds.

    `heard` is when its last packet of this epoch arrived. A primary that sends other packets in place of heartbeats is
    not starved: it has stepped down.
    """
    silent_since = max(liveness.last_heartbeat, liveness.since)
    return (
        lease.mode == "quorum"
        and liveness.evidence(lease) == "silent"
        and heard < silent_since + SUSPECT // 3
        and liveness.now < silent_since + stall_timeout
    )


@dataclass(frozen=True, slots=True)
class PreVoteReply:
    """One voter's reply in a failed pre-vote.

    `why` is the reason for a refusal, and None if the voter did not answer. In that case `age` is the number of
    nanoseconds since it was last heard, or None if it never was.
    """

    instance: str
    yes: bool = False
    why: str | None = None
    age: int | None = None


def no_quorum(need: int, replies: Sequence[PreVoteReply]) -> str:
    """Return a message that explains a failed pre-vote.

    It gives the vote count, each refusal, and when each silent voter was last seen.
    """
    yes = sum(r.yes for r in replies)
    answered = sum(r.yes or r.why is not None for r in replies)
    if answered < need:
        parts = [f"no quorum: {answered} of {need} voters answered"]
    else:
        parts = [f"no quorum: {yes} of {need} voters would promise"]
    parts += [f"{r.instance}: {r.why}" for r in replies if not r.yes and r.why is not None]
    parts += [f"{r.instance} {_format_age(r.age)}" for r in replies if not r.yes and r.why is None]
    return "; ".join(parts)


def _format_age(age: int | None) -> str:
    """Format `age` in coarse steps, so that the message does not change with every poll."""
    if age is None:
        return "was never seen by this instance"
    seconds = age // SECOND
    if seconds < 60:
        return f"last seen {seconds - seconds % (1 if seconds < 15 else 5)} s ago"
    return f"last seen {seconds // 60} min ago"


def next_epoch(lease: LeaseState, promised: int, heard: int) -> int:
    """Return an epoch above the Lease's, this member's promise and every promise it has heard of (election step 2)."""
    return max(lease.epoch, promised, heard) + 1


def choose_winner(
    positions: Mapping[Member, WalPosition],
    priorities: Mapping[str, int],
    replayed: Mapping[Member, int] | None = None,
) -> Member:
    """Return the winner among the voters that promised (I4).

    Voters rank by most WAL, then replay progress, then priority, then lowest name.

    `replayed` holds replay LSNs. A member that reports none counts as fully replayed. Replay advances, so concurrent
    candidates may choose different winners. Each choice is safe, because only members with the most WAL are considered.
    """
    if not positions:
        raise ValueError("no voter promised")
    most = max(positions.values())
    left = {m: to_replay(p, (replayed or {}).get(m, 0)) for m, p in positions.items() if p == most}
    near = [m for m in sorted(left) if left[m] - min(left.values()) <= REPLAYED_ALIKE]
    return max(near, key=lambda m: priorities.get(m.instance, DEFAULT_PRIORITY))


def to_replay(position: WalPosition, replayed: int) -> int:
    """Return the bytes of WAL that a member has but has not replayed, or 0 if `replayed` is 0 (unknown)."""
    return max(0, position.lsn - replayed) if replayed else 0


def gate_opens_at(
    *, evidence: Evidence, clean: bool, strict: bool, renewal_seen: int, last_grant: int, swapped: int
) -> int:
    """Return when the winner may open its connection gate: once the old primary can no longer serve reads (L3).

    There is no wait if the old primary reported "fenced" or stopped cleanly, if its PID 1 was seen to be gone, or if
    reads are bounded rather than strict. `last_grant` is the latest sign of life from the old primary at any voter that
    promised. The winner's own compare-and-swap does not count as a renewal.
    """
    if clean or not strict or evidence in ("fenced", "gone"):
        return swapped
    return max(swapped, renewal_seen + LEASE, last_grant + LEASE)
