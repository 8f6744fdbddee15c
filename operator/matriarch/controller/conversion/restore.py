"""Reconcile a Restore with `target.overrides.replication`, which converts an ordinary cluster's backup.

1. A Restore of its own checks the backup and fills the first member. The restored data is checked for obstacles.
2. The parent's engine connects the members. Writers copy the data as they join.
3. A Job moves the rows to the shards, or compares the writers.
4. The cluster opens to clients.

Each step starts only after the status names it, and can be repeated. `parent.py` is the parent's side.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from matriarch.api.restore import CheckedBackup, Restore
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller import sql
from matriarch.controller.backup import context as backup_context
from matriarch.controller.backup import encryption_key
from matriarch.controller.conversion.parent import CONNECTED, FIRST_MEMBER
from matriarch.controller.env import Env
from matriarch.controller.jobs import run_once
from matriarch.controller.jobs.lifecycle import REFUSALS, clean_up, create_if_absent, read_job
from matriarch.controller.jobs.template import job_template
from matriarch.controller.restore.new_cluster import hold_jobs, new_cluster_manifest
from matriarch.controller.restore.source import source_of, started_as_physical
from matriarch.controller.topology import journal
from matriarch.controller.topology.access import describe_spec, read_members
from matriarch.controller.topology.backups import child_name, part_of
from matriarch.controller.topology.engine_choice import check_conversion_image, requested_engine
from matriarch.controller.topology.restore import concerns_members, record_status
from matriarch.controller.topology.view import read_view
from matriarch.decide.database.libraries import PRELOADED_FOR
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import child_metadata, is_owned_by, status_of
from matriarch.decide.restore.facts import RestoreStep
from matriarch.decide.restore.latest import with_resolved_source
from matriarch.decide.restore.scheduled_jobs import RESTORED_FROM
from matriarch.decide.topology.members import wanted_members
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.decide.waits import WaitState, await_job
from matriarch.jobs.topology_spec import ConvertTask
from matriarch.kube.client import Object
from matriarch.resources import topology
from matriarch.resources.conversion import converted_spec
from matriarch.resources.jobs.comparison_job import comparison_job
from matriarch.resources.jobs.job import SLOW_DEADLINE, job_name
from matriarch.resources.members import CONVERTING, PARENT_LABEL
from matriarch.topology.conversion.obstacles import BLOCKED, read_obstacles
from matriarch.topology.engine import Operation

CONVERTED_BY = "matriarch.dev/converted-by"
"""The annotation with the uid of the Restore that created a parent."""
RESTORE = "restore-first-member"
CONNECT = "join-members"
CONVERT = "convert-data"
OPEN = "admit-clients"
TIME_LIMIT = timedelta(seconds=SLOW_DEADLINE)


@dataclass(frozen=True, slots=True)
class _Conversion:
    found: Object
    restore: Restore
    status: Object  # the next status; the steps change it
    env: Env

    @property
    def namespace(self) -> str:
        return self.restore.metadata.namespace

    @property
    def cluster(self) -> str:
        return self.restore.spec.target.cluster

    @property
    def replication(self) -> Object:
        return dict(self.found["spec"]["target"]["overrides"]["replication"])

    @property
    def first_member(self) -> str:
        return wanted_members(self.replication["mode"], 1)[0]

    @property
    def member_restore(self) -> str:
        return child_name(self.restore.metadata.name, self.first_member)

    @property
    def operation(self) -> Operation:
        return Operation("migrate", f"Restore/{self.restore.metadata.name}")


def is_conversion(restore: Restore) -> bool:
    """With `source.store.parent`, the backup has members already, and `replication` only describes them."""
    overrides = restore.spec.target.overrides
    store = restore.spec.source.store
    return overrides is not None and overrides.replication is not None and not (store and store.parent)


async def reconcile_conversion(resource: Object, restore: Restore, env: Env) -> float | None:
    run = _Conversion(resource, restore, {"step": RESTORE, **status_of(resource)}, env)
    try:
        verdict = run_once.detect_recreation(resource) or await _advance(run)
    except REFUSALS as error:
        message = str(error)[:3500]
        if "targetUid" in run.status and run.status["step"] != OPEN:
            message += f" The source is unchanged. Delete DatabaseCluster {run.cluster}, which gets no clients."
        verdict = Verdict.stalled(getattr(error, "reason", "") or "Refused", message)
        await _cancel_member_restore(run)
    except Unavailable as error:
        verdict = _working(str(error))
    return await record_status(resource, run.status, verdict, env)


def _working(message: str) -> Verdict:
    return Verdict.working("Converting", message[:4000])


async def _advance(run: _Conversion) -> Verdict:
    if run.env.now() - datetime.fromisoformat(run.found["metadata"]["creationTimestamp"]) > TIME_LIMIT:
        raise Refused(f"The conversion did not finish within {TIME_LIMIT.days} days.", reason="DeadlineExceeded")
    parent = await run.env.kube.get("DatabaseCluster", run.namespace, run.cluster)
    if parent is None and "targetUid" not in run.status:
        return await _create_cluster(run)
    if parent is None or parent["metadata"].get("annotations", {}).get(CONVERTED_BY) != run.restore.metadata.uid:
        if run.status.pop("targetUid", None):
            raise Refused(f"DatabaseCluster {run.cluster} was deleted during the Restore.", reason="TargetDeleted")
        raise Refused(f"DatabaseCluster {run.cluster} exists already: name a new cluster.", reason="TargetExists")
    run.status["targetUid"] = parent["metadata"]["uid"]
    steps = {RESTORE: _check_data, CONNECT: _await_members, CONVERT: _run_job, OPEN: _admit_clients}
    return await steps[run.status["step"]](run, parent)


async def _create_cluster(run: _Conversion) -> Verdict:
    """Create the first member's Restore, and the parent once that has checked the backup."""
    env = run.env
    not_ordinary = "Only the backup of an ordinary PostgreSQL cluster can be converted."
    if await env.kube.get("ConfigMap", run.namespace, topology.journal(run.cluster)) is not None:
        message = f"The data of an earlier cluster {run.cluster} is kept: name a new cluster."
        raise Refused(message, reason="TargetExists")
    manifest = _member_restore(run)
    if await concerns_members(Restore.model_validate(manifest), env):
        raise Refused(f"{not_ordinary} Remove overrides.replication.", reason="UnsupportedByMode")
    await create_if_absent(env, manifest)
    child, progress = await _follow_member_restore(run)
    if child.status.step == RestoreStep.CREATE:
        source = await source_of(child, env)
        checked = child.status.checked or CheckedBackup()
        ordinary = new_cluster_manifest(child, source.cluster, checked, physical=bool(started_as_physical(child)))
        if ordinary["spec"].get("engine") == "sqlite":
            raise Refused(f"{not_ordinary} Use `matriarch move` first.", reason="UnsupportedByEngine")
        spec, notes = converted_spec(ordinary["spec"], run.replication)
        await check_conversion_image(spec, source.cluster, env)
        of_member = {key: value for key, value in ordinary["metadata"]["annotations"].items() if key != PRELOADED_FOR}
        annotations = {
            CONVERTED_BY: run.restore.metadata.uid,
            CONVERTING: run.restore.metadata.name,
            FIRST_MEMBER: json.dumps(of_member),
            RESTORED_FROM: of_member[RESTORED_FROM],
        }
        metadata = {"name": run.cluster, "namespace": run.namespace, "annotations": annotations}
        parent = {"kind": "DatabaseCluster", "metadata": metadata, "spec": spec}
        await encryption_key.inherit(env.kube, parent, source.cluster, source.place)
        await create_if_absent(env, hold_jobs(parent, run.restore, is_rebuild=False))
        if notes:
            await env.recorder.record(run.found, "SettingsLeftOut", " ".join(notes), kind="Warning")
    return progress


