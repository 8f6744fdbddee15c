"""Whose turn it is in a rolling update, and when it is nobody's."""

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


def taken(w: World) -> list[str]:
    """What the rollout did, in order."""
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
    assert taken(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_the_least_wanted_first_and_the_most_wanted_takes_over() -> None:
    w = ready(3, priorities={"orders-3": 200})
    w.image = "v2"
    w.settle()
    assert taken(w) == ["pod orders-2", "pod orders-3", "to orders-3", "pod orders-1"]


def test_a_single_instance_is_restarted_where_it_is() -> None:
    w = ready(1)
    w.image = "v2"
    w.settle()
    assert taken(w) == ["pod orders-1"]


def test_a_replica_that_never_catches_up_gets_what_is_to_help_it() -> None:
    w = ready(2)
    assert w.lease is not None
    w.lease = replace(w.lease, mode="alone", voters=(), k=0)
    w.image = "v2"
    w.pods["orders-2"] = replace(w.pods["orders-2"], created=w.now)
    assert not [a for a in decide(w.facts(), w.now).actions if isinstance(a, DeletePod)], "it may be about to"
    (first,) = (a for a in decide(w.facts(), w.now + timedelta(minutes=10)).actions if isinstance(a, DeletePod))
    assert first.instance == "orders-2"


def test_an_image_that_another_cluster_tries_is_waited_for() -> None:
    w = ready(3)
    w.image = "v2"
    plan = decide(replace(w.facts(), tried_by="prod/shop", generation=2), w.now)
    assert plan.actions == ()
    assert "until prod/shop has shown that Pods start" in plan.verdict.message


def test_nobody_goes_while_a_restore_in_place_loads() -> None:
    w = ready(3)
    w.image = "v2"
    assert decide(replace(w.facts(), closed_for="Restore back"), w.now).actions == ()
    w.pods["orders-2"] = replace(w.pods["orders-2"], running=False, ready=False, waiting="ImagePullBackOff")
    (cure,) = decide(replace(w.facts(), closed_for="Restore back"), w.now).actions
    assert isinstance(cure, DeletePod)
    assert cure.instance == "orders-2", "the Restore may wait for it"


def test_a_primary_that_others_copy_from_stays_however_long_that_takes() -> None:
    w = ready(3)
    w.image = "v2"
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready=False, ready_changed=w.now)
    later = w.now + timedelta(hours=1)

    def facts(state: str) -> ClusterSnapshot:
        """The primary's door is closed."""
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
    """The ServiceAccount was deleted and made anew."""
    w.pods = {name: replace(pod, locked_out=True) for name, pod in w.pods.items()}
    return w


def test_pods_without_a_good_token_go_in_turn_and_the_primary_last() -> None:
    w = locked_out(ready(3))
    w.settle()
    assert taken(w) == ["pod orders-2", "pod orders-3", "pod orders-1"]
    assert w.holder != "orders-1"
    crowded = replace(locked_out(ready(3)).facts(), crowded=True)
    assert any(isinstance(a, DeletePod) for a in decide(crowded, w.now).actions), "no upgrade of the operator's"


@pytest.mark.parametrize(("count", "number"), [(2, 1), (3, 2)])
def test_a_primary_that_cannot_renew_its_lease_keeps_the_voters_that_it_needs(count: int, number: int) -> None:
    w = locked_out(ready(count, number=number))
    assert "within an hour" in w.settle(20).verdict.message
    assert taken(w) == []


def test_who_leads_alone_waits_for_another_token() -> None:
    w = locked_out(ready(1))
    assert w.settle().verdict.standing is Readiness.READY
    assert taken(w) == []


def test_a_primary_that_was_fenced_for_want_of_a_token_is_replaced_at_once() -> None:
    w = locked_out(ready(3))
    w.unready.add("orders-1")
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready=False, ready_changed=w.now)
    (cure,) = rollout.replace_broken_pods(w.facts(), w.now)
    assert isinstance(cure, DeletePod)
    assert cure.instance == "orders-1"


