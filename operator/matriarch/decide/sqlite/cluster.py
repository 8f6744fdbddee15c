"""Decide what a SQLite cluster needs next, and which conditions it has.

A SQLite cluster is one PVC, one Pod and a Secret. The application opens the file itself, so replacing the Pod does not
interrupt it. A lost volume is never replaced by an empty one.
"""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.common.progress import size
from matriarch.decide.cluster import hibernation, storage_class
from matriarch.decide.cluster.facts import Claim, Pod
from matriarch.decide.cluster.volume_growth import size_text, unfinished_expansion
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition, hibernation_conditions, readiness_conditions
from matriarch.decide.sqlite.report import Report
from matriarch.decide.verdict import Readiness, Verdict

FULL_BELOW = 1 << 20  # free bytes
LOW_BELOW = 0.1  # free share of the volume


@dataclass(frozen=True, slots=True, kw_only=True)
class SqliteFacts:
    """The desired and the observed state of one SQLite cluster."""

    instance: str
    """The name of the Pod and of the PVC."""
    storage_bytes: int
    pod_hash: str
    established: bool
    """Whether the database has been available before, so that a missing volume means lost data."""
    claim: Claim | None = None
    pod: Pod | None = None
    report: Report | None = None
    """None if the Pod did not answer. Its readiness probe then decides alone."""
    refusals: tuple[str, ...] = ()
    taken: tuple[str, ...] = ()
    """Objects that have a name which the cluster needs, but do not belong to it."""
    awaits_restore: bool = False
    """Whether the Restore that created the cluster has yet to provide the data, even if it has failed."""
    ignored_annotations: tuple[str, ...] = ()
    storage_class: str | None = None
    hibernate: bool = False

    @property
    def awaits_volume(self) -> bool:
        """Whether the cluster is new and has no volume yet, so that its storage class may still change."""
        return not self.established and (self.claim is None or self.claim.unprovisioned)

    @property
    def hibernates(self) -> bool:
        """Whether the Pod should be stopped. A terminating PVC would be deleted with it."""
        return self.hibernate and not self.awaits_restore and _obstacle(self) is None


@dataclass(frozen=True, slots=True, kw_only=True)
class SqlitePlan:
    verdict: Verdict
    manage: bool = True
    """False if no object may be changed."""
    create_claim: bool = False
    discard_claim: bool = False
    """Delete the PVC, which never got a volume, because the storage class was corrected."""
    grow_claim: bool = False
    create_pod: bool = False
    delete_pod: bool = False
    why_deleted: str = ""
    publish_secret: bool = False
    """An application that reads the Secret cannot start without it, so it never sees a missing or unrestored file."""


def plan_cluster(facts: SqliteFacts) -> SqlitePlan:
    """Return the next actions and the cluster's readiness."""
    if (obstacle := _obstacle(facts)) is not None:
        return SqlitePlan(verdict=obstacle, manage=False)
    claim = facts.claim
    pod = facts.pod
    stoppable = pod is not None and not pod.terminating
    if facts.awaits_volume and storage_class.has_wrong_class(claim, pod, facts.storage_class):
        verdict = Verdict.working("Creating", "Recreating the PVC with the corrected storage class.")
        cause = "the storage class was corrected"
        return SqlitePlan(verdict=verdict, discard_claim=True, delete_pod=stoppable, why_deleted=cause)
    if facts.hibernates:
        stopping = Verdict.working("Hibernating", f"Stopping {facts.instance}.")
        return SqlitePlan(
            verdict=hibernation.HIBERNATED if pod is None else stopping,
            create_claim=claim is None,
            delete_pod=stoppable,
            why_deleted="the cluster hibernates",
            publish_secret=facts.established,
        )
    replace_pod = pod is not None and not pod.terminating and (pod.finished or pod.hash != facts.pod_hash)
    verdict = availability(facts)
    if verdict.readiness is Readiness.READY:
        if replace_pod:
            verdict = Verdict.working("RollingUpdate", f"Pod {facts.instance} is being replaced.")
        elif facts.awaits_restore:
            verdict = Verdict.working("Restoring", "Waiting for the Restore that created this cluster.")
        else:
            verdict = _expansion_verdict(facts) or verdict
    return SqlitePlan(
        verdict=verdict,
        create_claim=claim is None,
        grow_claim=claim is not None and claim.bound and claim.requested < facts.storage_bytes,
        create_pod=pod is None,
        delete_pod=replace_pod,
        why_deleted="it has terminated" if pod is not None and pod.finished else "it is outdated",
        publish_secret=(facts.established or is_pod_ready(facts)) and not facts.awaits_restore,
    )


def is_pod_ready(facts: SqliteFacts) -> bool:
    pod = facts.pod
    report = facts.report
    return pod is not None and pod.ready and not pod.terminating and (report is None or report.fault is None)


