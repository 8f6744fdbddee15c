"""Reconcile the Backups of a cluster, one at a time in order of creation.

All unfinished Backups of a cluster are handled in one reconcile, under one queue key. Two of them can therefore never
both conclude that they are next.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from matriarch.api.backup.spec import Backup
from matriarch.controller.backup import base_backup, encryption_key, health, source_members
from matriarch.controller.backup import store as backup_store
from matriarch.controller.backup.context import (
    OF_CLUSTER,
    BackupContext,
    cluster_store_location,
    creation_time,
    gather,
    is_pages_location,
    prepare,
)
from matriarch.controller.backup.job import backup_job
from matriarch.controller.backup.queue import holder_of
from matriarch.controller.backup.status import backup_status
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.controller.jobs import run_once
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, create_job, read_job
from matriarch.controller.jobs.status import ABSENT, JobStatus
from matriarch.controller.operations import admission
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.topology import backups as topology_backups
from matriarch.controller.writes import apply_status, record_backup_start
from matriarch.decide.backup.backup_source import BackupSource
from matriarch.decide.backup.plan import BackupFacts, BackupPlan, ClusterFacts, plan_backup, refused
from matriarch.decide.backup.record import SCHEDULE_LABEL
from matriarch.decide.backup.schedule import FIRST_BACKUP_POLL
from matriarch.decide.jobs import JobDependency, Phase
from matriarch.decide.objects import annotations_of, labels_of, parse_time, rfc3339, status_of
from matriarch.decide.operations.states import OperationState
from matriarch.decide.sqlite.backup import unsupported_option
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import ApiError, WebhookUnavailable
from matriarch.repository.names import BackupName, new_id
from matriarch.resources.backup import MIGRATION, RESTORE
from matriarch.resources.jobs.job import job_name


@reconciles("Backup")
async def reconcile_backup(key: Key, env: Env) -> float | None:
    """Queue the reconcile that handles this Backup together with the other Backups of its cluster."""
    backup = await env.kube.get("Backup", key.namespace, key.name)
    if backup is not None:
        await run_once.mark_started(env, backup)  # also marks Backups that an earlier operator version finished
        env.enqueue(OF_CLUSTER, key.namespace, backup["spec"]["cluster"])
    return None


@reconciles(OF_CLUSTER)
async def reconcile_cluster_backups(key: Key, env: Env) -> float | None:
    """Reconcile all Backups of the cluster `key.name`, and report their overall health."""
    context = await gather(key.namespace, key.name, env)
    if await base_backup.ensure(env, context):
        context = await gather(key.namespace, key.name, env)
    if context.cluster is not None and context.cluster.is_replica and not context.own:
        # A schedule that has served a replaced cluster would otherwise sleep until its next run.
        for schedule in context.schedules:
            name = schedule["metadata"]["name"]
            env.queue.add_after(Key("BackupSchedule", key.namespace, name), FIRST_BACKUP_POLL.total_seconds())
    if context.has_members:
        wait = await topology_backups.reconcile_backups(context, env)
        await health.report(env, context)
        return wait
    requeues: list[float | None] = []
    failed: ApiError | None = None
    for uid in [backup["metadata"]["uid"] for backup in context.open]:
        backup = next((b for b in context.open if b["metadata"]["uid"] == uid), None)
        if backup is not None:
            try:
                requeues.append(await _reconcile_one(backup, context, env))
            except ApiError as e:  # one failing Backup must not block the others; it is retried later
                failed = failed or e
            context = await gather(key.namespace, key.name, env)  # the next Backup must see this one's new status
    await health.report(env, context)
    if failed is not None:
        raise failed
    return min((seconds for seconds in requeues if seconds is not None), default=None)


async def _reconcile_one(backup: Object, context: BackupContext, env: Env) -> float | None:
    """Reconcile one Backup, and return the seconds until it needs another reconcile."""
    backup = await run_once.mark_started(env, backup)
    metadata = backup["metadata"]
    status = status_of(backup)
    location = await _store_location(backup, context, env)
    begun_already = bool(status.get("backupName"))
    needs: tuple[JobDependency, ...] = ()
    if location is not None and not begun_already:
        needs = await backup_store.needs(env.kube, context.namespace, location)
        needs = encryption_key.explain_missing_key(needs, location, context.namespace, context.backups)
    jobs_created = int(status.get("attempt") or 0)
    name = job_name(context.name, "backup", metadata["uid"], jobs_created)
    job_status = ABSENT
    if jobs_created:
        job_status = await read_job(env, context.namespace, name, metadata["uid"], context.now)
    member: BackupSource | Verdict | None = None
    if backup["spec"].get("method") == "physical" and job_status.job is None and not context.is_sqlite:
        member = await source_members.choose_for(backup, context, env)
    explained_status = await _with_wait_reason(job_status, backup, env, context.namespace)
    facts = _facts(backup, context, location, needs, explained_status, member)

    async with admission(env, context.namespace, context.name, needed=not begun_already) as operations:
        plan = plan_backup(replace(facts, holder=holder_of(backup, context, operations)))
        if plan.make_job and location is not None:  # an earlier reconcile has recorded the backup's name and store
            source_member = member if isinstance(member, BackupSource) else None
            plan = await _start_job(env, backup, context, location, plan, facts, source_member)
        await clean_up(env, job_status, delete=plan.drop_job)
        begun = _begin(backup, context, location) if plan.begin and location is not None else {}
        written = backup_status(backup, plan, now=context.now, job=name, begun=begun, report=job_status.report)
        if plan.make_job and location is not None:  # the store may have moved since the backup began
            written["store"] = _recorded_store(location)
        if plan.make_job and isinstance(member, BackupSource):
            written["readFrom"] = member.read_from
        await _write(env, backup, written, exclusive=plan.begin)
    await _record_events(env, backup, plan)
    if plan.finished:
        _wake(env, backup)
    return plan.requeue.total_seconds() if plan.requeue is not None else None


async def _start_job(
    env: Env,
    backup: Object,
    context: BackupContext,
    location: StoreLocation,
    plan: BackupPlan,
    facts: BackupFacts,
    member: BackupSource | None,
) -> BackupPlan:
    """Create the Job and return the plan, or a revised plan if the Job is rejected."""
    name = job_name(context.name, "backup", backup["metadata"]["uid"], plan.jobs_created)
    try:
        await create_job(env, backup_job(env, backup, context, location, name, member))
    except (*REFUSALS, WebhookUnavailable) as e:  # reported, and retried for a while
        plan = refused(facts, str(e))
        await env.recorder.record(backup, plan.verdict.reason, plan.verdict.message, kind="Warning")
    return plan


async def _with_wait_reason(job_status: JobStatus, backup: Object, env: Env, namespace: str) -> JobStatus:
    """Report a missing prerequisite as the reason why the Job waits.

    The Pod's status does not name a Secret that was deleted after the backup began.
    """
    location = backup_store.location_of(Backup.model_validate(backup))
    if job_status.job is None or not job_status.job.waiting or location is None:
        return job_status
    lacks = await backup_store.missing_prerequisite(env.kube, namespace, location, deleting=False)
    return replace(job_status, job=replace(job_status.job, waiting=lacks or job_status.job.waiting))


def _facts(
    backup: Object,
    context: BackupContext,
    location: StoreLocation | None,
    needs: tuple[JobDependency, ...],
    job_status: JobStatus,
    member: BackupSource | Verdict | None,
) -> BackupFacts:
    metadata = backup["metadata"]
    status = status_of(backup)
    physical = backup["spec"].get("method") == "physical"
    return BackupFacts(
        name=metadata["name"],
        cluster_name=context.name,
        created=creation_time(backup),
        now=context.now,
        lacks_since=parse_time(status.get("lacksSince")),
        phase=Phase(status["phase"]) if status.get("phase") else None,
        backup_id=status.get("backupName"),
        heard=parse_time((status.get("progress") or {}).get("updatedAt")),
        jobs_created=int(status.get("attempt") or 0),
        job_seen=bool(status.get("job")),
        cluster=_cluster_facts(backup, context, location, member),
        needs=needs,
        holder=None,
        job=job_status.job,
        result=job_status.result,
        physical=physical,
        reads_volume=physical and status.get("readFrom") != "connection",
        again=run_once.detect_recreation(backup),
    )


def _cluster_facts(
    backup: Object, context: BackupContext, location: StoreLocation | None, member: BackupSource | Verdict | None
) -> ClusterFacts | None:
    if context.cluster is None:
        return None
    status = context.cluster.status
    spec = backup["spec"]
    unsupported = unsupported_option(spec.get("method"), spec.get("format")) if context.is_sqlite else None
    return ClusterFacts(
        uid=context.cluster.metadata.uid,
        deleting=context.cluster.metadata.deletion_timestamp is not None,
        # The backup's folder is named after the system identifier, so a backup cannot start without one.
        ready_instances=(status.ready_instances or 0) if status.system_identifier else 0,
        refusal=unsupported if location is not None else _missing_store(backup, context),
        no_member=member if isinstance(member, Verdict) else None,
    )


def _missing_store(backup: Object, context: BackupContext) -> Verdict:
    desired = backup["spec"].get("store")
    if not context.stores:
        message = (
            f"DatabaseCluster {context.name} has no backup store: set its spec.backup.stores, then create a new Backup."
        )
        return Verdict.stalled("NoStore", message)
    known = ", ".join(store.name for store in context.stores)
    message = (
        f"DatabaseCluster {context.name} has no store {desired!r}, only {known}. Create a new Backup with one of them."
    )
    return Verdict.stalled("UnknownStore", message)


async def _store_location(backup: Object, context: BackupContext, env: Env) -> StoreLocation | None:
    """Return the Backup's location for its next Job. Once it has begun, its bucket, folder and key are fixed."""
    parsed = Backup.model_validate(backup)
    if parsed.status.backup_name and parsed.status.store is not None:
        return await backup_store.locate(env.kube, parsed, context.cluster)
    location = cluster_store_location(context, parsed.spec.store)
    if location is not None:
        await prepare(env, context, location)
    return location


