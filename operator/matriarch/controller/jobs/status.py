"""Derive a Job's state and result from the Job and its Pods. Pure: `lifecycle.py` fetches them."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from matriarch.common.text_limits import MAX_ERROR_EXCERPT
from matriarch.controller.jobs.deadlines import extended_deadline
from matriarch.decide.jobs import JobFacts, JobState, Result
from matriarch.decide.objects import has_ended, labels_of, status_of
from matriarch.decide.waits import Awaited, await_job
from matriarch.jobs import result as job_result
from matriarch.kube.client import Object
from matriarch.resources.jobs.drill_job import STORAGE_FIELDS
from matriarch.resources.jobs.job import CONTAINER
from matriarch.resources.jobs.migration_job import SOURCE_CONTAINER, TOOL_CONTAINER

log = logging.getLogger(__name__)

STUCK_AFTER = timedelta(seconds=60)
"""A Pod that still exists this long after its grace period is on a lost node, and will never terminate."""

NO_POD_AFTER = timedelta(seconds=30)
"""How long a Job may have no Pod before that is reported. Kubernetes normally creates one within about a second."""

_EVERY_START = {"ContainerCreating", "PodInitializing"}
"""Waiting reasons that occur in every normal start, and that persist if a Secret or a volume is missing."""

_START_GRACE = timedelta(minutes=2)
"""How long those reasons may persist before they are reported. This is longer than a typical image pull."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobStatus:
    """The observed state of one Job. `report` is the newest result that any of its Pods left."""

    job: JobFacts | None
    manifest: Object | None = None
    suspended: bool = False
    stuck: tuple[Object, ...] = ()
    """Terminating Pods that no kubelet is stopping."""
    report: job_result.Result | None = None
    extended_deadline: int | None = None

    @property
    def active(self) -> bool:
        return self.job is not None and self.job.state is JobState.ACTIVE

    @property
    def result(self) -> Result | None:
        """The report in the form that the decision functions use."""
        if self.report is None:
            return None
        backup = self.report.backup
        bad_pages = 0
        if backup is not None and backup.suspect and backup.physical is not None:
            bad_pages = backup.physical.bad_pages
        return Result(
            ok=self.report.ok,
            reason=str(self.report.reason),
            message=self.report.message,
            warnings=self.report.warnings,
            suspect=bad_pages,
            least=_min_restore_bytes(backup) if backup is not None else 0,
        )

    def with_early_success(self) -> JobStatus:
        """Count the Job as complete once its container has reported success. Kubernetes needs two more seconds."""
        if self.job is None or self.report is None or not self.report.ok:
            return self
        return replace(self, job=replace(self.job, state=JobState.SUCCEEDED))

    def outcome(self, what: str, now: datetime) -> Awaited:
        """Return the state of a Job that must leave a result, and that only its deadline limits."""
        return await_job(self.job, self.result, what, now, start_within=None, needs_result=True)


ABSENT = JobStatus(job=None)


def _min_restore_bytes(backup: job_result.BackupResult) -> int:
    """Return a lower bound, in bytes, for the space that a restore of this backup needs.

    For a physical backup this is the size of its files. For a logical one it is a quarter of the known size: restored
    databases have no bloat, PostgreSQL compresses long rows that the SQL text holds in full, and the file system may
    compress too. The bound only rejects hopeless restores; the Job detects the rest.
    """
    if backup.physical is not None:
        return backup.size
    return min(backup.size, sum(database.size for database in backup.databases)) // 4


