"""The Patroni cluster under test, controlled through Patroni's own interfaces."""

from __future__ import annotations

import contextlib
import json
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from bench.availability.placement import is_ready
from bench.patroni.manifests import LABELS, NAME, REST_PORT, VOLUME, Settings, objects
from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Database, cluster_manifest
from dev.clusters.cluster import KubeCluster
from dev.clusters.ownership import own_namespace
from dev.containers import images
from dev.host import DevError
from dev.kubebox import nodeimages

CONTAINERFILE = Path(__file__).with_name("Containerfile")
SELECTOR = ",".join(f"{key}={value}" for key, value in LABELS.items())


def load_image(kube_cluster: KubeCluster) -> str:
    """Build the Patroni image if necessary, load it on every node, and return its name."""
    if kube_cluster.nodes is None:
        raise DevError("the peer is measured on the local Kubernetes alone (CLUSTER=kubebox)")
    image = images.build_file("patroni", CONTAINERFILE)
    nodeimages.load(kube_cluster.nodes.cluster, [image.archive])
    return image.name


@dataclass(frozen=True, slots=True)
class Patroni:
    """Three instances in one namespace."""

    kubectl: Kubectl
    namespace: str

    @property
    def agent(self) -> str:
        return "bin/patroni"

    @property
    def volume(self) -> str:
        return VOLUME

    @property
    def primary(self) -> str:
        if not (leader := self._leader()):
            raise DevError("Patroni has no leader")
        return leader

    def _leader(self) -> str:
        """Return the holder of the leader key, or "" if there is none, as during a switchover."""
        endpoints = self.kubectl.get("endpoints", NAME, self.namespace) or {}
        return str(endpoints.get("metadata", {}).get("annotations", {}).get("leader") or "")

    def instances(self) -> Sequence[str]:
        return [f"{NAME}-{number}" for number in range(3)]

    def epoch(self) -> int:
        """Return the primary's timeline."""
        return int(self.database().value("SELECT pg_walfile_name(pg_current_wal_lsn())")[:8], 16)

    def pod(self, instance: str) -> Object:
        return self.kubectl.require("pod", instance, self.namespace)

    def node_of(self, instance: str) -> str:
        return str(self.pod(instance)["spec"]["nodeName"])

    def database(self) -> Database:
        uri = self.kubectl.secret(NAME, self.namespace)["uri"]
        return Database(uri, self.kubectl.resolve(uri))

    def create(self, image: str, settings: Settings, size: str, limits: Mapping[str, str]) -> None:
        """Create a cluster with these settings, after deleting any existing one with its volumes."""
        self.remove()
        own_namespace(self.kubectl, self.namespace)
        small = cluster_manifest("any")["spec"]  # the same requests as Matriarch
        passwords = {name: secrets.token_hex(16) for name in ("superuser", "replication", "password")}
        manifests = objects(
            image=image,
            namespace=self.namespace,
            settings=settings,
            passwords=passwords,
            requests=small["resources"]["requests"],
            size=size,
            limits=limits,
        )
        self.kubectl.apply(*manifests, namespace=self.namespace)

    def remove(self) -> None:
        """Delete all of the cluster's objects."""
        if self.kubectl.get("namespace", self.namespace) is None:
            return
        where = ("-n", self.namespace, "-l", SELECTOR, "--ignore-not-found")
        # Revoke RBAC first: a Patroni process can outlive its Pod object and write keys that the next cluster would
        # see.
        self.kubectl.run("delete", "rolebinding,statefulset", *where, timeout=120)
        self.kubectl.run("delete", "pod", *where, "--grace-period=0", "--force", timeout=120)
        kinds = "persistentvolumeclaim,service,endpoints,configmap,secret,role,serviceaccount"
        self.kubectl.run("delete", kinds, *where, timeout=120)

    def address(self) -> str:
        """Return the address of the Service that routes to the leader."""
        return str(self.kubectl.require("service", NAME, self.namespace)["spec"]["clusterIP"])

    def pods(self) -> list[Object]:
        return self.kubectl.list("pod", self.namespace, SELECTOR)

    def wait_ready(self, *, timeout: float = 180) -> Object:
        address = wait("Patroni's Service", self.address, timeout=timeout, poll=1.0)

        def seen() -> Object | None:
            reported = members(address)
            if not is_healthy(reported) or sum(is_ready(pod) for pod in self.pods()) != len(self.instances()):
                return None
            return {"members": reported}

        return wait("Patroni with all members streaming", seen, timeout=timeout, poll=1.0, show=self.describe)

    def forget_crashes(self) -> None:
        """Replace every Pod whose container has restarted, to reset the kubelet's back-off.

        The first restart is immediate, but later ones wait 10 s, 20 s and so on. Earlier runs would otherwise inflate
        Patroni's outage.
        """
        for pod in self.pods():
            if any(one["restartCount"] for one in pod["status"].get("containerStatuses", ())):
                self.kubectl.delete("pod", pod["metadata"]["name"], self.namespace)

    def hand_over(self, instance: str) -> None:
        request = {"leader": self.primary, "candidate": instance}
        with contextlib.closing(HTTPConnection(self.address(), REST_PORT, timeout=5)) as leader:
            try:
                # The response comes only after the switchover.
                leader.request("POST", "/switchover", json.dumps(request))
            except OSError as e:
                raise DevError(f"cannot request a Patroni switchover to {instance}: {e}") from e

    def wait_primary(self, instance: str, *, timeout: float = 60) -> None:
        wait(f"{instance} as primary", lambda: self._leader() == instance, timeout=timeout, show=self.describe)

    def describe(self) -> str:
        return "\n".join(json.dumps(member) for member in members(self.address())) or "no leader answers"


def members(address: str) -> list[dict[str, Any]]:
    """Return the members that the leader reports, or [] if it does not answer."""
    try:
        with contextlib.closing(HTTPConnection(address, REST_PORT, timeout=2)) as leader:
            leader.request("GET", "/cluster")
            members: list[dict[str, Any]] = json.load(leader.getresponse())["members"]
    except (OSError, HTTPException, ValueError, KeyError):
        return []
    return members


def is_healthy(members: Sequence[dict[str, Any]]) -> bool:
    """Whether there is one running leader, and two standbys that stream on its timeline and count for commits."""
    leaders = [m for m in members if m.get("role") == "leader" and m.get("state") == "running"]
    standbys = [
        m
        for m in members
        if m.get("role") in {"quorum_standby", "sync_standby"}
        and m.get("state") == "streaming"
        and leaders
        and m.get("timeline") == leaders[0].get("timeline")
    ]
    return len(leaders) == 1 and len(standbys) == 2
