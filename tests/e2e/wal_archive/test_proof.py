"""A loss in the bucket stops the recovery point within five minutes, and is repaired as often as it happens."""

import json

import pytest

from dev.clients.kubectl import condition, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from matriarch.decide.objects import parse_time
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.sqlite_cluster.application import matriarch

pytestmark = [pytest.mark.timeout(2100), pytest.mark.beside]

BUCKET = "e2e-proof"
TIMEOUT = 300.0  # seconds for each step. It is also the time in which a loss must be noticed.


def test_each_loss_is_reported_and_repaired(kube_cluster, kubectl, namespace):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    client = server.client()
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=keys), namespace=namespace)
    orders = Cluster(kubectl, namespace, "orders")
    orders.apply(instances=1, backup={"stores": [s3_store("offsite", BUCKET, server.endpoint, "s3")]})
    orders.wait_ready(timeout=TIMEOUT)
    orders.database().execute("CREATE TABLE sale AS SELECT generate_series(1, 10) AS id")
    schedule = {"cluster": "orders", "method": "physical", "cron": "0 0 1 1 *"}
    kubectl.apply(resource("BackupSchedule", "yearly", schedule), namespace=namespace)

    def run(kind, name, **spec):
        return one_shot(kubectl, resource(kind, name, spec), namespace, timeout=TIMEOUT)

    def until(what, is_reached):
        return wait(what, is_reached, timeout=TIMEOUT, show=orders.describe)

    def newest_base():
        backups = orders.status().get("backup", {}).get("bases", {}).get("backups")
        return backups[-1]["id"] if backups else None

    def stated_time():
        return parse_time(orders.status().get("recoverableUntil"))

    def write_and_protect():
        written = orders.database().value("INSERT INTO sale VALUES (0) RETURNING now()")
        until("a recovery point after the row", lambda: (time := stated_time()) and time > written)

    def delete(prefix):
        objects = client.list_objects_v2(Bucket=BUCKET, Prefix=prefix)["Contents"]
        for entry in objects:
            client.delete_object(Bucket=BUCKET, Key=entry["Key"])

    folder = run("Backup", "first", cluster="orders", method="physical")["status"]["folder"]
    write_and_protect()
    for lost in ("the whole folder", "a pack of the repair"):
        base = newest_base()
        delete(folder if lost == "the whole folder" else f"{folder}/physical/{base}/000000")
        until(f"no recovery point without {lost}", lambda: "recoverableUntil" not in orders.status())
        until("a repair", lambda base=base: newest_base() not in (None, base))
        write_and_protect()
        assert condition(orders.get(), "StoreIntact")["reason"] == "BackupsLost"
    assessment = json.loads(matriarch(orders, "status", "orders", "-o", "json").stdout)["assessment"]
    assert assessment["recoverableUntil"] is not None

    # The README's Restore needs no Backup resource.
    for backup in kubectl.list("backup", namespace):
        kubectl.delete("backup", backup["metadata"]["name"], namespace)
    run("Restore", "copy", source={"schedule": {"name": "yearly"}}, target={"cluster": "copy"})
    copy = Cluster(kubectl, namespace, "copy")
    copy.wait_ready(timeout=TIMEOUT)
    assert copy.database().value("SELECT count(*) FROM sale") == 13
    assert condition(orders.get(), "BackupHealthy")["status"] == "True"
