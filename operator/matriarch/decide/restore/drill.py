"""Schedule drills, which test-restore a schedule's newest good backup, and evaluate their results.

A drill and the name of its Job are written to the schedule's status before the Job exists. A controller that crashes in
between therefore creates the same Job, never a second one. A schedule runs one drill at a time. At most one missed
drill is made up for, and only while its time is closer than that of the next one.

A drill that cannot run at its time, for example without a good backup or a Secret, fails at once, because a real
restore would fail too.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.cron import CLOCK_SLACK, CronFacts, CronPlan, plan_cron
from matriarch.decide.jobs import JobFacts, Result
from matriarch.decide.verdict import Verdict
from matriarch.decide.waits import WaitState, await_job

JOB_CREATION_TIMEOUT = timedelta(hours=1)
"""How long the API server may reject the Job before the drill fails."""

SCRATCH_TIMEOUT = timedelta(hours=4)
"""How long a drill waits for disk space on a node. Another drill may free it, or an autoscaler may add a node."""

LOOK_INTERVAL = timedelta(seconds=30)
"""The requeue interval while a drill runs. The end of its Job also triggers a reconcile."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillCandidate:
    """The schedule's newest complete Backup without checksum failures."""

    name: str
    finished: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class ActiveDrill:
    """The drill that the status records as running."""

    backup: str
    started: datetime
    scheduled: datetime | None
    seen: bool
    """Whether its Job has been seen."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LastDrill:
    """The newest finished drill."""

    passed: bool
    backup: str
    reason: str
    message: str
    planned: bool = False
    """Whether `spec.drill` scheduled it, rather than the annotation requesting it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillFacts(CronFacts):
    """A snapshot of everything that the decision about drills depends on."""

    asked: bool
    """Whether the schedule's spec configures drills."""
    request: str | None
    """The value of the annotation that requests a drill."""
    handled: str | None
    """The last value of that annotation that was handled."""
    newest: DrillCandidate | None
    blocked: Verdict | None = None
    """Why no Job could restore `newest`."""
    awaits_backup: bool = False
    """Whether a drill that is due or requested must first wait for a newer backup."""
    active: ActiveDrill | None = None
    job: JobFacts | None = None
    result: Result | None = None
    last: LastDrill | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class StartDrill:
    """A drill to record in the status now."""

    backup: str
    scheduled: datetime | None


@dataclass(frozen=True, slots=True, kw_only=True)
class FinishedDrill:
    """A drill that has finished."""

    passed: bool
    backup: str | None
    reason: str
    message: str
    started: datetime
    scheduled: datetime | None


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillPlan:
    """What to write to the status first, and whether to then create the Job of a drill that was recorded earlier."""

    begin: StartDrill | None = None
    ended: FinishedDrill | None = None
    make_job: bool = False
    job_seen: bool = False
    since: datetime | None = None
    last_run: datetime | None = None
    next_run: datetime | None = None
    handled: str | None = None
    overdue: bool = False
    restorable: Condition | None = None
    requeue: timedelta | None = None


def plan_drill(facts: DrillFacts) -> DrillPlan:
    """Plan the drills of one schedule at `facts.now`."""
    begin = None
    ended = None
    last_run = facts.last_run
    handled = facts.handled
    # A newly configured drill schedule starts counting now.
    cron = plan_cron(facts, after=[facts.since or facts.now]) if facts.asked else CronPlan()
    due = cron.due
    next_run = cron.next_run

    # Finish the active drill, or else begin one that is due or requested.
    if facts.active is not None:
        ended = _finished_drill(facts, facts.active)
    elif (due is not None or _is_requested(facts)) and not facts.awaits_backup:
        last_run = due or last_run
        handled = facts.request if _is_requested(facts) else handled
        if (cause := _drill_blocker(facts)) is not None:
            name = facts.newest.name if facts.newest is not None else None
            ended = FinishedDrill(
                passed=False, backup=name, reason=cause[0], message=cause[1], started=facts.now, scheduled=due
            )
        else:
            assert facts.newest is not None
            begin = StartDrill(backup=facts.newest.name, scheduled=due)

    overdue = facts.active is None and begin is None and ended is None and cron.missed
    is_running = begin is not None or (facts.active is not None and ended is None)
    return DrillPlan(
        begin=begin,
        ended=ended,
        make_job=facts.active is not None and ended is None and not facts.active.seen and facts.job is None,
        job_seen=facts.active is not None and (facts.active.seen or facts.job is not None),
        since=(facts.since or facts.now) if facts.asked else None,
        last_run=last_run,
        next_run=next_run,
        handled=handled,
        overdue=overdue,
        restorable=_restorable(facts, ended, next_run, overdue=overdue, is_running=is_running),
        requeue=_requeue(facts, begin, ended, cron),
    )


