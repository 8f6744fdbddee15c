"""A history is applied before it is judged, and one edit of the cluster completes its Migration."""

from __future__ import annotations

import asyncpg
import pytest

from dev.clients.kubectl import condition, has_condition, wait
from dev.clients.product import Cluster, cluster_manifest
from tests.e2e.multi_primary.writers import wait_for_writers, writer_cluster
from tests.topology.pglogical.migration_history import HISTORY

pytestmark = [pytest.mark.timeout(600), pytest.mark.beside]

ADD = "INSERT INTO member VALUES ('ann')"


def test_one_edit_of_the_cluster_completes_the_migration(kubectl, namespace) -> None:
    files = {f"{number:03}_step.sql": script for number, script in enumerate(HISTORY, 1)}
    spec = {"cluster": "shop", "tool": "sql", "source": {"configMap": {"name": "shop"}}, "backup": {"enabled": False}}
    for manifest in (
        cluster_manifest("shop", instances=1, replication={"mode": "multi-primary"}),
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shop"}, "data": files},
        {"apiVersion": "matriarch.dev/v1alpha1", "kind": "Migration", "metadata": {"name": "shop"}, "spec": spec},
    ):
        kubectl.apply(manifest, namespace=namespace)
    cluster = Cluster(kubectl, namespace, "shop")

    def migration() -> dict:
        return kubectl.get("migration", "shop", namespace)

    wait("the refusal", lambda: has_condition(migration(), "Stalled"), timeout=300, show=lambda: str(migration()))
    assert "member, team" in condition(migration(), "Ready")["message"]
    assert migration()["status"]["history"]["appliedCount"] == len(HISTORY)
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        writer_cluster(cluster, "w1").database().execute(ADD)

    cluster.patch({"replication": {"multiPrimary": {"homeWriter": "w1"}}})

    wait("the Migration", lambda: has_condition(migration(), "Ready"), timeout=180, show=lambda: str(migration()))
    wait_for_writers(cluster, "w1", "w2")
    first, second = (writer_cluster(cluster, name).database() for name in ("w1", "w2"))
    first.execute(ADD)
    members = "SELECT array_agg(m::text ORDER BY name) FROM member m"
    wait("equal writers", lambda: first.value(members) == second.value(members), timeout=30)
