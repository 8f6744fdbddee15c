"""Take a backup when new writes could not be restored without one.

That is so when the WAL archive has no usable base backup, as in a new bucket or after a gap. It is also so, with or
without an archive, after a restore or a major upgrade, for a new shard, and after a store's key was replaced.
SQLite's changed pages need a backup to follow.

The need is derived from the cluster's Backups and Restores at every reconcile, so it survives a restart of the
controller. `bootstrap.fromStore` and a major upgrade create their first Backup themselves, because they wait for it.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.api.backup.options import BackupOptions
from matriarch.common.digests import short_digest
from matriarch.controller.backup import archive_bases
from matriarch.controller.backup.context import BackupContext, creation_order, is_base, is_finished, pages_location
from matriarch.controller.bootstrap.state import BootstrapPhase
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, create_if_absent
from matriarch.decide.backup.base_backup import Attempt, next_attempt
from matriarch.decide.backup.record import (
    BackupRecord,
    parse_backups,
)
from matriarch.decide.backup.unreadable import backup_to_repeat
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import Manifest, annotations_of, condition_of, parse_time, status_of
from matriarch.decide.restore.facts import RestoreStep, StepState
from matriarch.decide.sqlite.shipping import WAITING_FOR_BACKUP
from matriarch.kube.client import Object
from matriarch.resources.backup import RESTORE, backup_resource
from matriarch.resources.members import PARENT_LABEL, members

ATTEMPT = "matriarch.dev/base-backup"
"""The annotation on such a Backup: `<ID of the cause>-<number of the attempt>`."""
FIRST_BASE_GRACE = timedelta(minutes=15)
KEY_REFRESH_DELAY = timedelta(minutes=1)
"""How long after the store check a backup with a new key waits. The kubelet may take two minutes to update a mounted
Secret, and WAL that an instance still encrypts with the old key could not be replayed onto that backup."""


@dataclass(frozen=True, slots=True)
class _Replacement:
    """The last operation that provided the cluster's data."""

    method: str
    since: datetime | None = None
    """When a logical in-place restore finished. The other operations start a new folder."""


def is_missing(context: BackupContext) -> bool:
    """Return whether the data was restored or upgraded, and no good backup leads to it."""
    return (replacement := _replacement(context)) is not None and not _good_backups(context, replacement)


def archive_problem(context: BackupContext) -> str | None:
    """Return why the WAL archive needs a base backup, unless the user has yet to start backing up.

    Manual logical backups do not count as a start: a base backup without a schedule retains WAL until it is deleted.
    """
    methods = {backup.method for backup in context.own if backup.is_complete}
    return archive_bases.why_unusable(context) if "physical" in methods or (methods and context.schedules) else None


def awaits_first_base(context: BackupContext) -> bool:
    """Return whether a new cluster's first physical backup is yet to end. A Migration's logical one can precede it."""
    created_at = parse_time(context.cluster.metadata.creation_timestamp) if context.cluster is not None else None
    if created_at is None or context.now - created_at > FIRST_BASE_GRACE:
        return False
    has_ended = any(backup.is_physical and is_finished(backup.resource) for backup in context.records)
    return not has_ended and not _is_suspended(context, _store(context))


async def ensure(env: Env, context: BackupContext) -> bool:
    """Create the next Backup if one is due, and return whether it was created."""
    if not can_start(context):
        return False
    unreadable = _unreadable_backups(context)
    for store, backup in unreadable.items():
        if await _repeat_with_new_key(env, context, store, backup):
            return True
    if not unreadable and await _start_chain(env, context):
        return True
    if _store(context) in unreadable:
        return False
    parent = context.cluster.metadata.labels.get(PARENT_LABEL) if context.cluster is not None else None
    replacement = await _new_shard(env, context, parent) if parent else _replacement(context)
    if replacement is not None and _needs_backup(context, replacement):
        method = replacement.method
        series = _series(context, replacement.since)
        attempts = _attempts(context, series)
    elif (problem := archive_problem(context)) is not None and _may_replace_base(context):
        method = "physical"
        series = _series(context, problem)
        attempts = _attempts(context, series, are_lost=True)  # A good one would have ended the problem.
    else:
        return False
    if any(_serves(context, backup, method) for backup in parse_backups(context.open)):
        return False
    if (number := next_attempt(attempts, context.now)) is None:
        return False
    name = f"{context.name}-base-{series}-{number}"
    return await _create(env, context, backup_manifest(context, name, method, attempt=f"{series}-{number}"))


