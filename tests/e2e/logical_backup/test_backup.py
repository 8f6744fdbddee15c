"""Logical backups and restores on a real Kubernetes and S3 server, including failures during a backup."""

from __future__ import annotations

import asyncio
import threading
import time
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import asyncpg
import pytest

from dev.clients.kubectl import Kubectl, Object, condition, has_condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource, s3_store
from dev.clusters import cluster as dev_cluster
from dev.codepal import data, schema
from dev.servers import s3
from tests.e2e.fixtures import Operator
from tests.e2e.operations import idle_deployment

BUCKET = "e2e-backups"
MISSING_BUCKET = "e2e-no-such-bucket"
TIMEOUT = 300.0  # seconds for each Backup and Restore, on a busy machine


@dataclass(frozen=True)
class Shop:
    """A two-instance cluster with CodePal's data and three stores: working, without a bucket, and without a Secret."""

    kubectl: Kubectl
    namespace: str
    server: s3.S3Server
    cluster: Cluster
    prefix: str

    def backup(self, name: str, **spec: Any) -> Object:
        """Create a Backup, and wait until it completes."""
        return one_shot(self.kubectl, self.manifest(name, **spec), self.namespace, timeout=TIMEOUT)

    def start(self, name: str, **spec: Any) -> None:
        self.kubectl.apply(self.manifest(name, **spec), namespace=self.namespace)

    def manifest(self, name: str, **spec: Any) -> Object:
        return resource("Backup", name, {"cluster": self.cluster.name, **spec})

    def wait_finished(self, kind: str, name: str) -> Object:
        """Wait until the resource has completed or failed, and return it."""
        return wait(
            f"{kind} {name} to finish",
            lambda: found if (found := self.get(kind, name)) and _is_finished(found) else None,
            timeout=TIMEOUT,
            show=lambda: str((self.get(kind, name) or {}).get("status")),
        )

    def get(self, kind: str, name: str) -> Object | None:
        return self.kubectl.get(kind, name, self.namespace)

    def objects(self, part: str = "") -> list[str]:
        """Return the keys of this cluster's objects in the bucket, except for tombstones."""
        pages = self.server.client().get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=self.prefix)
        keys = [o["Key"] for page in pages for o in page.get("Contents", [])]
        return [key for key in keys if part in key and "/tombstones/" not in key]

    def running_pod(self, backup: str) -> str:
        """The pod of a Backup's Job, once it runs."""

        def find_pod() -> str | None:
            job = ((self.get("Backup", backup) or {}).get("status") or {}).get("job")
            pods = self.kubectl.list("pod", self.namespace, f"batch.kubernetes.io/job-name={job}") if job else []
            return next((p["metadata"]["name"] for p in pods if p["status"].get("phase") == "Running"), None)

        return wait(f"a running pod of Backup {backup}", find_pod, timeout=TIMEOUT)


def _is_finished(found: Object) -> bool:
    return has_condition(found, "Complete") or has_condition(found, "Failed")


def fingerprints(database: Database) -> dict[str, tuple[int, str]]:
    """Count and content of every table."""
    tables = [row[0] for row in database.rows("SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1")]
    found = {}
    for table in tables:
        sql = (
            f"SELECT count(*), coalesce(md5(string_agg(md5(t::text), '' ORDER BY md5(t::text))), '') FROM \"{table}\" t"
        )
        ((count, digest),) = database.rows(sql, timeout=120)
        found[table] = (count, digest)
    return found


@pytest.fixture(scope="module")
def shop(kube_cluster: dev_cluster.KubeCluster, kubectl: Kubectl, operator: Operator) -> Iterator[Shop]:
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    namespace = f"shop-{uuid.uuid4().hex[:6]}"
    prefix = uuid.uuid4().hex[:8]
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    kubectl.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})
    _apply_store_secret(kubectl, namespace, "s3", server)
    cluster = Cluster(kubectl, namespace, "shop")
    stores = [
        s3_store("offsite", BUCKET, server.endpoint, "s3", prefix),
        s3_store("no-bucket", MISSING_BUCKET, server.endpoint, "s3"),
        s3_store("no-secret", BUCKET, server.endpoint, "later", f"{prefix}-later"),
    ]
    cluster.apply(instances=2, backup={"stores": stores}, bootstrap={"fromStore": "Never"})
    cluster.wait_ready(timeout=TIMEOUT)

    _load_codepal(cluster.database())
    yield Shop(kubectl, namespace, server, cluster, prefix)
    kubectl.run("delete", "databasecluster", "--all", "-n", namespace, "--ignore-not-found", timeout=120)
    kubectl.run("delete", "namespace", namespace, "--wait=false", timeout=60)


