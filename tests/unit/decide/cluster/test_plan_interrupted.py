"""A cluster converges to its spec after any sequence of events and controller crashes."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from matriarch.decide.cluster.actions import Action, BeginSwitchover, DeletePod, RestartPostgres
from matriarch.decide.cluster.plan import decide
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, instance_names, new_cluster

MAX_ROUNDS_TO_CONVERGE = 500

# Pairs of an event and its argument, which `_apply_event` interprets.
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
        case "reconcile", int(actions_before_crash):
            _checked_reconcile(cluster, actions_before_crash)
        case "tick", int(seconds):
            for _ in range(seconds):
                cluster.tick()
        case "scale", int(count):
            cluster.desired = replace(cluster.desired, instances=instance_names(count), number=count // 2)
        case "image", str(image):
            cluster.image = image
        case "restart", str(text):
            cluster.desired = replace(cluster.desired, restart=text)
        case "lose-pod", int(n):
            cluster.pods.pop(f"orders-{n}", None)
        case "lose-volume", int(n):
            _lose_volume_if_redundant(cluster, f"orders-{n}")
        case "primary", int(n):
            cluster.desired = replace(cluster.desired, primary=f"orders-{n}")
        case "annotate", int(n):
            cluster.desired = replace(cluster.desired, request=f"orders-{n}@{cluster.serial}")
        case "parameter", str(direction):
            new = "200" if direction == "raise" else "50"
            cluster.pending = {n: {"max_connections": ("100", new)} for n in cluster.pods if cluster.up(n)}


def _lose_volume_if_redundant(cluster: World, name: str) -> None:
    """Remove a replica with its volume, unless the cluster needs it to commit."""
    if name == cluster.holder or cluster.lease is None or not cluster.lease.opened:
        return
    other_voters = [voter for voter in cluster.streaming() if voter.instance != name]
    if len(other_voters) >= max(1, cluster.lease.k):
        for objects in (cluster.pods, cluster.claims, cluster.members):
            objects.pop(name, None)


def _is_disruptive(cluster: World, action: Action) -> bool:
    if isinstance(action, DeletePod):
        return action.instance in cluster.desired.instances and cluster.pods[action.instance].ready
    return isinstance(action, BeginSwitchover | RestartPostgres)


def _checked_reconcile(cluster: World, stop_after: int | None) -> None:
    """Reconcile once, possibly interrupted, and check that at most one working instance is disrupted."""
    before = cluster.facts()
    serving = before.serving
    streaming = before.streaming_voters
    plan = decide(before, cluster.now)
    disruptive = [action for action in plan.actions if _is_disruptive(cluster, action)]
    assert len(disruptive) <= 1, disruptive
    for action in disruptive:
        if isinstance(action, DeletePod | RestartPostgres) and len(cluster.desired.instances) > 2 and serving:
            instance = action.instance
            assert before.lease is not None
            if instance != before.holder:
                assert len(streaming - {instance}) >= before.lease.k, f"{action} leaves fewer than k"
            else:
                assert isinstance(action, RestartPostgres), f"{action} deletes the primary of several"
    cluster.reconcile(stop_after)


@settings(max_examples=300, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.integers(1, 5), _STEPS)
def test_cluster_converges_to_the_spec_after_any_interruptions(count: int, steps: list[tuple[str, object]]) -> None:
    cluster = new_cluster(count)
    for event, value in steps:
        _apply_event(cluster, event, value)
    if cluster.desired.primary is not None and cluster.desired.primary not in cluster.desired.instances:
        cluster.desired = replace(cluster.desired, primary=None)  # the schema refuses it

    # Without further events, the cluster converges.
    for _ in range(MAX_ROUNDS_TO_CONVERGE):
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
