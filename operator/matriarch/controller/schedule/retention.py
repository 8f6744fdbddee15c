"""Run a schedule's retention Job after each successful backup, and report its result.

Retention has its own Job so that backups do not fail on a store that accepts writes but rejects deletions.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from matriarch.api.backup.schedule import BackupSchedule
from matriarch.api.backup.spec import Backup
from matriarch.api.cluster import defaults
from matriarch.common.records import without_defaults
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.backup import store, store_maintenance
from matriarch.controller.backup.context import BackupContext, pinned_backups
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, create_job, read_job
from matriarch.controller.jobs.status import ABSENT, JobStatus
from matriarch.controller.jobs.template import job_template
from matriarch.decide.backup.record import (
    BackupRecord,
)
from matriarch.decide.backup.schedule import RetentionRun
from matriarch.decide.backup.unreadable import is_unreadable
from matriarch.decide.objects import rfc3339, status_of, without_none
from matriarch.decide.restore.retention_hold import DRILL_FAILED
from matriarch.decide.waits import WaitState
from matriarch.jobs import spec as job_spec
from matriarch.jobs.result import Result
from matriarch.kube.client import Object
from matriarch.repository import spec as repository_spec
from matriarch.resources.jobs.job import CONTAINER, job_name
from matriarch.resources.store_secrets import secrets_in


@dataclass(frozen=True, slots=True)
class RetentionState:
    """The latest retention run: the facts for the plan, and the value of `status.retention`."""

    run: RetentionRun | None = None
    status: Mapping[str, Any] = field(default_factory=dict)
    job: JobStatus = ABSENT
    outdated: bool = False
    """The Job has not started and must be deleted."""


async def read_retention_state(
    schedule: BackupSchedule, context: BackupContext, env: Env, drill_hold: str
) -> RetentionState:
    """Read the state of the latest retention Job.

    `drill_hold` is the reason why a failed drill puts retention on hold. It is not included in the returned status.
    """
    remembered = schedule.status.retention
    if remembered is None or not remembered.after:
        return RetentionState()
    status = remembered.model_dump(by_alias=True, exclude_none=True)
    if status.pop("frozenReason", None) == DRILL_FAILED:  # the caller sets both again while the hold lasts
        status.pop("frozen", None)
    name = _job_name(schedule, remembered.after)
    job_status = await read_job(env, schedule.metadata.namespace, name, schedule.metadata.uid, context.now)
    job = job_status.outcome("retention run", context.now)
    report = job_status.report
    run = RetentionRun(after=remembered.after, state="done", deleted=report.deleted if report else ())
    if job.state is not WaitState.RUNNING:
        status.setdefault("finishedAt", rfc3339(context.now))
    if job_status.job is None or job_status.manifest is None:  # deleted an hour after it finished, perhaps unobserved
        return RetentionState(run, status)
    if job.state is WaitState.RUNNING:
        idle = job_status.job.pending or job_status.job.podless
        location = await _location_of_backup(env, run.after, context)
        if idle and _is_outdated(job_status.manifest, schedule, context, location, drill_hold):
            return RetentionState(job=job_status, outdated=True)  # treated as never started, so a new Job follows
        missing = await store.missing_prerequisite(env.kube, context.namespace, location) if location else ""
        run = RetentionRun(after=run.after, state="active")
        frozen = missing or job.message
    elif job.state is WaitState.SUCCEEDED and report is not None:
        status |= without_none({"deleted": len(run.deleted), "kept": report.backups}) | _expiring_fields(report)
        frozen = "; ".join(report.warnings)
    else:
        run = replace(run, state="failed")
        frozen = job.message
    return RetentionState(run, without_none(status | {"frozen": frozen[:MAX_STATUS_TEXT] or None}), job_status)


def _is_outdated(
    job: Object, schedule: BackupSchedule, context: BackupContext, location: StoreLocation | None, drill_hold: str
) -> bool:
    """Whether a Job that has not started would get other rules or credentials now, or should wait.

    It may have been pending since before a backup was pinned, the rules changed, a Restore began or a drill failed.
    """
    if location is None or context.choosing:  # no place means the Backup was deleted; a newer one triggers retention
        return True
    if location.refusal is not None or not _mounts_secrets_of(job, location):
        return True
    variables = next(c["env"] for c in job["spec"]["template"]["spec"]["containers"] if c["name"] == CONTAINER)
    payload = json.loads(next(v["value"] for v in variables if v["name"] == job_spec.ENVIRONMENT))
    if payload["store"] != without_defaults(store.spec(location)):
        return True
    given = payload["retain"]
    desired = without_defaults(_rules(schedule, context, location, drill_hold))
    return any(given.get(key) != desired.get(key) for key in {*given, *desired} - {"asked", "expected"})


def _mounts_secrets_of(job: Object, location: StoreLocation) -> bool:
    volumes = job["spec"]["template"]["spec"]["volumes"]
    mounted = next((secrets_in(volume) for volume in volumes if volume["name"] == "store"), ())
    desired = store.store_files(location, deleting=True)
    if len(mounted) != len(desired):
        return False
    return all(files.spelled_as(mount.files) == mount for files, mount in zip(desired, mounted, strict=True))


def _expiring_fields(report: Result) -> dict[str, Any]:
    """Return the status fields that list the backups that expire next."""
    if not report.going_count:
        return {}
    expiring = [{"backup": backup.name, "after": backup.after} for backup in report.going]
    return {"expiring": expiring, "expiringTotal": report.going_count}


def _job_name(schedule: BackupSchedule, after: str) -> str:
    return job_name(schedule.spec.cluster, "retain", after, 1)


async def start(
    env: Env, owner: Object, schedule: BackupSchedule, context: BackupContext, after: str, drill_hold: str
) -> str:
    """Start retention in the store of the Backup with uid `after`. Return why it cannot start now, or ""."""
    location = await _location_of_backup(env, after, context)
    if location is None or context.cluster is None:
        return ""
    if context.choosing:
        return f"Waiting for Restore {context.choosing} to check its backup, because it may choose any of them."
    rules = _rules(schedule, context, location, drill_hold)
    name = _job_name(schedule, after)
    try:
        await create_job(env, job_template(env, context, location, rules, name=name, owner=owner))
    except REFUSALS as e:
        return f"Cannot create the Job: {e}"
    return ""


def _rules(
    schedule: BackupSchedule, context: BackupContext, location: StoreLocation, drill_hold: str
) -> repository_spec.Retention:
    rules = defaults.retention(schedule.spec)
    return repository_spec.Retention(
        days=rules.days,
        count=rules.count,
        daily=rules.daily,
        weekly=rules.weekly,
        monthly=rules.monthly,
        yearly=rules.yearly,
        grace_hours=rules.grace_hours or 0,
        # A dry run still cleans up killed backups and lists what would expire.
        dry_run=bool(rules.dry_run or drill_hold),
        schedule=schedule.metadata.name,
        store_days=rules.store_days,
        schedules=tuple(sorted(s["metadata"]["name"] for s in context.schedules)) if rules.store_days else (),
        unrestorable=tuple(b.id for b in context.records if _has_faulty_data(b)),
        verified=context.proven,
        pinned=(*pinned_backups(context), *_in_use(schedule, context), *context.read),
        window_days=store_maintenance.window_of(context, location),
        expected=store_maintenance.recorded_contents(context, location),
        # A bucket has its own clock. A local store would depend on the clock of whichever node runs the Job.
        asked=rfc3339(context.now) if location.store.local is not None else None,
    )


def _has_faulty_data(backup: BackupRecord) -> bool:
    return backup.is_unrestorable and backup.can_attempt_restore and not is_unreadable(backup)


def _in_use(schedule: BackupSchedule, context: BackupContext) -> tuple[str, ...]:
    """Return the id of the backup that a running drill is reading."""
    active = schedule.status.drill.active if schedule.status.drill else None
    backup_id = status_of(context.backup_named(active.backup)).get("id") if active else None
    return (backup_id,) if backup_id else ()


async def _location_of_backup(env: Env, after: str, context: BackupContext) -> StoreLocation | None:
    """Return the location of the complete Backup with uid `after`."""
    backup = next((b for b in context.backups if b["metadata"]["uid"] == after), None)
    return await store.locate(env.kube, Backup.model_validate(backup), context.cluster) if backup is not None else None
