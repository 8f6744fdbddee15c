"""Summarize a cluster's state in one verdict: whether it serves, what it waits for, and what needs intervention.

`decide/cluster/conditions.py` builds the status conditions from that verdict.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from matriarch.decide.cluster import terminating_pvcs
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance, SavedState
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.instance.disk_space import how_to_add_space
from matriarch.decide.objects import rfc3339
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Readiness, Verdict

LOST_AFTER = timedelta(minutes=3)
"""If the connection gate waits this long for an unresponsive instance, that instance is not merely restarting."""
STALLED_AFTER = timedelta(minutes=10)
"""A cluster without a quorum for this long is reported as needing manual intervention. It still keeps trying."""

STARTUP_GRACE = timedelta(minutes=1)
"""The grace period for Pods that start together and respond one after another, which does not mean a failure."""


STREAMING_GRACE = timedelta(minutes=1)
"""A replica whose Pod was replaced streams again within this time."""
OPENING_GRACE = timedelta(seconds=10)
"""How long the target of a switchover may keep its gate closed before that counts as an outage."""


def assess(facts: ClusterSnapshot, memory: SavedState, under_way: Verdict | None, now: datetime) -> Verdict:
    """Return the cluster's verdict. `under_way` describes what the plan is doing to a serving cluster."""
    lease = facts.lease
    if lease is None or _is_being_created(facts, lease):
        return Verdict.working("Creating", _describe_creation(facts))
    if not facts.serving:
        if under_way is not None and under_way.reason == "SwitchingOver":
            return under_way
        return _outage(facts, memory, now)
    if (full := writes_stopped(facts)) is not None:
        return full
    if under_way is not None:
        return under_way
    if (stuck := not_committing(facts)) is not None:
        return stuck
    if facts.closed_for:
        message = f"Clients are refused while {facts.closed_for} replaces the data."
        return Verdict.working("Restoring", message)
    return _scaling_down(facts, lease) or _readiness(facts)


def _is_being_created(facts: ClusterSnapshot, lease: LeaseState) -> bool:
    was_forced = lease.loss is not None and lease.loss.forced
    was_promoted = lease.site is not None and lease.epoch > 1 and not facts.serving
    return not (lease.opened or facts.follows or was_forced or was_promoted)


def _outage(facts: ClusterSnapshot, memory: SavedState, now: datetime) -> Verdict:
    """Explain why no primary serves. A full volume is reported instead of the restarts that it causes."""
    outage = _not_serving(facts, memory, now)
    if outage.readiness is Readiness.WORKING and outage.reason in ("Starting", "DoorClosed", "FailingOver"):
        return writes_stopped(facts) or _end_of_switchover(facts, memory, now) or outage
    return outage


def _end_of_switchover(facts: ClusterSnapshot, memory: SavedState, now: datetime) -> Verdict | None:
    """A switchover is done once the Lease names its target, which admits clients a moment later."""
    last = memory.switchover
    if last is None or last.state != "done" or last.to != facts.holder or last.finished is None:
        return None
    if now - last.finished > OPENING_GRACE:
        return None
    return Verdict.working("SwitchingOver", f"Switching over to {last.to}.")


def _scaling_down(facts: ClusterSnapshot, lease: LeaseState) -> Verdict | None:
    leaving = []
    keeping = []
    silent = []
    for instance in facts.instances:
        if instance.name in facts.desired.instances or not (instance.pod or instance.claim):
            continue
        leaving.append(instance.name)
        if instance.pod and terminating_pvcs.keeps_replaced(lease, instance):
            keeping.append(instance.name)
            if instance.agent is None:
                silent.append(instance.name)

    if silent:
        objects = " ".join(f"pvc/{name} pod/{name}" for name in silent)
        message = (
            f"{', '.join(silent)} may have data that an in-place Restore replaced, and does not answer. If "
            f"its node is permanently lost, run `kubectl delete {objects}`."
        )
        return Verdict.working(OperationState.SCALING, message)
    if keeping:
        message = (
            f"{', '.join(keeping)} is kept because its volume has data that an in-place Restore replaced. Set "
            f"the annotation {terminating_pvcs.FORGET_REPLACED} when that data is no longer needed."
        )
        return Verdict.working(OperationState.SCALING, message)
    if leaving:
        explanation = _explain_delayed_removal(facts, lease, leaving)
        return Verdict.working(OperationState.SCALING, f"Removing {', '.join(leaving)}.{explanation}")
    return None


