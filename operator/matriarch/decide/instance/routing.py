"""How late kube-proxy is, for everybody who decides by it. All in nanoseconds.

It applies a first change of an EndpointSlice at once and a second one, of whichever slice, up to ROUND later (its
--iptables-min-sync-period). A pair of changes therefore takes two rounds, and what comes after it waits for a third.

How long the pod of a former primary stays once it has handed over and nothing of PostgreSQL is left in it.

With the pod goes its address. Until kube-proxy leads the write Service elsewhere, whoever connects there gets no answer
at all, and TCP asks again after a second (RFC 6298, 2.1): twice the length of the failover itself. While the pod is
there its kernel refuses at once, and the client tries again and meets the successor. Pure.

Whether a standby lets clients in.

Reads of the primary must not see what is undone later, nor miss what was acknowledged, and two ways lead past that:

- A server that led holds, after its last start, also what it never acknowledged. Started as a standby it replays all of
  it, and shows it, until it follows its successor or is rewound.
- kube-proxy goes on leading clients of the write Service to where the primary was: for a second when all is well, and
  until its watch is back when the API server or its node was away. They would read at a replica and not know.

So nobody gets in before the server follows the primary, nor while the write Service may still lead here. Pure.

When an instance that is back joins those that the Service -r leads to.

kube-proxy applies a first change at once and holds a second one back for up to a second, in which a move of the write
Service would wait too. A replica that is back changes both -ro and -r: two rounds, and two seconds in which a failover
takes up to a second longer. Failures come in flocks, so those are bad seconds to lose. -ro, which may have nobody else,
is changed at once; -r, which leads to the primary in any case, gains later. What it loses it loses at once. Pure.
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
