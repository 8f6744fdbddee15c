"""Report the overall health of a cluster's backups in `status.backup` and in DatabaseCluster conditions.

These fields have their own field manager, so they never conflict with the fields that the cluster reconciler writes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from matriarch.api.backup.schedule import BackupSchedule
from matriarch.controller.backup import (
    archive_bases,
    auto_archive,
    base_backup,
    encryption_key,
    objectives,
    store_keys,
    store_maintenance,
)
from matriarch.controller.backup.context import OF_CLUSTER, BackupContext, cluster_store_location, prepare
from matriarch.controller.env import Env
from matriarch.controller.jobs import run_once
from matriarch.controller.metrics.backup import backup_gauges
from matriarch.controller.metrics.registry import METRICS
from matriarch.controller.queue import Key
from matriarch.controller.schedule import cron
from matriarch.controller.topology.recovery.objectives import parent_facts
from matriarch.controller.writes import report_part
from matriarch.decide.backup import encryption
from matriarch.decide.backup.emptied import Emptying
from matriarch.decide.backup.emptied_cluster import current_emptying
from matriarch.decide.backup.health import OVERDUE_AFTER, STORE_INACCESSIBLE, HealthFacts, backup_health, newest
from matriarch.decide.backup.record import (
    BackupRecord,
    newest_backup,
)
from matriarch.decide.backup.recovery_point import condemns_backups
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.health.cluster import member_backup_fault, recoverable_until
from matriarch.decide.jobs import REQUEUE_DELAY, Phase
from matriarch.decide.objects import condition_of, parse_time, rfc3339, status_of, status_time, without_none
from matriarch.kube.client import Object
from matriarch.kube.errors import NotFound
from matriarch.resources.members import members

MANAGER = "matriarch-backup"
CHECK_INTERVAL = 60.0
"""Seconds between two health checks. Polling is needed because no event signals an overdue backup."""
STORE_POLL = 30.0
"""Seconds between two health checks once a store is in use, so that a changed Secret is checked within two minutes."""
TYPES = (
    "BackupHealthy",
    "BackupsEncrypted",
    "BackupKeySaved",
    encryption.TYPE,
    "Restoring",
    "ObjectivesMet",
    "StoreIntact",
    "WalExpiry",
    "WalContinuous",
)


def wake(env: Env, cluster: Object) -> None:
    """Queue a backup health check: at once if the conditions are for an older spec, otherwise within a minute."""
    metadata = cluster["metadata"]
    key = Key(OF_CLUSTER, metadata["namespace"], metadata["name"])
    if condition_of(cluster, TYPES[0]).get("observedGeneration") != metadata.get("generation"):
        env.queue.add(key)
    else:
        env.queue.add_after(key, CHECK_INTERVAL)


async def report(env: Env, context: BackupContext) -> None:
    """Write the cluster's backup status if it changed. Also create the encryption key if the spec needs one."""
    cluster = context.cluster_object
    if cluster is None or context.cluster is None or cluster["metadata"].get("deletionTimestamp"):
        METRICS.clusters.pop((context.namespace, context.name), None)
        return
    if (location := cluster_store_location(context, None)) is not None and not context.has_members:
        await prepare(env, context, location)
    keys = await store_keys.read_store_keys(env, context)
    # A parent has no store folder or archive. Its members report those themselves.
    with_data = replace(context, cluster=None, defaults=None) if context.has_members else context
    aims = objectives.evaluate_objectives(context, await parent_facts(context, env) if context.has_members else None)
    maintenance = await store_maintenance.maintain_stores(env, with_data)
    member_clusters = await _read_members(env, context)
    healthy = _healthy_condition(context, _store_problem(context, maintenance.stores, member_clusters))
    fault = status_of(cluster).get("recoveryFault")
    if healthy.status != "False" and fault and condemns_backups(fault):
        healthy = Condition(ConditionType.BACKUP_HEALTHY, "False", fault["reason"], fault["message"])
    if keys.obstacle is not None:
        healthy = Condition(ConditionType.BACKUP_HEALTHY, "False", keys.obstacle.reason, keys.obstacle.message)
    if healthy.status != "False":
        healthy = member_backup_fault(member_clusters) or healthy
    gone = await store_keys.missing_key_condition(env, context, keys, maintenance.stores)
    desired = [
        healthy,
        *keys.conditions,
        *([gone] if gone else []),
        *_restoring_conditions(context),
        *aims.conditions,
        *maintenance.conditions,
    ]
    summary = _summary(context, keys)
    if with_data.defaults is not None and (
        begun := await auto_archive.next_archive_status(context.cluster, with_data.defaults, context.open, env)
    ):
        summary["archive"] = begun
    if keys.obstacle is not None:  # no event signals a new Secret
        env.queue.add_after(Key(OF_CLUSTER, context.namespace, context.name), REQUEUE_DELAY.total_seconds())
    if maintenance.stores:
        summary["stores"] = store_keys.with_key_ids(maintenance.stores, keys)
        env.queue.add_after(Key(OF_CLUSTER, context.namespace, context.name), STORE_POLL)
    if (bases := archive_bases.find(context)) is not None:
        summary["bases"] = bases
    current_status = status_of(cluster)
    until = recoverable_until(_as_reported(cluster, summary, desired))
    METRICS.clusters[context.namespace, context.name] = {
        **backup_gauges(
            current_status,
            summary,
            context.backups,
            (healthy.status, healthy.reason),
            context.now,
            key_gone=gone is not None if encryption_key.needs(context.backups) or gone else None,
            recovery_point=None if context.hibernates else until,
        ),
        **aims.figures,
    }
    gauges = METRICS.clusters[context.namespace, context.name]
    if context.hibernates:  # no backup is due, so the age of the last one must not raise an alert
        gauges.pop("matriarch_backup_last_success_timestamp_seconds", None)
    try:
        if not await report_part(env, cluster, MANAGER, TYPES, desired, backup=summary, objectives=aims.status):
            return
    except NotFound:
        return  # the cluster was deleted meanwhile
    had_key = condition_of(cluster, "BackupHealthy").get("reason") not in (encryption.KEY_MISSING, "MissingSecret")
    has_key_changed = had_key != (keys.obstacle is None)
    has_point_changed = (until is None) != (current_status.get("recoverableUntil") is None)
    if (
        has_key_changed
        or has_point_changed
        or any(
            summary.get(key) != (current_status.get("backup") or {}).get(key)
            for key in ("archive", "bases", "coveredUntil")
        )
    ):
        # The first backup waits for the instances to archive, the archive for its key, and the recovery window and
        # point for a backup.
        env.enqueue("DatabaseCluster", context.namespace, context.name)
    if maintenance.has_result:  # the conditions above do not reflect it yet
        env.enqueue(OF_CLUSTER, context.namespace, context.name)


