"""Choose the instance from whose volume a physical backup reads its files.

A replica is preferred, so that clients are not affected. If the store is also a volume, a replica on the store's node
comes first, because one Pod mounts both volumes and each may be bound to a node. Next comes a replica whose
acknowledgement no commit depends on, and then the one with the least lag. The primary is used if no replica is
suitable. The backup engine checks again, because the instance may have changed by the time it connects.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Verdict

MAX_LAG = 60.0
"""The maximum replica lag in seconds, as for logical backups. A replica further behind would give a stale backup."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceCandidate:
    """One instance, as the cluster's status describes it."""

    name: str
    role: str
    ready: bool
    delayed: bool = False
    """Whether it is a delayed replica."""
    voter: bool = False
    lag_bytes: int | None = None
    lag_seconds: float | None = None
    claim: bool = True
    """Whether its PVC exists and is not being deleted."""
    shared: bool = True
    """Whether a second Pod on its node may mount the volume."""
    near: bool = True
    """Whether the store's volume is on its node, or the store has no volume."""


def choose(candidates: Iterable[SourceCandidate], *, number: int, primary: bool, attempt: int = 1) -> str | Verdict:
    """Return the instance to read from, or a verdict that explains why there is none now.

    `attempt` counts from 1. Each later attempt takes the next instance, because the previous one's node had no capacity
    for the Job's Pod or lost it. The primary comes last, or second if it is the only instance on the store's node.

    `number` is how many replicas must acknowledge each commit. If no more voters than that are ready, a slow one slows
    every commit. `primary` means that the Backup requests the primary.
    """
    there = tuple(candidates)
    fit = [c for c in there if c.ready and c.claim and c.shared]
    spare = sum(1 for c in there if c.ready and c.voter and c.role == "replica") > number
    replicas = sorted(
        (not c.near, c.voter and not spare, c.lag_bytes if c.lag_bytes is not None else 1 << 62, c.name)
        for c in fit
        if c.role == "replica" and not c.delayed and (c.lag_seconds or 0.0) <= MAX_LAG
    )
    leaders = [c.name for c in fit if c.role == "primary"]
    order = leaders if primary else [name for *_, name in replicas] + leaders
    if not primary and len(replicas) > 1 and replicas[0][0] and any(c.near for c in fit if c.role == "primary"):
        # One attempt shows whether the volumes can move or are bound to nodes. If they are bound, only the primary
        # shares a node with the store.
        order = [order[0], *leaders, *order[1 : -len(leaders)]]
    if order:
        return order[(attempt - 1) % len(order)]
    return _why(there, primary=primary)


def _why(there: tuple[SourceCandidate, ...], *, primary: bool) -> Verdict:
    wanted = [c for c in there if c.ready and c.claim and (c.role == "primary" or not primary)]
    if wanted and not any(c.shared for c in wanted):
        return Verdict.stalled(
            "VolumeNotShared",
            f"The volume of {wanted[0].name} can be mounted by only one Pod (ReadWriteOncePod), but a "
            "physical backup reads it from a second Pod: take a logical backup, or give the instances "
            "ReadWriteOnce volumes.",
        )
    what = "the primary is" if primary else "neither an up-to-date replica nor the primary is"
    verb = "not ready" if primary else "ready"
    return Verdict.working(
        OperationState.NO_MEMBER,
        f"A physical backup reads the files of an instance, but {what} {verb}.",
    )
