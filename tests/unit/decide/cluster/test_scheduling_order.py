"""Placement with node-local volumes, a required spread, and a scheduler that always makes the worst choice."""

from dataclasses import dataclass, replace

import pytest

from matriarch.decide.cluster.actions import CreateClaim, CreatePod, DeletePod, DiscardClaim
from matriarch.decide.cluster.plan import decide
from matriarch.decide.cluster.scheduling_order import MAX_WAIT
from matriarch.decide.ha.lease_changes import mark_restored
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, names, world

SPREAD = "0/3 nodes are available: 1 node(s) didn't match pod anti-affinity rules."
NO_MEMORY = "0/3 nodes are available: 2 Insufficient memory."
CORDONED = "0/3 nodes are available: 1 node(s) were unschedulable."


@dataclass
class LocalVolumes(World):
    nodes: tuple[str, ...] = ("a", "b", "c")
    refusal: str = SPREAD

    def carry_out(self, action):
        super().carry_out(action)
        if isinstance(action, CreateClaim):
            self.change_claim(action.instance, unprovisioned=True, bound=False, has_provisioner=True)

    def change_claim(self, name, **fields):
        self.claims[name] = replace(self.claims[name], **fields)

    def provision(self, name, node):
        self.change_claim(name, unprovisioned=False, bound=True, node=node)

    def up(self, name):
        """An empty instance needs a primary to clone, unless it is the first."""
        has_data = name in self.members or (self.holder is None and name == self.lease.bootstrap)
        return super().up(name) and (has_data or super().up(self.holder))

    def agent(self, name):
        found = super().agent(name)
        return found and replace(found, claim=self.claims[name].uid)

    def tick(self):
        pending = {name: pod for name, pod in self.pods.items() if not pod.node and not pod.terminating}
        self.pods = {name: pod for name, pod in self.pods.items() if name not in pending}
        super().tick()
        for name in sorted(pending, key=lambda name: (self.claims[name].unprovisioned, name), reverse=True):
            self.pods[name] = self.schedule(name, pending[name])

    def schedule(self, name, pod):
        reachable = [node for node in self.nodes if self.claims[name].node in ("", node)]
        free = [node for node in reachable if all(other.node != node for other in self.pods.values())]
        if not free:
            return replace(pod, waiting=self.refusal if reachable else CORDONED)
        self.provision(name, free[0])
        return replace(pod, node=free[0], running=True, waiting="", ready_changed=self.now)

    def lose_volume(self, name):
        self.pods.pop(name, None)
        del self.claims[name]
        del self.members[name]

    def discarded(self):
        return [action.instance for action in self.log if isinstance(action, DiscardClaim)]


def running():
    w = LocalVolumes(world().desired)
    assert_ready(w)
    return w


def restored():
    w = LocalVolumes(world(restore="r1", restore_name="back").desired)
    w.reconcile()
    w.provision("orders-1", "a")
    w.lease = mark_restored(w.lease, "r1")
    return w


def deadlocked(refusal=SPREAD):
    """Create all Pods at once, as earlier releases did. orders-3 takes the node of the restored volume."""
    w = restored()
    w.refusal = refusal
    for action in (CreateClaim("orders-2"), CreateClaim("orders-3"), *map(CreatePod, names(3))):
        w.carry_out(action)
    w.tick()
    assert w.pods["orders-3"].node == "a"
    w.now += 10 * MAX_WAIT
    return w


def assert_ready(w):
    verdict = w.settle(30).verdict
    assert verdict.standing is Readiness.READY, verdict
    assert w.memory.placing_since is None


def created(plan):
    return tuple(action.instance for action in plan.actions if isinstance(action, CreatePod))


def test_new_cluster_creates_all_pods_at_once():
    assert created(LocalVolumes(world().desired).reconcile()) == names(3)


@pytest.mark.parametrize("is_bound", [False, True])
def test_new_cluster_keeps_its_pending_pods_for_a_node_autoscaler(is_bound):
    w = LocalVolumes(world().desired)
    w.reconcile()
    for name in names(3):
        w.change_claim(name, bound=is_bound, unprovisioned=not is_bound)
        w.pods[name] = replace(w.pods[name], waiting=NO_MEMORY)
    assert w.reconcile().actions == ()


