"""Decide what an agent does next with its PostgreSQL server.

The local facts and the latest Lease determine one step. The agent carries it out and then decides again. The same rules
therefore recover from any crash, whether of the agent, of PostgreSQL, or between two steps.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from matriarch.decide.ha.lease import LeaseState, RestoreHold
from matriarch.decide.ha.member import Member

Data = Literal["none", "primary", "standby", "broken"]
"""What the volume holds: no data, a PGDATA without or with standby.signal, or one left by an unfinished rewind."""

Server = Literal["stopped", "starting", "primary", "standby"]

ELECTION_GRACE = 2_000_000_000
"""How long a Lease holder waits for an election to finish before it reclaims.

This applies after it reported "fenced", or if it hears of a promise right after starting.
"""
SLOW_ELECTION_GRACE = 8_000_000_000
"""The same, once an election is known to follow a fence. On busy machines or disks it takes several seconds."""
LISTEN_PERIOD = 600_000_000
"""How long a Lease holder that has just started listens for promises before it reclaims."""
LONG_LISTEN_PERIOD = 3_000_000_000
"""How long it listens if it has heard from too few peers.

The API server, which provides the peers' addresses, may just have come back with a Lease from before an election (L7).
"""
RETRY_DELAY = 100_000_000
"""The retry delay while a peer knows a newer Lease. The update usually arrives within this time."""
CLAIM_RETRY_DELAY = 10_000_000
"""The retry delay while this agent's own compare-and-swap is in flight. Its completion also wakes the agent."""
STANDBY_START_DELAY = 700_000_000
"""How long a former primary delays its start as a standby while its successor is promoted and does not need it.

A start syncs all existing files to disk, which would delay clients on a shared disk or a busy machine.
"""
SWITCHOVER_GRACE = 1_000_000_000
"""The equivalent of ELECTION_GRACE for a switchover, whose target needs no promises."""


@dataclass(frozen=True, slots=True)
class RoleFacts:
    """The local facts on which an agent decides. Timestamps are boot-time nanoseconds.

    `me` is None while the volume has no incarnation. `authority` is the epoch of the last compare-and-swap by this
    agent process, or 0 if it made none. `lease_fresh` means that this process read the Lease from the API server,
    rather than from the copy on the volume.
    """

    instance: str
    me: Member | None
    data: Data
    server: Server
    lease: LeaseState | None
    lease_fresh: bool
    timeline: int = 0  # the newest timeline in the control file; set only while the server is stopped
    system_identifier: str = ""
    authority: int = 0
    promised: int = 0
    promise_heard: int = 0
    epoch_heard: int = 0  # the highest epoch that a peer reported
    fenced: int = 0
    single: bool = False  # the spec lists only this instance
    now: int = 0
    yields_leadership: bool = False  # PostgreSQL has been down for long, and other members get a chance to be elected
    outdated: str = ""  # why the local data is older than what was acknowledged (`stale_volume.py`)
    claiming: bool = False  # this agent's compare-and-swap to a higher epoch is in flight
    epoch_seen: int = 0  # when the Lease's epoch was first seen
    quiet_since: int = 0  # when this agent started, or reported "fenced"
    lease_known_since: int = 0  # since when this agent has had the Lease from a responsive API server
    heard: int = 0  # voters heard from since `lease_known_since`; if there are no voters, any peers
    api_unavailable: bool = False  # the API server does not respond
    api_allowance: int = 0  # additional time that another member needs to take over, because the API server is slow
    heartbeats_stopped: bool = False  # the fence could not be reported, so the voters wait for silence
    settled: bool = False  # no change of voters that this agent or an earlier one sent can still take effect
    following: int = 0  # voters that just answered a heartbeat of this epoch and promised no higher one
    current_restore: str = ""  # UID of the Restore whose marker is in the data; read only while the Lease has a hold
    staged_restores: tuple[
        str, ...
    ] = ()  # UIDs of the Restores whose complete data is staged next to this instance's data


