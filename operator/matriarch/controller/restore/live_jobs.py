"""Create the Job that restores tables or undoes a mistake.

For PostgreSQL it is a drill's Job, with a volume for a temporary server, that can also connect to the primary.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial

from matriarch.api.restore import CheckedBackup, Restore, Undo
from matriarch.common.errors import Refused
from matriarch.common.units import quantity
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import create_job
from matriarch.controller.restore import credentials, physical
from matriarch.controller.restore.jobs import RestoreJobs
from matriarch.controller.restore.source import RestoreSourceState
from matriarch.controller.schedule.drill_job import WAL_HEADROOM_BYTES
from matriarch.controller.sqlite import shipped_restore
from matriarch.decide.cluster.volume_size import LOGICAL_SPACE_FACTOR, PHYSICAL_SPACE_FACTOR, reached_size
from matriarch.jobs.live_spec import UndoTask
from matriarch.jobs.spec import TablesTask
from matriarch.kube.client import Object
from matriarch.postgres.server_spec import ServerSpec
from matriarch.resources.architecture import job_selector
from matriarch.resources.jobs.drill_job import FOLDER, DrillJobTemplate, DrillVolume, drill_job
from matriarch.resources.jobs.job import JobTemplate

LISTED_BY_DEFAULT = timedelta(hours=1)


async def create(jobs: RestoreJobs) -> None:
    env = jobs.env
    resource = jobs.found
    restore = jobs.restore
    context = jobs.context
    source = jobs.source
    spec = restore.spec
    options = restore.spec.tables or restore.spec.undo
    assert options is not None
    assert context.cluster_object is not None
    assert context.cluster is not None
    task = _undo_task(restore, spec.undo, context) if spec.undo else await _tables_task(env, restore, context, source)
    template = jobs.template(task, ServerSpec(hosts=(jobs.primary,), user="postgres"))
    if context.is_sqlite:
        await create_job(env, template)
        return
    await credentials.grant(env, resource, context.name, context.now)
    template = replace(
        template,
        tls=credentials.secret_of(resource, context.name),
        node_selector={**job_selector(context.cluster), **template.node_selector},
    )
    size = max(source.size, (restore.status.checked or CheckedBackup()).size_bytes or 0)
    storage = options.storage
    # The data may have grown since the backup, up to the size of the cluster's volume.
    volume_bytes = int(quantity(reached_size(context.cluster_object)))
    limit = (
        max(size * (PHYSICAL_SPACE_FACTOR if source.physical else LOGICAL_SPACE_FACTOR), volume_bytes)
        + WAL_HEADROOM_BYTES
    )
    volume = DrillVolume(
        size=(storage.size if storage else None) or str(limit),
        needed=0 if spec.undo and spec.undo.transaction is None and not spec.undo.all else size,
        storage_class=storage.storage_class_name if storage else None,
    )
    await create_job(env, template, partial(_with_temporary_server, volume=volume))


def _with_temporary_server(template: JobTemplate, volume: DrillVolume) -> Object:
    job = drill_job(template, DrillJobTemplate(timeout=template.deadline, volume=volume))
    pod = job["spec"]["template"]["spec"]
    if template.account is not None:  # for progress reports, and the store's cloud identity
        pod |= {"serviceAccountName": template.account, "automountServiceAccountToken": True}
    if template.priority_class is not None:
        pod["priorityClassName"] = template.priority_class
    return job


async def _tables_task(env: Env, restore: Restore, context: BackupContext, source: RestoreSourceState) -> TablesTask:
    tables = restore.spec.tables
    status = restore.status
    assert tables is not None
    assert context.cluster is not None
    assert context.defaults is not None
    task = TablesTask(
        backup=status.backup_name or source.backup,
        names=tuple(tables.names),
        into_schema=tables.into_schema,
        restore_id=restore.metadata.uid,
        folder="/tmp",  # noqa: S108 - an emptyDir private to this Pod
        manifest_sha256=(status.checked or CheckedBackup()).manifest_sha256 or source.manifest_sha256,
    )
    if context.is_sqlite:
        return replace(task, shipped=shipped_restore.verified_target(restore, source) if source.shipped else None)
    pods = await physical.read_pods(env, context, context.cluster.status.primary or "", ask=True)
    return replace(
        task,
        folder=FOLDER,
        database=restore.spec.database or context.defaults.database,
        moment=physical.recovery_target_of(restore),
        written=physical.source_wal_of(restore),
        free_bytes=pods.room,
    )


def _undo_task(restore: Restore, undo: Undo, context: BackupContext) -> UndoTask:
    assert context.defaults is not None
    if undo.all and (undo.skip_tables or not (undo.since and undo.until and undo.tables)):
        raise Refused("undo.all needs since, until and tables, and takes no skipTables.", reason="BadSpec")
    if (undo.columns or undo.delete_inserted) and not undo.all:
        raise Refused("undo.columns and undo.deleteInserted need undo.all.", reason="BadSpec")
    if undo.transaction and (undo.until or undo.tables or undo.database):
        raise Refused("undo.transaction takes no all, until, tables or database.", reason="BadSpec")
    created = datetime.fromisoformat(restore.metadata.creation_timestamp or "")
    try:
        since = datetime.fromisoformat(undo.since) if undo.since else created - LISTED_BY_DEFAULT
        until = datetime.fromisoformat(undo.until).isoformat() if undo.until else None
    except ValueError as error:
        raise Refused(f"undo.since or undo.until is not a valid time: {error}.", reason="BadSpec") from None
    task = UndoTask(
        folder=FOLDER,
        since=since.isoformat(),
        transaction=int(undo.transaction) if undo.transaction else None,
        apply=undo.confirm == restore.spec.target.cluster,
        skip_conflicts=bool(undo.skip_conflicts),
        skip_tables=tuple(undo.skip_tables or ()),
        report_token_sha256=undo.report_token_sha256,
        until=until,
        database=undo.database or (context.defaults.database if undo.all else None),
        tables=tuple(undo.tables or ()),
        whole_span=bool(undo.all),
        columns=tuple(undo.columns or ()),
        delete_inserted=bool(undo.delete_inserted),
    )
    return task if undo.limit is None else replace(task, limit=undo.limit)
