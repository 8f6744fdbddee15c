"""A replica cluster that has only its source's bucket follows the archive, and is promoted with all archived WAL."""

from __future__ import annotations

import uuid

import pytest

from dev.clients.kubectl import Kubectl, Object, wait
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters import cluster as dev_cluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import PodShell, wait_archived, wait_condition
from tests.e2e.recover.sites import copy_password

pytestmark = [pytest.mark.timeout(1500), pytest.mark.beside]

BUCKET = "e2e-far"
TIMEOUT = 600.0  # seconds, on a busy machine


def test_replica_cluster_follows_the_archive_alone_and_is_promoted(
    kube_cluster: dev_cluster.KubeCluster, kubectl: Kubectl, namespace: str, operator: Operator
) -> None:
    server = kube_cluster.s3()
    prefix = uuid.uuid4().hex[:8]
    server.make_bucket(BUCKET)
    secret = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": secret}, namespace=namespace
    )
    store = s3_store("offsite", BUCKET, server.endpoint, "s3", prefix)
    archiving = {"stores": [store], "walArchive": {"store": "offsite"}}
    source = Cluster(kubectl, namespace, "home")
    replica_cluster = Cluster(kubectl, namespace, "away")

    def object_etags(folder: str) -> dict[str, str]:
        pages = server.client().get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=f"{prefix}/{folder}/")
        return {o["Key"]: o["ETag"] for page in pages for o in page.get("Contents", [])}

    def row_count(instance: str) -> str:
        return PodShell(replica_cluster, instance).sql("SELECT count(*) FROM t")

    source.apply(instances=2, backup=archiving)
    source.wait_ready(timeout=TIMEOUT)
    source.database().execute("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    backup: Object = one_shot(
        kubectl, resource("Backup", "base", {"cluster": "home", "method": "physical"}), namespace, timeout=TIMEOUT
    )
    folder = backup["status"]["folder"]
    source.database().execute("INSERT INTO t VALUES (1001)")

    archive = {"s3": store["s3"], "cluster": folder, "keySecret": {"name": "home-backup-key"}}
    replica_spec: Object = {"enabled": True, "source": {"archive": archive}}
    replica_cluster.apply(instances=2, replica=replica_spec, backup=archiving)
    replica_cluster.wait_ready(timeout=TIMEOUT)
    follows = wait_condition(replica_cluster, "FollowsSource", "ReplayingArchive", timeout=60)
    assert "replays the WAL archive of the source, up to a transaction committed at" in follows["message"]

    # Every instance follows the source across a timeline change.
    old_primary = source.primary
    switchover_target = next(i for i in source.instances() if i != old_primary)
    source.hand_over(switchover_target)
    source.wait_primary(switchover_target)
    source.wait_ready(timeout=TIMEOUT)
    source.database().execute("INSERT INTO t SELECT generate_series(1002, 2000)")
    wait_archived(source)
    for instance in replica_cluster.instances():
        wait(
            f"all rows at {instance}",
            lambda i=instance: row_count(i) == "2000" or None,  # type: ignore[misc]
            timeout=180,
            show=replica_cluster.describe,
        )

    copy_password(source, replica_cluster)

    # The source is lost before the replica cluster has read its last archived WAL.
    source.database().execute("INSERT INTO t VALUES (2001)")
    wait_archived(source)
    kubectl.run("delete", "databasecluster", "home", "-n", namespace, timeout=120)
    selector = "matriarch.dev/cluster=home"
    wait("no instance of home", lambda: not kubectl.list("pod", namespace, selector) or None, timeout=180)
    source_objects = object_etags(folder)
    replica_cluster.patch({"replica": {"enabled": False, "promotion": "forced"}})
    replica_cluster.wait_ready(timeout=TIMEOUT)
    assert replica_cluster.status()["replica"]["forcedAt"]
    database = replica_cluster.database()
    assert database.rows("SELECT count(*), max(i) FROM t") == [(2001, 2001)]
    database.execute("INSERT INTO t VALUES (2002)")
    segment = database.value("SELECT pg_walfile_name(pg_logical_emit_message(true, 'test', ''))")
    own_folder = f"{namespace}/away-{replica_cluster.status()['systemIdentifier']}"
    wait(
        "the new timeline in its own archive",
        lambda: any(segment in k for k in object_etags(own_folder)) or None,
        timeout=240,
    )
    assert object_etags(folder) == source_objects, "the source's folder was written to"
