"""Idempotent fault injection for a local cluster, for tests and manual experiments.

Killing a node simulates a power loss. Its link is cut first, so that peers get no FIN or RST, and then all its
processes are killed. Cutting the link alone leaves the node running but isolated.
"""

from __future__ import annotations

import os
import signal

from dev.host import DevError
from dev.kubebox import controlplane, network, node
from dev.kubebox.api import Api
from dev.kubebox.names import Cluster
from dev.kubebox.network import Direction
from dev.kubebox.processes import Processes
from dev.toolchain import programs


def kill_node(cluster: Cluster, name: str) -> None:
    """Cut a node's link and kill all its processes. Its disk is kept."""
    target = cluster.node(name)
    if target.netns_path.exists():
        network.cut(target)
        node.kill_all(target)


def start_node(cluster: Cluster, name: str) -> None:
    """Restart a node after `kill_node`, and restore its link. Does nothing if the node is running."""
    target = cluster.node(name)
    processes = Processes(cluster.folder)
    if processes.pid(f"{target.name}-kubelet") is None:
        node.kill_all(target)
        node.forget(target)
    network.heal(target)
    node.start(target, processes, programs.ensure("kubebox"))


def cut_link(cluster: Cluster, name: str, direction: Direction = Direction.BOTH) -> None:
    """Silently drop the node's outgoing packets, incoming packets, or both."""
    network.cut(cluster.node(name), direction)


def refuse_link(cluster: Cluster, name: str) -> None:
    """Reset or refuse all connections to and from the node's Pods, as a firewall would."""
    network.refuse(cluster.node(name))


def heal_link(cluster: Cluster, name: str) -> None:
    """Restore the node's connectivity."""
    network.heal(cluster.node(name))


def stop_api_server(cluster: Cluster, *, freeze: bool = False) -> None:
    """Kill the API server (connections are refused), or freeze it (calls hang, as under overload)."""
    processes = Processes(cluster.folder)
    if freeze:
        pid = processes.pid(controlplane.API_SERVER)
        if pid is None:
            raise DevError("the API server is stopped; only a running one can be frozen")
        os.kill(pid, signal.SIGSTOP)
    else:
        processes.stop(controlplane.API_SERVER)


def start_api_server(cluster: Cluster, timeout: float = 120.0) -> None:
    """Restart or thaw etcd and the API server, and wait until the API server is ready."""
    processes = Processes(cluster.folder)
    for name in (controlplane.ETCD, controlplane.API_SERVER):
        pid = processes.pid(name)
        if pid is not None:
            os.kill(pid, signal.SIGCONT)
        processes.restart(name)
    api = Api(cluster)
    try:
        processes.wait(controlplane.API_SERVER, api.ready, timeout, "the API server's readiness")
    finally:
        api.close()
