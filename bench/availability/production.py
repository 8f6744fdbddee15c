"""The production sample as a contender, in the state of a cluster that has run for a while."""

from __future__ import annotations

import base64
import os
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

import yaml

from bench.availability.runs import RECOVERY_TIMEOUT
from dev.clients.kubectl import Kubectl, Object, has_condition, wait
from dev.clients.product import Cluster, Database
from dev.clusters.ownership import delete_namespace, own_namespace
from dev.host import PROJECT, say
from tests.e2e.aged import recycle_wal
from tests.e2e.operations import maintenance_window

if TYPE_CHECKING:
    from dev.clusters.cluster import KubeCluster

SAMPLE = PROJECT / "manifests/samples/cluster-production.yaml"


@dataclass(frozen=True, slots=True)
class ProductionSample:
    """Only the store's address, the Secrets and the time of maintenance differ from the sample."""

    kube_cluster: KubeCluster
    namespace: str

    @property
    def cluster(self) -> Cluster:
        return Cluster(Kubectl(self.kube_cluster.kubeconfig), self.namespace, "orders")

    def apply(self, *, is_window_open: bool = False) -> dict[str, Object]:
        """Create the bucket, the Secrets and the sample's resources. Return the latter by kind."""
        manifests = {manifest["kind"]: manifest for manifest in yaml.safe_load_all(SAMPLE.read_text())}
        server = self.kube_cluster.s3()
        store = manifests["DatabaseCluster"]["spec"]["backup"]["stores"][0]["s3"]
        store["endpoint"] = server.endpoint
        store["prefix"] += f"-{time.time_ns()}"  # The cluster would otherwise restore an earlier run's data.
        del store["region"]
        server.make_bucket(store["bucket"])
        manifests["MaintenanceSchedule"]["spec"]["window"] = maintenance_window(is_open=is_window_open)
        self.cluster.kubectl.apply(
            _secret("orders-s3", ACCESS_KEY_ID=server.access_key, SECRET_ACCESS_KEY=server.secret_key),
            _secret("orders-backup-key", key=base64.b64encode(os.urandom(32)).decode()),
            *manifests.values(),
            namespace=self.namespace,
        )
        return manifests

    def prepare(self) -> None:
        """Create the cluster, and wait for its pooler, its first backup and recycled WAL files."""
        cluster = self.cluster
        own_namespace(cluster.kubectl, self.namespace)
        if cluster.get() is None:
            say(f"creating the production sample in {self.namespace}")
            self.apply()
        cluster.wait_ready(timeout=RECOVERY_TIMEOUT)
        wait("the pooler and the first backup", self._is_complete, timeout=RECOVERY_TIMEOUT, show=cluster.describe)
        recycle_wal(cluster)

    def _is_complete(self) -> bool:
        schedule = self.cluster.kubectl.require("backupschedule", "orders-nightly", self.namespace)
        has_backup = "lastSuccess" in schedule.get("status", {})
        return has_backup and has_condition(self.cluster.get(), "PoolerAvailable")

    def database(self) -> Database:
        """Return the connection that the sample recommends, which is through the pooler."""
        uri = self.cluster.credentials()["pooler-uri"]
        return Database(uri, self.cluster.kubectl.resolve(uri))

    def recover(self, *, healed: bool) -> None:
        """Replace the cluster if it did not recover."""
        if not healed:
            self.remove()
            self.prepare()

    def remove(self) -> None:
        delete_namespace(self.cluster.kubectl, self.namespace)


def _secret(name: str, **data: str) -> Object:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}
