"""A cluster that is deleted archives its last commits, although its agents lose access to the API server."""

import pytest

from dev.clients.kubectl import wait
from dev.clients.product import Cluster, s3_store
from tests.e2e.bootstrap.lost_namespace import core_object

pytestmark = [pytest.mark.timeout(900), pytest.mark.beside]

BUCKET = "e2e-deleted-cluster"


def test_last_commit_is_archived_before_the_volumes_are_deleted(kube_cluster, kubectl, namespace):
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=keys), namespace=namespace)
    backup = {"stores": [s3_store("offsite", BUCKET, server.endpoint, "s3")], "walArchive": {"store": "offsite"}}
    cluster = Cluster(kubectl, namespace, "ledger")
    cluster.apply(backup=backup, deletionPolicy="Delete")
    cluster.wait_ready(timeout=300)

    database = cluster.database()
    database.execute("CREATE TABLE last_commit ()")
    segment = database.value("SELECT pg_walfile_name(pg_current_wal_lsn())")
    kubectl.delete("databasecluster", cluster.name, namespace)
    wait("the deletion of the volumes", lambda: not kubectl.list("pvc", namespace), timeout=180)

    stored = server.client().list_objects_v2(Bucket=BUCKET, Prefix=f"{namespace}/")["Contents"]
    files = [obj["Key"] for obj in stored if "/wal/" in obj["Key"] and ".backup" not in obj["Key"]]
    assert any(segment in name for name in files), (segment, files)