@dataclass(frozen=True, slots=True)
class RoleStep:
    """The next action (`kind`) and a user-facing explanation (`why`)."""

    kind: Literal[
        "wait",
        "initialize",  # initdb
        "record-bootstrap",  # start a new epoch in the Lease, on data from initdb or a Restore
        "halt",  # stop cleanly, because a Restore replaces the data
        "exchange",  # move the restored data into place, and keep the previous data
        "clone",  # create a new incarnation from a base backup
        "reclaim",  # raise the Lease's epoch and remain its holder
        "start-primary",
        "start-standby",  # start without an upstream; `decide/ha/attach.py` decides when to follow the primary
        "claim",  # claim a timeline for promotion, if the Lease holder runs as a standby and has claimed none
        "promote",
        "lead",
        "follow",
        "inherit",  # the switchover target takes the Lease without promises after a clean stop
        "depose",  # kill all PostgreSQL processes with SIGKILL
        # Steps of a replica cluster:
        "clone-source",  # create a new incarnation from a base backup of the source
        "record-copy",  # start epoch 1 in the Lease
        "take-place",  # record this new incarnation as the designated primary, in place of its predecessor
        "follow-source",
    ]
    why: str = ""
    again_in: int | None = None  # nanoseconds until the next decision


_LASTING = frozenset(
    {
        "initialize",
        "record-bootstrap",
        "exchange",
        "clone",
        "clone-source",
        "reclaim",
        "start-primary",
        "claim",
        "promote",
        "inherit",
    }
)
"""Steps that take the lead or destroy data on the strength of the Lease."""


def next_step(facts: RoleFacts) -> RoleStep:
    """Return the agent's next step.

    No lasting step is taken while a peer knows a newer Lease. The Lease may have been restored from an older copy while
    this member was unavailable (L7).
    """
    step = _step_from_lease(facts)
    if step.kind in ("clone", "clone-source") and not facts.lease_fresh:
        return RoleStep(
            "wait", "the Lease was not read yet, and the copy on the volume is not enough to start a clone", RETRY_DELAY
        )
    # No newer Lease can undo this.
    replaced = facts.lease is not None and facts.system_identifier in facts.lease.replaced
    if step.kind in ("depose", "halt") and not facts.lease_fresh and _may_lead(facts) and not replaced:
        # The agent restarted while PostgreSQL kept running, and the copy may predate this primary's election. If the
        # primary really was deposed, fencing stops it.
        return RoleStep(
            "wait",
            "the Lease was not read yet, and the copy on the volume is not enough to stop a primary",
            RETRY_DELAY,
        )
    if facts.lease is not None and facts.epoch_heard > facts.lease.epoch and step.kind in _LASTING:
        cause = (
            f"a peer knows epoch {facts.epoch_heard}, but the Lease is at {facts.lease.epoch}: "
            "it is stale or was restored"
        )
        return RoleStep("wait", cause, RETRY_DELAY)
    return step


def _may_lead(facts: RoleFacts) -> bool:
    """Return whether PostgreSQL runs as a primary, or will once it has started."""
    return facts.server == "primary" or (facts.server == "starting" and facts.data == "primary")


def _step_from_lease(facts: RoleFacts) -> RoleStep:
    """Return the step that the Lease calls for. The first check that applies decides."""
    lease = facts.lease
    if lease is None:
        return _without_lease(facts)
    if lease.replacing and lease.filling is not None:
        return _step_during_restore(facts, lease, lease.filling)
    if facts.system_identifier in lease.replaced:
        return _step_for_replaced_data(facts, lease)
    if facts.system_identifier and lease.system_identifier and facts.system_identifier != lease.system_identifier:
        return RoleStep(
            "wait", f"the volume holds database system {facts.system_identifier}, but the Lease names another"
        )
    if lease.mode == "follow":
        return _in_replica_cluster(facts, lease)
    if lease.epoch == 0:
        return _bootstrap(facts, lease)
    if facts.me is not None and facts.me == lease.holder:
        return _as_holder(facts, lease)
    return _as_member(facts, lease)