def _begin(backup: Object, context: BackupContext, location: StoreLocation) -> Mapping[str, Any]:
    """Return the status fields that are chosen once, when the backup begins.

    They are written with a resourceVersion precondition, before any Job exists.
    """
    name = BackupName(context.now, new_id())
    physical = backup["spec"].get("method") == "physical"
    folder = physical or backup["spec"].get("format") == "directory"
    compressed = context.defaults is None or context.defaults.compression == "gzip"
    file = name.file(compressed=compressed, encrypted=location.key is not None, sqlite=context.is_sqlite)
    dump_compression = "gzip" if compressed else "none"
    chosen: dict[str, Any] = {
        "id": name.id,
        "backupName": str(name) if folder else file,
        "startedAt": rfc3339(context.now),
        "store": _recorded_store(location),
        "folder": location.folder,
        "encrypted": location.key is not None,
        "compression": "zstd" if physical else dump_compression,
    }
    if location.key is not None:
        chosen["keySecret"] = location.key.model_dump(by_alias=True, exclude_none=True)
    if is_pages_location(context, location):
        chosen["startsChain"] = True
    return chosen


def _recorded_store(location: StoreLocation) -> Object:
    # The key is recorded as `keySecret`, whether it is the store's own or the cluster's.
    return location.store.model_dump(by_alias=True, exclude_none=True, exclude={"encryption"})


