"""Retention of one schedule's backups: a Job that looks at the store after each success, and what it said.

A Job of its own, so that a store that takes backups but refuses deletions fails no backup.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from matriarch.api import defaults
from matriarch.api.backup import Backup
from matriarch.api.backup_schedule import BackupSchedule
from matriarch.backup import jobspec, storespec
from matriarch.backup.jobresult import Result
from matriarch.controller import backup_jobs, backup_store, store_tending
from matriarch.controller.backup_around import Around, is_pinned
from matriarch.controller.backup_status import rfc3339
from matriarch.controller.backup_store import Place
from matriarch.controller.backup_task import drawn, identity, job_wish
from matriarch.controller.env import Env
from matriarch.decide.drill_doubt import DRILL_FAILED
from matriarch.decide.jobs import JobState
from matriarch.decide.schedule import RetentionRun
from matriarch.errors import Refused
from matriarch.kube.client import Object
from matriarch.kube.errors import Conflict, Forbidden, Invalid
from matriarch.resources.job import CONTAINER, job_name


@dataclass(frozen=True, slots=True)
class RetentionSeen:
    """The newest retention pass: what decisions know of it, and what the status is to say."""

    run: RetentionRun | None = None
    status: Mapping[str, Any] = field(default_factory=dict)


async def look(schedule: BackupSchedule, around: Around, env: Env, doubt: str) -> RetentionSeen:
    """`doubt`: why nothing may be deleted, by the schedule's drills. It is not in what this returns."""
    remembered = schedule.status.retention
    if remembered is None or not remembered.after:
        return RetentionSeen()
    status = remembered.model_dump(by_alias=True, exclude_none=True)
    if status.pop("frozenReason", None) == DRILL_FAILED:  # the caller sets both again while the hold lasts
        status.pop("frozen", None)
    name = _job_name(schedule, remembered.after)
    looked = await backup_jobs.look(env.kube, schedule.metadata.namespace, name, schedule.metadata.uid, around.now)
    deleted = looked.report.deleted if looked.report is not None else ()
    if looked.job is None:  # removed an hour after its end, which nobody may have seen
        status.setdefault("finishedAt", rfc3339(around.now))
        return RetentionSeen(RetentionRun(after=remembered.after, state="done"), status)
    if looked.job.state is JobState.ACTIVE:
        idle = looked.job.pending or looked.job.podless
        if idle and await _withdrawn(env, schedule, around, remembered.after, name, doubt):
            return RetentionSeen()  # as if none had begun: another follows at once
        status.pop("frozen", None)
        if waits := await _waits(looked, remembered.after, around, env):
            status["frozen"] = waits[:1024]
        return RetentionSeen(RetentionRun(after=remembered.after, state="active"), status)
    status.setdefault("finishedAt", rfc3339(around.now))
    if looked.report is not None and looked.report.ok:
        status["deleted"] = len(deleted)
        if looked.report.backups is not None:
            status["kept"] = looked.report.backups
        status |= _announced(looked.report)
        status.pop("frozen", None)
        if looked.report.warnings:
            status["frozen"] = "; ".join(looked.report.warnings)[:1024]
        return RetentionSeen(RetentionRun(after=remembered.after, state="done", deleted=deleted), status)
    said = looked.report.message if looked.report is not None else f"Job {name} failed ({looked.job.reason})."
    status["frozen"] = said[:1024]
    return RetentionSeen(RetentionRun(after=remembered.after, state="failed", deleted=deleted), status)


async def _withdrawn(env: Env, schedule: BackupSchedule, around: Around, after: str, name: str, doubt: str) -> bool:
    """Remove a Job that has not begun if it would be told something else now, or to wait: it may have waited for a
    Secret since before somebody pinned a backup, changed the rules or made a Restore, or a drill failed."""
    place, found = _place_after(after, around), await env.kube.get("Job", around.namespace, name)
    if found is None:
        return False
    # Without a place the record of that Backup went meanwhile: a newer one has the next turn.
    if place is not None and not around.choosing:
        containers = found["spec"]["template"]["spec"]["containers"]
        variables = next(c["env"] for c in containers if c["name"] == CONTAINER)
        told = json.loads(next(v["value"] for v in variables if v["name"] == jobspec.ENVIRONMENT))["retain"]
        wanted = json.loads(_task(schedule, around, place, doubt).to_json())["retain"]
        if all(told.get(key) == value for key, value in wanted.items() if key not in ("asked", "expected")):
            return False
    await env.kube.delete("Job", around.namespace, name, uid=found["metadata"]["uid"])
    return True


