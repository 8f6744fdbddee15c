"""Place the primary and the operator on chosen nodes before a fault."""

from __future__ import annotations

from itertools import product
from typing import TYPE_CHECKING

from dev.clients.kubectl import Kubectl, Object, condition, wait
from dev.clusters.install import NAMESPACE, active_operator
from dev.host import DevError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from bench.common.contender import Contender


def place_primary(cluster: Contender, node: str) -> None:
    """Switch over to the instance on this node, unless it is already the primary."""
    instance_nodes = {name: cluster.node_of(name) for name in cluster.instances()}
    if instance_nodes[cluster.primary] == node:
        return
    target = next((name for name, instance_node in instance_nodes.items() if instance_node == node), None)
    if target is None:
        raise DevError(f"no instance runs on {node}; they run on {sorted(set(instance_nodes.values()))}")
    cluster.hand_over(target)
    cluster.wait_primary(target)
    cluster.wait_ready()


def place_operator(kubectl: Kubectl, node: str, *, there: bool, namespace: str = NAMESPACE) -> None:
    """Move the active operator onto this node, or off it if `there` is false.

    The unsuitable nodes are cordoned while its Pods are deleted, and uncordoned afterwards.
    """
    names = [n["metadata"]["name"] for n in kubectl.list("node")]
    unsuitable_nodes = [n for n in names if (n != node) == there]

    def placed() -> bool | None:
        pods = {p["metadata"]["name"]: p for p in kubectl.list("pod", namespace)}
        active = active_operator(kubectl, namespace)
        active_node = pods.get(active, {}).get("spec", {}).get("nodeName")
        ready = all(is_ready(p) for p in pods.values())
        return (ready and bool(active) and (active_node == node) == there) or None

    if placed():
        return
    for name in unsuitable_nodes:
        kubectl.run("cordon", name)
    try:
        for pod in kubectl.list("pod", namespace):
            if pod["spec"].get("nodeName") in unsuitable_nodes:
                kubectl.run("delete", "pod", pod["metadata"]["name"], "-n", namespace, "--wait=false")
        position = "on" if there else "off"
        wait(f"the operator {position} {node}", placed, timeout=120)
    finally:
        for name in unsuitable_nodes:
            kubectl.run("uncordon", name)


def is_ready(pod: Object) -> bool:
    """Return whether a Pod is Ready and not terminating."""
    return condition(pod, "Ready").get("status") == "True" and not pod["metadata"].get("deletionTimestamp")


_OPERATOR_ON_NODE: dict[str, list[bool | None]] = {
    "any": [None],
    "with": [True],
    "without": [False],
    "both": [True, False],
}
OPERATOR = tuple(_OPERATOR_ON_NODE)


def placements(
    operator: str, primary: str, nodes: Sequence[str], *, each: bool
) -> list[tuple[str | None, bool | None]]:
    """Return the placements to test as (primary's node, whether the operator is on it). None means unchanged.

    `operator` is one of OPERATOR, `primary` the node where the primary is now, `nodes` those of all instances.
    """
    primary_nodes: list[str | None] = [None]
    if each:
        primary_nodes = [*sorted(set(nodes))]
    elif operator != "any":
        primary_nodes = [primary]
    return list(product(primary_nodes, _OPERATOR_ON_NODE[operator]))