def _readiness(facts: ClusterSnapshot) -> Verdict:
    """Return the verdict for a cluster that serves, and on which no operation is under way."""
    desired = facts.desired
    unready = [i for i in facts.instances if i.name in desired.instances and not is_instance_ready(i)]
    if unready:
        details = "; ".join(f"{i.name}: {describe(i)}" for i in unready)
        return Verdict.working("InstancesNotReady", details)
    unaware = [i.name for i in facts.instances if i.agent and i.agent.config_generation < facts.config_generation]
    if unaware:
        message = f"Waiting for {', '.join(unaware)} to apply the configuration."
        return Verdict.working("ApplyingConfiguration", message)
    if facts.follows:  # the write pooler of a replica cluster admits no clients before a promotion
        details = f"{facts.holder} follows {desired.source}, {_replicas(facts)}."
        return Verdict.ready("AllInstancesReady", details)
    if pooler_message := describe_unready_poolers(facts):
        return Verdict.working("PoolerNotReady", pooler_message)
    return Verdict.ready("AllInstancesReady", f"{facts.holder} is primary, {_replicas(facts)}.")


def _explain_delayed_removal(facts: ClusterSnapshot, lease: LeaseState, leaving: list[str]) -> str:
    """Return a sentence that explains why the leaving instances have not been removed yet."""
    if facts.short_of_copies:
        electable = [
            i for i in facts.instances if i.name in facts.desired.instances and i.name not in facts.desired.nonvoting
        ]
        awaited = "; ".join(f"{i.name}: {describe(i)}" for i in electable if i.name != facts.holder)
        stays = "stay" if len(leaving) > 1 else "stays"
        return (
            f" {facts.holder} acknowledges writes alone, so {', '.join(leaving)} {stays} until another replica has "
            f"caught up ({awaited})."
        )
    held = [i for i in leaving if lease.names_instance(i)]
    if not held:
        return ""
    return f" The primary releases {', '.join(held)} when {max(lease.k, 1)} of the remaining replicas have caught up."


def writes_stopped(facts: ClusterSnapshot) -> Verdict | None:
    """Return a verdict if the primary's volume is full. Only a user can decide how much larger it may become."""
    holder = facts.primary
    if holder is None or holder.agent is None or not holder.agent.writes_stopped:
        return None
    claim = holder.claim
    if claim is not None and (
        claim.requested < facts.desired.storage or (claim.capacity or claim.requested) < claim.requested
    ):
        detail = f" Its PVC reports: {claim.resizing}." if claim.resizing else ""
        return Verdict.working("VolumeGrowing", f"The volume of {holder.name} is full and is being expanded.{detail}")
    fix = how_to_add_space(shared_disk=holder.agent.shared_disk)
    archive = holder.agent.archive
    if archive is not None and archive.pending and archive.error:
        message = (
            f"The volume of {holder.name} is full{free_space_note(holder)}, so writes are stopped. "
            f"{archive.pending} WAL files cannot be archived (see ArchivingWal), and are removed as soon as they are. "
            f"{fix} if the store cannot be repaired soon. Avoid restarts meanwhile, because each one uses more space."
        )
        return Verdict.stalled("VolumeFull", message)
    if not facts.serving:
        message = f"The volume of {holder.name} is full, and PostgreSQL does not accept clients yet. {fix}."
        return Verdict.stalled("VolumeFull", message)
    message = (
        f"The volume of {holder.name} is full{free_space_note(holder)} and no replica has enough free space to take "
        f"over, so writes are stopped; reads continue. {fix}. To free up space instead, "
        "begin a session with SET default_transaction_read_only = off and DROP or TRUNCATE what is not "
        "needed."
    )
    return Verdict.stalled("VolumeFull", message)


