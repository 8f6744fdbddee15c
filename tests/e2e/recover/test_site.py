"""`matriarch site`: the primary role moves between two kubeconfig contexts under load, and back after a loss."""

from __future__ import annotations

import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from bench.common.load import Load
from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster
from tests.e2e.inside import PodShell, condition_of
from tests.e2e.recover.sites import Sites, copy_secret, other_namespace, replica_spec

__all__ = ["other_namespace"]

pytestmark = pytest.mark.timeout(600)

HOSTNAME = "external-dns.kubernetes.io/hostname"


@pytest.fixture
def sites(kubectl: Kubectl, namespace: str, other_namespace: str, tmp_path: Path) -> Iterator[Sites]:
    east = Cluster(kubectl, namespace, "orders")
    west = Cluster(kubectl, other_namespace, "orders")
    east.apply(instances=1, replica=replica_spec(west, enabled=False))
    copy_secret(east, "orders-replica-tls", west, "peer")
    west.apply(instances=1, replica=replica_spec(east, enabled=True))
    copy_secret(west, "orders-replica-tls", east, "peer")
    east.wait_ready()
    west.wait_ready()
    config = yaml.safe_load(kubectl.run("config", "view", "--minify", "--flatten"))
    context = config["contexts"][0]["context"]
    server = config["clusters"][0]["cluster"]
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"https://127.0.0.1:{closed.getsockname()[1]}"
        config["clusters"].append({"name": "lost", "cluster": server | {"server": address}})
        config["contexts"] += [
            {"name": "east", "context": context | {"namespace": namespace}},
            {"name": "west", "context": context | {"namespace": other_namespace}},
            {"name": "lost", "context": context | {"namespace": other_namespace, "cluster": "lost"}},
        ]
        (tmp_path / "kubeconfig").write_text(yaml.safe_dump(config))
        yield Sites(east, west, tmp_path / "kubeconfig")


def stable_names(cluster: Cluster) -> tuple[str, str | None]:
    alias, direct = (cluster.kubectl.require("service", name, cluster.namespace) for name in ("db", "orders-rw"))
    return alias["spec"]["externalName"], direct["metadata"].get("annotations", {}).get(HOSTNAME)


def test_the_primary_site_moves_without_loss_and_fails_back(sites: Sites, tmp_path: Path) -> None:
    east = sites.east
    west = sites.west
    to_west = ("--context", "west", "--from-context", "east", "--yes")
    sites.run("site", "failover", *to_west, refused="SourceAlive")
    password = east.credentials()["password"]

    with Load(east.database(), tmp_path / "load.log") as load:
        calm = load.flowing()
        with sites.start("site", "switchover", *to_west, "--service", "db", "--dns-name", "db.example.com") as first:
            wait("the demotion", lambda: (east.get() or {})["spec"]["replica"]["enabled"], timeout=120)
            first.send_signal(signal.SIGINT)
            first.communicate(timeout=30)
        assert first.returncode == 130
        report = sites.run("site", "switchover", "--context", "west", "--yes")
        load.stop()
    load.database = west.database()
    assert load.figures(calm).lost == ()
    assert (report["state"], report["dataLoss"]["seconds"]) == ("Complete", 0)
    assert west.credentials()["password"] == password
    assert condition_of(east, "FollowsSource")["status"] == "True"
    in_west = f"orders-rw.{west.namespace}.svc.cluster.local"
    assert (stable_names(east), stable_names(west)) == ((in_west, None), (in_west, "db.example.com"))

    # A client at the first site reaches the new primary under the stable name, with its old password.
    client = PodShell(east, "orders-1")
    url = f"postgresql://app:{password}@db.{east.namespace}.svc/app?sslmode=require"
    client.run("psql", url, "-c", "CREATE TABLE moved AS SELECT 1")
    wait("the table at the first site", lambda: client.sql("TABLE moved") == "1", timeout=30)

    west.kubectl.delete("databasecluster", "orders", west.namespace)
    wait("the stream to end", lambda: condition_of(east, "FollowsSource")["status"] == "False", timeout=90)
    report = sites.run("site", "failover", "--context", "east", "--from-context", "lost", "--yes")
    assert [step["action"] for step in report["steps"]] == ["promote-site", "route-clients"]
    assert report["dataLoss"]["seconds"] > 0
    assert stable_names(east) == (f"orders-rw.{east.namespace}.svc.cluster.local", "db.example.com")
    east.database().execute("INSERT INTO moved VALUES (2)")
    assert east.database().value("SELECT count(*) FROM moved") == 2