def _without_lease(facts: RoleFacts) -> RoleStep:
    if facts.server == "primary":
        return RoleStep("wait", "the Lease is gone; the primary keeps running unless its peers or fencing stop it")
    return RoleStep("wait", "no Lease is known yet")


def _bootstrap(facts: RoleFacts, lease: LeaseState) -> RoleStep:
    if lease.bootstrap != facts.instance:
        return RoleStep("wait", f"{lease.bootstrap} is initializing the cluster")
    if lease.filling is not None and (not lease.filling.done or facts.current_restore != lease.filling.restore):
        # Wait even if the volume is empty or has other data. An empty database in place of the restored one would look
        # like a success.
        return RoleStep("wait", f"Restore {lease.filling.restore} has not restored its data to this volume yet")
    if facts.data == "none":
        return RoleStep("initialize", "the cluster is new")
    if facts.data == "primary":
        return RoleStep("record-bootstrap", "the initial data exists but is not recorded in the Lease yet")
    return RoleStep("wait", "the volume holds standby data of a cluster that the Lease does not record")


def _step_during_restore(facts: RoleFacts, lease: LeaseState, filling: RestoreHold) -> RoleStep:
    """Return the step during an in-place Restore: all instances stop, then one starts on the restored data."""
    if facts.server != "stopped":
        return RoleStep("halt", f"{filling.owner} is replacing the data")
    if not filling.done:
        return RoleStep("wait", f"{filling.owner} is preparing new data; the current data is kept")
    if lease.bootstrap != facts.instance:
        return RoleStep("wait", f"{lease.bootstrap} starts first, on the data from {filling.owner}")
    if facts.current_restore == filling.restore:
        if facts.data == "primary":
            return RoleStep("record-bootstrap", "the restored data exists but is not recorded in the Lease yet")
        return RoleStep("wait", f"the data from {filling.owner} is in state {facts.data} and needs manual intervention")
    if filling.restore not in facts.staged_restores:
        return RoleStep("wait", f"the data from {filling.owner} is missing from this volume")
    if not facts.lease_fresh:
        return RoleStep("wait", "the Lease was not read yet, and the copy on the volume may be stale")
    return RoleStep("exchange", f"switching to the data from {filling.owner}")


def _step_for_replaced_data(facts: RoleFacts, lease: LeaseState) -> RoleStep:
    """Return the step for a volume whose data an in-place Restore replaced on purpose. It is re-cloned."""
    if facts.server != "stopped":
        return RoleStep("depose", f"a Restore or upgrade replaced database system {facts.system_identifier}")
    if not facts.lease_fresh:
        return RoleStep("wait", "the Lease was not read yet, and the copy on the volume may be stale")
    if lease.holder is None or lease.holder.instance == facts.instance:
        return RoleStep(
            "wait", "the volume holds data from before a Restore, but the Lease names it as the restored volume"
        )
    return RoleStep("clone", f"a Restore or upgrade replaced database system {facts.system_identifier}")


