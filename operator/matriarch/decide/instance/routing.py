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

from matriarch.postgres.config.preload import GateMode

ROUND = 1_000_000_000

REST = 2 * ROUND + ROUND // 5
"""This long after the last change, both rounds are over and the next change is applied at once."""


SECOND = 1_000_000_000

PUT_OFF = 60 * SECOND
"""How long a returning replica waits to join -r.

This is long compared with the gaps in a burst of failures. A failover adds all replicas at once anyway.
"""


@dataclass(frozen=True, slots=True)
class Joined:
    """The instances in the -r Service. `later` is the boot time at which missing ones join, otherwise 0."""

    members: frozenset[str]
    later: int = 0


def read_endpoints(before: Joined | None, wanted: frozenset[str], *, now: int, busy: bool) -> Joined:
    """Return the instances that the -r Service should route to now.

    `busy` means that kube-proxy already has changes to apply, so one more costs nothing. `before` is None on a new
    primary.
    """
    if before is None or before.members == wanted or not before.members <= wanted:
        return Joined(wanted)
    if not before.later and busy:
        return Joined(wanted)
    later = before.later or now + PUT_OFF  # ignore `busy` once deferred, because the change of -ro itself sets it
    return Joined(wanted) if now >= later else Joined(before.members, later)


AFTER_MOVE = 2 * ROUND

LONGEST = 5 * SECOND
"""The longest time that the Pod stays. If no successor takes over the Service, staying only delays the next start."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ShutdownFacts:
    """The state of a Pod that is shutting down. Timestamps are boot-time nanoseconds, and 0 means never."""

    now: int
    ended: int
    """When the last PostgreSQL process exited."""
    last_routed_here: int
    """When the write Service last pointed to this Pod, or `now` while it does."""
    others: int
    """The number of other voters. A single one needs this Pod to restart before it can commit, so there is no delay."""


def should_delay_exit(f: ShutdownFacts) -> bool:
    """Return whether the Pod should stay a little longer before it exits."""
    if f.others < 2 or not f.last_routed_here or f.now >= f.ended + LONGEST:
        return False
    return f.now < f.last_routed_here + AFTER_MOVE


CLOSE_AFTER_MOVE = 3 * ROUND

AFTER_SILENCE = 60 * SECOND
"""How long kube-proxy's watch may be dead or backing off after an outage of the API server.

client-go detects a dead connection after 45 s (30 s of silence and 15 s for a ping), and backs off for up to 60 s
between two attempts.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class StandbyAccessFacts:
    """What decides whether a standby accepts clients. Timestamps are boot-time nanoseconds, and 0 means never."""

    now: int
    follows: bool
    """Whether the server was cloned from a primary or has streamed from one since its start, so no WAL diverged."""
    clients_expected_until: int = 0
    """On a switchover target: until when clients that arrive ahead of the switchover are kept waiting."""
    last_routed_here: int = 0
    """When the write Service last pointed to this Pod, or `now` while it does."""
    api_failed_at: int = 0
    """When the API server last failed to respond."""


def gate_state(f: StandbyAccessFacts) -> GateMode:
    """Return the state of the standby's connection gate: whether new clients are admitted, kept waiting or refused."""
    if f.now < f.clients_expected_until:
        return "waits"
    if not f.follows:
        return "refuses"
    led = max(
        f.last_routed_here, f.clients_expected_until
    )  # if no switchover came, refuse the waiting clients before opening
    unsure = f.api_failed_at and f.api_failed_at > led - AFTER_SILENCE
    if led and f.now < led + (AFTER_SILENCE if unsure else CLOSE_AFTER_MOVE):
        return "refuses"
    return "open"
