"""Resolve the source of a Restore: the backup's location, the cluster that it came from, and any problem with it."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from datetime import datetime

from matriarch.api.backup.spec import Backup
from matriarch.api.backup.stores import BackupStore, source_store
from matriarch.api.cluster.defaults import fill, shipping_settings
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.restore import Restore
from matriarch.common.errors import Refused
from matriarch.controller.backup import auto_archive
from matriarch.controller.backup.context import cluster_store_location, gather
from matriarch.controller.backup.status import file_count, restored_size
from matriarch.controller.backup.store import (
    StoreLocation,
    address,
    locate,
    with_archive,
    with_archive_keys,
)
from matriarch.controller.env import Env
from matriarch.controller.jobs.template import identity
from matriarch.controller.sqlite.shipping import shipping_location
from matriarch.decide.backup.choice import (
    DATA_REPLACED,
    FOUND_BY_REPLAY,
    SourceCluster,
    choose_backup,
    choose_for_target,
    parse_target,
)
from matriarch.decide.backup.record import (
    SCHEDULE_LABEL,
    BackupRecord,
    newest_backup,
    parse_backups,
)
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import status_of
from matriarch.decide.restore import refusals
from matriarch.decide.restore.facts import SOURCE_CLUSTER, RestoreStep, StepState
from matriarch.decide.restore.pitr import LATEST, Target
from matriarch.decide.sqlite.backup import is_sqlite_backup
from matriarch.decide.verdict import Verdict
from matriarch.jobs.shipping_spec import ShippingMethod
from matriarch.kube.listing import backups_of
from matriarch.repository import spec as repository_spec
from matriarch.resources.jobs.job import job_name

_FOLDER = re.compile(r"(?:(?P<namespace>[^/]+)/)?(?P<cluster>[^/]+?)-(?P<system>\d{10,20})")


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreSourceState:
    """The current state of one Restore's source."""

    verdict: Verdict | None = None
    """The problem with the source, or None if the backup is ready to be checked."""
    place: StoreLocation | None = None
    backup: str = "latest"
    """The backup's name in the store, or another form of `backupId` that the user gave."""
    manifest_sha256: str | None = None
    """The expected checksum of the manifest, if a Backup resource records it."""
    version: str | None = None
    """The major version of PostgreSQL, if known."""
    cluster: DatabaseCluster | None = None
    """The backed-up cluster, if it still exists."""
    identity: repository_spec.ClusterIdentity | None = None
    physical: bool = False
    size: int = 0
    """The size of the backup's files in bytes, or 0 if unknown."""
    files: int = 0
    shipped: bool = False
    """Whether a SQLite database is restored from its shipped changes. A Backup then only identifies the cluster."""
    shipping_method: ShippingMethod = "litestream"
    ships: str | None = None
    """The name of the cluster that still ships to `place`."""
    shipped_until: str | None = None
    """How far that cluster has shipped. It is asked only before the verify Job is created."""


async def source_of(restore: Restore, env: Env) -> RestoreSourceState:
    """Read the source of a Restore."""
    namespace = restore.metadata.namespace
    asked = restore.spec.source
    if asked.backup is not None:
        return await _from_backup(restore, asked.backup.name, env)
    if asked.schedule is not None:
        return await _from_schedule(restore, asked.schedule.name, env)
    store = asked.store
    assert store is not None  # the schema requires exactly one source
    # If the spec names no cluster, the check finds its folder in the store, and later steps use that folder.
    checked_folder = restore.status.checked.folder if restore.status.checked is not None else None
    folder = "/".join(part for part in ((store.cluster or "").strip("/"), checked_folder) if part)
    match = _FOLDER.fullmatch(folder)
    source_name = restore.metadata.annotations.get(SOURCE_CLUSTER)
    live = await env.kube.get("DatabaseCluster", namespace, source_name) if source_name else None
    cluster = DatabaseCluster.model_validate(live) if live is not None else None
    place = StoreLocation(
        store=source_store(store),
        folder=folder,
        key=store.key_secret if store.method != "litestream" else None,
        cluster=restore.spec.target.cluster,
        as_of=store.as_of,
    )
    return RestoreSourceState(
        place=with_archive_keys(place, cluster),
        cluster=cluster,
        backup=store.backup_id or "latest",
        shipped=store.method in ("litestream", "pages"),
        shipping_method="pages" if store.method == "pages" else "litestream",
        physical=store.method == "physical" or (store.method is None and restore.spec.recovery_target is not None),
        identity=repository_spec.ClusterIdentity(
            namespace=(match["namespace"] if match else None) or namespace,
            name=match["cluster"] if match else restore.spec.target.cluster,
            uid="",
            system_identifier=match["system"] if match else None,
        ),
    )


