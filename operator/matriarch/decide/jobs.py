"""What Backups, Restores and drills have in common: a Job does the work.

This module describes what a Job mounts, its state, its result and why it failed. It also limits how long other backups
wait behind a Job whose Pod does not start. A missing image or Secret, full nodes or a quota would not end that Job
before its deadline, which is a day or a week.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

from matriarch.decide.verdict import Readiness, Verdict

MAX_JOBS = 3
"""A Job that vanished before its result was known is made again so often, all in all. Within one Job pods that were
killed are replaced by Kubernetes, see resources/job.py."""

LOOK_AGAIN = timedelta(seconds=15)
"""While something is missing that raises no event here, such as a Secret."""


class Phase(StrEnum):
    """Of Backups and Restores, for people."""

    PENDING = "Pending"
    RUNNING = "Running"
    COMPLETE = "Complete"
    FAILED = "Failed"

    @property
    def over(self) -> bool:
        """Never changes again."""
        return self in (Phase.COMPLETE, Phase.FAILED)


class JobState(StrEnum):
    """What the Job's own conditions say."""

    ACTIVE = "Active"
    SUCCEEDED = "Succeeded"
    FAILED = "Failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class JobFacts:
    """One Job as it stands."""

    name: str
    state: JobState
    reason: str = ""
    """Why it failed, in the Job controller's word, such as `DeadlineExceeded`."""
    waiting: str = ""
    """Why its pod does not run yet, as a sentence; empty when it runs."""
    pending: timedelta = timedelta(0)
    """How long its pod has not begun to run."""
    podless: datetime | None = None
    """When it began, if it has no pod now."""
    out_of_memory: bool = False
    """The last of its pods that ended was killed, or a process in it, because it used more than its limit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The last word of a Job about its task."""

    ok: bool
    reason: str = ""
    message: str = ""
    suspect: int = 0
    """Pages that failed their checksum: such a backup is kept and never counts as good."""
    least: int = 0
    """Bytes that a restore needs in any case beside the data that it replaces."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Need:
    """An object that a Job would mount."""

    kind: str
    name: str
    holds: str
    """What it holds, as the end of a sentence: `the credentials of store offsite`."""
    keys: tuple[str, ...] = ()
    """Keys that a Secret must have."""
    found: frozenset[str] | None = None
    """Keys that it has; None when there is no such object."""
    problem: str = ""
    """What is wrong with its content, as a sentence."""
    reason: str = ""
    """CamelCase word for `problem`; `InvalidSecret` if empty."""


def lacking(need: Need) -> Verdict | None:
    """What is wrong with something that a Job would mount; None when it is as it should be."""
    if need.found is None:
        return Verdict(
            Readiness.WORKING,
            f"Missing{'Claim' if need.kind == 'PersistentVolumeClaim' else need.kind}",
            f"{need.kind} {need.name} does not exist, and it should hold {need.holds}. Create it in this namespace.",
        )
    missing = [key for key in need.keys if key not in need.found]
    if missing:
        return Verdict(
            Readiness.WORKING,
            "MissingSecretKey",
            f"Secret {need.name} has no {' and no '.join(missing)}, and it should hold {need.holds}. Add "
            f"{'it' if len(missing) == 1 else 'them'}, or name other keys in the cluster's spec.backup.",
        )
    if need.problem:
        return Verdict(Readiness.WORKING, need.reason or f"Invalid{need.kind}", need.problem)
    return None


def why_failed(job: JobFacts, result: Result | None, what: str) -> tuple[str, str]:
    """Reason and sentence of a Job that failed for good: its own word if it left one, else Kubernetes'. Without memory
    its word is about what came of that, such as a pg_dump that was killed."""
    if job.out_of_memory:
        return "OutOfMemory", too_little(what)
    if result is not None and (result.reason or result.message):
        return result.reason or "JobFailed", result.message or f"The {what} failed; see the log of Job {job.name}."
    if job.reason == "DeadlineExceeded":
        return (
            job.reason,
            f"The {what} took longer than its Job may; see the log of Job {job.name}, and whether the store is slow.",
        )
    message = (
        f"The {what}'s pods were killed or failed without a word too often; see `kubectl describe job {job.name}`."
    )
    return job.reason or "JobFailed", message


def too_little(what: str) -> str:
    return (
        f"The {what}'s pod was killed because it needed more memory than its limit. Set a larger spec.backup.jobMemory "
        "in the DatabaseCluster: Jobs that are made after that have it."
    )


BEGINS_WITHIN = timedelta(minutes=10)
"""How long the Pod may wait before another Job is made, MAX_JOBS in all. That of a physical backup waits beside the
member that was chosen (its node may be full, or the member gone), and another member is chosen then. That of a logical
one gets the image, the limits and the nodes that the cluster's spec names by now."""

BOUND_WITHIN = timedelta(seconds=30)
"""The same where it needs volumes that are bound to different nodes: a member's, and that of the store."""

_BOUND = ("match PersistentVolume's node affinity", "volume node affinity conflict")
"""The scheduler's words, those of now and those of before."""
_ELSEWHERE = "match pod affinity rules"  # the member is on another node


def never_begins(job: JobFacts, heard: datetime | None, now: datetime, *, physical: bool) -> bool:
    """`heard`: when a Pod of this backup last said how far it is. Between one that a drain sent away and the next there
    is none, and that is no reason to begin anew."""
    if job.podless is None:
        return job.pending > _patience(job, physical=physical)
    return now - max(job.podless, heard or job.podless) > BEGINS_WITHIN


def _patience(job: JobFacts, *, physical: bool) -> timedelta:
    """A logical one needs the store's volume alone, and a node may come to it."""
    return BOUND_WITHIN if physical and _is_bound(job.waiting) else BEGINS_WITHIN


def _is_bound(waiting: str) -> bool:
    """Whether no node has both volumes. The scheduler says why for each, and one that is full may have room soon."""
    reasons = waiting.partition("nodes are available: ")[2].partition(". ")[0].split(", ")
    bound = [any(words in reason for words in _BOUND) for reason in reasons]
    return any(bound) and all(b or _ELSEWHERE in reason for b, reason in zip(bound, reasons, strict=True))


def _waited(job: JobFacts, *, physical: bool) -> str:
    return f"{_patience(job, physical=physical).total_seconds() / 60:g} minutes"


def another(job: JobFacts, *, physical: bool) -> str:
    """Why a Job is made in the place of this one."""
    follows = " beside the member to read: one is chosen again." if physical else ": another one is tried."
    return f"Its pod did not begin for {_waited(job, physical=physical)}{follows} {job.waiting}".strip()


def given_up(job: JobFacts, *, physical: bool) -> str:
    """Why there is no further one, and what to do."""
    where = " beside the member to read" if physical else ""
    advice = (
        "Make room on the member's node, or make a logical backup." if physical else "Mend that, then back up anew."
    )
    waited = _waited(job, physical=physical)
    said = f"Its pod did not begin for {waited}{where}, {MAX_JOBS} times. {job.waiting} {advice}"
    return " ".join(said.split())
