"""Full volumes: a replica with free space takes over, or writes stop cleanly until expansion. No data is lost."""

from __future__ import annotations

import contextlib
import signal
import time

import asyncpg
import pytest

from dev.clients.kubectl import Kubectl, wait
from dev.clients.product import Cluster, s3_store
from dev.servers import s3
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.inside import VOLUME, PodShell, condition_of, event_messages, wait_archived, wait_condition

MB = 1 << 20
DATABASE_ERRORS = (OSError, TimeoutError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
pytestmark = [pytest.mark.timeout(600), pytest.mark.beside]


def _insert_until_full(cluster: Cluster, rows: int = 4, limit: int = 400) -> list[int]:
    """Insert uncompressed 1 MiB rows, `rows` per statement, until an insert fails. Return the acknowledged IDs."""
    database = cluster.database()
    database.execute("CREATE TABLE IF NOT EXISTS filler (id bigserial PRIMARY KEY, data bytea)")
    database.execute("ALTER TABLE filler ALTER data SET STORAGE EXTERNAL")
    acknowledged: list[int] = []
    for _ in range(limit):
        try:
            found = database.rows(
                f"INSERT INTO filler (data) SELECT convert_to(repeat(md5(random()::text), 32768), 'UTF8') "
                f"FROM generate_series(1, {rows}) RETURNING id",
                timeout=30,
            )
        except DATABASE_ERRORS:
            return acknowledged
        acknowledged += [int(r[0]) for r in found]
    raise AssertionError("the volume never filled up")


def _assert_has_rows(cluster: Cluster, acknowledged: list[int]) -> None:
    found = {r[0] for r in cluster.database().rows("SELECT id FROM filler WHERE length(data) = 1048576")}
    assert set(acknowledged) <= found


def _wait_for_rows(cluster: Cluster, acknowledged: list[int]) -> None:
    """A full volume may have crashed PostgreSQL, so allow time for it to restart after the ballast is released."""

    def read() -> bool | None:
        try:
            _assert_has_rows(cluster, acknowledged)
        except DATABASE_ERRORS:
            return None
        return True

    wait("a successful read", read, timeout=90, show=cluster.describe)


def test_full_cluster_stops_writes_reports_it_and_recovers_after_expansion(kubectl: Kubectl, namespace: str) -> None:
    cluster = Cluster(kubectl, namespace, "full")
    cluster.apply(size="300Mi")
    cluster.wait_ready(timeout=240)
    ballast_bytes, ballast_blocks = (
        PodShell(cluster, cluster.primary).run("stat", "-c", "%s %b", f"{VOLUME}/ballast").split()
    )
    assert int(ballast_bytes) == 32 * MB
    assert int(ballast_blocks) * 512 >= 32 * MB, "the ballast must not be sparse"
    cluster.database().execute("CREATE TABLE unneeded (i int)")
    acknowledged = _insert_until_full(cluster)
    assert acknowledged
    found = wait_condition(cluster, "Ready", "VolumeFull", timeout=60)
    assert "spec.storage.size" in found["message"]
    assert condition_of(cluster, "Stalled")["status"] == "True"
    assert condition_of(cluster, "Available")["status"] == "False"
    _wait_for_rows(cluster, acknowledged)  # reads still work
    libpq = ("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-d", cluster.credentials()["uri-libpq"])
    shell = PodShell(cluster, cluster.primary)
    assert int(shell.run(*libpq, "-c", "SELECT count(*) FROM filler")) >= len(acknowledged), (
        "libpq clients must connect"
    )
    shell.run(*libpq, "-c", "SET default_transaction_read_only = off", "-c", "DROP TABLE unneeded")
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        cluster.database().execute("INSERT INTO filler (data) VALUES ('x')")
    wait("its Event", lambda: any("volume" in m for m in event_messages(cluster, "VolumeFull")) or None, timeout=60)

    cluster.patch({"storage": {"size": "700Mi"}})
    cluster.wait_ready(timeout=120)
    cluster.database().execute("INSERT INTO filler (data) VALUES ('x')")
    _assert_has_rows(cluster, acknowledged)
    shell = PodShell(cluster, cluster.primary)
    wait("the ballast again", lambda: shell.run("stat", "-c", "%s", f"{VOLUME}/ballast") or None, timeout=30)
    # Writes resume at once, and the other settings follow in the primary's next round.
    slot_limit_mb = "SELECT pg_size_bytes(current_setting('max_slot_wal_keep_size')) / 1048576"
    wait("the slots' WAL limit to grow with the volume", lambda: int(shell.sql(slot_limit_mb)) > 100, timeout=30)


def test_primary_switches_over_to_a_replica_with_free_space(kubectl: Kubectl, namespace: str) -> None:
    cluster = Cluster(kubectl, namespace, "room")
    cluster.apply(size="500Mi")
    cluster.wait_ready(timeout=240)
    cluster.database().execute("CREATE TABLE t AS SELECT generate_series(1, 1000) AS i")
    before = cluster.primary
    shell = PodShell(cluster, before)
    shell.fill_volume(leave=24 * MB)
    try:
        wait("another primary", lambda: (cluster.status().get("primary") or before) != before or None, timeout=60)
        cluster.database().execute("INSERT INTO t VALUES (1001)")
        assert any("switching over to" in m for m in event_messages(cluster, "VolumeFull"))
        assert condition_of(cluster, "VolumePressure")["status"] == "True"
    finally:
        shell.remove_filler()
    cluster.wait_ready(timeout=120)
    assert cluster.database().value("SELECT count(*) FROM t") == 1001


def test_single_instance_restarts_on_a_full_volume_by_releasing_its_ballast(kubectl: Kubectl, namespace: str) -> None:
    """An unrelated file suddenly fills the volume, so PostgreSQL cannot write WAL and crashes."""
    cluster = Cluster(kubectl, namespace, "lone")
    cluster.apply(size="300Mi", instances=1)
    cluster.wait_ready(timeout=240)
    acknowledged = []
    database = cluster.database()
    database.execute("CREATE TABLE filler (id bigserial PRIMARY KEY, data bytea)")
    shell = PodShell(cluster, "lone-1")
    shell.fill_volume(leave=0)
    with contextlib.suppress(*DATABASE_ERRORS):
        for _ in range(100):
            rows = database.rows(
                "INSERT INTO filler (data) SELECT convert_to(repeat(md5(random()::text), 32768), 'UTF8') "
                "FROM generate_series(1, 8) RETURNING id"
            )
            acknowledged += [int(row[0]) for row in rows]
    wait_condition(cluster, "Ready", "VolumeFull", timeout=90)
    _assert_has_rows(cluster, acknowledged)
    cluster.patch({"storage": {"size": "600Mi"}})
    cluster.wait_ready(timeout=120)
    _assert_has_rows(cluster, acknowledged)
    cluster.database().execute("INSERT INTO filler (data) VALUES ('x')")
    shell.remove_filler()


@pytest.mark.parametrize("instances", [1, 3])
def test_bulk_insert_leaves_space_for_reads_and_drop(kubectl: Kubectl, namespace: str, instances: int) -> None:
    cluster = Cluster(kubectl, namespace, "bulk")
    cluster.apply(size="2Gi", instances=instances, parameters={"autovacuum_naptime": "1h"})
    cluster.wait_ready(timeout=240)
    database = cluster.database()
    database.execute("CREATE TABLE kept AS SELECT 1 AS id; CREATE TABLE big (x text STORAGE PLAIN)")
    primary = PodShell(cluster, cluster.primary)
    replicas = [PodShell(cluster, name) for name in cluster.instances() if name != primary.instance]
    for replica in replicas:
        replica.fill_volume(leave=30 * MB)  # they fill first, but the DROP needs one of them
    primary.fill_volume(leave=60 * MB)
    started = database.value("SELECT pg_postmaster_start_time()")
    for _ in range(3):
        with pytest.raises(asyncpg.DiskFullError):
            database.execute(
                "BEGIN READ WRITE; INSERT INTO big SELECT repeat('x', 4000) FROM generate_series(1, 50000)"
            )
    wait_condition(cluster, "Ready", "VolumeFull")
    assert database.value("SELECT pg_postmaster_start_time()") == started

    if not replicas:
        primary.signal("checkpointer", signal.SIGKILL)
    for _ in range(30):
        assert condition_of(cluster, "Ready")["reason"] == "VolumeFull"
        time.sleep(0.3)
    assert database.value("SELECT count(*) FROM kept") == 1
    database.execute("BEGIN READ WRITE; DROP TABLE big; COMMIT")

    for shell in (primary, *replicas):
        shell.remove_filler()
    cluster.wait_ready(timeout=120)
    database.execute("INSERT INTO kept VALUES (2)")


def test_autovacuum_after_a_refused_insert_leaves_space_for_reads_and_drop(kubectl, namespace, kube_cluster):
    server = kube_cluster.s3()
    server.make_bucket("full-volume")
    access = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=access), namespace=namespace)
    backup = {"stores": [s3_store("offsite", "full-volume", server.endpoint, "s3")], "walArchive": {"store": "offsite"}}
    cluster = Cluster(kubectl, namespace, "vacuum")
    cluster.apply(size="1Gi", backup=backup, parameters={"autovacuum_naptime": "10s"})
    cluster.wait_ready(timeout=240)
    database = cluster.database()
    database.execute("CREATE TABLE kept AS SELECT g, md5(g::text) FROM generate_series(1, 27000) g")
    database.execute("CREATE TABLE big (id int PRIMARY KEY, data text)")
    instances = [PodShell(cluster, name) for name in cluster.instances()]
    started = [shell.sql("SELECT pg_postmaster_start_time()") for shell in instances]

    load = "INSERT INTO big SELECT g, repeat(md5(g::text), 55) FROM generate_series(1, 900000) g"
    with pytest.raises(asyncpg.DiskFullError):
        database.execute(load, timeout=300)
    for _ in range(9):
        time.sleep(10)
        print(condition_of(cluster, "Ready")["reason"], [shell.free() // MB for shell in instances], "MiB free")
        assert database.value("SELECT length(string_agg(md5, '' ORDER BY md5)) FROM kept") == 27000 * 32
    database.execute("BEGIN READ WRITE; DROP TABLE big; COMMIT", timeout=30)

    cluster.wait_ready(timeout=120)
    database.execute("INSERT INTO kept VALUES (0)")
    assert [shell.sql("SELECT pg_postmaster_start_time()") for shell in instances] == started


@pytest.fixture
def store(nodes, tmp_path):
    """A store that the test may stop."""
    server = s3.ensure(tmp_path, address=nodes.cluster.machine)
    server.make_bucket("outage")
    yield server
    server.stop()


def _fill_with_wal(cluster: Cluster) -> None:
    database = cluster.database()
    for _ in range(100):
        try:
            database.execute("TRUNCATE churn; INSERT INTO churn SELECT repeat('x', 1000) FROM generate_series(1, 8000)")
        except (asyncpg.DiskFullError, asyncpg.ReadOnlySQLTransactionError):
            return
    raise AssertionError("the volume never filled up")


def _delete_primary(cluster: Cluster) -> None:
    """Delete the Pod of the Lease's holder as a node drain does, and wait for another holder."""
    former = cluster.primary
    epoch = cluster.epoch()
    cluster.kubectl.run("delete", "pod", former, "-n", cluster.namespace, timeout=120)
    wait("an election", lambda: cluster.epoch() > epoch or None, timeout=90, show=cluster.describe)
    time.sleep(15)


@pytest.mark.timeout(700)
def test_writes_resume_when_the_archive_has_caught_up_after_changes_of_primary(kubectl, namespace, store):
    access = {"ACCESS_KEY_ID": store.access_key, "SECRET_ACCESS_KEY": store.secret_key}
    kubectl.apply(core_object("Secret", "s3", stringData=access), namespace=namespace)
    backup = {"stores": [s3_store("offsite", "outage", store.endpoint, "s3")], "walArchive": {"store": "offsite"}}
    cluster = Cluster(kubectl, namespace, "outage")
    cluster.apply(size="600Mi", backup=backup, parameters={"checkpoint_timeout": "30min"})
    cluster.wait_ready(timeout=240)
    database = cluster.database()
    database.execute("CREATE TABLE churn (body text); CREATE TABLE kept AS SELECT 1 AS id")
    wait_archived(cluster)
    shells = [PodShell(cluster, name) for name in cluster.instances()]

    store.stop()
    _fill_with_wal(cluster)
    wait_condition(cluster, "Ready", "VolumeFull")
    marks = PodShell(cluster, cluster.primary).run("ls", f"{VOLUME}/pgdata/pg_wal/archive_status").split()
    backlog = [mark.removesuffix(".ready") for mark in marks if mark.endswith(".ready")]
    assert len(backlog) > 10
    for _ in range(3):
        _delete_primary(cluster)

    def has_backlog() -> bool | None:
        keys = " ".join(item["Key"] for item in store.client().list_objects_v2(Bucket="outage")["Contents"])
        return all(segment in keys for segment in backlog) or None

    def writes() -> bool | None:
        try:
            database.execute("INSERT INTO kept VALUES (2)", timeout=2)
        except DATABASE_ERRORS:
            return None
        return True

    store.start()
    wait("the archive to catch up", has_backlog, timeout=120, show=cluster.describe)
    caught_up = time.monotonic()
    wait("a write", writes, timeout=90, show=cluster.describe)
    delay = time.monotonic() - caught_up
    print(f"writes resumed {delay:.1f} s after the archive had caught up")
    assert delay < 15

    cluster.wait_ready(timeout=120)
    wait("free space on every instance", lambda: min(shell.free() for shell in shells) > 150 * MB or None, timeout=30)
    assert database.value("SELECT count(*) FROM kept WHERE id = 1") == 1
    wait(
        "the end of every report",
        lambda: condition_of(cluster, "InstanceWarnings").get("status") != "True" or None,
        timeout=30,
        show=cluster.describe,
    )
    assert condition_of(cluster, "ReplicasHealthy")["status"] == "True"
