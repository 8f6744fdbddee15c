"""Placement with node-local volumes, a required spread, and a scheduler that always makes the worst choice."""

from dataclasses import dataclass, replace

import pytest

from matriarch.decide.cluster.actions import CreateClaim, CreatePod, DeletePod, DiscardClaim
from matriarch.decide.cluster.plan import decide
from matriarch.decide.cluster.scheduling_order import MAX_WAIT
from matriarch.decide.ha.lease_changes import mark_restored
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import World, instance_names, new_cluster

# The scheduler's messages for a Pod that it cannot place.
SPREAD = "0/3 nodes are available: 1 node(s) didn't match pod anti-affinity rules."
NO_MEMORY = "0/3 nodes are available: 2 Insufficient memory."
CORDONED = "0/3 nodes are available: 1 node(s) were unschedulable."


@dataclass
class LocalVolumes(World):
    """A cluster with at most one Pod per node, in which a volume stays on the node of its first Pod."""

    nodes: tuple[str, ...] = ("a", "b", "c")
    refusal: str = SPREAD  # the message when every node that could take a Pod is occupied

    def execute(self, action):
        super().execute(action)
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
        agent = super().agent(name)
        return None if agent is None else replace(agent, claim=self.claims[name].uid)

    def tick(self):
        """Advance by one second. Pods without a volume are scheduled first, so they can take a node that is needed."""
        pending = {name: pod for name, pod in self.pods.items() if not pod.node and not pod.terminating}
        self.pods = {name: pod for name, pod in self.pods.items() if name not in pending}
        super().tick()
        for name in sorted(pending, key=lambda name: (self.claims[name].unprovisioned, name), reverse=True):
            self.pods[name] = self.schedule(name, pending[name])

    def schedule(self, name, pod):
        """Return the Pod on the first free node that its volume allows, or else with the scheduler's message."""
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


def running_cluster():
    cluster = LocalVolumes(new_cluster().desired)
    assert_ready(cluster)
    return cluster


def restored_cluster():
    """Return a new cluster without Pods, whose first volume a Restore has filled on node `a`."""
    cluster = LocalVolumes(new_cluster(restore="r1", restore_name="back").desired)
    cluster.reconcile()
    cluster.provision("orders-1", "a")
    cluster.lease = mark_restored(cluster.lease, "r1")
    return cluster


def deadlocked_cluster(refusal=SPREAD):
    """Create all Pods at once, as earlier releases did. orders-3 takes the node of the restored volume."""
    cluster = restored_cluster()
    cluster.refusal = refusal
    for action in (CreateClaim("orders-2"), CreateClaim("orders-3"), *map(CreatePod, instance_names(3))):
        cluster.execute(action)
    cluster.tick()
    assert cluster.pods["orders-3"].node == "a"
    cluster.now += 10 * MAX_WAIT
    return cluster


def assert_ready(cluster):
    verdict = cluster.settle(30).verdict
    assert verdict.readiness is Readiness.READY, verdict
    assert cluster.memory.placing_since is None


def created_pods(plan):
    return tuple(action.instance for action in plan.actions if isinstance(action, CreatePod))


def test_new_cluster_creates_all_pods_at_once():
    assert created_pods(LocalVolumes(new_cluster().desired).reconcile()) == instance_names(3)


@pytest.mark.parametrize("is_bound", [False, True])
def test_new_cluster_keeps_its_pending_pods_for_a_node_autoscaler(is_bound):
    cluster = LocalVolumes(new_cluster().desired)
    cluster.reconcile()
    for name in instance_names(3):
        cluster.change_claim(name, bound=is_bound, unprovisioned=not is_bound)
        cluster.pods[name] = replace(cluster.pods[name], waiting=NO_MEMORY)
    assert cluster.reconcile().actions == ()


def test_new_cluster_starts_on_another_instance_if_the_first_gets_no_node():
    cluster = LocalVolumes(new_cluster().desired, nodes=("a", "b"))
    assert cluster.settle(150).verdict.reason == "InstancesNotReady"
    assert cluster.holder == "orders-2"


