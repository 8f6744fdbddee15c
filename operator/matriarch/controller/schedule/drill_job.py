"""Build the Job of a drill from its schedule and the Backup that it restores."""

from __future__ import annotations

import hashlib
from dataclasses import replace

from matriarch.api.backup.drill import Drill, DrillResources, DrillStorage
from matriarch.api.backup.schedule import BackupSchedule
from matriarch.api.backup.spec import Backup
from matriarch.common.errors import Refused
from matriarch.common.stalls import MAX_RUN_SECONDS
from matriarch.common.units import quantity
from matriarch.controller.backup import store
from matriarch.controller.backup.context import (
    BackupContext,
    is_archive_location,
    is_base,
    is_pages_location,
    shipped_until,
)
from matriarch.controller.backup.status import file_count, restored_size
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.controller.jobs.template import job_template
from matriarch.controller.schedule.first_drill import has_had_tables
from matriarch.decide.backup.memory import restore_memory
from matriarch.decide.backup.objectives import ARCHIVE_DELAY
from matriarch.decide.backup.record import (
    BackupRecord,
)
from matriarch.decide.cluster.volume_size import LOGICAL_SPACE_FACTOR, PHYSICAL_SPACE_FACTOR, reached_size
from matriarch.jobs.drill_spec import ALLOW_EMPTY_VARIABLE, DrillQuery, DrillTask
from matriarch.jobs.kinds import kind_of
from matriarch.jobs.spec import RecoveryTarget, VerifyTask
from matriarch.kube.client import Object
from matriarch.resources.jobs.drill_job import FOLDER, DrillJobTemplate, DrillVolume
from matriarch.resources.jobs.job import JobTemplate, job_name

TIMEOUT = 14_400
"""Seconds without progress after which a drill fails, unless it has a timeout of its own."""
QUERY_TIMEOUT = 60
WAL_HEADROOM_BYTES = 2 << 30
"""Extra bytes on the drill's volume for WAL, and for the growth of the data during replay."""
TASK_LIMIT = 100_000
"""The maximum size of the payload in bytes. It is one environment variable, which the kernel limits to 128 KiB."""
_DRILL = Drill(cron="0 0 1 1 *")  # defaults for an on-demand drill of a schedule without `spec.drill`


def name_of(schedule: BackupSchedule, backup: str, begun: str) -> str:
    """Return a Job name that is unique to this drill. It is recorded first, so that creation is idempotent."""
    digest = hashlib.sha256("\0".join((schedule.metadata.uid, backup, begun)).encode()).hexdigest()
    return job_name(schedule.spec.cluster, "drill", digest, 1)


def drill_templates(
    env: Env,
    schedule: BackupSchedule,
    context: BackupContext,
    backup: Object,
    location: StoreLocation,
    name: str,
    owner: Object,
) -> tuple[JobTemplate, DrillJobTemplate]:
    """Return the templates for the drill's Job. Raises Refused if the queries make the payload too large."""
    drill = schedule.spec.drill or _DRILL
    parsed = Backup.model_validate(backup)
    timeout = drill.timeout_seconds or TIMEOUT
    task = _task(drill, context, parsed, location, drill.timeout_seconds or MAX_RUN_SECONDS)
    if parsed.spec.method == "physical":
        location = store.with_archive(location, context.cluster)
    template = job_template(env, context, location, task, name=name, owner=owner, max_rate=drill.max_rate)
    if drill.timeout_seconds:
        template = replace(template, longest_deadline=None)
    if not has_had_tables(context):
        template = replace(template, variables={ALLOW_EMPTY_VARIABLE: "1"})
    if len(template.task) > TASK_LIMIT:
        raise Refused(
            f"spec.drill.queries make the Job's payload {len(template.task)} bytes long, and the limit is "
            f"{TASK_LIMIT}: shorten them, or move them into database views.",
            reason="QueriesTooLong",
        )
    # No Job of a Restore has less memory than its check.
    check = VerifyTask(method=task.method, moment=RecoveryTarget() if task.method == "physical" else None)
    copy = temporary_copy(parsed, drill.storage, drill.resources, timeout)
    has_given_size = drill.storage is not None and drill.storage.size is not None
    if task.archive and context.cluster_object is not None and not has_given_size:
        # The drill replays the later writes, so its data may grow up to the size of the cluster's volumes.
        size = max(copy.volume.size, reached_size(context.cluster_object), key=quantity)
        copy = replace(copy, volume=replace(copy.volume, size=size))
    limits = [kind_of(check).memory, template.memory]
    if task.method == "physical":
        limits.append(copy.memory)
    return template, replace(copy, restore_memory=max(limits, key=quantity))


