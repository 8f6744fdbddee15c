"""Decide when a schedule creates a Backup, which Backup resources it prunes, and when retention runs.

`decide/cron.py` determines which run is due. Each run is a Backup named after its scheduled time, so creating it is
idempotent.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import StrEnum

from matriarch.decide.cron import CronFacts, plan_cron
from matriarch.decide.verdict import Readiness, Verdict

MISSING_CLUSTER_GRACE = timedelta(minutes=5)
"""How long the cluster may be missing. GitOps tools apply a whole folder at once, and may create the schedule first."""

CLUSTER_POLL = timedelta(minutes=1)
FIRST_BACKUP_POLL = timedelta(seconds=15)


class RunPhase(StrEnum):
    """The outcome of one run."""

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
    """Whether a Restore or a drill has restored it."""
    unrestorable: bool = False
    message: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionRun:
    """The newest retention Job of this schedule, identified by the Backup that triggered it."""

    after: str
    """The UID of that Backup."""
    state: str
    """`active`, `done` or `failed`."""
    deleted: tuple[str, ...] = ()
    """The IDs of backups that are no longer in the store."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduleFacts(CronFacts):
    """A snapshot of everything that a schedule's decision depends on."""

    name: str
    cluster: str
    missing: timedelta | None
    """How long the DatabaseCluster has been missing, or None if it exists."""
    created: datetime
    runs: tuple[Run, ...]
    catch_up: timedelta | None
    """How late a missed run may start. None selects the default of `plan_cron`."""
    overlap: bool
    """Whether a run is created while an earlier one is still active. Its Backup then waits in the queue."""
    keep_complete: int
    keep_failed: int
    retention_run: RetentionRun | None
    hibernated: bool = False
    """Whether the schedule is suspended because its cluster hibernates."""
    wants_first: bool = False
    """Whether the cluster has no backup, and the first one should not wait for the scheduled time."""
    cloned: datetime | None = None
    """When the cluster was created, if it is a replica cluster."""
    has_data: bool = False
    """Whether the cluster is running, and no restore is about to fill it."""
    other_backups: Mapping[str, str] = field(default_factory=dict)
    """The names of the cluster's other Backups, by ID. Retention for the whole store may delete them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulePlan:
    """The actions in order: prune Backup resources, create a Backup, start retention, write the status, requeue."""

    verdict: Verdict
    create: datetime | None = None
    """The scheduled time of the Backup to create now."""
    prune: tuple[str, ...] = ()
    """The names of Backup resources to delete. Their data in the store is not deleted."""
    retention_after: str | None = None
    """The UID of the Backup that triggers a retention run now."""
    last_run: datetime | None = None
    next_run: datetime | None = None
    last_success: datetime | None = None
    active: tuple[str, ...] = ()
    requeue: timedelta | None = None


def run_name(schedule: str, scheduled: datetime) -> str:
    """Return the Backup's name for a scheduled time in UTC, such as `nightly-20260301020000`."""
    return f"{schedule}-{scheduled:%Y%m%d%H%M%S}"


def plan_schedule(facts: ScheduleFacts) -> SchedulePlan:
    """Plan one schedule at `facts.now`."""
    runs = sorted(facts.runs, key=lambda run: (run.scheduled, run.name))
    active = tuple(run.name for run in runs if run.phase is RunPhase.ACTIVE)
    last_success = max((run.finished for run in runs if run.finished and run.phase is RunPhase.COMPLETE), default=None)
    prune = _prune(facts, runs)
    retention_after = _retention_after(facts, runs)
    seen = [run.scheduled for run in runs]
    cron = plan_cron(facts, after=(min(facts.created, facts.now), *seen), catch_up=facts.catch_up)
    create = cron.due if facts.missing is None and (facts.overlap or not active) else None
    first_run = _first_run(facts)
    is_first = first_run is not None and cron.next_run is not None and not active
    if create is None and is_first and facts.has_data:
        create = first_run
    if facts.last_run is not None:
        seen.append(facts.last_run)
    if create is not None:
        seen.append(create)
    next_run = cron.next_run
    requeue = cron.requeue
    if requeue is not None and facts.missing is not None:
        requeue = min(requeue, CLUSTER_POLL)
    elif requeue is not None and is_first and create is None:
        requeue = min(requeue, FIRST_BACKUP_POLL)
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


