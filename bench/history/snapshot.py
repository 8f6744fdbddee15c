"""The cluster under test as the host sees it: the primary, and each instance's node and processes.

This is gathered in advance, so that injecting a fault is immediate and needs no API server.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.availability.full_disk import BALLAST
from bench.common.contender import Contender
from bench.common.processes import Process, first_process, pod_processes, servers
from bench.history import clock
from bench.history.hang import thaw
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from dev.clusters.cluster import Nodes
from dev.clusters.install import NAMESPACE, OPERATOR
from dev.host import DevError
from dev.kubebox import cluster as lifecycle
from dev.kubebox import slow_api, slowness

FILL = "fault-fill"  # on a volume, beside what the instance keeps there
ProcessSelector = Callable[[list[Process]], list[Process]]
_BACKEND = re.compile(r"postgres: \S+: (?!walsender)\S+ \S+ [0-9a-f.:]+\(\d+\)")


def processes(uid: str) -> list[Process]:
    """Every process of a pod's containers but the sandbox."""
    return [p for p in pod_processes(uid) if p.name != "pause"]


def postmaster(found: list[Process]) -> list[Process]:
    """Select the PostgreSQL process whose parent is not a PostgreSQL process."""
    of_postgres = servers(found)
    pids = {p.pid for p in of_postgres}
    return [p for p in of_postgres if p.parent not in pids]


def by_title(*words: str) -> ProcessSelector:
    """Return a selector for processes whose title contains one of `words`."""
    return lambda found: [p for p in found if any(word in p.command for word in words)]


def backends(found: list[Process]) -> list[Process]:
    """Client sessions from outside of the pod."""
    return [p for p in found if _BACKEND.match(p.command)]


def send(targets: Iterable[Process], sign: signal.Signals) -> None:
    """Send the signal to each process that still exists."""
    for process in targets:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, sign)


@dataclass(frozen=True, slots=True)
class InstanceLocation:
    """One instance: its pod, its node, and the folder of its volume on this machine (None where it is elsewhere)."""

    instance: str
    uid: str
    node: str
    volume: Path | None

    def processes(self) -> list[Process]:
        return processes(self.uid)

    def first_pid(self) -> int:
        """Return the host's ID of the container's PID 1."""
        if (pid := first_process(self.processes())) is None:
            raise DevError(f"{self.instance} has no running container on this machine")
        return pid

    def mount(self) -> Path:
        if self.volume is None:
            raise DevError(f"the volume of {self.instance} is not on this machine")
        return self.volume


def locate(cluster: Contender, instance: str) -> InstanceLocation:
    """Find an instance's Pod, node and data volume."""
    pod = cluster.pod(instance)
    claims = [v["persistentVolumeClaim"]["claimName"] for v in pod["spec"]["volumes"] if "persistentVolumeClaim" in v]
    name = cluster.kubectl.require("persistentvolumeclaim", claims[0], cluster.namespace)["spec"].get("volumeName")
    volume = cluster.kubectl.get("persistentvolume", name) if name else None
    path = (volume or {}).get("spec", {}).get("local", {}).get("path")
    return InstanceLocation(instance, pod["metadata"]["uid"], pod["spec"]["nodeName"], Path(path) if path else None)


@dataclass(frozen=True, slots=True)
class ClusterSnapshot:
    """A snapshot of the cluster's topology."""

    cluster: Cluster
    nodes: Nodes
    primary: str
    places: dict[str, InstanceLocation]
    operators: tuple[str, ...]  # uids of the operator's pods

    @classmethod
    def take(cls, cluster: Cluster, nodes: Nodes) -> ClusterSnapshot:
        """Take a snapshot.

        The primary comes from the Lease, since the status may lag. Raises DevError if a Pod is missing.
        """
        primary = holder(cluster.lease_state())
        places = {name: locate(cluster, name) for name in cluster.instances()}
        operators = tuple(p["metadata"]["uid"] for p in cluster.kubectl.list("pod", NAMESPACE, OPERATOR))
        return cls(cluster, nodes, primary, places, operators)

    def named(self, role: str) -> list[InstanceLocation]:
        """The instances of a role, by name."""
        return [p for name, p in sorted(self.places.items()) if (name == self.primary) == (role == "primary")]


def holder(state: dict[str, Any]) -> str:
    """Return the instance that holds the Lease, or ""."""
    return str((state.get("holder") or [""])[0])


def replicas(cluster: Cluster) -> str:
    """The address of the Service that routes to replicas."""
    service = cluster.kubectl.require("service", f"{cluster.name}-ro", cluster.namespace)
    return str(service["spec"]["clusterIP"])


def heal_everything(kubectl: Kubectl, nodes: Nodes) -> None:
    """Remove all faults left by an interrupted run.

    This covers the API server, nodes, network links, stopped processes, the store, volumes, clocks and throttling.

    Raises DevError when the local Kubernetes cannot be brought back.
    """
    nodes.start_api()
    for node in nodes.cluster.nodes:
        nodes.start_node(node.name)
        nodes.heal(node.name)
    slow_api.reset(nodes.cluster)
    slowness.reset(nodes.cluster)
    clock.reset_offsets(nodes.cluster.run)
    if (nodes.cluster.folder / "s3").is_dir():
        nodes.s3().thaw()
    for pod in kubectl.list("pod"):
        send(processes(pod["metadata"]["uid"]), signal.SIGCONT)
    for volume in nodes.cluster.folder.glob("volumes/*/*/mount"):
        thaw(volume)
        for name in (FILL, BALLAST):
            (volume / name).unlink(missing_ok=True)


def clear_faults(name: str) -> None:
    """Remove faults from the named local Kubernetes, if it exists, so that it is not replaced or skipped as broken."""
    # Errors are ignored, because a cluster that cannot be healed should be treated as broken.
    with contextlib.suppress(DevError, OSError), lifecycle.running_cluster(name) as cluster:
        if cluster is not None:
            heal_everything(Kubectl(cluster.kubeconfig), Nodes(cluster))
            wait(f"the recovery of Kubernetes `{name}`", lambda: lifecycle.healthy(cluster) or None, timeout=60)


def fill(volume: Path | None) -> Path:
    """Allocate a volume's free space to one file, and return its path."""
    if volume is None or not volume.is_dir():
        raise DevError("the volume is not on this machine")
    path = volume / FILL
    with path.open("wb") as file:
        size = 1 << 30
        while size >= 4096:
            try:
                os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, size)
            except OSError:
                size >>= 1
    return path
