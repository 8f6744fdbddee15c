"""The order of instances in a rolling update, and when the update has to wait."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from matriarch.controller.cluster import facts as cluster_facts
from matriarch.decide.cluster import rollout
from matriarch.decide.cluster.actions import BeginSwitchover, DeletePod, RestartPostgres
from matriarch.decide.cluster.facts import ClusterSnapshot, Instance, Pod
from matriarch.decide.cluster.plan import decide
from matriarch.decide.verdict import Readiness
from tests.unit.decide.cluster.samples import ready_cluster
from tests.unit.support.cluster_world import World, instance_names, new_cluster

EXIT_SIGKILL = 137  # 128 plus the signal's number


def rollout_steps(cluster: World) -> list[str]:
    """Return the rollout's actions in order: "pod X" replaces a Pod, "restart X" PostgreSQL, "to X" switches over."""
    steps = []
    for action in cluster.log:
        match action:
            case DeletePod():
                steps.append(f"pod {action.instance}")
            case RestartPostgres():
                steps.append(f"restart {action.instance}")
            case BeginSwitchover():
                steps.append(f"to {action.to}")
    return steps


def deleted_pods(actions: Iterable[object]) -> list[str]:
    return [action.instance for action in actions if isinstance(action, DeletePod)]


def run_rounds(cluster: World, rounds: int) -> None:
    for _ in range(rounds):
        cluster.reconcile()
        cluster.tick()


def test_replicas_then_switchover_then_the_former_primary() -> None:
    cluster = ready_cluster(3)
    cluster.image = "v2"
    cluster.settle()
    assert rollout_steps(cluster) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_lowest_priority_is_updated_first_and_highest_becomes_primary() -> None:
    cluster = ready_cluster(3, priorities={"orders-3": 200})
    cluster.image = "v2"
    cluster.settle()
    assert rollout_steps(cluster) == ["pod orders-2", "pod orders-3", "to orders-3", "pod orders-1"]


def test_single_instance_is_restarted_without_a_switchover() -> None:
    cluster = ready_cluster(1)
    cluster.image = "v2"
    cluster.settle()
    assert rollout_steps(cluster) == ["pod orders-1"]


def test_replica_that_never_catches_up_is_eventually_updated() -> None:
    cluster = ready_cluster(2)
    assert cluster.lease is not None
    cluster.lease = replace(cluster.lease, mode="alone", voters=(), k=0)
    cluster.image = "v2"
    cluster.pods["orders-2"] = replace(cluster.pods["orders-2"], created=cluster.now)
    assert not deleted_pods(decide(cluster.facts(), cluster.now).actions), "it may still catch up"
    later = cluster.now + timedelta(minutes=10)
    assert deleted_pods(decide(cluster.facts(), later).actions) == ["orders-2"]


def test_rollout_waits_while_another_cluster_tests_the_image() -> None:
    cluster = ready_cluster(3)
    cluster.image = "v2"
    plan = decide(replace(cluster.facts(), tried_by="prod/shop", generation=2), cluster.now)
    assert plan.actions == ()
    assert "until prod/shop has shown that Pods start" in plan.verdict.message


def test_only_broken_pods_are_replaced_during_an_in_place_restore() -> None:
    cluster = ready_cluster(3)
    cluster.image = "v2"
    assert decide(replace(cluster.facts(), closed_for="Restore back"), cluster.now).actions == ()
    cluster.pods["orders-2"] = replace(cluster.pods["orders-2"], running=False, ready=False, waiting="ImagePullBackOff")
    (action,) = decide(replace(cluster.facts(), closed_for="Restore back"), cluster.now).actions
    assert isinstance(action, DeletePod)
    assert action.instance == "orders-2", "the Restore may wait for it"


