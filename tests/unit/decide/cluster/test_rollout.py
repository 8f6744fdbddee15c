"""The order of instances in a rolling update, and when the update has to wait."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.controller.cluster import facts as cluster_facts
from matriarch.decide.cluster import rollout
from matriarch.decide.cluster.actions import BeginSwitchover, DeletePod, RestartPostgres
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance, Pod
from matriarch.decide.cluster.plan import decide
from matriarch.decide.verdict import Readiness
from tests.unit.decide.cluster.samples import ready
from tests.unit.support.cluster_world import World, names, world


def rollout_steps(w: World) -> list[str]:
    """Return the rollout's actions in order."""
    short = {DeletePod: "pod", RestartPostgres: "restart", BeginSwitchover: "to"}
    return [
        f"{short[type(a)]} {a.to if isinstance(a, BeginSwitchover) else a.instance}"
        for a in w.log
        if isinstance(a, DeletePod | RestartPostgres | BeginSwitchover)
    ]


def test_replicas_then_switchover_then_the_former_primary() -> None:
    w = ready(3)
    w.image = "v2"
    w.settle()
    assert rollout_steps(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_lowest_priority_is_updated_first_and_highest_becomes_primary() -> None:
    w = ready(3, priorities={"orders-3": 200})
    w.image = "v2"
    w.settle()
    assert rollout_steps(w) == ["pod orders-2", "pod orders-3", "to orders-3", "pod orders-1"]


def test_single_instance_is_restarted_without_a_switchover() -> None:
    w = ready(1)
    w.image = "v2"
    w.settle()
    assert rollout_steps(w) == ["pod orders-1"]


def test_replica_that_never_catches_up_is_eventually_updated() -> None:
    w = ready(2)
    assert w.lease is not None
    w.lease = replace(w.lease, mode="alone", voters=(), k=0)
    w.image = "v2"
    w.pods["orders-2"] = replace(w.pods["orders-2"], created=w.now)
    assert not [a for a in decide(w.facts(), w.now).actions if isinstance(a, DeletePod)], "it may still catch up"
    (first,) = (a for a in decide(w.facts(), w.now + timedelta(minutes=10)).actions if isinstance(a, DeletePod))
    assert first.instance == "orders-2"


def test_rollout_waits_while_another_cluster_tests_the_image() -> None:
    w = ready(3)
    w.image = "v2"
    plan = decide(replace(w.facts(), tried_by="prod/shop", generation=2), w.now)
    assert plan.actions == ()
    assert "until prod/shop has shown that Pods start" in plan.verdict.message


def test_only_broken_pods_are_replaced_during_an_in_place_restore() -> None:
    w = ready(3)
    w.image = "v2"
    assert decide(replace(w.facts(), closed_for="Restore back"), w.now).actions == ()
    w.pods["orders-2"] = replace(w.pods["orders-2"], running=False, ready=False, waiting="ImagePullBackOff")
    (action,) = decide(replace(w.facts(), closed_for="Restore back"), w.now).actions
    assert isinstance(action, DeletePod)
    assert action.instance == "orders-2", "the Restore may wait for it"


def test_unready_primary_is_kept_while_a_replica_clones_from_it() -> None:
    w = ready(3)
    w.image = "v2"
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready=False, ready_changed=w.now)
    later = w.now + timedelta(hours=1)

    def facts(state: str) -> ClusterSnapshot:
        """Return a snapshot in which the primary's connection gate is closed."""
        one, two, three = w.facts().instances
        assert one.agent is not None
        assert two.agent is not None
        one = replace(one, agent=replace(one.agent, ready=False, gate_open=False))
        return replace(w.facts(), instances=(one, replace(two, agent=replace(two.agent, state=state)), three))

    assert [a.instance for a in rollout.replace_broken_pods(facts("running"), later) if isinstance(a, DeletePod)] == [
        "orders-1"
    ]
    assert rollout.replace_broken_pods(facts("cloning"), later) == []


def locked_out(w: World) -> World:
    """Invalidate the Pods' tokens, as recreating the ServiceAccount does."""
    w.pods = {name: replace(pod, locked_out=True) for name, pod in w.pods.items()}
    return w


def test_pods_with_invalid_tokens_are_replaced_in_turn_with_the_primary_last() -> None:
    w = locked_out(ready(3))
    w.settle()
    assert rollout_steps(w) == ["pod orders-2", "pod orders-3", "pod orders-1"]
    assert w.holder != "orders-1"
    crowded = replace(locked_out(ready(3)).facts(), crowded=True)
    assert any(isinstance(a, DeletePod) for a in decide(crowded, w.now).actions), (
        "the limit on operator upgrades does not apply"
    )