def _obstacle(facts: SqliteFacts) -> Verdict | None:
    name = facts.instance
    claim = facts.claim
    if facts.refusals:
        return Verdict.stalled("InvalidSpec", "; ".join(facts.refusals))
    if facts.taken:
        message = (
            f"The cluster needs the names of {', '.join(facts.taken)}, which do not belong to it. Delete them, or "
            "give the cluster another name."
        )
        return Verdict.stalled("NameTaken", message)
    if claim is None and facts.established:
        message = (
            f"PVC {name} no longer exists. Restore a backup into a new cluster, or delete this DatabaseCluster and "
            "restore into its name."
        )
        return Verdict.stalled("DataMissing", message)
    if claim is not None and claim.terminating and facts.established:
        message = (
            f"PVC {name} is being deleted, and disappears with the last Pod that mounts it. No backup Job can start: "
            f"stop writing and copy the database out of Pod {name} now."
        )
        return Verdict.stalled("VolumeBeingDeleted", message)
    if claim is not None and claim.terminating:
        message = f"PVC {name} of an earlier cluster is being deleted. It stays until no Pod mounts it."
        return Verdict.working("Erasing", message)
    return None


def availability(facts: SqliteFacts) -> Verdict:
    """Return READY if the database accepts writes, or else the reason why that is not known to be so."""
    report = facts.report
    pod = facts.pod
    if report is not None and report.free_bytes < FULL_BELOW:
        message = f"The volume {facts.instance} is full, so writes fail. Raise spec.storage.size."
        return _expansion_verdict(facts) or Verdict.stalled("VolumeFull", message)
    if report is not None and report.fault is not None:
        return Verdict.stalled(report.fault.reason, report.fault.message)
    if is_pod_ready(facts):
        return Verdict.ready("AllInstancesReady", f"The database on {facts.instance} is healthy.")
    cause = f": {pod.waiting.rstrip('.')}" if pod is not None and pod.waiting else ""
    reason = "Starting" if facts.established else "Creating"
    return Verdict.working(reason, f"Pod {facts.instance} is not ready{cause}.")


def _expansion_verdict(facts: SqliteFacts) -> Verdict | None:
    claim = facts.claim
    if claim is None or (claim.capacity or claim.requested) >= facts.storage_bytes:
        return None
    progress = f" ({claim.resizing})" if claim.resizing else ""
    message = f"The volume {facts.instance} is growing to {size_text(facts.storage_bytes)}{progress}."
    return Verdict.working("VolumeGrowing", message)


def rejected_expansion_verdict(facts: SqliteFacts, error: str) -> Verdict:
    """Return the verdict for an expansion that the API server rejected with `error`."""
    assert facts.claim is not None
    message = (
        f"spec.storage.size: the volume {facts.instance} cannot grow to {size_text(facts.storage_bytes)} "
        f"({error.rstrip('.')}). Set it back to {size_text(facts.claim.requested)}, or allow the expansion."
    )
    return Verdict.stalled("VolumeNotGrown", message)


def cluster_conditions(facts: SqliteFacts, verdict: Verdict) -> list[Condition]:
    """Return the cluster's conditions, except those of the backup reconciler."""
    if facts.hibernates:
        return hibernation_conditions(verdict, stopped=facts.pod is None)
    conditions = readiness_conditions(verdict)
    report = facts.report
    available = availability(facts)
    if available.readiness is Readiness.READY:
        conditions.append(
            Condition(ConditionType.AVAILABLE, "True", "PrimaryServes", f"{facts.instance} accepts writes.")
        )
    else:
        cause = _obstacle(facts) or available
        conditions.append(Condition(ConditionType.AVAILABLE, "False", cause.reason, cause.message))
    if report is not None and report.index_mismatch:
        message = (
            f"An index on {facts.instance} does not match its table, so queries can miss rows. `matriarch inspect "
            "integrity` names it. Run REINDEX in the application, or restore a backup; either clears this condition."
        )
        conditions.append(Condition(ConditionType.DATA_INTACT, "False", "IndexMismatch", message))
    if report is not None and report.free_bytes < LOW_BELOW * report.total_bytes:
        message = f"The volume {facts.instance} has {size(report.free_bytes)} free. Raise spec.storage.size."
        conditions.append(Condition(ConditionType.VOLUME_PRESSURE, "True", "SeeMessage", message))
    if expansion := unfinished_expansion({facts.instance: facts.claim}, facts.storage_bytes):
        conditions.append(Condition(ConditionType.VOLUMES_EXPANDED, "False", expansion.reason, expansion.message))
    if report is not None and report.replaced_files:
        message = (
            "Restores have kept the files that they replaced. When they are no longer needed, run: "
            f"kubectl exec {facts.instance} -- rm {' '.join(report.replaced_files)}"
        )
        conditions.append(Condition(ConditionType.REPLACED_DATA_KEPT, "True", "NotConfirmed", message))
    advice = [
        f"The annotation {name} does not apply to engine sqlite: remove it." for name in facts.ignored_annotations
    ]
    if facts.claim is not None and facts.claim.requested > facts.storage_bytes:
        advice.append(f"The volume cannot shrink: set spec.storage.size to {size_text(facts.claim.requested)}.")
    if advice:
        conditions.append(Condition(ConditionType.ADVICE, "True", "ReviewSpec", " ".join(advice)))
    return conditions
