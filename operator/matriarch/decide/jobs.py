"""What Backups, Restores and drills have in common: a Job does the work.

What it would mount, how it stands, its last word about its task, and why it failed.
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
