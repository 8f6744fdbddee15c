"""The production sample with a store that has no conditional writes, and a slow kube-proxy.

As in every end-to-end test, no Job may mount a running instance's volume.
"""

import base64
import os
import signal
import time
from datetime import UTC, datetime

import pytest
import yaml

from bench.common.processes import first_process, pod_processes, postmaster
from dev.clients.kubectl import has_condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource
from dev.host import PROJECT, say
from dev.servers import other_s3
from tests.e2e.inside import wait_archived
from tests.e2e.operations import endpoint_addresses, maintenance_window, run_drill
from tests.e2e.slow_proxy import PoolClient, slow_proxy

pytestmark = pytest.mark.timeout(1800)

TIMEOUT = 420
SCHEDULE = "orders-nightly"
ITEMS = "SELECT id, price FROM item ORDER BY id"


@pytest.fixture
def garage(kube_cluster, tmp_path):
    with other_s3.temporary(other_s3.Garage, tmp_path / "garage", address=kube_cluster.s3().address) as server:
        yield server


@pytest.fixture
def cluster(garage, kubectl, namespace):
    sample = PROJECT / "manifests/samples/cluster-production.yaml"
    manifests = {obj["kind"]: obj for obj in yaml.safe_load_all(sample.read_text())}
    backup = manifests["DatabaseCluster"]["spec"]["backup"]
    backup["walArchive"]["conditionalWrites"] = "optional"
    store = backup["stores"][0]["s3"]
    store.update(endpoint=garage.endpoint, bucket=other_s3.BUCKET)
    del store["region"]
    manifests["MaintenanceSchedule"]["spec"]["window"] = maintenance_window(is_open=False)
    secrets = {
        "orders-s3": {"ACCESS_KEY_ID": garage.access_key, "SECRET_ACCESS_KEY": garage.secret_key},
        "orders-backup-key": {"key": base64.b64encode(os.urandom(32)).decode()},
    }
    for name, data in secrets.items():
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}
        kubectl.apply(secret, namespace=namespace)
    kubectl.apply(*manifests.values(), namespace=namespace)

    cluster = Cluster(kubectl, namespace, "orders")
    cluster.wait_ready(timeout=TIMEOUT)
    wait_for_conditions(cluster, "PoolerAvailable", "ArchivingWal", "BackupHealthy")
    return cluster


def wait_for_conditions(cluster, *names):
    def are_true():
        found = cluster.get()
        return all(has_condition(found, name) for name in names)

    wait(", ".join(names), are_true, timeout=TIMEOUT, poll=1, show=lambda: str(cluster.status()["conditions"]))


def run(cluster, kind, name, /, **spec):
    say(f"{kind} {name}")
    return one_shot(cluster.kubectl, resource(kind, name, spec), cluster.namespace, timeout=TIMEOUT)["status"]


def back_up(cluster, name, **spec):
    status = run(cluster, "Backup", name, cluster=cluster.name, method="physical", **spec)
    assert status["readFrom"] == "connection"
    return status


def fail_over(cluster, find_process, clients):
    """Kill a process of the primary, and wait until the clients write again and that instance serves reads."""
    former = cluster.primary
    say(f"failover from {former}")
    pod = cluster.pod(former)
    os.kill(find_process(pod_processes(pod["metadata"]["uid"])), signal.SIGKILL)
    wait("a new primary", lambda: cluster.status().get("primary") not in (None, former), timeout=90)
    for client in clients:
        client.wait_for_write()
    address = pod["status"]["podIP"]
    wait("the former primary in -ro", lambda: address in endpoint_addresses(cluster, "ro"), timeout=TIMEOUT, poll=1)
    cluster.wait_ready(timeout=TIMEOUT)


def assert_has_the_writes_until(database, client, target_time):
    """The one write that was in flight at the target may be on either side."""
    restored = {row_id for (row_id,) in database.rows(f"SELECT id FROM {client.table}")}
    earlier = {write.id for write in client.acknowledged if write.acknowledged_at < target_time}
    first_later = min(write.id for write in client.acknowledged if write.sent_at > target_time)
    assert earlier <= restored
    assert max(restored) < first_later


def test_backups_failovers_and_recovery_keep_exactly_the_right_rows(cluster, kubectl, nodes, namespace):
    database = cluster.database()
    database.execute("CREATE TABLE item (id int PRIMARY KEY, price int)")
    database.execute("INSERT INTO item SELECT id, id FROM generate_series(1, 1000) id")
    pooler_uri = cluster.credentials()["pooler-uri"]

    with (
        slow_proxy(nodes, kubectl, namespace),
        PoolClient(database) as direct,
        PoolClient(Database(pooler_uri, kubectl.resolve(pooler_uri))) as pooled,
    ):
        clients = (direct, pooled)
        full = back_up(cluster, "full")
        fail_over(cluster, postmaster, clients)
        database.execute("UPDATE item SET price = price * 2 WHERE id <= 100")
        increment = back_up(cluster, "increment", incremental={})
        assert increment["physical"].get("parent") == full["id"], increment["physical"]

        drill = run_drill(kubectl, namespace, SCHEDULE)["status"]["lastDrill"]
        assert drill["result"] == "Passed", drill

        items = database.rows(ITEMS)
        mistake = database.value("DELETE FROM item WHERE id % 2 = 0 RETURNING txid_current()")
        for find_process in (first_process, postmaster, postmaster, postmaster):
            fail_over(cluster, find_process, clients)
        source = {"backup": {"name": "increment"}}
        undo = {"transaction": str(mistake), "confirm": cluster.name}
        run(cluster, "Restore", "undo", source=source, target={"cluster": cluster.name}, undo=undo)
        assert database.rows(ITEMS) == items

        target_time = time.time()
        database.execute("DROP TABLE item")
        wait_archived(cluster)
        recovery_target = {"time": datetime.fromtimestamp(target_time, UTC).isoformat()}
        target = {"cluster": "copy", "overrides": {"instances": 1}}
        run(cluster, "Restore", "to-a-time", source=source, target=target, recoveryTarget=recovery_target)

    copy = Cluster(kubectl, namespace, "copy")
    assert copy.database().rows(ITEMS) == items
    for client in clients:
        assert client.read_only_errors == 0
        assert client.lost() == []
        assert_has_the_writes_until(copy.database(), client, target_time)
    wait_for_conditions(cluster, "ArchivingWal", "BackupHealthy")

    copy.database().execute("INSERT INTO item VALUES (0, 0)")
    back_up(copy, "of-the-copy")
    wait_for_conditions(copy, "ArchivingWal", "BackupHealthy")
    run(copy, "Restore", "again", source={"backup": {"name": "of-the-copy"}}, target={"cluster": "again"})
    assert Cluster(kubectl, namespace, "again").database().rows(ITEMS) == [(0, 0), *items]
