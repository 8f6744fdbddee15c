"""The installed REST API, called through its Service with a token: restore, promote and sync."""

from __future__ import annotations

import signal
import uuid

import pytest

from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster, s3_store
from dev.clusters import cluster as dev_cluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import VOLUME, PodShell
from tests.e2e.logical_backup.caller import BACKUPS, BUCKET, NAME, TIMEOUT, Caller

pytestmark = [pytest.mark.timeout(1200), pytest.mark.beside]

REPLICATION = "/api/database/replication"


def create_editor(kubectl: Kubectl, namespace: str, operator: Operator) -> Caller:
    kubectl.run("create", "serviceaccount", "app", "-n", namespace)
    kubectl.run(
        "create", "rolebinding", "app", "--clusterrole=edit", f"--serviceaccount={namespace}:app", "-n", namespace
    )
    return Caller(
        kubectl.require("service", NAME, operator.namespace)["spec"]["clusterIP"],
        kubectl.require("configmap", f"{NAME}-ca", operator.namespace)["data"]["ca.crt"],
        kubectl.run("create", "token", "app", "-n", namespace).strip(),
    )


def test_lost_table_is_recovered_with_a_backup_and_a_restore_request(
    kube_cluster: dev_cluster.KubeCluster, kubectl: Kubectl, namespace: str, operator: Operator
) -> None:
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}, namespace=namespace
    )
    cluster = Cluster(kubectl, namespace, "ledger")
    stores = [s3_store("offsite", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])]
    cluster.apply(instances=1, backup={"stores": stores})
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1), (2)")

    caller = create_editor(kubectl, namespace, operator)
    backup = caller.post_and_wait({"action": "create"})
    cluster.database().execute("DROP TABLE t")
    day, moment = backup["backupId"].removeprefix("backup-").split("T")
    short = f"backup-{day}-{moment[:8].replace(':', '')}"
    restored = caller.post_and_wait({"action": "restore", "backupId": short})
    assert restored["backupId"] == backup["backupId"]
    assert cluster.database().value("SELECT count(*) FROM t") == 2

    status, found = caller.request("GET", f"{BACKUPS}?action=list")
    assert status == 200
    assert {b["name"]: b["verified"] for b in found["backups"]}[backup["name"]]
    wait(
        "healthy backups", lambda: caller.request("GET", f"{BACKUPS}?action=health")[0] == 200 or None, timeout=TIMEOUT
    )


def test_promote_and_sync(kubectl: Kubectl, namespace: str, operator: Operator) -> None:
    cluster = Cluster(kubectl, namespace, "shop")
    cluster.apply(instances=3)
    caller = create_editor(kubectl, namespace, operator)
    cluster.wait_ready(timeout=TIMEOUT)
    cluster.database().execute("CREATE TABLE t (n int); INSERT INTO t VALUES (1)")

    def healthy_nodes() -> dict[str, str] | None:
        _, replication = caller.request("GET", f"{REPLICATION}/status")
        settled = sum(node["promotable"] for node in replication["nodes"]) == 2
        healthy = caller.request("GET", f"{REPLICATION}/health")[0] == 200
        return {node["nodeId"]: node["name"] for node in replication["nodes"]} if settled and healthy else None

    before = wait("healthy replication", healthy_nodes, timeout=TIMEOUT)
    assert before["master-1"] == cluster.primary
    assert caller.request("GET", "/api/database/health")[0] == 200
    assert caller.post_and_wait({"nodeId": "slave-1"}, f"{REPLICATION}/promote")["instance"] == before["slave-1"]
    after = wait("healthy replication", healthy_nodes, timeout=TIMEOUT)
    assert after["master-1"] == before["slave-1"]

    # A replica that is behind gets a new connection and catches up, without a re-clone.
    replica = PodShell(cluster, after["slave-2"])
    incarnation = replica.status()["incarnation"]
    receiver = replica.sql("SELECT pid FROM pg_stat_wal_receiver")
    replica.sql("SELECT pg_wal_replay_pause()")
    cluster.database().execute("INSERT INTO t VALUES (2)")
    caller.post_and_wait({"nodeId": "replica-2"}, f"{REPLICATION}/sync")
    assert replica.sql("SELECT count(*) FROM t") == "2"
    assert replica.sql("SELECT pid FROM pg_stat_wal_receiver") != receiver
    assert replica.status()["incarnation"] == incarnation

    # A replica that cannot catch up is re-cloned, and the operation waits for that.
    replica.run("rm", f"{VOLUME}/pgdata/global/pg_control")
    replica.signal("startup", signal.SIGKILL)
    cluster.database().execute("INSERT INTO t VALUES (3)")
    caller.post_and_wait({"nodeId": replica.instance}, f"{REPLICATION}/sync")
    assert replica.sql("SELECT count(*) FROM t") == "3"
    assert replica.status()["incarnation"] != incarnation

    assert "SwitchedOver" in {event["reason"] for event in caller.request("GET", "/api/database/events")[1]["events"]}
    status, report = caller.request("GET", "/api/database/insights")
    assert (status, report.get("hasQueryText")) == (200, True), report
    status, history = caller.request("GET", "/api/database/metrics")
    assert status == 200, history
    assert history["points"]
