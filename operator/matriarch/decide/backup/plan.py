"""Drive one Backup from creation to completion: its prerequisites, its turn in the queue, and its Job's outcome.

The backup's name in the store is chosen once, and written to the status before a Job exists. A Job that is killed, or
recreated after it disappeared, therefore writes to the same name. If that backup is already complete, the engine
returns the result of the first run. However often this decision is repeated, there is only one backup.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from matriarch.decide.jobs import (
    MAX_JOBS,
    REQUEUE_DELAY,
    JobDependency,
    JobFacts,
    Phase,
    Result,
    check_dependencies,
    give_up_message,
    retry_message,
    start_limit,
)
from matriarch.decide.operations.holder import HIBERNATION, RESTORE, Operation, waiting_for
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.decide.waits import WaitState, await_job, delay_verdict

START_TIMEOUT = timedelta(hours=1)
"""How long a Backup waits for a missing prerequisite before it fails.

Examples are a Secret that a GitOps tool applies slightly later, or the API server accepting the Job. The time counts
from when the prerequisite was first seen to be missing, regardless of earlier time in the queue and of what other
Backups do.
"""

QUEUE_TIMEOUT = timedelta(hours=24)
"""How long a Backup waits for its turn."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """The DatabaseCluster that is backed up."""

    uid: str
    deleting: bool
    ready_instances: int
    refusal: Verdict | None
    """Why its settings do not allow this backup: it has no store, or none with the requested name."""
    no_member: Verdict | None = None
    """Why no instance can be read for a physical backup now. None if one can, or if the backup is logical."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupFacts:
    """A snapshot of everything that the decision about one Backup depends on."""

    name: str
    cluster_name: str
    created: datetime
    now: datetime
    lacks_since: datetime | None
    """Since when it has lacked a prerequisite, or None if it lacked none at the last reconcile."""
    phase: Phase | None
    backup_id: str | None
    """Its name in the store, once chosen."""
    jobs_created: int
    job_seen: bool
    """Whether Job number `jobs_created` has been seen at least once."""
    cluster: ClusterFacts | None
    needs: tuple[JobDependency, ...]
    holder: Operation | None
    """The operation that it must wait for before it starts."""
    job: JobFacts | None
    """Job number `jobs_created`, if it exists."""
    result: Result | None
    """The Job's result, only if it belongs to `backup_id`."""
    heard: datetime | None = None
    """When its Job last reported progress."""
    physical: bool = False
    reads_volume: bool = False
    """Whether its Job mounts an instance's volume, and so must run on that node."""
    again: Verdict | None = None
    """Why it must not run at all: an earlier Backup object with the same name already did."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupPlan:
    """The next step of a Backup. At most one of `begin` and `make_job` is set. The status is written first."""

    phase: Phase
    verdict: Verdict
    begin: bool = False
    """Choose the name in the store, save it under the resourceVersion that was read, and reconcile again at once."""
    make_job: bool = False
    """Create Job number `jobs_created`. It is not an error if the Job already exists."""
    drop_job: bool = False
    """Delete the current Job, whose Pod never started. The Backup then continues as if the Job had disappeared."""
    jobs_created: int = 0
    job_seen: bool = False
    finished: bool = False
    lacks_since: datetime | None = None
    """Saved for the next reconcile."""
    requeue: timedelta | None = None


def plan_backup(facts: BackupFacts) -> BackupPlan:
    """Decide the next step of one Backup."""
    if facts.phase is not None and facts.phase.over:
        raise ValueError(f"Backup {facts.name} has finished and needs no plan")
    return _waiting(facts) if facts.backup_id is None else _running(facts)


def _waiting(facts: BackupFacts) -> BackupPlan:
    obstacle = _obstacle(facts)
    if obstacle is not None:
        # A clock that ran ahead may have saved a future time.
        since = None if obstacle.queued else min(facts.lacks_since or facts.now, facts.now)
        if obstacle.readiness is Readiness.STALLED or (since is not None and facts.now - since > START_TIMEOUT):
            return _failed(facts, obstacle.reason, obstacle.message)
        return BackupPlan(phase=Phase.PENDING, verdict=obstacle, lacks_since=since, requeue=REQUEUE_DELAY)
    return BackupPlan(
        phase=Phase.RUNNING,
        verdict=Verdict.working("Starting", "The backup Job is being created."),
        begin=True,
        jobs_created=1,
        requeue=timedelta(0),
    )


def _running(facts: BackupFacts) -> BackupPlan:
    job = facts.job
    jobs_created = facts.jobs_created
    if facts.result is not None and facts.result.ok:
        # The manifest is in the store, so the backup is complete even if the Pod was killed before it could exit.
        verdict = _complete(facts.result)
        return BackupPlan(
            phase=Phase.COMPLETE, verdict=verdict, jobs_created=jobs_created, job_seen=True, finished=True
        )
    if job is None and not facts.job_seen and facts.cluster is not None and facts.cluster.no_member is not None:
        return _plan_blocked(facts, facts.cluster.no_member)  # the instance became unavailable after the start
    if job is None and not facts.job_seen and facts.physical and facts.cluster is None:
        return _failed(facts, "ClusterDeleted", "The cluster was deleted before its files were read.")
    if job is None and not facts.job_seen:
        verdict = Verdict.working("Starting", "The backup Job is being created.")
        return BackupPlan(
            phase=Phase.RUNNING, verdict=verdict, make_job=True, jobs_created=jobs_created, requeue=timedelta(seconds=5)
        )
    limit = start_limit(job, reads_volume=facts.reads_volume) if job is not None else None
    awaited = await_job(job, facts.result, "backup", facts.now, start_within=limit, active_at=facts.heard)
    idle = awaited.state is WaitState.NOT_STARTED
    active = job if idle or awaited.state is WaitState.RUNNING else None
    if active is not None and facts.cluster is None and (idle or facts.result is not None):
        # The ServiceAccount was deleted with the cluster, so no further Pod can be created and the Job would wait for
        # its deadline.
        message = "The cluster was deleted before its backup was complete."
        return replace(_failed(facts, "ClusterDeleted", message), drop_job=True)
    if active is not None and idle:
        return _plan_unstarted_job(facts, active)
    if active is not None:
        running = Verdict.working("Running", f"Job {active.name} is running.")
        verdict = delay_verdict(active, facts.result, "backup") or running
        return BackupPlan(
            phase=Phase.RUNNING, verdict=verdict, jobs_created=jobs_created, job_seen=True, requeue=REQUEUE_DELAY
        )
    if awaited.state is WaitState.FAILED:
        return _failed(facts, awaited.reason, awaited.message)
    # The Job disappeared, or succeeded but its result is lost. Running the same task again returns the result or
    # finishes the work.
    if jobs_created < MAX_JOBS:
        verdict = Verdict.working(
            "Retrying",
            "The backup Job is gone without a result and is being recreated for the same backup.",
        )
        return BackupPlan(phase=Phase.RUNNING, verdict=verdict, jobs_created=jobs_created + 1, requeue=timedelta(0))
    return _failed(
        facts,
        "JobVanished",
        f"{MAX_JOBS} Jobs of this backup are gone without a result. Find out what deletes Jobs or Pods in "
        "this namespace, then create a new Backup.",
    )


def _complete(result: Result) -> Verdict:
    message = "The backup is complete: its manifest is in the store."
    if result.suspect:
        message = (
            f"The backup is complete but Suspect: {result.suspect} pages fail their checksum. It is kept but "
            "does not count as good. Check the source instance's disk, then take another backup."
        )
    return Verdict.ready("Suspect" if result.suspect else "Complete", message)


def refused(facts: BackupFacts, why: str) -> BackupPlan:
    """Plan for a Job that the API server rejected, because of a quota or a policy."""
    return _plan_blocked(facts, Verdict.working(OperationState.JOB_REFUSED, f"The backup Job cannot be created: {why}"))


def _plan_blocked(facts: BackupFacts, verdict: Verdict) -> BackupPlan:
    """Wait with a Backup that has started but has no Job. The Backups queued behind it wait just as long."""
    since = min(facts.lacks_since or facts.now, facts.now)
    if facts.now - since > START_TIMEOUT:
        return _failed(facts, verdict.reason, verdict.message)
    return BackupPlan(
        phase=Phase.RUNNING, verdict=verdict, jobs_created=facts.jobs_created, lacks_since=since, requeue=REQUEUE_DELAY
    )


def _plan_unstarted_job(facts: BackupFacts, job: JobFacts) -> BackupPlan:
    if facts.jobs_created >= MAX_JOBS:
        return replace(
            _failed(facts, "NeverStarted", give_up_message(job, reads_volume=facts.reads_volume)), drop_job=True
        )
    return BackupPlan(
        phase=Phase.RUNNING,
        verdict=Verdict.working("Retrying", retry_message(job, reads_volume=facts.reads_volume)),
        drop_job=True,
        jobs_created=facts.jobs_created,
        job_seen=True,
        requeue=timedelta(seconds=2),
    )


def _obstacle(facts: BackupFacts) -> Verdict | None:
    """Return the first reason why the Job cannot be created, in the order in which a user would check."""
    cluster = facts.cluster
    if facts.again is not None:
        return facts.again
    if cluster is None:
        return Verdict.working(
            "MissingCluster",
            f"There is no DatabaseCluster {facts.cluster_name} in this namespace. Create it, or create a new "
            "Backup with another spec.cluster.",
        )
    if cluster.deleting:
        return Verdict.stalled(
            "ClusterDeleted",
            f"DatabaseCluster {facts.cluster_name} is being deleted and can no longer be backed up.",
        )
    if cluster.refusal is not None:
        return cluster.refusal
    if (verdict := check_dependencies(facts.needs)) is not None:
        return verdict
    if facts.holder is not None:
        return queue_verdict(facts.holder, facts.now - facts.created)
    if cluster.ready_instances == 0:
        return Verdict.working(
            "ClusterNotReady",
            f"No instance of {facts.cluster_name} is ready; see `kubectl describe dbc {facts.cluster_name}`.",
        )
    return cluster.no_member


def queue_verdict(holder: Operation, waited: timedelta) -> Verdict:
    """Return the verdict of a Backup that waits for its turn. It is Stalled once the Backup gives up."""
    reason = {RESTORE: "RestoreInProgress", HIBERNATION: "ClusterNotReady"}.get(holder.kind)
    if waited <= QUEUE_TIMEOUT:
        return waiting_for(holder, reason or "Queued")
    message = f"Gave up after waiting {QUEUE_TIMEOUT // timedelta(hours=1)} hours for {holder}. Create a new Backup."
    return Verdict.stalled(reason or "NeverStarted", message)


def _failed(facts: BackupFacts, reason: str, message: str) -> BackupPlan:
    return BackupPlan(
        phase=Phase.FAILED,
        verdict=Verdict.stalled(reason, message),
        jobs_created=facts.jobs_created,
        job_seen=facts.job_seen or facts.job is not None,
        finished=True,
    )
