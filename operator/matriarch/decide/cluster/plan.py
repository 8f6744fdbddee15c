"""Plan the next steps for a DatabaseCluster: its objects, volumes and Pods, scale-down, and the choice of primary.

Other code relies on these rules:
- Nothing is initialized while there is any evidence of earlier data. The Lease is created before any volume, never
  after.
- No incarnation that the Lease names is deleted. An instance is deleted only after the Lease marks it as leaving.
- A Pod waits only for others to get their nodes (`decide/cluster/scheduling_order.py`). The agents work out the order
  in which they start.
- A plan has at most one step that takes a working instance away, and none while another is in progress. See
  `decide/cluster/disruption.py`.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime, timedelta

from matriarch.decide.cluster import (
    hibernation,
    name_conflicts,
    placement_conflict,
    planned_steps,
    rollout,
    scheduling_order,
    storage_class,
    switchover,
    takeover_request,
    terminating_pvcs,
    upgrade,
    volume_replacement,
)
from matriarch.decide.cluster.actions import (
    Action,
    AdoptPod,
    Apply,
    CreateClaim,
    CreateLease,
    CreatePod,
    DeleteClaim,
    DeletePod,
    DiscardClaim,
    FinishErasure,
    ForgetErasure,
    GrowClaim,
    IssueCertificates,
    KeepPasswords,
    Label,
    MakePassword,
    MoveBootstrap,
    Plan,
    RecordDeletionPolicy,
    RecordEvent,
    Remove,
    RestoreLease,
    Resume,
    SetLeaving,
)
from matriarch.decide.cluster.assessment import STARTUP_GRACE, assess, describe
from matriarch.decide.cluster.disruption import one_disruption
from matriarch.decide.cluster.facts import ClusterSnapshot, DesiredCluster, Instance, SavedState
from matriarch.decide.cluster.given_passwords import waiting_verdict
from matriarch.decide.ha.lease import LeaseState
from matriarch.decide.ha.lease_recovery import RecoveredLease, is_behind, recover_lease
from matriarch.decide.replica_cluster import status as replica_cluster_status
from matriarch.decide.verdict import Readiness, Verdict

SHORT_POLL = 1.0  # seconds until the next reconcile while waiting for something that raises no event


def decide(facts: ClusterSnapshot, now: datetime) -> Plan:
    """Return the next steps. Carrying out any prefix of them and deciding again leads to the same end state."""
    plan = _plan_around_conflicts(facts, now)
    verdict = None
    if facts.rejected:
        wrong = "; ".join(facts.rejected)
        wrong += "" if wrong.endswith((".", "?")) else "."
        problem = f"{wrong} Until that is corrected, the cluster runs with its previous spec."
        verdict = Verdict.stalled("InvalidSpec", problem)
        if plan.verdict.readiness is not Readiness.READY and plan.verdict.reason not in name_conflicts.WAITING:
            # The plan's own verdict is more urgent.
            verdict = replace(plan.verdict, message=f"{plan.verdict.message} spec: {problem}")
    return plan if verdict is None else replace(plan, verdict=verdict)


def _plan_around_conflicts(facts: ClusterSnapshot, now: datetime) -> Plan:
    """Plan around foreign objects that have names this cluster needs, and leave those objects untouched."""
    if not facts.taken:
        return _decide(facts, now)
    if not name_conflicts.has_started(facts):
        return name_conflicts.refusal_plan(facts)
    facts = name_conflicts.drop_conflicting_objects(facts)
    return name_conflicts.drop_blocked_actions(_decide(facts, now), facts)


def _decide(facts: ClusterSnapshot, now: datetime) -> Plan:
    """Return the plan, preceded by recording the deletion policy if it has changed.

    The policy is recorded even if everything else is blocked, because that may be why a user deletes the cluster.
    """
    plan = _steps(facts, now)
    if facts.desired.hibernate and plan.verdict.reason in ("Restoring", "StartingRestored") and not plan.verdict.queued:
        plan = replace(plan, verdict=hibernation.postpone(plan.verdict, facts.closed_for or "the restored data"))
    if facts.policy_noted or facts.lease is None or facts.erasing:
        return plan
    return replace(plan, actions=(RecordDeletionPolicy(), *plan.actions))


def _steps(facts: ClusterSnapshot, now: datetime) -> Plan:
    if facts.lease_problem or _lease_is_missing(facts) or is_behind(facts.lease, facts.instances):
        return _without_lease(facts, now)
    memory = replace(switchover.update_saved_state(facts, now), placing_since=None)  # `_with_placement` sets it again
    if not facts.refusals:
        memory = replace(memory, storage=volume_replacement.record_edit(memory.storage, facts.desired))
    events = switchover.change_events(facts.memory, memory)
    if facts.suspended:  # checked before any blocker, because an invalid spec must not stop a running restore
        return (
            _plan_abandoned_hold(facts, memory, events)
            if facts.restore_problem
            else _plan_suspension(facts, memory, events)
        )
    forced, memory = takeover_request.handle_request(facts, memory, now)
    if forced:  # allowed even if the rest is blocked because the primary's volume is gone
        return Plan((*events, *forced), assess(facts, memory, None, now), memory, SHORT_POLL)
    if blocked := _blocked(facts):
        return Plan(tuple(events), blocked, memory, facts.desired.health_interval)
    if facts.erasing:
        return _after_erasure(facts, memory)
    if facts.awaited_passwords and facts.lease is None:
        return Plan(
            tuple(events),
            waiting_verdict(facts.awaited_passwords),
            memory,
            _idle_requeue_delay(facts, memory, now, SHORT_POLL * 2),
        )
    actions: list[Action] = [*events, *_children(facts)]
    if facts.lease is None:
        actions.append(CreateLease(bootstrap(facts.desired), facts.desired.replica, facts.desired.restore))
    elif facts.lease.epoch == 0 and facts.lease.bootstrap not in facts.desired.instances:
        actions.append(MoveBootstrap(bootstrap(facts.desired)))
    else:
        actions += scheduling_order.move_bootstrap(facts, now)
    if discarded := _discard_wrong_class(facts):
        verdict = Verdict.working("Creating", "Recreating the PVCs with the corrected storage class.")
        return Plan((*actions, *discarded), verdict, memory, SHORT_POLL)
    if facts.held:
        return _plan_awaiting_restore(facts, memory, actions)
    if facts.lease is not None and facts.lease.replacing:
        actions += rollout.replace_broken_pods(facts, now)
        return _with_placement(_plan_restored_data(facts, facts.lease, memory, actions), facts, now)
    if not facts.desired.hibernate:
        return _with_placement(hibernation.wake(_running(facts, memory, actions, now), facts, now), facts, now)
    if waits_for := hibernation.obstacle(facts, memory, now):
        plan = _with_placement(hibernation.wake(_running(facts, memory, actions, now), facts, now), facts, now)
        return replace(plan, verdict=hibernation.postpone(plan.verdict, waits_for))
    return hibernation.stop(facts, memory, actions, now)


def _with_placement(plan: Plan, facts: ClusterSnapshot, now: datetime) -> Plan:
    """Amend a plan that starts instances, so that none of them keeps another from its volume."""
    return scheduling_order.place_in_order(placement_conflict.resolve(plan, facts, now), facts, now)


def _discard_wrong_class(facts: ClusterSnapshot) -> list[Action]:
    """Delete the unprovisioned PVCs of a new cluster whose storage class was corrected, and their pending Pods."""
    actions: list[Action] = []
    if facts.lease is not None and facts.lease.epoch == 0:
        for instance in facts.instances:
            if instance.claim is not None and storage_class.has_wrong_class(
                instance.claim, instance.pod, facts.desired.storage_class
            ):
                if instance.pod is not None:
                    actions.append(DeletePod(instance.name, instance.pod.uid, "the storage class was corrected"))
                actions.append(DiscardClaim(instance.name, instance.claim.uid))
    return actions


def _running(facts: ClusterSnapshot, memory: SavedState, actions: list[Action], now: datetime) -> Plan:
    """Plan for a cluster whose instances should run."""
    actions += _volumes_and_pods(facts)
    leaving, removal_waits = planned_steps.admit(facts, _scale_down_actions(facts))
    steps, started, note = one_disruption(facts, memory, now, busy=any(isinstance(a, DeletePod) for a in leaving))
    steps, restart_waits = planned_steps.admit(facts, steps)
    actions += [*leaving, *steps]
    note = restart_waits or note or removal_waits
    memory = planned_steps.update_saved_state(facts, memory if restart_waits else started, actions, now)
    verdict = upgrade.note_pending_upgrade(
        facts, replica_cluster_status.assess(facts) or assess(facts, memory, note, now)
    )
    if storage_class.has_no_volumes(facts):
        verdict = next(filter(None, (storage_class.diagnose(i.claim, i.pod, now) for i in facts.instances)), verdict)
    memory = upgrade.update_saved_state(facts, memory, verdict)
    if verdict.readiness is Readiness.READY and not actions:
        return Plan((), verdict, memory, facts.desired.health_interval)
    again = SHORT_POLL if verdict.readiness is Readiness.WORKING else SHORT_POLL * 2
    return Plan(tuple(actions), verdict, memory, again if actions else _idle_requeue_delay(facts, memory, now, again))


def _idle_requeue_delay(facts: ClusterSnapshot, memory: SavedState, now: datetime, soonest: float) -> float:
    """Return the seconds until the next reconcile of a cluster that is not ready and has nothing to do.

    The delay is a sixtieth of the time that it has not been ready, because a node can be down for days and each
    reconcile examines everything. While no Pod runs there is no agent to poll, so the delay grows much faster. Pod
    events still trigger a reconcile at once.
    """
    lasts = (now - memory.not_ready_since).total_seconds() if memory.not_ready_since is not None else 0.0
    has_agents = any(i.pod is not None and i.pod.running for i in facts.instances)
    return max(soonest, min(lasts / 60 if has_agents else lasts, facts.desired.health_interval))


def _plan_awaiting_restore(facts: ClusterSnapshot, memory: SavedState, actions: list[Action]) -> Plan:
    """Plan for a cluster that awaits its initial Restore: create only the volume to fill, and start no Pod."""
    first = facts.lease.bootstrap if facts.lease is not None else bootstrap(facts.desired)
    instance = facts.get(first)
    if instance is None or instance.claim is None:
        actions.append(CreateClaim(first))
    name = facts.desired.restore_name
    if facts.restore_problem:
        message = (
            f"{facts.restore_problem} No instance of this cluster will start, and none ever had data: delete "
            "this resource and that Restore, which also deletes the volume, and create a new Restore."
        )
        verdict = Verdict.stalled("RestoreFailed", message)
    else:
        message = (
            f"Restore {name} is restoring the data to the volume of {first}; the instances start when it has finished."
        )
        verdict = Verdict.working("Restoring", message)
    return Plan(tuple(actions), verdict, memory, SHORT_POLL if actions else facts.desired.health_interval)


def _plan_suspension(facts: ClusterSnapshot, memory: SavedState, news: Iterable[Action]) -> Plan:
    """Delete all Pods for an in-place Restore.

    The primary's Pod is deleted first, so that its voters keep it from fencing itself during its clean shutdown.
    """
    if (last := terminating_pvcs.verdict(facts)) is not None:
        # Keep the Pods. The Restore then reports that the instances do not stop, and no data is lost.
        return Plan(tuple(news), last, memory, SHORT_POLL * 2)
    hold = facts.lease.filling if facts.lease else None
    name = facts.restore_name
    actions = [*news]
    cause = "PostgreSQL is being upgraded" if hold and hold.is_upgrade else f"Restore {name} is replacing the data"
    with_pod = [i for i in facts.instances if i.pod is not None]
    first = [i for i in with_pod if i.name == facts.holder] or with_pod
    actions += [DeletePod(i.name, i.pod.uid, cause) for i in first if i.pod is not None and not i.pod.terminating]
    message = f"Restore {name} is preparing the data that will replace this cluster's data; no instance runs meanwhile."
    return Plan(tuple(actions), Verdict.working("Restoring", message), memory, SHORT_POLL)


def _plan_restored_data(facts: ClusterSnapshot, lease: LeaseState, memory: SavedState, actions: list[Action]) -> Plan:
    """Plan for restored data that is authoritative, but that its instance has not yet recorded running on.

    No other instance may lead in the meantime.
    """
    first = facts.get(lease.bootstrap)
    if first is None or first.claim is None or first.claim.terminating:
        message = (
            f"The volume of {lease.bootstrap} was lost before any instance started on its restored data. The "
            "other volumes still have the old data: create a new in-place Restore with "
            "inPlace.skipSafetyBackup."
        )
        verdict = Verdict.stalled("RestoredDataMissing", message)
        return Plan(tuple(actions), verdict, memory, facts.desired.health_interval)
    actions += _volumes_and_pods(facts)
    message = (
        f"{first.name} is starting on the restored data: {describe(first)}. The other instances will then follow it."
    )
    return Plan(tuple(actions), Verdict.working("StartingRestored", message), memory, SHORT_POLL)


def _plan_abandoned_hold(facts: ClusterSnapshot, memory: SavedState, news: Iterable[Action]) -> Plan:
    """Remove the hold of a Restore or major upgrade that will not deliver its data."""
    assert facts.lease is not None
    assert facts.lease.filling is not None
    message = f"{facts.restore_problem} Nothing was replaced: {facts.desired.cluster} keeps its existing data."
    reason = "UpgradeRolledBack" if facts.lease.filling.is_upgrade else "RestoreGivenUp"
    actions = (*news, Resume(facts.lease.filling.restore), RecordEvent(reason, message, warning=True))
    return Plan(actions, Verdict.working(reason, message), memory, SHORT_POLL)


def _blocked(facts: ClusterSnapshot) -> Verdict | None:
    """Return a verdict if there is a reason to change nothing at all."""
    if facts.refusals:
        return Verdict.stalled("InvalidSpec", "; ".join(facts.refusals))
    if facts.follows and not facts.desired.source:
        return Verdict.stalled(
            "InvalidSpec",
            "This is a replica cluster, but spec.replica was removed: put it back. To promote the cluster, "
            "set replica.enabled: false with a promotionToken.",
        )
    if facts.certificates.broken:
        return Verdict.stalled("CertificatesUnreadable", f"{facts.certificates.broken}: restore it")
    return _data_lost_verdict(facts) if not facts.erasing else None


def _lease_is_missing(facts: ClusterSnapshot) -> bool:
    """Return whether there is no Lease despite evidence of earlier data. Nothing may be initialized in that case."""
    shown = any(i.claim is not None and not i.claim.sqlite for i in facts.instances) or bool(
        facts.memory.system_identifier
    )
    return facts.lease is None and not facts.lease_problem and shown


def _without_lease(facts: ClusterSnapshot, now: datetime) -> Plan:
    """Rewrite the Lease from the members' copies if that is safe. Until it is, only keep the members running."""
    cluster = facts.desired.cluster
    if facts.lease_problem:
        reason = "LeaseUnreadable"
        problem = f"The Lease {cluster} cannot be read ({facts.lease_problem})"
    elif facts.lease is None:
        reason = "LeaseLost"
        problem = f"The Lease {cluster} is gone"
    else:
        reason = "LeaseRolledBack"
        problem = f"The Lease {cluster} was restored from an older copy"
    recovered = recover_lease(facts.lease, facts.instances)
    if isinstance(recovered, RecoveredLease):
        message = f"{problem}; it is being rewritten from the copy on {recovered.source}."
        actions = (RestoreLease(recovered.state), RecordEvent(reason, message, warning=True))
        return Plan(actions, Verdict.working(reason, message), facts.memory, SHORT_POLL)
    claims = [i for i in facts.instances if i.claim is not None]
    if not claims:
        message = (
            f"{problem} and there are no volumes, but the status records database "
            f"{facts.memory.system_identifier}, so nothing is initialized. Restore a backup into a new "
            "cluster, or delete this resource to start over."
        )
        return Plan((), Verdict.stalled(reason, message), facts.memory, facts.desired.health_interval)
    message = (
        f"{problem}, so no primary can be elected and nothing is initialized. It cannot be rewritten: "
        f"{recovered.why}. Bring back the missing instances, restore the Lease from a newer etcd backup, or "
        "delete the volumes (and the resource) to start with an empty database."
    )
    since = now - facts.memory.not_ready_since if facts.memory.not_ready_since is not None else timedelta(0)
    readiness = Readiness.STALLED if since >= STARTUP_GRACE else Readiness.WORKING
    pods = [CreatePod(i.name) for i in claims if i.pod is None and i.claim is not None and not i.claim.terminating]
    steps = () if facts.refusals or facts.certificates.broken else (*_children(facts), *pods)
    plan = Plan(
        tuple(steps), Verdict(readiness, reason, message), replace(facts.memory, placing_since=None), SHORT_POLL
    )
    return scheduling_order.place_in_order(plan, facts, now)


