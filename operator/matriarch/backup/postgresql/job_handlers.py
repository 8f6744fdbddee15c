"""Job handlers for backups, logical restores, verification and retention. `jobs/kinds.py` names them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from dataclasses import replace
from pathlib import Path

from matriarch.backup.postgresql import subscriptions
from matriarch.backup.postgresql.databases import application_databases
from matriarch.backup.postgresql.dump import backup
from matriarch.backup.postgresql.load import created_roles, restore, unsaved_objects
from matriarch.backup.postgresql.load.loader import check_object
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.recovery import later_writes
from matriarch.backup.survivors import checked_retention
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.jobs.backup_result import describe
from matriarch.jobs.result import ExpiringBackup, Result
from matriarch.jobs.runner import Job, failure, reason_of
from matriarch.jobs.spec import BackupTask, RestoreTask, VerifyTask
from matriarch.postgres.member_address import read_member_address
from matriarch.repository import catalog, expire, integrity, names
from matriarch.repository.emptied import require_not_emptied
from matriarch.repository.inventory import check_before_restore, read_inventory
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_index import ManifestIndex
from matriarch.repository.manifest_reader import find_trusted
from matriarch.repository.names import timestamp
from matriarch.repository.ownership import read_claim
from matriarch.repository.spec import Retention
from matriarch.sql.server import Server, choose_server

log = logging.getLogger(__name__)

MAX_LISTED_EXPIRING = 20  # Maximum number of expiring backups that a result lists by name.


async def run_backup(job: Job, task: BackupTask) -> Result:
    """Make a backup, then remove what interrupted backups left in the store."""
    try:
        result = await _back_up(job, task)
    except MatriarchError as error:
        if reason_of(error) == Reason.STORE_FULL:  # leftovers may be the cause: free space for the next attempt
            with contextlib.suppress(MatriarchError):
                await _sweep(job, task)
        raise
    # The backup is complete, whatever happens to the cleanup.
    try:
        job.tracker.step("Retaining")
        await _sweep(job, task)
    except MatriarchError as error:
        result = replace(result, warnings=(*result.warnings, f"Old backups could not be removed: {error}"))
    except asyncio.CancelledError:
        log.info("stop requested; leaving the cleanup to the next Job")
    return result


async def _back_up(job: Job, task: BackupTask) -> Result:
    spec = job.spec
    store = job.store
    keys = job.keys
    assert spec.server is not None
    if task.method == "physical":
        opened = await _back_up_files(job, task)
        warnings = opened.body.warnings
        holds = size(opened.body.size)
    else:
        request = backup.BackupRequest(
            store=store,
            servers=[Server.from_spec(spec.server, host) for host in spec.server.hosts],
            prefer=spec.server.prefer,
            key=keys[0] if keys else None,
            task=task,
            cluster=spec.cluster,
            tracker=job.tracker,
            stop=job.stop,
        )
        opened, warnings = await backup.backup(request)
        holds = f"{opened.body.tables} tables with {opened.body.rows} rows"
    described = describe(store, opened)
    if task.incremental_only:  # A Migration restores such a backup by itself only if it has one database.
        described = replace(described, database_count=await _count_databases(await _source_server(job, task)))
    return job.completed(f"{opened.body.name} contains {holds}.", backup=described, warnings=warnings)


async def _count_databases(server: Server) -> int:
    """Count as a logical backup does. A physical one's manifest omits templates, and users' tables in `postgres`."""
    async with server.session("postgres", name="matriarch") as session:
        return len(await application_databases(server, session))


async def _source_server(job: Job, task: BackupTask) -> Server:
    """Return the instance that a physical backup reads."""
    spec = job.spec.server
    assert spec is not None
    instance, *services = (Server.from_spec(spec, host) for host in spec.hosts)
    if task.pgdata is not None:
        return instance.at(read_member_address(Path(task.pgdata)))
    # The controller chose the instance when it created the Job. A retry may find it gone, or in another role.
    return await choose_server([instance.at(task.address), *services], spec.prefer)


async def _sweep(job: Job, task: BackupTask) -> None:
    if task.sweep and (swept := await asyncio.to_thread(catalog.sweep, job.store, None)):
        log.info("removed the leftovers of interrupted backups: %s", ", ".join(swept))


async def _back_up_files(job: Job, task: BackupTask) -> OpenedManifest:
    """Make a physical backup of one instance."""
    # Imported here so that logical backups do not pay the memory for numpy and zstandard.
    from matriarch.backup.postgresql.basebackup import backup as physical
    from matriarch.backup.postgresql.basebackup.request import PhysicalBackupRequest

    spec = job.spec
    store = job.store
    keys = job.keys
    assert spec.server is not None
    chosen = names.parse(task.name) if task.name is not None else None
    if task.name is not None and chosen is None:
        raise Refused(f"{task.name!r} is not a valid backup name.", reason=Reason.BAD_SPEC)
    return await physical.backup(
        PhysicalBackupRequest(
            store=store,
            server=await _source_server(job, task),
            pgdata=Path(task.pgdata) if task.pgdata is not None else None,
            key=keys[0] if keys else None,
            chosen=chosen,
            encryption=task.encryption,
            max_increments=task.max_increments,
            incremental_only=task.incremental_only,
            primary_only=spec.server.prefer == "primary-only",
            cluster=spec.cluster,
            resource=task.resource,
            schedule=task.schedule,
            scheduled_for=task.scheduled_for,
            tracker=job.tracker,
            stop=job.stop,
        )
    )


async def run_restore(job: Job, task: RestoreTask) -> Result:
    """Load a logical backup into a running server and compare the result with the manifest."""
    spec = job.spec
    store = job.store
    keys = job.keys
    assert spec.server is not None
    request = RestoreRequest(
        store=store,
        servers=[Server.from_spec(spec.server, host) for host in spec.server.hosts],
        keys=keys,
        task=task,
        tracker=job.tracker,
        stop=job.stop,
        # A Restore resource has closed the connection gate.
        gate_closed=spec.report is not None and task.mode == "in-place",
        is_managed=True,
    )
    result = await restore.restore(request)
    message = f"{result.backup_name} was restored: {result.tables} tables with {result.rows} rows match the backup."
    return job.completed(
        message,
        restore=replace(result, superusers=(), roles_without_password=()),  # The full lists may not fit in a result.
        warnings=(
            *unsaved_objects.warnings(result.unsaved),
            *subscriptions.warnings(result.subscriptions, own=result.own, left=result.left),
            *created_roles.warnings(result, limit=10),
            *job.tracker.warnings,
        ),
    )


def verify_backup(job: Job, task: VerifyTask) -> Result:
    """Read a whole backup and check it against its manifest."""
    store, folder = job.find_cluster(task.backup)
    opened = find_trusted(store, task.backup, job.keys, task.allow_unencrypted, task.method)
    check_before_restore(store, opened.manifest, is_latest=task.backup == "latest")
    if task.backup == "latest":
        advice = "Choose one with source.store.backupId in a new Restore."
        require_not_emptied(store, ManifestIndex(store), opened.manifest, job.keys, advice)
    subject = opened.body.name
    if opened.body.physical is None:
        check_object(store, opened, job.tracker, job.stop)
    else:
        from matriarch.backup.postgresql.recovery import unpacking

        parent_names = unpacking.verify(store, opened, job.tracker, job.stop, keys=job.keys)
        subject += f" and of the {len(parent_names)} backups that it builds on" if parent_names else ""
    message = f"Every byte of {subject} was verified."
    backup = replace(describe(store, opened), folder=folder)
    missing = later_writes.after_backup(store, opened.body) if task.backup == "latest" else ""
    return job.completed(message, backup=backup, not_restored=missing)


def _with_checked_survivors(job: Job, rules: Retention) -> Retention:
    if rules.dry_run:
        return rules
    inventory = read_inventory(job.store, job.keys)
    expired = expire.plan(job.store, inventory, rules, job.spec.cluster.uid).delete
    return checked_retention(job.store, inventory, rules, expired, job.keys, job.tracker, job.stop)


def apply_retention(job: Job, rules: Retention) -> Result:
    """Delete the backups that no rule keeps."""
    store = job.store
    keys = job.keys
    store.check()
    if read_claim(store) is None:
        return job.completed("The store has no backups yet.", backups=0)
    catalog.sweep(store, integrity.make_loss_check(store, rules.expected))
    cluster = job.spec.cluster
    before = integrity.deleted(store, rules.expected)
    rules = _with_checked_survivors(job, rules)
    deleted: list[str] = []
    try:
        expired = expire.retain(store, keys, rules, cluster.system_identifier, cluster.uid, deleted=deleted)
    except MatriarchError as error:
        if not deleted:
            raise
        # A retry of this Job could not report these deletions. The next retention run deletes the rest.
        return replace(failure(job.spec, error), deleted=tuple(deleted), retryable=False)
    message = expired.frozen or f"Deleted {len(expired.deleted)} backups and kept {expired.kept}."
    soonest = sorted(expired.waiting.items(), key=lambda named: (named[1], named[0]))
    return job.completed(
        message,
        deleted=(*expired.deleted, *before),
        backups=expired.kept,
        warnings=(expired.frozen,) if expired.frozen else (),
        going=tuple(ExpiringBackup(name=name, after=timestamp(after)) for name, after in soonest[:MAX_LISTED_EXPIRING]),
        going_count=len(expired.waiting),
    )
