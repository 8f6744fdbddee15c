"""Replace or restart instances without taking away more than the cluster can spare.

Replicas are updated first, one at a time and only while enough others stream. A switchover follows, and the former
primary is then updated as a replica. The order is reversed when a parameter is lowered that must be at least as high on
a standby as on the primary: the primary then restarts first, in place. A single instance is restarted in place. An
instance whose PVC was deleted is replaced like an outdated one, once other instances have its data
(`terminating_pvcs.py`). A MaintenanceSchedule can hold a rollout until its window opens.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from matriarch.decide.cluster import terminating_pvcs
from matriarch.decide.cluster.actions import Action, BeginSwitchover, DeletePod, RestartPostgres
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance
from matriarch.decide.cluster.switchover import best_target
from matriarch.decide.ha.election import DEFAULT_PRIORITY
from matriarch.decide.verdict import Readiness, Verdict

STANDBY_NEEDS = frozenset(
    {
        "max_connections",
        "max_locks_per_transaction",
        "max_prepared_transactions",
        "max_wal_senders",
        "max_worker_processes",
    }
)
"""Parameters that must be at least as high on a standby as on its primary (PostgreSQL 17 manual, 26.4.3)."""

UNREADY_TIMEOUT = timedelta(minutes=5)
"""An outdated instance that runs but has not been ready for this long is replaced, as the new spec may fix it."""

UNRESPONSIVE_TIMEOUT = timedelta(hours=1)
"""The same if its agent does not answer. A clone can load the CPU or the disk so much that the answer is late."""

REMOUNTED_AFTER = timedelta(minutes=1)
"""An instance that is down on a read-only volume for this long gets a new Pod, which is the only way to remount it."""

MIN_KILLED_POD_AGE = timedelta(minutes=2)
"""The minimum age at which a Pod whose container keeps being killed is replaced.

The kubelet doubles its restart back-off after each exit, up to five minutes, and a new Pod resets it.
"""

CATCH_UP_TIMEOUT = timedelta(minutes=10)
"""A replica that has run for this long and still does not acknowledge commits is not expected to catch up."""
SCHEDULING_TIMEOUT = timedelta(minutes=30)
"""How long an unscheduled Pod counts as possibly blocked by the new spec, which gives a user time to correct it.

