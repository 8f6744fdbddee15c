"""The candidate's side of an election, from suspecting the primary to the compare-and-swap of the Lease.

An election can be aborted at any point and restarted by any voter. Promises are idempotent and not tied to a candidate,
and only the swap decides the outcome. See `docs/internals/protocol.md`, steps 1 to 6.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from matriarch.agent.clock import boottime
from matriarch.agent.election import voting
from matriarch.agent.election.ballots import (
    Ballot,
    choose_winner,
    eligible_ballots,
    explain_no_quorum,
    parse_ballot,
    voter_to_wait_for,
)
from matriarch.agent.election.leases import LeaseChanged, new_nonce
from matriarch.agent.instance import Instance
from matriarch.agent.ticks import TICK_INTERVAL
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.election import (
    LONG_REPLAY,
    SUSPECT,
    Candidate,
    VoteResponse,
    gate_opens_at,
    lease_is_over,
    may_start_election,
    next_epoch,
    shortfall,
    to_replay,
)
from matriarch.decide.ha.failover_cause import election_cause
from matriarch.decide.ha.lease import LeaseState, without_renewal_fields
from matriarch.decide.ha.lease_codec import LeaseRead
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)

PREVOTE_WAIT, SLOW_PREVOTE_WAIT = 0.4, 3.0
"""Seconds to wait for a pre-vote. The longer time applies to a voter whose heartbeat process responds."""
PROMISE_WAIT = 4.0
SWITCHOVER_TARGET_WAIT = 1_500_000_000
"""Nanoseconds that voters wait before an election, so that a switchover target can take over or the primary reclaim."""
PROPAGATION_DELAY = 0.05
"""Seconds within which the other voters also learn that the primary is fenced or gone."""
BACK_OFF = 0.15  # seconds; base delay between election attempts


@dataclass(frozen=True, slots=True)
class ElectionResult:
    """The result of winning the Lease: what the connection gate needs to know about the previous primary."""

    epoch: int
    gate_not_before: int
    departed_primary: Member | None = None  # the previous primary, if it is known to be terminating or lost


class ElectionDeferred(MatriarchError):  # noqa: N818 - named for the outcome
    """This election attempt has ended. `wait` is the minimum delay in seconds before the next one."""

    def __init__(self, message: str, wait: float) -> None:
        super().__init__(message)
        self.wait = wait


def should_start_election(instance: Instance, others_answering: int = 0) -> VoteResponse:
    """Return whether this member should start an election now. This runs on every heartbeat and must stay cheap."""
    voter = instance.voter()
    if voter is None or voter.me not in voter.lease.voters or voter.lease.mode == "alone":
        return VoteResponse(yes=False, why="not a voter")
    if voter.blocker:
        return VoteResponse(yes=False, why=voter.blocker)
    left = instance.election.candidate_grace_until - boottime()
    if left > 0 and instance.election.promised > voter.lease.epoch:
        return VoteResponse(
            yes=False, why=f"epoch {instance.election.promised} was promised to another candidate", wait=left
        )
    left = instance.leases.renewal_seen + SWITCHOVER_TARGET_WAIT + instance.api_latency.allowance - boottime()
    if voter.lease.switchover_target is not None and left > 0:
        return VoteResponse(
            yes=False, why=f"{voter.lease.switchover_target.instance} is the switchover target", wait=left
        )
    return may_start_election(Candidate(voter, others_answering))


def next_check_delay(response: VoteResponse, *, leads: bool) -> float:
    """Return the maximum delay in seconds until the next election check.

    Every heartbeat view triggers a check, so this delay matters only if the heartbeat process hangs or an obstacle
    expires with time. The primary has nothing to check.
    """
    return 5 * TICK_INTERVAL if leads else min(max((response.wait or 0) / 1e9, TICK_INTERVAL), 5 * TICK_INTERVAL)


def refusal(instance: Instance, response: VoteResponse) -> str:
    """Return why this member starts no election although the primary is not heard. Empty if no election is needed."""
    lease = instance.lease
    if response.yes or lease is None or lease.holder is None or instance.is_holder or lease.mode in ("alone", "follow"):
        return ""
    return "" if instance.leader_liveness().evidence(lease) == "fresh" else response.why


async def run_election(instance: Instance) -> ElectionResult | None:
    """Make one election attempt. Return None if the promises were handed over to a better voter.

    Raises:
        ElectionDeferred: there is no quorum, or another attempt overtook this one.
        Unavailable: the API server or PostgreSQL does not respond.
    """
    known = _lease_for_early_prevote(instance)
    early = None
    reading = asyncio.create_task(_read(instance))
    try:
        if known is not None:
            # Pre-votes have no side effects, so send them during the read. Clients are waiting.
            early = await _collect_prevotes(instance, known.state)
            if without_renewal_fields((await reading).state) != without_renewal_fields(known.state):
                raise ElectionDeferred("the Lease changed during the pre-vote", 0.02)
        base = await reading
    finally:
        reading.cancel()
        await asyncio.wait({reading})
        reading.cancelled() or reading.exception()
    lease = base.state
    if early is None or sum(b.yes for b in early[1]) < lease.election_quorum:
        # Ask again: voters that refused may have noticed the failure later.
        early = await _collect_prevotes(instance, lease)
    epoch, ballots = early
    newest = max(instance.epoch_heard, *(b.epoch for b in ballots))
    if newest > lease.epoch:
        raise ElectionDeferred(
            f"a peer reports epoch {newest}, but the Lease is at epoch {lease.epoch}: the Lease was restored "
            "to an older state",
            0.5,
        )
    yes = [b for b in ballots if b.yes]
    yes, ineligible = eligible_ballots(lease, yes)
    if len(yes) < lease.election_quorum:
        waits = [b.wait for b in ballots if b.wait is not None]
        message = explain_no_quorum(instance, lease, ballots, ineligible)
        wait = min(waits, default=int(BACK_OFF * 1e9)) / 1e9
        raise ElectionDeferred(
            message, min(wait, PROPAGATION_DELAY) if waits and _primary_is_down(instance, lease) else wait
        )
    again = should_start_election(instance, others_answering=len(ballots) - 1)
    if not again.yes:
        raise ElectionDeferred(again.why, (again.wait or 100_000_000) / 1e9)
    assert instance.me is not None
    if (more := voter_to_wait_for(lease, yes, ballots)) is not None:
        raise ElectionDeferred(
            f"{more.member.instance} has more WAL and may be elected shortly", (more.wait or 0) / 1e9
        )
    held = {b.member: b.position for b in yes}
    replayed = {b.member: b.replayed for b in yes}
    best_candidate = choose_winner(instance, held, replayed)
    if (
        best_candidate != instance.me
        and not _favourite_is_idle(instance, lease, best_candidate, held)
        and await _request_candidacy(instance, best_candidate)
    ):
        instance.election.requested_candidate = (lease.epoch, best_candidate)
        raise ElectionDeferred(f"{best_candidate.instance} was asked to run for election", 0.25 + random.random() * 0.1)  # noqa: S311 - jitter
    if reason := await _promotion_blocker(instance):
        raise ElectionDeferred(reason, 1.0)
    return await _elect(instance, base, epoch, replayed)


async def _promotion_blocker(instance: Instance) -> str:
    """Return why this member must not be promoted yet, even if it is the best candidate, or an empty string.

    The check uses the status that was polled for the pre-vote.
    """
    if instance.standby.frozen_since:
        return f"PostgreSQL on {instance.env.instance} does not accept connections and cannot be promoted"
    status = instance.postgres.status
    left = to_replay(status.position, status.replayed_lsn) if status is not None else 0
    if left <= LONG_REPLAY:
        return ""
    with contextlib.suppress(Unavailable):  # a query may block replay; a promise would end the sessions too (L10)
        await instance.server.following.end_client_sessions()
    return f"{instance.env.instance} has {left >> 20} MiB of WAL to replay before it can be promoted"


async def _elect(
    instance: Instance, base: LeaseRead, epoch: int, replayed: Mapping[Member, int]
) -> ElectionResult | None:
    """Collect promises, choose the winner, and then swap the Lease or hand over to the winner.

    `replayed` maps the voters to ask to the replay LSN that each reported in the pre-vote.
    """
    lease = base.state
    assert instance.me is not None
    others = [m for m in replayed if m != instance.me]
    # This member promises last, so that an aborted election never takes a healthy standby from a live primary (L2). No
    # standby streams from a primary that is fenced or gone, so in that case all voters promise at once.
    early = asyncio.create_task(_own_promise(instance, epoch)) if _primary_is_down(instance, lease) else None
    try:
        answers = await asyncio.gather(*(_promise_of(instance, m, epoch) for m in others))
        promised = [b for b in answers if b is not None]
        if instance.lease is None or instance.lease.epoch != lease.epoch or instance.election.promised > epoch:
            raise ElectionDeferred("another candidate was elected first", _jitter())
        if len(promised) + 1 < lease.election_quorum:
            raise ElectionDeferred(
                f"only {len(promised)} of {len(others)} other voters promised epoch {epoch}", _jitter()
            )
        own = await (early or _own_promise(instance, epoch))
    finally:
        if early is not None:
            # Let a promise that has started finish, because the next step needs the same lock.
            await asyncio.wait({early})
            early.cancelled() or early.exception()
    ballots, ineligible = eligible_ballots(lease, [*promised, own])
    if len(ballots) < lease.election_quorum:
        raise ElectionDeferred("; ".join(f"{m.instance}: {reason}" for m, reason in ineligible.items()), _jitter())
    positions = {b.member: b.position for b in ballots}
    winner = choose_winner(instance, positions, replayed)
    heartbeats = [b.last_heartbeat for b in ballots if b.last_heartbeat is not None]
    if winner != instance.me and not _favourite_is_idle(instance, lease, winner, positions):
        await _hand_over(instance, winner, base, epoch, ballots)
        return None
    return await acquire_lease(
        instance,
        base,
        epoch,
        position=positions[winner],
        others=len(promised),
        last_heartbeat=max(heartbeats, default=0),
    )


def _favourite_is_idle(
    instance: Instance, lease: LeaseState, best_candidate: Member, positions: Mapping[Member, WalPosition]
) -> bool:
    """Return whether the favourite was asked to run and has not, and this member has exactly the same WAL.

    The favourite may be unable to reach the API server. If it has requested a promise, it has read the Lease, and it is
    given time to finish. If it takes over late, one of the two swaps fails.
    """
    is_campaigning = boottime() < instance.election.candidate_grace_until + int(PROMISE_WAIT * 1e9)
    same = positions[best_candidate] == positions.get(instance.me) if instance.me is not None else False
    return same and not is_campaigning and instance.election.requested_candidate == (lease.epoch, best_candidate)


async def _own_promise(instance: Instance, epoch: int) -> Ballot:
    assert instance.me is not None
    try:
        return parse_ballot(await voting.promise(instance, epoch, to_another=False), instance.me)
    except Refused as e:
        raise ElectionDeferred(str(e), _jitter()) from None


async def acquire_lease(
    instance: Instance, base: LeaseRead, epoch: int, *, position: WalPosition, others: int, last_heartbeat: int
) -> ElectionResult:
    """Take the Lease by compare-and-swap.

    `others` is the number of other voters that promised. `last_heartbeat` is when any voter that promised last heard
    the old primary, in local boot time.
    """
    lease = base.state
    me = instance.me
    config = instance.config
    assert me is not None
    too_few_voters = config is not None and not config.required and others < lease.k
    take_over = lease_changes.taken_over if others or not too_few_voters else lease_changes.taken_over_alone
    liveness = instance.leader_liveness()
    evidence = liveness.evidence(lease)
    async with instance.control:
        if instance.election.promised != epoch:
            raise ElectionDeferred(f"epoch {instance.election.promised} was promised during this election", _jitter())
        try:
            wanted = replace(take_over(lease, me, epoch, position, new_nonce()), cause=election_cause(lease, liveness))
            await instance.leases.swap(base, wanted, through_renewals=lease.mode != "async")
        except LeaseChanged as e:
            raise ElectionDeferred(str(e), _jitter()) from None
    log.info("acquired the Lease at epoch %d (%s)", epoch, evidence)
    # In mode `async` the old primary's deadline passed before the swap, for both writes and reads.
    strict = lease.mode == "quorum" and (config is None or config.strict_reads)
    return ElectionResult(
        epoch,
        gate_opens_at(
            evidence=evidence,
            clean=False,
            strict=strict,
            renewal_seen=instance.leases.renewal_before,
            last_grant=last_heartbeat,
            swapped=boottime(),
        ),
        departed_primary=lease.holder if too_few_voters else None,
    )


async def _collect_prevotes(instance: Instance, lease: LeaseState) -> tuple[int, list[Ballot]]:
    """Choose the epoch to run for, and collect the pre-votes for it."""
    response = should_start_election(instance, others_answering=len(lease.voters) - 1)
    if not response.yes:
        raise ElectionDeferred(f"the conditions for an election no longer hold: {response.why}", 0.1)
    epoch = next_epoch(lease, instance.election.promised, instance.promise_heard)
    ballots = await _prevotes(instance, lease, epoch)
    higher = max((b.promised for b in ballots), default=0)
    if higher >= epoch:
        epoch = higher + 1
        ballots = await _prevotes(instance, lease, epoch)
    return epoch, ballots


def _lease_for_early_prevote(instance: Instance) -> LeaseRead | None:
    """Return the watched Lease if it suffices for an early pre-vote, that is, if the primary is fenced or gone."""
    known = instance.leases.known if instance.leases.fresh else None
    if known is None or known.state.mode != "quorum":
        return None  # in mode `async` an unseen renewal may report a later end of the primary's WAL
    return known if _primary_is_down(instance, known.state) else None


def _primary_is_down(instance: Instance, lease: LeaseState) -> bool:
    """Return whether the primary has reported "fenced" or is gone, so that it can acknowledge no more commits."""
    return instance.leader_liveness().evidence(lease) in ("fenced", "gone")


async def _read(instance: Instance) -> LeaseRead:
    """Read the Lease consistently (step 2). No election is possible without the API server."""
    try:
        return await instance.leases.read(wait=1.0)
    except LeaseChanged as e:
        raise ElectionDeferred(str(e), 1.0) from None


async def _prevotes(instance: Instance, lease: LeaseState, epoch: int) -> list[Ballot]:
    assert instance.me is not None
    others = [m for m in lease.voters if m != instance.me]
    own, *answers = await asyncio.gather(
        voting.prevote(instance, epoch), *(_prevote_of(instance, m, epoch) for m in others)
    )
    return [parse_ballot(own, instance.me), *(b for b in answers if b is not None)]


async def _prevote_of(instance: Instance, member: Member, epoch: int) -> Ballot | None:
    peer = instance.peer(member.instance)
    wait = SLOW_PREVOTE_WAIT if peer is not None and boottime() - (peer.heard or 0) < SUSPECT else PREVOTE_WAIT
    try:
        doc = await instance.peers.post(member.instance, "/v1/prevote", {"epoch": epoch}, timeout=wait)
    except (Unavailable, Refused):
        return None
    return parse_ballot(doc, member)


async def _promise_of(instance: Instance, member: Member, epoch: int) -> Ballot | None:
    try:
        doc = await instance.peers.post(member.instance, "/v1/promise", {"epoch": epoch}, timeout=PROMISE_WAIT)
    except (Unavailable, Refused) as e:
        log.info("%s did not promise epoch %d: %s", member.instance, epoch, e)
        return None
    ballot = parse_ballot(doc, member)
    return ballot if ballot.promised == epoch else None


async def _hand_over(
    instance: Instance, winner: Member, base: LeaseRead, epoch: int, ballots: Iterable[Ballot]
) -> None:
    """Pass the collected promises to the voter with the most WAL, which completes the election."""
    now = boottime()
    body = {
        "epoch": epoch,
        "state": lease_codec.encode(base.state),
        "others": sum(1 for b in ballots) - 1,
        "sign_ages": [now - b.last_heartbeat for b in ballots if b.last_heartbeat is not None],
    }
    try:
        await instance.peers.post(winner.instance, "/v1/lead", body, timeout=1.0)
    except (Unavailable, Refused) as e:
        raise ElectionDeferred(f"{winner.instance} has the most WAL but did not take over: {e}", _jitter()) from None


async def complete_handed_over_election(instance: Instance, body: dict[str, Any]) -> ElectionResult:
    """Complete an election that a peer handed over. Read the Lease again and apply the checks of a local election.

    Raises Refused if the promises handed over do not match the state seen here.
    """
    epoch = int(body["epoch"])
    base = await _read(instance)
    if not _is_same(base.state, str(body["state"])) or instance.election.promised != epoch:
        raise Refused("the Lease or the promised epoch has changed", reason="Overtaken")
    if instance.me not in base.state.voters or int(body["others"]) + 1 < base.state.election_quorum:
        raise Refused("the promises do not form a quorum", reason="NoQuorum")
    now = boottime()
    heartbeats = [now - int(a) for a in body["sign_ages"]]
    position = await instance.position()
    voter = instance.voter()
    if base.state.mode == "async" and (voter is None or not lease_is_over(voter).yes):
        raise Refused("this instance saw a recent renewal of the Lease", reason="NotNow")
    if cause := shortfall(base.state, position):
        raise Refused(cause, reason="Behind")
    if cause := await _promotion_blocker(instance):
        raise Refused(cause, reason="Behind")
    return await acquire_lease(
        instance, base, epoch, position=position, others=int(body["others"]), last_heartbeat=max(heartbeats, default=0)
    )


def _is_same(state: LeaseState, encoded: str) -> bool:
    """Return whether the Lease is the one on which the hand-over was based.

    The revision is ignored, because an agent of another version may not know it.
    """
    known = without_renewal_fields(replace(lease_codec.decode(encoded), revision=0))
    return known == without_renewal_fields(replace(state, revision=0))


async def _request_candidacy(instance: Instance, best_candidate: Member) -> bool:
    """Ask a better voter to run for election, and return whether it accepted the request."""
    try:
        await instance.peers.post(
            best_candidate.instance,
            "/v1/elect",
            {"reason": f"{instance.env.instance} cannot reach the primary"},
            timeout=0.3,
        )
    except (Unavailable, Refused):
        return False
    return True


def _jitter() -> float:
    return BACK_OFF * (0.5 + random.random())  # noqa: S311 - jitter, not used for security