def _member_restore(run: _Conversion) -> Object:
    spec = run.found["spec"]
    overrides = {key: value for key, value in spec["target"]["overrides"].items() if key != "replication"}
    target = {"cluster": topology.member_cluster(run.cluster, run.first_member), "overrides": overrides}
    return {
        "apiVersion": run.found["apiVersion"],
        "kind": "Restore",
        "metadata": child_metadata(run.found, run.member_restore, {PARENT_LABEL: run.cluster}, controller=False),
        "spec": {**spec, "target": spec["target"] | target},
    }


async def _read_member_restore(run: _Conversion) -> Object | None:
    restore = await run.env.kube.get("Restore", run.namespace, run.member_restore)
    return restore if restore and is_owned_by(restore, run.restore.metadata.uid) else None


async def _follow_member_restore(run: _Conversion) -> tuple[Restore, Verdict]:
    """Return the first member's Restore and its progress. Raises Refused if it has failed."""
    restore = await _read_member_restore(run)
    if restore is None:
        raise Refused(f"Restore {run.member_restore} was deleted, or its name is taken.", reason="MemberFailed")
    part = part_of(restore, run.member_restore)
    status = status_of(restore)
    if part.phase is Phase.FAILED:
        raise Refused(f"Restore {part.name} failed: {part.message}", reason="MemberFailed")
    run.status.update({key: status[key] for key in ("backupName", "progress") if key in status})
    return Restore.model_validate(with_resolved_source(restore)), _working(
        f"Restore {part.name}: {part.message or 'not started yet.'}"
    )