def test_unready_primary_is_kept_while_a_replica_clones_from_it() -> None:
    cluster = ready_cluster(3)
    cluster.image = "v2"
    cluster.pods["orders-1"] = replace(cluster.pods["orders-1"], ready=False, ready_changed=cluster.now)
    later = cluster.now + timedelta(hours=1)

    def facts(state: str) -> ClusterSnapshot:
        """Return a snapshot in which the primary's connection gate is closed."""
        primary, cloning_replica, other_replica = cluster.facts().instances
        assert primary.agent is not None
        assert cloning_replica.agent is not None
        primary = replace(primary, agent=replace(primary.agent, ready=False, gate_open=False))
        return replace(
            cluster.facts(),
            instances=(
                primary,
                replace(cloning_replica, agent=replace(cloning_replica.agent, state=state)),
                other_replica,
            ),
        )

    assert deleted_pods(rollout.replace_broken_pods(facts("running"), later)) == ["orders-1"]
    assert rollout.replace_broken_pods(facts("cloning"), later) == []


def locked_out(cluster: World) -> World:
    """Invalidate the Pods' tokens, as recreating the ServiceAccount does."""
    cluster.pods = {name: replace(pod, locked_out=True) for name, pod in cluster.pods.items()}
    return cluster


def test_pods_with_invalid_tokens_are_replaced_in_turn_with_the_primary_last() -> None:
    cluster = locked_out(ready_cluster(3))
    cluster.settle()
    assert rollout_steps(cluster) == ["pod orders-2", "pod orders-3", "pod orders-1"]
    assert cluster.holder != "orders-1"
    crowded = replace(locked_out(ready_cluster(3)).facts(), crowded=True)
    assert deleted_pods(decide(crowded, cluster.now).actions), "the limit on operator upgrades does not apply"


@pytest.mark.parametrize(("count", "number"), [(2, 1), (3, 2)])
def test_a_primary_that_cannot_renew_its_lease_keeps_the_voters_that_it_needs(count: int, number: int) -> None:
    cluster = locked_out(ready_cluster(count, number=number))
    assert "within an hour" in cluster.settle(20).verdict.message
    assert rollout_steps(cluster) == []


def test_single_instance_waits_for_a_new_token() -> None:
    cluster = locked_out(ready_cluster(1))
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert rollout_steps(cluster) == []


def test_primary_fenced_by_an_invalid_token_is_replaced_immediately() -> None:
    cluster = locked_out(ready_cluster(3))
    cluster.unready.add("orders-1")
    cluster.pods["orders-1"] = replace(cluster.pods["orders-1"], ready=False, ready_changed=cluster.now)
    (action,) = rollout.replace_broken_pods(cluster.facts(), cluster.now)
    assert isinstance(action, DeletePod)
    assert action.instance == "orders-1"


@pytest.mark.parametrize(
    ("pod_created", "account_age_minutes", "expected"),
    [("2026-01-01T00:00:00Z", 10, True), ("2026-01-01T00:00:00Z", 60, False), ("2026-01-02T00:00:00Z", 10, False)],
)
def test_pod_older_than_its_service_account_is_locked_out_for_an_hour(
    pod_created: str, account_age_minutes: int, expected: bool
) -> None:
    created_at = datetime(2026, 1, 2, tzinfo=UTC)
    account = {"metadata": {"creationTimestamp": "2026-01-02T00:00:00Z"}}
    pod = {"metadata": {"creationTimestamp": pod_created}}
    now = created_at + timedelta(minutes=account_age_minutes)
    assert cluster_facts.locked_out(pod, account, None, now) is expected
    assert cluster_facts.locked_out(pod, account, {"api_away": True}, now) is expected
    assert not cluster_facts.locked_out(pod, account, {"api_away": False}, now), "its agent has a good token"
    assert not cluster_facts.locked_out(pod, None, None, created_at)


def test_two_instances_are_updated_despite_the_write_pause() -> None:
    cluster = ready_cluster(2)
    cluster.image = "v2"
    cluster.settle()
    assert rollout_steps(cluster) == ["pod orders-2", "to orders-2", "pod orders-1"]


def test_rollout_proceeds_when_commits_need_every_replica() -> None:
    cluster = ready_cluster(3, number=2)
    cluster.image = "v2"
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert rollout_steps(cluster) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_delayed_replica_does_not_block_the_rollout() -> None:
    cluster = ready_cluster(3, nonvoting=("orders-3",))
    cluster.image = "v2"
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert rollout_steps(cluster) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_primary_with_only_a_delayed_replica_restarts_without_a_switchover() -> None:
    cluster = ready_cluster(2, nonvoting=("orders-2",))
    cluster.image = "v2"
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert rollout_steps(cluster)[:2] == ["pod orders-2", "pod orders-1"]