def _as_reported(cluster: Object, summary: Object, desired: Iterable[Condition]) -> Object:
    """Return the cluster with the status that this reconcile writes."""
    status = status_of(cluster)
    conditions = [condition for condition in status.get("conditions") or () if condition["type"] not in TYPES]
    conditions += [{"type": each.type, "status": each.status, "reason": each.reason} for each in desired]
    return {**cluster, "status": {**status, "backup": summary, "conditions": conditions}}


async def _read_members(env: Env, context: BackupContext) -> list[Object]:
    names = [member["cluster"] for member in members(context.cluster_object or {})]
    clusters = [await env.kube.get("DatabaseCluster", context.namespace, name) for name in names]
    return [cluster for cluster in clusters if cluster is not None]


def _store_problem(
    context: BackupContext, stores: Iterable[Mapping[str, Any]], member_clusters: Iterable[Object]
) -> str | None:
    """Return why a store with backups cannot be accessed. The members of a parent check its stores."""
    in_use = {backup.store for backup in context.own if backup.can_attempt_restore}
    for entry in stores:
        if entry.get("accessError") and (entry["name"] in in_use or entry.get("backups")):
            return f"Store {entry['name']} cannot be accessed with its present settings: {entry['accessError']}"
    for cluster in member_clusters:
        if (healthy := condition_of(cluster, "BackupHealthy")).get("reason") == STORE_INACCESSIBLE:
            return str(healthy["message"])
    return None


