"""Choose the instance that a physical backup reads, and whether it reads through a connection or mounts the volume.

A replica is preferred, so that clients are not affected. If the Job mounts the volumes of both the instance and the
store, a replica on the store's node comes first, because each volume may be bound to a node. Next comes a replica whose
acknowledgement no commit depends on, and then the one with the least lag. The primary is used if no replica is
suitable. The backup engine checks again, because the instance may have changed by the time it connects.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.decide.jobs import CONNECTION_ADVICE
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Verdict

ReadFrom = Literal["connection", "volume"]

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
    address: str | None = None
    connection_backups: bool = False
    """Whether its image and the backup role's privileges allow reading through a connection."""


@dataclass(frozen=True, slots=True)
class BackupSource:
    instance: SourceCandidate
    read_from: ReadFrom


def choose_source(
    candidates: Iterable[SourceCandidate], requested: ReadFrom | None, *, number: int, primary: bool, attempt: int = 1
) -> BackupSource | Verdict:
    """Return what to read and how, or why nothing can be read now. See `choose` for the other arguments."""
    instances = tuple(candidates)
    read_from = _read_from(instances, requested)
    if read_from == "connection":
        instances = tuple(replace(instance, shared=True, near=True) for instance in instances)
    chosen = choose(instances, number=number, primary=primary, attempt=attempt)
    if isinstance(chosen, Verdict):
        return chosen
    return BackupSource(next(instance for instance in instances if instance.name == chosen), read_from)


def _read_from(instances: tuple[SourceCandidate, ...], requested: ReadFrom | None) -> ReadFrom:
    """Read the volume while an instance lacks the grants, as in a cluster that is too old or replicates one."""
    for instance in instances:
        # A replica that lags may not have replayed the grants yet, but it is not read either.
        is_usable = instance.ready and instance.role in ("primary", "replica") and _is_current(instance)
        if is_usable and not instance.connection_backups:
            return "volume"
    return requested or "connection"


def choose(candidates: Iterable[SourceCandidate], *, number: int, primary: bool, attempt: int = 1) -> str | Verdict:
    """Return the instance to read from, or a verdict that explains why there is none now.

    `attempt` counts from 1. Each later attempt takes the next instance, because the previous one's node had no capacity
    for the Job's Pod or lost it. The primary comes last, or second if it is the only instance on the store's node.

    `number` is how many replicas must acknowledge each commit. If no more voters than that are ready, a slow one slows
    every commit. `primary` means that the Backup requests the primary.
    """
    instances = tuple(candidates)
    primaries = [instance for instance in instances if instance.role == "primary" and _is_readable(instance)]
    replicas = [] if primary else _ranked_replicas(instances, number)

    order = replicas + primaries
    if replicas and not replicas[0].near and any(instance.near for instance in primaries):
        # One attempt shows whether the volumes can move or are bound to nodes. If they are bound, only the primary
        # shares a node with the store.
        order = [replicas[0], *primaries, *replicas[1:]]
    if not order:
        return _explain_no_source(instances, primary=primary)
    return order[(attempt - 1) % len(order)].name


def _is_readable(instance: SourceCandidate) -> bool:
    return instance.ready and instance.claim and instance.shared


def _is_current(replica: SourceCandidate) -> bool:
    return not replica.delayed and (replica.lag_seconds or 0.0) <= MAX_LAG


def _ranked_replicas(instances: tuple[SourceCandidate, ...], required_voters: int) -> list[SourceCandidate]:
    """Return the suitable replicas, best first."""
    replicas = [instance for instance in instances if instance.role == "replica"]
    ready_voters = sum(replica.ready and replica.voter for replica in replicas)

    def rank(replica: SourceCandidate) -> tuple[bool, bool, float, str]:
        would_slow_commits = replica.voter and ready_voters <= required_voters
        lag = math.inf if replica.lag_bytes is None else replica.lag_bytes
        return not replica.near, would_slow_commits, lag, replica.name

    return sorted((replica for replica in replicas if _is_readable(replica) and _is_current(replica)), key=rank)


def _explain_no_source(instances: tuple[SourceCandidate, ...], *, primary: bool) -> Verdict:
    ready = [instance for instance in instances if instance.ready and instance.claim]
    if primary:
        ready = [instance for instance in ready if instance.role == "primary"]
    if ready and not any(instance.shared for instance in ready):
        return Verdict.stalled(
            "VolumeNotShared",
            f"The volume of {ready[0].name} can be mounted by only one Pod (ReadWriteOncePod), but this "
            f"backup would read it from a second Pod. {CONNECTION_ADVICE}",
        )
    cause = "the primary is not ready" if primary else "neither an up-to-date replica nor the primary is ready"
    return Verdict.working(
        OperationState.NO_MEMBER,
        f"A physical backup reads the files of an instance, but {cause}.",
    )