def _first_run(facts: ScheduleFacts) -> datetime | None:
    """Return the scheduled time for a backup that should start at once, or None.

    A replica cluster that has replaced another one needs a first backup again. Any other new cluster of the same name
    may be empty by accident, and its backup must not become the schedule's newest before a user can react.
    """
    if not facts.wants_first:
        return None
    if facts.last_run is None:
        return min(facts.created, facts.now)
    if facts.cloned is not None and facts.last_run < facts.cloned <= facts.now:
        return facts.cloned
    return None


def _prune(facts: ScheduleFacts, runs: list[Run]) -> tuple[str, ...]:
    """Return the Backup resources to delete: those beyond the history limits, and those whose data has expired.

    The newest complete Backup is always kept, because users and Restores refer to it by name. A failed Backup is kept
    until there is a newer run, because conditions and alerts depend on it.
    """
    expired_ids = set(facts.retention_run.deleted) if facts.retention_run else set()
    surplus = _surplus_complete(runs, facts.keep_complete, expired_ids)
    surplus += _surplus_failed(runs, facts.keep_failed, expired_ids)
    surplus.sort(key=lambda run: (run.scheduled, run.name))

    names = [run.name for run in surplus]
    names += sorted(name for backup_id, name in facts.other_backups.items() if backup_id in expired_ids)
    return tuple(names)


def _surplus_complete(runs: list[Run], keep: int, expired_ids: set[str]) -> list[Run]:
    complete = [run for run in runs if run.phase is RunPhase.COMPLETE]
    newest_proven = next((run for run in reversed(complete) if run.proven), None)
    # Retention learns from the Backup resources which backups are pinned and which one a restore has verified.
    counted = [run for run in complete if not run.pinned and run is not newest_proven]
    beyond_limit = _without_newest(counted, max(1, keep))
    expired = [run for run in _without_newest(complete, 1) if run.backup_id in expired_ids]
    return beyond_limit + [run for run in expired if run not in beyond_limit]


def _surplus_failed(runs: list[Run], keep: int, expired_ids: set[str]) -> list[Run]:
    failed = [run for run in runs if run.phase is RunPhase.FAILED and not run.pinned]  # a Suspect backup has data too
    # A read-only store cannot record a failed restore, so the resource stays for as long as its data.
    expired = [run for run in failed if run.unrestorable and run.backup_id in expired_ids]
    counted = [run for run in failed if not run.unrestorable]
    finished = [run for run in runs if run.phase is not RunPhase.ACTIVE]
    if counted and counted[-1] is finished[-1]:
        keep = max(1, keep)
    return expired + _without_newest(counted, keep)


def _without_newest(runs: list[Run], count: int) -> list[Run]:
    return runs[: max(0, len(runs) - count)]


def _retention_after(facts: ScheduleFacts, runs: list[Run]) -> str | None:
    """Return the UID of the Backup that should trigger retention now, or None.

    Retention runs once after each success of this schedule. It never runs after a failure, because old backups must not
    be deleted from a store that accepts no new ones. It also does not run while the schedule is suspended, which is how
    users preserve the existing backups.
    """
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
        return Verdict.stalled("InvalidSchedule", facts.refusal)
    if facts.fires.next is None:
        return Verdict.stalled(
            "NeverFires",
            "The cron expression never fires: no date matches it. Correct spec.cron, for example to `0 2 * * *`.",
        )
    if facts.suspended:
        until = "the cluster wakes" if facts.hibernated else "spec.suspend is false"
        return Verdict.ready("Suspended", f"Suspended: no backups are made until {until}.")
    if facts.missing is not None:
        return Verdict(
            Readiness.WORKING if facts.missing < MISSING_CLUSTER_GRACE else Readiness.STALLED,
            "MissingCluster",
            f"There is no DatabaseCluster {facts.cluster} in this namespace, so no backups are made. Create it, "
            "correct spec.cluster, or delete the schedule.",
        )
    when = f"next backup at {next_run:%Y-%m-%dT%H:%M:%SZ}"
    finished = [run for run in runs if run.phase is not RunPhase.ACTIVE]
    if finished and finished[-1].phase is RunPhase.FAILED:
        return Verdict.ready(
            "LastBackupFailed",
            f"Backup {finished[-1].name} failed: {finished[-1].message or 'see its conditions'}; {when}.",
        )
    return Verdict.ready("Scheduled", f"{when[0].upper()}{when[1:]}.")