def _unrestored_emptying(context: BackupContext) -> Emptying | None:
    """A Restore may be followed only by a physical backup, which counts no rows."""
    if (emptying := current_emptying(context.own)) is None:
        return None
    complete = [restore for restore in context.restores if status_of(restore).get("phase") == Phase.COMPLETE]
    restored_at = newest(status_time(restore, "finishedAt") for restore in complete)
    return emptying if restored_at is None or restored_at < emptying.last_empty.finished else None


def _healthy_condition(context: BackupContext, store_problem: str | None = None) -> Condition:
    unrepaired = _failure_in_one_store(context)
    failed = unrepaired or _newest(context.own, Phase.FAILED)
    complete = _newest(context.own, Phase.COMPLETE)
    suspect = _newest(context.own, Phase.COMPLETE, suspect=True)
    defect = suspect.defect if suspect and suspect.is_unrestorable else None
    due, broken = _last_due_times(context)
    failure = failed.status if failed else {}
    status, reason, message = backup_health(
        HealthFacts(
            configured=cluster_store_location(context, None) is not None,
            now=context.now,
            last_success=complete.finished_at if complete else _newest_base(context),
            last_failure=failed.finished_at if failed else None,
            is_failure_last_in_its_store=unrepaired is not None,
            last_failure_name=failed.name if failed else "",
            last_failure_message=(failure.get("error") or {}).get("message") or "see its conditions.",
            last_suspect=suspect.finished_at if suspect else None,
            last_suspect_name=suspect.name if suspect else "",
            last_suspect_failure=defect.message if defect else None,
            due=due,
            broken=broken,
            succeeded={schedule["metadata"]["name"]: _succeeded(schedule, context) for schedule in context.schedules},
            archives=_archives(context),
            archive_trouble=auto_archive.abandon_reason(context.cluster) if context.cluster is not None else "",
            replaced=base_backup.is_missing(context),
            archive_problem=None if base_backup.awaits_first_base(context) else base_backup.archive_problem(context),
            store_problem=store_problem,
            emptying=_unrestored_emptying(context),
            running_name=context.open[0]["metadata"]["name"] if context.open else "",
        )
    )
    return Condition(ConditionType.BACKUP_HEALTHY, status, reason, message)


def _newest_base(context: BackupContext) -> datetime | None:
    """The store keeps its backups when their resources are deleted."""
    bases = (archive_bases.find(context) or {}).get("backups") or ()
    return newest(parse_time(base["finishedAt"]) for base in bases)


def _failure_in_one_store(context: BackupContext) -> BackupRecord | None:
    """Return a failed Backup that no good one has followed in its store. Another store does not make up for it."""
    if len(context.stores) < 2:
        return None

    def store_name(backup: BackupRecord) -> str:
        # A Backup that failed early has no store in its status.
        return str(backup.store or backup.resource["spec"].get("store", context.stores[0].name))

    for store in context.stores:
        backups = [backup for backup in context.own if store_name(backup) == store.name]
        failed = _newest(backups, Phase.FAILED)
        good = _newest(backups, Phase.COMPLETE)
        if failed is not None and (good is None or failed.status["finishedAt"] > good.status["finishedAt"]):
            return failed
    return None


def _archives(context: BackupContext) -> bool | None:
    location = cluster_store_location(context, None)
    if context.has_members:
        return None
    if context.defaults is None or context.is_sqlite or location is None or location.store.local is not None:
        return None
    settings = context.cluster.spec.backup if context.cluster is not None else None
    if settings is not None and settings.wal_archive is not None and settings.wal_archive.enabled is False:
        return None  # the user disabled archiving on purpose
    return context.defaults.wal_archive is not None