def test_new_cluster_starts_on_another_instance_if_the_first_gets_no_node():
    w = LocalVolumes(world().desired, nodes=("a", "b"))
    assert w.settle(150).verdict.reason == "InstancesNotReady"
    assert w.holder == "orders-2"


def test_restored_instance_is_placed_first():
    w = restored()
    plan = w.reconcile()
    assert created(plan) == ("orders-1",)
    assert "orders-2, orders-3 waits" in plan.verdict.message
    assert_ready(w)
    assert w.discarded() == []


def test_replica_with_a_volume_wakes_before_an_empty_one():
    w = running()
    w.desired = replace(w.desired, hibernate=True)
    assert w.settle().verdict.reason == "Hibernated"
    w.lose_volume("orders-2")
    w.desired = replace(w.desired, hibernate=False)
    assert_ready(w)


def test_replaced_volume_does_not_take_the_node_of_a_restarting_replica():
    w = running()
    w.lose_volume("orders-2")
    w.carry_out(DeletePod("orders-3", w.pods["orders-3"].uid, "evicted"))
    assert_ready(w)


def test_pending_instance_does_not_take_the_node_of_a_restarting_replica():
    w = running()
    w.desired = replace(w.desired, instances=names(4))
    w.settle(5)
    w.carry_out(DeletePod("orders-3", w.pods["orders-3"].uid, "evicted"))
    w.settle(10)
    assert [name for name, pod in w.pods.items() if not pod.node] == ["orders-4"]


def test_instance_without_its_node_delays_the_others_only_once():
    w = restored()
    w.nodes = ("b",)
    w.settle(100)
    assert set(w.pods) == {"orders-1"}
    w.settle(300)
    assert set(w.pods) == set(names(3))
    assert not any(isinstance(action, DeletePod | DiscardClaim) for action in w.log)


def test_reclone_does_not_wait_for_a_replica_whose_node_is_long_gone():
    w = running()
    w.nodes = ("b", "c")
    del w.pods["orders-3"]
    w.settle(130)
    w.lose_volume("orders-2")
    assert created(w.reconcile()) == ("orders-2",)


@pytest.mark.parametrize("refusal", [SPREAD, NO_MEMORY])
@pytest.mark.parametrize("crash_after", [1, 3, None])
def test_deadlock_ends_by_deleting_the_empty_volume(refusal, crash_after):
    w = deadlocked(refusal)
    assert w.reconcile(crash_after).verdict.reason == "PlacementBlocked"
    assert_ready(w)
    assert w.discarded() == ["orders-3"]


def test_blocker_is_found_in_the_zone_of_the_volume():
    w = deadlocked()
    w.change_claim("orders-1", node="d")
    plan = decide(replace(w.facts(), zones={"a": "east", "b": "west", "d": "east"}), w.now)
    assert [action.instance for action in plan.actions if isinstance(action, DiscardClaim)] == ["orders-3"]


@pytest.mark.parametrize("report", [None, {"incarnation": "1f"}, {"kept_data": ("r0",)}, {"claim": "another"}], ids=str)
def test_volume_is_kept_unless_its_agent_reports_it_empty(report):
    w = deadlocked()
    *others, blocker = w.facts().instances
    blocker = replace(blocker, agent=report and replace(blocker.agent, **report))
    assert decide(replace(w.facts(), instances=(*others, blocker)), w.now).actions == ()


def test_commands_in_the_status_end_a_deadlock_on_static_volumes():
    w = deadlocked()
    w.change_claim("orders-3", has_provisioner=False)
    verdict = w.settle(5).verdict
    assert (verdict.standing, verdict.reason) == (Readiness.STALLED, "PlacementBlocked")
    assert "`kubectl delete pod orders-3`" in verdict.message

    del w.pods["orders-3"]
    assert "`kubectl delete pvc/orders-3 pod/orders-3`" in w.settle(60).verdict.message
    assert w.facts().serving

    del w.pods["orders-3"]
    del w.claims["orders-3"]
    assert_ready(w)
    assert w.discarded() == []
