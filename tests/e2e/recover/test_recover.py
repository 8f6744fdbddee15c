"""`matriarch recover` after real damage: overwritten pages, a deleted volume, dropped tables and a lost source."""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import quote

import asyncpg
import pytest

from bench.common.processes import pod_processes
from dev.clients.kubectl import Kubectl, KubectlError, Object, has_condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource, s3_store
from dev.clusters import cluster as dev_cluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import PodShell, condition_of, wait_condition
from tests.e2e.recover.sites import copy_password
from tests.e2e.sqlite_cluster.application import NOTES, QUERY, create_sqlite_cluster

pytestmark = pytest.mark.timeout(420)

BUCKET = "e2e-recover"
ROWS = 2000
ODD_ROLE = 'report "er"; --'


@dataclass
class Shop:
    """The cluster that currently serves the data, and the first one's physical Backup."""

    cluster: Cluster
    backup: Object


def start(cluster: Cluster, scenario: str, *options: str) -> subprocess.Popen[str]:
    arguments = [cluster.name, "-n", cluster.namespace, "--scenario", scenario, "--timeout", "180", "-o", "json"]
    return subprocess.Popen(
        [sys.executable, "-m", "matriarch.cli.main", "recover", *arguments, *options],
        env=os.environ | {"KUBECONFIG": str(cluster.kubectl.kubeconfig)},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def run(cluster: Cluster, scenario: str, *options: str, code: int = 0) -> tuple[str, str]:
    with start(cluster, scenario, *options) as process:
        try:
            output, errors = process.communicate(timeout=360)
        finally:
            process.kill()
    print(errors, output)
    assert process.returncode == code
    assert "Traceback" not in errors
    return output, errors


def recover(cluster: Cluster, scenario: str, *options: str) -> Object:
    return dict(json.loads(run(cluster, scenario, *options)[0]))


def actions(report: Object) -> list[str]:
    return [step["action"] for step in report["steps"]]


def count(cluster: Cluster) -> int:
    return int(cluster.database().value("SELECT count(*) FROM orders"))


def advised(report: Object, pattern: str) -> str:
    (value,) = re.findall(pattern, " ".join(report["followUp"]))
    return str(value)


def next_write_lands_in(cluster: Cluster, report: Object) -> str | None:
    """Write with the Secret that the report names. Return the serving cluster if its primary has that write."""
    table = f"after_{uuid.uuid4().hex[:8]}"
    client = replace(cluster, name=advised(report, r"the Secret ([\w-]+)-app"))
    client.database().execute(f"CREATE TABLE {table} ()")
    serving = replace(cluster, name=report["servingCluster"])
    found = PodShell(serving, serving.primary).sql(f"SELECT count(*) FROM pg_class WHERE relname = '{table}'")
    return serving.name if found == "1" else None


def volume_uid(cluster: Cluster, instance: str) -> str:
    return str(cluster.kubectl.require("pvc", instance, cluster.namespace)["metadata"]["uid"])


def replica_of(cluster: Cluster) -> str:
    return next(name for name in cluster.instances() if name != cluster.primary)


def overwrite_page(cluster: Cluster, instance: str) -> None:
    shell = PodShell(cluster, instance)
    shell.sql("CHECKPOINT")
    file = shell.sql("SELECT current_setting('data_directory') || '/' || pg_relation_filepath('orders')")
    evict = (
        "SELECT pg_buffercache_evict(bufferid) FROM pg_buffercache WHERE relfilenode = pg_relation_filenode('orders')"
    )
    shell.sql(evict)
    shell.python(f"f = open({file!r}, 'r+b'); f.seek(8192 + 4000); f.write(b'x' * 2000); f.close()")
    with pytest.raises(KubectlError, match="invalid page"):
        shell.sql("SELECT sum(length(note)) FROM orders")


def signal_instance(cluster: Cluster, instance: str, number: signal.Signals) -> None:
    for process in pod_processes(cluster.pod(instance)["metadata"]["uid"]):
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, number)