def _task(drill: Drill, context: BackupContext, backup: Backup, location: StoreLocation, timeout: int) -> DrillTask:
    physical = backup.spec.method == "physical"
    archive = physical and _archive_is_beside(context, location)
    database = context.defaults.database if context.defaults is not None else "app"
    return DrillTask(
        backup=backup.status.backup_name or "",
        method="physical" if physical else "logical",
        folder=FOLDER,
        manifest_sha256=backup.status.manifest_sha256,
        archive=archive or is_pages_location(context, location),
        archived_to=_archived_to(context) if archive and is_archive_location(context, location) else None,
        queries=tuple(
            DrillQuery(
                name=q.name,
                sql=q.sql,
                database=q.database or database,
                expect=q.expect,
                timeout=float(q.timeout_seconds or QUERY_TIMEOUT),
            )
            for q in drill.queries or ()
        ),
        amcheck=drill.amcheck or "structure",
        timeout=float(timeout),
        allow_unencrypted=location.key is None,
    )


def _archive_is_beside(context: BackupContext, location: StoreLocation) -> bool:
    """Return whether the WAL archive is in the backup's store. A Job mounts the credentials of only one store.

    The Job reads the archive in the backup's folder. After an in-place restore, that is the archive of the replaced
    data, which no longer grows.
    """
    archive = context.archive
    if archive is None or location.store.local is not None:
        return False
    above = StoreLocation(store=archive.store, folder=location.folder, key=None, cluster=location.cluster)
    return store.address(above) == store.address(location)


def _archived_to(context: BackupContext) -> str | None:
    archive = context.cluster.status.wal_archive if context.cluster is not None else None
    return archive.last_lsn if archive is not None else None


def archive_behind(context: BackupContext, backup: Object) -> int | None:
    """Return how many seconds the WAL that follows this Backup has been waiting to be archived.

    Return None while the archive is failing or reports no status. For SQLite, return by how much shipping lags behind
    an archive without a backlog.
    """
    if (shipped := shipped_until(context)) is not None:
        return max(round((context.now - shipped).total_seconds()) - ARCHIVE_DELAY, 0)
    cluster = context.cluster
    if cluster is None or cluster.status.wal_archive is None or not is_base(context, BackupRecord.parse(backup)):
        return None
    if not any(c.type == "ArchivingWal" and c.status == "True" for c in cluster.status.conditions):
        return None
    return cluster.status.wal_archive.oldest_pending_seconds or 0


def temporary_copy(
    backup: Backup, storage: DrillStorage | None, resources: DrillResources | None, timeout: int, *, clones: int = 0
) -> DrillJobTemplate:
    given = resources or DrillResources()
    volume = drill_volume(storage, backup, clones)
    return DrillJobTemplate(
        timeout=timeout,
        volume=volume,
        requests=given.requests or {},
        limits=given.limits or {},
        memory=restore_memory(file_count(backup.status)),
    )


def drill_volume(asked: DrillStorage | None, backup: Backup, clones: int = 0) -> DrillVolume:
    """Return the volume for a temporary copy of the backup, and for `clones` further copies of its databases."""
    size = restored_size(backup.status)
    needed = (
        size * (PHYSICAL_SPACE_FACTOR + clones if backup.spec.method == "physical" else LOGICAL_SPACE_FACTOR)
        + WAL_HEADROOM_BYTES
    )
    return DrillVolume(
        size=(asked.size if asked else None) or str(needed),
        needed=size,
        storage_class=asked.storage_class_name if asked else None,
    )