async def _from_schedule(restore: Restore, name: str, env: Env) -> RestoreSourceState:
    """Choose the backup for a Restore whose source is a BackupSchedule. Once it is checked, the choice is final."""
    namespace = restore.metadata.namespace
    listed = parse_backups(await env.kube.list("Backup", namespace, {SCHEDULE_LABEL: name}))
    backups = [backup for backup in listed if backup.can_attempt_restore]
    # This holds even if the schedule has been changed since.
    if checked := newest_backup(backup for backup in backups if backup.file == restore.status.backup_name):
        return await _from_backup(restore, checked.name, env)

    cluster = await cluster_of_schedule(env, namespace, name)
    if isinstance(cluster, Verdict):
        return RestoreSourceState(verdict=cluster, physical=True)
    backups = [backup for backup in backups if backup.cluster == cluster]  # It may have pointed at another before.
    present = replace(SourceCluster.parse(await env.kube.get("DatabaseCluster", namespace, cluster)), schedule=name)
    if _needs_archive(restore, backups, present) and (state := await _from_archive(restore, cluster, env)):
        return state
    return await _choose_scheduled(restore, name, backups, env)


def _needs_archive(restore: Restore, backups: list[BackupRecord], cluster: SourceCluster) -> bool:
    target = LATEST if restore.spec.undo is not None else target_of(restore)
    if target is None or cluster.archive_since is None:
        return False
    # Without Backups, the Job also explains a target that is too early.
    return not backups or (cluster.archive_reaches(target) and not choose_for_target(backups, target, cluster).backup)


async def _from_archive(restore: Restore, name: str, env: Env) -> RestoreSourceState | None:
    """Let the Job choose among the base backups of a cluster's archive. They outlast their Backup resources."""
    context = await gather(restore.metadata.namespace, name, env)
    cluster = context.cluster
    if cluster is None or context.archive is None:
        return None
    if (location := cluster_store_location(context, context.archive.name)) is None:
        return None
    return RestoreSourceState(
        physical=True,
        place=with_archive(location, cluster),
        backup=restore.status.backup_name or "latest",
        version=refusals.major(cluster.status.postgres_version),
        cluster=cluster,
        identity=identity(context),
    )


async def cluster_of_schedule(env: Env, namespace: str, name: str) -> str | Verdict:
    """Return the name of the cluster that a BackupSchedule backs up. Its Backups show that once it is deleted."""
    if (schedule := await env.kube.get("BackupSchedule", namespace, name)) is not None:
        return str(schedule["spec"]["cluster"])
    listed = parse_backups(await env.kube.list("Backup", namespace, {SCHEDULE_LABEL: name}))
    parents = [backup for backup in listed if "members" in backup.status]
    clusters = {backup.cluster for backup in parents or listed if backup.can_attempt_restore}
    if len(clusters) == 1:
        return clusters.pop()
    message = (
        f"There is no BackupSchedule {name} in this namespace, and no good Backup from it. Create it, "
        "or create a new Restore with another source."
    )
    if clusters:
        message = (
            f"BackupSchedule {name} no longer exists, and its Backups belong to several clusters "
            f"({', '.join(sorted(clusters))}): name a Backup in a new Restore."
        )
    return Verdict.working("MissingBackup", message)