def not_committing(facts: ClusterSnapshot) -> Verdict | None:
    """Return a verdict if the primary admits clients but their writes hang or fail."""
    holder = facts.primary
    if holder is None or holder.agent is None or not holder.agent.stuck:
        return None
    return Verdict.working("NotCommitting", f"{holder.name} cannot commit writes: {holder.agent.stuck}.")


def free_space_note(instance: Instance) -> str:
    if instance.agent is None or instance.agent.free_bytes is None or instance.agent.total_bytes is None:
        return ""
    return f" ({instance.agent.free_bytes >> 20} of {instance.agent.total_bytes >> 20} MiB are free)"


def describe_unready_poolers(facts: ClusterSnapshot) -> str:
    """Return a message about poolers that lack ready Pods, or an empty string if none does."""
    messages = []
    for name in facts.desired.poolers:
        pooler = next((p for p in facts.poolers if p.name == name), None)
        if pooler is None:
            messages.append(f"{name} is being created")
        elif min(pooler.ready, pooler.current) < pooler.wanted:
            cause = f" ({pooler.refusal})" if pooler.refusal else ""
            messages.append(f"{name}: {min(pooler.ready, pooler.current)} of {pooler.wanted} Pods are ready{cause}")
    return "; ".join(messages)


def _replicas(facts: ClusterSnapshot) -> str:
    count = len(facts.desired.instances) - 1
    if count == 0:
        return "it is the only instance"
    return "1 replica is ready" if count == 1 else f"{count} replicas are ready"


def is_instance_ready(instance: Instance) -> bool:
    return (
        instance.pod is not None
        and instance.pod.ready
        and not instance.pod.terminating
        and instance.agent is not None
        and instance.agent.ready
    )


def describe(i: Instance) -> str:
    """Return a message that explains why an instance is not ready."""
    if i.claim is not None and i.claim.terminating:
        return "its volume is being deleted, and will be removed with its Pod"
    if i.pod is None:
        return "its Pod is being created" if i.claim is not None else "it has no volume"
    if i.pod.terminating:
        return "its Pod is stopping"
    if not i.pod.node:
        return f"its Pod has no node ({i.pod.waiting})" if i.pod.waiting else "its Pod is waiting for a node"
    if not i.pod.running:
        return f"its container is not running ({i.pod.waiting})" if i.pod.waiting else "its container is starting"
    if i.agent is None:
        return "its agent does not answer"
    if i.agent.starved_since is not None and not i.agent.reason:
        return f"it has received no WAL since {rfc3339(i.agent.starved_since)}"
    return i.agent.reason or i.agent.state


def _describe_creation(facts: ClusterSnapshot) -> str:
    messages = [f"{i.name}: {describe(i)}" for i in facts.instances if not is_instance_ready(i)]
    return "; ".join(messages) or "Waiting for the first primary to accept clients."


def _not_serving(facts: ClusterSnapshot, memory: SavedState, now: datetime) -> Verdict:
    lease = facts.lease
    assert lease is not None
    primary = facts.primary
    pod = primary.pod if primary is not None else None
    if pod is not None and pod.ready and not any(i.agent for i in facts.instances):
        return _unreachable(facts)

    downtime = now - memory.down_since if memory.down_since is not None else timedelta(0)
    state = describe(primary) if primary is not None else "it does not exist"
    is_volume_lost = primary is not None and pod is None and primary.claim is None
    if is_volume_lost:
        state = "its volume is gone"
    if primary is not None and primary.agent is not None and primary.agent.role == "primary":
        return _gate_closed_verdict(facts, lease, primary.agent.gate_reason or state, downtime)
    if lease.mode == "async":
        return _no_async_primary(facts, state, downtime)

    voter_names = {voter.instance for voter in lease.voters}
    voters = [i for i in facts.instances if i.agent is not None and i.name in voter_names]
    if lease.mode == "quorum" and len(voters) < lease.election_quorum:
        message = (
            f"The primary {facts.holder} is gone ({state}), and only {len(voters)} of {lease.election_quorum} "
            "voters needed for an election answer. Bring their nodes or volumes back; data is never "
            f"discarded automatically. {_takeover_instructions(facts)}{_election_refusals(facts)}"
        )
        if pod is not None and pod.running and downtime < STARTUP_GRACE:
            return Verdict.working("Starting", f"{facts.holder}: {state}")
        is_stalled = downtime >= STALLED_AFTER
        return Verdict(Readiness.STALLED if is_stalled else Readiness.WORKING, "QuorumLost", message)

    if len(facts.desired.instances) == 1 or lease.mode == "alone":
        return _no_lone_primary(facts, state, downtime, is_volume_lost=is_volume_lost)
    if facts.returned is not None and _has_only_copied_voters(facts, lease):
        message = (
            "The primary and all voters now run on other volumes, such as restored snapshots, so none is elected. "
            f"{_takeover_instructions(facts)}"
        )
        return Verdict.stalled("QuorumLost", message)
    message = (
        f"{facts.holder} is unavailable ({state}); the replicas are electing a new primary.{_election_refusals(facts)}"
    )
    return Verdict.working("FailingOver", message)