async def _cancel_member_restore(run: _Conversion) -> None:
    restore = await _read_member_restore(run)
    if restore is not None and not backup_context.is_finished(restore):
        await run.env.kube.delete("Restore", run.namespace, run.member_restore, uid=restore["metadata"]["uid"])


async def _check_data(run: _Conversion, parent: Object) -> Verdict:
    child, progress = await _follow_member_restore(run)
    _readiness(parent)
    if child.status.phase != Phase.COMPLETE:
        return progress
    view = await read_view(parent, run.env)
    async with sql.connect(run.env, view.members[run.first_member], view.blueprint.defaults.database) as session:
        obstacles = await read_obstacles(session, describe_spec(view, requested_engine(view)))
    if obstacles:
        summary = f"The data cannot be converted. `matriarch topology plan` lists all obstacles ({len(obstacles)})."
        raise Refused(" ".join([summary, *(obstacle.message for obstacle in obstacles)]), reason=BLOCKED)
    run.status.pop("progress", None)
    run.status["step"] = CONNECT
    return _working("The data is restored, and has no obstacles.")


async def _await_members(run: _Conversion, parent: Object) -> Verdict:
    await _remove_annotation(run, parent, FIRST_MEMBER)
    ready = _readiness(parent)
    if ready.reason != CONNECTED:
        return _working(ready.message)
    run.status["step"] = CONVERT
    return _working("The members are connected.")


async def _run_job(run: _Conversion, parent: Object) -> Verdict:
    env = run.env
    uid = run.restore.metadata.uid
    if not await journal.acquire(env, run.namespace, run.cluster, run.operation):
        return _working(f"Waiting for another operation of DatabaseCluster {run.cluster}.")
    name = run.status["job"] = job_name(run.cluster, "convert", uid, 1)
    job = await read_job(env, run.namespace, name, uid, env.now())
    awaited = await_job(job.job, job.result, "conversion", env.now(), start_within=None)
    await clean_up(env, job)
    if awaited.state is WaitState.FAILED:
        raise Refused(awaited.message, reason=awaited.reason)
    if awaited.state is WaitState.SUCCEEDED:
        run.status["step"] = OPEN
    elif awaited.state is WaitState.ABSENT:
        task = ConvertTask(topology=(await read_members(parent, env)).topology)
        context = await backup_context.gather(run.namespace, run.cluster, env)
        template = job_template(env, context, None, task, name=name, owner=run.found)
        await create_if_absent(env, comparison_job(replace(template, account=None, deadline=SLOW_DEADLINE)))
    work = "moves the rows to the shards" if run.replication["mode"] == "sharded" else "compares the writers"
    return _working(awaited.message or f"Job {name} {work}. Its log names each table.")


async def _admit_clients(run: _Conversion, parent: Object) -> Verdict:
    await _remove_annotation(run, parent, CONVERTING)
    await journal.release(run.env, run.namespace, run.cluster, run.operation)
    ready = _readiness(parent)
    if ready.readiness is not Readiness.READY:
        return _working(f"The data is converted. Waiting for DatabaseCluster {run.cluster}: {ready.reason}.")
    elapsed = run.env.now() - datetime.fromisoformat(run.found["metadata"]["creationTimestamp"])
    run.status["rtoSeconds"] = round(elapsed.total_seconds())
    return Verdict.ready("Complete", f"DatabaseCluster {run.cluster} is converted and ready. Back it up.")


async def _remove_annotation(run: _Conversion, parent: Object, key: str) -> None:
    if key in parent["metadata"]["annotations"]:
        change = {"metadata": {"annotations": {key: None}}}
        await run.env.kube.patch("DatabaseCluster", run.namespace, run.cluster, change)
        run.env.enqueue("DatabaseCluster", run.namespace, run.cluster)


def _readiness(parent: Object) -> Verdict:
    """Return the parent's Ready condition. Raises Refused if the parent is stalled."""
    conditions = {condition["type"]: condition for condition in parent.get("status", {}).get("conditions", ())}
    ready = conditions.get("Ready", {"status": "False", "reason": "Creating", "message": "It is being created."})
    message = f"DatabaseCluster {parent['metadata']['name']}: {ready['message']}"
    if conditions.get("Stalled", {}).get("status") == "True":
        raise Refused(message, reason=ready["reason"])
    return Verdict(Readiness.READY if ready["status"] == "True" else Readiness.WORKING, ready["reason"], message)
