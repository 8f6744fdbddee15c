"""A restore reads one writer, so the recovery point stops with the links, and follows them when they run again."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import Cluster, one_shot, resource
from matriarch.decide.objects import parse_time
from tests.e2e.bootstrap.lost_namespace import core_object
from tests.e2e.multi_primary.writers import wait_for_writers, writer_cluster
from tests.e2e.sqlite_cluster.application import bucket, matriarch

__all__ = ["bucket"]
pytestmark = [pytest.mark.timeout(1500), pytest.mark.beside]

TIMEOUT = 300.0  # seconds for each step, on a busy machine
SCHEMA = "CREATE TABLE session (id text PRIMARY KEY, token text UNIQUE);"


def test_the_recovery_point_stops_with_the_links(kubectl, namespace, bucket) -> None:
    shop = Cluster(kubectl, namespace, "shop")
    writers = {"writers": 2, "tables": [{"name": "session", "uniqueKeys": "random"}]}
    shop.apply(instances=1, replication={"mode": "multi-primary", "multiPrimary": writers}, backup={"stores": [bucket]})
    migration = {
        "cluster": "shop",
        "tool": "sql",
        "source": {"configMap": {"name": "sql"}},
        "backup": {"enabled": False},
    }
    files = core_object("ConfigMap", "sql", data={"1_session.sql": SCHEMA})
    kubectl.apply(files, resource("Migration", "shop", migration), namespace=namespace)

    def until(what, is_reached):
        return wait(what, is_reached, timeout=TIMEOUT, poll=1, show=lambda: str(shop.status()))

    def passes(cluster, time):
        stated = parse_time(cluster.status().get("recoverableUntil"))
        return stated is not None and stated > time

    until("the Migration", lambda: has_condition(kubectl.get("migration", "shop", namespace), "Ready"))
    wait_for_writers(shop, "w1", "w2")
    members = {name: writer_cluster(shop, name) for name in ("w1", "w2")}
    databases = {name: member.database() for name, member in members.items()}
    databases["w1"].execute("INSERT INTO session VALUES ('w1', 'w1'), ('w2', 'w2')")
    one_shot(kubectl, resource("Backup", "base", {"cluster": "shop"}), namespace, timeout=TIMEOUT)

    def take_the_same_token(name):
        databases[name].execute(f"UPDATE session SET token = 'same' WHERE id = '{name}'; SELECT pg_sleep(6)")

    with ThreadPoolExecutor() as pool:
        list(pool.map(take_the_same_token, databases))
    insert = "INSERT INTO session VALUES ($1, $1) RETURNING clock_timestamp()"
    written = [database.value(insert, f"only on {name}") for name, database in databases.items()]

    until("both rows in their writers' archives", lambda: all(passes(each, max(written)) for each in members.values()))
    until("the links as a fault", lambda: condition(shop.get(), "ReplicasHealthy").get("status") == "False")
    assessment = json.loads(matriarch(shop, "status", "shop", "-o", "json").stdout)["assessment"]
    assert not passes(shop, min(written))
    assert parse_time(assessment["recoverableUntil"]) < min(written)
    assert matriarch(shop, "doctor", "replication", "shop").returncode == 1

    for name, database in databases.items():
        database.execute(f"UPDATE session SET token = 'again {name}' WHERE id = '{name}'")
    until("a recovery point after both rows", lambda: passes(shop, max(written)))
    restored = matriarch(shop, "restore", "shop", "--backup", "latest", "--as", "copy")
    assert restored.returncode == 0, restored.stderr
    copy = writer_cluster(Cluster(kubectl, namespace, "copy"), "w1")
    assert copy.database().value("SELECT count(*) FROM session WHERE id LIKE 'only%'") == 2
