"""The RPO if all volumes are lost: a commit reaches the object store within a minute, idle or under load.

This needs no configuration beyond taking a physical backup.
"""

from __future__ import annotations

import threading
import time
import uuid

import pytest

from dev.clients.kubectl import Kubectl
from dev.clients.product import Cluster, one_shot, resource, s3_store
from dev.clusters.cluster import KubeCluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import wait_archived

BUCKET = "rpo"
DOCUMENTED_RPO = 60.0  # seconds: docs/backup/backups.md
STATUS_LAG = 15.0  # seconds that the status may lag behind the store: the archiver reports, the operator asks
ROUNDS = 3
WRITE_PAUSE = 0.5  # seconds between inserts of 0.6 MB; without a pause they fill the 1 GiB volume in 90 s

pytestmark = [pytest.mark.timeout(1500), pytest.mark.beside]


def test_a_commit_is_in_the_store_within_a_minute(
    kube_cluster: KubeCluster, kubectl: Kubectl, operator: Operator
) -> None:
    server = kube_cluster.s3()
    namespace = f"rpo-{uuid.uuid4().hex[:6]}"
    server.make_bucket(BUCKET)
    secret = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})
    kubectl.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": secret}, namespace=namespace
    )
    cluster = Cluster(kubectl, namespace, "ledger")
    store = s3_store("offsite", BUCKET, server.endpoint, "s3", namespace)
    cluster.apply(instances=2, backup={"stores": [store]}, deletionPolicy="Delete")
    try:
        cluster.wait_ready(timeout=300)
        database = cluster.database()
        database.execute("CREATE TABLE t (n serial, filler text)")
        one_shot(
            kubectl, resource("Backup", "base", {"cluster": "ledger", "method": "physical"}), namespace, timeout=240
        )

        def archive_delays() -> list[float]:
            """Return the seconds from commit to archive, for commits that are not aligned with the archiver's cycle."""
            found = []
            for number in range(ROUNDS):
                time.sleep(7 * number)
                database.execute("INSERT INTO t (filler) VALUES ('x')")
                committed = time.monotonic()
                wait_archived(cluster, poll=0.5)
                found.append(time.monotonic() - committed)
            return found

        idle = archive_delays()
        stop = threading.Event()

        def writes() -> None:
            while not stop.wait(WRITE_PAUSE):
                database.execute(
                    "INSERT INTO t (filler) SELECT repeat(md5(g::text), 8) FROM generate_series(1, 2000) g"
                )

        busy_writer = threading.Thread(target=writes, daemon=True)
        busy_writer.start()
        try:
            busy = archive_delays()
        finally:
            stop.set()
            busy_writer.join(timeout=60)
        print(f"seconds until a commit was in the store: idle {idle}, busy {busy}")
        assert max(idle + busy) < DOCUMENTED_RPO + STATUS_LAG
    finally:
        kubectl.run("delete", "databasecluster", "--all", "-n", namespace, "--ignore-not-found", timeout=120)
        kubectl.run("delete", "namespace", namespace, "--wait=false", timeout=60)