def _as_holder(facts: RoleFacts, lease: LeaseState) -> RoleStep:
    # A single instance may start from its own copy of the Lease, with two exceptions. After "fenced", a demotion may
    # have been recorded since the copy was written. If a Restore staged other data, only the real Lease shows which
    # data is authoritative.
    own_copy = (
        facts.single
        and lease.mode == "alone"
        and not facts.lease_fresh
        and facts.fenced < lease.epoch
        and not facts.staged_restores
    )
    if not facts.lease_fresh and not own_copy:
        return RoleStep("wait", "the Lease was not read yet, and the copy on the volume may be stale")
    if facts.server == "starting":
        return RoleStep("wait", "PostgreSQL is starting")
    if facts.outdated and facts.server in ("stopped", "standby"):
        return RoleStep("start-standby" if facts.server == "stopped" else "wait", facts.outdated)
    # "Fenced" is final: only a new compare-and-swap restores the authority to lead (S11).
    authorised = facts.authority == lease.epoch and facts.fenced < lease.epoch
    if not authorised and not own_copy:
        if facts.claiming:
            return RoleStep("wait", "this instance's Lease update is still in flight", CLAIM_RETRY_DELAY)
        # A postmaster that still runs as primary proves that no other member was elected, because fencing would have
        # stopped it.
        if (
            facts.server == "primary"
            and max(facts.promise_heard, facts.promised) <= lease.epoch
            and facts.fenced < lease.epoch
        ):
            return RoleStep("lead")
        if _may_restart_without_api(facts, lease):
            return RoleStep(
                "start-primary",
                "the API server is unavailable, and enough voters follow this instance to rule out another primary",
            )
        grace = _reclaim_delay(facts, lease)
        waited = facts.now - facts.quiet_since
        if facts.server != "primary" and lease.mode != "alone" and waited < grace:
            return RoleStep("wait", "an election may be under way", grace - waited)
        too_few_heard = facts.authority == 0 and facts.heard < max(lease.k, 1)
        # Mode `alone` needs no wait. The copy on the volume is then newer than any Lease from before another member
        # could be elected, so a restored Lease would be recognized.
        if (
            facts.server != "primary"
            and lease.mode != "alone"
            and too_few_heard
            and (left := max(facts.quiet_since, facts.lease_known_since) + LONG_LISTEN_PERIOD - facts.now) > 0
        ):
            return RoleStep("wait", "too few peers have answered to rule out an election", min(left, RETRY_DELAY))
        if facts.server != "primary" and facts.yields_leadership:
            return RoleStep("wait", "PostgreSQL has failed to start for too long; another instance may be elected now")
        return RoleStep("reclaim", "the Lease names this incarnation")
    if max(facts.promise_heard, facts.promised) > lease.epoch:
        return RoleStep("reclaim", "a voter promised a higher epoch")
    if facts.server == "standby":
        if lease.promoting is not None:
            return RoleStep("promote")
        # The instance started from a copy of the Lease that predates its promotion. It still has every commit that it
        # acknowledged as primary.
        if facts.lease_fresh:
            return RoleStep("claim", "the Lease names this instance as primary, but it runs as a standby")
        return RoleStep(
            "wait", "the Lease names this instance as primary, but it runs as a standby and cannot claim a timeline yet"
        )
    if facts.server == "primary":
        return RoleStep("lead")
    if facts.data == "primary" and _is_unfinished(facts, lease):
        return RoleStep(
            "start-standby", "a crash interrupted the promotion, and the claimed timeline has no WAL record yet"
        )
    if facts.data == "primary":
        return RoleStep("start-primary", "the Lease names this incarnation")
    if facts.data == "standby":
        return RoleStep("start-standby", "this instance will be promoted")
    return RoleStep(
        "wait",
        "the Lease names this instance as primary, "
        f"but its data is in state {facts.data} and needs manual intervention",
    )


def _reclaim_delay(facts: RoleFacts, lease: LeaseState) -> int:
    """Return how long a Lease holder without authority leaves the Lease to other members."""
    fenced = facts.fenced >= lease.epoch
    promised = max(facts.promise_heard, facts.promised) > lease.epoch
    if lease.switchover_target is not None:
        return SWITCHOVER_GRACE + facts.api_allowance
    if facts.heartbeats_stopped or (fenced and promised):
        return SLOW_ELECTION_GRACE + facts.api_allowance
    return ELECTION_GRACE + facts.api_allowance if fenced or promised else LISTEN_PERIOD


def _is_unfinished(facts: RoleFacts, lease: LeaseState) -> bool:
    """Return whether a crash interrupted the claimed promotion."""
    return lease.promoting is not None and facts.timeline < lease.promoting.timeline