async def _start_chain(env: Env, context: BackupContext) -> bool:
    """Create the Backup that a SQLite cluster's changed pages follow, once for each time that they lack one."""
    if (location := pages_location(context)) is None or context.open:
        return False
    shipping = condition_of(context.cluster_object, "Shipping")
    since = parse_time(shipping.get("lastTransitionTime")) if shipping.get("reason") == WAITING_FOR_BACKUP else None
    for backup in context.own:
        is_recent = since is None or (backup.finished_at or since) >= since
        is_there = _store_of(context, backup) == location.store.name and backup.starts_chain
        if is_recent and is_there and backup.is_good:
            return False
    series = _series(context, f"pages/{location.store.name}/{since}")
    if (number := next_attempt(_attempts(context, series), context.now)) is None:
        return False
    name = f"{context.name}-base-{series}-{number}"
    manifest = backup_manifest(context, name, "logical", location.store.name, attempt=f"{series}-{number}")
    return await _create(env, context, manifest)


def _unreadable_backups(context: BackupContext) -> dict[str, BackupRecord]:
    """Return, by store name, the Backup that has to be taken again because its key was replaced."""
    found = {}
    for store in context.stores:
        backups = [backup for backup in context.own if _store_of(context, backup) == store.name]
        if (backup := backup_to_repeat(backups)) is not None and not _is_suspended(context, store.name):
            found[store.name] = backup
    return found


def _store_of(context: BackupContext, backup: BackupRecord) -> str:
    if context.has_members:  # Only the parts of such a Backup record their store.
        return str(backup.resource["spec"].get("store") or context.stores[0].name)
    return backup.store


async def _repeat_with_new_key(env: Env, context: BackupContext, store: str, unreadable: BackupRecord) -> bool:
    series = _series(context, unreadable.resource["metadata"]["uid"])
    number = next_attempt(_attempts(context, series), context.now)
    if number is None or context.open or _may_archive_with_old_key(context, store):
        return False
    method = unreadable.method
    name = f"{context.name}-base-{series}-{number}"
    options = BackupOptions.model_validate(unreadable.resource["spec"])
    spec = options.model_dump(by_alias=True, exclude_none=True, exclude={"incremental"})  # No parent is readable.
    spec |= {"cluster": context.name, "store": store, "method": method}
    schedule = _schedules(context, store).get(method)
    manifest = backup_resource(context.namespace, name, spec, {ATTEMPT: f"{series}-{number}"}, schedule)
    return await _create(env, context, manifest)


def _may_archive_with_old_key(context: BackupContext, store: str) -> bool:
    if context.has_members:  # A parent has no store check. Its health changes once those of its members have ended.
        healthy = condition_of(context.cluster_object, "BackupHealthy")
        since = parse_time(healthy.get("lastTransitionTime")) if healthy.get("status") == "False" else None
        return since is None or abs(context.now - since) < KEY_REFRESH_DELAY
    if context.archive is None or context.archive.name != store:
        return False
    for entry in status_of(context.cluster_object).get("backup", {}).get("stores", ()):
        if entry["name"] == store and (checked_at := parse_time(entry.get("startedAt"))) is not None:
            return abs(context.now - checked_at) < KEY_REFRESH_DELAY
    return False


async def _create(env: Env, context: BackupContext, manifest: Object) -> bool:
    assert context.cluster_object is not None
    name = manifest["metadata"]["name"]
    try:
        await create_if_absent(env, manifest)
    except REFUSALS as error:
        message = f"Backup {name} was refused, so new writes cannot be restored: {error}"
        await env.recorder.record(context.cluster_object, "BackupFailed", message, kind="Warning")
        return False
    return True