After that, the Pod's node is assumed to be gone for good, and the other instances stop waiting for it.
"""


LOCKED_OUT = "its ServiceAccount was deleted, and the API server rejects its token"


def _locked_out(facts: ClusterSnapshot, instance: Instance) -> bool:
    """Return whether the API server rejects the agent's token, so that it can neither be elected nor write the Lease.

    A primary in mode `alone` needs neither, and can wait for the kubelet to deliver a new token.
    """
    return (
        instance.pod is not None and instance.pod.locked_out and facts.lease is not None and facts.lease.mode != "alone"
    )


def needs_replacement(facts: ClusterSnapshot, instance: Instance) -> bool:
    """Return whether the instance needs a new Pod as a repair, whatever the spec."""
    return terminating_pvcs.has_terminating_pvc(instance) or _locked_out(facts, instance)


def outdated(facts: ClusterSnapshot, instance: Instance) -> bool:
    """Return whether the Pod differs from the desired one, is locked out of the API server, or has a deleted PVC."""
    if instance.pod is None or instance.pod.terminating:
        return False
    if needs_replacement(facts, instance):
        return True
    restart = facts.desired.restart is not None and instance.pod.restart != facts.desired.restart
    return instance.pod.hash != instance.wanted_hash or restart


def replace_broken_pods(facts: ClusterSnapshot, now: datetime, *, waits: bool = False) -> Sequence[Action]:
    """Return deletions for Pods that serve no clients, so that replacing them costs nothing and may fix them.

    This covers Pods whose volume became read-only, replicas that wait in a long back-off after being killed, and
    outdated Pods as follows:

    - All whose container is not running are replaced. If an up-to-date Pod is not running either, only those that have
      been unready for long are replaced, because a container that ran out of memory will restart while the new spec may
      not work.
    - Those that run but are not ready are replaced one at a time, and not while they are copying data.
    - A Pod whose agent reports that it serves waits for its turn in the rollout, whatever the kubelet reports.

    `waits` means that only an operator upgrade made the Pods outdated, and that other clusters go first. A restarting
    container then keeps its old image, rather than getting a new one that may not even exist.
    """
    replaceable = [instance for instance in facts.instances if not terminating_pvcs.must_keep_pod(facts, instance)]
    desired = [instance for instance in replaceable if instance.name in facts.desired.instances]
    deletions = [*_replace_read_only(replaceable, now), *_replace_killed(facts, desired, now)]
    if waits and facts.tried_by:
        return deletions  # the new image may not even exist

    out_of_date = [instance for instance in desired if outdated(facts, instance)]
    deletions += _replace_stopped(facts, out_of_date, now, waits=waits)
    return deletions or _replace_first_unready(facts, out_of_date, now)


def _replace_read_only(instances: Sequence[Instance], now: datetime) -> Iterator[DeletePod]:
    for instance in instances:
        pod = instance.pod
        if pod is None or pod.terminating or instance.agent is None:
            continue
        if instance.agent.read_only and _unready_for(instance, REMOUNTED_AFTER, now):
            yield DeletePod(instance.name, pod.uid, "its volume became read-only, and a new Pod remounts it")


def _replace_killed(facts: ClusterSnapshot, instances: Sequence[Instance], now: datetime) -> Iterator[DeletePod]:
    for instance in instances:
        pod = instance.pod
        if pod is None or not pod.killed or pod.terminating:
            continue
        if pod.created is None or now - pod.created < MIN_KILLED_POD_AGE:
            continue
        if facts.serving and instance.name != facts.holder and not outdated(facts, instance):
            cause = "it was killed, and the restart back-off would take minutes"
            yield DeletePod(instance.name, pod.uid, cause, replaced=True)


def _replace_stopped(
    facts: ClusterSnapshot, instances: Sequence[Instance], now: datetime, *, waits: bool
) -> Iterator[DeletePod]:
    stopped = [instance for instance in facts.instances if instance.pod is not None and not instance.pod.running]
    new_spec_may_fail = any(
        instance.name in facts.desired.instances and not outdated(facts, instance) for instance in stopped
    )
    for instance in instances:
        pod = instance.pod
        if pod is None or pod.running:
            continue
        may_restart = pod.node and not _is_unready_too_long(instance, now)
        if may_restart and (new_spec_may_fail or waits):
            continue
        state = pod.waiting or "not running"
        yield DeletePod(instance.name, pod.uid, f"it could not start ({state}) and is out of date", replaced=waits)


def _replace_first_unready(facts: ClusterSnapshot, instances: Sequence[Instance], now: datetime) -> list[DeletePod]:
    is_any_copying = any(_may_be_copying(instance, now) for instance in facts.instances)
    for instance in instances:
        pod = instance.pod
        if pod is None or pod.ready or _serves(instance) or _may_be_copying(instance, now):
            continue
        holds_lease = instance.name == facts.holder
        if holds_lease and is_any_copying and instance.agent is not None and instance.agent.role == "primary":
            continue  # a replica is cloning from this primary, which may be waiting for it before admitting clients
        if _is_unready_too_long(instance, now) or (holds_lease and _locked_out(facts, instance)):
            return [DeletePod(instance.name, pod.uid, "it did not become ready and is out of date", replaced=True)]
    return []


def _may_be_copying(instance: Instance, now: datetime) -> bool:
    if instance.agent is not None:
        return instance.agent.state in _COPYING
    is_starting = (
        instance.pod is not None and instance.pod.running and not instance.pod.ready and not instance.pod.locked_out
    )
    return is_starting and not _unready_for(instance, UNRESPONSIVE_TIMEOUT, now)


def _is_unready_too_long(instance: Instance, now: datetime) -> bool:
    return _unready_for(instance, UNREADY_TIMEOUT, now)


def _unready_for(instance: Instance, time: timedelta, now: datetime) -> bool:
    since = instance.pod.ready_changed if instance.pod is not None and not instance.pod.ready else None
    return since is not None and now - since >= time


_COPYING = frozenset({"cloning", "rewinding", "initializing"})


def is_held(facts: ClusterSnapshot) -> bool:
    """Return whether the rollout waits for the maintenance window.

    A requested restart, a deleted PVC or a rejected token releases the whole rollout, because the primary needs an
    up-to-date replica to hand over to. Failovers, lost Pods and `replace_broken_pods` never wait.
    """
    restart = facts.desired.restart
    urgent = any(
        needs_replacement(facts, i) or restart not in (None, i.pod.restart)
        for i in facts.instances
        if i.pod is not None and i.name in facts.desired.instances
    )
    return facts.restarts_held_until is not None and not urgent


def note_hold(facts: ClusterSnapshot, verdict: Verdict) -> Verdict:
    """Return the verdict, with a note if restarts wait for the maintenance window. The cluster stays Ready."""
    if verdict.readiness is not Readiness.READY or not is_held(facts):
        return verdict
    note = f"Restarts wait for the maintenance window at {facts.restarts_held_until:%Y-%m-%d %H:%M} UTC."
    return replace(verdict, message=f"{verdict.message} {note}")


def step(facts: ClusterSnapshot, now: datetime) -> tuple[Sequence[Action], Verdict | None]:
    """Return the actions for the next instance that can be updated now, and a verdict on the rollout."""
    instances = [i for i in facts.instances if i.name in facts.desired.instances]
    due = [i for i in instances if outdated(facts, i) or (i.agent is not None and i.agent.pending)]
    if not due or is_held(facts):
        return (), None
    actions, verdict = _next_restart(facts, instances, due, now)
    deleted_pvcs = [i.name for i in due if terminating_pvcs.has_terminating_pvc(i)]
    if verdict is not None and deleted_pvcs:
        message = f"{verdict.message} This replaces the volumes whose PVCs were deleted: {', '.join(deleted_pvcs)}."
        verdict = replace(verdict, message=message)
    return actions, terminating_pvcs.verdict(facts) or verdict


def _next_restart(
    facts: ClusterSnapshot, instances: list[Instance], due: list[Instance], now: datetime
) -> tuple[Sequence[Action], Verdict | None]:
    if facts.tried_by and any(outdated(facts, i) for i in due):
        return (), _restart_pending(
            due, f"waiting until {facts.tried_by} has shown that Pods start with the new image."
        )
    if (cause := _waits_for(facts, instances)) is not None:
        return (), _restart_pending(due, cause)

    primary = next((i for i in instances if i.name == facts.holder), None)
    if len(instances) == 1 and primary is not None:
        return _restart_only_instance(facts, primary)
    if primary is not None and (lowered := _lowered_parameters(primary)):
        message = f"Restarting {primary.name} in place: the primary must be the first to lower {', '.join(lowered)}."
        return [RestartPostgres(primary.name, in_place=True)], Verdict.working("RollingUpdate", message)

    replicas = [i for i in due if i.name != facts.holder]
    replicas.sort(key=lambda i: (facts.desired.priorities.get(i.name, DEFAULT_PRIORITY), i.name))
    irreplaceable = [i for i in replicas if terminating_pvcs.must_keep_pod(facts, i)]
    postponed_clone: Verdict | None = None
    for replica in replicas:
        if replica in irreplaceable:
            continue
        if _can_spare(facts, replica, now):
            return _restart_replica(facts, replica)
        verdict = _cannot_spare_verdict(facts, replica)
        if not terminating_pvcs.has_terminating_pvc(replica):
            return (), verdict
        postponed_clone = verdict  # enough replicas may never stream, so continue with the others

    if postponed_clone is not None and primary not in due:
        return (), postponed_clone
    if irreplaceable and primary not in due:
        cause = (
            "waiting because its volume has the only copy of some data. If an in-place Restore replaced that data, "
            f"set the annotation {terminating_pvcs.FORGET_REPLACED}."
        )
        return (), _restart_pending(irreplaceable, cause)
    if primary is not None and {i.name for i in instances} <= {primary.name, *facts.desired.nonvoting}:
        return _restart_only_instance(facts, primary)
    return _primary_last(facts, primary)


def _restart_pending(instances: Sequence[Instance], cause: str) -> Verdict:
    names = ", ".join(instance.name for instance in instances)
    return Verdict.working("RollingUpdate", f"Restart pending for {names}; {cause}")


def _cannot_spare_verdict(facts: ClusterSnapshot, replica: Instance) -> Verdict:
    message = f"Restart pending for {replica.name}; waiting until enough other replicas stream."
    if terminating_pvcs.has_terminating_pvc(replica):
        message += " Raise spec.instances until it has a new volume, because re-cloning takes a long time."
    elif _locked_out(facts, replica):
        message = (
            f"The API server rejects {replica.name} because its ServiceAccount was deleted. Kubernetes "
            "issues a new token within an hour; until then a failover may not be possible."
        )
    return Verdict.working("RollingUpdate", message)


def _restart_replica(facts: ClusterSnapshot, replica: Instance) -> tuple[Sequence[Action], Verdict]:
    note = Verdict.working("RollingUpdate", f"Restarting {replica.name}.")
    if outdated(facts, replica) and replica.pod is not None:
        cause = LOCKED_OUT if _locked_out(facts, replica) else "rolling update"
        return [DeletePod(replica.name, replica.pod.uid, cause, replaced=True)], note
    return [RestartPostgres(replica.name, in_place=False)], note


def _restart_only_instance(facts: ClusterSnapshot, instance: Instance) -> tuple[Sequence[Action], Verdict]:
    note = Verdict.working("RollingUpdate", f"Restarting {instance.name}, the only instance that can be primary.")
    if outdated(facts, instance) and instance.pod is not None and not terminating_pvcs.must_keep_pod(facts, instance):
        return [DeletePod(instance.name, instance.pod.uid, "update of the only instance", replaced=True)], note
    if instance.agent is None or not instance.agent.pending:
        return (), note
    return [RestartPostgres(instance.name, in_place=True)], note


def _primary_last(facts: ClusterSnapshot, holder: Instance | None) -> tuple[Sequence[Action], Verdict | None]:
    if holder is None:
        return (), None
    current = frozenset(
        i.name for i in facts.instances if not outdated(facts, i) and not (i.agent is not None and i.agent.pending)
    )
    target = best_target(facts, among=current & frozenset(facts.desired.instances))
    if target is None:
        message = f"Restart pending for {holder.name}; waiting for a replica that can take over."
        return (), Verdict.working("RollingUpdate", message)
    if holder.pod is not None and _locked_out(facts, holder) and not terminating_pvcs.has_terminating_pvc(holder):
        # The primary cannot record a switchover target in the Lease, so an election replaces it.
        note = Verdict.working("RollingUpdate", f"Restarting {holder.name}; a replica will take over.")
        return [DeletePod(holder.name, holder.pod.uid, LOCKED_OUT, replaced=True)], note
    note = Verdict.working("RollingUpdate", f"Switching over from {holder.name} to {target}.")
    return [BeginSwitchover(holder.name, target, "rolling update")], note


def _waits_for(facts: ClusterSnapshot, instances: list[Instance]) -> str | None:
    """Return what the rollout must wait for, or None. Disrupting an already degraded cluster would not help.

    An unscheduled instance does not block the others. Neither does a running instance that receives no WAL, which may
    last for long. `_can_spare` still checks that enough replicas stream.
    """
    for i in instances:
        if i.pod is None or i.pod.terminating:
            return f"waiting for the Pod of {i.name}."
        # The kubelet reports a Pod as unready only after three failed probes, and a server that was just restarted may
        # not come back. The agent's report therefore counts too.
        ready = i.pod.ready and (i.agent is None or i.agent.ready)
        if i.pod.node and not ready and not _only_lacks_wal(i) and not (_serves(i) and outdated(facts, i)):
            return f"waiting for {i.name} to become ready."
        if i.pod.node and i.agent is None:
            return f"waiting for the agent of {i.name} to answer."
    if not facts.serving and len(instances) > 1:
        return "waiting for a primary that accepts clients."
    return None


def _serves(instance: Instance) -> bool:
    return instance.agent is not None and instance.agent.ready


def _only_lacks_wal(instance: Instance) -> bool:
    return instance.agent is not None and instance.agent.starved_since is not None and instance.agent.state == "running"


def _can_spare(facts: ClusterSnapshot, instance: Instance, now: datetime) -> bool:
    """Return whether the cluster can spare replica `instance` for a restart.

    It can if k other voters stream (one in mode `async`, which has no k), or if `instance` does not acknowledge
    commits. If the Pod's spec changes while another Pod is unscheduled, one more voter is required, because the new
    spec may leave this Pod unschedulable too.

    It also can if all other replicas that could ever vote are streaming, since a pause in writes is then unavoidable.
    There are two exceptions. Writes must not wait for a whole re-clone. And a primary that is locked out cannot renew
    the Lease, so only k voters keep it from fencing itself.
    """
    lease = facts.lease
    if instance.name in facts.desired.nonvoting:
        return lease is not None
    if lease is None or instance.name not in facts.streaming_voters:
        # The replica does not acknowledge commits now. Wait only if it is about to, because the cluster is then still
        # starting. One that has run for long will not catch up, and the change may be meant to fix it.
        since = instance.pod.created if instance.pod is not None else None
        return lease is not None and (lease.mode != "alone" or (since is not None and now - since >= CATCH_UP_TIMEOUT))

    streaming = facts.streaming_voters - {instance.name}
    required_voters = max(lease.k, 1)
    spec_changes = instance.pod is not None and instance.pod.hash != instance.wanted_hash
    if spec_changes and any(_awaits_scheduling(peer, now) for peer in facts.instances):
        required_voters += 1
    if len(streaming) >= required_voters:
        return True

    possible_voters = set(facts.desired.instances) - {facts.holder, instance.name, *facts.desired.nonvoting}
    writes_would_await_clone = terminating_pvcs.has_terminating_pvc(instance) and facts.desired.required
    primary = facts.primary
    can_renew_lease = primary is None or not _locked_out(facts, primary)
    return possible_voters <= streaming and not writes_would_await_clone and can_renew_lease


def _awaits_scheduling(instance: Instance, now: datetime) -> bool:
    if instance.pod is None or instance.pod.node or instance.pod.running:
        return False
    return instance.pod.created is None or now - instance.pod.created < SCHEDULING_TIMEOUT


def _lowered_parameters(instance: Instance) -> list[str]:
    if instance.agent is None:
        return []
    lowered = []
    for name, (old, new) in sorted(instance.agent.pending.items()):
        if name in STANDBY_NEEDS and old.isdigit() and new.isdigit() and int(new) < int(old):
            lowered.append(name)
    return lowered
