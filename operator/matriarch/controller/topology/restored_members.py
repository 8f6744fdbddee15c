"""Tie the members of a restored cluster to the Restores that fill them. `restore.py` creates those."""

from __future__ import annotations

from matriarch.common.errors import Refused
from matriarch.controller.env import Env
from matriarch.controller.restore.new_cluster import RESTORED_BY
from matriarch.controller.topology.journal import StoredJournal
from matriarch.controller.topology.view import TopologyView
from matriarch.decide.jobs import Phase
from matriarch.decide.objects import is_owned_by
from matriarch.resources import names
from matriarch.resources.members import PARENT_LABEL

EMPTY_SHARDS = "matriarch.dev/empty-shards"
"""On a restored parent: the shards that had no data at the restore point, separated by commas."""


async def members_being_restored(view: TopologyView, journal: StoredJournal, env: Env) -> dict[str, dict[str, str]]:
    """Return the annotations that make each member wait for its Restore, until all of them have completed.

    Raises Refused if one has failed or is gone, because the cluster would otherwise serve a part of the data.
    """
    blueprint = view.blueprint
    uid = blueprint.cluster.metadata.annotations.get(RESTORED_BY)
    if uid is None or journal.state.get("restored"):
        return {}
    found = await env.kube.list("Restore", blueprint.namespace, {PARENT_LABEL: blueprint.name})
    restores = {
        restore["spec"]["target"]["cluster"].removeprefix(f"{blueprint.name}-"): restore
        for restore in found
        if is_owned_by(restore, uid)
    }
    phases = {restore.get("status", {}).get("phase") for restore in restores.values()}
    needed = view.wanted if view.mode == "sharded" else view.wanted[:1]
    empty = blueprint.cluster.metadata.annotations.get(EMPTY_SHARDS, "").split(",")
    if Phase.FAILED in phases or restores.keys() != set(needed) - set(empty):
        raise Refused(
            "The Restore that should fill this cluster failed or was deleted, or `shards` changed meanwhile. Delete "
            "the cluster, and create a new Restore with another name for it.",
            reason="RestoreFailed",
        )
    if phases == {Phase.COMPLETE}:
        journal.state["restored"] = True
        await journal.save()
        return {}
    return {
        member: {RESTORED_BY: meta["uid"], names.FILLED_BY: f"{meta['name']}/{meta['uid']}"}
        for member, meta in ((member, restore["metadata"]) for member, restore in restores.items())
    }
