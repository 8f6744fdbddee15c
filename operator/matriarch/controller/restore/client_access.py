"""Block client connections to a cluster while an in-place Restore requires it.

The agents read the setting from their ConfigMap. It is derived from the current Restores alone, so connections are
allowed again as soon as a Restore fails or is deleted. This runs first in the cluster's reconcile, so that no other
problem with the cluster can keep clients locked out.

A new cluster that loads a logical backup stays closed even if its Restore fails, because it is empty. After a physical
Restore, it is closed only if a DatabaseRole was deleted meanwhile; see `deleted_roles.py`.
"""

from __future__ import annotations

import json
import logging

from matriarch.api.restore import Restore
from matriarch.common.errors import MatriarchError
from matriarch.controller.backup.context import is_finished
from matriarch.controller.bootstrap.state import initial_load
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import delete_stuck_pods
from matriarch.controller.jobs.status import is_stuck
from matriarch.controller.restore import application
from matriarch.controller.restore.deleted_roles import late_deletions
from matriarch.controller.restore.source import source_of
from matriarch.decide.cluster import hibernation
from matriarch.decide.objects import annotations_of, has_ended, status_of
from matriarch.decide.restore.application import refuses_clients
from matriarch.decide.restore.facts import RestoreStep, StepState
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.config import KEY
from matriarch.resources.jobs.job import labels

log = logging.getLogger(__name__)


async def update_client_access(resource: Object, env: Env) -> tuple[str, str]:
    """Determine which in-place Restore blocks client connections, and update the agents' ConfigMap if that changed.

    Return the Restore's uid and a readable name for whatever replaces the data. Both are empty if clients are allowed.
    """
    namespace = resource["metadata"]["namespace"]
    cluster = resource["metadata"]["name"]
    config_map = await env.kube.get("ConfigMap", namespace, names.config(cluster))
    document = _document(config_map)
    before = str(document.get("closed_by") or "")
    uid, name = initial_load(resource) or await _desired_access(namespace, cluster, env)
    if not uid and before == hibernation.CLOSED_BY:
        return "", ""  # the cluster reconciler admits clients again when the cluster wakes
    if not uid and before and await _is_left_empty(resource, env):
        uid = before
        name = "an unfinished Restore"
    if not uid and before and (pod := await _still_writes(namespace, cluster, env)):
        # The Restore is gone but its Pod still runs. Clients would write to data that is about to be replaced.
        uid = before
        name = f"Pod {pod} of a deleted Restore"
    if document and uid != before:
        assert config_map is not None
        await _update_config(namespace, config_map, document, uid, env)
        if before:
            await _start_application(namespace, env)
    return uid, name


async def _is_left_empty(resource: Object, env: Env) -> bool:
    """Return whether an earlier resource of this name was deleted before its initial data was loaded."""
    if status_of(resource).get("bootstrap"):
        return False
    lease = await env.kube.get("Lease", resource["metadata"]["namespace"], resource["metadata"]["name"])
    return lease is not None and annotations_of(lease).get(names.AWAITS_DATA) == "true"


def _document(config: Object | None) -> Object:
    """Return the agents' published configuration, or an empty one if it is missing or invalid."""
    try:
        document = json.loads(((config or {}).get("data") or {}).get(KEY) or "null")
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}


async def _desired_access(namespace: str, cluster: str, env: Env) -> tuple[str, str]:
    for restore in await env.kube.list("Restore", namespace):
        spec = restore.get("spec") or {}
        metadata = restore["metadata"]
        is_target = (spec.get("target") or {}).get("cluster") == cluster
        if not is_target or is_finished(restore) or metadata.get("deletionTimestamp"):
            continue
        steps = _step_states(restore)
        if refuses_clients(steps) if spec.get("inPlace") else await _may_revive_roles(restore, steps, env):
            return str(metadata["uid"]), f"Restore {metadata['name']}"
    return "", ""


async def _may_revive_roles(resource: Object, steps: dict[RestoreStep, StepState], env: Env) -> bool:
    """Return whether a Restore into a new cluster has yet to disable roles that were deleted while it ran."""
    if steps.get(RestoreStep.RESTORE) not in (StepState.RUNNING, StepState.DONE):
        return False
    restore = Restore.model_validate(resource)
    return bool(await late_deletions(env, restore, await source_of(restore, env)))


def _step_states(restore: Object) -> dict[RestoreStep, StepState]:
    """Return the state of each step, without the steps and states that this version does not know."""
    states = {step.get("name"): step.get("state") for step in status_of(restore).get("steps") or ()}
    return {
        RestoreStep(name): StepState(state)
        for name, state in states.items()
        if name in set(RestoreStep) and state in set(StepState)
    }


async def _still_writes(namespace: str, cluster: str, env: Env) -> str:
    """Return the name of a restore Pod that has not terminated, or an empty string.

    The Job is deleted with its Restore, but the Pod ends some time later. A Pod on a lost node would never terminate,
    and would block clients until an administrator intervened, so it is force-deleted. If it is in fact still running,
    it does no harm. A logical restore sees that clients are allowed and replaces nothing
    (`backup/postgresql/load/target.py`). A physical restore fills a directory beside the data, which is used only
    while its Restore exists.
    """
    pods = await env.kube.list("Pod", namespace, labels(cluster, "restore"))
    stuck = [p for p in pods if is_stuck(p, env.now())]
    await delete_stuck_pods(env, namespace, stuck)
    running = [p for p in pods if p not in stuck and not has_ended(p)]
    return str(running[0]["metadata"]["name"]) if running else ""


async def _update_config(namespace: str, config: Object, document: Object, uid: str, env: Env) -> None:
    document = {k: v for k, v in document.items() if k != "closed_by"}
    if uid:
        document["closed_by"] = uid
    document["generation"] = int(document.get("generation") or 0) + 1
    change = {
        "metadata": {"resourceVersion": config["metadata"]["resourceVersion"]},
        "data": {KEY: json.dumps(document, sort_keys=True, indent=1)},
    }
    await env.kube.patch("ConfigMap", namespace, config["metadata"]["name"], change)


async def _start_application(namespace: str, env: Env) -> None:
    """Restart the workloads that a Restore stopped, even if that Restore has been deleted.

    An error is only logged, because it must not block the cluster's reconcile. The next resync tries again.
    """
    try:
        await application.restart_workloads(env, namespace)
    except MatriarchError as e:
        log.warning("%s: cannot restart the application: %s", namespace, e)
