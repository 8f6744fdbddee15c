"""A cluster converges to its spec after any sequence of events and controller crashes."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from matriarch.decide.cluster.actions import BeginSwitchover, DeletePod, RestartPostgres
from matriarch.decide.cluster.plan import decide
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, names, world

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


def _apply_event(w: World, event: str, value: object) -> None:
    match event, value:
        case "reconcile", int(n):
            _checked_reconcile(w, n)
        case "tick", int(n):
            for _ in range(n):
                w.tick()
        case "scale", int(n):
            w.desired = replace(w.desired, instances=names(n), number=max(1, n // 2) if n > 1 else 0)
        case "image", str(image):
            w.image = image
        case "restart", str(text):
            w.desired = replace(w.desired, restart=text)
        case "lose-pod", int(n):
            w.pods.pop(f"orders-{n}", None)
        case "lose-volume", int(n):
            name = f"orders-{n}"
            others = [v for v in w.streaming() if v.instance != name]
            if name != w.holder and w.lease is not None and w.lease.opened and len(others) >= max(1, w.lease.k):
                for kept in (w.pods, w.claims, w.members):
                    kept.pop(name, None)
        case "primary", int(n):
            w.desired = replace(w.desired, primary=f"orders-{n}")
        case "annotate", int(n):
            w.desired = replace(w.desired, request=f"orders-{n}@{w.serial}")
        case "parameter", str(direction):
            new = "200" if direction == "raise" else "50"
            w.pending = {n: {"max_connections": ("100", new)} for n in w.pods if w.up(n)}


def _checked_reconcile(w: World, stop_after: int | None) -> None:
    """Reconcile once, possibly interrupted, and check that at most one working instance is disrupted."""
    before = w.facts()
    serving = before.serving
    streaming = before.streaming_voters
    plan = decide(before, w.now)
    disruptive = []
    for a in plan.actions:
        deletes = isinstance(a, DeletePod) and a.instance in w.desired.instances and w.pods[a.instance].ready
        if deletes or isinstance(a, BeginSwitchover | RestartPostgres):
            disruptive.append(a)
    assert len(disruptive) <= 1, disruptive
    for a in disruptive:
        if isinstance(a, DeletePod | RestartPostgres) and len(w.desired.instances) > 2 and serving:
            instance = a.instance
            assert before.lease is not None
            if instance != before.holder:
                assert len(streaming - {instance}) >= before.lease.k, f"{a} leaves fewer than k"
            else:
                assert isinstance(a, RestartPostgres), f"{a} deletes the primary of several"
    w.reconcile(stop_after)


@settings(max_examples=300, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.integers(1, 5), _STEPS)
def test_cluster_converges_to_the_spec_after_any_interruptions(count: int, steps: list[tuple[str, object]]) -> None:
    w = world(count)
    for event, value in steps:
        _apply_event(w, event, value)
    if w.desired.primary is not None and w.desired.primary not in w.desired.instances:
        w.desired = replace(w.desired, primary=None)  # the schema refuses it
    for _ in range(500):
        _checked_reconcile(w, None)
        w.tick()
        plan = decide(w.facts(), w.now)
        if plan.verdict.standing is Readiness.READY and not plan.actions:
            break
    assert plan.verdict.standing is Readiness.READY, (plan, w.lease)
    assert sorted(w.pods) == list(w.desired.instances)
    assert sorted(w.claims) == list(w.desired.instances)
    assert {p.hash for p in w.pods.values()} == {w.image}
    assert w.desired.restart is None or {p.restart for p in w.pods.values()} == {w.desired.restart}
    assert not w.pending
    assert w.lease is not None
    assert w.lease.leaving == ()


@settings(max_examples=60, deadline=None)
@given(st.integers(0, 15))
def test_creation_may_stop_after_any_step(stop: int) -> None:
    w = world(3)
    w.reconcile(stop)
    assert w.settle().verdict.standing is Readiness.READY
    assert w.holder == "orders-1"