async def _waits(looked: backup_jobs.Seen, after: str, around: Around, env: Env) -> str:
    """Why the Job does not start, as a sentence."""
    place = _place_after(after, around)
    lacks = await backup_store.unmet(env.kube, around.namespace, place) if place is not None else ""
    return lacks or (looked.job.waiting if looked.job is not None else "")


def _announced(report: Result) -> dict[str, Any]:
    """What goes next, for the status."""
    if not report.going_count:
        return {}
    going = [{"backup": one.name, "after": one.after} for one in report.going]
    return {"expiring": going, "expiringTotal": report.going_count}


def _job_name(schedule: BackupSchedule, after: str) -> str:
    return job_name(schedule.spec.cluster, "retain", after, 1)


async def start(env: Env, owner: Object, schedule: BackupSchedule, around: Around, after: str, doubt: str) -> str:
    """Start retention for the store of the Backup with this uid. Returns why that can't be done now, as a sentence."""
    place = _place_after(after, around)
    if place is None or around.cluster is None:
        return ""
    if around.choosing:
        return f"Waits until Restore {around.choosing} has checked its backup, which may be any."
    task = _task(schedule, around, place, doubt)
    name = _job_name(schedule, after)
    try:
        wish = job_wish(
            env, around, place, name=name, owner=owner, purpose="retain", task=task, tls=None, deleting=True
        )
        await env.kube.create(await drawn(env, wish))
    except Conflict as e:
        if not e.exists:
            raise
    except (Forbidden, Invalid, Refused) as e:  # a quota, an admission policy, no image
        return f"The Job could not be made: {e}"
    return ""


def _task(schedule: BackupSchedule, around: Around, place: Place, doubt: str) -> jobspec.JobSpec:
    rules = defaults.retention(schedule.spec)
    return jobspec.JobSpec(
        task="retain",
        cluster=identity(around),
        store=backup_store.spec(place),
        keys=backup_store.key_names(place),
        retain=storespec.Retention(
            days=rules.days,
            count=rules.count,
            daily=rules.daily,
            weekly=rules.weekly,
            monthly=rules.monthly,
            yearly=rules.yearly,
            grace_hours=rules.grace_hours or 0,
            dry_run=bool(rules.dry_run or doubt),  # it still clears up after killed backups, and says what would go
            schedule=schedule.metadata.name,
            verified=around.proven,
            pinned=(*_pinned(around), *_in_use(schedule, around), *around.read),
            window_days=store_tending.window_of(around, place),
            expected=store_tending.remembered(around, place),
            # Buckets have a clock of their own; a volume has that of whichever node the Job comes to.
            asked=rfc3339(around.now) if place.store.local is not None else None,
        ),
    )


def _pinned(around: Around) -> tuple[str, ...]:
    """Those that people want to stay whatever the rules say: by id, or by the name of a record that has none, since it
    came back without its status. The manifest has that name too."""
    pinned = [b for b in around.backups if is_pinned(b)]
    return tuple(str((b.get("status") or {}).get("id") or b["metadata"]["name"]) for b in pinned)


def _in_use(schedule: BackupSchedule, around: Around) -> tuple[str, ...]:
    """The backup that a drill reads at this time."""
    active = schedule.status.drill.active if schedule.status.drill else None
    if active is None:
        return ()
    ids = [(b.get("status") or {}).get("id") for b in around.backups if b["metadata"]["name"] == active.backup]
    return tuple(str(i) for i in ids if i)


def _place_after(after: str, around: Around) -> Place | None:
    """Where the complete Backup with this uid lies: the store as it was then."""
    backup = next((b for b in around.backups if b["metadata"]["uid"] == after), None)
    if backup is None:
        return None
    parsed = Backup.model_validate(backup)
    if parsed.status.store is None:
        return None
    return Place(
        store=parsed.status.store,
        folder=parsed.status.folder or "",
        key=parsed.status.key_secret,
        cluster=parsed.spec.cluster,
    )