def _restoring_conditions(context: BackupContext) -> list[Condition]:
    """Return the Restoring condition while a Restore runs.

    A new cluster accepts connections before its data is loaded, so clients must wait for this condition to disappear.
    """
    if context.restoring is None:
        return []
    name = context.restoring["metadata"]["name"]
    message = f"Restore {name} is restoring this cluster's data: do not use the cluster until it is complete."
    return [Condition(ConditionType.RESTORING, "True", "RestoreInProgress", message)]


def _summary(context: BackupContext, keys: store_keys.Keys) -> dict[str, Any]:
    complete = _newest(context.own, Phase.COMPLETE)
    failed = _newest(context.own, Phase.FAILED)
    status = complete.status if complete else {}
    location = cluster_store_location(context, None)
    success = complete.finished_at if complete else None
    failure = failed.finished_at if failed else None
    facts = objectives.objective_facts(context)
    fields = {
        "lastBackup": complete.name if complete else None,
        "lastBackupName": status.get("backupName"),
        "coveredUntil": rfc3339(facts.covered_until),
        "lastSuccessAt": rfc3339(success),
        "lastFailureAt": rfc3339(failure),
        "nextRun": _next_run(context),
        "schedule": facts.schedule,
        "restoreProvedAt": _last_passed_drill(context),
        "store": (status.get("store") or {}).get("name"),
        "keyId": keys.ids.get(location.store.name) if location is not None else None,
    }
    return without_none(fields)


def _next_run(context: BackupContext) -> str | None:
    active = [schedule for schedule in context.schedules if not schedule["spec"].get("suspend")]
    times = [status_of(schedule).get("nextRun") for schedule in active]
    return None if context.hibernates else min(filter(None, times), default=None)


def _last_passed_drill(context: BackupContext) -> str | None:
    drills = [drill for schedule in context.schedules for drill in status_of(schedule).get("drills") or ()]
    return max((drill["finishedAt"] for drill in drills if drill["result"] == "Passed"), default=None)


def _newest(backups: Iterable[BackupRecord], phase: Phase, *, suspect: bool = False) -> BackupRecord | None:
    """Return the Backup in this phase that finished last.

    Backups that were recreated without their status are ignored, because they do not reflect the health of backups.
    """
    return newest_backup(
        b
        for b in backups
        if b.phase == phase
        and b.finished_at
        and (b.defect is not None) == suspect
        and run_once.detect_recreation(b.resource) is None
    )


def _last_due_times(context: BackupContext) -> tuple[dict[str, datetime | None], dict[str, str]]:
    """Return when each schedule was last due, and why any broken schedule will never run.

    A run counts as due only if its backup should have completed by now.
    """
    due_times: dict[str, datetime | None] = {}
    broken: dict[str, str] = {}
    for schedule in context.schedules:
        spec = schedule["spec"]
        if spec.get("suspend") or context.hibernates:
            continue
        fires, refusal = cron.read(spec["cron"], spec.get("timeZone"), context.now - OVERDUE_AFTER)
        if fires.next is None:
            broken[schedule["metadata"]["name"]] = refusal or "The cron expression never fires: no date matches it."
            continue
        last = fires.last
        since = cron.counts_from(BackupSchedule.model_validate(schedule), context.now)
        due_times[schedule["metadata"]["name"]] = last if last is not None and last > since else None
    return due_times, broken


def _succeeded(schedule: Object, context: BackupContext) -> datetime | None:
    """Return when the schedule's newest good backup finished.

    A manual backup also counts if it used the same method and the same store.
    """
    name = schedule["metadata"]["name"]
    method = schedule["spec"].get("method") or "logical"
    location = cluster_store_location(context, schedule["spec"].get("store"))
    store = location.store.name if location is not None else None
    times = [status_time(schedule, "lastSuccess")]
    for backup in context.records:
        by_hand = not backup.schedule and (backup.method, backup.store) == (method, store)
        if (by_hand or backup.schedule == name) and backup.is_good:
            times.append(backup.finished_at)
    return newest(times)
