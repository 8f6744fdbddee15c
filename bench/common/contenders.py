"""Set up Kubernetes and the clusters under test: Matriarch and its peers."""

from __future__ import annotations

import platform
import threading
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast
from urllib.parse import urlsplit, urlunsplit

from bench.availability.runs import RECOVERY_TIMEOUT
from bench.cloudnative_pg.cluster import CloudNativePG
from bench.cloudnative_pg.manifests import benchmark_spec
from bench.history import archiving
from bench.history.snapshot import clear_faults
from bench.patroni.cluster import Patroni
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster, Database, cluster_manifest
from dev.clusters import cluster as kube_clusters
from dev.clusters import install
from dev.clusters.ownership import own_namespace
from dev.host import PROJECT, DevError, run, say, succeeds
from dev.kubebox import cluster as lifecycle
from dev.kubebox import names

if TYPE_CHECKING:
    from bench.patroni.manifests import Settings
    from dev.clusters.cluster import KubeCluster, Nodes

PATRONI = "patroni"
CLOUDNATIVE_PG = "cloudnative-pg"
DEMO = "demo"
OWN = "failover"
VOLUME = "4Gi"
"""Each promotion leaves an extra WAL segment until it ages out, and a series has many promotions."""
_CREATION_SLOTS = threading.Semaphore(4)
"""Limits concurrent creation of peer clusters. When sixteen started on two CPUs, one never elected a leader."""


def cluster_name(given: str | None, *, demo_is_up: bool) -> str:
    """Choose the local Kubernetes: the given one, else the demo's if it is running, else the benchmarks' own."""
    return given or (DEMO if demo_is_up else OWN)


def kubernetes(given: str | None) -> KubeCluster:
    """Reuse or start a Kubernetes cluster. It stays up for the next run.

    Faults left by a killed run are removed, such as a stopped API server, a partition or a full volume.
    """
    clear_faults(given or DEMO)
    demo = names.registered().get(DEMO)
    name = cluster_name(given, demo_is_up=demo is not None and lifecycle.healthy(demo))
    if name == DEMO and demo is not None and not given:
        return kube_clusters.find(DEMO)  # `up` could replace the user's demo cluster if it responds slowly
    if not given:
        clear_faults(name)
    kube_cluster = kube_clusters.up(name)
    if name != DEMO:
        say(f"Kubernetes `{name}` stays up for the next run; `make cluster-down NAME={name}` deletes it")
    return kube_cluster


def revision() -> str:
    """Return the last commit that changed the product, with "+" for uncommitted changes, or "" without Git."""
    if not succeeds("git", "-C", PROJECT, "rev-parse"):
        return ""
    paths = ("--", "operator", "images")
    dirty = "" if succeeds("git", "-C", PROJECT, "diff", "--quiet", "HEAD", *paths) else "+"
    return run("git", "-C", PROJECT, "log", "-1", "--format=%h", *paths).strip() + dirty


