"""Job handling that Backups, Restores and drills share.

This module describes what a Job mounts, its state, its result and why it failed. It also limits how long other backups
wait behind a Job whose Pod does not start. A missing image or Secret, full nodes or a quota would not end that Job
before its deadline, which is a day or a week.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

from matriarch.decide.verdict import Verdict

MAX_JOBS = 3
"""The total number of Jobs to create for one task when Jobs disappear before their result is known.

Within one Job, Kubernetes replaces Pods that were killed; see `resources/jobs/job.py`.
"""

REQUEUE_DELAY = timedelta(seconds=15)
"""The requeue delay while waiting for an object that the controller does not watch, such as a Secret."""


class Phase(StrEnum):
    """The phase of a Backup or Restore, as shown to users."""

    PENDING = "Pending"
    RUNNING = "Running"
    COMPLETE = "Complete"
    FAILED = "Failed"

    @property
    def over(self) -> bool:
        """Whether the phase is final."""
        return self in (Phase.COMPLETE, Phase.FAILED)


class JobState(StrEnum):
    """The state of a Job according to its conditions."""

    ACTIVE = "Active"
    SUCCEEDED = "Succeeded"
    FAILED = "Failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class JobFacts:
    """The observed state of one Job."""

    name: str
    state: JobState
    reason: str = ""
    """The Job controller's reason for the failure, such as `DeadlineExceeded`."""
    waiting: str = ""
    """A sentence that explains why the Pod is not running yet. Empty once it runs."""
    pending: timedelta = timedelta(0)
    """How long the Pod has been pending."""
    podless: datetime | None = None
    """The Job's start time, if the Job currently has no Pod."""
    lacks_scratch: bool = False
    """Whether the Pod waits for a node with enough disk space."""
    out_of_memory: bool = False
    """Whether the most recently terminated Pod, or a process in it, was killed for exceeding its memory limit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The final result that a Job reports for its task."""

    ok: bool
    reason: str = ""
    message: str = ""
    warnings: tuple[str, ...] = ()
    suspect: int = 0
    """The number of pages with a checksum failure. A backup with such pages is kept, but never counts as good."""
    least: int = 0
    """The minimum free space, in bytes, that a restore needs in addition to the data that it replaces."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobDependency:
    """An object that a Job would mount."""

    kind: str
    name: str
    holds: str
    """The object's content, worded to end a sentence: `the credentials of store offsite`."""
    keys: tuple[str, ...] = ()
    """The keys that a Secret must have."""
    found: frozenset[str] | None = None
    """The keys that the object has, or None if it does not exist."""
    problem: str = ""
    """A sentence that describes what is wrong with the content."""
    reason: str = ""
    """The CamelCase reason for `problem`. The default is `Invalid` followed by the kind, as in `InvalidSecret`."""


def check_dependencies(needs: Iterable[JobDependency]) -> Verdict | None:
    """Return a verdict on the first object that the Job would mount and that is missing or invalid, otherwise None."""
    return next(filter(None, map(_check_dependency, needs)), None)


def _check_dependency(need: JobDependency) -> Verdict | None:
    if need.found is None:
        kind = "Claim" if need.kind == "PersistentVolumeClaim" else need.kind
        return Verdict.working(
            f"Missing{kind}",
            f"{need.kind} {need.name} does not exist; it must hold {need.holds}. Create it in this namespace.",
        )
    missing = [key for key in need.keys if key not in need.found]
    if missing:
        keys = " and no ".join(missing)
        pronoun = "it" if len(missing) == 1 else "them"
        return Verdict.working(
            "MissingSecretKey",
            f"Secret {need.name} has no {keys}, but must hold {need.holds}. Add "
            f"{pronoun}, or name other keys in the cluster's spec.backup.",
        )
    if need.problem:
        return Verdict.working(need.reason or f"Invalid{need.kind}", need.problem)
    return None


def why_failed(job: JobFacts, result: Result | None, what: str) -> tuple[str, str]:
    """Return the reason and message for a Job that has failed permanently.

    The Job's own result takes precedence over the reason from Kubernetes. An out-of-memory kill is the exception,
    because the result then describes only a symptom, such as a killed pg_dump.
    """
    if job.out_of_memory:
        return "OutOfMemory", out_of_memory_message(what)
    if result is not None and (result.reason or result.message):
        return result.reason or "JobFailed", result.message or f"The {what} failed; see the log of Job {job.name}."
    if job.reason == "DeadlineExceeded":
        return (
            job.reason,
            (
                f"The {what} exceeded its Job's deadline; see the log of Job {job.name}, and check whether the "
                "store is slow."
            ),
        )
    message = (
        f"The Pods of the {what} were killed or failed too often without reporting a result; see `kubectl "
        f"describe job {job.name}`."
    )
    return job.reason or "JobFailed", message