def job_status(job: Object, pods: Iterable[Object], now: datetime) -> JobStatus:
    """Summarize a Job and its Pods."""
    conditions = {c["type"]: c for c in status_of(job).get("conditions") or () if c.get("status") == "True"}
    state = JobState.ACTIVE
    reason = ""
    if "Complete" in conditions:
        state = JobState.SUCCEEDED
    elif "Failed" in conditions:
        state = JobState.FAILED
        reason = conditions["Failed"].get("reason") or "JobFailed"
    newest_first = sorted(pods, key=lambda pod: pod["metadata"].get("creationTimestamp") or "", reverse=True)

    waiting = ""
    pending = timedelta(0)
    podless = None
    if state is JobState.ACTIVE and newest_first:
        waiting = _waiting(newest_first[0], now)
        pending = _pending(newest_first[0], now)
    elif state is JobState.ACTIVE:
        podless = _started(job)
    if podless is not None:
        waiting = _no_pod_message(job, now - podless)
    field = STORAGE_FIELDS.get(labels_of(job).get("matriarch.dev/job", ""))
    lacks_scratch = field is not None and "Insufficient ephemeral-storage" in waiting
    if lacks_scratch:
        waiting = f"{waiting} If no node has the disk space for the temporary copy, set {field}.storageClassName."

    terminations = (_termination(pod) for pod in newest_first)
    last_termination = next((termination for termination in terminations if termination), {})
    facts = JobFacts(
        name=job["metadata"]["name"],
        state=state,
        reason=reason,
        waiting=waiting,
        pending=pending,
        podless=podless,
        lacks_scratch=lacks_scratch,
        out_of_memory=last_termination.get("reason") == "OOMKilled",
    )
    report = next((result for result in map(pod_result, newest_first) if result is not None), None)
    if report is not None:
        report = report.without_row_values(f"`kubectl logs job/{facts.name}`")
    suspended = bool((job.get("spec") or {}).get("suspend"))
    stuck = tuple(pod for pod in newest_first if is_stuck(pod, now))
    return JobStatus(
        job=facts,
        manifest=job,
        suspended=suspended,
        stuck=stuck,
        report=report,
        extended_deadline=extended_deadline(job, newest_first, now),
    )


def _pending(pod: Object, now: datetime) -> timedelta:
    """Return how long the Pod has been Pending, or zero once it has started."""
    if status_of(pod).get("phase", "Pending") != "Pending" or "creationTimestamp" not in pod["metadata"]:
        return timedelta(0)
    return now - datetime.fromisoformat(pod["metadata"]["creationTimestamp"])


def _started(job: Object) -> datetime | None:
    start_time = status_of(job).get("startTime")
    return datetime.fromisoformat(start_time) if start_time else None


def _no_pod_message(job: Object, since: timedelta) -> str:
    """Return a message for a Job that has had no Pod for a while, perhaps because a quota or a policy rejects it.

    A Pod that a node drain evicts leaves no trace, but is replaced within a few seconds.
    """
    name = job["metadata"]["name"]
    if since < NO_POD_AFTER:
        return ""
    return f"Job {name} has no Pod; run `kubectl describe job {name}` for the cause."


def is_stuck(pod: Object, now: datetime) -> bool:
    """Return whether the Pod is long past its deletion deadline and its kubelet has not stopped it."""
    deadline = pod["metadata"].get("deletionTimestamp")  # includes the grace period
    if not deadline or has_ended(pod):
        return False
    return now - datetime.fromisoformat(deadline) > STUCK_AFTER


def _termination(pod: Object) -> Object:
    """Return the terminated state of the Job's own container, or {} before it exits. Injected sidecars are ignored."""
    for status in status_of(pod).get("containerStatuses") or ():
        if status.get("name") == CONTAINER:
            return (status.get("state") or {}).get("terminated") or {}
    return {}


def pod_result(pod: Object) -> job_result.Result | None:
    text = _termination(pod).get("message") or ""
    try:
        return job_result.Result.from_json(text) if text else None
    except ValueError as error:  # the message is from the container runtime, such as `failed to start container`
        log.info("pod %s left no result: %s", pod["metadata"]["name"], error)
        return None


def _waiting(pod: Object, now: datetime) -> str:
    """Return a sentence that explains why the Pod is not running, or an empty string if nothing is unusual."""
    status = status_of(pod)
    name = pod["metadata"]["name"]
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        if container.get("name") not in (CONTAINER, SOURCE_CONTAINER, TOOL_CONTAINER):
            continue  # The Job does not need an injected sidecar.
        waiting = (container.get("state") or {}).get("waiting") or {}
        reason = waiting.get("reason")
        if reason and reason not in _EVERY_START:
            detail = f": {waiting['message']}" if waiting.get("message") else ""
            return f"Pod {name} cannot start ({reason}{detail[:MAX_ERROR_EXCERPT]})."
        if reason and _pending(pod, now) > _START_GRACE:  # the kubelet reports the cause only in Events
            return f"Pod {name} cannot start ({reason}); run `kubectl describe pod {name}` for the cause."
    for condition in status.get("conditions") or ():
        if condition.get("type") == "PodScheduled" and condition.get("status") == "False":
            cause = condition.get("message") or condition.get("reason") or ""
            return f"Pod {name} cannot be scheduled ({cause[:MAX_ERROR_EXCERPT]})."
    return ""
