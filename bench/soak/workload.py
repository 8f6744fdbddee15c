"""Deploy the production sample with frequent backups, and run the soak's operations on it."""

from __future__ import annotations

import base64
import os
import uuid
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import yaml

from dev.clients.kubectl import Kubectl, Object, has_condition, wait
from dev.clients.product import Cluster, Database, resource
from dev.clusters import install
from dev.clusters.cluster import KubeCluster
from dev.clusters.ownership import own_namespace
from dev.host import PROJECT, DevError

NAMESPACE = "bench-soak"
SCHEDULE = "orders-nightly"
ROLE = "orders-analytics"
# A switchover restarts the old primary's archiver and monitor. Those of the third instance run throughout.
SWITCHING = ("orders-1", "orders-2")
START_TIMEOUT, STEP_TIMEOUT = 420, 240  # seconds


@dataclass(frozen=True, slots=True)
class Workload:
    cluster: Cluster
    bucket: str

    def status(self, kind: str, name: str) -> Object:
        return dict(self.cluster.kubectl.require(kind, name, NAMESPACE).get("status", {}))

    def pooled(self, secret: str = "orders-app") -> Database:
        uri = self.cluster.kubectl.secret(secret, NAMESPACE)["pooler-uri"]
        return Database(uri, self.cluster.kubectl.resolve(uri))

    def rotate(self) -> None:
        """Rotate a role's password, and log in with the new one."""
        request = self._request("databaserole", ROLE, "matriarch.dev/rotate")

        def is_done() -> bool:
            return bool(self.status("databaserole", ROLE).get("password", {}).get("rotationRequest") == request)

        wait("the rotation", is_done, timeout=STEP_TIMEOUT, poll=2)
        self.pooled(f"{ROLE}-credentials").value("SELECT 1")

    def drill(self) -> None:
        request = self._request("backupschedule", SCHEDULE, "matriarch.dev/drill")

        def result() -> Object | None:
            status = self.status("backupschedule", SCHEDULE)
            drill = status.get("drill", {})
            return status.get("lastDrill") if drill.get("handled") == request and not drill.get("active") else None

        record = wait("the end of the drill", result, timeout=STEP_TIMEOUT, poll=2)
        if record["result"] != "Passed":
            raise DevError(f"{record['reason']}: {record.get('message')}")

    def switch_over(self) -> None:
        primary = self.cluster.primary
        target = next(name for name in SWITCHING if name != primary)
        self.cluster.hand_over(target)
        self.cluster.wait_primary(target, timeout=STEP_TIMEOUT)
        self.cluster.wait_ready(timeout=STEP_TIMEOUT)

    def suspend_backups(self) -> None:
        self.cluster.kubectl.patch("backupschedule", SCHEDULE, NAMESPACE, {"spec": {"suspend": True}})

    def _request(self, kind: str, name: str, annotation: str) -> str:
        request = uuid.uuid4().hex
        self.cluster.kubectl.patch(kind, name, NAMESPACE, {"metadata": {"annotations": {annotation: request}}})
        return request


def manifests(endpoint: str, bucket: str) -> list[Object]:
    """Return the production sample with a local store and short retention, and a role to rotate."""
    cluster, schedule, maintenance = yaml.safe_load_all(
        (PROJECT / "manifests/samples/cluster-production.yaml").read_text()
    )
    backup = cluster["spec"]["backup"]
    backup["stores"][0]["s3"] |= {"endpoint": endpoint, "bucket": bucket}
    del backup["stores"][0]["s3"]["region"]
    backup["walArchive"]["recoveryWindowDays"] = 0
    schedule["spec"] |= {"cron": "*/2 * * * *", "retention": {"count": 3}}
    del schedule["spec"]["drill"]  # the results must not depend on the time of day
    maintenance["spec"]["window"]["start"] = f"{datetime.now(UTC) + timedelta(hours=20):%H:%M}"
    role = {"cluster": "orders", "name": "analytics", "preset": "read-only", "password": {"overlapMinutes": 5}}
    return [cluster, schedule, maintenance, resource("DatabaseRole", ROLE, role)]


def deploy(kube_cluster: KubeCluster) -> Workload:
    """Install the operator and the sample, and wait for the first backup."""
    kubectl = Kubectl(kube_cluster.kubeconfig)
    s3 = kube_cluster.s3()
    install.Helm(kube_cluster.kubeconfig).install(install.values(kube_cluster.load_images()))
    own_namespace(kubectl, NAMESPACE, empty=True)
    cluster = Cluster(kubectl, NAMESPACE, "orders")
    workload = Workload(cluster, f"soak-{uuid.uuid4().hex[:8]}")  # the sample would restore an earlier run's backups
    s3.make_bucket(workload.bucket)
    kubectl.apply(
        _secret("orders-s3", ACCESS_KEY_ID=s3.access_key, SECRET_ACCESS_KEY=s3.secret_key),
        _secret("orders-backup-key", key=base64.b64encode(os.urandom(32)).decode()),
        *manifests(s3.endpoint, workload.bucket),
        namespace=NAMESPACE,
    )
    cluster.wait_ready(timeout=START_TIMEOUT)
    for description, is_ready in {
        "the pooler": lambda: has_condition(cluster.get(), "PoolerAvailable"),
        "WAL archiving": lambda: has_condition(cluster.get(), "ArchivingWal"),
        "the role": lambda: has_condition(kubectl.get("databaserole", ROLE, NAMESPACE), "Ready"),
        "the first backup": lambda: "lastSuccess" in workload.status("backupschedule", SCHEDULE),
    }.items():
        wait(description, is_ready, timeout=START_TIMEOUT, poll=1, show=cluster.describe)
    return workload


def _secret(name: str, **data: str) -> Object:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}