async def _choose_scheduled(restore: Restore, name: str, backups: list[BackupRecord], env: Env) -> RestoreSourceState:
    """Choose among the Backups of the schedule `name`.

    If no good Backup is known to precede the target, the Job chooses among all backups in the newest one's location.
    Only the store's manifests and WAL can locate a transaction or a restore point, and the store keeps backups longer
    than their Backup resources exist.
    """
    has_target = restore.spec.recovery_target is not None
    newest = newest_backup(backups)
    if newest is not None and has_target and newest.is_sqlite:  # Shipped changes have no name to check.
        return await _from_backup(restore, newest.name, env)
    if has_target or restore.spec.undo is not None:
        backups = [backup for backup in backups if backup.is_physical]
    if newest is not None and has_target and not backups and restore.status.backup_name is None:
        message = (
            f"BackupSchedule {name} takes logical Backups, and point-in-time recovery needs a physical one. "
            f"{refusals.WITHOUT_PHYSICAL}"
        )
        return RestoreSourceState(verdict=Verdict.stalled("LogicalBackup", message), physical=True)

    newest = newest_backup(backups)
    missing = f"BackupSchedule {name} has no good Backup of its cluster. Name a Backup or a store in a new Restore."
    if newest is None:
        return _missing_backup(missing)
    chosen = None
    try:
        if restore.status.backup_name is None:
            chosen = await _choose(restore, backups, env)
    except Refused as refusal:
        if refusal.reason == DATA_REPLACED:
            source = await _from_backup(restore, newest.name, env)
            verdict = Verdict.stalled(refusal.reason, f"{refusal} Use source.backup in a new Restore.")
            return replace(source, verdict=source.verdict or verdict)
    if chosen is not None:
        return await _from_backup(restore, chosen.name, env)
    if not has_target:
        return _missing_backup(missing)
    # The Job may choose a different backup, so the size is unknown until the check reports it.
    source = await _from_backup(restore, newest.name, env)
    return replace(source, backup=restore.status.backup_name or "latest", manifest_sha256=None, size=0)


async def _choose(restore: Restore, backups: list[BackupRecord], env: Env) -> BackupRecord | None:
    """Return None if the Job knows better, or must explain an invalid target. Raises Refused."""
    namespace = restore.metadata.namespace
    cluster = backups[0].cluster
    target = target_of(restore)
    if target is None and restore.spec.recovery_target is not None:
        return None
    if target is None or target.kind == "immediate":
        backups = taken_before(restore, backups)
    present = SourceCluster.parse(await env.kube.get("DatabaseCluster", namespace, cluster))
    chosen = choose_backup(backups, target, present)
    return None if target is not None and target.kind in FOUND_BY_REPLAY else chosen


def taken_before(restore: Restore, backups: list[BackupRecord]) -> list[BackupRecord]:
    """A backup that finished after a Restore into an existing cluster may contain the damage that it is to undo."""
    if not (restore.spec.in_place or restore.spec.tables):
        return backups
    created_at = datetime.fromisoformat(restore.metadata.creation_timestamp)
    return [b for b in backups if b.is_good and b.finished_at and b.finished_at <= created_at] or backups


def target_of(restore: Restore) -> Target | None:
    requested = restore.spec.recovery_target
    return parse_target(requested.model_dump(exclude_none=True)) if requested is not None else None


def _missing_backup(message: str) -> RestoreSourceState:
    return RestoreSourceState(verdict=Verdict.working("MissingBackup", message), physical=True)


def started_as_physical(restore: Restore) -> bool | None:
    """Return whether the Restore is physical, according to its steps, or None before its check has passed."""
    if restore.spec.undo is not None:
        return True
    if restore.spec.tables is not None:  # its steps are the same for both methods
        return ".physical" in restore.status.backup_name if restore.status.backup_name else None
    steps = {step.name: step.state for step in restore.status.steps}
    if steps.get(RestoreStep.CHECK) != StepState.DONE:
        return None
    return RestoreStep.PREPARE in steps or RestoreStep.STOP in steps


async def wait_for_retention(source: RestoreSourceState, namespace: str, env: Env) -> Verdict | None:
    """Return a verdict that makes the Restore wait while a running retention Job might delete its backup.

    The Job received its list of backups to keep before this Restore existed. A schedule's newest good backup is never
    deleted, so a Restore of it does not wait.
    """
    if source.backup is None or source.backup == "latest":
        return None
    backups = [b for b in parse_backups(await env.kube.list("Backup", namespace)) if b.can_attempt_restore]
    chosen = next((b for b in backups if b.file == source.backup), None)
    name = chosen.schedule if chosen is not None else ""
    schedule = await env.kube.get("BackupSchedule", namespace, name) if name else None
    if schedule is None or newest_backup(b for b in backups if b.schedule == name) is chosen:
        return None
    at_work = status_of(schedule).get("retention") or {}
    if not at_work.get("after") or at_work.get("finishedAt"):
        return None
    job = await env.kube.get("Job", namespace, job_name(schedule["spec"]["cluster"], "retain", at_work["after"], 1))
    if not status_of(job).get("ready"):
        return None  # a Job that has not started is replaced by one that knows of this Restore
    message = f"Waiting for the retention Job of BackupSchedule {name} to finish, because it could delete this backup."
    return Verdict.working("RetentionInProgress", message)