def machine() -> str:
    """The machine in one line."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = [text.split(":", 1)[1].strip() for text in lines if text.startswith("model name")]
    memory = Path("/proc/meminfo").read_text().split()[1]
    cpu = models[0] if models else platform.machine()
    return f"{len(models)} × {cpu}, {int(memory) / 2**20:.0f} GiB, {platform.system()} {platform.release()}"


@dataclass(slots=True)
class Matriarch:
    """A three-instance DatabaseCluster, built from this tree. `archive` enables WAL archiving to S3."""

    kube_cluster: KubeCluster
    namespace: str
    name: str
    pooler: bool = False
    archive: bool = False
    store: bool = False  # a backup store without WAL archiving
    limits: dict[str, str] = field(default_factory=dict)
    images: dict[str, str] = field(default_factory=dict)

    @property
    def kubectl(self) -> Kubectl:
        return Kubectl(self.kube_cluster.kubeconfig)

    @property
    def cluster(self) -> Cluster:
        return Cluster(self.kubectl, self.namespace, self.name)

    def prepare(self) -> None:
        """Install the operator, and wait until every instance is ready on the current image."""
        self._install()
        if self.cluster.get() is None:
            own_namespace(self.kubectl, self.namespace)
            say(f"creating the DatabaseCluster {self.namespace}/{self.name}")
        if self.archive or self.store:
            archiving.Archive(self.cluster, self._nodes).provide()
        self.cluster.apply(**self._spec())
        wait("every instance on the current image", self._current, timeout=RECOVERY_TIMEOUT, show=self.cluster.describe)
        self.cluster.wait_ready(timeout=RECOVERY_TIMEOUT)

    def _install(self) -> None:
        if not self.images:
            self.images = self.kube_cluster.load_images()
            install.Helm(self.kube_cluster.kubeconfig).install(install.values(self.images))

    @property
    def _nodes(self) -> Nodes:
        if self.kube_cluster.nodes is None:
            raise DevError("--archive needs the local Kubernetes of dev/kubebox, for its S3 server")
        return self.kube_cluster.nodes

    def _spec(self) -> dict[str, Any]:
        spec: dict[str, Any] = {"storage": {"size": VOLUME}}
        if self.pooler:
            spec["pooler"] = {}
        if self.archive:
            spec["backup"] = archiving.settings(self._nodes)
        elif self.store:
            spec["backup"] = {"stores": archiving.settings(self._nodes)["stores"]}
        if self.limits:
            spec["resources"] = {**cluster_manifest(self.name)["spec"]["resources"], "limits": self.limits}
        return spec

    def _current(self) -> bool:
        instances = self.cluster.instances()
        pods = [self.kubectl.get("pod", name, self.namespace) for name in instances]  # None: it is being replaced
        used = {pod and pod["spec"]["containers"][0]["image"] for pod in pods}
        return len(instances) == 3 and used == {self.images["postgres"]}

    def recover(self, *, healed: bool) -> None:
        """Replace the cluster if it did not recover."""
        if not healed:
            self.renew()

    def renew(self) -> None:
        """Replace the cluster with an empty one."""
        self._install()
        self.remove()
        self.prepare()

    def remove(self) -> None:
        """Delete the cluster with its volumes and its Lease."""
        self.kubectl.delete("databasecluster", self.name, self.namespace)
        chosen = f"matriarch.dev/cluster={self.name}"
        for kind in ("pod", "persistentvolumeclaim", "lease"):
            self.kubectl.run("delete", kind, "-n", self.namespace, "-l", chosen, "--ignore-not-found", timeout=120)

    def database(self) -> Database:
        """Return the clients' connection, from the Secret's `uri` or `pooler-uri`."""
        if not self.pooler:
            return self.cluster.database()
        description = f"`pooler-uri` in the Secret of {self.name}"
        uri = wait(description, lambda: self.cluster.credentials().get("pooler-uri"), timeout=60)
        return Database(uri, self.kubectl.resolve(uri))


def replaced(uri: str, service: str) -> str:
    """The same uri with another Service of the same namespace as its host."""
    parts = urlsplit(uri)
    host = parts.hostname or ""
    rest = host.partition(".")[2]
    return urlunsplit(parts._replace(netloc=parts.netloc.replace(f"@{host}", f"@{service}.{rest}")))


@dataclass(slots=True)
class Peer:
    """Patroni or CloudNativePG with one of its settings. `image` is that of the instances."""

    kube_cluster: KubeCluster
    namespace: str
    settings: str
    image: str
    limits: dict[str, str] = field(default_factory=dict)
    product: str = PATRONI

    @property
    def cluster(self) -> Patroni | CloudNativePG:
        kind = Patroni if self.product == PATRONI else CloudNativePG
        return kind(Kubectl(self.kube_cluster.kubeconfig), self.namespace)

    def renew(self) -> None:
        """Recreate the three-instance cluster, with one retry."""
        with _CREATION_SLOTS:
            try:
                self._make()
            except DevError as e:
                say(f"{self.namespace} did not come up: {e}")
                self._make()

    def _make(self) -> None:
        say(f"creating a {self.product} cluster in {self.namespace}, settings {self.settings}")
        cluster = self.cluster
        if isinstance(cluster, Patroni):
            cluster.create(self.image, cast("Settings", self.settings), VOLUME, self.limits)
            cluster.wait_ready(timeout=120)
            return
        own_namespace(cluster.kubectl, self.namespace)
        cluster.remove()
        resources = cluster_manifest(cluster.name)["spec"]["resources"] | {"limits": self.limits}
        cluster.create(self.image, benchmark_spec(self.settings, VOLUME, resources))
        cluster.wait_ready(timeout=RECOVERY_TIMEOUT)  # It creates one instance after the other.

    def remove(self) -> None:
        self.cluster.remove()

    def recover(self, *, healed: bool) -> None:
        """Reset the cluster, so that one run does not affect the next."""
        if healed:
            self.cluster.forget_crashes()
        else:
            self.renew()
