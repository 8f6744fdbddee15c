"""docs/backup/second-site.md on two Kubernetes clusters: a switchover under writes and a failover after one is lost."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml

from bench.common.load import Load
from dev.clients.dump import dump
from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster, cluster_manifest
from dev.clusters import cluster, install
from dev.host import PROJECT
from tests.e2e.inside import PodShell, condition_of
from tests.e2e.recover.sites import Sites

pytestmark = pytest.mark.timeout(900)

SAMPLE = PROJECT / "manifests" / "samples" / "cluster-two-sites.yaml"
SITE_SLOTS = "SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE 'matriarch_site_%'"


@pytest.fixture
def second_kubernetes(
    nodes: cluster.Nodes, namespace: str, artifacts: Path, request: pytest.FixtureRequest
) -> Iterator[cluster.KubeCluster]:
    """A Kubernetes of one node, with its own operator and the same namespace as the first."""
    name = f"{nodes.cluster.name[:15]}-west"
    try:
        kube_cluster = cluster.up(name, nodes=1)
        install.Helm(kube_cluster.kubeconfig).install(install.values(kube_cluster.load_images()))
        Kubectl(kube_cluster.kubeconfig).run("create", "namespace", namespace)
        yield kube_cluster
        if request.session.testsfailed:
            dump(Kubectl(kube_cluster.kubeconfig), [namespace, install.NAMESPACE], artifacts / "second-kubernetes")
    finally:
        cluster.down(name)


def address_of_other_site(site: Cluster) -> str:
    return f"other-site.{site.namespace}.svc.cluster.local"


def apply_sample(site: Cluster, *, instances: int, replica: bool) -> None:
    """Apply the sample with the changes that its comment names, and with small instances."""
    database, alias = yaml.safe_load_all(SAMPLE.read_text())
    database["spec"] |= cluster_manifest(site.name, instances=instances)["spec"]
    database["spec"]["replica"]["enabled"] = replica
    database["spec"]["replica"]["source"]["host"] = address_of_other_site(site)
    service_host = f"orders-rw.{site.namespace}.svc.cluster.local"
    alias["spec"]["externalName"] = address_of_other_site(site) if replica else service_host
    for manifest in (database, alias):
        site.kubectl.apply(manifest, namespace=site.namespace)


def introduce(source: Cluster, to: Cluster) -> None:
    """Give `to` the certificate of `source`, and a DNS name for its `-rw` Service.

    This machine routes between the Service ranges of both clusters, so the cluster IP stands in for a load balancer.
    """

    def read(kind: str, name: str) -> Object:
        return wait(f"{kind} {name}", lambda: source.kubectl.get(kind, name, source.namespace), timeout=90)

    certificate = read("secret", "orders-replica-tls")
    address = read("service", "orders-rw")["spec"]["clusterIP"]
    for manifest in (
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "orders-peer-tls"}, "data": certificate["data"]},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "other-site"}, "spec": {"clusterIP": "None"}},
        {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": "other-site", "labels": {"kubernetes.io/service-name": "other-site"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [address], "conditions": {"ready": True}}],
            "ports": [{"port": 5432}],
        },
    ):
        to.kubectl.apply(manifest, namespace=to.namespace)


def write_kubeconfig(path: Path, **sites: Cluster) -> Path:
    """Write a kubeconfig that has one context for each site, and no current context."""
    config: Object = {"apiVersion": "v1", "kind": "Config", "clusters": [], "users": [], "contexts": []}
    for name, site in sites.items():
        site_config = yaml.safe_load(site.kubectl.run("config", "view", "--minify", "--flatten"))
        config["clusters"].append(site_config["clusters"][0] | {"name": name})
        config["users"].append(site_config["users"][0] | {"name": name})
        config["contexts"].append(
            {"name": name, "context": {"cluster": name, "user": name, "namespace": site.namespace}}
        )
    path.write_text(yaml.safe_dump(config))
    return path


@pytest.fixture
def sites(kubectl: Kubectl, namespace: str, second_kubernetes: cluster.KubeCluster, tmp_path: Path) -> Sites:
    east = Cluster(kubectl, namespace, "orders")
    west = Cluster(Kubectl(second_kubernetes.kubeconfig), namespace, "orders")
    apply_sample(east, instances=2, replica=False)
    introduce(east, west)
    apply_sample(west, instances=1, replica=True)
    introduce(west, east)
    return Sites(east, west, write_kubeconfig(tmp_path / "kubeconfig", east=east, west=west))


def wait_for_slots(site: Cluster, number: int) -> None:
    def found() -> bool:
        return all(PodShell(site, name).sql(SITE_SLOTS) == str(number) for name in site.instances())

    wait(f"{number} slots for replica clusters on every instance", found, timeout=60, poll=2)


def stable_name(site: Cluster) -> str:
    return str(site.kubectl.require("service", "db", site.namespace)["spec"]["externalName"])


def test_the_primary_moves_to_another_kubernetes_and_returns_when_that_is_lost(
    sites: Sites, second_kubernetes: cluster.KubeCluster, tmp_path: Path
) -> None:
    east = sites.east
    west = sites.west
    east.wait_ready()
    west.wait_ready()
    wait_for_slots(east, 1)
    local = f"orders-rw.{east.namespace}.svc.cluster.local"
    url = f"postgresql://app:{east.credentials()['password']}@db.{east.namespace}.svc/app?sslmode=require"

    def run_under_stable_name(site: Cluster, statement: str) -> str:
        return PodShell(site, "orders-1").run("psql", url, "-XAtqc", statement)

    with Load(east.database(), tmp_path / "load.log", clients=2) as load:
        calm = load.flowing()
        report = sites.run("site", "switchover", "--context", "west", "--from-context", "east", "--yes")
        load.stop()
    load.database = west.database()
    assert load.figures(calm).lost == ()
    assert (report["state"], report["dataLoss"]["seconds"]) == ("Complete", 0)
    assert (stable_name(east), stable_name(west)) == (address_of_other_site(east), local)
    run_under_stable_name(east, "CREATE TABLE moved AS SELECT 1 AS id")
    run_under_stable_name(west, "INSERT INTO moved VALUES (2)")
    wait_for_slots(west, 1)
    wait_for_slots(east, 0)
    arrived = PodShell(east, "orders-1")
    wait("both rows at the first site", lambda: arrived.sql("SELECT count(*) FROM moved") == "2", timeout=30)

    to_east = ("site", "failover", "--context", "east", "--from-context", "west", "--yes")
    sites.run(*to_east, refused="SourceAlive")
    machines = second_kubernetes.nodes
    assert machines is not None
    machines.freeze_api()
    sites.run(*to_east, refused="SourceAlive")  # the database still streams
    machines.kill_node("node1")
    machines.stop_api()
    lost_at = datetime.now(UTC)
    wait("the stream to end", lambda: condition_of(east, "FollowsSource")["status"] == "False", timeout=90)
    silent = (datetime.now(UTC) - lost_at).total_seconds()
    report = sites.run(*to_east)
    assert [step["action"] for step in report["steps"]] == ["promote-site", "route-clients"]
    assert report["dataLoss"]["seconds"] >= silent
    assert stable_name(east) == local
    east.wait_ready()
    assert run_under_stable_name(east, "INSERT INTO moved VALUES (3); SELECT sum(id) FROM moved") == "6"
    load.database = east.database()
    assert load.figures(calm).lost == ()
