"""Build the Job of a Backup."""

from __future__ import annotations

from dataclasses import replace

from matriarch.common.units import quantity
from matriarch.controller.backup import store
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.controller.jobs.template import job_template
from matriarch.decide.backup.chain import MAX_INCREMENTS
from matriarch.decide.backup.memory import backup_memory
from matriarch.decide.backup.outcome import needs_full_backup
from matriarch.jobs import spec as job_spec
from matriarch.kube.client import Object
from matriarch.postgres.server_spec import Prefer, ServerSpec
from matriarch.resources import names
from matriarch.resources.backup import INCREMENTAL_ONLY, MIGRATION, RESTORE, SCHEDULE_LABEL, SCHEDULED_FOR
from matriarch.resources.jobs.job import PGDATA, JobTemplate, logical_memory


def backup_job(
    env: Env, backup: Object, context: BackupContext, location: StoreLocation, name: str, member: str | None = None
) -> JobTemplate:
    """Return the template of the Job that takes the backup named in the status.

    For a physical backup, `member` is the instance whose files are read.
    """
    metadata = backup["metadata"]
    status = backup["status"]
    primary = backup["spec"].get("target") == "primary"
    # A safety backup must read the primary, because a standby may not have replayed every acknowledged commit.
    needs_every_commit = primary and not {RESTORE, MIGRATION}.isdisjoint(metadata.get("annotations") or {})
    write = names.write_host(context.name, context.namespace)
    read = names.read_host(context.name, context.namespace)
    prefer: Prefer = "primary" if primary else "standby"
    if needs_every_commit:
        prefer = "primary-only"
    server = ServerSpec(hosts=(write,) if primary else (read, write), prefer=prefer)
    if member is not None:
        host = names.member_host(context.name, context.namespace, member)
        server = ServerSpec(hosts=(host,), prefer="primary-only" if needs_every_commit else "any")
    may_increment = member is not None and not needs_full_backup(context.own, location.store.name)
    task = job_spec.BackupTask(
        name=status["backupName"],
        method=backup["spec"].get("method") or "logical",
        pgdata=None if member is None else PGDATA,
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
    if context.cluster is not None:
        volume = int(quantity(context.cluster.spec.storage.size))
        compressed = status.get("compression") != "none"
        needed = (
            logical_memory(volume, compressed=compressed) if member is None else backup_memory(context.backups, volume)
        )
        template = replace(template, memory=max(template.memory, needed, key=quantity))
    return replace(template, member=member)


def increments(spec: Object) -> int | None:
    """Return the maximum number of incremental backups in a chain, or None if the spec asks for a full backup."""
    if (desired := spec.get("incremental")) is None:
        return None
    return int(desired.get("maxIncrements") or MAX_INCREMENTS)
