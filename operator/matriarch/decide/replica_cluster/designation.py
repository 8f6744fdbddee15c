"""Choose the next designated primary of a replica cluster, in an election without promises or promotion.

No instance takes writes, so safety does not depend on having only one designated primary at a time. What matters is
that the other instances can continue from it. The instance with the most WAL therefore goes first, and any other may
follow if it does not act.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from matriarch.decide.ha.election import DEFAULT_PRIORITY
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.member import Member
from matriarch.postgres.timeline import WalPosition

SECOND = 1_000_000_000
REPLACE_AFTER = 15 * SECOND
"""The designated primary is replaced after this long without a Lease renewal. It renews every two seconds."""
CANDIDATE_DELAY = 5 * SECOND
"""How long each candidate, starting with the best, gets to take the Lease before the next one tries."""


@dataclass(frozen=True, slots=True)
class DesignationFacts:
    """What an instance knows when it considers becoming the designated primary.

    `standbys` maps the members that answer and could follow the source, including this one, to the end of their WAL.
    `silent` is the number of nanoseconds since this process saw a Lease renewal.
    """

    me: Member
    lease: LeaseState
    silent: int
    standbys: Mapping[Member, WalPosition]
    priorities: Mapping[str, int] = field(default_factory=dict)


def should_take_over(facts: DesignationFacts) -> bool:
    """Return whether this instance should make itself the designated primary now."""
    holder = facts.lease.holder
    if facts.lease.mode != "follow" or holder is None or holder == facts.me or facts.me not in facts.standbys:
        return False
    if facts.me.instance in facts.lease.leaving:
        return False
    if facts.silent < REPLACE_AFTER:
        return False
    rank = (facts.silent - REPLACE_AFTER) // CANDIDATE_DELAY
    return ranked(facts.standbys, facts.priorities).index(facts.me) <= rank


def ranked(standbys: Mapping[Member, WalPosition], priorities: Mapping[str, int]) -> list[Member]:
    """Sort the standbys by most WAL, then priority, then lowest name, as in an election (I4)."""
    return sorted(
        sorted(standbys),
        key=lambda m: (standbys[m].timeline, standbys[m].lsn, priorities.get(m.instance, DEFAULT_PRIORITY)),
        reverse=True,
    )
