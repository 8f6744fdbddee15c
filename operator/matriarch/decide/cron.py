"""Decide when work on a cron schedule is due. Backups and drills both use this planner.

After downtime only the newest missed run is made up for, and only while it is recent enough. Pure:
`controller/schedule/cron.py` parses the cron line.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

MIN_CATCH_UP = timedelta(minutes=10)
"""By default a run this late still starts, so that a controller restart loses no run of a frequent schedule."""

CLOCK_SLACK = timedelta(seconds=1)
"""The shortest wait before the next reconcile, which may have been woken slightly early."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduledTimes:
    """The scheduled times just before and after `now`. Both are None if the cron line never fires."""

    last: datetime | None
    next: datetime | None


NEVER = ScheduledTimes(last=None, next=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class CronFacts:
    """The state of one cron line. The facts of each kind of scheduled work extend this class."""

    now: datetime
    fires: ScheduledTimes
    refusal: str | None
    """Why the cron line or the time zone is invalid."""
    suspended: bool
    since: datetime | None
    """When the present cron line took effect, if the status records that."""
    resumed: datetime | None
    """When the last suspension ended."""
    last_run: datetime | None
    """The newest scheduled time that the status records as started."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CronPlan:
    """What is due now, and when to plan again."""

    due: datetime | None = None
    """The scheduled time of the run to start now."""
    missed: bool = False
    """The newest scheduled time has no run, whether or not it is too late to start one."""
    next_run: datetime | None = None
    requeue: timedelta | None = None


def plan_cron(facts: CronFacts, *, after: Iterable[datetime] = (), catch_up: timedelta | None = None) -> CronPlan:
    """Plan one cron line at `facts.now`.

    Only a scheduled time later than `since`, `resumed`, `last_run` and all of `after` is due. `catch_up` is how late a
    run may start; the default is half the interval between runs, and at least MIN_CATCH_UP.
    """
    if facts.refusal or facts.suspended:
        return CronPlan()
    now = facts.now
    last = facts.fires.last
    following = facts.fires.next
    # A recorded time in the future comes from a clock that has since been corrected. It must not silence the schedule.
    recorded = [t for t in (facts.since, facts.resumed, facts.last_run, *after) if t is not None and t <= now]
    missed = last if last is not None and last > max(recorded, default=now) else None
    if catch_up is None:
        catch_up = max((following - last) / 2, MIN_CATCH_UP) if following and last else MIN_CATCH_UP
    return CronPlan(
        due=missed if missed is not None and now - missed <= catch_up else None,
        missed=missed is not None,
        next_run=following,
        requeue=max(following - now, CLOCK_SLACK) if following else None,
    )