def _load_codepal(database: Database) -> None:
    """Load CodePal's data. Start over after a failover, which can happen on an overloaded machine."""

    async def fill(connection: Any) -> None:
        await connection.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        await schema.deploy(connection)
        await data.load(connection, 7, data.Scale(0.1))
        # Big enough to be read without pg_dump in between.
        await connection.execute(
            "CREATE TABLE bulk AS SELECT i AS id, repeat(md5(i::text), 8) AS body FROM generate_series(1, 60000) i"
        )

    for attempts_left in (2, 1, 0):
        try:
            database.run(fill, timeout=TIMEOUT)
        except (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError):
            if not attempts_left:
                raise
            time.sleep(10)
        else:
            return


def _apply_store_secret(kubectl: Kubectl, namespace: str, name: str, server: s3.S3Server) -> None:
    values = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    kubectl.apply(
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": values}, namespace=namespace
    )


def restore_manifest(name: str, source: Object, target: str, **more: Any) -> Object:
    overrides = {} if "inPlace" in more else {"overrides": {"instances": 1}}
    return resource("Restore", name, {"source": source, "target": {"cluster": target, **overrides}, **more})


def test_manual_backup_reads_a_replica_and_is_encrypted(shop: Shop) -> None:
    backup = shop.backup("by-hand")
    status = backup["status"]
    assert status["tables"] == 10
    assert status["rows"] > 20_000
    assert status["instance"] != shop.cluster.primary, status
    assert status["encrypted"] is True
    key = status["location"].removeprefix(f"s3://{BUCKET}/")
    assert key in shop.objects()
    assert key.endswith(".sql.gz.enc")
    body = shop.server.client().get_object(Bucket=BUCKET, Key=key)["Body"].read()
    assert len(body) == status["storedBytes"]
    assert b"CREATE TABLE" not in body
    cluster = shop.cluster.get()
    assert condition(cluster, "BackupHealthy")["status"] == "True"
    assert (cluster or {})["status"]["backup"]["lastBackup"] == "by-hand"
    shown = shop.kubectl.run("wait", "--for=condition=Complete", "backup/by-hand", "-n", shop.namespace)
    assert "condition met" in shown


@pytest.mark.core
@pytest.mark.beside
def test_restore_into_a_new_cluster_reproduces_every_table(shop: Shop) -> None:
    shop.backup("for-new")
    before = fingerprints(shop.cluster.database())
    shop.cluster.database().execute("UPDATE \"User\" SET name = name || ' later'")
    manifest = restore_manifest("to-new", {"backup": {"name": "for-new"}}, "copy")
    restore = one_shot(shop.kubectl, manifest, shop.namespace, timeout=2 * TIMEOUT)
    copy = Cluster(shop.kubectl, shop.namespace, "copy")
    assert fingerprints(copy.database()) == before
    assert restore["status"]["verification"]["tables"] == len(before)
    assert restore["status"]["verification"]["amcheck"] == "ok"
    assert [s["state"] for s in restore["status"]["steps"]] == ["done"] * 6
    assert shop.get("secret", "copy-restore-tls") is None, "the superuser's certificate outlived the restore"
    assert condition(copy.get(), "Restoring") == {}
    copy.database().execute("CREATE TABLE works (n int); INSERT INTO works VALUES (1)")
    shop.kubectl.apply(manifest, namespace=shop.namespace)  # applied once more: nothing happens
    assert shop.get("Restore", "to-new") == shop.wait_finished("Restore", "to-new")
    assert copy.database().value("SELECT count(*) FROM works") == 1
    shop.kubectl.delete("databasecluster", "copy", shop.namespace)


class Writer(threading.Thread):
    """Inserts increasing numbers until it is disconnected, and records which commits were acknowledged."""

    def __init__(self, database: Database) -> None:
        super().__init__(daemon=True)
        self.database = database
        self.acknowledged: list[int] = []
        self.last_sent = 0
        self.error = ""

    def run(self) -> None:
        async def write(connection: Any) -> None:
            while True:
                self.last_sent += 1
                await connection.execute("INSERT INTO written VALUES ($1)", self.last_sent)
                self.acknowledged.append(self.last_sent)
                await asyncio.sleep(0.02)

        try:
            self.database.run(write, timeout=2 * TIMEOUT)
        except (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError) as error:
            self.error = str(error)