def test_raised_values_go_to_the_replicas_first() -> None:
    cluster = ready_cluster(3)
    cluster.pending = {n: {"max_connections": ("100", "200")} for n in instance_names(3)}
    cluster.settle()
    assert rollout_steps(cluster) == ["restart orders-2", "restart orders-3", "to orders-2"]


def test_lowered_values_go_to_the_primary_first() -> None:
    cluster = ready_cluster(3)
    cluster.pending = {n: {"max_connections": ("200", "100")} for n in instance_names(3)}
    cluster.settle()
    assert rollout_steps(cluster) == ["restart orders-1", "restart orders-2", "restart orders-3"]


def test_lowered_value_that_standbys_do_not_check_goes_to_replicas_first() -> None:
    cluster = ready_cluster(3)
    cluster.pending = {n: {"shared_buffers": ("200", "100")} for n in instance_names(3)}
    cluster.settle()
    assert rollout_steps(cluster) == ["restart orders-2", "restart orders-3", "to orders-2"]


def test_rollout_pauses_while_an_updated_instance_is_not_ready() -> None:
    cluster = ready_cluster(3)
    cluster.image = "v2"
    cluster.reconcile()
    cluster.unready.add("orders-2")
    run_rounds(cluster, 20)
    assert rollout_steps(cluster) == ["pod orders-2"]

    cluster.unready.clear()
    cluster.settle()
    assert rollout_steps(cluster) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]


def test_replica_without_wal_does_not_block_the_rollout() -> None:
    """Its Pod stays unready while the network is broken, and the new spec may even be the fix."""
    cluster = ready_cluster(5)
    cluster.image = "v2"
    facts = cluster.facts()

    def cut_off(instance: Instance) -> Instance:
        """Return the instance as it appears while orders-5 receives no WAL."""
        assert instance.agent is not None
        assert instance.pod is not None
        if instance.name == "orders-5":
            agent = replace(instance.agent, ready=False, streaming=False, starved_since=cluster.now)
            return replace(instance, agent=agent, wanted_hash="v1", pod=replace(instance.pod, ready=False))
        streams = tuple(stream for stream in instance.agent.streams if stream.instance != "orders-5")
        return replace(instance, agent=replace(instance.agent, streams=streams))

    instances = tuple(map(cut_off, facts.instances))
    steps, _ = rollout.step(replace(facts, instances=instances), cluster.now)
    assert deleted_pods(steps) == ["orders-2"]

    assert instances[-1].agent is not None
    waiting = replace(instances[-1], agent=replace(instances[-1].agent, state="waiting"))  # its data may be needed
    assert rollout.step(replace(facts, instances=(*instances[:-1], waiting)), cluster.now)[0] == ()


def test_rollout_pauses_while_too_few_other_replicas_stream() -> None:
    cluster = ready_cluster(3)
    cluster.image = "v2"
    facts = cluster.facts()
    with_one_stream = tuple(
        replace(i, agent=replace(i.agent, streams=i.agent.streams[:1])) if i.agent is not None else i
        for i in facts.instances
    )
    steps, verdict = rollout.step(replace(facts, instances=with_one_stream), cluster.now)
    assert steps == ()
    assert verdict is not None
    assert "waiting until enough other replicas stream" in verdict.message


def test_rollout_recovers_from_a_bad_image_with_the_next_one() -> None:
    cluster = ready_cluster(3)
    cluster.stuck.add("bad")
    cluster.image = "bad"
    run_rounds(cluster, 10)
    assert rollout_steps(cluster) == ["pod orders-2"], "one instance is lost to a bad image, not all"
    cluster.image = "good"
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert {p.hash for p in cluster.pods.values()} == {"good"}


