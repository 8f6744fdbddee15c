"""Find and wait for a cluster's writers."""

from __future__ import annotations

from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster


def writer_cluster(cluster: Cluster, name: str) -> Cluster:
    return Cluster(cluster.kubectl, cluster.namespace, f"{cluster.name}-{name}")


def wait_for_writers(cluster: Cluster, *names: str) -> None:
    def is_ready() -> bool:
        found = cluster.get() or {}
        topology = found.get("status", {}).get("topology", {})
        active = [member["name"] for member in topology.get("members", ()) if member["state"] == "Active"]
        links = [link for link in topology.get("links", ()) if link["up"]]
        return has_condition(found, "Ready") and active == list(names) and len(links) == len(names) * (len(names) - 1)

    wait(f"writers {names}", is_ready, timeout=180, show=lambda: str(cluster.status()))
