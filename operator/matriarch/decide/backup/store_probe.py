"""Decide whether a store has just accepted a write, before clients are stopped for a backup to it. Pure.

The probe is a Job, because only a Job has the backup's credentials, network and cloud identity. It is repeated until it
passes, so the operation continues by itself when an outage ends or a Secret is corrected.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.decide.jobs import JobFacts, Result
from matriarch.decide.operations.states import OperationState
from matriarch.decide.verdict import Verdict
from matriarch.decide.waits import WaitState, await_job

VALID_FOR = timedelta(minutes=1)
"""The operation may have waited for its turn since the probe passed."""
RETRY_AFTER = timedelta(seconds=30)
MAX_PENDING = timedelta(minutes=5)
"""A Pod may wait for a Secret that the store's present settings no longer name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeFacts:
    now: datetime
    missing: str = ""
    """A sentence that names a Secret or another prerequisite that the Job lacks."""
    job: JobFacts | None = None
    result: Result | None = None
    ended_for: timedelta = timedelta()
    earlier_problem: str = ""
    """The message with which the operation already waits."""


@dataclass(frozen=True, slots=True)
class ProbePlan:
    """Why the operation must wait, and what to do with the Job meanwhile."""

    verdict: Verdict
    create_job: bool = False
    delete_job: bool = False


def plan_probe(facts: ProbeFacts) -> ProbePlan | None:
    """Return None once the probe has passed."""
    job = facts.job
    result = facts.result
    has_passed = result is not None and result.ok
    trying = Verdict.working(OperationState.CHECKING_STORE, "Trying the backup store before anything is stopped.")
    if facts.earlier_problem:  # It stays visible during the next attempt.
        trying = Verdict.working(OperationState.WAITING_FOR_STORE, facts.earlier_problem)

    if facts.missing:
        return ProbePlan(_waiting(facts.missing))
    if job is None:
        return ProbePlan(trying, create_job=True)
    awaited = await_job(job, result, "store probe", facts.now, start_within=None, needs_result=True)
    if awaited.state is WaitState.RUNNING:
        problem = result.message if result is not None and not has_passed else job.waiting
        return ProbePlan(_waiting(problem) if problem else trying, delete_job=job.pending > MAX_PENDING)
    if has_passed:
        return None if facts.ended_for <= VALID_FOR else ProbePlan(trying, delete_job=True)
    return ProbePlan(_waiting(awaited.message), delete_job=facts.ended_for >= RETRY_AFTER)


def _waiting(problem: str) -> Verdict:
    message = f"Nothing is stopped until the backup store accepts a write. {problem}"
    return Verdict.working(OperationState.WAITING_FOR_STORE, message)
