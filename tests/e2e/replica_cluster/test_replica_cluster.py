"""A replica cluster follows its source through failovers at both sites, and is promoted with a token or by force."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from bench.common.load import Load
from dev.clients.kubectl import Kubectl, KubectlError, wait
from dev.clients.product import Cluster
from tests.e2e.fixtures import Operator
from tests.e2e.inside import PodShell, condition_of, wait_condition
from tests.e2e.operations import endpoint_addresses
from tests.e2e.recover.sites import copy_password

pytestmark = pytest.mark.timeout(1200)

Object = dict[str, Any]


def replica_spec(other: str, namespace: str, *, enabled: bool, **more: Object | str) -> Object:
    """`spec.replica` with the cluster `other` of the same namespace as the other site."""
    source = {"host": f"{other}-rw.{namespace}.svc", "secret": {"name": f"{other}-replica-tls"}}
    return {"enabled": enabled, "source": source, **more}


def designated_primary(cluster: Cluster) -> str:
    return str(cluster.status()["replica"]["designatedPrimary"])


def lease_holder(cluster: Cluster) -> str:
    """Return the designated primary according to the Lease."""
    return str(cluster.kubectl.require("lease", cluster.name, cluster.namespace)["spec"]["holderIdentity"])


def rows(cluster: Cluster, instance: str) -> str:
    return PodShell(cluster, instance).sql("SELECT count(*) FROM t")


def wait_rows(cluster: Cluster, number: int, *, timeout: float = 60) -> None:
    for instance in cluster.instances():
        description = f"{number} rows at {instance}"
        wait(
            description,
            lambda i=instance: rows(cluster, i) == str(number) or None,  # type: ignore[misc]
            timeout=timeout,
            show=cluster.describe,
        )


def insert_row(cluster: Cluster) -> None:
    cluster.database().execute("INSERT INTO t VALUES (0)")


def force_delete(cluster: Cluster, instance: str) -> None:
    cluster.kubectl.run(
        "delete", "pod", instance, "-n", cluster.namespace, "--grace-period=0", "--force", "--wait=false"
    )


@pytest.fixture
def sites(kubectl: Kubectl, namespace: str) -> tuple[Cluster, Cluster]:
    """The three-instance cluster `home` and its two-instance replica `away`. Each names the other as its source."""
    home = Cluster(kubectl, namespace, "home")
    away = Cluster(kubectl, namespace, "away")
    home.apply(instances=3, replica=replica_spec("away", namespace, enabled=False))
    home.wait_ready(timeout=240)
    home.database().execute("CREATE TABLE t (i int)")
    away.apply(instances=2, replica=replica_spec("home", namespace, enabled=True))
    away.wait_ready(timeout=240)
    copy_password(home, away)
    return home, away


def test_the_role_moves_to_the_other_site_and_back(
    sites: tuple[Cluster, Cluster], operator: Operator, artifacts: Path
) -> None:
    home, away = sites
    namespace = home.namespace
    assert condition_of(away, "FollowsSource")["status"] == "True"
    assert condition_of(away, "Available")["reason"] == "ReplicaCluster"
    assert "primary" not in away.status()
    insert_row(home)
    wait_rows(away, 1)
    assert endpoint_addresses(away, "rw") == []
    for service in ("ro", "r"):
        wait(
            f"both behind -{service}",
            lambda s=service: len(endpoint_addresses(away, s)) == 2 or None,  # type: ignore[misc]
            timeout=30,
            show=away.describe,
        )
    for instance in away.instances():
        with pytest.raises(KubectlError, match="read-only transaction"):
            PodShell(away, instance).sql("INSERT INTO t VALUES (1)")

    # The designated primary is lost, and then the source's primary.
    before = lease_holder(away)
    with operator.stopped():  # otherwise the Pod would be recreated before a failover starts
        force_delete(away, before)
        wait("another designated primary", lambda: lease_holder(away) != before or None, timeout=90)
        away.kubectl.delete("persistentvolumeclaim", before, namespace, "--wait=false")
    insert_row(home)
    away.wait_ready(timeout=240)
    wait_rows(away, 2)
    lost = home.primary
    force_delete(home, lost)
    wait("another primary", lambda: home.status().get("primary") not in (None, lost) or None, timeout=60)
    insert_row(home)
    home.wait_ready(timeout=240)
    wait_rows(away, 3, timeout=120)
    away.wait_ready(timeout=120)

    third = Cluster(home.kubectl, namespace, "third")
    third.apply(instances=1, replica=replica_spec("home", namespace, enabled=True))
    third.wait_ready(timeout=240)

    # Switch sites under load. No acknowledged write may be lost.
    with Load(home.database(), artifacts / "load" / "sites.log") as load:
        steady_since = load.flowing()
        home.patch({"replica": {"enabled": True}})
        token = wait("the token", lambda: home.status().get("demotionToken"), timeout=180, show=home.describe)
        load.stop()
    # The token is first given to the wrong replica cluster.
    third.patch({"replica": {"enabled": False, "promotionToken": token}})
    stalled = wait_condition(third, "Stalled", "PromotionRefused", timeout=60)
    assert f"is for the cluster at away-rw.{namespace}.svc" in stalled["message"]
    third.kubectl.delete("databasecluster", third.name, namespace)

    away.patch({"replica": {"enabled": False, "promotionToken": token}})
    away.wait_ready(timeout=240)
    assert away.status()["primary"]
    load.database = away.database()
    assert load.figures(steady_since).lost == ()
    insert_row(away)
    home.wait_ready(timeout=300)
    wait_rows(home, 4, timeout=120)
    assert "demotionToken" not in away.status()

    # Switch back. A token that was already used cannot promote a cluster again.
    away.patch({"replica": {"enabled": True, "promotionToken": None}})
    return_token = wait("the token", lambda: away.status().get("demotionToken"), timeout=180, show=away.describe)
    away.patch({"replica": {"enabled": False, "promotionToken": token}})
    stalled = wait_condition(away, "Stalled", "PromotionRefused", timeout=60)
    assert "is valid only once" in stalled["message"]
    away.patch({"replica": {"enabled": True, "promotionToken": None}})
    home.patch({"replica": {"enabled": False, "promotionToken": return_token}})
    home.wait_ready(timeout=240)
    insert_row(home)
    away.wait_ready(timeout=240)
    wait_rows(away, 5, timeout=120)


def test_designated_primary_can_move_and_promotion_needs_a_token_or_force(sites: tuple[Cluster, Cluster]) -> None:
    home, away = sites
    before = designated_primary(away)
    other = next(i for i in away.instances() if i != before)
    away.hand_over(other)
    wait(
        "the new designated primary", lambda: designated_primary(away) == other or None, timeout=60, show=away.describe
    )
    insert_row(home)
    wait_rows(away, 1)

    away.patch({"replica": {"enabled": False}})
    stalled = wait_condition(away, "Stalled", "PromotionRefused", timeout=60)
    assert "needs replica.promotionToken" in stalled["message"]
    insert_row(home)
    wait_rows(away, 2)  # replication continues
    away.patch({"replica": {"promotion": "forced"}})
    away.wait_ready(timeout=240)
    assert away.status()["replica"]["forcedAt"]
    insert_row(away)

    # The old site is demoted with a write that the new one lacks. It keeps the write, and reports the divergence.
    insert_row(home)
    home.patch({"replica": {"enabled": True}})
    wait("the token", lambda: home.status().get("demotionToken"), timeout=180, show=home.describe)
    wait(
        "home to report the divergence",
        lambda: "lacks its last writes" in home.status().get("replica", {}).get("message", "") or None,
        timeout=180,
        show=home.describe,
    )
    assert rows(home, designated_primary(home)) == "3"
