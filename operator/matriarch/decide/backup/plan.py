"""How one Backup goes from wished to complete: what it lacks, when its turn is, what its Job's end means.

The file name in the store is chosen once and written to the Backup's status before a Job exists. A Job that is killed,
and one that is made again because it vanished, therefore writes to the same name, and the engine answers a second run
of a finished name with the first one's result: however often this decision is repeated there is one backup.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from matriarch.decide.jobs import (
    LOOK_AGAIN,
    MAX_JOBS,
    JobFacts,
    JobState,
    Need,
    Phase,
    Result,
    another,
    given_up,
    lacking,
    never_begins,
    too_little,
    why_failed,
)
from matriarch.decide.verdict import Readiness, Verdict

START_WITHIN = timedelta(hours=1)
"""How long a Backup waits for what it lacks (a Secret that Git brings a moment later, a Job that the API server takes)
before it fails. It counts from when that was first seen to be missing: however long it was in the queue before, and
whatever others do meanwhile."""

QUEUE_WITHIN = timedelta(hours=24)
"""How long a Backup waits for its turn."""

RESTORING = "RestoreInProgress"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """The DatabaseCluster that is backed up."""

    uid: str
    deleting: bool
    ready_instances: int
    refusal: Verdict | None
    """Why its settings do not allow this backup: no store, or none of that name."""
    restoring: str | None
    """The Restore that replaces its data in place, or is to when the backup at work is done."""
    safety_backup: str | None
    """The Backup that this Restore waits for."""
    no_member: Verdict | None = None
    """Why there is no member whose files a physical backup could read now; None: there is, or it is a logical one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherBackup:
    """Another Backup of the same cluster that is not over."""

    name: str
    created: datetime
    started: bool
    """Its name in the store is chosen."""
    obstructed: bool
    """It lacks something of its own and does not hold up those behind it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupFacts:
    """Everything the decision about one Backup rests on, read at one time."""

    name: str
    cluster_name: str
    created: datetime
    now: datetime
    lacks_since: datetime | None
    """Since when it lacks something of its own; None: it lacked nothing when it was last looked at."""
    phase: Phase | None
    backup_id: str | None
    """Its file name in the store, once chosen."""
    jobs_made: int
    job_seen: bool
    """The Job number `jobs_made` was seen at least once."""
    cluster: ClusterFacts | None
    needs: tuple[Need, ...]
    others: tuple[OtherBackup, ...]
    job: JobFacts | None
    """The Job number `jobs_made`, if it is there."""
    result: Result | None
    """Only that of `backup_id`."""
    heard: datetime | None = None
    """When its Job last said how far it is."""
    physical: bool = False
    again: Verdict | None = None
    """Why it is not done at all: it was, under an earlier object of its name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupPlan:
    """At most one of `begin`, `make_job` is set. Status is written before anything else is done."""

    phase: Phase
    verdict: Verdict
    begin: bool = False
    """Choose the file name and write it down, against the resourceVersion that was read; then look again at once."""
    make_job: bool = False
    """Make Job number `jobs_made`; that it exists already is success."""
    drop_job: bool = False
    """Take Job number `job`'s away, whose pod never began; what follows is as after a Job that vanished."""
    jobs_made: int = 0
    job_seen: bool = False
    finished: bool = False
    lacks_since: datetime | None = None
    """To be remembered until the next look."""
    requeue: timedelta | None = None


def plan_backup(facts: BackupFacts) -> BackupPlan:
    """Decide the next step of one Backup."""
    if facts.phase is not None and facts.phase.over:
        raise ValueError(f"Backup {facts.name} is over: nothing is left to decide")
    return _waiting(facts) if facts.backup_id is None else _running(facts)


