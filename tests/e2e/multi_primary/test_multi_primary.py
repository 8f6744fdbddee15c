"""The multi-primary sample runs CodePal, and keeps every write through a writer's failover, a join and a leave."""

from __future__ import annotations

import contextlib
import threading
import uuid
from collections.abc import Iterator
from pathlib import Path

import asyncpg
import pytest
import yaml

from dev.clients.kubectl import Kubectl, condition, has_condition, wait
from dev.clients.product import Cluster, cluster_manifest
from dev.codepal.schema import migrations
from tests.e2e.inside import PodShell
from tests.e2e.multi_primary.writers import wait_for_writers, writer_cluster

pytestmark = [pytest.mark.timeout(850), pytest.mark.beside]

SAMPLE = Path(__file__).parents[3] / "manifests" / "samples" / "multi-primary.yaml"
ADD_USER = """INSERT INTO "User" (id, email, "updatedAt") VALUES ($1, $1, now())"""
ADD_PROJECT = """INSERT INTO "Project" (id, name, "ownerId", "updatedAt") VALUES ($1, $2, 'ada', now())"""


@contextlib.contextmanager
def writing(cluster: Cluster, *names: str) -> Iterator[set[str]]:
    """Add projects on these writers, and yield the acknowledged IDs."""
    acknowledged: set[str] = set()
    stop = threading.Event()

    async def add_some(session: asyncpg.Connection) -> None:
        for key in (uuid.uuid4().hex for _ in range(20)):
            await session.execute(ADD_PROJECT, key, "load")
            acknowledged.add(key)
            await session.execute("SELECT pg_sleep(0.05)")

    def write(name: str) -> None:
        database = writer_cluster(cluster, name).database()
        while not stop.wait(0.1):
            with contextlib.suppress(asyncpg.PostgresError, asyncpg.InterfaceError, OSError):
                database.run(add_some, timeout=15)

    threads = [threading.Thread(target=write, args=(name,)) for name in names]
    for thread in threads:
        thread.start()
    try:
        wait("the first writes", lambda: len(acknowledged) > 20, timeout=60)
        yield acknowledged
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def assert_everywhere(cluster: Cluster, keys: set[str], *names: str) -> None:
    query = 'SELECT count(*) FROM "Project" WHERE id = ANY ($1)'
    for name in names:
        database = writer_cluster(cluster, name).database()
        wait(f"all rows on {name}", lambda: database.value(query, list(keys)) == len(keys), timeout=30)  # noqa: B023


def deploy_sample(kubectl: Kubectl, namespace: str) -> Cluster:
    """Apply the sample with two small instances for each writer."""
    files = {f"{migration.name}.sql": migration.sql for migration in migrations()}
    sample, migration = yaml.safe_load_all(SAMPLE.read_text())
    for manifest in (
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "codepal-migrations"}, "data": files},
        cluster_manifest("codepal", instances=2, replication=sample["spec"]["replication"]),
    ):
        kubectl.apply(manifest, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "codepal")
    wait_for_writers(cluster, "w1", "w2")
    kubectl.apply(migration, namespace=namespace)

    def ended() -> dict | None:
        found = kubectl.get("migration", "codepal", namespace)
        return found if has_condition(found, "Ready") or has_condition(found, "Stalled") else None

    found = wait("the Migration", ended, timeout=180, show=lambda: str(kubectl.get("migration", "codepal", namespace)))
    assert has_condition(found, "Ready"), condition(found, "Ready")
    return cluster


def fail_over(member: Cluster) -> None:
    """Kill the primary's Pod, once the standby has the writer's slots."""
    primary = member.primary
    (standby,) = set(member.instances()) - {primary}
    copies = "SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary"
    wait("a copy of the slot", lambda: PodShell(member, standby).sql(copies) == "1", timeout=120)
    member.kubectl.run("delete", "pod", primary, "-n", member.namespace, "--grace-period=0", "--force")
    member.wait_primary(standby)


def test_codepal_keeps_every_write_through_a_failover_a_join_and_a_leave(kubectl, namespace) -> None:
    cluster = deploy_sample(kubectl, namespace)
    first, second = (writer_cluster(cluster, name).database() for name in ("w1", "w2"))
    first.value(ADD_USER, "ada")
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        second.value(ADD_USER, "grace")
    with pytest.raises(asyncpg.FeatureNotSupportedError):
        cluster.database().execute("CREATE TABLE stray (id int)")
    wait("the user on w2", lambda: second.value('SELECT count(*) FROM "User"'), timeout=30)
    table = second.value("""SELECT '"Project"'::regclass::oid""")

    with writing(cluster, "w1", "w2") as acknowledged:
        fail_over(writer_cluster(cluster, "w1"))
        writer_cluster(cluster, "w1").wait_ready()
        wait_for_writers(cluster, "w1", "w2")
        assert second.value("""SELECT '"Project"'::regclass::oid""") == table, "w2 did not have to join again"
        cluster.patch({"replication": {"multiPrimary": {"writers": 3}}})
        wait_for_writers(cluster, "w1", "w2", "w3")
    assert_everywhere(cluster, acknowledged, "w1", "w2", "w3")

    with writing(cluster, "w3") as acknowledged:
        cluster.patch({"replication": {"multiPrimary": {"writers": 2}}})
        wait_for_writers(cluster, "w1", "w2")
    assert_everywhere(cluster, acknowledged, "w1", "w2")
