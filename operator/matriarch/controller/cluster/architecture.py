"""Find the CPU architecture that a cluster's data belongs to.

Each agent reports its node's architecture, so the operator needs no access to Nodes. The value is recorded on the
instance's PVC, where it outlasts the Pod and the DatabaseCluster.
"""

from __future__ import annotations

from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.controller.jobs.status import pod_result
from matriarch.decide.cluster.facts import Ref
from matriarch.resources import names
from matriarch.resources.architecture import NODE_LABEL, inherited_architecture, selected_architecture
from matriarch.resources.jobs.job import labels


async def read_architectures(view: ClusterView, env: Env) -> dict[str, str]:
    """Return the architecture of each instance for which it is known."""
    architectures = {}
    for name in sorted(view.there):
        claim = view.existing.get(Ref("PersistentVolumeClaim", name), {"metadata": {}})
        recorded = (claim["metadata"].get("annotations") or {}).get(names.ARCHITECTURE)
        if architecture := recorded or view.answers.get(name, {}).get("architecture"):
            architectures[name] = str(architecture)
    lease = view.lease.state if view.lease is not None else None
    if (
        not architectures
        and lease is not None
        and lease.epoch == 0
        and lease.filling is not None
        and lease.filling.done
    ):
        # A Restore's Job has filled the first volume, and no instance has run yet.
        for pod in await env.kube.list("Pod", view.blueprint.namespace, labels(view.blueprint.name, "restore")):
            result = pod_result(pod)
            if result is not None and result.recover is not None and result.recover.architecture:
                architectures[lease.bootstrap] = result.recover.architecture
    return architectures


def cluster_architecture(view: ClusterView) -> str | None:
    """Return the primary's architecture, or else the best evidence for it."""
    holder = view.lease.state.holder if view.lease is not None else None
    of_primary = view.architectures.get(holder.instance) if holder is not None else None
    return of_primary or next(iter(view.architectures.values()), None) or inherited_architecture(view.blueprint.cluster)


def selector_conflicts(view: ClusterView) -> list[str]:
    """Return an error if the spec would move the data to another architecture."""
    selected = selected_architecture(view.blueprint.cluster)
    if selected is None or not view.architectures or selected in view.architectures.values():
        return []
    message = (
        f"spec.scheduling: the data was written on {cluster_architecture(view)}, and its indexes may miss "
        f"rows on {selected}; remove {NODE_LABEL}, or restore a logical backup into a new cluster"
    )
    return [message]


def mixed_advice(view: ClusterView) -> str:
    """Return a warning if instances already run on different architectures, as earlier releases allowed."""
    primary = cluster_architecture(view)
    others = [name for name, architecture in view.architectures.items() if architecture != primary]
    if not others:
        return ""
    return (
        f"The CPU architecture of {', '.join(others)} is not the primary's ({primary}), so index scans there may miss "
        "rows: delete the PVC and Pod of each to re-clone it."
    )