def _waiting(facts: BackupFacts) -> BackupPlan:
    age = facts.now - facts.created
    obstacle = _obstacle(facts)
    if obstacle is not None:
        since = None  # a restore is waited for as in the queue: nobody has to mend anything
        if obstacle.reason != RESTORING:
            since = min(facts.lacks_since or facts.now, facts.now)  # not in the future, by a clock that was ahead
        late = age > QUEUE_WITHIN if since is None else facts.now - since > START_WITHIN
        if obstacle.standing is Readiness.STALLED or late:
            return _failed(facts, obstacle.reason, obstacle.message)
        return BackupPlan(phase=Phase.PENDING, verdict=obstacle, lacks_since=since, requeue=LOOK_AGAIN)
    ahead = _ahead(facts)
    if ahead is not None:
        if age > QUEUE_WITHIN:
            return _failed(
                facts, "NeverStarted", f"{ahead} for {_hours(QUEUE_WITHIN)}. Make a new Backup when it is done."
            )
        verdict = Verdict(Readiness.WORKING, "Queued", f"{ahead}; one backup of a cluster runs at a time.")
        return BackupPlan(phase=Phase.PENDING, verdict=verdict, requeue=LOOK_AGAIN)
    return BackupPlan(
        phase=Phase.RUNNING,
        verdict=Verdict(Readiness.WORKING, "Starting", "The backup's Job is being made."),
        begin=True,
        jobs_made=1,
        requeue=timedelta(0),
    )


def _running(facts: BackupFacts) -> BackupPlan:
    job, made = facts.job, facts.jobs_made
    if facts.result is not None and facts.result.ok:
        # The manifest is in the store: that decides, even when the pod was killed before its exit counted.
        verdict = _complete(facts.result)
        return BackupPlan(phase=Phase.COMPLETE, verdict=verdict, jobs_made=made, job_seen=True, finished=True)
    if job is None and not facts.job_seen and facts.cluster is not None and facts.cluster.no_member is not None:
        return _held_up(facts, facts.cluster.no_member)  # it went away between the beginning and now
    if job is None and not facts.job_seen and facts.physical and facts.cluster is None:
        return _failed(facts, "ClusterDeleted", "The cluster was deleted before its files were read.")
    if job is None and not facts.job_seen:
        verdict = Verdict(Readiness.WORKING, "Starting", "The backup's Job is being made.")
        return BackupPlan(
            phase=Phase.RUNNING, verdict=verdict, make_job=True, jobs_made=made, requeue=timedelta(seconds=5)
        )
    active = job if job is not None and job.state is JobState.ACTIVE else None
    idle = active is not None and never_begins(active, facts.heard, facts.now, physical=facts.physical)
    if active is not None and facts.cluster is None and (idle or facts.result is not None):
        # The account of its next pod went with the cluster, so there will be none, and the Job waits for its deadline.
        message = "The cluster was deleted before its backup was complete."
        return replace(_failed(facts, "ClusterDeleted", message), drop_job=True)
    if active is not None and idle:
        return _never_began(facts, active)
    if active is not None:
        verdict = _at_work(active, facts.result)
        return BackupPlan(phase=Phase.RUNNING, verdict=verdict, jobs_made=made, job_seen=True, requeue=LOOK_AGAIN)
    if job is not None and job.state is JobState.FAILED:
        return _failed(facts, *why_failed(job, facts.result, "backup"))
    # It succeeded but its result is lost, or it vanished: the same task again tells, or finishes it.
    if made < MAX_JOBS:
        verdict = Verdict(
            Readiness.WORKING,
            "Retrying",
            "The backup's Job is gone and left no result; it is made again for the same backup.",
        )
        return BackupPlan(phase=Phase.RUNNING, verdict=verdict, jobs_made=made + 1, requeue=timedelta(0))
    return _failed(
        facts,
        "JobVanished",
        f"{MAX_JOBS} Jobs of this backup are gone without a result. Find out who deletes Jobs or pods here, then make "
        "a new Backup.",
    )


def _complete(result: Result) -> Verdict:
    said = "The backup is complete: its manifest is in the store."
    if result.suspect:
        said = (
            f"The backup is complete and Suspect: {result.suspect} pages fail their checksum. It is kept and does not "
            "count as good; look at the disk of the instance that was read, then make another one."
        )
    return Verdict(Readiness.READY, "Suspect" if result.suspect else "Complete", said)