def _data_lost_verdict(facts: ClusterSnapshot) -> Verdict | None:
    """Return a verdict if none of the Lease's members has a volume left. New, empty volumes would wait forever."""
    lease = facts.lease
    if lease is None or lease.epoch == 0 or lease.holder is None or facts.follows:
        return None  # a replica cluster clones its source again
    named = sorted({m.instance for m in (lease.holder, *lease.voters)})
    # In mode `alone` the newest writes are lost with the primary, but a forced takeover can still use any other volume
    # (`decide/ha/takeover.py`).
    if any(i.claim is not None for i in facts.instances if i.name in named or lease.mode == "alone"):
        return None
    return Verdict.stalled(
        "DataMissing",
        f"The Lease {facts.desired.cluster} records database {lease.system_identifier} on {', '.join(named)}, "
        "but none of their volumes exists. Bring a volume back, or restore a backup into a new cluster. To "
        "start with an empty database, delete this resource and that Lease, then recreate the resource.",
    )


def _after_erasure(facts: ClusterSnapshot, memory: SavedState) -> Plan:
    """Plan for a resource that was recreated while its data was being deleted on request."""
    claims = [i.claim for i in facts.instances if i.claim is not None]
    memory = replace(memory, system_identifier="", holder=None)
    if any(not c.terminating for c in claims):
        verdict = Verdict.working("Adopting", "Adopting the remaining volumes.")
        return Plan((ForgetErasure(),), verdict, memory, SHORT_POLL)
    if claims:
        verdict = Verdict.working("Erasing", "Waiting for the previous volumes to be deleted.")
        return Plan((), verdict, memory, SHORT_POLL)
    verdict = Verdict.working("Creating", "The previous data is deleted; creating a new cluster.")
    return Plan((FinishErasure(),), verdict, memory, 0.1)


