"""The environment of the history tests: local Kubernetes, the operator from this tree, and a DatabaseCluster."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from bench.history import mutants
from bench.history.archiving import Archive, archives, settings
from bench.history.faults import STALL_TIMEOUT
from bench.history.piece import RECOVERY_TIMEOUT, wait_until_healthy
from bench.history.snapshot import clear_faults, heal_everything
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from dev.clusters import cluster, install
from dev.clusters.cluster import Nodes
from dev.clusters.ownership import own_namespace
from dev.host import DevError
from dev.kubebox import nodeimages


@dataclass(slots=True)
class ClusterUnderTest:
    """The cluster under test.

    `spec` holds extra DatabaseCluster fields. `image` is the required PostgreSQL image, or "" for any. `archive` is
    None if WAL is not archived.
    """

    kubectl: Kubectl
    nodes: Nodes
    cluster: Cluster
    spec: dict[str, Any] = field(default_factory=dict)
    image: str = ""
    archive: Archive | None = None

    def archiving(self) -> None:
        """Enable WAL archiving at the next `ready`, and check the archive after each piece."""
        self.archive = Archive(self.cluster, self.nodes)
        self.spec = {**self.spec, "backup": settings(self.nodes)}

    @classmethod
    def up(cls, name: str, database: str) -> ClusterUnderTest:
        """Start or reuse the named Kubernetes cluster, and install the operator from this tree.

        Faults left by an interrupted run are removed first.
        """
        clear_faults(name)
        kube_cluster = cluster.up(name)
        if kube_cluster.nodes is None:
            raise DevError("these faults need the local Kubernetes of dev/kubebox; CLUSTER=kubebox chooses it")
        kubectl = Kubectl(kube_cluster.kubeconfig)
        images = kube_cluster.load_images()
        install.Helm(kube_cluster.kubeconfig).install(install.values(images))
        return cls(kubectl, kube_cluster.nodes, Cluster(kubectl, database, database), image=images["postgres"])

    @property
    def is_asynchronous(self) -> bool:
        """Whether replication is asynchronous, so that writes can be lost and the Lease names no quorum."""
        return bool(self.spec.get("replication", {}).get("sync", {}).get("mode") == "async")

    def ready(self) -> None:
        """Remove leftover faults, create the DatabaseCluster if necessary, and wait until it is healthy."""
        heal_everything(self.kubectl, self.nodes)
        own_namespace(self.kubectl, self.cluster.namespace)
        resource = self.cluster.get()
        other = resource is not None and any(
            resource["spec"].get(k) != self.spec.get(k) for k in ("replication", "image")
        )
        if other or (resource is not None and archives(self.cluster) != (self.archive is not None)):
            self._remove()  # an interrupted run left another kind, such as one that may lose writes
            resource = None
        if self.archive is not None:
            self.archive.provide()
        if resource is None:
            self.cluster.apply(**self.spec)
        self.cluster.patch({"failover": {"stallTimeout": f"{STALL_TIMEOUT}s", "silenceTimeout": None}})
        # A cluster from an earlier version gets a rolling update, which must finish before the test.
        wait(f"pods of {self.image}", self._runs_current_image, timeout=RECOVERY_TIMEOUT, show=self.cluster.describe)
        self.wait_until_healthy()
        if self.archive is not None:
            self.archive.begin()

    def _runs_current_image(self) -> bool | None:
        labels = f"matriarch.dev/cluster={self.cluster.name}"
        pods = self.kubectl.list("pod", self.cluster.namespace, labels)
        running = {p["spec"]["containers"][0]["image"] for p in pods}
        return (bool(running) and (not self.image or running == {self.image})) or None

    def wait_until_healthy(self) -> None:
        """Wait until all instances are ready and, with a quorum, all replicas vote. Raises DevError on timeout."""
        if self.is_asynchronous:
            self.cluster.wait_ready(timeout=RECOVERY_TIMEOUT)
        else:
            wait_until_healthy(self.cluster)

    def renew(self) -> None:
        """Delete the DatabaseCluster with all its data and recreate it, when it is stuck or its spec has changed."""
        heal_everything(self.kubectl, self.nodes)
        self._remove()
        self.ready()

    def _remove(self) -> None:
        namespace = own_namespace(self.kubectl, self.cluster.namespace)
        with contextlib.suppress(DevError):
            self.kubectl.delete("databasecluster", self.cluster.name, namespace, timeout=60)
        self.kubectl.run("delete", "pod", "--all", "-n", namespace, "--force", "--grace-period=0", timeout=60)
        self.kubectl.run("annotate", "secret", "--all", "matriarch.dev/saved=true", "--overwrite", "-n", namespace)
        self.kubectl.run("delete", "backup,pvc,secret,lease", "--all", "-n", namespace, timeout=120)

    @contextlib.contextmanager
    def mutated(self, mutant: str) -> Iterator[None]:
        """Within the block, new DatabaseClusters run the image with this bug."""
        image = mutants.build_image(mutant)
        nodeimages.load(self.nodes.cluster, [image.archive])
        original = self.spec, self.image
        # A wrongly elected primary must keep the WAL since the fork, or its replicas cannot follow it.
        parameters = {"wal_keep_size": "256MB"}
        self.spec = {**self.spec, "image": image.name, "parameters": parameters}
        self.image = image.name
        try:
            yield
        finally:
            self.spec, self.image = original
