"""Decide what a Restore reads if it names neither a backup nor a target, and record that before its first step.

For a schedule, the cluster's Backups and status decide, as they do for the command. For a store, a Job does.
"""

from __future__ import annotations

from dataclasses import replace

from matriarch.api.restore import ResolvedSource, Restore
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.controller.backup import store
from matriarch.controller.backup.context import gather
from matriarch.controller.backup.status import JOBS_OWN
from matriarch.controller.env import Env
from matriarch.controller.jobs import run_once
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, create_job, read_job
from matriarch.controller.restore.jobs import RestoreJobs
from matriarch.controller.restore.source import cluster_of_schedule, source_of, taken_before
from matriarch.controller.writes import apply_status
from matriarch.decide.backup.choice import SourceCluster, choose_latest
from matriarch.decide.backup.record import parse_backups
from matriarch.decide.jobs import check_dependencies
from matriarch.decide.objects import status_of
from matriarch.decide.restore.latest import is_unresolved, with_resolved_source
from matriarch.decide.verdict import Verdict
from matriarch.decide.waits import WaitState
from matriarch.kube.client import Object
from matriarch.kube.listing import backups_of
from matriarch.resources.jobs.job import job_name


async def resolve_latest(env: Env, resource: Object) -> tuple[Object, Verdict | None]:
    """Return the Restore as its steps must see it, and a verdict for its check while the source is undecided."""
    if is_unresolved(resource) and run_once.detect_recreation(resource) is None:
        resolved = await _resolve(env, resource)
        if isinstance(resolved, Verdict):
            return resource, resolved
        status = {field: value for field, value in status_of(resource).items() if field not in JOBS_OWN}
        status["resolved"] = resolved.model_dump(by_alias=True, exclude_none=True)
        resource = await apply_status(env, resource, status, if_same="resourceVersion")
    return with_resolved_source(resource), None


async def _resolve(env: Env, resource: Object) -> ResolvedSource | Verdict:
    restore = Restore.model_validate(resource)
    source = restore.spec.source
    if source.schedule is not None:
        return await _from_backups(env, restore, source.schedule.name)
    if source.store is not None and source.store.method == "physical":
        return ResolvedSource(method="physical", replays=True)
    return await _from_store(env, resource, restore)


async def _from_backups(env: Env, restore: Restore, schedule: str) -> ResolvedSource | Verdict:
    """All Backups of the schedule's cluster count, as they do for its recovery point."""
    namespace = restore.metadata.namespace
    cluster = await cluster_of_schedule(env, namespace, schedule)
    if isinstance(cluster, Verdict):
        return cluster
    backups = parse_backups(await backups_of(env.kube, namespace, cluster))
    present = replace(SourceCluster.parse(await env.kube.get("DatabaseCluster", namespace, cluster)), schedule=schedule)
    try:
        choice = choose_latest(taken_before(restore, backups), present, history=backups)
    except Refused as refusal:
        message = f"{refusal} Use source.backup in a new Restore."
        if refusal.reason == Reason.BACKUP_NOT_FOUND:  # one may be running
            return Verdict.working("MissingBackup", message)
        return Verdict.stalled(refusal.reason, message)
    return ResolvedSource(backup=choice.backup.name if choice.backup else None, replays=choice.target is not None)


async def _from_store(env: Env, resource: Object, restore: Restore) -> ResolvedSource | Verdict:
    namespace = restore.metadata.namespace
    name = job_name(restore.spec.target.cluster, "latest", restore.metadata.uid, 1)
    status = await read_job(env, namespace, name, restore.metadata.uid, env.now())
    await clean_up(env, status)
    if status.report is not None and (method := status.report.latest_method):
        return ResolvedSource(method=method, replays=method != "logical")

    job = status.outcome("search", env.now())
    if job.state in (WaitState.FAILED, WaitState.SUCCEEDED):
        # An image of the previous release does not know this search.
        advice = " Set source.store.method in a new Restore." if job.reason == Reason.BAD_SPEC else ""
        return Verdict.stalled(job.reason, f"{job.message}{advice} Nothing was changed.")
    if job.state is WaitState.ABSENT and (obstacle := await _start_search(env, resource, restore, name)):
        return obstacle
    return Verdict.working("SearchingStore", job.message or f"Job {name} is searching the store for the latest data.")


async def _start_search(env: Env, resource: Object, restore: Restore, name: str) -> Verdict | None:
    namespace = restore.metadata.namespace
    source = await source_of(restore, env)
    assert source.place is not None  # it is the spec's store
    if missing := check_dependencies(await store.needs(env.kube, namespace, source.place)):
        return missing
    context = await gather(namespace, restore.spec.target.cluster, env)
    try:
        await create_job(env, RestoreJobs(env, resource, restore, context, source, name).search())
    except REFUSALS as error:
        return Verdict.stalled("Refused", f"Job {name} was refused: {error}")
    return None
