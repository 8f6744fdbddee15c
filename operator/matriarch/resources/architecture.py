"""Keep the Pods that run PostgreSQL on a cluster's files on one CPU architecture (see `common/architecture.py`)."""

from __future__ import annotations

from matriarch.api.cluster.scheduling import NodeAffinity, NodeTerm, Scheduling
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.resources import names
from matriarch.resources.blueprint import Object

NODE_LABEL = "kubernetes.io/arch"


def selected_architecture(cluster: DatabaseCluster) -> str | None:
    """Return the one architecture that the spec's node selector or required node affinity asks for."""
    scheduling = cluster.spec.scheduling or Scheduling()
    if selected := (scheduling.node_selector or {}).get(NODE_LABEL):
        return selected
    required = (scheduling.node_affinity or NodeAffinity()).required_during_scheduling_ignored_during_execution
    if not required:
        return None
    architectures = {_architecture(term) for term in required.node_selector_terms}
    return architectures.pop() if len(architectures) == 1 else None


def _architecture(term: NodeTerm) -> str | None:
    listed: set[str] = set()
    for expression in term.match_expressions:
        if expression.key == NODE_LABEL and expression.operator == "In":
            listed.update(expression.values or ())
    return listed.pop() if len(listed) == 1 else None


def inherited_architecture(cluster: DatabaseCluster) -> str | None:
    """Return the architecture of the cluster that this one is restored from, unless the spec selects one."""
    return None if selected_architecture(cluster) else cluster.metadata.annotations.get(names.ARCHITECTURE)


def job_selector(cluster: DatabaseCluster) -> dict[str, str]:
    """Return the node selector for a Job that runs PostgreSQL on a physical backup of the cluster."""
    architecture = cluster.status.architecture or inherited_architecture(cluster)
    return {NODE_LABEL: architecture} if architecture else {}


def pin_instance(pod_spec: Object, cluster: str, architecture: str | None) -> None:
    """Restrict an instance to `architecture` or, while that is unknown, to the architecture of the other instances.

    The scheduler waives the second rule for the first instance. The user's required Pod affinity replaces it,
    because the scheduler looks for one Pod that matches all required terms.
    """
    if architecture:
        pod_spec["nodeSelector"] = {NODE_LABEL: architecture, **pod_spec.get("nodeSelector", {})}
    else:
        term = {"labelSelector": {"matchLabels": names.selector(cluster)}, "topologyKey": NODE_LABEL}
        affinity = pod_spec["affinity"].setdefault("podAffinity", {})
        affinity.setdefault("requiredDuringSchedulingIgnoredDuringExecution", [term])
