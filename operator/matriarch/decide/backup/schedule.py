"""When a schedule makes a backup, which of its records go, and when retention looks at the store.

`decide/cron.py` says which run is due. Each run is a Backup whose name follows from its scheduled time, so creating it
twice is the same as creating it once.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import StrEnum

from matriarch.decide.cron import CronFacts, plan_cron
from matriarch.decide.verdict import Readiness, Verdict

CLUSTER_WITHIN = timedelta(minutes=5)
"""Who applies all of a folder at once, as tools for Git do, may bring the schedule before its cluster."""

CLUSTER_LOOK = timedelta(minutes=1)


class RunPhase(StrEnum):
    """What became of one run."""

    ACTIVE = "Active"
    COMPLETE = "Complete"
    FAILED = "Failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """One Backup that this schedule made."""

    name: str
    uid: str
    scheduled: datetime
    phase: RunPhase
    finished: datetime | None = None
    backup_id: str = ""
    pinned: bool = False
    proven: bool = False
    """A restore or a drill has brought it back."""
    message: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionRun:
    """The newest retention Job of this schedule, named by the Backup that caused it."""

    after: str
    """uid of that Backup"""
    state: str
    """`active`, `done` or `failed`"""
    deleted: tuple[str, ...] = ()
    """ids of backups that are no longer in the store"""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleFacts(CronFacts):
    """Everything a schedule's decision rests on, read at one time."""

    name: str
    cluster: str
    missing: timedelta | None
    """For how long there has been no DatabaseCluster of that name; None: there is one."""
    created: datetime
    runs: tuple[Run, ...]
    catch_up: timedelta | None
    """How late a missed run may start; None: the default of `plan_cron`."""
    overlap: bool
    """A run starts although an earlier one is still at work: it waits for its turn as a Backup of its own."""
    keep_complete: int
    keep_failed: int
    retention_run: RetentionRun | None


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulePlan:
    """What to do, in this order: delete records, make a Backup, start retention; then status, then look again."""

    verdict: Verdict
    create: datetime | None = None
    """Scheduled time of the Backup to make now."""
    prune: tuple[str, ...] = ()
    """Names of Backup resources to delete; never of data in the store."""
    retention_after: str | None = None
    """uid of the Backup after which retention is to look at the store now."""
    last_run: datetime | None = None
    next_run: datetime | None = None
    last_success: datetime | None = None
    active: tuple[str, ...] = ()
    requeue: timedelta | None = None


def run_name(schedule: str, scheduled: datetime) -> str:
    """Name of the Backup for one scheduled time, such as `nightly-20260301020000`; `scheduled` is in UTC."""
    return f"{schedule}-{scheduled:%Y%m%d%H%M%S}"


def plan_schedule(facts: ScheduleFacts) -> SchedulePlan:
    """Decide for one schedule at `facts.now`."""
    runs = sorted(facts.runs, key=lambda run: (run.scheduled, run.name))
    active = tuple(run.name for run in runs if run.phase is RunPhase.ACTIVE)
    last_success = max((run.finished for run in runs if run.finished and run.phase is RunPhase.COMPLETE), default=None)
    prune = _prune(facts, runs)
    retention_after = _retention_after(facts, runs)
    seen = [run.scheduled for run in runs]
    cron = plan_cron(facts, after=(min(facts.created, facts.now), *seen), catch_up=facts.catch_up)
    create = cron.due if facts.missing is None and (facts.overlap or not active) else None
    if facts.last_run is not None:
        seen.append(facts.last_run)
    if create is not None:
        seen.append(create)
    next_run, requeue = cron.next_run, cron.requeue
    if requeue is not None and facts.missing is not None:
        requeue = min(requeue, CLUSTER_LOOK)
    return SchedulePlan(
        verdict=_verdict(facts, runs, next_run),
        create=create,
        prune=prune,
        retention_after=retention_after,
        last_run=max((time for time in seen if time <= facts.now), default=None),
        next_run=next_run,
        last_success=last_success,
        active=active,
        requeue=requeue,
    )


def _prune(facts: ScheduleFacts, runs: list[Run]) -> tuple[str, ...]:
    """Records that go: beyond the history limits, or whose data retention took from the store.

    The newest complete run's record always stays: people and Restores look for it by name. So does one that failed
    until there is a newer run: it is what conditions and alerts go by.
    """
    complete = [run for run in runs if run.phase is RunPhase.COMPLETE]
    proven = next((run for run in reversed(complete) if run.proven), None)
    # The pin is on the record, and by the record retention knows which backup a restore has proven.
    counted = [run for run in complete if not run.pinned and run is not proven]
    failed = [run for run in runs if run.phase is RunPhase.FAILED and not run.pinned]  # a Suspect one has data too
    gone = set(facts.retention_run.deleted) if facts.retention_run else set()
    over = counted[: max(0, len(counted) - max(1, facts.keep_complete))]
    over += [run for run in complete[:-1] if run.backup_id in gone and run not in over]
    newest_failed = bool(failed) and [run for run in runs if run.phase is not RunPhase.ACTIVE][-1] is failed[-1]
    over += failed[: max(0, len(failed) - max(facts.keep_failed, int(newest_failed)))]
    return tuple(run.name for run in sorted(over, key=lambda run: (run.scheduled, run.name)))


def _retention_after(facts: ScheduleFacts, runs: list[Run]) -> str | None:
    """Retention follows a success of this schedule, once, and never a failure: a store that takes no new backups is
    no place to delete old ones from. Nor while the schedule is suspended, which is how people keep what there is."""
    if facts.suspended:
        return None
    finished = [run for run in runs if run.phase is not RunPhase.ACTIVE]
    if not finished or finished[-1].phase is not RunPhase.COMPLETE:
        return None
    done = facts.retention_run
    if done is not None and (done.state == "active" or done.after == finished[-1].uid):
        return None
    return finished[-1].uid


def _verdict(facts: ScheduleFacts, runs: list[Run], next_run: datetime | None) -> Verdict:
    if facts.refusal:
        return Verdict(Readiness.STALLED, "InvalidSchedule", facts.refusal)
    if facts.fires.next is None:
        return Verdict(
            Readiness.STALLED,
            "NeverFires",
            "The cron line never fires: no date matches it. Correct spec.cron, for example to `0 2 * * *`.",
        )
    if facts.suspended:
        return Verdict(Readiness.READY, "Suspended", "Suspended: no backups are made until spec.suspend is false.")
    if facts.missing is not None:
        return Verdict(
            Readiness.WORKING if facts.missing < CLUSTER_WITHIN else Readiness.STALLED,
            "MissingCluster",
            f"There is no DatabaseCluster {facts.cluster} in this namespace, so no backups are made. Create it, "
            "correct spec.cluster, or delete the schedule.",
        )
    when = f"next backup at {next_run:%Y-%m-%dT%H:%M:%SZ}"
    finished = [run for run in runs if run.phase is not RunPhase.ACTIVE]
    if finished and finished[-1].phase is RunPhase.FAILED:
        return Verdict(
            Readiness.READY,
            "LastBackupFailed",
            f"Backup {finished[-1].name} failed: {finished[-1].message or 'see its conditions'}; {when}.",
        )
    return Verdict(Readiness.READY, "Scheduled", f"{when[0].upper()}{when[1:]}.")
