"""Direct and pooled clients keep their logins through a site switchover and a failover, and a revoked one stays out."""

from __future__ import annotations

import json

import pytest

from dev.clients.kubectl import Kubectl, condition, wait
from dev.clients.product import Cluster, resource
from tests.e2e.inside import PodShell, condition_of
from tests.e2e.recover.logins import TIMEOUT, check_logins, check_refused, login_in
from tests.e2e.recover.sites import Sites, copy_secret, other_namespace, replica_spec

__all__ = ["other_namespace"]

pytestmark = pytest.mark.timeout(600)


def declare(site: Cluster, name: str, *, rotate: str, **password: int) -> None:
    role = resource("DatabaseRole", name, {"cluster": "orders", "name": name, "password": password})
    role["metadata"]["annotations"] = {"matriarch.dev/rotate": rotate}
    site.kubectl.apply(role, namespace=site.namespace)


def wait_role(site: Cluster, name: str, reason: str) -> None:
    def has_reason() -> bool:
        return condition(site.kubectl.require("databaserole", name, site.namespace), "Ready").get("reason") == reason

    wait(f"{reason} of {name} in {site.namespace}", has_reason, timeout=TIMEOUT)


def test_logins_survive_a_switchover_and_a_failover(kubectl: Kubectl, namespace: str, other_namespace: str) -> None:
    east = Cluster(kubectl, namespace, "orders")
    west = Cluster(kubectl, other_namespace, "orders")
    sites = Sites(east, west, kubectl.kubeconfig)
    east.apply(instances=1, pooler={"instances": 1}, replica=replica_spec(west, enabled=False))
    copy_secret(east, "orders-replica-tls", west, "peer")
    west.apply(instances=1, pooler={"instances": 1}, replica=replica_spec(east, enabled=True))
    copy_secret(west, "orders-replica-tls", east, "peer")
    east.wait_ready()
    first = login_in(east, "orders-app", "app")
    for site in (east, west):
        for name in ("app", "worker"):
            declare(site, name, rotate=site.namespace, rotateEveryDays=30)
    second = login_in(east, "orders-app", "app_login_a")
    worker = login_in(east, "worker-credentials", "worker")
    west.wait_ready()

    # The switchover keeps the overlap, and the different annotations cause no rotation.
    sites.run("site", "switchover", "-n", west.namespace, "--from-namespace", namespace, "--service", "db", "--yes")
    for name in ("app", "worker"):
        wait_role(west, name, "Applied")
    assert login_in(west, "orders-app", "app_login_a") == second
    assert login_in(west, "worker-credentials", "worker") == worker
    check_logins(east, second, first, worker)
    pooled = kubectl.require("service", "db-pooler", namespace)["spec"]["externalName"]
    assert pooled == f"orders-pooler-rw.{west.namespace}.svc.cluster.local"

    # The password leaks, and Git replaces it at both sites without an overlap. Then the primary site is lost.
    for site in (east, west):
        declare(site, "app", rotate="leaked", overlapMinutes=0)
    third = login_in(west, "orders-app", "app_login_b")
    revoked = "SELECT rolpassword IS NULL FROM pg_authid WHERE rolname = 'app_login_a'"
    wait("the replicated revocation", lambda: PodShell(east, "orders-1").sql(revoked) == "t", timeout=TIMEOUT)
    kubectl.delete("databasecluster", "orders", west.namespace)
    wait("the stream to end", lambda: condition_of(east, "FollowsSource")["status"] == "False", timeout=TIMEOUT)
    sites.run("site", "failover", "-n", namespace, "--yes")
    wait_role(east, "app", "SecretOutdated")
    wait_role(east, "worker", "Applied")
    wait("the warning", lambda: condition(east.get() or {}, "InstanceWarnings"), timeout=TIMEOUT)
    check_logins(east, third, worker)
    check_refused(east, second)

    # The clients' login in the Secret ends the report, and starts no rotation.
    change = json.dumps({"stringData": {"username": third[0], "password": third[1]}})
    kubectl.run("patch", "secret", "orders-app", "-n", namespace, "-p", change)
    wait_role(east, "app", "Applied")
    wait("no warning", lambda: not condition(east.get() or {}, "InstanceWarnings"), timeout=TIMEOUT)
    assert login_in(east, "orders-app", "app_login_b") == third
    check_logins(east, third, worker)
    check_refused(east, second)
