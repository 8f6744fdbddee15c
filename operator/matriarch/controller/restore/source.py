"""Resolve the source of a Restore: the backup's location, the cluster that it came from, and any problem with it."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from matriarch.api.backup.spec import Backup
from matriarch.api.backup.stores import BackupStore, source_store
from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.restore import RecoveryTarget, Restore
from matriarch.common.reasons import Reason
from matriarch.controller.backup import auto_archive
from matriarch.controller.backup.status import file_count, restored_size
from matriarch.controller.backup.store import (
    StoreLocation,
    address,
    locate,
    with_archive,
    with_archive_keys,
)
from matriarch.controller.env import Env
from matriarch.controller.sqlite.litestream import shipping_location
from matriarch.decide.backup.emptied_cluster import emptying_of
from matriarch.decide.backup.outcome import can_attempt_restore, is_good_backup
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import labels_of, parse_time, status_of
from matriarch.decide.restore import refusals
from matriarch.decide.restore.facts import RestoreStep, StepState
from matriarch.decide.sqlite.backup import is_sqlite_backup
from matriarch.decide.verdict import Verdict
from matriarch.jobs.litestream import ShippingMethod
from matriarch.kube.client import Object
from matriarch.kube.listing import backups_of
from matriarch.postgres.lsn import parse_lsn
from matriarch.repository import spec as repository_spec
from matriarch.resources.backup import SCHEDULE_LABEL
from matriarch.resources.jobs.job import job_name

SOURCE_MEMBER = "matriarch.dev/source-member"
"""On a member's Restore from a store: a member of the source that still exists, and has its account and keys."""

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
    member = restore.metadata.annotations.get(SOURCE_MEMBER)
    live = await env.kube.get("DatabaseCluster", namespace, member) if member else None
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
    """Choose the backup for a Restore whose source is a BackupSchedule.

    This is the newest good Backup or, with a recovery target, the newest physical one that finished before the target.
    Once a backup has been checked, the choice is final.

    If no Backup is known to precede the target, the Job chooses among all backups in the newest one's location. Only
    the store's manifests and WAL can locate a transaction or a restore point, and the store keeps backups longer than
    their Backup resources exist.
    """
    namespace = restore.metadata.namespace
    listed = await env.kube.list("Backup", namespace, {SCHEDULE_LABEL: name})
    backups = [backup for backup in listed if _is_candidate(backup)]
    if checked := _already_chosen(restore, backups):  # even if the schedule has been changed since
        return await _choose_scheduled(restore, name, checked, env)

    schedule = await env.kube.get("BackupSchedule", namespace, name)
    clusters = {backup["spec"]["cluster"] for backup in backups}
    if schedule is not None:  # the schedule may have pointed at another cluster before
        backups = [backup for backup in backups if backup["spec"]["cluster"] == schedule["spec"]["cluster"]]
    elif not backups:
        return _missing_backup(
            f"There is no BackupSchedule {name} in this namespace, and no good Backup from it. Create it, "
            "or create a new Restore with another source."
        )
    elif len(clusters) > 1:
        return _missing_backup(
            f"BackupSchedule {name} no longer exists, and its Backups belong to several clusters "
            f"({', '.join(sorted(clusters))}): name a Backup in a new Restore."
        )
    if restore.spec.recovery_target is None:  # A drill may have failed on WAL that lies after a recovery target.
        backups = [backup for backup in backups if is_good_backup(backup)] or backups
    return await _choose_scheduled(restore, name, backups, env)


async def _choose_scheduled(restore: Restore, name: str, backups: list[Object], env: Env) -> RestoreSourceState:
    """Choose among the Backups of the schedule `name`, or leave the choice to the Job."""
    target = restore.spec.recovery_target
    if target is not None and backups and all(is_sqlite_backup(b["status"].get("backupName")) for b in backups):
        return await _from_backup(restore, _last_finished(backups)["metadata"]["name"], env)

    physical = started_as_physical(restore)
    has_started = physical is not None
    if not has_started and target is not None:
        physical = True
    suitable = [backup for backup in backups if physical is None or _is_physical(backup) == physical]
    if backups and not suitable and not has_started:
        message = (
            f"BackupSchedule {name} takes logical Backups, and point-in-time recovery needs a physical one. "
            f"{refusals.WITHOUT_PHYSICAL}"
        )
        return RestoreSourceState(verdict=Verdict.stalled("LogicalBackup", message), physical=True)

    chosen = restore.status.backup_name
    preceding = _preceding_target(restore, suitable) if chosen is None else _already_chosen(restore, backups)
    job_chooses = not preceding and target is not None
    candidates = suitable if job_chooses else preceding
    if not candidates:
        return _missing_backup(
            f"BackupSchedule {name} has no good Backup of its cluster. Name a Backup or a store in a new Restore."
        )
    newest = _last_finished(candidates)
    source = await _from_backup(restore, newest["metadata"]["name"], env)

    # A time is either before or after a Restore that replaced the data. LSNs and transaction IDs are ambiguous, because
    # they are reused after such a Restore.
    is_ambiguous = target is not None and target.time is None and target.to != "immediate"
    if source.verdict is None and not has_started and is_ambiguous:
        source = replace(source, verdict=_replaced_since(newest, source.cluster))
    if source.verdict is None and chosen is None and target is None and not source.physical:
        source = replace(source, verdict=await _emptied(newest, env))
    if job_chooses:  # It may choose a different backup, so the size is unknown until the check reports it.
        return replace(source, backup=chosen or "latest", manifest_sha256=None, size=0)
    return source


