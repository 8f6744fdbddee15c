"""Why a primary was replaced. The successor records a key in the Lease, and the controller explains it. Pure.

The successor knows only that the old primary stopped. The controller refines that from the old primary's Pod and agent.
"""

from __future__ import annotations

import signal

from matriarch.decide.ha.election import LeaderLiveness
from matriarch.decide.ha.lease import LeaseState

DESCRIPTIONS = {
    "fenced": "PostgreSQL on {} crashed or was killed, possibly for lack of memory, or its Pod was deleted",
    "gone": "The container of {} was killed, or its Pod was deleted",
    "silent": "{} stopped sending heartbeats: its node, network or container was down or paused",
    "down": "PostgreSQL on {} crashed or could not start; check its volume",
    "disk": "The volume of {} stalled for longer than failover.stallTimeout",
    "commits": "PostgreSQL on {} completed no commit within failover.stallTimeout",
    "connections": "PostgreSQL on {} accepted no connection within failover.stallTimeout",
    "switchover": "{} handed over without a request, because its Pod was deleted or its volume was full",
    "forced": "A user forced a takeover from {}",
    "memory": "The container of {} ran out of memory",
    "deleted": "The Pod of {} was deleted or evicted",
    "process-memory": "A PostgreSQL process on {} was killed for lack of memory (OOM kill); see the Pod's log",
    "process-killed": "A PostgreSQL process on {} was killed by signal 9 (SIGKILL); see the Pod's log",
    "process-aborted": "A PostgreSQL process on {} aborted with signal 6, as after a PANIC; see the Pod's log",
    "process-crashed": "A PostgreSQL process on {} crashed with a signal such as SIGSEGV; see the Pod's log",
    "process-exited": "A PostgreSQL process on {} exited unexpectedly; see the Pod's log",
}


def election_cause(lease: LeaseState, liveness: LeaderLiveness) -> str:
    """Return the cause of an election against the primary of `lease`."""
    if lease.stall is not None and lease.stall.epoch == lease.epoch:
        return lease.stall.cause
    if (evidence := liveness.evidence(lease)) in ("fenced", "gone"):
        return evidence
    return "down" if liveness.stepped_down else "silent"


def crash_cause(signal_number: int, *, out_of_memory: bool) -> str:
    """Return the cause of a crash. `signal_number` ended the first process to exit, and is 0 if none did."""
    if signal_number == signal.SIGKILL:
        return "process-memory" if out_of_memory else "process-killed"
    if signal_number == signal.SIGABRT:
        return "process-aborted"
    return "process-crashed" if signal_number else "process-exited"


def describe_cause(cause: str, old_primary: str) -> str:
    """Return one sentence, or an empty string if the cause is unknown."""
    return f"{DESCRIPTIONS[cause].format(old_primary)}." if cause in DESCRIPTIONS else ""
