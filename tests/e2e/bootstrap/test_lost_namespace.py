"""Apply the same manifests after losing the namespace: first with a logical backup, then with a WAL archive."""

from __future__ import annotations

import uuid
from contextlib import suppress
from dataclasses import replace

import asyncpg
import pytest

from dev.clients.kubectl import Kubectl, has_condition, wait
from dev.clients.product import Cluster, cluster_manifest, one_shot, resource, s3_store
from dev.clusters.cluster import KubeCluster
from tests.e2e.bootstrap.lost_namespace import TIMEOUT, core_object, lose_namespace, new_key
from tests.e2e.inside import wait_archived, wait_condition

pytestmark = [pytest.mark.timeout(2400), pytest.mark.beside]

BUCKET = "e2e-bootstrap"
SCHEMA = {"001_note.sql": "CREATE TABLE note (id int PRIMARY KEY);"}
DEPENDANTS = (
    resource("Database", "app", {"cluster": "shop", "extensions": [{"name": "pg_cron"}]}),
    resource("DatabaseRole", "owner", {"cluster": "shop", "name": "app"}),
    resource("DatabaseRole", "reader", {"cluster": "shop", "name": "reader", "preset": "read-only"}),
    resource("Migration", "schema", {"cluster": "shop", "tool": "sql", "source": {"configMap": {"name": "schema"}}}),
)


@pytest.fixture
def shop(kubectl: Kubectl, namespace: str) -> Cluster:
    return Cluster(kubectl, namespace, "shop")


def wait_for_all(shop: Cluster) -> None:
    def ready() -> bool:
        found = (shop.kubectl.get(obj["kind"], obj["metadata"]["name"], shop.namespace) for obj in DEPENDANTS)
        return all(has_condition(obj, "Ready") for obj in found)

    wait("the cluster's dependants", ready, timeout=TIMEOUT, poll=2, show=shop.describe)
    shop.wait_ready(timeout=TIMEOUT)


def first_answer(shop: Cluster) -> list[int]:
    """Connect as early as a client can. A missing table fails the test."""

    def query() -> tuple[list[int]] | None:
        assert shop.status().get("phase") != "RestoreFailed", shop.describe()
        if shop.status().get("primary"):
            refusals = asyncpg.InvalidAuthorizationSpecificationError, asyncpg.OperatorInterventionError
            with suppress(OSError, asyncpg.PostgresConnectionError, *refusals):
                return (shop.database().value("SELECT array_agg(id ORDER BY id) FROM note", timeout=10),)
        return None

    return wait("an answer to a client", query, timeout=TIMEOUT, poll=0.5, show=shop.describe)[0]


def rotate_passwords(shop: Cluster) -> None:
    secrets = ("shop-app", "reader-credentials")
    shop.kubectl.run("annotate", "databaserole", "--all", "-n", shop.namespace, "matriarch.dev/rotate=1")
    wait(
        "rotated passwords",
        lambda: all("_login_" in shop.kubectl.secret(name, shop.namespace)["username"] for name in secrets),
        timeout=120,
    )


def check_application(shop: Cluster, method: str, rows: list[int]) -> None:
    assert first_answer(shop) == rows
    wait_for_all(shop)
    status = shop.status()["bootstrap"]
    assert (status["phase"], status["method"]) == ("Restored", method)
    reader = replace(shop.database(), uri=shop.kubectl.secret("reader-credentials", shop.namespace)["uri"])
    assert reader.value("SELECT count(*) FROM note") == len(rows)
    assert shop.database().rows("SELECT jobname FROM cron.job") == [("nightly",)]


def test_the_same_manifests_bring_the_data_back(kube_cluster: KubeCluster, shop: Cluster) -> None:
    kubectl = shop.kubectl
    namespace = shop.namespace
    server = kube_cluster.s3()
    key = new_key()
    server.make_bucket(BUCKET)
    store = s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])
    backup = {"stores": [store], "encryption": {"keySecret": {"name": "key"}}}
    access = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    credentials = core_object("Secret", "s3", stringData=access)
    manifests = [
        credentials,
        core_object("ConfigMap", "schema", data=SCHEMA),
        cluster_manifest("shop", instances=2, backup=backup),
        resource(
            "BackupSchedule",
            "yearly",
            {"cluster": "shop", "cron": "7 3 1 7 *", "immediate": False, "method": "physical"},
        ),
        *DEPENDANTS,
    ]
    kubectl.apply(key, *manifests, namespace=namespace)
    wait_for_all(shop)
    assert shop.status()["bootstrap"]["phase"] == "Empty"
    shop.database().execute("INSERT INTO note VALUES (1); SELECT cron.schedule('nightly', '0 3 * * *', 'SELECT 1')")
    rotate_passwords(shop)
    one_shot(kubectl, resource("Backup", "dump", {"cluster": "shop", "target": "primary"}), namespace, timeout=TIMEOUT)

    lose_namespace(shop)
    kubectl.apply(new_key(), *manifests, namespace=namespace)
    wait_condition(shop, "Stalled", "WrongKey", timeout=TIMEOUT)
    assert kubectl.list("pvc", namespace) == []
    kubectl.apply(key, namespace=namespace)
    check_application(shop, "logical", [1])
    rotate_passwords(shop)
    shop.database().execute("INSERT INTO note VALUES (2)")
    wait_archived(shop)

    lose_namespace(shop)  # before any scheduled backup
    kubectl.apply(key, *manifests, namespace=namespace)
    check_application(shop, "physical", [1, 2])
