"""The actions of a Restore's steps. Each does what the plan asks for, if anything, and is safe to repeat."""

from __future__ import annotations

from matriarch.api.restore import CheckedBackup
from matriarch.controller.backup import encryption_key
from matriarch.controller.backup.store_probe import run_probe
from matriarch.controller.bootstrap.initial_restore import create_or_adopt
from matriarch.controller.bootstrap.state import BOOTSTRAP_OF
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import create_if_absent, create_job
from matriarch.controller.restore import application, credentials, live_jobs, physical
from matriarch.controller.restore.cache import empty_cache
from matriarch.controller.restore.deleted_roles import with_deleted_roles
from matriarch.controller.restore.jobs import RestoreJobs
from matriarch.controller.restore.new_cluster import hold_jobs, new_cluster_manifest
from matriarch.controller.restore.rebuild import is_rebuild
from matriarch.controller.restore.view import RestoreView
from matriarch.decide.backup.chain import MAX_CHAIN_LENGTH, NEW_CHAIN_AFTER
from matriarch.decide.restore.facts import RestorePlan
from matriarch.decide.restore.safety_backups import safety_backups
from matriarch.kube.client import Object
from matriarch.resources.backup import RESTORE, backup_resource
from matriarch.resources.members import PARENT_LABEL


async def verify_backup(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if plan.make_job:
        await create_job(env, _jobs(env, view).check(physical=view.is_physical))


async def create_cluster(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    restore = view.restore
    # A parent creates its members itself, and a cluster with `bootstrap.fromStore` exists already.
    if not plan.create_cluster or restore.metadata.labels.keys() & {PARENT_LABEL, BOOTSTRAP_OF}:
        return
    checked = restore.status.checked or CheckedBackup()
    manifest = new_cluster_manifest(restore, view.source.cluster, checked, physical=view.is_physical)
    await encryption_key.inherit(env.kube, manifest, view.source.cluster, view.source.place)
    await create_or_adopt(env, hold_jobs(manifest, restore, is_rebuild=await _is_rebuild(env, view)))


async def _is_rebuild(env: Env, view: RestoreView) -> bool:
    source = view.source.identity
    if source is None or (view.restore.spec.source.store is not None and source.system_identifier is None):
        return False  # The folder is not a cluster's, so its server may still run.
    return await is_rebuild(env, view.restore, source.namespace, source.name)


async def stop_application(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if plan.probe is not None and view.probe is not None:
        await run_probe(env, view.probe, plan.probe)
    for workload in plan.scale:
        await application.stop(env, view.context.namespace, workload, view.restore.metadata.uid)


async def start_application(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    await empty_cache(env, view, plan)  # in case the controller exited at the end of the previous step
    if plan.start:
        await application.restart_workloads(env, view.context.namespace, done=view.restore.metadata.uid)


async def take_logical_safety_backup(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if plan.create_safety:
        await _create_backup(env, view, view.facts.safety_name, {})


async def take_base_backup(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if plan.create_safety:
        await _create_backup(env, view, safety_backups(view.resource).base, _incremental(NEW_CHAIN_AFTER))


async def take_incremental_safety_backup(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if plan.create_safety:
        await _create_backup(env, view, view.facts.safety_name, _incremental(MAX_CHAIN_LENGTH))


async def stop_instances(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if plan.suspend:
        await physical.suspend(env, view.context, view.restore, plan.suspend)


async def start_instances(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if plan.lift:
        await physical.lift_hold(env, view.context, view.restore)


async def load_backup(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if not plan.make_job:
        return
    if not view.context.is_sqlite:
        await credentials.grant(env, view.resource, view.context.name, view.context.now)
    await create_job(env, await with_deleted_roles(env, view, _jobs(env, view).load()))


async def fill_volume(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if plan.make_job:
        await create_job(env, await with_deleted_roles(env, view, await _jobs(env, view).recover()))


async def run_live_job(env: Env, view: RestoreView, plan: RestorePlan) -> None:
    if plan.make_job:
        await live_jobs.create(_jobs(env, view))


def _jobs(env: Env, view: RestoreView) -> RestoreJobs:
    return RestoreJobs(env, view.resource, view.restore, view.context, view.source, view.job_name)


def _incremental(max_increments: int) -> Object:
    return {"method": "physical", "incremental": {"maxIncrements": max_increments}}


async def _create_backup(env: Env, view: RestoreView, name: str, method_fields: Object) -> None:
    # A replica may not have replayed every acknowledged commit.
    spec = {"cluster": view.context.name, "target": "primary", **method_fields}
    backup = backup_resource(view.context.namespace, name, spec, {RESTORE: view.restore.metadata.name})
    await create_if_absent(env, backup)
