"""A CloudNativePG cluster, controlled through its resource."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from bench.availability.placement import is_ready
from bench.cloudnative_pg.manifests import GROUP, cluster_objects
from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Database
from dev.host import DevError

KIND = f"clusters.{GROUP}"
_HEALTHY = "Cluster in healthy state"
_STREAMING = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND usename = 'streaming_replica'"


@dataclass(frozen=True, slots=True)
class CloudNativePG:
    kubectl: Kubectl
    namespace: str
    name: str = "peer"

    @property
    def agent(self) -> str:
        return "manager instance run"

    @property
    def volume(self) -> str:
        return "/var/lib/postgresql/data"

    @property
    def primary(self) -> str:
        if not (name := self._status().get("currentPrimary")):
            raise DevError("CloudNativePG has no primary")
        return str(name)

    def instances(self) -> Sequence[str]:
        return list(self._status().get("instanceNames", ()))

    def epoch(self) -> int:
        return int(self._status()["timelineID"])

    def pod(self, instance: str) -> Object:
        return self.kubectl.require("pod", instance, self.namespace)

    def node_of(self, instance: str) -> str:
        return str(self.pod(instance)["spec"]["nodeName"])

    def database(self) -> Database:
        uri = self.kubectl.secret(f"{self.name}-app", self.namespace)["uri"]
        return Database(uri, self.kubectl.resolve(uri))

    def as_superuser(self, script: str, database: str = "postgres") -> str:
        container = (self.primary, "-n", self.namespace, "-c", "postgres")
        psql = ("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", database)
        return self.kubectl.run("exec", "-i", *container, "--", *psql, stdin=script).strip()

    def create(self, image: str, spec: Object) -> None:
        """Retries while the webhook of a new operator does not respond."""
        objects = cluster_objects(self.name, image, spec)
        wait("the new Cluster", lambda: self.kubectl.apply(*objects, namespace=self.namespace), timeout=60, poll=2)

    def remove(self) -> None:
        self.kubectl.delete(KIND, self.name, self.namespace)
        selection = ("-n", self.namespace, "-l", f"cnpg.io/cluster={self.name}", "--ignore-not-found")
        self.kubectl.run("delete", "pod", *selection, "--grace-period=1", timeout=120)
        self.kubectl.run("delete", "job,persistentvolumeclaim,service,secret", *selection, timeout=120)

    def wait_ready(self, *, timeout: float = 180) -> Object:
        def healthy() -> Object | None:
            pods = self._pods()
            if not pods or not all(map(is_ready, pods)):
                return None
            resource = self.kubectl.require(KIND, self.name, self.namespace)
            status = resource["status"]
            switching = status.get("currentPrimary") != status.get("targetPrimary")
            if switching or status.get("phase") != _HEALTHY or len(pods) != resource["spec"]["instances"]:
                return None
            # A replica is ready before it streams.
            return resource if int(self.as_superuser(_STREAMING)) == len(pods) - 1 else None

        return wait("CloudNativePG with all replicas streaming", healthy, timeout=timeout, poll=1.0, show=self.describe)

    def forget_crashes(self) -> None:
        """Replace every Pod whose container has restarted, so that the kubelet's back-off cannot prolong a run."""
        for pod in self._pods():
            if any(container["restartCount"] for container in pod["status"].get("containerStatuses", ())):
                self.kubectl.delete("pod", pod["metadata"]["name"], self.namespace, timeout=300)
                self.wait_ready(timeout=300)

    def hand_over(self, instance: str) -> None:
        """Request a switchover through the status, as `kubectl cnpg promote` does."""
        status = {
            "targetPrimary": instance,
            "targetPrimaryTimestamp": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}",
            "phase": "Switchover in progress",
        }
        patch = ("--subresource=status", "--type=merge", "-p", json.dumps({"status": status}))
        self.kubectl.run("patch", KIND, self.name, "-n", self.namespace, *patch)

    def wait_primary(self, instance: str, *, timeout: float = 60) -> None:
        wait(f"{instance} as primary", lambda: self.primary == instance, timeout=timeout, poll=1.0, show=self.describe)

    def describe(self) -> str:
        return self.kubectl.run("get", f"{KIND},pods", "-n", self.namespace)

    def _status(self) -> Object:
        return dict(self.kubectl.require(KIND, self.name, self.namespace).get("status", {}))

    def _pods(self) -> list[Object]:
        return self.kubectl.list("pod", self.namespace, f"cnpg.io/cluster={self.name},cnpg.io/podRole=instance")
