"""A cluster converges to its spec after any sequence of events and controller crashes."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from matriarch.decide.cluster.actions import BeginSwitchover, DeletePod, RestartPostgres
from matriarch.decide.cluster.plan import decide
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, instance_names, new_cluster

_STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("reconcile"), st.integers(0, 12)),
        st.tuples(st.just("tick"), st.integers(1, 4)),
        st.tuples(st.just("scale"), st.integers(1, 5)),
        st.tuples(st.just("image"), st.sampled_from(["v1", "v2", "v3"])),
        st.tuples(st.just("restart"), st.sampled_from(["a", "b"])),
        st.tuples(st.just("lose-pod"), st.integers(1, 5)),
        st.tuples(st.just("lose-volume"), st.integers(1, 5)),
        st.tuples(st.just("primary"), st.integers(1, 5)),
        st.tuples(st.just("annotate"), st.integers(1, 5)),
        st.tuples(st.just("parameter"), st.sampled_from(["raise", "lower"])),
    ),
    max_size=25,
)


def _apply_event(cluster: World, event: str, value: object) -> None:
    match event, value:
        case "reconcile", int(n):
            _checked_reconcile(cluster, n)
        case "tick", int(n):
            for _ in range(n):
                cluster.tick()
        case "scale", int(n):
            cluster.desired = replace(
                cluster.desired, instances=instance_names(n), number=max(1, n // 2) if n > 1 else 0
            )
        case "image", str(image):
            cluster.image = image
        case "restart", str(text):
            cluster.desired = replace(cluster.desired, restart=text)
        case "lose-pod", int(n):
            cluster.pods.pop(f"orders-{n}", None)
        case "lose-volume", int(n):
            name = f"orders-{n}"
            others = [v for v in cluster.streaming() if v.instance != name]
            if (
                name != cluster.holder
                and cluster.lease is not None
                and cluster.lease.opened
                and len(others) >= max(1, cluster.lease.k)
            ):
                for objects in (cluster.pods, cluster.claims, cluster.members):
                    objects.pop(name, None)
        case "primary", int(n):
            cluster.desired = replace(cluster.desired, primary=f"orders-{n}")
        case "annotate", int(n):
            cluster.desired = replace(cluster.desired, request=f"orders-{n}@{cluster.serial}")
        case "parameter", str(direction):
            new = "200" if direction == "raise" else "50"
            cluster.pending = {n: {"max_connections": ("100", new)} for n in cluster.pods if cluster.up(n)}


def _checked_reconcile(cluster: World, stop_after: int | None) -> None:
    """Reconcile once, possibly interrupted, and check that at most one working instance is disrupted."""
    before = cluster.facts()
    serving = before.serving
    streaming = before.streaming_voters
    plan = decide(before, cluster.now)
    disruptive = []
    for a in plan.actions:
        deletes = (
            isinstance(a, DeletePod) and a.instance in cluster.desired.instances and cluster.pods[a.instance].ready
        )
        if deletes or isinstance(a, BeginSwitchover | RestartPostgres):
            disruptive.append(a)
    assert len(disruptive) <= 1, disruptive
    for a in disruptive:
        if isinstance(a, DeletePod | RestartPostgres) and len(cluster.desired.instances) > 2 and serving:
            instance = a.instance
            assert before.lease is not None
            if instance != before.holder:
                assert len(streaming - {instance}) >= before.lease.k, f"{a} leaves fewer than k"
            else:
                assert isinstance(a, RestartPostgres), f"{a} deletes the primary of several"
    cluster.reconcile(stop_after)


@settings(max_examples=300, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.integers(1, 5), _STEPS)
def test_cluster_converges_to_the_spec_after_any_interruptions(count: int, steps: list[tuple[str, object]]) -> None:
    cluster = new_cluster(count)
    for event, value in steps:
        _apply_event(cluster, event, value)
    if cluster.desired.primary is not None and cluster.desired.primary not in cluster.desired.instances:
        cluster.desired = replace(cluster.desired, primary=None)  # the schema refuses it
    for _ in range(500):
        _checked_reconcile(cluster, None)
        cluster.tick()
        plan = decide(cluster.facts(), cluster.now)
        if plan.verdict.readiness is Readiness.READY and not plan.actions:
            break
    assert plan.verdict.readiness is Readiness.READY, (plan, cluster.lease)
    assert sorted(cluster.pods) == list(cluster.desired.instances)
    assert sorted(cluster.claims) == list(cluster.desired.instances)
    assert {p.hash for p in cluster.pods.values()} == {cluster.image}
    assert cluster.desired.restart is None or {p.restart for p in cluster.pods.values()} == {cluster.desired.restart}
    assert not cluster.pending
    assert cluster.lease is not None
    assert cluster.lease.leaving == ()


@settings(max_examples=60, deadline=None)
@given(st.integers(0, 15))
def test_creation_may_stop_after_any_step(stop: int) -> None:
    cluster = new_cluster(3)
    cluster.reconcile(stop)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert cluster.holder == "orders-1"