def _has_only_copied_voters(facts: ClusterSnapshot, lease: LeaseState) -> bool:
    """Return whether every voter's instance has data, but not the incarnation that may vote."""
    for voter in lease.voters:
        instance = facts.get(voter.instance)
        if instance is None or instance.agent is None or instance.agent.incarnation in ("", voter.incarnation):
            return False
    return bool(lease.voters)


def _no_lone_primary(facts: ClusterSnapshot, state: str, downtime: timedelta, *, is_volume_lost: bool) -> Verdict:
    """Return the verdict for an unavailable primary that acknowledged writes without a replica."""
    if (pvc_verdict := terminating_pvcs.verdict(facts)) is not None:
        return pvc_verdict
    if facts.returned is not None:
        return _changed_volume_verdict(facts, facts.returned)
    if len(facts.desired.instances) == 1 or (downtime < STARTUP_GRACE and not is_volume_lost):
        return Verdict.working("Starting", f"{facts.holder}: {state}")
    message = (
        f"{facts.holder} acknowledged writes alone before it was lost ({state}). The replicas may lack "
        "some of them, so none is elected. Bring its node or volume back, or restore a backup. "
        f"{_takeover_instructions(facts)}"
    )
    is_stalled = is_volume_lost or downtime >= STALLED_AFTER
    return Verdict(Readiness.STALLED if is_stalled else Readiness.WORKING, "PrimaryMissing", message)


def _gate_closed_verdict(facts: ClusterSnapshot, lease: LeaseState, cause: str, downtime: timedelta) -> Verdict:
    """Return the verdict for a primary whose connection gate is still closed.

    The primary has all data that was not given up, so any lost replica can safely be re-cloned.
    """
    message = f"{facts.holder} is primary but does not accept clients yet: {cause}"
    electable = set(facts.desired.instances) - {facts.holder, *facts.desired.nonvoting}
    others = [i for i in facts.instances if i.name in electable]
    lost = [i.name for i in others if i.agent is None]
    needed = max(lease.k if lease.mode == "quorum" else facts.desired.number, 1)
    if downtime < LOST_AFTER or not lost or len(others) - len(lost) >= needed:
        return Verdict.working("DoorClosed", message)
    objects = " ".join(f"pvc/{name} pod/{name}" for name in lost)
    verb = "do" if len(lost) > 1 else "does"
    message += (
        f". {' and '.join(lost)} {verb} not answer: bring the nodes back or, if "
        f"they are permanently lost, re-clone with `kubectl delete {objects}`."
    )
    return Verdict.stalled("DoorClosed", message)


def _unreachable(facts: ClusterSnapshot) -> Verdict:
    """Return the verdict when the primary's Pod is ready but the operator cannot reach any agent."""
    message = (
        f"The Pod of {facts.holder} is ready, so clients are most likely served, but the operator cannot "
        "reach any instance on TCP 7443. Unless a node has just restarted, allow that traffic in the namespace's "
        "NetworkPolicies (manifests/samples/network-policy.yaml)."
    )
    return Verdict.working("AgentsUnreachable", message)


