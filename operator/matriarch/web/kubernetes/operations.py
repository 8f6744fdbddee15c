"""Request a switchover or a replica's synchronization through an annotation, and read its result from the status.

The annotation's value is `<instance>@<Unix time in milliseconds>`, and the operation's ID holds the same two parts. A
cluster's status keeps only the latest operation of each kind. Pure.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from urllib.parse import urlencode

from matriarch.common.errors import Refused
from matriarch.common.text_limits import MAX_ECHOED_INPUT
from matriarch.decide.objects import status_of
from matriarch.kube.client import Object
from matriarch.resources import names
from matriarch.resources.members import owner_of
from matriarch.web import health, models
from matriarch.web.backend import NodeAction
from matriarch.web.kubernetes import clusters
from matriarch.web.routes import REPLICATION

ANNOTATIONS: dict[NodeAction, str] = {"promote": names.SWITCHOVER, "sync": names.SYNC}
PENDING_MILLISECONDS = 60_000
"""A request that the operator has not picked up within this time no longer blocks the next one."""
_STATES = {"running": "Running", "done": "Complete"}
_OPERATION_ID = re.compile(r"(?P<action>promote|sync)-(?P<instance>[-a-z0-9]{1,63})-(?P<milliseconds>[0-9]{1,15})")
_ANNOTATION_VALUE = re.compile(r".*@(?P<milliseconds>[0-9]{1,15})")


@dataclass(frozen=True, slots=True)
class NodeRequest:
    action: NodeAction
    instance: str
    milliseconds: int

    @property
    def id(self) -> str:
        return f"{self.action}-{self.instance}-{self.milliseconds}"

    @property
    def annotation_value(self) -> str:
        return f"{self.instance}@{self.milliseconds}"


def parse_id(text: str) -> NodeRequest:
    match = _OPERATION_ID.fullmatch(text)
    if match is None:
        raise Refused(f"{text[:MAX_ECHOED_INPUT]} is not the ID of an operation.", reason="NotFound")
    action: NodeAction = "promote" if match["action"] == "promote" else "sync"
    return NodeRequest(action, match["instance"], int(match["milliseconds"]))


def find_node(cluster: Object, node_id: str) -> models.Node:
    """Resolve an instance's name, `master-1`, `slave-N` or `replica-N`. A name takes precedence."""
    nodes = clusters.nodes(cluster)
    by_id = {node["nodeId"]: node for node in nodes} | {node["name"]: node for node in nodes}
    text = node_id.strip().lower()
    if node := by_id.get(text) or by_id.get(re.sub("^replica-", "slave-", text)):
        return node
    instances = ", ".join(map(_node_label, nodes)) or "none yet"
    raise Refused(
        f"{cluster['metadata']['name']} has no instance {node_id[:MAX_ECHOED_INPUT]}. Its instances are: {instances}.",
        reason="NotFound",
    )


def _node_label(node: models.Node) -> str:
    return f"{node['name']} ({node['nodeId']})" if node["nodeId"] else node["name"]


def find_member(cluster: Object, node_id: str) -> str:
    """Return the member that a node belongs to. IDs such as `slave-1` mean the member that `nodes` shows."""
    member = owner_of(cluster, node_id.strip().lower())
    return member if member != cluster["metadata"]["name"] else owner_of(cluster, find_node(cluster, node_id)["name"])


def plan(cluster: Object, action: NodeAction, node_id: str, milliseconds: int) -> NodeRequest:
    """Return the request to submit. Raises Refused if the cluster's status already shows that it cannot succeed."""
    health.require_replication(cluster["metadata"]["name"], cluster["spec"].get("engine"))
    node = find_node(cluster, node_id)
    if action == "promote":
        _check_promotable(cluster, node)
    elif node["name"] == clusters.leader(cluster):
        raise Refused(f"{node['name']} is the primary: name a replica.", reason="NotReplica")
    elif node["name"] in clusters.instances_in(cluster, "delayed"):
        raise Refused(f"{node['name']} is a delayed replica, which stays behind on purpose.", reason="NotReplica")
    if _is_busy(cluster, action, milliseconds):
        kind = "switchover" if action == "promote" else "synchronization"
        raise Refused(f"Another {kind} is in progress: wait until it has finished.", reason="OperationRunning")
    return NodeRequest(action, node["name"], milliseconds)


def _check_promotable(cluster: Object, node: models.Node) -> None:
    name = node["name"]
    if name == clusters.leader(cluster):
        raise Refused(f"{name} is already the primary.", reason="AlreadyPrimary")
    for part in ("delayed", "cascading"):
        if name in clusters.instances_in(cluster, part):
            message = f"{name} cannot become the primary, because it is listed in spec.replication.{part}."
            raise Refused(message, reason="NeverPrimary")
    if not node["promotable"]:
        message = f"A switchover needs a serving primary, and {name} as a ready voter. Check the replication status."
        raise Refused(message, reason="ReplicaNotReady")


def _result(cluster: Object, action: NodeAction) -> tuple[str | None, Object]:
    """Return the annotation value that the operator handled last, and the status of that kind of operation."""
    status = status_of(cluster)
    if action == "promote":
        return (status.get("handled") or {}).get("switchover"), status.get("switchover") or {}
    sync = status.get("sync") or {}
    return sync.get("request"), sync


def _annotation(cluster: Object, action: NodeAction) -> str:
    return str((cluster["metadata"].get("annotations") or {}).get(ANNOTATIONS[action], ""))


def _is_busy(cluster: Object, action: NodeAction, milliseconds: int) -> bool:
    handled, result = _result(cluster, action)
    value = _annotation(cluster, action)
    requested = _ANNOTATION_VALUE.fullmatch(value) if value != handled else None
    is_pending = requested is not None and abs(milliseconds - int(requested["milliseconds"])) < PENDING_MILLISECONDS
    return is_pending or result.get("state") == "running"


def describe(cluster: Object, request: NodeRequest) -> models.Operation:
    """Return the state of a request. Raises Refused (NotFound) if a later one has replaced it."""
    handled, result = _result(cluster, request.action)
    value = request.annotation_value
    if handled == value and result.get("to", request.instance) == request.instance:
        state = _STATES.get(result.get("state") or "", "Failed")
        message = result.get("message") or f"{request.instance} is taking over."
    elif handled != value and _annotation(cluster, request.action) == value:
        state = "Pending"
        message = "The operator has not picked up the request yet."
    else:
        raise Refused(f"Operation {request.id} is unknown, or a later one has replaced it.", reason="NotFound")
    name = cluster["metadata"]["name"]
    namespace = cluster["metadata"]["namespace"]
    query = urlencode({"namespace": namespace, "cluster": name})
    return {
        "id": request.id,
        "action": request.action,
        "cluster": name,
        "namespace": namespace,
        "instance": request.instance,
        "state": state,
        "message": message,
        "watch": f"{REPLICATION}/operations/{request.id}?{query}",
    }