def test_in_place_restore_takes_a_safety_backup_with_all_acknowledged_writes(shop: Shop) -> None:
    database = shop.cluster.database()
    database.execute("CREATE TABLE written (n int primary key)")
    shop.kubectl.apply(idle_deployment(2), namespace=shop.namespace)
    database.execute('CREATE TABLE IF NOT EXISTS "marks" (id int primary key, what text)')
    database.execute("INSERT INTO marks VALUES (1, 'before') ON CONFLICT DO NOTHING")
    status = shop.backup("for-place", format="directory", jobs=8, maxRate="4Mi")["status"]
    took = datetime.fromisoformat(status["finishedAt"]) - datetime.fromisoformat(status["startedAt"])
    assert took.total_seconds() >= status["sizeBytes"] / (4 << 20) - 2, "the eight sessions together exceeded maxRate"
    before = fingerprints(database)
    database.execute("UPDATE marks SET what = 'a mistake'; DELETE FROM \"Session\"")
    source = {"backup": {"name": "for-place"}}
    with pytest.raises(Exception, match="inPlace"):
        shop.kubectl.apply(
            restore_manifest("mistyped", source, "shop", inPlace={"confirm": "Shop"}), namespace=shop.namespace
        )
    assert database.value("SELECT what FROM marks") == "a mistake"
    in_place = {"confirm": "shop", "applicationSelector": {"matchLabels": {"app": "works"}}}
    writer = Writer(database)
    writer.start()
    wait("some writes", lambda: len(writer.acknowledged) > 20 or None, timeout=60)
    manifest = restore_manifest("in-place", source, "shop", inPlace=in_place)
    restore = one_shot(shop.kubectl, manifest, shop.namespace, timeout=2 * TIMEOUT)
    writer.join(30)
    assert not writer.is_alive(), "the writer was not disconnected"
    assert fingerprints(shop.cluster.database()) == before
    safety = shop.get("Backup", restore["status"]["safetyBackup"])
    assert has_condition(safety, "Complete")
    names = [step["name"] for step in restore["status"]["steps"]]
    assert names == [
        "check",
        "verify",
        "stop-application",
        "close-door",
        "safety-backup",
        "restore",
        "open-door",
        "start-application",
    ]
    databases = {row[0] for row in shop.cluster.database().rows("SELECT datname FROM pg_database")}
    assert databases == {"postgres", "template0", "template1", "app"}, "a temporary database remains"
    deployment = shop.kubectl.require("Deployment", "works", shop.namespace)
    assert deployment["spec"]["replicas"] == 2
    assert "matriarch.dev/stopped-by" not in deployment["metadata"]["labels"]

    # Restoring the safety backup brings back every acknowledged write.
    source = {"backup": {"name": restore["status"]["safetyBackup"]}}
    manifest = restore_manifest("back-again", source, "shop", inPlace={"confirm": "shop"})
    one_shot(shop.kubectl, manifest, shop.namespace, timeout=2 * TIMEOUT)
    restored_rows = {row[0] for row in shop.cluster.database().rows("SELECT n FROM written")}
    assert set(writer.acknowledged) <= restored_rows <= {*writer.acknowledged, writer.last_sent}
    assert shop.cluster.database().value("SELECT what FROM marks") == "a mistake"
    shop.kubectl.delete("deployment", "works", shop.namespace)


def test_restore_needs_only_the_store_and_the_correct_key(shop: Shop, namespace: str) -> None:
    backup = shop.backup("for-store")
    expected = fingerprints(shop.cluster.database())
    key = shop.kubectl.secret("shop-backup-key", shop.namespace)["key"]
    _apply_store_secret(shop.kubectl, namespace, "s3", shop.server)
    for name, value in (("right", key), ("wrong", "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")):
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"key": value}}
        shop.kubectl.apply(secret, namespace=namespace)
    store = {
        "s3": s3_store("x", BUCKET, shop.server.endpoint, "s3", shop.prefix)["s3"],
        "cluster": backup["status"]["folder"],
    }
    other_shop = Shop(shop.kubectl, namespace, shop.server, Cluster(shop.kubectl, namespace, "rescued"), shop.prefix)
    wrong = restore_manifest("wrong", {"store": {**store, "keySecret": {"name": "wrong"}}}, "never")
    shop.kubectl.apply(wrong, namespace=namespace)
    failed = other_shop.wait_finished("Restore", "wrong")
    assert condition(failed, "Failed")["reason"] == "WrongKey"
    assert backup["status"]["keyId"] in condition(failed, "Failed")["message"]
    assert other_shop.get("DatabaseCluster", "never") is None
    right = restore_manifest("right", {"store": {**store, "keySecret": {"name": "right"}}}, "rescued")
    finished = one_shot(shop.kubectl, right, namespace, timeout=2 * TIMEOUT)
    assert finished["status"]["backupName"] == backup["status"]["backupName"], "the newest backup must be used"
    assert fingerprints(other_shop.cluster.database()) == expected


