"""A container that somebody's webhook put beside PostgreSQL, and that fails: the database is judged by its own."""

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
from tests.unit.support.cluster_world import world

AT = "2026-03-01T02:00:00Z"
RUNNING = {"running": {"startedAt": AT}}
CRASHED = {"waiting": {"reason": "CrashLoopBackOff"}}


def pod(*, sidecar: Any, postgres: Any = RUNNING, ready: bool = True, node_lost: bool = False) -> dict[str, Any]:
    """As a kubelet tells it, containers by name; of a lost node the conditions of the Pod change, and nothing else."""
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


def test_a_sidecar_that_crashes_takes_nothing_from_the_instance() -> None:
    found = facts.pod(pod(sidecar=CRASHED))
    assert (found.running, found.ready, found.waiting) == (True, True, "")


def test_a_sidecar_that_runs_hides_nothing() -> None:
    found = facts.pod(pod(sidecar=RUNNING, postgres=CRASHED, ready=False))
    assert (found.running, found.ready, found.waiting) == (False, False, "CrashLoopBackOff")


def test_a_lost_node_is_one() -> None:
    assert not facts.pod(pod(sidecar=RUNNING, node_lost=True)).ready


@pytest.mark.parametrize(("sidecar", "since"), [(RUNNING, parse_time(AT)), (CRASHED, None)])
def test_since_when_it_is_unready_is_not_told_by_another_container(sidecar: Any, since: Any) -> None:
    assert facts.pod(pod(sidecar=sidecar, ready=False)).ready_changed == since


def test_what_serves_is_replaced_in_its_turn_though_its_pods_are_never_ready() -> None:
    """By the kubelet's word alone all three would be deleted one after the other, and the primary without an heir."""
    w = world(3)
    assert w.settle().verdict.standing is Readiness.READY
    w.log.clear()
    w.image = "v2"
    w.now += rollout.GIVEN_UP_AFTER + timedelta(minutes=1)
    old = {name: pod.uid for name, pod in w.pods.items()}
    for _ in range(60):
        for name, found in w.pods.items():
            if found.uid == old[name]:
                w.pods[name] = replace(found, ready=False, ready_changed=w.now - 2 * rollout.GIVEN_UP_AFTER)
        w.reconcile()
        w.tick()
    steps = [a for a in w.log if isinstance(a, DeletePod | BeginSwitchover)]
    gone = [a.instance if isinstance(a, DeletePod) else "to" for a in steps]
    assert gone == ["orders-2", "orders-3", "to", "orders-1"]
    assert decide(w.facts(), w.now).verdict.standing is Readiness.READY