def test_unschedulable_spec_takes_down_only_one_replica() -> None:
    """An example is a nodeSelector that matches no node."""
    cluster = ready_cluster(5)
    cluster.stuck.add("nowhere")
    cluster.image = "nowhere"
    run_rounds(cluster, 10)
    assert rollout_steps(cluster) == ["pod orders-2"]


def test_lost_node_blocks_the_rollout_only_until_a_timeout() -> None:
    cluster = ready_cluster(5)
    cluster.image = "v2"
    cluster.pods["orders-5"] = Pod("next", "v2", created=cluster.now)
    assert rollout.step(cluster.facts(), cluster.now)[0] == ()
    steps, _ = rollout.step(cluster.facts(), cluster.now + rollout.SCHEDULING_TIMEOUT)
    assert deleted_pods(steps) == ["orders-2"]

    # A restart of PostgreSQL needs no scheduling, so it does not wait.
    cluster.image = "v1"
    cluster.pending = {"orders-2": {"shared_buffers": ("100", "200")}}
    assert rollout.step(cluster.facts(), cluster.now)[0] == [RestartPostgres("orders-2", in_place=False)], (
        "it keeps its node"
    )


def test_restarting_container_is_not_moved_to_a_bad_image() -> None:
    cluster = ready_cluster(3)
    cluster.stuck.add("bad")
    cluster.image = "bad"
    run_rounds(cluster, 10)

    # The primary's container restarts, for example after running out of memory.
    cluster.pods["orders-1"] = replace(cluster.pods["orders-1"], running=False, ready=False, ready_changed=cluster.now)
    assert rollout.replace_broken_pods(cluster.facts(), cluster.now) == []
    later = cluster.now + rollout.UNREADY_TIMEOUT  # if it stays down, the new spec may still help
    assert deleted_pods(rollout.replace_broken_pods(cluster.facts(), later)) == ["orders-1"]


def test_read_only_volume_is_remounted_by_replacing_the_pod() -> None:
    cluster = ready_cluster(3)
    cluster.pods["orders-1"] = replace(cluster.pods["orders-1"], ready=False, ready_changed=cluster.now)
    primary, *others = cluster.facts().instances
    assert primary.agent is not None
    primary = replace(primary, agent=replace(primary.agent, ready=False, read_only=True))
    facts = replace(cluster.facts(), instances=(primary, *others))
    assert rollout.replace_broken_pods(facts, cluster.now) == [], "it may still start"
    (action,) = decide(facts, cluster.now + rollout.REMOUNTED_AFTER).actions
    assert isinstance(action, DeletePod)
    assert action.instance == "orders-1"
    assert "read-only" in action.why


def test_pod_that_never_becomes_ready_is_eventually_replaced() -> None:
    cluster = ready_cluster(1)
    cluster.unready.add("orders-1")
    cluster.tick()
    cluster.image = "v2"
    assert not deleted_pods(decide(cluster.facts(), cluster.now).actions)
    later = cluster.now + rollout.UNREADY_TIMEOUT + timedelta(seconds=1)
    assert deleted_pods(decide(cluster.facts(), later).actions)


@pytest.mark.parametrize("image", [None, "v2"])
@pytest.mark.parametrize("pod_ready", [True, False])
@pytest.mark.parametrize(
    "slow", [("orders-1",), ("orders-2",), ("orders-2", "orders-3"), ("orders-1", "orders-2", "orders-3")]
)
def test_an_instance_that_answers_too_late_is_left_alone(
    slow: tuple[str, ...], pod_ready: bool, image: str | None
) -> None:
    cluster = ready_cluster(3)
    cluster.image = image or cluster.image
    instances = tuple(
        replace(i, agent=None, pod=replace(i.pod, ready=pod_ready, ready_changed=cluster.now)) if i.name in slow else i
        for i in cluster.facts().instances
    )
    facts = replace(cluster.facts(), instances=instances)
    assert decide(facts, cluster.now + timedelta(minutes=30)).actions == ()
    is_replaced = bool(deleted_pods(decide(facts, cluster.now + rollout.UNRESPONSIVE_TIMEOUT).actions))
    assert is_replaced == (image is not None and not pod_ready)