async def _write(env: Env, backup: Object, status: Object, *, exclusive: bool) -> None:
    if status == {k: v for k, v in status_of(backup).items() if k in status} and not exclusive:
        return
    # The precondition keeps this status off a Backup that was deleted and recreated meanwhile.
    is_guarded = exclusive or status.get("phase") != status_of(backup).get("phase")
    await apply_status(env, backup, status, if_same="resourceVersion" if is_guarded else None)


async def _record_events(env: Env, backup: Object, plan: BackupPlan) -> None:
    """Record an Event when the backup starts, completes, fails or is blocked."""
    if plan.begin:
        await record_backup_start(env, backup)
    elif plan.phase is Phase.COMPLETE:
        await env.recorder.record(backup, "BackupComplete", plan.verdict.message, kind="Normal")
    elif plan.phase is Phase.FAILED or (
        plan.phase is Phase.PENDING
        and plan.verdict.reason not in ("Queued", "ClusterNotReady", OperationState.ARCHIVE_BEGINS)
    ):
        await env.recorder.record(backup, plan.verdict.reason, plan.verdict.message, kind="Warning")


def _wake(env: Env, backup: Object) -> None:
    """Queue the schedule, Restore or Migration that created this finished Backup, and the Backups that wait for it."""
    namespace = backup["metadata"]["namespace"]
    labels = labels_of(backup)
    if labels.get(SCHEDULE_LABEL):
        env.enqueue("BackupSchedule", namespace, labels[SCHEDULE_LABEL])
    if restore := annotations_of(backup).get(RESTORE):
        env.enqueue("Restore", namespace, restore)
    if migration := annotations_of(backup).get(MIGRATION):
        env.enqueue("Migration", namespace, migration)
    env.enqueue(OF_CLUSTER, namespace, backup["spec"]["cluster"])