def _is_requested(facts: DrillFacts) -> bool:
    return bool(facts.request) and facts.request != facts.handled


def _drill_blocker(facts: DrillFacts) -> tuple[str, str] | None:
    """Return the reason and the message if no drill can run now."""
    if facts.newest is None:
        return "NoBackup", "This schedule has no good backup to restore: check its Backups."
    if facts.blocked is not None:
        return facts.blocked.reason, facts.blocked.message
    return None


def _finished_drill(facts: DrillFacts, active: ActiveDrill) -> FinishedDrill | None:
    """Return the outcome of the active drill, or None while it is running."""
    outcome = _outcome(facts, active)
    if outcome is None:
        return None
    passed, reason, message = outcome
    return FinishedDrill(
        passed=passed,
        backup=active.backup,
        reason=reason,
        message=message,
        started=active.started,
        scheduled=active.scheduled,
    )


def _outcome(facts: DrillFacts, active: ActiveDrill) -> tuple[bool, str, str] | None:
    """Return whether the drill passed, the reason and the message, or None while it is running."""
    job = facts.job
    result = facts.result
    if job is None:
        if active.seen:
            return False, "JobVanished", "The drill's Job was deleted before its result was read."
        if facts.now - active.started > JOB_CREATION_TIMEOUT:
            return (
                False,
                "JobRefused",
                "The API server did not accept the drill's Job within an hour: see the schedule's Events.",
            )
        return None
    if job.lacks_scratch and job.pending > SCRATCH_TIMEOUT:
        return False, "NoRoom", job.waiting
    awaited = await_job(job, result, "drill", facts.now, start_within=None)
    if awaited.state is WaitState.RUNNING:
        return None
    if awaited.state is WaitState.SUCCEEDED:
        if result is not None and result.ok:
            return True, "Passed", result.message
        return False, "NoResult", f"Job {job.name} succeeded but left no result."
    if job.reason == "DeadlineExceeded":
        waits = f" {job.waiting}" if job.waiting else ""
        return False, "TimedOut", f"Job {job.name} exceeded its deadline and was stopped.{waits}"
    if job.out_of_memory:
        advice = "more memory than its limit: set a larger spec.drill.resources.limits.memory"
        return False, "OutOfMemory", f"Job {job.name} was killed because it needed {advice}."
    return False, awaited.reason if result is not None and not result.ok else "JobFailed", awaited.message


def _restorable(
    facts: DrillFacts, ended: FinishedDrill | None, next_run: datetime | None, *, overdue: bool, is_running: bool
) -> Condition | None:
    """Return the Restorable condition from the first case that applies, or None if drills are not in use."""
    last = facts.last
    if ended is not None:
        last = LastDrill(passed=ended.passed, backup=ended.backup or "", reason=ended.reason, message=ended.message)
    when = f"the next drill is at {next_run:%Y-%m-%dT%H:%M:%SZ}" if next_run else "no drill is planned"
    if last is not None and not last.passed:
        summary = f"The drill of Backup {last.backup} failed" if last.backup else "The drill failed"
        return Condition(ConditionType.RESTORABLE, "False", last.reason, f"{summary}: {last.message}")
    if facts.asked and facts.refusal:
        return Condition(ConditionType.RESTORABLE, "Unknown", "InvalidSchedule", f"spec.drill: {facts.refusal}")
    if facts.job is not None and facts.job.lacks_scratch:
        return Condition(ConditionType.RESTORABLE, "Unknown", "NoRoom", facts.job.waiting)
    if overdue:
        was = f"{facts.fires.last:%Y-%m-%dT%H:%M:%SZ}"
        return Condition(
            ConditionType.RESTORABLE, "Unknown", "DrillOverdue", f"The drill that was due at {was} did not run; {when}."
        )
    if last is not None:
        return Condition(ConditionType.RESTORABLE, "True", "DrillPassed", f"Backup {last.backup}: {last.message}")
    if is_running:
        return Condition(ConditionType.RESTORABLE, "Unknown", "Drilling", "The first drill is running.")
    if facts.asked:
        return Condition(ConditionType.RESTORABLE, "Unknown", "NotDrilled", f"No drill has run yet; {when}.")
    return None


def _requeue(
    facts: DrillFacts, begin: StartDrill | None, ended: FinishedDrill | None, cron: CronPlan
) -> timedelta | None:
    if begin is not None or ended is not None:  # to create the Job, or to handle a request that came meanwhile
        return CLOCK_SLACK
    return LOOK_INTERVAL if facts.active is not None or facts.awaits_backup else cron.requeue
