"""An instance's health depends on the PostgreSQL container, not on sidecars injected by a webhook."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from matriarch.controller.cluster import facts
from matriarch.decide.cluster import rollout
from matriarch.decide.cluster.actions import BeginSwitchover, DeletePod
from matriarch.decide.cluster.plan import decide
from matriarch.decide.objects import parse_time
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import new_cluster

AT = "2026-03-01T02:00:00Z"
RUNNING = {"running": {"startedAt": AT}}
CRASHED = {"waiting": {"reason": "CrashLoopBackOff"}}


def pod(*, sidecar: Any, postgres: Any = RUNNING, ready: bool = True, node_lost: bool = False) -> dict[str, Any]:
    """Return a Pod as the kubelet reports it, with containers sorted by name.

    When its node is lost, only the Pod's conditions change.
    """
    containers = [
        {"name": "fluent-bit", "ready": "running" in sidecar, "state": sidecar},
        {"name": "postgres", "ready": ready, "state": postgres},
    ]
    all_ready = all(c["ready"] for c in containers)
    conditions = [
        {"type": "Ready", "status": str(all_ready and not node_lost), "lastTransitionTime": AT},
        {"type": "ContainersReady", "status": str(all_ready), "lastTransitionTime": AT},
    ]
    status = {"phase": "Running", "conditions": conditions, "containerStatuses": containers, "podIP": "10.0.0.1"}
    return {"metadata": {"name": "orders-1", "uid": "u"}, "spec": {"nodeName": "n"}, "status": status}


def test_crashing_sidecar_does_not_make_the_instance_unready() -> None:
    found = facts.pod(pod(sidecar=CRASHED))
    assert (found.running, found.ready, found.waiting) == (True, True, "")


def test_running_sidecar_does_not_mask_a_postgres_crash() -> None:
    found = facts.pod(pod(sidecar=RUNNING, postgres=CRASHED, ready=False))
    assert (found.running, found.ready, found.waiting) == (False, False, "CrashLoopBackOff")


def test_pod_on_a_lost_node_is_not_ready() -> None:
    assert not facts.pod(pod(sidecar=RUNNING, node_lost=True)).ready


@pytest.mark.parametrize(("sidecar", "since"), [(RUNNING, parse_time(AT)), (CRASHED, None)])
def test_unready_since_is_unknown_while_a_sidecar_fails_too(sidecar: Any, since: Any) -> None:
    assert facts.pod(pod(sidecar=sidecar, ready=False)).ready_changed == since


def test_rollout_keeps_its_order_when_serving_pods_are_never_ready() -> None:
    """Relying on Pod readiness alone would delete all three in a row, the primary without a switchover."""
    cluster = new_cluster(3)
    assert cluster.settle().verdict.readiness is Readiness.READY
    cluster.log.clear()
    cluster.image = "v2"
    cluster.now += rollout.UNREADY_TIMEOUT + timedelta(minutes=1)
    old = {name: pod.uid for name, pod in cluster.pods.items()}
    for _ in range(60):
        for name, found in cluster.pods.items():
            if found.uid == old[name]:
                cluster.pods[name] = replace(
                    found, ready=False, ready_changed=cluster.now - 2 * rollout.UNREADY_TIMEOUT
                )
        cluster.reconcile()
        cluster.tick()
    steps = [a for a in cluster.log if isinstance(a, DeletePod | BeginSwitchover)]
    order = [a.instance if isinstance(a, DeletePod) else "to" for a in steps]
    assert order == ["orders-2", "orders-3", "to", "orders-1"]
    assert decide(cluster.facts(), cluster.now).verdict.readiness is Readiness.READY
