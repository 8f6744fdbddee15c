"""A namespace on a real API server in which a DatabaseCluster is reconciled.

There are no nodes, agents or other controllers. `ClusterWorld` acts as the kubelet or the garbage collector where a
test needs them.
"""

from __future__ import annotations

import time
import uuid
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import pytest

from dev.clients.kubectl import Kubectl, KubectlError
from dev.host import PROJECT
from dev.servers.apiserver import ApiServer
from matriarch.controller.agent_client import AgentClient
from matriarch.controller.cluster.gather import LISTED
from matriarch.controller.cluster.reconcile import reconcile_cluster
from matriarch.controller.env import Env
from matriarch.controller.queue import Key, WorkQueue
from matriarch.controller.settings import MANAGER, Settings
from matriarch.kube.client import Kube, Object
from matriarch.kube.config import connection
from matriarch.kube.events import Recorder
from matriarch.resources import names
from tests.apiserver.backup_world import supply_key

IMAGE = "localhost/matriarch/postgres:test"
SPEC: dict[str, Any] = {"version": "17", "instances": 3, "storage": {"size": "1Gi"}}

KEPT = {"PersistentVolumeClaim", "Lease"}
KEPT_SECRETS = {"orders-ca", "orders-app", "orders-superuser"}

EXPECTED = {
    *(("Pod", f"orders-{i}") for i in (1, 2, 3)),
    *(("PersistentVolumeClaim", f"orders-{i}") for i in (1, 2, 3)),
    *(("EndpointSlice", n) for n in ("orders-rw", "orders-ro", "orders-r", "orders-1", "orders-2", "orders-3")),
    *(("Service", n) for n in ("orders-rw", "orders-ro", "orders-r", "orders-members")),
    *(("Secret", n) for n in ("orders-ca", "orders-app", "orders-insights", "orders-backup-tls", "orders-replica-tls")),
    *(("Secret", f"orders-{i}-tls") for i in (1, 2, 3)),
    *((k, n) for k in ("ServiceAccount", "Role", "RoleBinding") for n in ("orders", "orders-backup")),
    ("Lease", "orders"),
    ("ConfigMap", "orders-config"),
    ("PodDisruptionBudget", "orders"),
}


class ControllerCrash(BaseException):
    """Simulates a crash of the controller process."""


class CrashingKube(Kube):
    """An API client that simulates a controller crash before write number `crash_before`."""

    crash_before: int | None = None
    changes: int = 0

    async def _call(self, method: str, path: str, **rest: Any) -> Object:
        if method != "GET":
            self.changes += 1
            if self.changes == self.crash_before:
                raise ControllerCrash
        return await super()._call(method, path, **rest)


@dataclass
class ClusterWorld:
    """A namespace with a controller that the test runs step by step."""

    kube: CrashingKube
    env: Env
    namespace: str
    name: str = "orders"

    @property
    def key(self) -> Key:
        return Key("DatabaseCluster", self.namespace, self.name)

    async def create(self, **spec: Any) -> Object:
        await supply_key(self.kube, self.namespace, self.name, spec)
        metadata = {"name": self.name, "namespace": self.namespace}
        if spec.get("backup"):  # No node runs the Job that searches the stores.
            spec["bootstrap"] = {"fromStore": "Never", **spec.get("bootstrap", {})}
        return await self.kube.create({"kind": "DatabaseCluster", "metadata": metadata, "spec": {**SPEC, **spec}})

    async def change(self, **spec: Any) -> Object:
        return await self.kube.patch("DatabaseCluster", self.namespace, self.name, {"spec": spec})

    async def resource(self) -> Object:
        cluster = await self.kube.get("DatabaseCluster", self.namespace, self.name)
        assert cluster is not None
        return cluster

    async def status(self) -> Object:
        return (await self.resource()).get("status") or {}

    async def condition(self, kind: str) -> Object | None:
        return next((c for c in (await self.status()).get("conditions") or () if c["type"] == kind), None)

    async def reconcile(self, times: int = 1) -> float | None:
        requeue_after = None
        for _ in range(times):
            requeue_after = await reconcile_cluster(self.key, self.env)
        return requeue_after

    async def get(self, kind: str, name: str) -> Object | None:
        return await self.kube.get(kind, self.namespace, name)

    async def objects(self) -> dict[tuple[str, str], Object]:
        """Return all objects that carry the cluster's label."""
        found = {}
        for kind in (*LISTED, "Lease"):
            for o in await self.kube.list(kind, self.namespace, {names.CLUSTER_LABEL: self.name}):
                found[kind, o["metadata"]["name"]] = o
        return found

    async def bind(self, claim: str) -> None:
        """Act as the provisioner: bind the claim."""
        await self.kube.patch(
            "PersistentVolumeClaim", self.namespace, claim, {"status": {"phase": "Bound"}}, subresource="status"
        )

    async def bind_all(self) -> None:
        for claim in await self.kube.list("PersistentVolumeClaim", self.namespace):
            await self.bind(claim["metadata"]["name"])

    async def release_claims(self) -> None:
        """Act as the PVC protection controller: remove the finalizers of deleted claims."""
        for claim in await self.kube.list("PersistentVolumeClaim", self.namespace):
            if "deletionTimestamp" in claim["metadata"]:
                merge = {"metadata": {"finalizers": None}}
                await self.kube.patch("PersistentVolumeClaim", self.namespace, claim["metadata"]["name"], merge)

    async def collect_garbage(self, uid: str) -> None:
        """Act as the garbage collector: delete the objects owned by `uid`."""
        for (kind, name), obj in (await self.objects()).items():
            if any(o["uid"] == uid for o in obj["metadata"].get("ownerReferences") or ()):
                await self.kube.delete(kind, self.namespace, name)


def install_crds(kubectl: Kubectl) -> None:
    """Apply the CRDs and wait until they are served."""
    kubectl.run("apply", "--server-side", "--force-conflicts", "-f", PROJECT / "crds")
    deadline = time.monotonic() + 30
    while True:
        try:
            kubectl.run("get", "databaseclusters,backups,backupschedules,restores", "-A")
        except KubectlError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)
        else:
            return


@pytest.fixture(scope="session")
def definitions(kubectl: Kubectl) -> None:
    """Install the project's CRDs."""
    install_crds(kubectl)


@pytest.fixture
async def cluster_world(
    api_server: ApiServer, definitions: None, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[ClusterWorld]:
    monkeypatch.setenv("KUBECONFIG", str(api_server.kubeconfig))
    kube = CrashingKube(connection(api_server.kubeconfig), manager=MANAGER)
    namespace = f"t-{uuid.uuid4().hex[:8]}"
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    await kube.create({"kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})
    settings = Settings(postgres_images={"17": IMAGE}, namespace=namespace, watch_namespace=namespace, probe_port=0)
    agents = AgentClient()
    yield ClusterWorld(kube, Env(kube, agents, Recorder(kube, MANAGER), WorkQueue(), settings), namespace)
    await agents.close()
    await kube.close()
