"""The writes that reconcilers of all kinds share: statuses, finalizers and Events."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Literal

from matriarch.common.errors import MatriarchError
from matriarch.controller.env import Env
from matriarch.controller.settings import MANAGER
from matriarch.decide.cluster.health_events import health_events
from matriarch.decide.conditions import Condition, next_conditions
from matriarch.decide.objects import condition_of, has_finalizer, status_of, without_none
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, Invalid, WebhookUnavailable


async def apply_status(
    env: Env,
    resource: Object,
    status: Object,
    *,
    manager: str = MANAGER,
    if_same: Literal["uid", "resourceVersion"] | None = None,
) -> Object:
    """Apply all status fields that `manager` owns, and return the updated resource.

    `if_same` is a precondition: the write fails if the resource was recreated, or changed at all, since it was read.
    """
    metadata = {key: resource["metadata"][key] for key in ("name", "namespace", if_same) if key}
    manifest = {"kind": resource["kind"], "metadata": metadata, "status": status}
    return await env.kube.apply_status(manifest, manager=manager)


async def report_part(
    env: Env,
    cluster: Object,
    manager: str,
    types: Collection[str],
    desired: Iterable[Condition],
    **fields: Object | None,
) -> bool:
    """Write the conditions of these `types` and the `fields` that `manager` owns. Return whether they have changed."""
    conditions = next_conditions(cluster, desired, env.now())
    by_type = {condition["type"]: condition for condition in conditions}
    same_conditions = all(condition_of(cluster, kind) == by_type.get(kind, {}) for kind in types)
    if same_conditions and all((status_of(cluster).get(key) or {}) == (fields[key] or {}) for key in fields):
        return False
    status = {"conditions": conditions, **without_none(fields)}
    written = await apply_status(env, cluster, status, manager=manager, if_same="uid")
    await record_health_changes(env, cluster, written, types)
    return True


async def record_health_changes(env: Env, before: Object, after: Object, types: Collection[str]) -> None:
    """Record an Event for each of these conditions of a cluster that has turned bad or has recovered."""
    for event in health_events(before, after, types):
        await env.recorder.record(after, event.reason, event.message, kind="Warning" if event.warning else "Normal")


async def set_finalizer(env: Env, resource: Object, finalizer: str, *, present: bool) -> None:
    """Add or remove a finalizer, also in `resource`. Raises Conflict if it has changed since it was read."""
    if has_finalizer(resource, finalizer) == present:
        return
    metadata = resource["metadata"]
    finalizers = [name for name in metadata.get("finalizers") or () if name != finalizer] + [finalizer] * present
    change = {"metadata": {"resourceVersion": metadata["resourceVersion"], "finalizers": finalizers}}
    patched = await env.kube.patch(resource["kind"], metadata["namespace"], metadata["name"], change)
    metadata.update(patched["metadata"], finalizers=finalizers)  # a removal returns the old list


async def record_verdict(env: Env, resource: Object, verdict: Verdict) -> None:
    """Record an Event, which is a warning if the resource is stalled."""
    is_stalled = verdict.readiness is Readiness.STALLED
    await env.recorder.record(resource, verdict.reason, verdict.message, kind="Warning" if is_stalled else "Normal")


async def record_backup_start(env: Env, backup: Object) -> None:
    message = f"The backup of {backup['spec']['cluster']} has started."
    await env.recorder.record(backup, "BackupStarted", message, kind="Normal")


async def record_restore_start(env: Env, restore: Object) -> None:
    spec = restore["spec"]
    preposition = "of" if "inPlace" in spec else "into"
    message = f"The restore {preposition} {spec['target']['cluster']} has started."
    await env.recorder.record(restore, "RestoreStarted", message, kind="Normal")


def write_refused(error: MatriarchError) -> Verdict:
    """Return the verdict that explains a step rejected by the API server or by a check. The step is retried."""
    if isinstance(error, Forbidden):
        reason = "Forbidden"
    elif isinstance(error, Invalid | WebhookUnavailable):
        reason = "ObjectRefused"
    else:
        reason = getattr(error, "reason", "") or "StepFailed"
    return Verdict.working(reason, f"{error}. The operator will retry; fix the cause if the error persists.")
