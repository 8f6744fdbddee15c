"""Keep a sharded cluster from recreating a member that has lost its data, except as the target of a Restore."""

from __future__ import annotations

from dataclasses import dataclass, field

from matriarch.controller.backup.context import is_finished
from matriarch.controller.cluster.cleanup import is_to_be_erased
from matriarch.controller.env import Env
from matriarch.controller.restore.new_cluster import RESTORED_BY
from matriarch.controller.topology.backups import child_name
from matriarch.controller.topology.journal import StoredJournal
from matriarch.controller.topology.view import TopologyView
from matriarch.decide.restore.facts import RestoreStep
from matriarch.decide.topology.members import COORDINATOR
from matriarch.resources import names
from matriarch.resources.topology import member_cluster
from matriarch.topology.engine import Problem

REPLACING = "replacing"
"""The key in the journal with the Restore of each shard that is being restored alone."""


@dataclass(slots=True)
class LostMembers:
    withheld: set[str] = field(default_factory=set)
    """The members that must be neither created nor updated."""
    annotations: dict[str, dict[str, str]] = field(default_factory=dict)
    """For each member that is created to wait for its Restore."""
    problems: list[Problem] = field(default_factory=list)


async def find_lost_members(view: TopologyView, journal: StoredJournal, env: Env) -> LostMembers:
    """Changes to the journal are saved with the members' states."""
    blueprint = view.blueprint
    lost = LostMembers()
    if view.mode != "sharded":
        return lost
    for member, name in list(journal.state.get(REPLACING, {}).items()):
        restore = await env.kube.get("Restore", blueprint.namespace, name)
        child = await env.kube.get("Restore", blueprint.namespace, child_name(name, member))
        if restore is None or is_finished(restore):
            del journal.state[REPLACING][member]
        elif child is not None and child.get("status", {}).get("step") == RestoreStep.CREATE:
            uid = child["metadata"]["uid"]
            lost.annotations[member] = {RESTORED_BY: uid, names.FILLED_BY: f"{child['metadata']['name']}/{uid}"}
        else:
            lost.withheld.add(member)
    holders = [name for name, state in journal.members.items() if state in ("Active", "Leaving")]
    gone = [m for m in holders if m not in journal.state.get(REPLACING, ()) and await _has_no_data(view, m, env)]
    if gone == holders and not view.members and "topology" not in view.resource.get("status", {}):
        # The user has deleted an earlier cluster with all its volumes, and starts again.
        journal.state["members"] = dict.fromkeys(journal.members, "Joining")
        return lost
    lost.withheld.update(member for member in gone if member not in view.members)
    lost.problems += [_problem(blueprint.name, member) for member in gone]
    return lost


async def _has_no_data(view: TopologyView, member: str, env: Env) -> bool:
    if member in view.members:
        return view.member_facts(member, "Active").verdict.reason == "DataMissing"
    namespace = view.blueprint.namespace
    cluster = member_cluster(view.blueprint.name, member)
    claims = await env.kube.list("PersistentVolumeClaim", namespace, {names.CLUSTER_LABEL: cluster})
    # A member that is created while its volumes are being erased would finish the erasure, and start empty.
    is_erasing = is_to_be_erased(claims, await env.kube.get("Lease", namespace, cluster))
    return is_erasing or all("deletionTimestamp" in claim["metadata"] for claim in claims)


def _problem(parent: str, member: str) -> Problem:
    cluster = member_cluster(parent, member)
    if member == COORDINATOR:
        command = f"matriarch restore {parent} --backup latest --as NEW"
        return Problem("CoordinatorDataLost", f"The volumes of {cluster} are gone. Run `{command}`.", needs_user=True)
    command = f"matriarch restore {cluster} --backup latest --in-place"
    return Problem("ShardDataLost", f"The volumes of {cluster} are gone. Run `{command}`.", needs_user=True)
