"""An edit of spec.storage replaces the volumes, and the cluster never has fewer complete copies than instances."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from matriarch.decide.cluster.actions import BeginSwitchover, CreateClaim, DiscardClaim, GrowClaim, ReplaceClaim
from matriarch.decide.cluster.facts import Archive
from matriarch.decide.cluster.plan import decide
from matriarch.decide.cluster.volume_replacement import SCHEDULING_TIMEOUT
from matriarch.decide.operations.holder import BACKUP, Operation
from matriarch.decide.verdict import Readiness
from tests.unit.support.cluster_world import SIZE, World, instance_names, new_cluster

UNBOUND = {"missing": "pod has unbound immediate PersistentVolumeClaims", "broken": ""}


@dataclass
class StorageWorld(World):
    """Adds storage classes and the temporary instance. The classes in UNBOUND provide no volume."""

    count: int = 3
    default_class: str = "standard"
    reports: dict[str, dict] = field(default_factory=dict)  # instance → overrides of its agent's status

    def edit(self, **spec):
        self.desired = replace(self.desired, **spec)

    def facts(self):
        extra = self.memory.storage is not None and self.memory.storage.temporary_instance
        instances = instance_names(self.count + extra)
        nonvoting = instances[-1:] if extra and self.count > 2 else ()
        self.edit(instances=instances, temporary=instances[-1] if extra else "", nonvoting=nonvoting)
        return super().facts()

    def agent(self, name):
        agent = super().agent(name)
        return agent and replace(agent, **{"streaming": self.up(name), **self.reports.get(name, {})})

    def execute(self, action):
        if isinstance(action, DiscardClaim):
            assert action.instance not in self.members
        if isinstance(action, ReplaceClaim):
            assert action.instance != self.holder
        super().execute(action)
        if isinstance(action, CreateClaim):
            desired_class = self.desired.storage_class or ""
            self.claims[action.instance] = replace(
                self.claims[action.instance],
                storage_class=desired_class or self.default_class,
                requested_class=desired_class,
                bound=desired_class not in UNBOUND,
                unprovisioned=desired_class in UNBOUND,
            )
        if self.lease.opened:
            assert sum(not self.claims[name].terminating for name in self.members) >= self.count

    def agents(self):
        for name, pod in self.pods.items():
            if (waiting := UNBOUND.get(self.claims[name].storage_class)) is not None:
                self.pods[name] = replace(pod, running=False, node="", waiting=waiting)
        super().agents()

    def volumes(self):
        return [(claim.storage_class, claim.requested) for claim in self.claims.values()]

    def done(self, kind):
        return [action for action in self.log if isinstance(action, kind)]


def running(count=3, **spec):
    cluster = StorageWorld(new_cluster(count, **spec).desired, count=count)
    assert cluster.settle().verdict.readiness is Readiness.READY
    cluster.log.clear()
    return cluster


@pytest.mark.parametrize("count", [2, 3, 5])
@pytest.mark.parametrize(("name", "size"), [("fast", SIZE), ("fast", SIZE * 2), (None, SIZE // 2)])
def test_each_volume_is_replaced_once_with_one_switchover(count, name, size):
    cluster = running(count)
    cluster.edit(storage_class=name, storage=size)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert cluster.volumes() == [(name or "standard", size)] * count
    assert [len(cluster.done(kind)) for kind in (ReplaceClaim, BeginSwitchover, GrowClaim)] == [count, 1, 0]


EDITS = st.tuples(
    st.sampled_from([None, "fast", "slow", *UNBOUND]),
    st.sampled_from([SIZE, SIZE // 2]),
    st.integers(1, 25),
    st.sets(st.integers(0, 25)),
)


@given(st.sampled_from([2, 3]), st.lists(EDITS, min_size=1, max_size=3), st.sampled_from([None, "fast"]))
@example(2, [(None, SIZE // 2, 5, set()), ("fast", SIZE // 2, 2, {0, 1})], None)
def test_further_edits_and_operator_restarts_end_in_the_last_spec(count, edits, last):
    cluster = running(count)
    for name, size, rounds, crashes in edits:
        cluster.edit(storage_class=name, storage=size)
        for n in range(rounds):
            cluster.reconcile(stop_after=n % 3 if n in crashes else None)
            cluster.tick()
    cluster.edit(storage_class=last, storage=SIZE)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert cluster.volumes() == [(last or "standard", SIZE)] * count


@pytest.mark.parametrize(
    ("count", "edit", "report", "reason"),
    [
        (3, {"storage_class": "missing"}, {}, "StorageClassUnavailable"),
        (3, {"storage_class": "broken"}, {}, "VolumeReplacementBlocked"),
        (1, {"storage_class": "fast"}, {}, "VolumeReplacementBlocked"),
        (9, {"storage_class": "fast"}, {}, "VolumeReplacementBlocked"),
        (3, {"storage_class": "fast"}, {"kept_data": ("r1",)}, "VolumeReplacementBlocked"),
        (3, {"storage_class": "fast"}, {"used_bytes": SIZE * 2, "shared_disk": True}, "VolumeReplacementBlocked"),
        (3, {"storage": SIZE // 2}, {"used_bytes": SIZE * 45 // 100}, "VolumeReplacementBlocked"),
    ],
)
def test_an_impossible_edit_touches_nothing_and_can_be_reverted(count, edit, report, reason):
    cluster = running(count)
    before = dict(cluster.claims), dict(cluster.pods)
    cluster.reports["orders-1"] = report
    cluster.edit(**edit)
    cluster.settle(10)
    cluster.now += SCHEDULING_TIMEOUT
    verdict = cluster.settle(2).verdict
    assert (verdict.readiness, verdict.reason) == (Readiness.STALLED, reason)
    cluster.edit(storage_class=None, storage=SIZE)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert (cluster.claims, cluster.pods) == before


@pytest.mark.parametrize(
    "reports",
    [
        {"orders-4": {"ready": False}},
        {"orders-4": {"streaming": False}},
        {"orders-4": {"lsn": 1 << 30}},
        {"orders-4": {"volume": "low"}},
        {"orders-1": {"archive": Archive(pending=3, oldest_pending=60)}},
        {"orders-1": {"archive": Archive(), "logical_slots": frozenset({"cdc"})}},
    ],
)
def test_old_volumes_stay_while_they_hold_more_than_the_new_ones(reports):
    cluster = running()
    healthy = {name: {"archive": Archive()} for name in instance_names(3)}
    cluster.reports = healthy | reports
    cluster.edit(storage_class="fast", archives=True)
    assert cluster.settle(30).verdict.reason == "ReplacingVolumes"
    assert not cluster.done(ReplaceClaim)
    cluster.reports = healthy
    assert cluster.settle().verdict.readiness is Readiness.READY


def test_a_step_waits_for_a_backup_and_for_the_maintenance_window():
    cluster = running()
    cluster.edit(storage_class="fast")
    for _ in range(30):
        if ReplaceClaim not in map(type, decide(cluster.facts(), cluster.now).actions):
            cluster.settle(1)
    assert decide(cluster.facts(), cluster.now).actions
    assert not decide(replace(cluster.facts(), restarts_held_until=cluster.now), cluster.now).actions
    assert not decide(replace(cluster.facts(), operations=(Operation(BACKUP, "nightly"),)), cluster.now).actions


@pytest.mark.parametrize("cause", ["upgrade", "default class", "default named", "expanded by hand", "autoscaling off"])
def test_nothing_else_starts_a_replacement(cause):
    cluster = running(autoscales_storage=cause == "autoscaling off")
    match cause:
        case "upgrade":  # the spec already differed, and the earlier release saved no state
            cluster.edit(storage_class="fast", storage=SIZE // 2)
            cluster.memory = replace(cluster.memory, storage=None)
            cluster.image = "v2"
        case "default class":
            cluster.claims["orders-3"] = replace(cluster.claims["orders-3"], storage_class="fast")
            cluster.default_class = "fast"
        case "default named":
            cluster.edit(storage_class="standard")
        case "expanded by hand":
            cluster.claims["orders-2"] = replace(cluster.claims["orders-2"], requested=SIZE * 2)
        case "autoscaling off":
            cluster.edit(autoscales_storage=False, storage=SIZE // 2)
    assert cluster.settle().verdict.readiness is Readiness.READY
    assert not cluster.done(CreateClaim | ReplaceClaim)


@pytest.mark.parametrize("primary_answers", [True, False])
def test_a_lost_volume_is_replaced_at_its_old_size_while_the_data_does_not_fit(primary_answers):
    cluster = running()
    cluster.reports["orders-1"] = {"used_bytes": SIZE * 3 // 4}
    cluster.edit(storage=SIZE // 2)
    cluster.settle(2)
    if not primary_answers:
        cluster.pods["orders-1"] = replace(cluster.pods["orders-1"], running=False)
    lost = cluster.claims.pop("orders-3")
    del cluster.pods["orders-3"]
    assert CreateClaim("orders-3", SIZE) in decide(cluster.facts(), cluster.now).actions
    cluster.claims["orders-3"] = replace(lost, bound=False, unprovisioned=True)
    assert DiscardClaim not in map(type, decide(cluster.facts(), cluster.now).actions)
