"""Build the Job of a Backup."""

from __future__ import annotations

from dataclasses import replace

from matriarch.common.units import quantity
from matriarch.controller.backup import store
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.controller.jobs.template import job_template
from matriarch.decide.backup.backup_source import BackupSource
from matriarch.decide.backup.chain import MAX_INCREMENTS
from matriarch.decide.backup.memory import backup_memory
from matriarch.decide.backup.record import (
    SCHEDULE_LABEL,
    needs_full_backup,
)
from matriarch.decide.cluster.volume_size import reached_size
from matriarch.decide.objects import annotations_of
from matriarch.jobs import spec as job_spec
from matriarch.kube.client import Object
from matriarch.postgres.server_spec import Prefer, ServerSpec
from matriarch.resources import names
from matriarch.resources.backup import INCREMENTAL_ONLY, MIGRATION, RESTORE, SCHEDULED_FOR
from matriarch.resources.jobs.job import PGDATA, JobTemplate, logical_memory


def backup_job(
    env: Env,
    backup: Object,
    context: BackupContext,
    location: StoreLocation,
    name: str,
    source: BackupSource | None = None,
) -> JobTemplate:
    """Return the template of the Job that takes the backup named in the status.

    For a physical backup, `source` is the instance whose files are read.
    """
    metadata = backup["metadata"]
    status = backup["status"]
    server = _server(backup, context, source)
    mounted = source.instance.name if source is not None and source.read_from == "volume" else None
    may_increment = source is not None and not needs_full_backup(context.own, location.store.name)
    task = job_spec.BackupTask(
        name=status["backupName"],
        method=backup["spec"].get("method") or "logical",
        pgdata=PGDATA if mounted else None,
        address=source.instance.address if source is not None and not mounted else None,
        form=backup["spec"].get("format") or "plain",
        jobs=backup["spec"].get("jobs") or 2,
        max_increments=increments(backup["spec"]) if may_increment else None,
        incremental_only=INCREMENTAL_ONLY in (metadata.get("annotations") or {}),
        compression=status.get("compression") != "none",
        encryption=location.key is not None,
        scheduled_for=(metadata.get("annotations") or {}).get(SCHEDULED_FOR),
        resource=metadata["name"],
        schedule=(metadata.get("labels") or {}).get(SCHEDULE_LABEL),
        sweep=not store.has_delete_credentials(location),
    )
    max_rate = backup["spec"].get("maxRate")
    template = job_template(env, context, location, task, name=name, owner=backup, server=server, max_rate=max_rate)
    if context.cluster_object is not None:
        volume = int(quantity(reached_size(context.cluster_object)))
        compressed = status.get("compression") != "none"
        needed = (
            logical_memory(volume, compressed=compressed) if source is None else backup_memory(context.backups, volume)
        )
        template = replace(template, memory=max(template.memory, needed, key=quantity))
    return replace(template, member=mounted, fits_full_node=source is not None)


def _server(backup: Object, context: BackupContext, source: BackupSource | None) -> ServerSpec:
    """Return the hosts that the Job tries, and the role that it looks for."""
    targets_primary = backup["spec"].get("target") == "primary"
    # A safety backup must read the primary, because a standby may not have replayed every acknowledged commit.
    needs_every_commit = targets_primary and not {RESTORE, MIGRATION}.isdisjoint(annotations_of(backup))
    reads_primary = targets_primary or (source is not None and source.instance.role == "primary")
    prefer: Prefer = "primary" if reads_primary else "standby"
    if needs_every_commit:
        prefer = "primary-only"

    write = names.write_host(context.name, context.namespace)
    read = names.read_host(context.name, context.namespace)
    services = (write,) if reads_primary else (read, write)
    if source is None:
        return ServerSpec(hosts=services, prefer=prefer)
    instance = names.member_host(context.name, context.namespace, source.instance.name)
    if source.read_from == "volume":
        return ServerSpec(hosts=(instance,), prefer="primary-only" if needs_every_commit else "any")
    return ServerSpec(hosts=(instance, *services), prefer=prefer)


def increments(spec: Object) -> int | None:
    """Return the maximum number of incremental backups in a chain, or None if the spec asks for a full backup."""
    if (desired := spec.get("incremental")) is None:
        return None
    return int(desired.get("maxIncrements") or MAX_INCREMENTS)