def login(cluster: Cluster, role: str, password: str) -> Database:
    database = cluster.database()
    return replace(database, uri=f"postgresql://{quote(role, safe='')}:{password}@{database.uri.partition('@')[2]}")


@pytest.fixture(scope="module")
def shop_namespace(kubectl: Kubectl, operator: Operator) -> Iterator[str]:
    name = f"recover-{uuid.uuid4().hex[:6]}"
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    kubectl.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
    yield name
    for claim in kubectl.list("pvc", name, "matriarch.dev/evidence"):
        kubectl.patch("pv", claim["spec"]["volumeName"], name, {"spec": {"persistentVolumeReclaimPolicy": "Delete"}})
    kubectl.run("delete", "databasecluster", "--all", "-n", name, "--ignore-not-found", timeout=120)
    kubectl.run("delete", "namespace", name, "--wait=false", timeout=60)


@pytest.fixture(scope="module")
def store(kube_cluster: dev_cluster.KubeCluster, kubectl: Kubectl, shop_namespace: str) -> Object:
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    kubectl.apply(secret, namespace=shop_namespace)
    return s3_store("s3", BUCKET, server.endpoint, "s3", uuid.uuid4().hex[:8])


@pytest.fixture(scope="module")
def shop(kubectl: Kubectl, shop_namespace: str, store: Object) -> Shop:
    """Two instances with a WAL archive. Half of the rows were written after the only Backup."""
    schedule = resource(
        "BackupSchedule", "yearly", {"cluster": "shop", "cron": "0 0 29 2 *", "immediate": False, "method": "physical"}
    )
    kubectl.apply(schedule, namespace=shop_namespace)
    cluster = Cluster(kubectl, shop_namespace, "shop")
    cluster.apply(
        instances=2,
        backup={"stores": [store], "walArchive": {}},
        objectives={"rto": "critical", "rpo": "user-data"},
        pgHba=["hostssl all all all scram-sha-256"],
        deletionPolicy="Delete",
    )
    cluster.wait_ready()
    insert = f"INSERT INTO orders (note) SELECT md5(g::text) FROM generate_series(1, {ROWS // 2}) g"
    # A replica that replays a vacuum of a damaged page crashes, which resets its count of checksum failures.
    table = "CREATE TABLE orders (id serial PRIMARY KEY, note text) WITH (autovacuum_enabled = false)"
    cluster.database().execute(f"{table}; {insert}")
    PodShell(cluster, cluster.primary).sql(
        """CREATE EXTENSION pg_buffercache; CREATE ROLE "report ""er""; --" LOGIN PASSWORD 'stolen'"""
    )
    manifest = resource("Backup", "base", {"cluster": "shop", "method": "physical"})
    backup = one_shot(kubectl, manifest, shop_namespace, timeout=180)
    cluster.database().execute(insert)
    return Shop(cluster, backup)


def test_corruption_of_a_replica_re_clones_it(shop: Shop) -> None:
    cluster = shop.cluster
    replica = replica_of(cluster)
    old_volume = volume_uid(cluster, replica)
    overwrite_page(cluster, replica)
    assert actions(recover(cluster, "corruption", "--yes")) == ["verify", "re-clone", "await-ready"]
    assert volume_uid(cluster, replica) != old_volume
    assert PodShell(cluster, replica).sql("SELECT count(note) FROM orders") == str(ROWS)
    assert cluster.database().value("SELECT count(*) FROM pg_extension WHERE extname = 'amcheck'") == 0


