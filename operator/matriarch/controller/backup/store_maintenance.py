"""Run the maintenance Jobs (task `maintain_stores`), which check a cluster's stores and delete expired WAL.

A store is checked after each backup, after a change (`store_changes.py`), after a change of the pins, which the Job
copies to the store, and once a day. Its known contents are recorded outside the store, in the cluster's status
(`store_status.py`), so that a store that was emptied or rolled back is detected. The decisions are in
`decide.backup.store_maintenance`, `decide.backup.integrity` and `decide.backup.wal_retention`.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from matriarch.api.backup.spec import Backup
from matriarch.api.backup.stores import BackupStore
from matriarch.api.cluster.defaults import shipping_settings
from matriarch.api.cluster.status import StoreStatus
from matriarch.common.digests import short_digest
from matriarch.common.text_limits import MAX_STATUS_TEXT
from matriarch.controller.backup import store as backup_store
from matriarch.controller.backup import store_changes, store_status
from matriarch.controller.backup.context import (
    BackupContext,
    cluster_store_location,
    is_archive_location,
    is_pages_location,
    pinned_backups,
    prepare,
)
from matriarch.controller.backup.restorability import record_inspection, record_missing_keys
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.backup.store_status import ACCEPT
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, create_job, read_job
from matriarch.controller.jobs.template import identity, job_template
from matriarch.decide.backup.health import newest
from matriarch.decide.backup.proof import LOSS_REASONS
from matriarch.decide.backup.store_maintenance import LastRun, MaintenanceFacts, due, is_change_due, is_loss_unchecked
from matriarch.decide.conditions import Condition
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import parse_time, rfc3339, status_of, status_time
from matriarch.jobs import spec as job_spec
from matriarch.jobs.shipping_spec import DEFAULT_RECOVERY_WINDOW_DAYS
from matriarch.kube.client import Object
from matriarch.repository import spec as repository_spec
from matriarch.resources.jobs.job import job_name

MAX_CHECKED_BACKUPS = 500
"""The maximum number of backups that a Job checks for, taking the newest. Its payload is one environment variable."""
_SEGMENT_NAME_LENGTH = 24


@dataclass(frozen=True, slots=True)
class MaintenanceState:
    stores: tuple[dict[str, Any], ...] = ()
    """The entries for `status.backup.stores`."""
    conditions: tuple[Condition, ...] = ()
    has_result: bool = False
    """Whether a Job has just reported its findings."""


async def maintain_stores(env: Env, context: BackupContext) -> MaintenanceState:
    """Read the maintenance Job of each store, and start the Jobs that are due."""
    cluster = context.cluster
    if cluster is None or cluster.spec.backup is None or cluster.metadata.deletion_timestamp is not None:
        return MaintenanceState()
    recorded_stores = cluster.status.backup.stores if cluster.status.backup else None
    previous_entries = {entry.name: entry for entry in recorded_stores or ()}
    has_result = False
    states = []
    for store in cluster.spec.backup.stores:
        location = cluster_store_location(context, store.name)
        if location is None or not location.folder:
            continue
        previous = previous_entries.get(store.name)
        entry = previous.model_dump(by_alias=True, exclude_none=True) if previous is not None else {}
        entry = await _maintain_store(env, context, location, entry)
        if entry.get("run"):
            states.append(entry)
            if previous is not None and entry.get("lookedAt") != previous.looked_at:
                has_result = True
    return MaintenanceState(tuple(states), tuple(store_status.conditions(context, states)), has_result)


async def _maintain_store(
    env: Env, context: BackupContext, location: StoreLocation, entry: dict[str, Any]
) -> dict[str, Any]:
    store = location.store
    address = backup_store.address(location)
    if entry.get("place") != address and entry:  # the store has moved, and the entry describes the old location
        entry = {"run": entry.get("run", 0), "revision": entry.get("revision"), "finishedAt": rfc3339(context.now)}
    entry |= {"name": store.name, "place": address}
    backups = _backups_at(context, address)
    entry = await store_changes.with_changes(env, context, location, entry, backups)
    checks_change = is_change_due(_facts(context, store, entry, backups))
    if entry.get("startedAt") and not entry.get("finishedAt"):
        job_status = await read_job(
            env, context.namespace, _name(context, store.name, entry["run"]), _uid(context), context.now
        )
        names = {backup.metadata.name for backup in backups}
        resources = [b for b in context.records if b.name in names]
        await record_inspection(env, resources, job_status.report, _sought_ids(entry, backups))
        await record_missing_keys(env, context.namespace, location, resources, job_status.report)
        await clean_up(env, job_status)
        has_other = backup_store.has_delete_credentials(location)
        entry = store_status.with_job_result(entry, job_status, context.now, with_other_credentials=has_other)
        if not entry.get("finishedAt"):
            problem = await backup_store.missing_prerequisite(env.kube, context.namespace, location)
            if problem:
                entry["error"] = problem[:MAX_STATUS_TEXT]
            is_idle = job_status.job is not None and (job_status.job.pending or job_status.job.podless)
            if checks_change and (is_idle or entry.get("error")):  # The earlier settings may be why it is stuck.
                await clean_up(env, job_status, delete=True)
                entry["finishedAt"] = rfc3339(context.now)
    if _has_backup_since_check(entry, backups):
        entry.pop("accessError", None)
    facts = _facts(context, store, entry, backups)
    if not due(facts):
        return entry

    is_urgent = checks_change or is_loss_unchecked(facts)
    entry.pop("changedAt", None)
    if checks_change:
        await prepare(env, context, location)
        # A Job would only wait for what is missing. With `deleteCredentials`, it needs other Secrets than a restore.
        for_restores = await backup_store.missing_prerequisite(env.kube, context.namespace, location, deleting=False)
        if problem := for_restores or await backup_store.missing_prerequisite(env.kube, context.namespace, location):
            entry["startedAt"] = rfc3339(context.now)
            return store_status.failed(entry, problem, context.now, no_access=bool(for_restores))
    return await _start(env, context, location, entry, backups, may_delete=not (is_urgent and _busy(context)))


def _sought_ids(entry: Mapping[str, Any], backups: list[Backup]) -> set[str]:
    """Return the IDs of the backups that the running check expects."""
    earlier = [backup for backup in backups if (backup.status.finished_at or "") < entry["startedAt"]]
    return {manifest.id for manifest in expected(entry, earlier, None).backups}


def _has_backup_since_check(entry: Mapping[str, Any], backups: list[Backup]) -> bool:
    checked_at = parse_time(entry.get("finishedAt"))
    started_at = newest(parse_time(backup.status.started_at) for backup in backups)
    return checked_at is not None and started_at is not None and started_at > checked_at


def _facts(
    context: BackupContext, store: BackupStore, entry: Mapping[str, Any], backups: list[Backup]
) -> MaintenanceFacts:
    started = parse_time(entry.get("startedAt"))
    wal = entry.get("wal") or {}
    last = None
    if started is not None:
        last = LastRun(
            started=started,
            finished=parse_time(entry.get("finishedAt")),
            again=parse_time(wal.get("nextAt")),
            failures=int(entry.get("failures") or 0),
            inaccessible="accessError" in entry,
            gap=any(not gap.get("until") for gap in wal.get("gaps") or ()),
        )
    return MaintenanceFacts(
        now=context.now,
        filled=bool(backups) or (_archives_to(context, store) and _newest_stored(context) is not None),
        newest_backup=newest(parse_time(backup.status.finished_at) for backup in backups),
        busy=_busy(context),
        restores_or_deletes=_restores_or_deletes(context),
        changed=parse_time(entry.get("changedAt")),
        asked=_is_loss_accepted(context, entry) or entry.get("pinsRevision") != _pins_revision(context),
        loss_met_at=_loss_met_at(context, store),
        last=last,
    )


def _loss_met_at(context: BackupContext, store: BackupStore) -> datetime | None:
    """A Restore or a drill does not record which store it read, so its failure counts for all."""
    times = [status_time(restore, "finishedAt") for restore in context.failed_restores if _has_met_loss(restore)]
    for schedule in context.schedules:
        drills = status_of(schedule).get("drills") or ()
        times += [parse_time(drill["finishedAt"]) for drill in drills if drill["reason"] in LOSS_REASONS]
    if _archives_to(context, store):
        times.append(parse_time(status_of(context.cluster_object).get("recoveryFault", {}).get("since")))
    return newest(times)


def _has_met_loss(restore: Object) -> bool:
    return status_of(restore).get("error", {}).get("reason") in LOSS_REASONS


def _pins_revision(context: BackupContext) -> str | None:
    pinned = sorted(pinned_backups(context))
    return short_digest(" ".join(pinned)) if pinned else None


def _busy(context: BackupContext) -> bool:
    backing_up = any(status_of(backup).get("backupName") for backup in context.open)
    return backing_up or _restores_or_deletes(context)


def _restores_or_deletes(context: BackupContext) -> bool:
    retention_runs = [status_of(schedule).get("retention") or {} for schedule in context.schedules]
    deleting = any(run.get("after") and not run.get("finishedAt") for run in retention_runs)
    restoring = context.restoring is not None or context.has_live_restore
    return restoring or deleting


def _archives_to(context: BackupContext, store: BackupStore) -> bool:
    return context.archive is not None and context.archive.name == store.name


def _newest_stored(context: BackupContext) -> str | None:
    archive = context.cluster.status.wal_archive if context.cluster is not None else None
    return archive.last_segment if archive is not None else None


def _is_loss_accepted(context: BackupContext, entry: Mapping[str, Any]) -> bool:
    """Return whether a user has acknowledged this particular loss with an annotation that is not yet processed."""
    annotations = context.cluster.metadata.annotations if context.cluster is not None else {}
    since = entry.get("lostSince")
    return bool(since) and annotations.get(ACCEPT) == f"{entry['name']}@{since}" and entry.get("accepted") != since


def _complete(context: BackupContext) -> list[Backup]:
    parsed = (Backup.model_validate(b) for b in context.backups)
    return [b for b in parsed if b.status.phase == Phase.COMPLETE and b.status.store is not None and b.status.folder]


def _backups_at(context: BackupContext, address: str) -> list[Backup]:
    return [backup for backup in _complete(context) if _address_of(backup) == address]


def _address_of(backup: Backup) -> str:
    location = backup_store.location_of(backup)
    assert location is not None
    return backup_store.address(location)


async def _start(
    env: Env,
    context: BackupContext,
    location: StoreLocation,
    entry: dict[str, Any],
    backups: list[Backup],
    *,
    may_delete: bool,
) -> dict[str, Any]:
    """Create a maintenance Job, and return the store's updated status entry.

    The Job is created before the status names it. After a crash in between, it is created again under the same name.
    """
    if _is_loss_accepted(context, entry):
        forgotten = ("sequence", "newestBackup", "manifestSha256", "newestSegment")
        accepted = {"accepted": entry["lostSince"], "acceptedSequence": entry.get("sequence") or 0}
        entry = {k: v for k, v in entry.items() if k not in forgotten} | accepted
    run = int(entry.get("run") or 0) + 1
    desired = context.archive
    archives = _archives_to(context, location.store)
    task = job_spec.MaintenanceTask(
        # On the first check of a location, the last archived segment may be in the previous location.
        expected=expected(entry, backups, _newest_stored(context) if archives and entry.get("lookedAt") else None),
        wal=archives,
        window_days=desired.window_days if archives and desired else 0,
        delete=may_delete and archives and desired is not None and desired.expires,
        sweep=may_delete and backup_store.has_delete_credentials(location),
        elsewhere=_start_lsns_in_other_stores(context, location) if archives else (),
    )
    entry = {k: v for k, v in entry.items() if k not in ("finishedAt", "pinsRevision")}
    entry |= {"run": run, "startedAt": rfc3339(context.now)}
    variables = {}
    if pinned := pinned_backups(context):
        entry["pinsRevision"] = _pins_revision(context)
        variables[job_spec.PINS_VARIABLE] = json.dumps(pinned)
    assert context.cluster_object is not None
    keyed = backup_store.with_archive(location, context.cluster) if archives else location
    try:
        name = _name(context, location.store.name, run)
        template = job_template(env, context, keyed, task, name=name, owner=context.cluster_object)
        await create_job(env, replace(template, variables=variables))
    except REFUSALS as e:
        return store_status.failed(entry, f"Cannot create the Job: {e}", context.now)
    return entry


def recorded_contents(context: BackupContext, location: StoreLocation) -> repository_spec.ExpectedStore:
    """Return the store's expected contents, for another kind of Job that deletes from it."""
    entry = _entry(context, location)
    backups = _backups_at(context, backup_store.address(location))
    fields = entry.model_dump(by_alias=True, exclude_none=True) if entry is not None else {}
    return expected(fields, backups, None)