async def _emptied(newest: Object, env: Env) -> Verdict | None:
    """Only the user knows whether the rows were lost or deleted."""
    backups = await backups_of(env.kube, newest["metadata"]["namespace"], newest["spec"]["cluster"])
    if (emptying := emptying_of(newest, backups)) is None:
        return None
    message = f"{emptying.message} Choose one with source.backup in a new Restore."
    return Verdict.stalled(Reason.BACKUP_AMBIGUOUS, message)


def _already_chosen(restore: Restore, backups: list[Object]) -> list[Object]:
    chosen = restore.status.backup_name
    return [backup for backup in backups if chosen is not None and backup["status"].get("backupName") == chosen]


def _preceding_target(restore: Restore, backups: list[Object]) -> list[Object]:
    target = restore.spec.recovery_target
    preceding = [backup for backup in backups if ended_before(backup, target)]
    stops_at_backup = target is None or target.to == "immediate"
    if stops_at_backup and (restore.spec.in_place or restore.spec.tables):
        # A backup that finished after the Restore was created may contain the damage that it is meant to undo.
        created_at = restore.metadata.creation_timestamp
        return [backup for backup in preceding if backup["status"]["finishedAt"] <= created_at] or preceding
    return preceding


def _last_finished(backups: list[Object]) -> Object:
    return max(backups, key=lambda backup: (backup["status"]["finishedAt"], backup["metadata"]["name"]))


def _missing_backup(message: str) -> RestoreSourceState:
    return RestoreSourceState(verdict=Verdict.working("MissingBackup", message), physical=True)


def _replaced_since(backup: Object, cluster: DatabaseCluster | None) -> Verdict | None:
    """Return a `DataReplaced` verdict if the cluster's data was replaced after this Backup.

    After a physical in-place Restore, the Backup's WAL leads to the state that was abandoned. If the cluster no longer
    exists, that state is the newest available and is accepted.
    """
    name = backup["metadata"]["name"]
    was = backup["status"].get("systemIdentifier")
    if cluster is None or None in (was, cluster.status.system_identifier) or was == cluster.status.system_identifier:
        return None
    created_at = parse_time(cluster.metadata.creation_timestamp)
    ended = parse_time(backup["status"].get("finishedAt"))
    if created_at is not None and ended is not None and ended < created_at:
        return None  # the cluster was recreated, so this is the newest backup of the lost data
    message = (
        f"The data of DatabaseCluster {cluster.metadata.name} was replaced after Backup {name}, the "
        "schedule's newest suitable one, so this Restore would bring back the old data. In a new Restore, "
        f"name a later physical Backup, or name {name} if you want the old data."
    )
    return Verdict.stalled("DataReplaced", message)


def ended_before(backup: Object, desired: RecoveryTarget | None) -> bool:
    """Return whether the Backup's status shows that it finished before the recovery target.

    This is always false for a transaction ID or a restore point.
    """
    status = backup["status"]
    if desired is None or desired.to is not None:
        return True
    if desired.time is not None:
        try:
            moment = datetime.fromisoformat(desired.time)
        except ValueError:  # a date such as June 31, which the check rejects
            return False
        # The time in the status is truncated to whole seconds.
        return datetime.fromisoformat(status["finishedAt"]) + timedelta(seconds=1) <= moment
    return desired.lsn is not None and parse_lsn(status.get("lsn") or "0/0") <= parse_lsn(desired.lsn)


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
    backups = [b for b in await env.kube.list("Backup", namespace) if _is_candidate(b)]
    chosen = next((b for b in backups if b["status"].get("backupName") == source.backup), None)
    name = labels_of(chosen).get(SCHEDULE_LABEL) if chosen is not None else None
    schedule = await env.kube.get("BackupSchedule", namespace, name) if name is not None else None
    if schedule is None:
        return None
    its = [b for b in backups if labels_of(b).get(SCHEDULE_LABEL) == name]
    at_work = status_of(schedule).get("retention") or {}
    if max(its, key=lambda b: str(b["status"]["finishedAt"])) is chosen:
        return None
    if not at_work.get("after") or at_work.get("finishedAt"):
        return None
    job = await env.kube.get("Job", namespace, job_name(schedule["spec"]["cluster"], "retain", at_work["after"], 1))
    if not status_of(job).get("ready"):
        return None  # a Job that has not started is replaced by one that knows of this Restore
    message = f"Waiting for the retention Job of BackupSchedule {name} to finish, because it could delete this backup."
    return Verdict.working("RetentionInProgress", message)


def _is_physical(backup: Object) -> bool:
    return bool(backup["spec"].get("method") == "physical")


def _is_candidate(backup: Object) -> bool:
    return can_attempt_restore(backup) and bool(backup["status"].get("finishedAt"))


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
    physical = _is_physical(resource)
    unusable = refusals.check_backup(resource, has_recovery_target=restore.spec.recovery_target is not None)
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
    live = shipping_location(source, identifier) if source and source.status.system_identifier == identifier else None
    state = replace(state, verdict=None, shipped=True, size=0, ships=live.cluster if live else None)
    if live is not None:
        ships_pages = source is not None and source.spec.backup is not None and source.spec.backup.ships_pages
        pages = live if ships_pages else None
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
    bases = [
        other
        for other in await backups_of(env.kube, backup.metadata.namespace, backup.spec.cluster)
        if status_of(other).get("startsChain")
        and status_of(other).get("folder") == backup.status.folder
        and _is_candidate(other)
    ]
    return await locate(env.kube, Backup.model_validate(_last_finished(bases)), cluster) if bases else None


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
