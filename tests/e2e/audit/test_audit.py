"""`matriarch audit` on a real cluster."""

from __future__ import annotations

import json
from dataclasses import replace

import asyncpg
import pytest

from dev.clients.kubectl import wait
from dev.clients.product import Cluster
from dev.host import PROJECT
from tests.insights.health.cli import json_output

pytestmark = pytest.mark.timeout(400, func_only=True)


def test_a_default_cluster_lacks_only_a_network_policy_and_planted_weaknesses_are_found(kubectl, namespace):
    cluster = Cluster(kubectl, namespace, "audited")
    cluster.apply(instances=1)
    cluster.wait_ready(timeout=180)
    database = cluster.database()
    password = cluster.credentials()["password"]

    def audit():
        result = json_output("audit", cluster.name, "-n", namespace, KUBECONFIG=str(kubectl.kubeconfig))
        assert password not in json.dumps(result)
        return result

    def complete_audit():
        result = audit()
        return all("StorageClass" in line for line in result["notChecked"]) and result

    first = wait("the monitor", complete_audit, timeout=90, poll=2)
    assert [finding["id"] for finding in first["findings"]] == ["missing-network-policy"]

    database.execute("CREATE TABLE cards (); GRANT SELECT ON cards TO PUBLIC")
    with pytest.raises(asyncpg.InvalidPasswordError):
        replace(database, uri=database.uri.replace(password, "mistyped")).value("SELECT 1")
    kubectl.apply(PROJECT / "manifests/samples/network-policy.yaml", namespace=namespace)
    assert [finding["id"] for finding in audit()["findings"]] == ["public-grant", "failed-logins"]
