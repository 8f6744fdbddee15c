"""Recover a Lease that was deleted, is unreadable, or was restored from an older copy (L7).

Every member keeps the newest Lease that it has seen on its volume. The Lease is rewritten from these copies only when
no relevant copy can be missing. That is the case if the primary still leads and k of its voters confirm that no other
member was elected, or else if every member answers. The result is what a reclaim would write: the same holder, voters
and timelines, at an epoch above every promise. In any other case recovery is refused with a reason. Pure.

The controller does this rather than the primary, because it sees all copies at once and because agents may not create
Leases (RBAC cannot restrict `create` to one name). Its write is an ordinary compare-and-swap.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from matriarch.decide.cluster.facts import Instance
from matriarch.decide.ha.lease import LeaseState, is_older
from matriarch.decide.ha.lease_changes import reclaimed
from matriarch.decide.ha.member import Member


@dataclass(frozen=True, slots=True)
class RecoveredLease:
    """The Lease state to write, and the instance whose copy it is based on."""

    state: LeaseState
    source: str


@dataclass(frozen=True, slots=True)
class LeaseUnrecoverable:
    """The user-facing reason why the Lease cannot be recovered."""

    why: str


def newest(instances: Iterable[Instance]) -> LeaseState | None:
    """Return the newest copy that any member reports, or None if no member has a copy above epoch 0."""
    copies = (i.agent.lease for i in instances if i.agent is not None)
    # Claimed timelines rank first. A Lease that was continued from an older copy can have a higher epoch, but has seen
    # fewer takeovers.
    return max(
        (t for t in copies if t is not None and t.epoch > 0),
        key=lambda t: (t.claimed, t.epoch, t.revision),
        default=None,
    )


def is_behind(lease: LeaseState | None, instances: Iterable[Instance]) -> bool:
    """Return whether a member has a newer copy than `lease`."""
    known = newest(instances)
    return known is not None and (lease is None or is_older(lease, known))


def recover_lease(lease: LeaseState | None, instances: Sequence[Instance]) -> RecoveredLease | LeaseUnrecoverable:
    """Return the state to write in place of `lease`, or why there is none. `lease` is None if missing or unreadable."""
    known = newest(instances)
    if known is None or known.holder is None:
        silent = [i.name for i in instances if i.agent is None]
        return LeaseUnrecoverable(
            f"no member reports a copy; {_describe_unresponsive(silent)}" if silent else "no member has a copy"
        )
    forked = next((i for i in instances if _has_conflicting_copy(i, known)), None)
    if forked is not None:
        return LeaseUnrecoverable(
            f"{forked.name} has a conflicting copy of the same age, which needs manual intervention"
        )
    primary = next((i for i in instances if _is_acting_primary(i, known)), None)
    cause = _unconfirmed(known, instances)
    if primary is not None and not cause:
        return RecoveredLease(_reclaimed_copy(known, lease, instances), primary.name)
    missing = _missing(known, instances)
    if not missing:
        source = next(i.name for i in instances if i.agent is not None and i.agent.lease == known)
        return RecoveredLease(_reclaimed_copy(known, lease, instances), source)
    if primary is not None:
        return LeaseUnrecoverable(f"{primary.name} is still primary, but {cause}")
    return LeaseUnrecoverable(
        f"there is no primary, and an unreachable member may have a newer copy: {_describe_unresponsive(missing)}"
    )


def _is_acting_primary(instance: Instance, known: LeaseState) -> bool:
    """Return whether the instance runs as the primary that the newest copy names, and has not fenced itself."""
    agent = instance.agent
    if agent is None or agent.role != "primary" or known.holder != Member(instance.name, agent.incarnation):
        return False
    return agent.fenced < known.epoch and agent.lease is not None and not is_older(agent.lease, known)


def _unconfirmed(known: LeaseState, instances: Sequence[Instance]) -> str:
    """Return why another member may have been elected without the primary's knowledge, or an empty string.

    Every set that can elect intersects every set of k voters, so no election succeeded if k voters promised no higher
    epoch. In mode `async` the lease timeout rules out such an election, and mode `alone` has no elections.
    """
    if known.mode != "quorum":
        return ""
    voters = {(v.instance, v.incarnation) for v in known.voters}
    confirm = [
        i.name
        for i in instances
        if i.agent is not None and (i.name, i.agent.incarnation) in voters and i.agent.promised <= known.epoch
    ]
    if len(confirm) >= known.k:
        return ""
    return f"only {len(confirm)} of {known.k} voters confirm that no other member was elected"


def _missing(known: LeaseState, instances: Sequence[Instance]) -> list[str]:
    """Return the instances that may have a newer copy but have not reported one.

    Every instance that has a volume counts, and so does every member that the newest copy names.
    """
    assert known.holder is not None
    named = {m.instance for m in (known.holder, *known.voters)}
    reported = {i.name for i in instances if i.agent is not None and i.agent.lease is not None}
    # An instance that was never cloned has no incarnation and no copy to report.
    new = {i.name for i in instances if i.agent is not None and not i.agent.incarnation}
    return sorted((named | {i.name for i in instances if i.claim is not None}) - reported - (new - named))


def _has_conflicting_copy(instance: Instance, known: LeaseState) -> bool:
    """Return whether the instance has an equally new copy with another holder, voters or k: a second history."""
    copy = instance.agent.lease if instance.agent is not None else None
    if copy is None or is_older(copy, known) or not copy.revision:
        return False
    return (copy.holder, copy.voters, copy.k) != (known.holder, known.voters, known.k)


def _reclaimed_copy(known: LeaseState, found: LeaseState | None, instances: Sequence[Instance]) -> LeaseState:
    """Return the newest copy, reclaimed at an epoch above every reported promise and epoch."""
    seen = [i.agent for i in instances if i.agent is not None]
    above = [a.promised for a in seen] + [a.lease.epoch for a in seen if a.lease is not None]
    if found is not None:
        above.append(found.epoch)
    state = reclaimed(known, above, nonce="")
    counts = known.filling if known.filling is not None and known.filling.done else None
    return replace(
        state,
        # The hold of a finished in-place Restore is kept, because its data is authoritative whether or not the members
        # have seen that. The hold of an unfinished one is dropped. That Restore starts again at the new epoch, in which
        # no primary can have been running alongside it.
        filling=replace(counts, epoch=state.epoch) if counts is not None else None,
        nonce=f"restored-{state.epoch}",
        revision=max(known.revision, found.revision if found is not None else 0) + 1,
        claimed=max(known.claimed, found.claimed if found is not None else 0),
    )


def _describe_unresponsive(names: Sequence[str]) -> str:
    return f"{', '.join(names)} {'does' if len(names) == 1 else 'do'} not answer"
