"""Turn a diagnosis into the steps of a recovery, or refuse with the next step to take. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field

from matriarch.common.errors import Refused
from matriarch.decide.recover.advice import after_copy
from matriarch.decide.recover.diagnosis import Cluster, Diagnosis, Instance, Request, Scenario
from matriarch.decide.recover.restore import restore_step
from matriarch.decide.recover.steps import SPLIT_BRAIN, Action, Plan, RecoveryStep
from matriarch.decide.restore.latest import asks_for_latest
from matriarch.decide.site.plan import plan_failover

_FAILOVER_BLOCKED = ("PrimaryMissing", "QuorumLost")


@dataclass(slots=True)
class _Draft:
    findings: list[str] = field(default_factory=list)
    steps: list[RecoveryStep] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    follow_up: list[str] = field(default_factory=list)


def plan_recovery(request: Request, diagnosis: Diagnosis) -> Plan:
    """Return the plan, which has no steps if there is nothing to recover. Raise Refused if the scenario cannot help."""
    _check(request, diagnosis)
    cluster = diagnosis.cluster
    draft = _Draft()
    if request.scenario is Scenario.SITE and cluster is not None:
        if cluster.replica_of and (request.restore_spec or request.copy_name or request.backup):
            raise Refused("A replica cluster is promoted. Omit --restore-file, --backup and --as.", reason="Usage")
        return plan_failover(request, diagnosis)
    draft.findings.append(_summary(request.cluster, cluster))
    if request.scenario is Scenario.RANSOMWARE:
        _ransomware(request, diagnosis, draft)
    elif cluster is None:
        _restore(request, diagnosis, draft)
    elif request.scenario is Scenario.CORRUPTION:
        _corruption(request, diagnosis, cluster, draft)
    else:
        _hardware(request, diagnosis, cluster, draft)
    outage = cluster.unavailable_since if cluster and not cluster.hibernated else None
    return Plan(
        findings=tuple(draft.findings),
        steps=tuple(draft.steps),
        serving_cluster=next((step.subject for step in draft.steps if step.action is Action.RESTORE), request.cluster),
        since=outage or diagnosis.now,
        warnings=tuple(draft.warnings),
        follow_up=tuple(draft.follow_up),
        rto_objective=cluster.rto_objective if cluster else None,
        rpo_objective=cluster.rpo_objective if cluster else None,
    )


def _is_sqlite(diagnosis: Diagnosis) -> bool:
    if diagnosis.cluster is not None:
        return diagnosis.cluster.sqlite
    return any(backup.is_sqlite for backup in diagnosis.backups)


def _check(request: Request, diagnosis: Diagnosis) -> None:
    name = request.cluster
    cluster = diagnosis.cluster
    if request.before is not None and request.before > diagnosis.now:
        raise Refused(f"--before {request.before.isoformat()} is in the future. Check its time zone.", reason="Usage")
    if request.as_of is not None and request.as_of > diagnosis.now:
        raise Refused(f"--as-of {request.as_of.isoformat()} is in the future. Check its time zone.", reason="Usage")
    if _is_sqlite(diagnosis) and request.scenario in (Scenario.SITE, Scenario.RANSOMWARE):
        raise Refused(
            f"{name} has engine sqlite, which has no replica cluster, network access or passwords. Stop the "
            "application, then use --scenario corruption, with --before for an earlier state. At another site, add "
            "--restore-file.",
            reason="UnsupportedByEngine",
        )
    if cluster is None:
        if not any(backup.is_good for backup in diagnosis.backups) and request.restore_spec is None:
            raise Refused(
                f"This namespace has no DatabaseCluster {name} and no good Backup of it. Check the name, or give "
                "--restore-file to restore from a store (docs/backup/emergencies.md).",
                reason="NotFound",
            )
        return
    if cluster.topology:
        raise Refused(
            f"{name} is a {cluster.topology} cluster, whose members must stay consistent with each other. After a "
            "hardware failure, run this command on the member cluster (`matriarch list`). Otherwise, restore a backup "
            f"of the whole cluster; see `matriarch backups {name}`.",
            reason="UnsupportedByTopology",
        )
    if cluster.replica_of and request.scenario is not Scenario.SITE:
        raise Refused(
            f"{name} is a replica cluster of {cluster.replica_of}. Recover that source, promote {name} with --scenario "
            "site, or re-clone it (docs/backup/second-site.md).",
            reason="ReplicaCluster",
        )
    if cluster.hibernated and request.scenario is Scenario.HARDWARE:
        raise Refused(f"{name} is hibernated. Set spec.hibernate to false first.", reason="Hibernated")


def _summary(name: str, cluster: Cluster | None) -> str:
    if cluster is None:
        return f"The DatabaseCluster {name} does not exist."
    if cluster.available:
        return f"{name} accepts writes" + (f" on {cluster.leader}." if cluster.leader else ".")
    return f"{name} accepts no writes ({cluster.ready_reason or 'no status'})."


def _restore(request: Request, diagnosis: Diagnosis, draft: _Draft) -> str:
    """Add a Restore, and return the name of the cluster that it fills."""
    step = restore_step(request, diagnosis)
    cluster = diagnosis.cluster
    draft.steps.append(step)
    if "recoveryTarget" not in step.details["spec"] and not asks_for_latest(step.details["spec"]):
        draft.warnings.append("No archived changes are replayed, so all writes after the backup are lost.")
    sqlite = _is_sqlite(diagnosis)
    if request.in_place and sqlite:
        draft.warnings.append("Stop the application first: the Restore waits until no other Pod mounts the volume.")
        draft.follow_up.append("Start the application again. Its settings stay the same.")
    elif request.in_place:
        draft.warnings.append(f"{step.subject} rejects clients while its data is backed up and replaced.")
    else:
        # An application can still write to a SQLite file that the cluster reports as damaged.
        if cluster is not None and (cluster.available or sqlite) and request.scenario is not Scenario.RANSOMWARE:
            draft.warnings.append(
                f"Stop the application first: the copy lacks what {request.cluster} accepts from now on."
            )
        draft.follow_up += after_copy(step.subject, sqlite=sqlite, inherits_spec=cluster is not None)
    return step.subject


def _reclone(instance: Instance) -> RecoveryStep:
    return RecoveryStep(Action.RECLONE, instance.name, {"volumeUid": instance.volume_uid})


def _corruption(request: Request, diagnosis: Diagnosis, cluster: Cluster, draft: _Draft) -> None:
    damaged = [instance for instance in cluster.instances if instance.checksum_failures]
    for instance in damaged:
        draft.findings.append(f"{instance.name} has had {instance.checksum_failures} page checksum failures.")
    if not damaged and not cluster.sqlite:
        draft.findings.append("No instance reports a page checksum failure.")
    intact = {instance.name for instance in cluster.instances if instance.checksum_failures == 0}
    primary_intact = cluster.leader in intact
    wants_restore = request.before or request.copy_name or request.in_place or request.backup or request.restore_spec
    if damaged and primary_intact and cluster.available and not wants_restore:
        # The primary is checked first, because a replica may have the only good copy of another page.
        draft.steps.append(RecoveryStep(Action.VERIFY, request.cluster))
        for instance in damaged:
            draft.steps += [_reclone(instance), RecoveryStep(Action.AWAIT_READY, request.cluster)]
        return
    target = _restore(request, diagnosis, draft)
    if not cluster.sqlite:  # a SQLite Restore runs its own integrity check
        draft.steps.append(RecoveryStep(Action.VERIFY, target))


def _hardware(request: Request, diagnosis: Diagnosis, cluster: Cluster, draft: _Draft) -> None:
    name = request.cluster
    known = [instance.name for instance in cluster.instances]
    if unknown := [requested for requested in request.failed_instances if requested not in known]:
        raise Refused(f"{name} has no instance {unknown[0]}. Its instances are: {', '.join(known)}.", reason="NotFound")
    failed = []
    for instance in cluster.instances:
        if instance.hardware_fault or instance.name in request.failed_instances:
            failed.append(instance)
            cause = instance.hardware_fault or "named with --instance"
            draft.findings.append(f"{instance.name}: {cause}.")
    if not failed:
        draft.findings.append("No node or volume is known to be lost. Name a failed instance with --instance.")
        if any(not instance.ready for instance in cluster.instances):  # the operator may be rebuilding it already
            draft.steps.append(RecoveryStep(Action.AWAIT_READY, name))
        return
    survivors = [instance for instance in cluster.instances if instance not in failed and instance.promotable]
    if cluster.sqlite or not survivors:
        cause = "SQLite has no replicas." if cluster.sqlite else "No instance is left that could become the primary."
        draft.findings.append(cause)
        _restore(request, diagnosis, draft)
        return
    if any(instance.name == cluster.leader for instance in failed):
        draft.steps.append(_replace_primary(name, cluster, survivors, draft))
    # Commits may wait for a replica, so the lost ones are rebuilt before the cluster is expected to accept writes.
    draft.steps += [_reclone(instance) for instance in failed]
    if not cluster.available:
        draft.steps.append(RecoveryStep(Action.AWAIT_PRIMARY, name))
    draft.steps.append(RecoveryStep(Action.AWAIT_READY, name))
    if any(instance.running for instance in failed):
        draft.warnings.append("Cordon a failing node first, or the new volume may be placed on it again.")


def _replace_primary(name: str, cluster: Cluster, survivors: list[Instance], draft: _Draft) -> RecoveryStep:
    if cluster.available:
        return RecoveryStep(Action.SWITCH_OVER, cluster.leader)
    running = [instance for instance in survivors if instance.running]
    if cluster.ready_reason not in _FAILOVER_BLOCKED or not running:
        raise Refused(
            f"{name} may still get a primary without data loss ({cluster.ready_reason}). See `matriarch status {name}` "
            "and run this command again in a minute. If nothing changes, use `matriarch promote --force`, or name all "
            "lost instances with --instance to restore a backup.",
            reason="FailoverPending",
        )
    draft.warnings.append(SPLIT_BRAIN.format(cluster.leader))
    draft.warnings.append(f"Bringing back the node or volume of {cluster.leader} instead would lose no writes.")
    best = max(running, key=lambda instance: (instance.timeline, instance.lsn))
    return RecoveryStep(Action.FORCE_PROMOTION, best.name, {"epoch": cluster.epoch})


def _ransomware(request: Request, diagnosis: Diagnosis, draft: _Draft) -> None:
    name = request.cluster
    cluster = diagnosis.cluster
    if request.before is None:
        raise Refused("Give --before TIME, the earliest time at which the attack may have begun.", reason="Usage")
    draft.steps.append(RecoveryStep(Action.KEEP_BACKUPS, name))
    if cluster is not None:
        draft.steps += [RecoveryStep(Action.SAVE_EVIDENCE, name), RecoveryStep(Action.ISOLATE, name)]
        draft.warnings.append(f"Pause any GitOps tool that manages {name}, or it will undo the isolation.")
    copy = _restore(request, diagnosis, draft)
    if "fallback" in draft.steps[-1].details:
        draft.warnings.append(
            "If that backup is gone or damaged, the bucket's versions from before the attack are read."
        )
    # The copy inherits the isolated spec, so the old passwords never open it.
    draft.steps += [RecoveryStep(Action.REPLACE_PASSWORDS, copy), RecoveryStep(Action.VERIFY, copy)]
    if cluster is not None:
        draft.steps.append(RecoveryStep(Action.ADMIT_CLIENTS, copy, cluster.client_access))
        # Only now, because the restore needs its last WAL archived.
        draft.steps.append(RecoveryStep(Action.HIBERNATE, name))
    draft.follow_up.append(f"Look for unknown roles, functions, event triggers and scheduled jobs in {copy}.")
    draft.follow_up.append("Change the stores' credentials. Keep the backup keys: all stored backups need them.")
    if cluster is not None and cluster.password_sources:
        sources = " and ".join(cluster.password_sources)
        draft.follow_up.append(f"Change the passwords in {sources} before you set spec.passwords on {copy}.")
