"""A restore that names no backup and no target returns every write before the stated recovery point."""

from datetime import datetime

import pytest

from dev.clients.kubectl import condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.sqlite_cluster.application import matriarch

pytestmark = [pytest.mark.timeout(1500), pytest.mark.beside]

BUCKET = "e2e-restore-latest"
TIMEOUT = 300.0  # seconds for each step, on a busy machine


def test_the_command_and_a_restore_from_the_store_return_the_archived_rows(kube_cluster, kubectl, namespace):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=keys), namespace=namespace)
    store = s3_store("offsite", BUCKET, server.endpoint, "s3")
    orders = Cluster(kubectl, namespace, "orders")
    orders.apply(instances=1, backup={"stores": [store]})
    orders.wait_ready(timeout=TIMEOUT)

    def run(kind, name, **spec):
        return one_shot(kubectl, resource(kind, name, spec), namespace, timeout=TIMEOUT)

    def sales(name):
        cluster = Cluster(kubectl, namespace, name)
        cluster.wait_ready(timeout=TIMEOUT)
        return cluster.database().value("SELECT count(*) FROM sale")

    orders.database().execute("CREATE TABLE sale AS SELECT generate_series(1, 10) AS id")
    folder = run("Backup", "base", cluster="orders", method="physical")["status"]["folder"]
    run("Backup", "dump", cluster="orders")
    orders.database().execute("INSERT INTO sale SELECT generate_series(11, 1000)")
    written = orders.database().value("SELECT now()")

    def is_stated():
        until = orders.status().get("recoverableUntil")
        return until is not None and datetime.fromisoformat(until) > written

    wait("a recovery point after the rows", is_stated, timeout=TIMEOUT, show=orders.describe)
    restored = matriarch(orders, "restore", "orders", "--backup", "latest", "--as", "copy")
    assert restored.returncode == 0, restored.stderr
    assert sales("copy") == 1000

    for name in ("copy", "orders"):
        kubectl.delete("databasecluster", name, namespace)
    source = {"s3": store["s3"], "cluster": folder, "keySecret": {"name": "orders-backup-key"}}
    target = {"cluster": "rescued", "overrides": {"backup": {"stores": [store]}}}
    restore = run("Restore", "disaster", source={"store": source}, target=target)
    assert restore["status"]["resolved"] == {"method": "physical", "replays": True}
    assert "notRestored" not in restore["status"], condition(restore, "Complete")
    assert sales("rescued") == 1000

    # The new cluster has no archive, so its latest data is that of its first backup.
    Cluster(kubectl, namespace, "rescued").database().execute("INSERT INTO sale VALUES (1001)")
    run("Backup", "afterwards", cluster="rescued")
    restored = matriarch(orders, "restore", "rescued", "--backup", "latest", "--as", "again")
    assert restored.returncode == 0, restored.stderr
    assert sales("again") == 1001