def test_corruption_of_the_primary_is_restored_into_a_copy_across_an_interruption(shop: Shop) -> None:
    cluster = shop.cluster
    kubectl = shop.cluster.kubectl
    namespace = shop.cluster.namespace
    overwrite_page(cluster, cluster.primary)
    assert actions(recover(cluster, "corruption", "--dry-run")) == ["restore", "verify"]
    run(cluster, "corruption", code=2)  # not confirmed
    assert kubectl.list("restore", namespace) == []

    with start(cluster, "corruption", "--yes", "--as", "repaired") as first:
        wait("the Restore", lambda: kubectl.list("restore", namespace), timeout=60)
        first.send_signal(signal.SIGINT)
        first.communicate(timeout=30)
    assert first.returncode == 130
    assert "[RecoveryUnfinished]" in run(cluster, "corruption", "--yes", "--as", "other", code=1)[1]
    report = recover(cluster, "corruption", "--yes")

    assert len(kubectl.list("restore", namespace)) == 1
    assert (report["state"], report["servingCluster"]) == ("Complete", "repaired")
    assert report["dataLoss"] == {"seconds": 0, "objectiveSeconds": 300, "met": True}
    assert 0 < report["recoveryTime"]["seconds"] < report["recoveryTime"]["objectiveSeconds"] == 900
    assert Cluster(kubectl, namespace, "repaired").database().value("SELECT count(note) FROM orders") == ROWS
    assert next_write_lands_in(cluster, report) == "repaired"
    kubectl.delete("databasecluster", "repaired", namespace, "--wait=false")


def test_hardware_forces_a_promotion_after_the_only_current_volume_was_deleted(shop: Shop) -> None:
    cluster = shop.cluster
    lost = cluster.primary
    replica = replica_of(cluster)
    assert actions(recover(cluster, "hardware", "--yes")) == []
    cluster.database().execute("UPDATE orders SET note = note WHERE id = 1")
    signal_instance(cluster, replica, signal.SIGSTOP)
    try:
        wait_condition(cluster, "SyncDegraded", "Alone", status="True")
        signal_instance(cluster, lost, signal.SIGSTOP)
        cluster.kubectl.run("delete", "pvc", lost, "-n", cluster.namespace, "--wait=false")
        cluster.kubectl.run("delete", "pod", lost, "-n", cluster.namespace, "--grace-period=0", "--force")
    finally:
        signal_instance(cluster, replica, signal.SIGCONT)
    wait_condition(cluster, "Stalled", "PrimaryMissing", timeout=120)
    wait("the replica", lambda: PodShell(cluster, replica).status().get("role") == "replica", timeout=60)

    report = recover(cluster, "hardware", "--yes")

    assert actions(report) == ["force-promotion", "re-clone", "await-primary", "await-ready"]
    assert report["dataLoss"]["seconds"] > 0
    assert (cluster.primary, count(cluster)) == (replica, ROWS)
    assert PodShell(cluster, lost).sql("SELECT count(note) FROM orders") == str(ROWS)


def test_hardware_moves_the_primary_off_a_failing_disk(shop: Shop) -> None:
    cluster = shop.cluster
    wait_condition(cluster, "SyncDegraded", "Synchronous", status="False")
    failing = cluster.primary
    old_volume = volume_uid(cluster, failing)
    report = recover(cluster, "hardware", "--instance", failing, "--yes")
    assert actions(report) == ["switch-over", "re-clone", "await-ready"]
    assert report["dataLoss"]["seconds"] == 0
    assert cluster.primary != failing
    assert volume_uid(cluster, failing) != old_volume
    assert count(cluster) == ROWS