def backup_manifest(
    context: BackupContext, name: str, method: str, store: str | None = None, attempt: str | None = None
) -> Object:
    """Return the Backup. `method` and `store` apply unless the WAL archive or a schedule calls for others.

    It counts as a schedule's if one fits, because a manual backup never expires.
    """
    store = _store(context, store)
    method = _method(context, store, method)
    replacement = _replacement(context)
    annotations = {ATTEMPT: attempt or f"{_series(context, replacement and replacement.since)}-1"}
    # A replica may not have replayed the restored data yet.
    spec = {"cluster": context.name, "store": store, "method": method, "target": "primary"}
    return backup_resource(context.namespace, name, spec, annotations, _schedules(context, store).get(method))


def _needs_backup(context: BackupContext, replacement: _Replacement) -> bool:
    good = _good_backups(context, replacement)
    # A logical backup that succeeds in between does not end the attempts to take a physical one.
    has_begun = bool(_attempts(context, _series(context, replacement.since)))
    return not good or (has_begun and not any(_serves(context, backup, replacement.method) for backup in good))


def _serves(context: BackupContext, backup: BackupRecord, method: str) -> bool:
    return context.has_members or backup.method in (_method(context, _store(context), method), "physical")


def _is_suspended(context: BackupContext, store: str) -> bool:
    assert context.defaults is not None
    default = context.defaults.backup_store
    of_store = [s for s in context.schedules if (s["spec"].get("store") or default) == store]
    schedules = [s for s in of_store if _method_of(s) == "physical"] or of_store or context.schedules
    return bool(schedules) and all(schedule["spec"].get("suspend") for schedule in schedules)


def _may_replace_base(context: BackupContext) -> bool:
    """Respect suspended schedules, and wait for a primary that archives to the new place, or a gap would follow."""
    assert context.cluster is not None
    if _is_suspended(context, _store(context)):
        return False
    archive = context.cluster.status.wal_archive
    bases = archive_bases.find(context)
    return archive is not None and bases is not None and archive.place == bases["place"]


def _attempts(context: BackupContext, series: str, *, are_lost: bool = False) -> list[Attempt]:
    attempts = []
    for backup in context.records:
        number = annotations_of(backup.resource).get(ATTEMPT, "").removeprefix(f"{series}-")
        if number.isdecimal():
            failed_at = backup.finished_at if backup.phase == Phase.FAILED else None
            is_lost = backup.is_unrestorable or (are_lost and backup.is_good)
            lost_since = backup.finished_at if is_lost else None
            attempts.append(Attempt(number=int(number), failed_at=failed_at, lost_since=lost_since))
    return attempts


async def _new_shard(env: Env, context: BackupContext, parent: str) -> _Replacement | None:
    """A sharded cluster that has backups gets no further restore point until each of its shards has one."""
    if any(backup.is_good and is_base(context, backup) for backup in context.own):
        return None
    cluster = await env.kube.get("DatabaseCluster", context.namespace, parent) or {}
    status = status_of(cluster)
    is_shard = any((m["cluster"], m["role"], m["ready"]) == (context.name, "shard", True) for m in members(cluster))
    systems = {p["system"] for p in status.get("restorePoints", {}).get("latest", {}).get("positions", ())}
    is_covered = context.cluster is not None and context.cluster.status.system_identifier in systems
    if not is_shard or is_covered or not (systems or "lastSuccessAt" in status.get("backup", {})):
        return None
    # Wait for the shard's copy of a schedule. Without one, the backup and the WAL after it would never expire.
    schedules = await env.kube.list("BackupSchedule", context.namespace)
    is_scheduled = any(
        s["spec"]["cluster"] == parent and s.get("status", {}).get("phase") == "Active" for s in schedules
    )
    return _Replacement("physical") if context.schedules or not is_scheduled else None