def test_the_restart_annotation_restarts_each_once() -> None:
    cluster = ready_cluster(3)
    cluster.desired = replace(cluster.desired, restart="now")
    cluster.settle()
    assert rollout_steps(cluster) == ["pod orders-2", "pod orders-3", "to orders-2", "pod orders-1"]
    cluster.log.clear()
    cluster.desired = replace(cluster.desired, restart=None)  # removing the annotation restarts nothing
    cluster.settle()
    assert rollout_steps(cluster) == []


def test_bad_parameter_stops_the_rollout_after_one_instance() -> None:
    """The failed instance's Pod stays ready for three more seconds, and enough other replicas stream."""
    cluster = ready_cluster(5)
    cluster.pending = {n: {"huge_pages": ("off", "on")} for n in instance_names(5)}
    cluster.reconcile()
    assert rollout_steps(cluster) == ["restart orders-2"]
    cluster.unready.add("orders-2")
    run_rounds(cluster, 5)
    assert rollout_steps(cluster) == ["restart orders-2"]


@pytest.mark.parametrize("count", [1, 3])
def test_corrected_spec_lets_a_new_cluster_start(count: int) -> None:
    """After a mistyped image or node class there has been no primary yet, so replacing the Pods is safe."""
    cluster = new_cluster(count)
    cluster.image = "mistyped"
    cluster.stuck = {"mistyped"}
    run_rounds(cluster, 5)
    cluster.image = "v1"
    assert cluster.settle().verdict.readiness is Readiness.READY


def test_restarting_container_keeps_its_image_while_another_cluster_tests_the_new_one() -> None:
    cluster = ready_cluster(3)
    cluster.image = "never-pushed"
    cluster.pods = {
        name: replace(pod, running=False, ready=False, ready_changed=cluster.now) for name, pod in cluster.pods.items()
    }
    facts = replace(
        cluster.facts(), tried_by="prod/other", generation=1, memory=replace(cluster.memory, current_generation=1)
    )
    assert not deleted_pods(decide(facts, cluster.now).actions)


@pytest.mark.parametrize(
    ("code", "reason", "back_off", "replaced"),
    [
        pytest.param(EXIT_SIGKILL, "Error", "2m40s", True, id="killed from outside"),
        pytest.param(EXIT_SIGKILL, "Error", "20s", False, id="the kubelet starts it sooner"),
        pytest.param(EXIT_SIGKILL, "OOMKilled", "5m0s", False, id="it would need as much memory again"),
        pytest.param(1, "Error", "5m0s", False, id="it exited by itself, and its log is needed"),
    ],
)
def test_a_killed_instance_does_not_wait_for_the_kubelet(
    code: int, reason: str, back_off: str, *, replaced: bool
) -> None:
    """The kubelet's back-off grows to five minutes, during which the cluster is one replica short."""
    cluster = ready_cluster(3)
    cluster.now += timedelta(minutes=10)
    waiting = {"reason": "CrashLoopBackOff", "message": f"back-off {back_off} restarting failed container=postgres"}
    container = {
        "name": "postgres",
        "ready": False,
        "state": {"waiting": waiting},
        "lastState": {"terminated": {"exitCode": code, "reason": reason}},
    }
    crashed_pod = cluster_facts.pod(
        {
            "metadata": {
                "uid": cluster.pods["orders-2"].uid,
                "annotations": {"matriarch.dev/pod-hash": "v1"},
                "creationTimestamp": "2026-01-01T00:00:00Z",
            },
            "spec": {"nodeName": "n"},
            "status": {
                "containerStatuses": [container],
                "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": cluster.now.isoformat()}],
            },
        }
    )

    cluster.pods["orders-2"] = crashed_pod
    cluster.unready = {"orders-2"}
    deleted = deleted_pods(rollout.replace_broken_pods(cluster.facts(), cluster.now))
    assert deleted == (["orders-2"] if replaced else [])

    cluster.pods["orders-1"] = replace(crashed_pod, uid="1")  # there is no primary, and a new Pod may be unschedulable
    assert rollout.replace_broken_pods(cluster.facts(), cluster.now) == []
