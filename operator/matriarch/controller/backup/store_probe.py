"""Read and run the Job that tries a store for a Migration or a Restore. See `decide/backup/store_probe.py`."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.controller.backup import store
from matriarch.controller.backup.context import BackupContext, cluster_store_location, gather
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import clean_up, create_job, read_job
from matriarch.controller.jobs.status import JobStatus
from matriarch.controller.jobs.template import job_template
from matriarch.decide.backup.store_probe import ProbeFacts, ProbePlan
from matriarch.decide.objects import condition_of, parse_time
from matriarch.decide.operations.states import OperationState
from matriarch.jobs.spec import ProbeTask
from matriarch.kube.client import Object
from matriarch.resources.members import members


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreProbe:
    name: str
    owner: Object
    context: BackupContext
    location: StoreLocation
    job: JobStatus
    facts: ProbeFacts


async def read_probe(
    env: Env, context: BackupContext, store_name: str | None, owner: Object, job_name: str
) -> StoreProbe | None:
    """Return the probe of this store, or None if it gets none."""
    if ready := [member for member in members(context.cluster_object or {}) if member["ready"]]:
        context = await gather(context.namespace, ready[0]["cluster"], env)  # A parent has no folder or account.
    location = cluster_store_location(context, store_name)
    # A Job could bind the volume of a local store to a node on which the backup cannot run.
    if location is None or not location.folder or location.store.local is not None:
        return None

    job = await read_job(env, context.namespace, job_name, owner["metadata"]["uid"], context.now)
    state = condition_of(owner, "Ready")
    facts = ProbeFacts(
        now=context.now,
        missing=await store.missing_prerequisite(env.kube, context.namespace, location, deleting=False),
        job=job.job,
        result=job.result,
        ended_for=_time_since_end(job, context.now),
        earlier_problem=state["message"] if state.get("reason") == OperationState.WAITING_FOR_STORE else "",
    )
    return StoreProbe(name=job_name, owner=owner, context=context, location=location, job=job, facts=facts)


def _time_since_end(job: JobStatus, now: datetime) -> timedelta:
    ending = condition_of(job.manifest, "Complete") or condition_of(job.manifest, "Failed")
    return now - (parse_time(ending.get("lastTransitionTime")) or now)


async def run_probe(env: Env, probe: StoreProbe, plan: ProbePlan) -> None:
    """Create or delete the Job. Raises one of REFUSALS."""
    await clean_up(env, probe.job, delete=plan.delete_job)
    if plan.create_job:
        task = ProbeTask(sqlite=probe.context.is_sqlite)
        template = job_template(env, probe.context, probe.location, task, name=probe.name, owner=probe.owner)
        await create_job(env, template)