def test_ransomware_keeps_the_evidence_and_restores_dropped_tables_with_new_credentials(
    shop: Shop, tmp_path: Path
) -> None:
    cluster = shop.cluster
    kubectl = shop.cluster.kubectl
    namespace = shop.cluster.namespace
    volumes = {name: volume_uid(cluster, name) for name in cluster.instances()}
    old = cluster.credentials()
    key = kubectl.secret("shop-backup-key", namespace)
    intruder = login(cluster, ODD_ROLE, "stolen")
    attack = cluster.database().value("SELECT clock_timestamp()::text")
    cluster.database().execute("DROP TABLE orders; CREATE TABLE pay_us (wallet text)")

    with ThreadPoolExecutor() as pool:
        options = ("--before", attack, "--evidence-dir", str(tmp_path), "--yes")
        session = pool.submit(intruder.execute, "SELECT pg_sleep(100)", timeout=100)
        recovery = pool.submit(recover, cluster, "ransomware", *options)
        with pytest.raises((asyncpg.AdminShutdownError, asyncpg.ConnectionDoesNotExistError)):
            session.result()
        with pytest.raises(asyncpg.InvalidAuthorizationSpecificationError):
            intruder.execute("SELECT 1")
        report = recovery.result()

    copy = shop.cluster = Cluster(kubectl, namespace, report["servingCluster"])
    assert count(copy) == ROWS
    assert next_write_lands_in(cluster, report) == copy.name
    assert copy.database().value("SELECT to_regclass('pay_us')") is None
    assert report["dataLoss"]["seconds"] > 0
    assert copy.credentials()["ca.crt"] != old["ca.crt"]
    assert (copy.get() or {})["spec"]["pgHba"] == ["hostssl all all all scram-sha-256"]
    for role, password in ((ODD_ROLE, "stolen"), (old["username"], old["password"])):
        with pytest.raises(asyncpg.InvalidPasswordError):
            login(copy, role, password).execute("SELECT 1")
    passwords = json.loads(kubectl.secret(f"{copy.name}-role-passwords", namespace)["passwords.json"])
    assert login(copy, ODD_ROLE, passwords[ODD_ROLE]).value("SELECT current_user") == ODD_ROLE
    assert passwords[ODD_ROLE] not in json.dumps(report)

    assert has_condition(cluster.get(), "Hibernated")
    assert (cluster.get() or {})["spec"]["deletionPolicy"] == "Retain"
    evidence = kubectl.list("pvc", namespace, "matriarch.dev/evidence")
    assert {claim["metadata"]["name"]: claim["metadata"]["uid"] for claim in evidence} == volumes
    assert any("pg_sleep(100)" in file.read_text() for file in tmp_path.glob("*/*.sessions.json"))
    assert [file.stat().st_size > 0 for file in tmp_path.glob("*/*.log")] == [True, True]
    assert kubectl.require("networkpolicy", "isolate-shop", namespace)
    assert kubectl.require("backupschedule", "yearly", namespace)["spec"]["suspend"]
    assert kubectl.require("backup", "base", namespace)["metadata"]["labels"]["matriarch.dev/pinned"] == "true"
    assert kubectl.secret("shop-backup-key", namespace) == key


def test_site_promotes_the_replica_cluster_only_after_its_source_is_lost(shop: Shop) -> None:
    source = shop.cluster
    kubectl = shop.cluster.kubectl
    namespace = shop.cluster.namespace
    standby = Cluster(kubectl, namespace, "standby")
    follows = {"host": f"{source.name}-rw.{namespace}.svc", "secret": {"name": f"{source.name}-replica-tls"}}
    standby.apply(instances=1, replica={"enabled": True, "source": follows})
    standby.wait_ready()
    copy_password(source, standby)
    assert "[SourceAlive]" in run(standby, "site", "--yes", code=1)[1]
    source.database().execute("INSERT INTO orders (note) VALUES ('last')")
    rows = PodShell(standby, "standby-1")
    wait("the last row", lambda: rows.sql("SELECT count(*) FROM orders") == str(ROWS + 1), timeout=30)

    kubectl.delete("databasecluster", source.name, namespace)
    wait("the stream to end", lambda: condition_of(standby, "FollowsSource")["status"] == "False", timeout=90)
    report = recover(standby, "site", "--yes")

    assert actions(report) == ["promote-site"]
    assert report["dataLoss"]["seconds"] > 0
    assert next_write_lands_in(standby, report) == "standby"
    standby.database().execute("INSERT INTO orders (note) VALUES ('after')")
    assert count(standby) == ROWS + 2
    kubectl.delete("databasecluster", standby.name, namespace, "--wait=false")


