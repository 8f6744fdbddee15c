"""Check whether the Restore that a cluster is waiting for, as a new cluster or in place, can still deliver the data."""

from __future__ import annotations

from dataclasses import replace

from matriarch.controller.bootstrap.state import awaited_restore
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.resources import names


async def check_restore_hold(view: ClusterView, env: Env) -> str:
    """Return why the cluster's Restore will never deliver the data, or an empty string while it still can.

    While a new cluster waits for a Restore to fill its first volume, this also sets the view's deletion policy to
    `Delete`. The volumes have never held live data, so they are deleted with the resource.
    """
    desired = view.facts.desired
    lease = view.lease
    if lease is not None and lease.state.suspended:
        return await _suspension(view, env)
    blueprint = view.blueprint
    held = lease.state.held if lease is not None else bool(desired.restore) and not _has_existed(view)
    if held or awaited_restore(blueprint.cluster, "logical"):
        view.blueprint = replace(blueprint, defaults=replace(blueprint.defaults, deletion_policy="Delete"))
    if not held:
        return ""
    restore = await env.kube.get("Restore", blueprint.namespace, desired.restore_name) if desired.restore_name else None
    uid = lease.state.filling.restore if lease is not None and lease.state.filling is not None else desired.restore
    if restore is None or restore["metadata"]["uid"] != uid:
        return f"Restore {desired.restore_name or uid}, which was to provide the data, no longer exists."
    phase = (restore.get("status") or {}).get("phase")
    if phase == "Failed":
        return f"Restore {desired.restore_name}, which was to provide the data, failed."
    if phase == "Complete":  # the annotation was copied from the manifest of an earlier cluster
        return (
            f"Restore {desired.restore_name} has already completed and does not run again: remove the annotation "
            f"{names.FILLED_BY}, which was copied from another cluster."
        )
    return ""


def _has_existed(view: ClusterView) -> bool:
    """Return whether the cluster has existed before: it has a Lease (even unreadable), a claim or a system identifier.

    Without a readable Lease it is unknown whether a Restore has yet to fill the volume, so the spec's deletion policy
    applies.
    """
    claims = any(ref.kind == "PersistentVolumeClaim" for ref in view.existing)
    return view.lease_object is not None or claims or bool(view.facts.memory.system_identifier)


async def _suspension(view: ClusterView, env: Env) -> str:
    """Return why the in-place Restore that suspended this cluster will not continue, or "" while it still can."""
    assert view.lease is not None
    assert view.lease.state.filling is not None
    uid = view.lease.state.filling.restore
    if view.lease.state.filling.is_upgrade:
        upgrade = view.blueprint.cluster.status.major_upgrade
        running = upgrade is not None and (upgrade.id, upgrade.phase) == (uid, "Running")
        return "" if running else "The major upgrade has ended before its commit point."
    restores = await env.kube.list("Restore", view.blueprint.namespace)
    restore = next((r for r in restores if r["metadata"]["uid"] == uid), None)
    if restore is None or restore["metadata"].get("deletionTimestamp"):
        return f"The Restore with UID {uid} was deleted."
    name = view.restore_name = str(restore["metadata"]["name"])
    phase = (restore.get("status") or {}).get("phase")
    return f"Restore {name} has ended ({phase})." if phase in ("Failed", "Complete") else ""