@pytest.mark.parametrize(("count", "number"), [(2, 1), (3, 2)])
def test_a_primary_that_cannot_renew_its_lease_keeps_the_voters_that_it_needs(count: int, number: int) -> None:
    w = locked_out(ready(count, number=number))
    assert "within an hour" in w.settle(20).verdict.message
    assert rollout_steps(w) == []


def test_single_instance_waits_for_a_new_token() -> None:
    w = locked_out(ready(1))
    assert w.settle().verdict.standing is Readiness.READY
    assert rollout_steps(w) == []


def test_primary_fenced_by_an_invalid_token_is_replaced_immediately() -> None:
    w = locked_out(ready(3))
    w.unready.add("orders-1")
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready=False, ready_changed=w.now)
    (action,) = rollout.replace_broken_pods(w.facts(), w.now)
    assert isinstance(action, DeletePod)
    assert action.instance == "orders-1"


@pytest.mark.parametrize(
    ("began", "passed", "expected"),
    [("2026-01-01T00:00:00Z", 10, True), ("2026-01-01T00:00:00Z", 60, False), ("2026-01-02T00:00:00Z", 10, False)],
)
def test_pod_older_than_its_service_account_is_locked_out_for_an_hour(began: str, passed: int, expected: bool) -> None:
    made = datetime(2026, 1, 2, tzinfo=UTC)
    account = {"metadata": {"creationTimestamp": "2026-01-02T00:00:00Z"}}
    pod = {"metadata": {"creationTimestamp": began}}
    now = made + timedelta(minutes=passed)
    assert cluster_facts.locked_out(pod, account, None, now) is expected
    assert cluster_facts.locked_out(pod, account, {"api_away": True}, now) is expected
    assert not cluster_facts.locked_out(pod, account, {"api_away": False}, now), "its agent has a good token"
    assert not cluster_facts.locked_out(pod, None, None, made)


def test_two_instances_are_updated_despite_the_write_pause() -> None:
    w = ready(2)
    w.image = "v2"
    w.settle()
    assert rollout_steps(w) == ["pod orders-2", "to orders-2", "pod orders-1"]