def test_restored_instance_is_placed_first():
    cluster = restored_cluster()
    plan = cluster.reconcile()
    assert created_pods(plan) == ("orders-1",)
    assert "orders-2, orders-3 waits" in plan.verdict.message
    assert_ready(cluster)
    assert cluster.discarded() == []


def test_replica_with_a_volume_wakes_before_an_empty_one():
    cluster = running_cluster()
    cluster.desired = replace(cluster.desired, hibernate=True)
    assert cluster.settle().verdict.reason == "Hibernated"
    cluster.lose_volume("orders-2")
    cluster.desired = replace(cluster.desired, hibernate=False)
    assert_ready(cluster)


def test_replaced_volume_does_not_take_the_node_of_a_restarting_replica():
    cluster = running_cluster()
    cluster.lose_volume("orders-2")
    cluster.execute(DeletePod("orders-3", cluster.pods["orders-3"].uid, "evicted"))
    assert_ready(cluster)


def test_pending_instance_does_not_take_the_node_of_a_restarting_replica():
    cluster = running_cluster()
    cluster.desired = replace(cluster.desired, instances=instance_names(4))
    cluster.settle(5)
    cluster.execute(DeletePod("orders-3", cluster.pods["orders-3"].uid, "evicted"))
    cluster.settle(10)
    assert [name for name, pod in cluster.pods.items() if not pod.node] == ["orders-4"]


def test_instance_without_its_node_delays_the_others_only_once():
    cluster = restored_cluster()
    cluster.nodes = ("b",)

    # Each round takes a second. The other Pods are held back until MAX_WAIT has passed.
    cluster.settle(100)
    assert set(cluster.pods) == {"orders-1"}
    cluster.settle(300)
    assert set(cluster.pods) == set(instance_names(3))
    assert not any(isinstance(action, DeletePod | DiscardClaim) for action in cluster.log)


def test_reclone_does_not_wait_for_a_replica_whose_node_is_long_gone():
    cluster = running_cluster()
    cluster.nodes = ("b", "c")
    del cluster.pods["orders-3"]
    cluster.settle(130)  # seconds, which exceeds MAX_WAIT
    cluster.lose_volume("orders-2")
    assert created_pods(cluster.reconcile()) == ("orders-2",)


@pytest.mark.parametrize("refusal", [SPREAD, NO_MEMORY])
@pytest.mark.parametrize("crash_after", [1, 3, None])
def test_deadlock_ends_by_deleting_the_empty_volume(refusal, crash_after):
    cluster = deadlocked_cluster(refusal)
    assert cluster.reconcile(crash_after).verdict.reason == "PlacementBlocked"
    assert_ready(cluster)
    assert cluster.discarded() == ["orders-3"]


def test_blocker_is_found_in_the_zone_of_the_volume():
    cluster = deadlocked_cluster()
    cluster.change_claim("orders-1", node="d")
    plan = decide(replace(cluster.facts(), zones={"a": "east", "b": "west", "d": "east"}), cluster.now)
    assert [action.instance for action in plan.actions if isinstance(action, DiscardClaim)] == ["orders-3"]


@pytest.mark.parametrize("report", [None, {"incarnation": "1f"}, {"kept_data": ("r0",)}, {"claim": "another"}], ids=str)
def test_volume_is_kept_unless_its_agent_reports_it_empty(report):
    cluster = deadlocked_cluster()
    *others, blocker = cluster.facts().instances
    blocker = replace(blocker, agent=report and replace(blocker.agent, **report))
    assert decide(replace(cluster.facts(), instances=(*others, blocker)), cluster.now).actions == ()


def test_commands_in_the_status_end_a_deadlock_on_static_volumes():
    cluster = deadlocked_cluster()
    cluster.change_claim("orders-3", has_provisioner=False)
    verdict = cluster.settle(5).verdict
    assert (verdict.readiness, verdict.reason) == (Readiness.STALLED, "PlacementBlocked")
    assert "`kubectl delete pod orders-3`" in verdict.message

    del cluster.pods["orders-3"]
    assert "`kubectl delete pvc/orders-3 pod/orders-3`" in cluster.settle(60).verdict.message
    assert cluster.facts().serving

    del cluster.pods["orders-3"]
    del cluster.claims["orders-3"]
    assert_ready(cluster)
    assert cluster.discarded() == []