def test_corrupted_byte_is_detected_before_a_cluster_is_created(shop: Shop) -> None:
    backup = shop.backup("to-be-altered")
    client = shop.server.client()
    key = backup["status"]["location"].removeprefix(f"s3://{BUCKET}/")
    body = bytearray(client.get_object(Bucket=BUCKET, Key=key)["Body"].read())
    body[len(body) // 2] ^= 1
    client.put_object(Bucket=BUCKET, Key=key, Body=bytes(body))
    manifest = restore_manifest("altered", {"backup": {"name": "to-be-altered"}}, "never")
    shop.kubectl.apply(manifest, namespace=shop.namespace)
    failed = condition(shop.wait_finished("Restore", "altered"), "Failed")
    assert failed["reason"] == "ObjectCorrupt"
    assert "Nothing was changed" in failed["message"]
    assert shop.get("DatabaseCluster", "never") is None


def test_missing_bucket_and_secret_are_named(shop: Shop) -> None:
    shop.start("nowhere", store="no-bucket")
    failed = condition(shop.wait_finished("Backup", "nowhere"), "Failed")
    assert failed["reason"] == "BucketMissing"
    assert MISSING_BUCKET in failed["message"]
    shop.start("waits", store="no-secret")

    def missing_secret_condition() -> Object | None:
        ready = condition(shop.get("Backup", "waits"), "Ready")
        return ready if ready.get("reason") == "MissingSecret" else None

    ready = wait("the missing Secret named", missing_secret_condition, timeout=60)
    assert "Secret later does not exist" in ready["message"]
    assert (shop.get("Backup", "waits") or {})["status"].get("job") is None
    _apply_store_secret(shop.kubectl, shop.namespace, "later", shop.server)
    assert has_condition(shop.wait_finished("Backup", "waits"), "Complete")


def test_killing_the_job_pod_during_a_backup_yields_one_backup(shop: Shop) -> None:
    before = len(shop.objects("/manifests/"))
    shop.server.freeze()  # keeps the backup from finishing
    try:
        shop.start("killed")
        pod = shop.running_pod("killed")
        shop.kubectl.run("delete", "pod", pod, "-n", shop.namespace, "--grace-period=0", "--force")
    finally:
        shop.server.thaw()
    finished = shop.wait_finished("Backup", "killed")
    assert has_condition(finished, "Complete")
    assert len(shop.objects("/manifests/")) == before + 1
    assert len(shop.objects(finished["status"]["id"])) >= 1


def test_s3_killed_in_the_middle_leaves_one_backup(shop: Shop) -> None:
    before = len(shop.objects("/manifests/"))
    shop.server.freeze()
    try:
        shop.start("cut-off")
        shop.running_pod("cut-off")
        shop.server.thaw()
    finally:
        shop.server.stop()
    time.sleep(10)  # long enough for a request to fail, and the one after it
    shop.server.start()
    finished = shop.wait_finished("Backup", "cut-off")
    assert has_condition(finished, "Complete")
    assert len(shop.objects("/manifests/")) == before + 1


def test_concurrent_backups_run_sequentially(shop: Shop) -> None:
    shop.kubectl.apply(shop.manifest("one"), shop.manifest("two"), namespace=shop.namespace)
    times = []
    for name in ("one", "two"):
        status = shop.wait_finished("Backup", name)["status"]
        assert status["phase"] == "Complete"
        times.append((status["startedAt"], status["finishedAt"]))
    first, second = sorted(times)
    assert first[1] <= second[0]


def test_schedule_takes_backups_and_deletes_expired_ones(shop: Shop) -> None:
    spec = {"cluster": shop.cluster.name, "cron": "* * * * *", "retention": {"count": 1}}
    shop.kubectl.apply(resource("BackupSchedule", "minutely", spec), namespace=shop.namespace)

    def scheduled_backups() -> list[Object]:
        found = shop.kubectl.list("backup", shop.namespace, "matriarch.dev/schedule=minutely")
        return sorted(found, key=lambda b: b["metadata"]["name"])

    try:
        first = wait(
            "a scheduled backup",
            lambda: next((b for b in scheduled_backups() if has_condition(b, "Complete")), None),
            timeout=TIMEOUT,
        )
        first_id = first["status"]["id"]
        assert shop.objects(first_id)
        wait("the first one removed from the store", lambda: not shop.objects(first_id), timeout=TIMEOUT)
        wait(
            "its record removed",
            lambda: first["metadata"]["name"] not in [b["metadata"]["name"] for b in scheduled_backups()],
            timeout=60,
        )
    finally:
        suspend = {"spec": {"suspend": True}}
        shop.kubectl.patch("backupschedule", "minutely", shop.namespace, suspend)
    completed_backups = [b for b in scheduled_backups() if has_condition(b, "Complete")]
    assert completed_backups
    assert shop.objects(completed_backups[-1]["status"]["id"]), "the newest one has to stay"
    schedule = shop.get("BackupSchedule", "minutely")
    assert (schedule or {})["status"]["retention"]["kept"] >= 1
    by_hand = shop.get("Backup", "by-hand")
    if by_hand is not None:
        assert shop.objects(by_hand["status"]["id"]), "retention of a schedule took a backup made by hand"