def refused(facts: BackupFacts, why: str) -> BackupPlan:
    """The API server does not take the Job that was to be made, for a quota or a policy."""
    return _held_up(facts, Verdict(Readiness.WORKING, "JobRefused", f"The backup's Job can't be made: {why}"))


def _held_up(facts: BackupFacts, verdict: Verdict) -> BackupPlan:
    """Begun, and without a Job: those behind it wait as long as it does."""
    since = min(facts.lacks_since or facts.now, facts.now)
    if facts.now - since > START_WITHIN:
        return _failed(facts, verdict.reason, verdict.message)
    return BackupPlan(
        phase=Phase.RUNNING, verdict=verdict, jobs_made=facts.jobs_made, lacks_since=since, requeue=LOOK_AGAIN
    )


def _never_began(facts: BackupFacts, job: JobFacts) -> BackupPlan:
    if facts.jobs_made >= MAX_JOBS:
        return replace(_failed(facts, "NeverStarted", given_up(job, physical=facts.physical)), drop_job=True)
    return BackupPlan(
        phase=Phase.RUNNING,
        verdict=Verdict(Readiness.WORKING, "Retrying", another(job, physical=facts.physical)),
        drop_job=True,
        jobs_made=facts.jobs_made,
        job_seen=True,
        requeue=timedelta(seconds=2),
    )


def _obstacle(facts: BackupFacts) -> Verdict | None:
    """The first thing that keeps the Job from being made, in the order in which a person would look."""
    cluster = facts.cluster
    if facts.again is not None:
        return facts.again
    if cluster is None:
        return Verdict(
            Readiness.WORKING,
            "MissingCluster",
            f"There is no DatabaseCluster {facts.cluster_name} in this namespace. Create it, or make a new Backup with "
            "another spec.cluster.",
        )
    if cluster.deleting:
        return Verdict(
            Readiness.STALLED,
            "ClusterDeleted",
            f"DatabaseCluster {facts.cluster_name} is being deleted: back it up before that.",
        )
    if cluster.refusal is not None:
        return cluster.refusal
    for need in facts.needs:
        if (verdict := lacking(need)) is not None:
            return verdict
    if cluster.restoring is not None and cluster.safety_backup != facts.name:
        return Verdict(
            Readiness.WORKING,
            RESTORING,
            f"Restore {cluster.restoring} replaces this cluster's data; the backup starts when that is over.",
        )
    if cluster.ready_instances == 0:
        return Verdict(
            Readiness.WORKING,
            "ClusterNotReady",
            f"No instance of {facts.cluster_name} is ready; see `kubectl describe dbc {facts.cluster_name}`.",
        )
    return cluster.no_member


def _ahead(facts: BackupFacts) -> str | None:
    """Why it is not this Backup's turn, as the beginning of a sentence."""
    running = sorted(other.name for other in facts.others if other.started)
    if running:
        return f"Waits for Backup {running[0]}, which is at work"
    before = sorted(
        (other.created, other.name)
        for other in facts.others
        if not other.obstructed and (other.created, other.name) < (facts.created, facts.name)
    )
    return f"Waits for Backup {before[0][1]}, which was made earlier" if before else None


def _at_work(job: JobFacts, result: Result | None) -> Verdict:
    if job.waiting:
        return Verdict(Readiness.WORKING, "PodWaiting", job.waiting)
    if job.out_of_memory:
        return Verdict(Readiness.WORKING, "Retrying", f"An attempt failed and is repeated. {too_little('backup')}")
    if result is not None:
        return Verdict(
            Readiness.WORKING, "Retrying", f"An attempt failed and is repeated: {result.message or result.reason}"
        )
    return Verdict(Readiness.WORKING, "Running", f"Job {job.name} is at work; see status.progress.")


def _failed(facts: BackupFacts, reason: str, message: str) -> BackupPlan:
    return BackupPlan(
        phase=Phase.FAILED,
        verdict=Verdict(Readiness.STALLED, reason, message),
        jobs_made=facts.jobs_made,
        job_seen=facts.job_seen or facts.job is not None,
        finished=True,
    )


def _hours(time: timedelta) -> str:
    return f"{time // timedelta(hours=1)} hours"
