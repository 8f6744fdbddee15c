"""A real Prometheus scrapes the operator and real clusters, and the shipped alerts fire from real causes.

The tests share their clusters and run in order: first the healthy state, then the faults, then the dashboards.
"""

import asyncio
import dataclasses
import tempfile
import uuid
from pathlib import Path

import asyncpg
import pytest

from dev.clients.kubectl import condition, wait
from dev.clients.product import Cluster, Database, one_shot, resource, s3_store
from dev.clusters.ownership import own_namespace
from tests.monitoring.dashboards import dashboard_queries
from tests.monitoring.engine import alerting_rules, metric_names
from tests.monitoring.prometheus import Prometheus, run_prometheus, scaled_rules, scrape_job

BUCKET = "e2e-alerts"
TIMEOUT = 180
# The schema public stays empty, so that the Migration needs no baseline.
SCHEMA = "CREATE SCHEMA shop CREATE TABLE item (id serial, data text); INSERT INTO shop.item DEFAULT VALUES"
THRESHOLDS = {
    "MatriarchBackupMissing": {86400: 30},
    "MatriarchBackupTooOld": {86400: 120, 93600: 130},
    "MatriarchReplicaLagging": {300: 15},
    "MatriarchDatabaseGrowingFast": {256 << 20: 16 << 20},
}


@dataclasses.dataclass(frozen=True)
class Watched:
    """A PostgreSQL cluster and the Prometheus that scrapes it."""

    cluster: Cluster
    prometheus: Prometheus

    @property
    def selector(self):
        return f'namespace="{self.cluster.namespace}", cluster="{self.cluster.name}"'

    def until(self, expression, meanwhile=lambda: None):
        def poll():
            meanwhile()
            return self.prometheus.query(expression)

        return wait(expression, poll, timeout=TIMEOUT, poll=0.5, show=self.prometheus.describe)

    def firing(self, alert):
        return f'ALERTS{{alertname="{alert}", alertstate="firing", {self.selector}}}'

    def has_fired(self, alert):
        return bool(self.prometheus.query(f"count_over_time({self.firing(alert)}[1h])"))


@pytest.fixture(scope="module")
def shop(kube_cluster, kubectl, operator):
    """Two instances with a pooler and a store, and beside them a SQLite cluster."""
    namespace = own_namespace(kubectl, f"alerts-{uuid.uuid4().hex[:6]}", empty=True)
    server = kube_cluster.s3()
    server.make_bucket(BUCKET)
    keys = {"ACCESS_KEY_ID": server.access_key, "SECRET_ACCESS_KEY": server.secret_key}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}, "stringData": keys}
    sqlite = resource("DatabaseCluster", "notes", {"engine": "sqlite", "storage": {"size": "1Gi"}})
    kubectl.apply(secret, sqlite, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "shop")
    try:
        cluster.apply(
            instances=2,
            pooler={"instances": 1},
            parameters={"max_standby_streaming_delay": "-1"},
            backup={"stores": [s3_store("main", BUCKET, server.endpoint, "s3")], "walArchive": {"enabled": True}},
        )
        cluster.wait_ready(timeout=300)
        Cluster(kubectl, namespace, "notes").wait_ready()
        cluster.database().execute(SCHEMA)
        yield cluster
    finally:
        kubectl.run("delete", "databasecluster", "--all", "-n", namespace, timeout=120)
        kubectl.run("delete", "namespace", namespace, "--wait=false")


@pytest.fixture(scope="module")
def watched(shop, kubectl, operator, artifacts):
    jobs = [
        scrape_job(kubectl, "podmonitor.yaml", operator.namespace),
        scrape_job(kubectl, "podmonitor-databases.yaml", shop.namespace),
    ]
    folder = Path(tempfile.mkdtemp(prefix="prometheus-", dir=artifacts))
    with run_prometheus(folder, jobs, scaled_rules(THRESHOLDS)) as prometheus:
        yield Watched(shop, prometheus)


def test_every_pod_exports_its_metrics(watched):
    selector = watched.selector
    watched.until(f"sum(pg_up{{{selector}}}) == 2 and count(pg_database_size_bytes{{datname='app'}}) == 2")
    watched.until(f"pgbouncer_up{{{selector}}} == 1")
    watched.until("matriarch_sqlite_up{cluster='notes', instance='notes-1'} == 1")
    watched.until("sum(pg_exporter_last_scrape_error) == 0")

    (primary,) = watched.prometheus.query("pg_replication_is_replica == 0")
    assert primary["instance"] == watched.cluster.primary