async def _from_backup(restore: Restore, name: str, env: Env) -> RestoreSourceState:
    namespace = restore.metadata.namespace
    resource = await env.kube.get("Backup", namespace, name)
    if resource is None:
        message = (
            f"There is no Backup {name} in this namespace. Create it, or create a new Restore with another source."
        )
        return RestoreSourceState(verdict=Verdict.working("MissingBackup", message))
    backup = Backup.model_validate(resource)
    status = backup.status
    cluster = await env.kube.get("DatabaseCluster", namespace, backup.spec.cluster)
    source = DatabaseCluster.model_validate(cluster) if cluster is not None else None
    location = await locate(env.kube, backup, source)
    if status.phase != Phase.COMPLETE or location is None or not status.backup_name:
        return RestoreSourceState(verdict=refusals.incomplete_backup(name, status.phase))
    physical = backup.spec.method == "physical"
    unusable = refusals.check_backup(
        BackupRecord.parse(resource), has_recovery_target=restore.spec.recovery_target is not None
    )
    state = RestoreSourceState(
        verdict=unusable or archive_elsewhere(restore, name, location, source),
        physical=physical,
        size=restored_size(status),
        files=file_count(status),
        place=with_archive(location, source) if physical else location,
        backup=status.backup_name,
        manifest_sha256=status.manifest_sha256,
        version=refusals.major(status.postgres_version),
        cluster=source,
        identity=repository_spec.ClusterIdentity(
            namespace=namespace,
            name=backup.spec.cluster,
            uid=cluster["metadata"]["uid"] if cluster is not None else "",
            system_identifier=status.system_identifier,
        ),
    )
    if restore.spec.recovery_target is None or not is_sqlite_backup(status.backup_name):
        return state
    # The cluster may ship to another store than the Backup's. A new cluster of the same name has another identifier.
    identifier = status.system_identifier or ""
    settings = shipping_settings(source) if source and source.status.system_identifier == identifier else None
    live = shipping_location(source, settings, identifier) if source else None
    state = replace(state, verdict=None, shipped=True, size=0, ships=live.cluster if live else None)
    if live is not None:
        pages = live if settings is not None and settings.ships_pages else None
    else:
        pages = await _last_pages_location(backup, source, env)
    if pages is None:
        return replace(state, place=live or replace(location, key=None))
    # Changes from before a new key need the key of a Backup of that time.
    if pages.key is not None and location.key is not None and location.key != pages.key:
        pages = replace(pages, earlier=(location.key,))
    return replace(state, shipping_method="pages", place=pages)


async def _last_pages_location(backup: Backup, cluster: DatabaseCluster | None, env: Env) -> StoreLocation | None:
    """Return where the Backup's database last shipped its changed pages. Only its Backups still know that."""
    base = newest_backup(
        other
        for other in parse_backups(await backups_of(env.kube, backup.metadata.namespace, backup.spec.cluster))
        if other.starts_chain and other.folder == backup.status.folder and other.can_attempt_restore
    )
    return await locate(env.kube, Backup.model_validate(base.resource), cluster) if base else None


def archive_elsewhere(
    restore: Restore, backup: str, location: StoreLocation, cluster: DatabaseCluster | None
) -> Verdict | None:
    """Refuse a recovery target whose WAL cannot be in the Backup's store."""
    desired = restore.spec.recovery_target
    target = desired.model_dump(exclude_none=True) if desired is not None else {}
    is_local = location.store.local is not None
    if not refusals.needs_current_archive(target, is_local=is_local):
        return None
    archive = _archive(cluster)
    if archive is not None and _are_different_stores(archive, location):
        return refusals.archive_elsewhere(backup, location.store.name, archive.name, is_local=is_local)
    return None


def _archive(cluster: DatabaseCluster | None) -> BackupStore | None:
    """Return the store of the source cluster's WAL archive, if it has one."""
    if cluster is None:
        return None
    archive = auto_archive.for_backups(cluster, fill(cluster.metadata.name, cluster.spec)).wal_archive
    return archive.store if archive is not None else None


def _are_different_stores(archive: BackupStore, place: StoreLocation) -> bool:
    """Return whether the two stores are different locations. Names are ignored, because a store can be renamed."""
    return address(replace(place, store=archive)) != address(place)
