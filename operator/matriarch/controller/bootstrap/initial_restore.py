"""Keep clients out of a new cluster until its Restore has provided the data.

The cluster records that Restore in its own status before it creates a volume. It therefore stays closed if the Restore
fails or is deleted, and does not pass for the restored database.
"""

from __future__ import annotations

from matriarch.api.cluster.bootstrap import BootstrapStatus
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.restore import Restore, RestoreStatus
from matriarch.controller.bootstrap.state import BootstrapPhase, child_name, waits_for_any_restore
from matriarch.controller.bootstrap.status import write_status
from matriarch.controller.env import Env
from matriarch.controller.jobs.lifecycle import create_if_absent
from matriarch.controller.restore.new_cluster import RESTORED_BY
from matriarch.controller.restore.status import describe_end
from matriarch.decide.cluster.volume_size import initial_size_note
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import status_of
from matriarch.decide.restore import later_writes
from matriarch.decide.restore.facts import RestoreStep, StepState
from matriarch.decide.restore.scheduled_jobs import HOLD_PARAMETERS
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object


async def create_or_adopt(env: Env, manifest: Object) -> None:
    """Create a Restore's cluster, or hand the Restore a cluster that waits for one. That keeps its own spec."""
    metadata = manifest["metadata"]
    existing = await env.kube.get("DatabaseCluster", metadata["namespace"], metadata["name"])
    if existing is None:
        await create_if_absent(env, manifest)
    elif waits_for_any_restore(DatabaseCluster.model_validate(existing)):
        version = existing["metadata"]["resourceVersion"]
        annotations = metadata["annotations"] | initial_size_note(existing["spec"], manifest["spec"]["storage"]["size"])
        change = {
            "metadata": {"annotations": annotations, "resourceVersion": version},
            "spec": _required_by_data(manifest["spec"]),
        }
        await env.kube.patch("DatabaseCluster", metadata["namespace"], metadata["name"], change)


def _required_by_data(spec: Object) -> Object:
    """Return the engine, since no other can read the shards, and the parameters that hold scheduled jobs."""
    required: Object = {}
    if engine := spec.get("replication", {}).get("sharded", {}).get("engine"):
        required["replication"] = {"sharded": {"engine": engine}}
    if hold := dict(spec.get("parameters", {}).items() & HOLD_PARAMETERS.items()):
        required["parameters"] = hold
    return required


async def note_creating_restore(resource: Object, cluster: DatabaseCluster, env: Env) -> Verdict | None:
    """Record the logical Restore that is to fill a cluster without volumes. Return None if there is no such Restore.

    The annotation alone proves nothing, because it may have been copied from the manifest of an earlier cluster.
    """
    if (uid := cluster.metadata.annotations.get(RESTORED_BY)) is None:
        return None
    for restore in await env.kube.list("Restore", cluster.metadata.namespace):
        if restore["metadata"]["uid"] == uid and status_of(restore).get("phase") != Phase.COMPLETE:
            name = restore["metadata"]["name"]
            status = BootstrapStatus(phase=BootstrapPhase.RESTORING, method="logical", restore=name, restore_uid=uid)
            await write_status(env, resource, status)
            return _waiting(status)
    return None


async def follow_restore(
    resource: Object, cluster: DatabaseCluster, env: Env, *, volume_filled: bool = False
) -> Verdict:
    """Leave the phase Restoring once the data is there. The verdict is stalled if it never will be."""
    status = cluster.status.bootstrap
    assert status is not None
    result = await _read_result(cluster, status, env)
    ended = result is None or result.phase in (Phase.COMPLETE, Phase.FAILED)
    has_data = ended and volume_filled if status.method == "physical" else _is_loaded(result)
    is_from_store = status.restore == child_name(cluster)
    if has_data:
        await write_status(env, resource, status := _with_result(status, result, is_from_store=is_from_store))
        if status.not_restored:
            await env.recorder.record(resource, later_writes.CONDITION, status.message or "", kind="Warning")
        env.enqueue("DatabaseCluster", cluster.metadata.namespace, cluster.name)
    elif ended:
        again = "apply it again" if is_from_store else "create a new Restore"
        cause = f"failed: {result.error.message}" if result is not None and result.error else "was deleted."
        message = (
            f"The cluster has no data and refuses clients. To try again, delete this DatabaseCluster and {again}. "
            f"Restore {status.restore} {cause}"
        )
        return Verdict.stalled("RestoreFailed", message)
    return _waiting(status)


def _waiting(status: BootstrapStatus) -> Verdict:
    return Verdict.working("Restoring", f"Waiting for Restore {status.restore}.")


async def _read_result(cluster: DatabaseCluster, status: BootstrapStatus, env: Env) -> RestoreStatus | None:
    restore = await env.kube.get("Restore", cluster.metadata.namespace, status.restore or "")
    if restore is None or restore["metadata"]["uid"] != status.restore_uid:
        return None
    return Restore.model_validate(restore).status


def _is_loaded(result: RestoreStatus | None) -> bool:
    """A logical Restore completes only after the cluster has admitted clients."""
    steps = result.steps if result is not None else ()
    return any((step.name, step.state) == (RestoreStep.RESTORE, StepState.DONE) for step in steps)


def _with_result(status: BootstrapStatus, result: RestoreStatus | None, *, is_from_store: bool) -> BootstrapStatus:
    """Add what the Restore reached. The search knows only when the folder was last written to."""
    if not is_from_store:  # The user's own Restore reports its result.
        return status.model_copy(update={"phase": BootstrapPhase.LOADED})
    result = result or RestoreStatus()
    missing = " ".join(filter(None, (status.not_restored, result.not_restored)))
    message = f"The data comes from {status.folder} in store {status.store}. {describe_end(result)} {missing}".strip()
    change = {"phase": BootstrapPhase.BACKING_UP, "message": message, "not_restored": missing or None}
    return status.model_copy(update=change)
