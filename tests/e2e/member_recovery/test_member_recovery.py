"""A lost shard, and the restore of a sharded or a multi-primary cluster from nothing but its store."""

import os
import subprocess
import sys
from datetime import UTC, datetime

import pytest

from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import Cluster, one_shot, resource
from tests.e2e.inside import wait_archived
from tests.e2e.topology.members import TABLE, TIMEOUT, ids, make_cluster, migrate, run
from tests.topology.citus.bank import IMAGE_VARIABLE

__all__ = ["make_cluster"]

pytestmark = pytest.mark.timeout(850)

RARELY = "0 0 29 2 *"
UNSHARDED_TABLES = """
    CREATE TABLE kind (id int PRIMARY KEY);
    CREATE TABLE offer (kind int REFERENCES kind);
    CREATE TABLE note (kind int);
    INSERT INTO kind VALUES (1);
    INSERT INTO offer VALUES (1);
    INSERT INTO note VALUES (1);
"""
NEEDS_CITUS = pytest.mark.skipif(not os.environ.get(IMAGE_VARIABLE), reason=f"set {IMAGE_VARIABLE}")


def matriarch(cluster, verb, *arguments):
    command = [sys.executable, "-m", "matriarch.cli.main", verb, "-n", cluster.namespace, *arguments]
    environment = {**os.environ, "KUBECONFIG": str(cluster.kubectl.kubeconfig)}
    return subprocess.run(command, capture_output=True, text=True, env=environment, timeout=TIMEOUT, check=False)


def insert(cluster, numbers):
    async def write(connection):
        for number in numbers:
            await connection.execute("INSERT INTO item VALUES ($1, 'live')", number)

    cluster.database().run(write)


def back_up(cluster, **spec):
    """Take a Backup that counts as one of the schedule `rare`."""
    schedule = resource("BackupSchedule", "rare", {"cluster": "shop", "cron": RARELY, "immediate": False, **spec})
    cluster.kubectl.apply(schedule, namespace=cluster.namespace)
    backup = resource("Backup", "first", {"cluster": "shop"})
    backup["metadata"]["labels"] = {"matriarch.dev/schedule": "rare"}
    assert "warnings" not in one_shot(cluster.kubectl, backup, cluster.namespace, timeout=TIMEOUT)["status"]


def wait_for_point(cluster):
    now = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"

    def points():
        return cluster.status().get("restorePoints", {})

    wait(
        "a point",
        lambda: points().get("coveredUntil", "") > now or None,
        timeout=TIMEOUT,
        poll=1,
        show=lambda: str(points()),
    )


@pytest.fixture
def restore_elsewhere(kubectl, namespace):
    """Delete the cluster and its Backups, and restore it in a namespace that has only the two Secrets."""
    new_namespace = f"{namespace}-new"
    kubectl.run("create", "namespace", new_namespace)

    def restore(live):
        for name in ("s3", "shop-backup-key"):
            secret = {**kubectl.require("secret", name, namespace), "metadata": {"name": name}}
            kubectl.apply(secret, namespace=new_namespace)
        store = {"s3": live.get()["spec"]["backup"]["stores"][0]["s3"], "keySecret": {"name": "shop-backup-key"}}
        kubectl.run("delete", "backupschedule,databasecluster,backup", "--all", "-n", namespace, "--ignore-not-found")
        copy = Cluster(kubectl, new_namespace, "shop")
        source = {"store": {**store, "parent": f"{namespace}/shop"}}
        run(copy, "Restore", "shop", {"source": source, "target": {"cluster": "shop"}})
        return copy

    yield restore
    kubectl.run("delete", "namespace", new_namespace, "--wait=false")


