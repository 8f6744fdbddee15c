"""Plans for a switchover or a failover between sites."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import pytest

from matriarch.cli.recover.diagnose import read_cluster
from matriarch.common.errors import Refused
from matriarch.decide.recover.diagnosis import Cluster, Diagnosis, Peer, Request, Scenario, SiteAddress
from matriarch.decide.recover.plan import plan_recovery
from matriarch.decide.recover.steps import Plan
from matriarch.decide.site.plan import external_name, plan_failover, plan_switchover

Planner = Callable[[Request, Diagnosis], Plan]
CUT_OFF = Cluster(uid="west", available=False, replica_of="east", has_source=True)
FOLLOWING = replace(CUT_OFF, streaming=True, follows_source=True)
SWITCHOVER = "share-password demote-site promote-with-token"


def east(**fields: Any) -> Peer:
    cluster = Cluster(**{"uid": "east", "has_source": True, **fields})
    return Peer(address=SiteAddress("east", "prod", "orders"), cluster=cluster)


SILENT = replace(east(), answers=False, cluster=None)


def plan(planner: Planner, cluster: Cluster | None, peer: Peer | None, **options: Any) -> Plan:
    now = datetime(2026, 3, 1, tzinfo=UTC)
    services = frozenset({"orders-rw"})
    diagnosis = Diagnosis(now=now, cluster=cluster, peer=peer, routed_services=services)
    return planner(Request(cluster="orders", scenario=Scenario.SITE, **options), diagnosis)


@pytest.mark.parametrize(
    ("planner", "cluster", "peer", "actions"),
    [
        (plan_switchover, FOLLOWING, east(), f"{SWITCHOVER} await-following"),
        (plan_switchover, FOLLOWING, east(client_service="db"), f"{SWITCHOVER} route-clients await-following"),
        (plan_switchover, CUT_OFF, east(available=False, demoted=True), f"{SWITCHOVER} await-following"),
        (plan_failover, CUT_OFF, SILENT, "promote-site"),
        (plan_failover, CUT_OFF, east(available=False), "fence-site promote-site"),
        (plan_failover, CUT_OFF, east(available=False, has_source=False), "promote-site"),
        (plan_recovery, replace(CUT_OFF, client_dns_name="db.example.com"), None, "promote-site route-clients"),
    ],
)
def test_steps(planner: Planner, cluster: Cluster, peer: Peer | None, actions: str) -> None:
    steps = plan(planner, cluster, peer).steps
    assert [step.action for step in steps] == actions.split()
    assert all("orders" in step.describe() for step in steps)


@pytest.mark.parametrize(
    ("planner", "cluster", "peer", "options", "reason"),
    [
        (plan_switchover, None, east(), {}, "NotFound"),
        (plan_switchover, Cluster(), east(), {}, "NotReplicaCluster"),
        (plan_switchover, FOLLOWING, SILENT, {}, "SourceUnavailable"),
        (plan_switchover, FOLLOWING, east(system_identifier="7"), {}, "AnotherDatabase"),
        (plan_switchover, FOLLOWING, east(has_source=False), {}, "SourceNotPrepared"),
        (plan_switchover, FOLLOWING, replace(east(), trusts_successor=False), {}, "SourceNotPrepared"),
        (plan_switchover, FOLLOWING, east(ready=False), {}, "SourceNotReady"),
        (plan_switchover, CUT_OFF, east(), {}, "NotFollowing"),
        (plan_switchover, FOLLOWING, east(), {"client_service": "orders-rw"}, "NameTaken"),
        (plan_switchover, FOLLOWING, east(), {"client_dns_name": "https://db.example.com"}, "Usage"),
        (plan_failover, FOLLOWING, SILENT, {}, "SourceAlive"),
        (plan_failover, CUT_OFF, east(), {}, "SourceAlive"),
        (plan_failover, CUT_OFF, east(available=False, uid="west"), {}, "Usage"),
        (plan_failover, CUT_OFF, east(available=False, system_identifier="7"), {}, "AnotherDatabase"),
    ],
)
def test_refusals(planner: Planner, cluster: Cluster | None, peer: Peer, options: dict[str, str], reason: str) -> None:
    with pytest.raises(Refused) as refusal:
        plan(planner, cluster, peer, **options)
    assert refusal.value.reason == reason


@pytest.mark.parametrize(
    ("host", "name"),
    [
        ("orders-rw.prod.svc", "orders-rw.prod.svc.cluster.local"),
        ("DB.example.com", "db.example.com"),
        ("10.0.0.7", None),
        ("", None),
    ],
)
def test_external_name(host: str, name: str | None) -> None:
    assert external_name(host) == name


@pytest.mark.parametrize(("own", "generated"), [("mine", "orders-app"), ("orders-app", "orders-app-connection")])
def test_clients_are_sent_to_the_generated_secret(own: str, generated: str) -> None:
    spec = {"passwords": {"owner": {"secretKeyRef": {"name": own}}}}
    found = read_cluster({"metadata": {"name": "orders", "uid": "west"}, "spec": spec})
    cluster = replace(found, replica_of="east", ready=True, follows_source=True)
    switchover = plan(plan_switchover, cluster, east())
    assert own in switchover.warnings[-1]
    for planned in (switchover, plan(plan_failover, cluster, SILENT)):
        assert f"Secret {generated}." in planned.follow_up[0]