def bootstrap(desired: DesiredCluster) -> str:
    """Return the instance that may run initdb. This is `spec.primary` if that names one of the instances."""
    if desired.primary is not None and desired.primary in desired.instances:
        return desired.primary
    return next((i for i in desired.instances if i not in desired.nonvoting), desired.instances[0])


def _children(facts: ClusterSnapshot) -> list[Action]:
    plan = facts.certificates
    actions: list[Action] = [Label(ref) for ref in facts.unlabelled]
    if plan.authority or plan.issue or plan.refresh:
        actions.append(IssueCertificates(plan))
    if facts.passwords_changed:
        actions.append(KeepPasswords())
    for secret in facts.passwords:
        event = None
        if secret in facts.kept_passwords:
            message = f"Secret {secret} or its password was deleted; it was restored with the same password."
            event = RecordEvent("PasswordRestored", message)
        elif facts.lease is not None and facts.lease.epoch > 0:
            message = f"Secret {secret} had no password; a new one was generated, and clients must read it again."
            event = RecordEvent("PasswordMade", message, warning=True)
        actions.append(MakePassword(secret, event))
    # Applying would replace their Pods too.
    held = {p.name for p in facts.poolers} if upgrade.awaits_turn(facts) else set()
    actions += [Apply(ref) for ref in facts.missing if ref.kind != "Deployment" or ref.name not in held]
    actions += [Remove(ref) for ref in facts.surplus]
    actions += [AdoptPod(instance) for instance in facts.unowned]
    return actions