def _may_restart_without_api(facts: RoleFacts, lease: LeaseState) -> bool:
    """Return whether a crashed primary may restart without a compare-and-swap while the API server is down (S11).

    This check is not what prevents two writers. The connection gate does that, because it opens only after k voters
    have flushed WAL written since the restart (`docs/decisions/crash-without-the-api-server.md`).
    """
    if (
        not facts.api_unavailable
        or facts.server != "stopped"
        or facts.data != "primary"
        or _is_unfinished(facts, lease)
        or facts.staged_restores
    ):
        return False
    if not facts.settled or facts.fenced >= lease.epoch or max(facts.promise_heard, facts.promised) > lease.epoch:
        return False
    return facts.following >= lease.k if lease.mode == "quorum" else lease.mode == "alone" and facts.single


def _as_member(facts: RoleFacts, lease: LeaseState) -> RoleStep:
    holder = lease.holder
    assert holder is not None
    if _may_lead(facts):
        return RoleStep("depose", f"{holder.instance} is the primary of epoch {lease.epoch}")
    if holder.instance == facts.instance and (facts.server != "stopped" or facts.data in ("none", "broken")):
        # The Lease holder has this instance's address, so the instance would clone or follow itself.
        return RoleStep("wait", "the primary ran on another volume of this instance, so there is no primary to follow")
    if facts.data in ("none", "broken"):
        return RoleStep("clone", f"from {holder.instance}")
    if facts.server == "stopped":
        left = facts.epoch_seen + STANDBY_START_DELAY - facts.now
        if left > 0 and facts.data == "primary" and lease.promoting is not None and _can_spare(facts, lease):
            return RoleStep("wait", f"{holder.instance} must finish its promotion first", min(left, RETRY_DELAY // 2))
        return RoleStep("start-standby", f"{holder.instance} is the primary of epoch {lease.epoch}")
    if facts.server == "starting":
        return RoleStep("follow", "recovery has not reached a consistent state yet")
    if facts.me is not None and facts.me == lease.switchover_target:
        return RoleStep("inherit", f"{holder.instance} stopped cleanly and named this instance as switchover target")
    return RoleStep("follow")


def _can_spare(facts: RoleFacts, lease: LeaseState) -> bool:
    """Return whether the primary can commit with the voters other than this member."""
    return lease.mode != "quorum" or len(set(lease.voters) - {facts.me, lease.holder}) >= lease.k


def _in_replica_cluster(facts: RoleFacts, lease: LeaseState) -> RoleStep:
    """Return the step in a replica cluster.

    No instance may run as primary, whatever its volume holds. Only a change of the Lease ends this mode.
    """
    if _may_lead(facts):
        return RoleStep("depose", "this is a replica cluster")
    if lease.holder is None:
        return _first_copy(facts, lease)
    if facts.data in ("none", "broken"):
        if lease.holder.instance == facts.instance:  # this is the designated primary, so it has no peer to clone
            return RoleStep("clone-source", "the designated primary lost its data")
        return RoleStep("clone", f"from {lease.holder.instance}")
    if facts.me is not None and facts.me != lease.holder and facts.me.instance == lease.holder.instance:
        # This must precede the start. A copy from an archive becomes consistent only by replaying that archive, which
        # only the designated primary reads.
        return RoleStep("take-place", "this new clone replaces the designated primary")
    if facts.server == "stopped":
        return RoleStep("start-standby", "this is a replica cluster")
    return RoleStep("follow-source" if facts.me == lease.holder else "follow")


def _first_copy(facts: RoleFacts, lease: LeaseState) -> RoleStep:
    if lease.bootstrap != facts.instance:
        return RoleStep("wait", f"{lease.bootstrap} is cloning the source")
    if facts.data in ("none", "broken"):
        return RoleStep("clone-source", "the cluster is new")
    if facts.data == "standby":
        return RoleStep("record-copy", "the source was cloned, but the Lease does not record that yet")
    return RoleStep("wait", "the volume holds primary data of a cluster that the Lease does not record")