def test_a_first_backup_resolves_the_alert_for_a_missing_one(watched, kubectl):
    watched.until(watched.firing("MatriarchBackupMissing"))

    one_shot(kubectl, resource("Backup", "first", {"cluster": "shop"}), watched.cluster.namespace, timeout=TIMEOUT)

    watched.until(f"matriarch_backup_last_success_timestamp_seconds{{{watched.selector}}}")
    watched.until(f"absent({watched.firing('MatriarchBackupMissing')})")
    assert not watched.has_fired("MatriarchBackupTooOld")


def test_healthy_clusters_match_no_unscaled_rule(watched):
    def matching():
        return [
            (rule.alert, labels)
            for rule in alerting_rules()
            for labels in watched.prometheus.query(rule.spec["expr"])
            if labels.get("namespace") in (None, watched.cluster.namespace)
        ]

    wait("no matching rule", lambda: not matching(), timeout=30, poll=2, show=lambda: str(matching()))


def test_a_query_that_blocks_replay_raises_the_lag_alert(watched):
    cluster = watched.cluster
    database = watched.cluster.database()
    (name,) = set(cluster.instances()) - {cluster.primary}
    replica = Database(database.uri, dict.fromkeys(database.names, cluster.pod(name)["status"]["podIP"]))
    assert not watched.has_fired("MatriarchReplicaLagging")

    async def block_replay(connection):
        await connection.execute("BEGIN; LOCK shop.item IN ACCESS SHARE MODE")
        await asyncio.to_thread(database.execute, "ALTER TABLE shop.item ADD note text")
        await asyncio.to_thread(watched.until, watched.firing("MatriarchReplicaLagging"))

    replica.run(block_replay, timeout=TIMEOUT + 60)


def test_wrong_passwords_raise_the_connection_alert(watched):
    database = watched.cluster.database()
    outdated = Database(database.uri.replace("@", "-outdated@"), database.names)
    assert not watched.has_fired("MatriarchConnectionFailures")

    def connect():
        with pytest.raises(asyncpg.InvalidPasswordError):
            outdated.value("SELECT 1")

    (alert,) = watched.until(watched.firing("MatriarchConnectionFailures"), meanwhile=connect)
    assert alert["instance"] == watched.cluster.primary


def test_a_bulk_load_raises_the_growth_alert(watched):
    watched.until(f"cluster:matriarch_database_size_bytes:max{{{watched.selector}}} offset 70s")  # the rule's baseline
    assert not watched.has_fired("MatriarchDatabaseGrowingFast")

    watched.cluster.database().execute(
        "INSERT INTO shop.item (data) SELECT repeat('x', 1000) FROM generate_series(1, 25000)"
    )

    watched.until(watched.firing("MatriarchDatabaseGrowingFast"))


def test_a_broken_migration_raises_its_alert(watched, kubectl):
    files = {"001_broken.sql": "ALTER TABLE missing ADD note text;"}
    config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "files"}, "data": files}
    spec = {"cluster": "shop", "source": {"configMap": {"name": "files"}}, "backup": {"enabled": False}}
    assert not watched.has_fired("MatriarchMigrationFailed")

    kubectl.apply(config_map, resource("Migration", "schema", spec), namespace=watched.cluster.namespace)

    (alert,) = watched.until(watched.firing("MatriarchMigrationFailed"))
    assert alert["migration"] == "schema"
    migration = kubectl.require("migration", "schema", watched.cluster.namespace)
    assert condition(migration, "Ready")["reason"] == "MigrationFailed"


def test_a_backup_that_is_not_repeated_raises_the_age_alert(watched):
    (alert,) = watched.until(watched.firing("MatriarchBackupTooOld"))
    assert alert["severity"] == "critical"


def test_dashboards_and_instance_rules_find_their_data(watched):
    prometheus = watched.prometheus
    namespace = watched.cluster.namespace
    queries = dashboard_queries(namespace, "shop")
    rule_expressions = [rule.spec["expr"] for rule in alerting_rules() if "instance" in rule.spec["expr"]]
    expressions = [query for _, query in queries] + rule_expressions

    exported = set(prometheus.api("label/__name__/values"))
    # These need a history, which tests/forecasts prepares.
    exported |= {"matriarch_forecast_limit_seconds", "matriarch_forecast_volume_full_seconds"}
    # This needs a logical slot on a replica, which tests/e2e/stability/test_diagnosis.py leaves on a former primary.
    exported.add("matriarch_replica_slot_inactive_seconds")
    assert {name for expression in expressions for name in metric_names(expression)} - exported == set()
    assert {title for title, query in queries if not prometheus.query(query)} == {"SQLite files"}
    assert all(prometheus.query(q) for title, q in dashboard_queries(namespace, "notes") if title == "SQLite files")
    assert {rule["health"] for group in prometheus.api("rules")["groups"] for rule in group["rules"]} == {"ok"}
