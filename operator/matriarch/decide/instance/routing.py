"""Decisions that depend on how late kube-proxy applies changes. Pure; all times are in nanoseconds.

kube-proxy applies a first EndpointSlice change at once, and a second one, of any slice, up to ROUND later (its
--iptables-min-sync-period). Two changes therefore take two rounds, and a third change waits for another.

**How long a former primary's Pod stays after a switchover.** The Pod's address disappears with it. Until kube-proxy
updates the write Service, a client that connects would get no reply, and TCP retries only after a second (RFC 6298,
2.1), twice as long as the failover. While the Pod exists its kernel refuses at once, and the client's next attempt
reaches the new primary.

**Whether a standby accepts clients.** Reads on the primary must neither see writes that are undone later nor miss
acknowledged ones. A standby could break that in two ways:

- A former primary also holds writes that it never acknowledged. As a standby it replays and shows them until it
  follows its successor or is rewound.
- kube-proxy keeps sending clients of the write Service to the former primary: for a second normally, and until its
  watch reconnects after an outage of the API server or the node. They would read from a replica without knowing.

So a standby accepts no clients before it follows the primary, nor while the write Service may still point to it.

**When a returning replica joins the -r Service.** It changes both -ro and -r, which takes two rounds, and a failover
during those would be up to a second slower. Failures tend to come together, so -ro, which may have no other endpoint,
changes at once, and -r, which always has the primary, gains the replica later. Removals are immediate.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.postgres.config.preload import Door

ROUND = 1_000_000_000

REST = 2 * ROUND + ROUND // 5
"""So long after the last change both rounds are over, and the next change is applied at once."""


SECOND = 1_000_000_000

PUT_OFF = 60 * SECOND
"""Long beside the time from one failure of a flock to the next, and each failover brings everybody in at once."""


@dataclass(frozen=True, slots=True)
class Joined:
    """Names of instances; `later`: the boot-time ns at which those that are missing join, 0 when none are."""

    members: frozenset[str]
    later: int = 0


def joined(before: Joined | None, wanted: frozenset[str], *, now: int, busy: bool) -> Joined:
    """What -r leads to now. `busy`: kube-proxy is, so one change more costs nothing. `before` None: a new primary."""
    if before is None or before.members == wanted or not before.members <= wanted:
        return Joined(wanted)
    if not before.later and busy:
        return Joined(wanted)
    later = before.later or now + PUT_OFF  # the change of -ro makes kube-proxy busy, and is no reason
    return Joined(wanted) if now >= later else Joined(before.members, later)


AFTER_MOVE = 2 * ROUND

LONGEST = 5 * SECOND
"""Without a successor that takes the Service nobody is led anywhere, and staying only delays the next start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShutdownFacts:
    """Boot-time instants in nanoseconds; 0: never."""

    now: int
    ended: int
    """When nothing of PostgreSQL was left."""
    led_here: int
    """When the write Service last led here; `now` while it does."""
    others: int
    """Voters beside this member. A single one needs this pod's next start for its commits: then nothing is delayed."""


def stays(f: ShutdownFacts) -> bool:
    """Whether the pod is to be there a little longer."""
    if f.others < 2 or not f.led_here or f.now >= f.ended + LONGEST:
        return False
    return f.now < f.led_here + AFTER_MOVE


CLOSE_AFTER_MOVE = 3 * ROUND

AFTER_SILENCE = 60 * SECOND
"""How long kube-proxy's watch may be dead or resting after the API server was away: client-go finds a dead connection
after 45 s (30 s of silence, 15 s for a ping), and rests for up to 60 s between two attempts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StandbyAccessFacts:
    """Boot-time instants in nanoseconds; 0: never."""

    now: int
    follows: bool
    """Since its start the server has streamed from a primary, or was made from it: no WAL here left its line."""
    clients_expected_until: int = 0
    """An heir: clients come ahead of the switchover and are kept."""
    led_here: int = 0
    """When the write Service last led here; `now` while it does."""
    api_away: int = 0
    """When the API server last did not answer."""


def door(f: StandbyAccessFacts) -> Door:
    """What becomes of clients that come now."""
    if f.now < f.clients_expected_until:
        return "waits"
    if not f.follows:
        return "refuses"
    led = max(f.led_here, f.clients_expected_until)  # who still waits when no switchover came is refused first
    unsure = f.api_away and f.api_away > led - AFTER_SILENCE
    if led and f.now < led + (AFTER_SILENCE if unsure else CLOSE_AFTER_MOVE):
        return "refuses"
    return "open"
