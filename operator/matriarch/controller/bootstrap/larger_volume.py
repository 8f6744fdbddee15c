"""Repeat a rebuild on a larger volume after its recovery has filled the first one.

The store shows the size of a base backup, but not how much the WAL after it adds. No autoscaler runs during a recovery,
and some providers allow only one expansion every few hours, so the volume is replaced. No instance has ever used it.
"""

from __future__ import annotations

from matriarch.api.cluster.bootstrap import BootstrapStatus
from matriarch.api.restore import Restore
from matriarch.common.reasons import Reason
from matriarch.controller.bootstrap.state import BootstrapPhase, child_name
from matriarch.controller.bootstrap.status import write_status
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster.volume_size import doubled_size, initial_size_note
from matriarch.decide.verdict import Verdict


async def begin(view: ClusterView, restore: Restore | None, env: Env) -> Verdict | None:
    """Record the next size and return to the search, if the volume was too small and may be larger."""
    status = view.blueprint.cluster.status.bootstrap
    assert status is not None
    error = restore.status.error if restore is not None and restore.metadata.uid == status.restore_uid else None
    size = doubled_size(view.resource)
    if error is None or error.reason != Reason.NO_ROOM or size is None or not _is_unfilled(view):
        return None
    change = {"metadata": {"annotations": initial_size_note(view.resource["spec"], size)}}
    await env.kube.patch("DatabaseCluster", view.blueprint.namespace, view.blueprint.name, change)
    message = f"The data has outgrown its base backup and filled the volume. It is restored again with {size}."
    await write_status(env, view.resource, status.model_copy(update={"phase": BootstrapPhase.SEARCHING}))
    await env.recorder.record(view.resource, "Restoring", message, kind="Normal")
    return Verdict.working("Restoring", message)


def has_leftovers(view: ClusterView, status: BootstrapStatus) -> bool:
    """Only `begin` leaves the UID of a Restore in the status of a search."""
    return status.restore_uid is not None and _is_unfilled(view)


async def delete_leftovers(view: ClusterView, status: BootstrapStatus, env: Env) -> Verdict:
    """The Lease is deleted last, because it keeps every instance from starting."""
    namespace = view.blueprint.namespace
    has_restore = await env.kube.delete(
        "Restore", namespace, child_name(view.blueprint.cluster), uid=status.restore_uid
    )
    claims = {instance.name: instance.claim for instance in view.facts.instances if instance.claim is not None}
    for name, claim in claims.items():
        await env.kube.delete("PersistentVolumeClaim", namespace, name, uid=claim.uid)
    if not has_restore and not claims and view.lease_object is not None:
        await env.kube.delete("Lease", namespace, view.blueprint.name, uid=view.lease_object["metadata"]["uid"])
    return Verdict.working("Restoring", "Deleting the volume that was too small for the restored data.")


def _is_unfilled(view: ClusterView) -> bool:
    lease = view.facts.lease
    return lease is not None and bool(lease.held) and not any(instance.pod for instance in view.facts.instances)