def _entry(context: BackupContext, location: StoreLocation) -> StoreStatus | None:
    """Return the entry for this location in `status.backup.stores`."""
    stores = context.cluster.status.backup.stores if context.cluster and context.cluster.status.backup else None
    return next((e for e in stores or () if e.place == backup_store.address(location)), None)


def window_of(context: BackupContext, location: StoreLocation) -> int | None:
    """Return the recovery window in days if this location holds SQLite's changed pages, or ever held the WAL archive.

    When the archive moves, the data needed for recovery targets within the window stays in the old location.
    """
    settings = shipping_settings(context.cluster) if context.cluster is not None else None
    if settings is not None and settings.shipping is not None and is_pages_location(context, location):
        return settings.shipping.recovery_window_days or DEFAULT_RECOVERY_WINDOW_DAYS
    desired = context.archive
    entry = _entry(context, location)
    had_archive = entry is not None and entry.wal is not None
    if desired is not None and (had_archive or is_archive_location(context, location)):
        return desired.window_days
    return None


def expected(entry: Mapping[str, Any], backups: Iterable[Backup], stored: str | None) -> repository_spec.ExpectedStore:
    """Return the store's expected contents: the newest manifest and WAL seen, and each Backup resource's backup."""
    head = None
    if entry.get("manifestSha256"):
        head = repository_spec.KnownManifest(
            id=entry.get("newestBackup") or "", sha256=entry["manifestSha256"], sequence=entry.get("sequence") or 0
        )
    accepted = parse_time(entry.get("accepted"))
    records = []
    for backup in backups:
        status = backup.status
        if not status.id or not status.manifest_sha256:
            continue
        if accepted is not None:
            finished = parse_time(status.finished_at)
            if finished is not None and finished <= accepted:
                continue  # A user has accepted that this backup may be lost.
        records.append(repository_spec.KnownManifest(id=status.id, sha256=status.manifest_sha256))
    # Use the archiver's last segment if it is newer than the last check's. Names sort by timeline, then by LSN.
    file_names = (entry.get("newestSegment"), stored if accepted is None else None)
    segments = [name for name in file_names if name and len(name) == _SEGMENT_NAME_LENGTH]
    return repository_spec.ExpectedStore(
        head=head,
        wal=max(segments, default=None),
        backups=tuple(records[-MAX_CHECKED_BACKUPS:]),
        accepted=entry.get("acceptedSequence") or 0,
    )


def _start_lsns_in_other_stores(context: BackupContext, location: StoreLocation) -> tuple[str, ...]:
    """Return the start LSNs of physical backups in other stores, whose restores may need WAL from this archive.

    Backups from before an in-place restore are excluded. They use the archive of their own database system.
    """
    address = backup_store.address(location)
    system = identity(context).system_identifier
    start_lsns = set()
    for backup in _complete(context):
        status = backup.status
        if status.physical and status.system_identifier in (None, system) and _address_of(backup) != address:
            start_lsns.add(status.physical.start_lsn or "")
    return tuple(sorted(start_lsns))


def _name(context: BackupContext, store: str, run: int) -> str:
    """Return a Job name that is unique to this store and run."""
    digest = hashlib.sha256(f"{_uid(context)}/{store}".encode()).hexdigest()
    return job_name(context.name, "tend", digest, run)


def _uid(context: BackupContext) -> str:
    return context.cluster.metadata.uid if context.cluster is not None else ""