def _must_run(facts: ClusterSnapshot, instance: Instance) -> bool:
    """Return whether the instance is in the spec, or is leaving but still needed.

    A leaving instance must run to hand over its role, to follow the primary while it is kept, and to report whether it
    keeps data that an in-place Restore replaced.
    """
    if instance.name in facts.desired.instances:
        return True
    if facts.lease is None or instance.claim is None:
        return False
    return facts.lease.names_instance(instance.name) or facts.short_of_copies or bool(facts.lease.replaced)


def _volumes_and_pods(facts: ClusterSnapshot) -> list[Action]:
    claims: list[Action] = []
    pods: list[Action] = []
    larger: list[Action] = []  # last, so that a storage class without volume expansion does not block the rest
    # A user may have expanded the volumes by hand and filled them, and a clone has to fit.
    largest = max((instance.claim.requested for instance in facts.instances if instance.claim is not None), default=0)
    if volume_replacement.allows_smaller_volume(facts):
        largest = 0
    for instance in facts.instances:
        if instance.pod is not None and instance.pod.finished and not instance.pod.terminating:
            if not terminating_pvcs.must_keep_pod(facts, instance):
                pods.append(DeletePod(instance.name, instance.pod.uid, "its Pod has terminated and will not restart"))
            continue
        if not _must_run(facts, instance):
            continue
        if (
            instance.claim is None
            and instance.name == facts.holder
            and facts.lease is not None
            and facts.lease.mode == "alone"
        ):
            continue  # only the original volume has the data, and an empty PVC would get in the way of its return
        if instance.claim is None:
            claims.append(CreateClaim(instance.name, largest if largest > facts.desired.storage else 0))
        elif instance.claim.terminating:
            continue  # a new Pod would keep a PVC alive that a user has deleted
        elif (
            instance.claim.bound
            and instance.claim.requested < facts.desired.storage
            and _is_worth_growing(facts, instance)
        ):
            larger.append(GrowClaim(instance.name))
        if instance.pod is None:
            pods.append(CreatePod(instance.name))
    return [*claims, *pods, *larger]


