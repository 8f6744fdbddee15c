"""Choose the standbys that logical replication consumers wait for, so that no failover undoes what they received.

PostgreSQL sends a change from a failover slot only after every slot in `synchronized_standby_slots` has flushed it. Any
k of the voters S are enough: the winner of an election has everything that k of S flushed, because every set of k
intersects every set that can elect (I2). Listing k voters rather than all keeps one unavailable voter from blocking the
consumers. Pure.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_changes import successors
from matriarch.decide.ha.member import Member
from matriarch.decide.ha.voters import VoterChange


def synchronized_voters(
    lease: LeaseState, streaming: Collection[Member] = (), present: Sequence[Member] = ()
) -> tuple[Member, ...]:
    """Return the k voters to list in `synchronized_standby_slots`.

    Streaming voters that are already listed (`present`) come first, then other streaming voters, then the rest.

    The list is empty outside mode `quorum`. In mode `alone` no other member can be elected. In mode `async` the winner
    may lack changes that a consumer received, just as it may lack acknowledged commits. The PossibleLoss condition
    covers both.
    """
    if lease.mode != "quorum":
        return ()
    return _chosen(lease.voters, lease.k, streaming, present)


def synchronized_if_elected(lease: LeaseState, me: Member) -> tuple[Member, ...]:
    """Return the voters that `synchronized_voters` will list right after `me` is elected.

    A voter runs with this list in advance, as with `names_if_elected`. PostgreSQL applies it only on a primary, and the
    election then needs no configuration reload.
    """
    if lease.mode != "quorum" or me not in lease.voters or lease.holder is None:
        return ()
    return _chosen(successors(lease, me), lease.k, (), ())


def synchronized_after(
    change: VoterChange, streaming: Collection[Member] = (), present: Sequence[Member] = ()
) -> tuple[Member, ...]:
    """Return the voters to list once `change` is in effect."""
    return _chosen(change.voters, change.k, streaming, present) if change.mode == "quorum" else ()


def must_disconnect_consumers(change: VoterChange, used: Collection[Member], number: int) -> bool:
    """Return whether consumers must be disconnected because k of the new voters may lack what they were already sent.

    `used` holds every member that was listed since the consumers were last disconnected, and `number` is the length of
    the shortest of those lists. A consumer's WAL sender reads a new list only on its next iteration, so changing the
    list proves nothing. Terminating the sender ensures that all it sent is older than the records of the barrier that
    follows.
    """
    return change.mode == "quorum" and (number < change.k or not set(used) <= set(change.voters))


def missing_slots(here: Collection[str], existing: Collection[str]) -> tuple[str, ...]:
    """Return the primary's logical slots of which the switchover target has no complete copy."""
    return tuple(sorted(set(here) - set(existing)))


def _chosen(
    voters: Sequence[Member], k: int, streaming: Collection[Member], present: Sequence[Member]
) -> tuple[Member, ...]:
    ranked = sorted(voters, key=lambda m: (m not in streaming, m not in present, m))
    return tuple(sorted(ranked[:k]))
