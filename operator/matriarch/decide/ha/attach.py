"""Decide whether a standby can stream from the primary as it is, must be rewound first, or has to wait.

A timeline's history records where it forked from its parent. A standby that is on an ancestor timeline and not past the
fork can follow directly. A standby whose WAL extends past the fork holds records that were never acknowledged, and has
to be rewound.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Literal

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.decide.replica_cluster.source import check_lost_writes
from matriarch.postgres.timeline import WalPosition, follows


@dataclass(frozen=True, slots=True)
class AttachFacts:
    """What a standby knows when it decides whether to follow the Lease holder.

    `confirmed` lists the voters of S that the primary saw flush past its promotion record. It is None while the primary
    does not answer.
    """

    me: Member
    position: WalPosition
    lease: LeaseState
    promised: int
    confirmed: tuple[Member, ...] | None = None
    streaming: tuple[Member, ...] = ()  # voters that currently stream from the live primary
    waited: bool = False  # this standby has waited so long that the unavailable voters are not expected to help
    rewind_failed: bool = False


def with_primary_response(
    facts: AttachFacts, *, confirmed: tuple[Member, ...] | None, streaming: tuple[Member, ...] = ()
) -> AttachFacts:
    """Return the facts updated with the primary's response."""
    return replace(facts, confirmed=confirmed, streaming=streaming)


@dataclass(frozen=True, slots=True)
class AttachDecision:
    kind: Literal["attach", "wait", "rewind", "clone"]
    why: str = ""


def verdict(facts: AttachFacts) -> AttachDecision:
    """Return the standby's next action towards the Lease holder (step 9, S3, I3 in `docs/internals/protocol.md`)."""
    lease = facts.lease
    if facts.promised > lease.epoch and lease.mode != "follow":  # in mode `follow`, any promise predates the mode
        return AttachDecision("wait", f"epoch {facts.promised} is promised, but the Lease is at {lease.epoch}")
    if facts.rewind_failed:
        return AttachDecision("clone", "a rewind failed, or required WAL is gone")
    match _relation(facts.position, lease):
        case "ancestor":
            return AttachDecision("attach")
        case "unknown":
            return AttachDecision("wait", "the primary's promotion is not recorded yet")
        case "diverged" if lease.mode == "follow":
            # The designated primary has already moved past the fork under the rules of
            # `decide/replica_cluster/source.py`, and a replica cluster takes no writes.
            if lost := check_lost_writes(facts.position, lease.site, lease.timeline, lease.lineage):
                return AttachDecision("wait", lost)
            return AttachDecision("rewind", "the local WAL has diverged from the source's timeline")
        case "diverged":
            pass
    if facts.confirmed is None:
        return AttachDecision(
            "wait", "the primary does not answer, and a rewind needs the primary or a standby that it confirmed"
        )
    others = [v for v in lease.voters if v != facts.me]
    enough = sum(v in facts.confirmed for v in others) >= lease.k
    if facts.me not in lease.voters or len(others) < lease.k or enough:
        return AttachDecision("rewind", "the local WAL extends past the timeline fork")
    if facts.waited and sum(v in facts.streaming for v in others) < lease.k:
        # Fewer than k other voters are alive, so rewind from the live primary without their confirmation. Otherwise two
        # diverged standbys would wait for each other forever.
        return AttachDecision("rewind", "the other voters are unavailable")
    return AttachDecision(
        "wait", "too few other voters have the new timeline, so this instance's WAL may still be needed"
    )


def _relation(position: WalPosition, lease: LeaseState) -> Literal["ancestor", "unknown", "diverged"]:
    promoting = lease.promoting
    if lease.mode == "follow" and position.timeline > lease.timeline:
        return "unknown"  # a new timeline arrives by streaming before the designated primary records it
    if promoting is not None:
        if position.timeline == promoting.parent:
            # The fork will be at or after promoting.lsn. A later position can only be judged by the recorded history.
            return "ancestor" if position.lsn <= promoting.lsn else "unknown"
        if promoting.parent != lease.timeline or position.timeline > lease.timeline:
            return "unknown"
    return "ancestor" if follows(position, lease.timeline, lease.lineage) else "diverged"
