"""Find a node or zone whose loss would stop a cluster's writes or its failover.

Spreading is only a preference by default, and a zonal volume makes the first placement permanent. The result does not
depend on which instance is the primary, because any of them may be when the node fails.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from matriarch.decide.cluster.facts import ClusterSnapshot
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition

ZONE_LABEL = "topology.kubernetes.io/zone"


def spread_condition(facts: ClusterSnapshot) -> Condition | None:
    """Return InstancesSpread as False if one node, or one of several zones, holds a quorum."""
    electable = set(facts.desired.instances) - set(facts.desired.nonvoting)
    nodes = {i.name: i.pod.node for i in facts.instances if i.name in electable and i.pod is not None and i.pod.node}
    zones = {name: facts.zones[node] for name, node in nodes.items() if node in facts.zones}
    # If the cluster cannot spare even one instance, no placement would help.
    spare = max(len(electable) - _survivors_needed(facts, len(electable)), 1)
    if message := _describe_crowding(nodes, spare, "node", "kubernetes.io/hostname"):
        return Condition(ConditionType.INSTANCES_SPREAD, "False", "QuorumOnOneNode", message)
    if message := _describe_crowding(zones, spare, "zone", ZONE_LABEL):
        return Condition(ConditionType.INSTANCES_SPREAD, "False", "QuorumInOneZone", message)
    return None


def _survivors_needed(facts: ClusterSnapshot, electable: int) -> int:
    """An election needs all but `number` of the instances, and a durable commit needs the primary and `number` more."""
    desired = facts.desired
    if desired.asynchronous or facts.follows:
        return 1
    return max(electable - desired.number, desired.number + 1 if desired.required else 1)


def _describe_crowding(places: Mapping[str, str], spare: int, kind: str, label: str) -> str:
    for place, count in Counter(places.values()).most_common(1):
        if count > spare:
            instances = ", ".join(name for name in places if places[name] == place)
            return (
                f"The {kind} {place} runs {instances}, so its loss can stop writes or failover. Provide enough "
                f"{kind}s, and require {label} in spec.scheduling.spread. A replica whose volume cannot move is "
                "re-cloned when you delete its PVC."
            )
    return ""
