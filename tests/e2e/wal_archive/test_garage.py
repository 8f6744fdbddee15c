"""A cluster that asks for a WAL archive in Garage, with a Secret whose keys begin with `AWS_`."""

from __future__ import annotations

import pytest

from dev.clients.kubectl import wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.servers import other_s3

pytestmark = [pytest.mark.timeout(900), pytest.mark.beside]

WAIT = 240


@pytest.fixture
def garage(kube_cluster, tmp_path):
    with other_s3.temporary(other_s3.Garage, tmp_path / "garage", address=kube_cluster.s3().address) as server:
        yield server


def test_archive_is_given_up_and_backups_work(garage, kubectl, namespace):
    keys = {"AWS_ACCESS_KEY_ID": garage.access_key, "AWS_SECRET_ACCESS_KEY": garage.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "orders")
    stores = [s3_store("garage", other_s3.BUCKET, garage.endpoint, "s3")]
    cluster.apply(instances=1, backup={"stores": stores, "walArchive": {}}, deletionPolicy="Delete")
    cluster.wait_ready(timeout=WAIT)
    cluster.database().execute("CREATE TABLE items AS SELECT generate_series(1, 1000) AS id")
    one_shot(kubectl, resource("Backup", "base", {"cluster": "orders", "method": "physical"}), namespace, timeout=WAIT)

    def given_up():
        return next((entry for entry in cluster.status()["conditions"] if entry["reason"] == "ArchiveGivenUp"), None)

    def wal_is_released():
        return cluster.database().value("SELECT last_archived_wal FROM pg_stat_archiver")

    assert "If-None-Match" in wait("the refusal", given_up, timeout=WAIT, show=cluster.describe)["message"]
    restore = resource("Restore", "copy", {"source": {"backup": {"name": "base"}}, "target": {"cluster": "copy"}})
    one_shot(kubectl, restore, namespace, timeout=WAIT)
    assert Cluster(kubectl, namespace, "copy").database().value("SELECT count(*) FROM items") == 1000

    wait("PostgreSQL to release its WAL", wal_is_released, timeout=WAIT, show=cluster.describe)
    stored = garage.client().list_objects_v2(Bucket=other_s3.BUCKET)["Contents"]
    assert [obj["Key"] for obj in stored if "/wal/" in obj["Key"]] == []