def test_site_restores_from_the_store_without_a_replica_cluster(shop: Shop, tmp_path: Path) -> None:
    status = shop.backup["status"]
    store = {"s3": status["store"]["s3"], "cluster": status["folder"], "keySecret": status["keySecret"]}
    spec = {"source": {"store": {**store, "method": "physical"}}, "recoveryTarget": {"to": "immediate"}}
    (tmp_path / "restore.yaml").write_text(json.dumps(resource("Restore", "any", spec)))
    other_cluster = replace(shop.cluster, name="elsewhere")
    report = recover(other_cluster, "site", "--restore-file", str(tmp_path / "restore.yaml"), "--yes")
    assert (report["servingCluster"], count(other_cluster)) == ("elsewhere", ROWS // 2)
    assert next_write_lands_in(other_cluster, report) == "elsewhere"
    assert report["dataLoss"]["seconds"] > 0


def follow_sqlite_advice(kubectl: Kubectl, namespace: str, report: Object) -> None:
    """Change only what the report names in the stopped application, and start it."""
    deployment = kubectl.require("deployment", "notes-web", namespace)
    template = deployment["spec"]["template"]
    pod = template["spec"]
    label = {"matriarch.dev/sqlite": advised(report, r"matriarch.dev/sqlite: ([\w-]+)")}
    template["metadata"]["labels"] |= label
    (affinity,) = pod["affinity"]["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    affinity["labelSelector"]["matchLabels"] = label
    pod["volumes"][0]["persistentVolumeClaim"]["claimName"] = advised(report, r"claimName: ([\w-]+)")
    pod["containers"][0]["env"][0]["valueFrom"]["secretKeyRef"]["name"] = advised(report, r"Secret ([\w-]+)")
    kubectl.patch("deployment", "notes-web", namespace, {"spec": {"replicas": 1, "template": template}})


def test_sqlite_advice_leads_the_next_write_to_the_copy(
    kubectl: Kubectl, shop_namespace: str, store: Object, tmp_path: Path
) -> None:
    def stop_application() -> None:
        kubectl.patch("deployment", "notes-web", shop_namespace, {"spec": {"replicas": 0}})
        wait("the application to stop", lambda: not kubectl.list("pod", shop_namespace, "app=notes"), timeout=60)

    def write_after(report: Object) -> list[list[str]]:
        """Return the copy's rows, as its own Pod reads them."""
        follow_sqlite_advice(kubectl, shop_namespace, report)
        application.sql("INSERT INTO notes VALUES ('next')")
        stop_application()
        url = f"DATABASE_URL={kubectl.secret('notes-app', shop_namespace)['DATABASE_URL']}"
        command = ("env", url, "python", "-c", QUERY, "SELECT text FROM notes")
        return list(
            json.loads(kubectl.run("exec", f"{report['servingCluster']}-1", "-n", shop_namespace, "--", *command))
        )

    notes, application = create_sqlite_cluster(kubectl, shop_namespace, store)
    application.deploy()
    application.sql(NOTES)
    backup = one_shot(kubectl, resource("Backup", "notes", {"cluster": "notes"}), shop_namespace, timeout=180)
    stop_application()
    damage = "cd /var/lib/matriarch/sqlite; rm -f app.db-*; echo not a database > new; chmod 666 new; mv new app.db"
    kubectl.run("exec", "notes-1", "-n", shop_namespace, "--", "sh", "-c", damage)
    report = recover(notes, "corruption", "--as", "copy", "--yes")
    assert actions(report) == ["restore"]
    assert write_after(report) == [["first"], ["next"]]

    # At another site, only the restored cluster shows the engine.
    status = backup["status"]
    source = {"s3": status["store"]["s3"], "cluster": status["folder"], "keySecret": status["keySecret"]}
    (tmp_path / "restore.yaml").write_text(json.dumps(resource("Restore", "any", {"source": {"store": source}})))
    report = recover(replace(notes, name="far"), "site", "--restore-file", str(tmp_path / "restore.yaml"), "--yes")
    assert write_after(report) == [["first"], ["next"]]
