"""Place the primary and the operator on chosen nodes before a fault."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dev.clients.kubectl import Kubectl, Object, condition, wait
from dev.clusters.install import NAMESPACE, active_operator
from dev.host import DevError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from bench.common.contender import Contender


def place_primary(cluster: Contender, node: str) -> None:
    """Switch over to the instance on this node, unless it is already the primary."""
    at = {name: cluster.node_of(name) for name in cluster.instances()}
    if at[cluster.primary] == node:
        return
    wanted = next((name for name, where in at.items() if where == node), None)
    if wanted is None:
        raise DevError(f"no instance runs on {node}; they run on {sorted(set(at.values()))}")
    cluster.hand_over(wanted)
    cluster.wait_primary(wanted)
    cluster.wait_ready()


def place_operator(kubectl: Kubectl, node: str, *, there: bool, namespace: str = NAMESPACE) -> None:
    """Move the active operator onto this node, or off it if `there` is false.

    The unsuitable nodes are cordoned while its Pods are deleted, and uncordoned afterwards.
    """
    names = [n["metadata"]["name"] for n in kubectl.list("node")]
    closed = [n for n in names if (n != node) == there]

    def placed() -> bool | None:
        pods = {p["metadata"]["name"]: p for p in kubectl.list("pod", namespace)}
        active = active_operator(kubectl, namespace)
        at = pods.get(active, {}).get("spec", {}).get("nodeName")
        ready = all(holds_ready(p) for p in pods.values())
        return (ready and bool(active) and (at == node) == there) or None

    if placed():
        return
    for name in closed:
        kubectl.run("cordon", name)
    try:
        for pod in kubectl.list("pod", namespace):
            if pod["spec"].get("nodeName") in closed:
                kubectl.run("delete", "pod", pod["metadata"]["name"], "-n", namespace, "--wait=false")
        wait(f"the operator {'on' if there else 'off'} {node}", placed, timeout=120)
    finally:
        for name in closed:
            kubectl.run("uncordon", name)


def holds_ready(pod: Object) -> bool:
    """Return whether a Pod is Ready and not terminating."""
    return condition(pod, "Ready").get("status") == "True" and not pod["metadata"].get("deletionTimestamp")


OPERATOR = ("any", "with", "without", "both")


def wanted(operator: str, primary: str, nodes: Sequence[str], *, each: bool) -> list[tuple[str | None, bool | None]]:
    """Return the placements to test as (primary's node, whether the operator is on it). None means unchanged.

    `operator` is one of OPERATOR, `primary` the node where the primary is now, `nodes` those of all instances.
    """
    beside: list[bool | None] = {"with": [True], "without": [False], "both": [True, False], "any": [None]}[operator]  # type: ignore[assignment]
    where: list[str | None] = [None]
    if each:
        where = [*sorted(set(nodes))]
    elif operator != "any":
        where = [primary]
    return [(node, there) for node in where for there in beside]