def _is_worth_growing(facts: ClusterSnapshot, instance: Instance) -> bool:
    """A volume that awaits its replacement grows only if it is short of space, since its class may not allow that."""
    return not volume_replacement.is_outdated(facts, instance) or (
        instance.agent is not None and instance.agent.volume != "ok"
    )


def _scale_down_actions(facts: ClusterSnapshot) -> list[Action]:
    """Scale down: mark the instance as leaving, wait until the primary releases it, then delete its Pod and its PVC."""
    lease = facts.lease
    if lease is None or terminating_pvcs.verdict(facts) is not None:
        return []  # a leaving instance may have the only volume that is not being deleted
    gone = [i for i in facts.instances if i.name not in facts.desired.instances]
    marked = {i.name for i in gone if i.pod is not None or i.claim is not None}
    marked |= {m.instance for m in lease.voters if m.instance not in facts.desired.instances}
    marked.discard(facts.holder or "")
    actions: list[Action] = []
    if tuple(sorted(marked)) != lease.leaving:
        actions.append(SetLeaving(tuple(sorted(marked))))
    if lease.epoch > 0 and not facts.serving:
        return actions  # the primary may be lost, and a leaving instance may have the last copy
    if facts.short_of_copies:
        return actions  # leaving instances keep following until an instance in the spec has caught up
    for i in gone:
        may_initialise = lease.epoch == 0 and lease.bootstrap == i.name
        if i.name not in lease.leaving or lease.names_instance(i.name) or may_initialise:
            continue  # only the Lease as read counts, not the SetLeaving action above
        if i.pod is not None:
            if i.pod.terminating or terminating_pvcs.keeps_replaced(lease, i):
                continue
            if lease.replaced and i.claim is not None and not i.claim.terminating:
                # Delete the PVC first, while the agent reports that it keeps no replaced data. Without a Pod, that
                # could not be checked.
                actions.append(DeleteClaim(i.name, i.claim.uid))
            actions.append(DeletePod(i.name, i.pod.uid, "scaled down"))
        elif i.claim is not None and not i.claim.terminating and not lease.replaced:
            actions.append(DeleteClaim(i.name, i.claim.uid))
    return actions