@pytest.mark.parametrize(
    ("began", "passed", "expected"),
    [("2026-01-01T00:00:00Z", 10, True), ("2026-01-01T00:00:00Z", 60, False), ("2026-01-02T00:00:00Z", 10, False)],
)
def test_a_token_is_of_the_account_that_was_there_when_the_pod_began(began: str, passed: int, expected: bool) -> None:
    made = datetime(2026, 1, 2, tzinfo=UTC)
    account = {"metadata": {"creationTimestamp": "2026-01-02T00:00:00Z"}}
    pod = {"metadata": {"creationTimestamp": began}}
    now = made + timedelta(minutes=passed)
    assert cluster_facts.locked_out(pod, account, None, now) is expected
    assert cluster_facts.locked_out(pod, account, {"api_away": True}, now) is expected
    assert not cluster_facts.locked_out(pod, account, {"api_away": False}, now), "its agent has a good token"
    assert not cluster_facts.locked_out(pod, None, None, made)


def test_two_instances_accept_the_pause() -> None:
    w = ready(2)
    w.image = "v2"
    w.settle()
    assert taken(w) == ["pod orders-2", "to orders-2", "pod orders-1"]


def test_where_every_replica_is_needed_the_pause_is_accepted_too() -> None:
    w = ready(3, number=2)
    w.image = "v2"
    assert w.settle().verdict.standing is Readiness.READY
    assert taken(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_a_delayed_replica_holds_up_nobody() -> None:
    w = ready(3, nonvoting=("orders-3",))
    w.image = "v2"
    assert w.settle().verdict.standing is Readiness.READY
    assert taken(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_beside_a_delayed_replica_alone_the_primary_is_restarted_where_it_is() -> None:
    w = ready(2, nonvoting=("orders-2",))
    w.image = "v2"
    assert w.settle().verdict.standing is Readiness.READY
    assert taken(w)[:2] == ["pod orders-2", "pod orders-1"]


def test_raised_values_go_to_the_replicas_first() -> None:
    w = ready(3)
    w.pending = {n: {"max_connections": ("100", "200")} for n in names(3)}
    w.settle()
    assert taken(w) == ["restart orders-2", "restart orders-3", "to orders-2"]


def test_lowered_values_go_to_the_primary_first() -> None:
    w = ready(3)
    w.pending = {n: {"max_connections": ("200", "100")} for n in names(3)}
    w.settle()
    assert taken(w) == ["restart orders-1", "restart orders-2", "restart orders-3"]


def test_a_lowered_value_that_standbys_do_not_compare_is_no_reason_to_begin_with_the_primary() -> None:
    w = ready(3)
    w.pending = {n: {"shared_buffers": ("200", "100")} for n in names(3)}
    w.settle()
    assert taken(w) == ["restart orders-2", "restart orders-3", "to orders-2"]


def test_nobody_goes_while_one_that_was_updated_is_not_ready() -> None:
    w = ready(3)
    w.image = "v2"
    w.reconcile()
    w.unready.add("orders-2")
    for _ in range(20):
        w.reconcile()
        w.tick()
    assert taken(w) == ["pod orders-2"]
    w.unready.clear()
    w.settle()
    assert taken(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_one_that_gets_no_wal_does_not_hold_up_the_others() -> None:
    """Its Pod is not ready for as long as the network is broken; the new spec may even be the cure."""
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


def test_nobody_goes_while_too_few_others_stream() -> None:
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


def test_an_image_that_cannot_start_is_cured_by_the_next_one() -> None:
    w = ready(3)
    w.stuck.add("bad")
    w.image = "bad"
    for _ in range(10):
        w.reconcile()
        w.tick()
    assert taken(w) == ["pod orders-2"], "one instance is lost to a bad image, not all"
    w.image = "good"
    assert w.settle().verdict.standing is Readiness.READY
    assert {p.hash for p in w.pods.values()} == {"good"}


def test_pods_that_find_no_node_cost_one_replica() -> None:
    """As with a nodeSelector that no node has."""
    w = ready(5)
    w.stuck.add("nowhere")
    w.image = "nowhere"
    for _ in range(10):
        w.reconcile()
        w.tick()
    assert taken(w) == ["pod orders-2"]


def test_a_node_that_is_gone_for_good_does_not_hold_up_the_others_for_ever() -> None:
    w = ready(5)
    w.image = "v2"
    w.pods["orders-5"] = Pod("next", "v2", created=w.now)
    assert rollout.step(w.facts(), w.now)[0] == ()
    steps, _ = rollout.step(w.facts(), w.now + rollout.PLACED_WITHIN)
    assert [a.instance for a in steps if isinstance(a, DeletePod)] == ["orders-2"]
    w.image = "v1"
    w.pending = {"orders-2": {"shared_buffers": ("100", "200")}}
    assert rollout.step(w.facts(), w.now)[0] == [RestartPostgres("orders-2", in_place=False)], "it keeps its node"


def test_a_container_that_restarts_is_not_given_to_an_image_that_cannot_start() -> None:
    w = ready(3)
    w.stuck.add("bad")
    w.image = "bad"
    for _ in range(10):
        w.reconcile()
        w.tick()
    w.pods["orders-1"] = replace(w.pods["orders-1"], running=False, ready=False, ready_changed=w.now)  # out of memory
    assert rollout.replace_broken_pods(w.facts(), w.now) == []
    later = w.now + rollout.GIVEN_UP_AFTER  # it does not start again: then the new spec may help all the same
    assert [a.instance for a in rollout.replace_broken_pods(w.facts(), later) if isinstance(a, DeletePod)] == [
        "orders-1"
    ]


def test_a_volume_that_became_read_only_is_mounted_anew() -> None:
    w = ready(3)
    w.pods["orders-1"] = replace(w.pods["orders-1"], ready=False, ready_changed=w.now)
    one, *others = w.facts().instances
    assert one.agent is not None
    one = replace(one, agent=replace(one.agent, ready=False, read_only=True))
    facts = replace(w.facts(), instances=(one, *others))
    assert rollout.replace_broken_pods(facts, w.now) == [], "it may come up yet"
    (cure,) = decide(facts, w.now + rollout.REMOUNTED_AFTER).actions
    assert isinstance(cure, DeletePod)
    assert (cure.instance, "read-only" in cure.why) == ("orders-1", True)


def test_one_that_runs_without_ever_being_ready_is_replaced_after_a_while() -> None:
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
    assert taken(w) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]
    w.log.clear()
    w.desired = replace(w.desired, restart=None)  # taking it back restarts nobody
    w.settle()
    assert taken(w) == []


def test_one_that_does_not_come_up_with_new_parameters_is_the_only_one() -> None:
    """Its Pod counts as ready for three seconds more, and enough others stream."""
    w = ready(5)
    w.pending = {n: {"huge_pages": ("off", "on")} for n in names(5)}
    w.reconcile()
    assert taken(w) == ["restart orders-2"]
    w.unready.add("orders-2")
    for _ in range(5):
        w.reconcile()
        w.tick()
    assert taken(w) == ["restart orders-2"]


@pytest.mark.parametrize("count", [1, 3])
def test_a_corrected_spec_brings_the_first_primary(count: int) -> None:
    """A mistyped image, a class of nodes that does not exist: nobody led yet, and there is nothing to take away."""
    w = world(count)
    w.image = "mistyped"
    w.stuck = {"mistyped"}
    for _ in range(5):
        w.reconcile()
        w.tick()
    w.image = "v1"
    assert w.settle().verdict.standing is Readiness.READY


def test_while_others_try_a_new_image_a_container_that_restarts_keeps_its_own() -> None:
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
        pytest.param(1, "Error", "5m0s", False, id="it ended by itself, and its log is wanted"),
    ],
)
def test_a_killed_instance_does_not_wait_for_the_kubelet(
    code: int, reason: str, back_off: str, *, replaced: bool
) -> None:
    """Its back-off takes five minutes in the end, in which the cluster has a replica less."""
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
    taken = [a.instance for a in rollout.replace_broken_pods(w.facts(), w.now) if isinstance(a, DeletePod)]
    assert taken == (["orders-2"] if replaced else [])
    w.pods["orders-1"] = replace(found, uid="1")  # nobody leads now, and a new Pod may find no node
    assert rollout.replace_broken_pods(w.facts(), w.now) == []