@pytest.mark.parametrize("engine", ["fdw", pytest.param("citus", marks=NEEDS_CITUS)])
def test_a_shard_is_lost_and_then_the_namespace(request, make_cluster, restore_elsewhere, engine):
    sharded = {"engine": engine, "buckets": 4, "tables": [{"name": "item", "key": "id"}]}
    if engine == "citus":
        request.getfixturevalue("citus")
        sharded |= {"unlistedTables": "coordinator", "referenceTables": ["kind"]}
    live = make_cluster({"mode": "sharded", "sharded": sharded}, objectives={"rpo": "5m"})
    schedule = {}
    if engine == "citus":
        files = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}}
        live.kubectl.apply(files | {"data": {"1_init.sql": TABLE + UNSHARDED_TABLES}}, namespace=live.namespace)
        schedule["drill"] = {"cron": RARELY, "queries": [{"name": "notes", "sql": "SELECT count(*) = 1 FROM note"}]}
    migrate(live, backup={"enabled": False})
    assert condition(live.get(), "ObjectivesMet")["reason"] == "RpoMissed"
    back_up(live, **schedule)
    insert(live, range(40))
    wait_archived(Cluster(live.kubectl, live.namespace, "shop-s2"), timeout=TIMEOUT)
    assert condition(live.get(), "ObjectivesMet")["reason"] == "NotDrilled"
    if engine == "citus":
        drilled = matriarch(live, "drill", "rare")
        assert drilled.returncode == 0, drilled.stdout + drilled.stderr
        counted = matriarch(live, "psql", "shop", "--", "-Atc", "SELECT count(*) FROM item")
        assert counted.stdout == "40\n", counted.stderr

    live.kubectl.run("delete", "pvc,pod", "-n", live.namespace, "-l", "matriarch.dev/cluster=shop-s2", "--wait=false")
    wait("the loss", lambda: not has_condition(live.get(), "Available") or None, timeout=TIMEOUT, show=live.describe)
    command = ("restore", "shop-s2", "--backup", "latest", "--in-place", "--yes", "--accept-data-loss")
    restored = matriarch(live, *command)
    assert restored.returncode == 0, restored.stderr
    assert ids(live) == list(range(40))

    insert(live, range(40, 80))
    wait_for_point(live)  # needs a new backup of the restored shard
    copy = restore_elsewhere(live)
    assert ids(copy) == list(range(80))
    if engine == "citus":
        assert [copy.database().value(f"SELECT count(*) FROM {table}") for table in ("kind", "offer", "note")] == [
            1
        ] * 3


def test_writers_are_drilled_and_come_back_with_their_archived_writes(make_cluster, restore_elsewhere):
    live = make_cluster({"mode": "multi-primary"}, objectives={"rpo": "5m"})
    migrate(live, backup={"enabled": False})
    back_up(live)
    writers = [Cluster(live.kubectl, live.namespace, f"shop-w{n}") for n in (1, 2)]
    insert(writers[1], range(40))
    drilled = matriarch(live, "drill", "rare")
    assert drilled.returncode == 0, drilled.stdout + drilled.stderr
    wait(
        "the objectives",
        lambda: has_condition(live.get(), "ObjectivesMet") or None,
        timeout=TIMEOUT,
        show=live.describe,
    )
    assert live.status()["objectives"]["measuredRpoSeconds"] <= 300
    wait_archived(writers[0], timeout=TIMEOUT)
    copy = restore_elsewhere(live)
    assert ids(Cluster(copy.kubectl, copy.namespace, "shop-w2")) == list(range(40))


def test_fdw_returns_to_a_time_after_a_failover_and_before_a_new_shard(make_cluster):
    sharded = {"engine": "fdw", "shards": 1, "buckets": 2, "tables": [{"name": "item", "key": "id"}]}
    live = make_cluster({"mode": "sharded", "sharded": sharded}, instances=2)
    migrate(live, backup={"enabled": False})
    back_up(live)
    shard = Cluster(live.kubectl, live.namespace, "shop-s1")
    primary = shard.primary
    live.kubectl.run("delete", "pod", primary, "-n", live.namespace, "--grace-period=1", "--wait=false")
    wait("another primary", lambda: shard.status().get("primary") not in (None, primary) or None, timeout=TIMEOUT)
    shard.wait_ready(timeout=TIMEOUT)
    insert(live, range(20))
    wait_for_point(live)
    target = datetime.now(UTC).isoformat()
    insert(live, range(20, 40))
    live.patch({"replication": {"sharded": {"shards": 2}}})
    wait("a point with s2", lambda: live.status()["restorePoints"]["latest"]["segments"].get("s2"), timeout=TIMEOUT)
    restored = matriarch(live, "restore", "shop", "--backup", "latest", "--target-time", target, "--as", "copy")
    assert restored.returncode == 0, restored.stderr
    copy = Cluster(live.kubectl, live.namespace, "copy")
    assert (ids(copy), copy.get()["spec"]["replication"]["sharded"]["shards"]) == (list(range(20)), 1)
