"""Reconcile an Import: run its worker, give the poolers their routes, and clean up when it is deleted.

The controller never connects to a source. The state of the import is in the databases, and only the worker changes it.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

from matriarch.api.model import refusals
from matriarch.api.online_import import Import
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.text_limits import MAX_SHORT_TEXT
from matriarch.controller.env import Env
from matriarch.controller.metrics.registry import METRICS, forget
from matriarch.controller.online_import import clusters
from matriarch.controller.online_import.credentials import ImportCredentials
from matriarch.controller.online_import.objects import ImportObjects
from matriarch.controller.online_import.status import notify_clusters, worker_verdict, write_status
from matriarch.controller.operations import admission
from matriarch.controller.queue import Key
from matriarch.controller.reconcile import reconciles
from matriarch.controller.writes import set_finalizer
from matriarch.decide.objects import has_finalizer, status_of
from matriarch.decide.online_import.stages import DELETED, RETRY, VERIFY
from matriarch.decide.operations.holder import CUTOVER, IMPORT, Operation, find_holder, waiting_for
from matriarch.decide.verdict import Verdict
from matriarch.jobs.import_spec import Report, Request
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, Invalid

FINALIZER = "matriarch.dev/end-import"
POLL = 6.0  # seconds; each report of the worker also causes a reconcile
FINISHED_POLL = 30.0
CLEANUP_TIMEOUT = 300.0


@reconciles("Import")
async def reconcile_import(key: Key, env: Env) -> float | None:
    manifest = await env.kube.get("Import", key.namespace, key.name)
    if manifest is None or ("deletionTimestamp" in manifest["metadata"] and not has_finalizer(manifest, FINALIZER)):
        forget(METRICS.imports, key.namespace, key.name)
        return None
    resource = Import.model_validate(manifest)
    objects = ImportObjects(env, resource)
    report = await objects.read_report()
    fields = report.status if report and report.status else status_of(manifest)
    if resource.metadata.deletion_timestamp and await _may_release(env, manifest, resource, report, fields):
        if fields.get("phase") == "Finished" != resource.spec.stage:
            message = (
                f"The Import was deleted in stage {resource.spec.stage}. The {fields.get('writable')} stays in use."
            )
            is_unexpected = resource.spec.stage == "RolledBack" and fields.get("writable") == "target"
            await env.recorder.record(manifest, "Finished", message, kind="Warning" if is_unexpected else "Normal")
        await objects.remove_worker()
        await set_finalizer(env, manifest, FINALIZER, present=False)
        notify_clusters(env, resource)
        return 0
    # GitOps tools create a finished Import again, without its status.
    is_record = resource.spec.stage == "Finished" and "phase" not in fields and not has_finalizer(manifest, FINALIZER)
    if is_record or "Finished" in (fields.get("phase"), resource.status.phase):
        await _keep_finished(env, manifest, resource, {**fields, "phase": "Finished"})
        return FINISHED_POLL
    request = await _request(env, resource)
    # A rollback never waits, and neither does a request that the worker has taken up.
    is_new = report is None or report.request != request.id
    cuts_over = is_new and request.stage == "CutOver" and fields.get("phase") in ("Following", "Copied")
    names = clusters.cluster_names(resource).values()
    async with admission(
        env, key.namespace, *names, needed=cuts_over or not has_finalizer(manifest, FINALIZER)
    ) as operations:
        holder = find_holder(Operation(CUTOVER if cuts_over else IMPORT, key.name, env.now()), operations)
        if holder is not None:  # a worker continues with its previous request
            obstacle: Verdict | None = waiting_for(holder, "ClusterNotReady")
        elif obstacle := await _run_worker(env, manifest, resource, request):
            await objects.update_request(request)
        await write_status(env, manifest, obstacle or worker_verdict(key.name, report, request, env.now()), fields)
    return POLL


async def _request(env: Env, resource: Import) -> Request:
    metadata = resource.metadata
    return Request(
        stage=DELETED if metadata.deletion_timestamp else resource.spec.stage or "Following",
        generation=metadata.generation,
        retry=metadata.annotations.get(RETRY, "")[:MAX_SHORT_TEXT],
        verify=metadata.annotations.get(VERIFY, "")[:MAX_SHORT_TEXT],
        deleted_sides=await clusters.deleted_sides(env, resource),
        poolers=await clusters.pooler_pods(env, resource),
    )


async def _run_worker(env: Env, manifest: Object, resource: Import, request: Request) -> Verdict | None:
    """Return the obstacle, if there is one. It never stops a running worker, which must still cap the slot."""
    try:
        if problems := refusals(resource.spec, "spec"):
            return Verdict.stalled("InvalidSpec", " ".join(problems))
        both = await clusters.read_clusters(env, resource)
        if not has_finalizer(manifest, FINALIZER):
            await clusters.admit(env, manifest, both)
            await set_finalizer(env, manifest, FINALIZER, present=True)
        await ImportObjects(env, resource).apply_worker(both, request)
    except (Refused, Unavailable) as error:
        if error.reason == "Unavailable":  # the API server
            raise
        return Verdict.from_error(error)
    except (Forbidden, Invalid) as error:
        return Verdict.stalled("ObjectRefused", str(error))
    return None


async def _keep_finished(env: Env, manifest: Object, resource: Import, fields: Object) -> None:
    """Remove the worker. The closed side's pooler keeps forwarding, so its route follows changes of passwords."""
    objects = ImportObjects(env, resource)
    writable = fields.get("writable")
    message = "It was created in stage Finished, so nothing was imported or checked."
    if writable:
        message = f"The {writable} accepts writes. The other side is read-only and no longer updated."
    await write_status(env, manifest, Verdict.ready("Finished", message), fields)
    if has_finalizer(manifest, FINALIZER):
        await objects.remove_worker()
        if live := clusters.cluster_names(resource).get(writable or ""):
            await objects.remove_route(live)
        if current := await env.kube.get("Import", resource.metadata.namespace, resource.metadata.name):
            await set_finalizer(env, current, FINALIZER, present=False)
    closed = "target" if writable == "source" else "source"
    with suppress(Refused, Unavailable):  # the closed cluster has usually been deleted
        both = await clusters.read_clusters(env, resource)
        if closed in both and both[closed].spec.pooler is not None:
            await objects.apply_route(both[closed], await ImportCredentials(env, resource, both).route(closed))


async def _may_release(env: Env, manifest: Object, resource: Import, report: Report | None, fields: Object) -> bool:
    phase = fields.get("phase", "NotStarted")
    if phase in ("Finished", "Cancelled") or (phase == "NotStarted" and not (report and report.needs_cleanup)):
        return True
    waited = env.now() - datetime.fromisoformat(manifest["metadata"]["deletionTimestamp"])
    can_clean_up = await ImportObjects(env, resource).has_worker() or not await clusters.deleted_sides(env, resource)
    if can_clean_up and waited.total_seconds() < CLEANUP_TIMEOUT:
        return False
    message = (
        "The worker could not clean up both sides. A slot named import_… may still retain WAL: run "
        f"`matriarch import cancel` or `finish` with --url and --to. {report.message if report else ''}"
    )
    await env.recorder.record(manifest, "CleanupIncomplete", message, kind="Warning")
    return True
