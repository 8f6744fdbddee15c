"""Run the predecessor Job in each of a cluster's stores, and collect the results."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Literal

from matriarch.api.cluster.bootstrap import BootstrapStatus
from matriarch.controller.backup import store
from matriarch.controller.backup.context import BackupContext, cluster_store_location
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.bootstrap.state import BootstrapPhase
from matriarch.controller.bootstrap.status import write_status
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, create_job, read_job
from matriarch.controller.jobs.status import JobStatus
from matriarch.controller.jobs.template import image, job_template
from matriarch.decide.backup.encryption import default_secret_name
from matriarch.decide.jobs import check_dependencies
from matriarch.decide.objects import parse_time, status_of
from matriarch.decide.restore.predecessor import SearchResult
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.decide.waits import WaitState
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.jobs.job import job_name

Action = Literal["list", "search", "record"]
REPEAT_AFTER = timedelta(minutes=1)
"""How long a result that stops the cluster is kept before the store is searched again."""
STALLED_POLL = 10.0
PREPARING = Verdict.working("SearchingStore", "Preparing to search the stores for earlier backups.")
_TO_START_EMPTY = "To start with an empty database instead, set spec.bootstrap.fromStore to Never until it runs."
_PURPOSES = {"list": "survey", "search": "locate", "record": "record"}


@dataclass(frozen=True, slots=True)
class Search:
    results: dict[str, SearchResult]
    """By store name. They are complete only if there is no obstacle."""
    obstacle: Verdict | None
    running: bool


async def run_jobs(env: Env, context: BackupContext, action: Action) -> Search:
    """Create the Jobs that do not exist yet, and read the others."""
    results = {}
    obstacles = []
    current = set()
    running = False
    for place in await _locations(env, context, action):
        name = await _job_name(env, context, place, action)
        current.add(name)
        outcome, active = await _run_job(env, context, place, action, name)
        running |= active
        if isinstance(outcome, Verdict):
            obstacles.append(replace(outcome, message=f"Store {place.store.name}: {outcome.message}"))
        else:
            results[place.store.name] = outcome
    for job in await _jobs(env, context, action):
        if job["metadata"]["name"] not in current:
            await _delete(env, job)
    obstacle = min(obstacles, key=lambda verdict: verdict.readiness is not Readiness.STALLED, default=None)
    return Search(results, obstacle, running)


async def delete_jobs(env: Env, context: BackupContext, action: Action) -> None:
    for job in await _jobs(env, context, action):
        await _delete(env, job)


async def start_empty(env: Env, context: BackupContext, action: Action) -> Verdict:
    """End a search that found no predecessor."""
    assert context.cluster_object is not None
    message = "No store has an earlier cluster of this name, so this one starts empty."
    await write_status(env, context.cluster_object, BootstrapStatus(phase=BootstrapPhase.EMPTY, message=message))
    await env.recorder.record(context.cluster_object, "NoPredecessor", message, kind="Normal")
    await delete_jobs(env, context, action)
    return Verdict.working("Creating", message)


async def report_obstacle(
    env: Env, context: BackupContext, action: Action, search: Search, obstacle: Verdict
) -> Verdict:
    """Return the cluster's verdict while it cannot start. A search that stalled it is repeated."""
    cluster = context.cluster
    assert cluster is not None
    assert context.cluster_object is not None
    # A cluster may also have stalled before its search, as for a missing key.
    by_search = (c for c in cluster.status.conditions if c.type == "Stalled" and _TO_START_EMPTY in (c.message or ""))
    stalled = next(by_search, None)
    if obstacle.readiness is not Readiness.STALLED:
        if search.running and stalled is not None and stalled.observed_generation == cluster.metadata.generation:
            return Verdict.stalled(stalled.reason, stalled.message or "")  # until the new search has ended
        return obstacle
    obstacle = replace(obstacle, message=f"{obstacle.message} {_TO_START_EMPTY}")
    await _repeat_old_searches(env, context, action)
    if stalled is None or stalled.reason != obstacle.reason:
        await env.recorder.record(context.cluster_object, obstacle.reason, obstacle.message, kind="Warning")
    return obstacle