def test_rollout_proceeds_when_commits_need_every_replica() -> None:
    w = ready(3, number=2)
    w.image = "v2"
    assert w.settle().verdict.standing is Readiness.READY
    assert rollout_steps(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_delayed_replica_does_not_block_the_rollout() -> None:
    w = ready(3, nonvoting=("orders-3",))
    w.image = "v2"
    assert w.settle().verdict.standing is Readiness.READY
    assert rollout_steps(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_primary_with_only_a_delayed_replica_restarts_without_a_switchover() -> None:
    w = ready(2, nonvoting=("orders-2",))
    w.image = "v2"
    assert w.settle().verdict.standing is Readiness.READY
    assert rollout_steps(w)[:2] == ["pod orders-2", "pod orders-1"]


def test_raised_values_go_to_the_replicas_first() -> None:
    w = ready(3)
    w.pending = {n: {"max_connections": ("100", "200")} for n in names(3)}
    w.settle()
    assert rollout_steps(w) == ["restart orders-2", "restart orders-3", "to orders-2"]


def test_lowered_values_go_to_the_primary_first() -> None:
    w = ready(3)
    w.pending = {n: {"max_connections": ("200", "100")} for n in names(3)}
    w.settle()
    assert rollout_steps(w) == ["restart orders-1", "restart orders-2", "restart orders-3"]


def test_lowered_value_that_standbys_do_not_check_goes_to_replicas_first() -> None:
    w = ready(3)
    w.pending = {n: {"shared_buffers": ("200", "100")} for n in names(3)}
    w.settle()
    assert rollout_steps(w) == ["restart orders-2", "restart orders-3", "to orders-2"]


def test_rollout_pauses_while_an_updated_instance_is_not_ready() -> None:
    w = ready(3)
    w.image = "v2"
    w.reconcile()
    w.unready.add("orders-2")
    for _ in range(20):
        w.reconcile()
        w.tick()
    assert rollout_steps(w) == ["pod orders-2"]
    w.unready.clear()
    w.settle()
    assert rollout_steps(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_replica_without_wal_does_not_block_the_rollout() -> None:
    """Its Pod stays unready while the network is broken, and the new spec may even be the fix."""
    w = ready(5)
    w.image = "v2"
    facts = w.facts()

    def cut_off(i: Instance) -> Instance:
        assert i.agent is not None
        assert i.pod is not None
        if i.name == "orders-5":
            agent = replace(i.agent, ready=False, streaming=False, starved_since=w.now)
            return replace(i, agent=agent, wanted_hash="v1", pod=replace(i.pod, ready=False))
        return replace(i, agent=replace(i.agent, streams=tuple(s for s in i.agent.streams if s.instance != "orders-5")))

    instances = tuple(map(cut_off, facts.instances))
    steps, _ = rollout.step(replace(facts, instances=instances), w.now)
    assert [a.instance for a in steps if isinstance(a, DeletePod)] == ["orders-2"]
    assert instances[-1].agent is not None
    waits = replace(instances[-1], agent=replace(instances[-1].agent, state="waiting"))  # its data may be needed
    assert rollout.step(replace(facts, instances=(*instances[:-1], waits)), w.now)[0] == ()


def test_rollout_pauses_while_too_few_other_replicas_stream() -> None:
    w = ready(3)
    w.image = "v2"
    facts = w.facts()
    quiet = tuple(
        replace(i, agent=replace(i.agent, streams=i.agent.streams[:1])) if i.agent is not None else i
        for i in facts.instances
    )
    steps, verdict = rollout.step(replace(facts, instances=quiet), w.now)
    assert steps == ()
    assert verdict is not None
    assert "waiting until enough other replicas stream" in verdict.message


def test_rollout_recovers_from_a_bad_image_with_the_next_one() -> None:
    w = ready(3)
    w.stuck.add("bad")
    w.image = "bad"
    for _ in range(10):
        w.reconcile()
        w.tick()
    assert rollout_steps(w) == ["pod orders-2"], "one instance is lost to a bad image, not all"
    w.image = "good"
    assert w.settle().verdict.standing is Readiness.READY
    assert {p.hash for p in w.pods.values()} == {"good"}


def test_unschedulable_spec_takes_down_only_one_replica() -> None:
    """An example is a nodeSelector that matches no node."""
    w = ready(5)
    w.stuck.add("nowhere")
    w.image = "nowhere"
    for _ in range(10):
        w.reconcile()
        w.tick()
    assert rollout_steps(w) == ["pod orders-2"]


def test_lost_node_blocks_the_rollout_only_until_a_timeout() -> None:
    w = ready(5)
    w.image = "v2"
    w.pods["orders-5"] = Pod("next", "v2", created=w.now)
    assert rollout.step(w.facts(), w.now)[0] == ()
    steps, _ = rollout.step(w.facts(), w.now + rollout.PLACED_WITHIN)
    assert [a.instance for a in steps if isinstance(a, DeletePod)] == ["orders-2"]
    w.image = "v1"
    w.pending = {"orders-2": {"shared_buffers": ("100", "200")}}
    assert rollout.step(w.facts(), w.now)[0] == [RestartPostgres("orders-2", in_place=False)], "it keeps its node"


def test_restarting_container_is_not_moved_to_a_bad_image() -> None:
    w = ready(3)
    w.stuck.add("bad")
    w.image = "bad"
    for _ in range(10):
        w.reconcile()
        w.tick()
    w.pods["orders-1"] = replace(w.pods["orders-1"], running=False, ready=False, ready_changed=w.now)  # out of memory
    assert rollout.replace_broken_pods(w.facts(), w.now) == []
    later = w.now + rollout.GIVEN_UP_AFTER  # if it stays down, the new spec may still help
    assert [a.instance for a in rollout.replace_broken_pods(w.facts(), later) if isinstance(a, DeletePod)] == [
        "orders-1"
    ]


def test_read_only_volume_is_remounted_by_replacing_the_pod() -> None:
    w = ready(3)
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready=False, ready_changed=w.now)
    one, *others = w.facts().instances
    assert one.agent is not None
    one = replace(one, agent=replace(one.agent, ready=False, read_only=True))
    facts = replace(w.facts(), instances=(one, *others))
    assert rollout.replace_broken_pods(facts, w.now) == [], "it may still start"
    (action,) = decide(facts, w.now + rollout.REMOUNTED_AFTER).actions
    assert isinstance(action, DeletePod)
    assert (action.instance, "read-only" in action.why) == ("orders-1", True)


def test_pod_that_never_becomes_ready_is_eventually_replaced() -> None:
    w = ready(1)
    w.unready.add("orders-1")
    w.tick()
    w.image = "v2"
    assert not any(isinstance(a, DeletePod) for a in decide(w.facts(), w.now).actions)
    later = w.now + rollout.GIVEN_UP_AFTER + timedelta(seconds=1)
    assert any(isinstance(a, DeletePod) for a in decide(w.facts(), later).actions)


@pytest.mark.parametrize("image", [None, "v2"])
@pytest.mark.parametrize("pod_ready", [True, False])
@pytest.mark.parametrize("slow", [names(3)[:1], names(3)[1:2], names(3)[1:], names(3)])
def test_an_instance_that_answers_too_late_is_left_alone(
    slow: tuple[str, ...], pod_ready: bool, image: str | None
) -> None:
    w = ready(3)
    w.image = image or w.image
    instances = tuple(
        replace(i, agent=None, pod=replace(i.pod, ready=pod_ready, ready_changed=w.now)) if i.name in slow else i
        for i in w.facts().instances
    )
    facts = replace(w.facts(), instances=instances)
    assert decide(facts, w.now + timedelta(minutes=30)).actions == ()
    is_replaced = any(isinstance(a, DeletePod) for a in decide(facts, w.now + rollout.SILENT_GIVEN_UP_AFTER).actions)
    assert is_replaced == (image is not None and not pod_ready)


def test_the_restart_annotation_restarts_each_once() -> None:
    w = ready(3)
    w.desired = replace(w.desired, restart="now")
    w.settle()
    assert rollout_steps(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]
    w.log.clear()
    w.desired = replace(w.desired, restart=None)  # removing the annotation restarts nothing
    w.settle()
    assert rollout_steps(w) == []


def test_bad_parameter_stops_the_rollout_after_one_instance() -> None:
    """The failed instance's Pod stays ready for three more seconds, and enough other replicas stream."""
    w = ready(5)
    w.pending = {n: {"huge_pages": ("off", "on")} for n in names(5)}
    w.reconcile()
    assert rollout_steps(w) == ["restart orders-2"]
    w.unready.add("orders-2")
    for _ in range(5):
        w.reconcile()
        w.tick()
    assert rollout_steps(w) == ["restart orders-2"]


@pytest.mark.parametrize("count", [1, 3])
def test_corrected_spec_lets_a_new_cluster_start(count: int) -> None:
    """After a mistyped image or node class there has been no primary yet, so replacing the Pods is safe."""
    w = world(count)
    w.image = "mistyped"
    w.stuck = {"mistyped"}
    for _ in range(5):
        w.reconcile()
        w.tick()
    w.image = "v1"
    assert w.settle().verdict.standing is Readiness.READY


def test_restarting_container_keeps_its_image_while_another_cluster_tests_the_new_one() -> None:
    w = ready(3)
    w.image = "never-pushed"
    w.pods = {name: replace(pod, running=False, ready=False, ready_changed=w.now) for name, pod in w.pods.items()}
    facts = replace(w.facts(), tried_by="prod/other", generation=1, memory=replace(w.memory, current_generation=1))
    assert not any(isinstance(a, DeletePod) for a in decide(facts, w.now).actions)


@pytest.mark.parametrize(
    ("code", "reason", "back_off", "replaced"),
    [
        pytest.param(137, "Error", "2m40s", True, id="killed from outside"),
        pytest.param(137, "Error", "20s", False, id="the kubelet starts it sooner"),
        pytest.param(137, "OOMKilled", "5m0s", False, id="it would need as much memory again"),
        pytest.param(1, "Error", "5m0s", False, id="it exited by itself, and its log is needed"),
    ],
)
def test_a_killed_instance_does_not_wait_for_the_kubelet(
    code: int, reason: str, back_off: str, *, replaced: bool
) -> None:
    """The kubelet's back-off grows to five minutes, during which the cluster is one replica short."""
    w = ready(3)
    w.now += timedelta(minutes=10)
    waiting = {"reason": "CrashLoopBackOff", "message": f"back-off {back_off} restarting failed container=postgres"}
    container = {
        "name": "postgres", "ready": False, "state": {"waiting": waiting},
        "lastState": {"terminated": {"exitCode": code, "reason": reason}},
    }  # fmt: skip
    found = cluster_facts.pod(
        {
            "metadata": {"uid": w.pods["orders-2"].uid, "annotations": {"matriarch.dev/pod-hash": "v1"},
                         "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"nodeName": "n"},
            "status": {
                "containerStatuses": [container],
                "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": w.now.isoformat()}],
            },
        }
    )  # fmt: skip
    w.pods["orders-2"] = found
    w.unready = {"orders-2"}
    deleted = [a.instance for a in rollout.replace_broken_pods(w.facts(), w.now) if isinstance(a, DeletePod)]
    assert deleted == (["orders-2"] if replaced else [])
    w.pods["orders-1"] = replace(found, uid="1")  # there is no primary, and a new Pod may be unschedulable
    assert rollout.replace_broken_pods(w.facts(), w.now) == []