def _changed_volume_verdict(facts: ClusterSnapshot, instance: Instance) -> Verdict:
    """Return the verdict for a primary that led alone and now runs on a different volume.

    Only a user knows whether that is the original volume or a copy from before the last writes.
    """
    claim = f"PVC {instance.name}, UID {instance.claim.uid}" if instance.claim is not None else "its PVC is gone"
    message = (
        f"{instance.name} acknowledged writes alone, and now runs on another volume ({claim}). The original volume "
        "under a new PVC has all data, but one created from a snapshot lacks later writes. To continue with "
        f"this volume's data, run `matriarch promote {facts.desired.cluster} {instance.name} --force`."
    )
    if instance.agent is None or instance.agent.role != "replica":
        return Verdict.working("PrimaryMissing", f"{message} It is not up yet: {describe(instance)}.")
    return Verdict.stalled("PrimaryMissing", message)


def _takeover_instructions(facts: ClusterSnapshot) -> str:
    """Return the instructions for a forced takeover, which loses writes."""
    replicas = [i.name for i in facts.instances if i.agent is not None and i.agent.role == "replica"]
    if not replicas:
        return "No replica is running that could be promoted by force."
    target = replicas[0] if len(replicas) == 1 else "INSTANCE"
    return (
        f"To continue with the data on {' or '.join(replicas)} and lose any later writes, run `matriarch "
        f"promote {facts.desired.cluster} {target} --force`."
    )


def _election_refusals(facts: ClusterSnapshot) -> str:
    """Return the replicas' own reasons for not electing a primary, or an empty string if they report none."""
    messages = [
        f"{i.name} reports: {i.agent.refusal}." for i in facts.instances if i.agent is not None and i.agent.refusal
    ]
    return " " + " ".join(messages) if messages else ""


def _no_async_primary(facts: ClusterSnapshot, state: str, downtime: timedelta) -> Verdict:
    """Return the verdict in mode `async`, where a replica with little lag takes over after the Lease expires."""
    message = f"{facts.holder} is unavailable ({state}). If it restarts in place, nothing is lost;"
    message += f" otherwise a replica takes over after 15 s.{_election_refusals(facts)}"
    if downtime >= STARTUP_GRACE:  # no replica was close enough to be elected
        message += f" {_takeover_instructions(facts)}"
    return Verdict.working("FailingOver", message)


def without_stream(facts: ClusterSnapshot, instance: Instance, now: datetime) -> str:
    """Return a message if a replica has not streamed for a minute although the primary serves, else an empty string.

    If the agent answers, its own report decides. It may be cloning, or replaying local WAL before it streams.
    """
    if not facts.serving or instance.name not in facts.desired.instances or facts.stream_of(instance.name) is not None:
        return ""
    if instance.agent is not None and instance.agent.starved_since is not None:
        advice = f"check its log, and whether it can reach port 5432 of {facts.holder} (network, NetworkPolicies)"
        since = rfc3339(instance.agent.starved_since)
        return (
            f"{instance.name} has not streamed from {facts.holder} since {since}, although both are running: "
            f"{instance.agent.reason or advice}"
        )
    if instance.agent is not None or (instance.pod is not None and instance.pod.ready):
        return ""
    if instance.pod is None and instance.name in facts.memory.placed:
        return ""  # the Pod was deleted since the last reconcile, and is being recreated

    pod = instance.pod
    ready_changed = pod.ready_changed if pod is not None else None  # None for a missing or unscheduled Pod
    unready_since = ready_changed or facts.memory.not_ready_since
    if ready_changed is None and unready_since is not None and pod is not None and pod.created is not None:
        unready_since = max(unready_since, pod.created)  # the Pod may be new in a rollout that started long ago
    if unready_since is None or now - unready_since < STREAMING_GRACE:
        return ""
    since = f" since {rfc3339(ready_changed)}" if ready_changed is not None else ""
    return f"{instance.name} has not streamed from {facts.holder}{since}: {describe(instance)}"
