"""The ransomware plan brings the data back from a locked bucket whose current objects were deleted or overwritten."""

import pytest

from dev.clients.kubectl import wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from matriarch.decide.objects import parse_time
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.sqlite_cluster.application import matriarch

pytestmark = [pytest.mark.timeout(1500), pytest.mark.beside]

BUCKET = "e2e-emptied"
TIMEOUT = 300.0  # seconds for each step, on a busy machine


@pytest.mark.parametrize("how", ["emptied", "packs overwritten"])
def test_the_plan_reads_the_versions_from_before_the_attack(kube_cluster, kubectl, namespace, tmp_path, how):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET, versioning=True, object_lock=True)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=keys), namespace=namespace)
    store = s3_store("offsite", BUCKET, server.endpoint, "s3")
    store["s3"]["objectLock"] = {"mode": "Governance", "days": 1}
    ledger = Cluster(kubectl, namespace, "ledger")
    ledger.apply(instances=1, backup={"stores": [store]})
    ledger.wait_ready(timeout=TIMEOUT)

    def back_up(cluster, name):
        spec = {"cluster": cluster, "method": "physical"}
        return one_shot(kubectl, resource("Backup", name, spec), namespace, timeout=TIMEOUT)["status"]

    ledger.database().execute("CREATE TABLE invoice AS SELECT generate_series(1, 10) AS id")
    folder = back_up("ledger", "base")["folder"]
    written = ledger.database().value("INSERT INTO invoice VALUES (11) RETURNING now()")

    def is_archived():
        until = parse_time(ledger.status().get("recoverableUntil"))
        return until is not None and until > written

    wait("a recovery point after the row", is_archived, timeout=TIMEOUT, show=ledger.describe)
    attack = ledger.database().value("SELECT pg_sleep(2)::text || clock_timestamp()::text")
    ledger.database().execute("DELETE FROM invoice")
    client = server.client()
    if how == "emptied":
        kubectl.delete("backup", "base", namespace)  # Only the cluster still names the bucket.
        for entry in client.list_objects_v2(Bucket=BUCKET, Prefix=folder)["Contents"]:
            client.delete_object(Bucket=BUCKET, Key=entry["Key"])
    else:  # The first Restore finds this only after it has created its cluster.
        for entry in client.list_objects_v2(Bucket=BUCKET, Prefix=f"{folder}/physical/")["Contents"]:
            if ".pack." in entry["Key"]:
                client.put_object(Bucket=BUCKET, Key=entry["Key"], Body=bytes(entry["Size"]))

    options = ("--scenario", "ransomware", "--before", attack, "--evidence-dir", str(tmp_path), "--yes")
    result = matriarch(ledger, "recover", "ledger", *options)

    assert result.returncode == 0, result.stderr
    assert "ledger-recovered is ready for clients" in result.stdout
    copy = Cluster(kubectl, namespace, "ledger-recovered")
    assert copy.database().value("SELECT count(*) FROM invoice") == 11
    assert back_up("ledger-recovered", "afterwards")["folder"] != folder