def out_of_memory_message(what: str) -> str:
    return (
        f"The Pod of the {what} was killed because it exceeded its memory limit. Set a larger "
        "spec.backup.jobMemory in the DatabaseCluster; it applies to new Jobs."
    )


START_TIMEOUT = timedelta(minutes=10)
"""How long a Pod may wait to start before its Job is replaced, up to MAX_JOBS Jobs in total.

A backup that reads an instance's volume must run on its node. That node may be full or the instance gone, so
the instance is chosen again. The new Job of a logical backup gets the image, limits and node placement from the
cluster's current spec.
"""

VOLUME_CONFLICT_TIMEOUT = timedelta(seconds=30)
"""The same limit for a Pod that needs an instance's volume and the store's volume, bound to different nodes."""

_BOUND = ("match PersistentVolume's node affinity", "volume node affinity conflict")
"""The scheduler's current and older messages for a volume that is bound to another node."""
_FULL = ("Insufficient ", "Too many pods")
_ELSEWHERE = "match pod affinity rules"  # the instance is on another node


def time_without_pod(job: JobFacts, active_at: datetime | None, now: datetime) -> timedelta:
    """Return how long the Job has waited for a Pod to start.

    `active_at` is when one of its Pods was last known to run. After a drain evicts a Pod, the Job briefly has none,
    which is no reason to give up.
    """
    return job.pending if job.podless is None else now - max(job.podless, active_at or job.podless)


CONNECTION_ADVICE = "A backup through a connection needs no mount: remove spec.backup.readFrom."


def start_limit(job: JobFacts, *, reads_volume: bool) -> timedelta:
    """Return how long the Pod of a backup may stay pending.

    A backup through a connection always gets the longer limit. It needs only the store's volume, and a suitable node
    may still appear.
    """
    return VOLUME_CONFLICT_TIMEOUT if reads_volume and _is_bound(job.waiting) else START_TIMEOUT


def _is_bound(waiting: str) -> bool:
    """Return whether the scheduler's message shows that no node can mount both volumes.

    The message gives a reason for each node. A node that is only full may have capacity soon.
    """
    # 0/3 nodes are available: 1 Too many pods, 2 node(s) had volume node affinity conflict. preemption: ...
    _, _, details = waiting.partition("nodes are available: ")
    first_sentence, _, _ = details.partition(". ")
    has_volume_conflict = False
    for reason in first_sentence.split(", "):
        if any(words in reason for words in _BOUND):
            has_volume_conflict = True
        elif _ELSEWHERE not in reason:
            return False
    return has_volume_conflict


def _format_start_limit(job: JobFacts, *, reads_volume: bool) -> str:
    return f"{start_limit(job, reads_volume=reads_volume).total_seconds() / 60:g} minutes"


def retry_message(job: JobFacts, *, reads_volume: bool) -> str:
    """Return the message that explains why this Job is replaced."""
    ending = (
        " on the source instance's node; choosing the instance again." if reads_volume else "; retrying with a new Job."
    )
    waited = _format_start_limit(job, reads_volume=reads_volume)
    return f"The Job's Pod did not start within {waited}{ending} {job.waiting}".strip()


def give_up_message(job: JobFacts, *, reads_volume: bool) -> str:
    """Return the message that explains why no further Job is created, and what to do."""
    location = " on the source instance's node" if reads_volume else ""
    if not reads_volume:
        advice = "Fix that, then create a new Backup."
    elif any(words in job.waiting for words in _BOUND) and not any(words in job.waiting for words in _FULL):
        advice = (
            "This backup mounts the volumes of the instance and of the local store, which are bound to different "
            f"nodes. Use a bucket or a store volume that every node can mount. {CONNECTION_ADVICE}"
        )
    else:
        advice = (
            f"Free up resources on that node, and check that its storage allows a second mount. {CONNECTION_ADVICE}"
        )
    waited = _format_start_limit(job, reads_volume=reads_volume)
    message = f"The Job's Pod did not start within {waited}{location} in {MAX_JOBS} attempts. {job.waiting} {advice}"
    return " ".join(message.split())
