"""Decide whether a MaintenanceSchedule starts a run, and which reports it keeps. Pure.

A window gets one scheduled run, with every task that is due. A requested run starts at once, whatever the window.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, datetime, timedelta

from matriarch.common.errors import Refused
from matriarch.decide.maintenance.tasks import due_tasks, parse_request
from matriarch.decide.maintenance.window import Window, latest_opening
from matriarch.decide.verdict import Verdict

ROLLOUT_WAIT = timedelta(minutes=30)
"""How long after the window opens a run waits for restarts, which would interrupt it."""
SETUP_WAIT = timedelta(minutes=30)
"""How long after a cluster's creation a run waits for its tables and its first backup, which the tasks need."""
MIN_RUN_TIME = timedelta(minutes=2)


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    tasks: tuple[str, ...]
    deadline: datetime
    day: date | None = None
    """The day of the window, for a scheduled run."""
    request: str | None = None
    dry_run: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleFacts:
    """The state of a schedule that has no active run."""

    now: datetime
    window: Window
    periods: Mapping[str, str]
    completed: Mapping[str, date]
    """The day of the window in which each task was last completed."""
    last_window: date | None = None
    """The day of the last window that had its run."""
    request: str | None = None
    """The annotation's value, unless it has been handled."""
    suspended: bool = False
    obstacle: Verdict | None = None
    """Why the cluster cannot be maintained now."""
    restarts_pending: bool = False
    setup_pending: bool = False
    """Whether the cluster is younger than SETUP_WAIT, and it, its schema or its first backups are not ready."""


@dataclass(frozen=True, slots=True)
class SchedulePlan:
    verdict: Verdict
    begin: Run | None = None


def plan_schedule(facts: ScheduleFacts) -> SchedulePlan:
    if facts.obstacle is not None:
        return SchedulePlan(facts.obstacle)
    idle = Verdict.ready("Scheduled", "Waiting for the next window.")
    if facts.suspended:
        idle = Verdict.ready("Suspended", "Only requested runs start, because spec.suspend is true.")
    if facts.request is not None:
        try:
            tasks, dry_run = parse_request(facts.request, facts.periods)
        except Refused as error:  # A mistyped request must not stop the scheduled runs.
            idle = Verdict.ready(error.reason, f"The requested run was not started: {error}")
        else:
            deadline = facts.now + timedelta(hours=facts.window.hours)
            return _begin(Run(tasks=tasks, deadline=deadline, request=facts.request, dry_run=dry_run))
    opening = latest_opening(facts.window, facts.now)
    tasks = due_tasks(facts.periods, facts.completed, opening.day)
    if facts.suspended or opening.end - facts.now < MIN_RUN_TIME or facts.last_window == opening.day or not tasks:
        return SchedulePlan(idle)
    if facts.setup_pending:
        return SchedulePlan(Verdict.ready("WaitingForCluster", "Waiting for the new cluster, its schema and backups."))
    if facts.restarts_pending and facts.now - opening.start < ROLLOUT_WAIT:
        return SchedulePlan(Verdict.ready("WaitingForCluster", "Waiting for the cluster's rolling update."))
    return _begin(Run(tasks=tasks, deadline=opening.end, day=opening.day))


def _begin(run: Run) -> SchedulePlan:
    return SchedulePlan(running(run.tasks), run)


def running(tasks: Sequence[str], detail: str = "") -> Verdict:
    return Verdict.ready("Running", f"Running {', '.join(tasks) or 'no task'}. {detail}".strip())


def missed_window(window: Window, now: datetime, since: datetime, last_window: date | None) -> date | None:
    """Return the day of the last closed window, if it opened after `since` and had no run."""
    opening = latest_opening(window, now)
    if now < opening.end:
        opening = latest_opening(window, opening.start - timedelta(seconds=1))
    return opening.day if opening.start > since and (last_window or date.min) < opening.day else None


def kept_reports(newest_first: Sequence[str], keep: int, of_tasks: Collection[str]) -> list[str]:
    """Keep the newest reports, and each task's latest one, so that daily runs do not displace a quarterly audit."""
    return [name for position, name in enumerate(newest_first) if position < keep or name in of_tasks]