def _replacement(context: BackupContext) -> _Replacement | None:
    if (cluster := context.cluster) is None:
        return None
    # A copy without a schedule is usually temporary, and its backup would never expire.
    is_scheduled = any(not schedule["spec"].get("suspend") for schedule in context.schedules)
    if context.has_members:
        complete = [r for r in context.restores if r.get("status", {}).get("phase") == Phase.COMPLETE]
        restored_uids = {restore["status"].get("targetUid") for restore in complete}
        return _Replacement("physical") if is_scheduled and cluster.metadata.uid in restored_uids else None
    restores = [
        restore
        for restore in context.restores
        if is_finished(restore)
        and restore["status"].get("targetUid") == cluster.metadata.uid
        and _steps(restore).get(RestoreStep.RESTORE) == StepState.DONE
        and (restore["spec"].get("inPlace") or is_scheduled)
    ]
    if (last := max(restores, key=creation_order, default=None)) is not None:
        if _steps(last).keys() & {RestoreStep.PREPARE, RestoreStep.STOP}:
            return _Replacement("physical")
        return _Replacement(
            "logical", parse_time(last["status"].get("finishedAt")) if last["spec"].get("inPlace") else None
        )
    if _has_backups_of_replaced_data(context):
        return _Replacement("physical")
    bootstrap = cluster.status.bootstrap
    if bootstrap is not None and bootstrap.phase in (BootstrapPhase.BACKING_UP, BootstrapPhase.RESTORED):
        return _Replacement(bootstrap.method or "logical")
    return None


def _has_backups_of_replaced_data(context: BackupContext) -> bool:
    """Detect a major upgrade, or a physical in-place restore whose Restore was deleted."""
    created_at = parse_time(context.cluster.metadata.creation_timestamp) if context.cluster is not None else None
    current_names = {backup.name for backup in context.own}
    end_times = (backup.finished_at for backup in context.records if backup.name not in current_names)
    return created_at is not None and any(time is not None and time > created_at for time in end_times)


def _good_backups(context: BackupContext, replacement: _Replacement) -> list[BackupRecord]:
    """Return the backups from which the current data can be restored, directly or through the WAL archive."""
    good = [backup for backup in context.own if backup.is_good]
    if (since := replacement.since) is None:
        return good
    return [
        backup
        for backup in good
        if is_base(context, backup)
        or ((backup.started_at or since) >= since and RESTORE not in annotations_of(backup.resource))
    ]


def can_start(context: BackupContext) -> bool:
    """These backups read the primary, which a replica cluster lacks."""
    return context.cluster is not None and not context.cluster.is_replica and is_in_service(context)


def is_in_service(context: BackupContext) -> bool:
    """Return whether the cluster has a store and a ready instance, and no operation is replacing its data."""
    cluster = context.cluster
    if cluster is None or not context.stores or cluster.metadata.deletion_timestamp:
        return False
    status = cluster.status
    is_bootstrapping = status.bootstrap is not None and status.bootstrap.phase in (
        BootstrapPhase.RESTORING,
        BootstrapPhase.BACKING_UP,
    )
    is_upgrading = status.major_upgrade is not None and status.major_upgrade.phase == Phase.RUNNING
    is_busy = is_bootstrapping or is_upgrading or context.hibernates or context.restoring is not None
    return bool(status.ready_instances and status.system_identifier) and not is_busy


def _store(context: BackupContext, preferred: str | None = None) -> str:
    assert context.defaults is not None
    archive = context.defaults.wal_archive
    return archive.name if archive is not None else preferred or context.defaults.backup_store or ""


def _method(context: BackupContext, store: str, default: str) -> str:
    if context.is_sqlite:
        return "logical"
    return "physical" if context.archive or "physical" in _schedules(context, store) else default


def _schedules(context: BackupContext, store: str) -> dict[str, str]:
    """Return the names of the store's schedules by method."""
    assert context.defaults is not None
    default = context.defaults.backup_store
    return {
        "physical" if context.has_members else _method_of(s): s["metadata"]["name"]
        for s in context.schedules
        if (s["spec"].get("store") or default) == store
    }


def _series(context: BackupContext, cause: object) -> str:
    """Return the ID that all attempts for one cause share."""
    assert context.cluster is not None
    identity = f"{context.cluster.metadata.uid}/{context.cluster.status.system_identifier}/{cause}"
    return short_digest(identity, length=6)


def _method_of(schedule: Manifest) -> str:
    return str(schedule["spec"].get("method") or "logical")


def _steps(restore: Object) -> dict[str, str]:
    return {step["name"]: step["state"] for step in restore["status"].get("steps") or ()}