async def _repeat_old_searches(env: Env, context: BackupContext, action: Action) -> None:
    """Delete the search Jobs that ended a while ago, so that a repaired store is noticed."""
    for job in await _jobs(env, context, action):
        for condition in status_of(job).get("conditions") or ():
            ended = parse_time(condition.get("lastTransitionTime"))
            if condition["type"] in ("Complete", "Failed") and ended and context.now - ended > REPEAT_AFTER:
                await _delete(env, job)


async def _locations(env: Env, context: BackupContext, action: Action) -> list[StoreLocation]:
    """Return the root of each store that may hold earlier backups."""
    locations = []
    for backup_store in context.stores:
        location = cluster_store_location(context, backup_store.name)
        assert location is not None
        if backup_store.local is not None and backup_store.local.claim_name is None:
            # A volume that is not provisioned yet is empty, and a Job would bind it to an arbitrary node.
            claim = await env.kube.get("PersistentVolumeClaim", context.namespace, store.claim_name(location))
            if claim is None or not claim["spec"].keys() & {"volumeName", "dataSource", "dataSourceRef"}:
                continue
        locations.append(replace(location, folder="", key=location.key if action == "search" else None))
    return locations


async def _job_name(env: Env, context: BackupContext, location: StoreLocation, action: Action) -> str:
    """Return a name that changes with the spec and the Secrets, so that a correction starts a new Job at once."""
    assert context.cluster is not None
    inputs = [context.cluster.metadata.uid, context.cluster.metadata.generation, location.store.name]
    for name in [
        *(files.secret for files in store.store_files(location)),
        *([location.key.name] if location.key else []),
    ]:
        secret = await env.kube.get("Secret", context.namespace, name)
        inputs.append(secret["metadata"]["resourceVersion"] if secret else "")
    return job_name(context.name, _PURPOSES[action], hashlib.sha256(repr(inputs).encode()).hexdigest(), 1)


async def _run_job(
    env: Env, context: BackupContext, location: StoreLocation, action: Action, name: str
) -> tuple[SearchResult | Verdict, bool]:
    """Return the outcome so far, and whether the Job is still running."""
    cluster = context.cluster
    owner = context.cluster_object
    defaults = context.defaults
    assert cluster is not None
    assert owner is not None
    assert defaults is not None
    status = await read_job(env, context.namespace, name, cluster.metadata.uid, context.now)
    if status.job is not None:
        await clean_up(env, status)
        return _outcome(name, status, context.now), status.active
    key = location.key.name if location.key else None
    if key == default_secret_name(context.name) and await env.kube.get("Secret", context.namespace, key) is None:
        location = replace(location, key=None)  # it is generated only once the store has proved to be empty
    if missing := check_dependencies(await store.needs(env.kube, context.namespace, location)):
        return missing, False
    requested = cluster.spec.bootstrap.from_folder if cluster.spec.bootstrap and action != "list" else None
    task = PredecessorTask(action=action, requested=requested, database=defaults.database, key_secret=key)
    try:
        template = job_template(env, context, location, task, name=name, owner=owner)
        # `spec.image` may be older than this kind of Job, which needs nothing from it.
        await create_job(env, replace(template, image=image(env, None)))
    except REFUSALS as error:
        return Verdict.stalled("JobRefused", f"Job {name} was refused: {error}"), False
    return _outcome(name, status, context.now), True


def _outcome(name: str, status: JobStatus, now: datetime) -> SearchResult | Verdict:
    report = status.report
    job = status.outcome("search", now)
    if report is not None:  # a failed attempt is shown at once, although Kubernetes may retry it
        return report.predecessor or Verdict.stalled(report.reason, report.message)
    if job.state is WaitState.FAILED:
        return Verdict.stalled(job.reason, job.message)
    return Verdict.working("SearchingStore", job.message or f"Job {name} is searching for earlier backups.")


async def _jobs(env: Env, context: BackupContext, action: Action) -> list[Object]:
    labels = {names.BACKUP_OF_LABEL: context.name, "matriarch.dev/job": "predecessor"}
    jobs = await env.kube.list("Job", context.namespace, labels)
    return [job for job in jobs if job["metadata"]["name"].startswith(f"{context.name}-{_PURPOSES[action]}-")]


async def _delete(env: Env, job: Object) -> None:
    metadata = job["metadata"]
    await env.kube.delete("Job", metadata["namespace"], metadata["name"], uid=metadata["uid"])
