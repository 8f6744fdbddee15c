"""Cluster conditions follow the contract shared by kstatus, kubectl wait, Argo CD and Flux."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.controller.cluster import facts as cluster_facts
from matriarch.controller.cluster.status import OWN_CONDITIONS
from matriarch.decide.cluster.assessment import LOST_AFTER, STALLED_AFTER, assess
from matriarch.decide.cluster.conditions import cluster_conditions
from matriarch.decide.cluster.facts import Archive, ClusterSnapshot, Pod, ReplicaFault, SavedState, Switchover
from matriarch.decide.cluster.volume_growth import size_text, with_rejected_expansion
from matriarch.decide.conditions import Condition, conditions, readiness_conditions
from matriarch.decide.ha.lease import Loss
from matriarch.decide.topology.readiness import MEMBER_FAULTS, MemberFacts, TopologyFacts, topology_conditions
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.postgres.timeline import WalPosition
from tests.unit.support.cluster_world import START, World, instance_names, new_cluster


def ready(count: int = 3, **desired: object) -> World:
    cluster = new_cluster(count, **desired)
    assert cluster.settle().verdict.readiness is Readiness.READY
    return cluster


def conditions_by_type(facts: ClusterSnapshot, verdict: Verdict, now: datetime) -> dict[str, Condition]:
    return {condition.type: condition for condition in cluster_conditions(facts, verdict, now)}


def current_conditions(cluster: World) -> dict[str, Condition]:
    verdict = assess(cluster.facts(), cluster.memory, None, cluster.now)
    return conditions_by_type(cluster.facts(), verdict, cluster.now)


@pytest.mark.parametrize(
    ("readiness", "expected"),
    [
        (Readiness.READY, {"Ready": "True"}),
        (Readiness.WORKING, {"Ready": "False", "Reconciling": "True"}),
        (Readiness.STALLED, {"Ready": "False", "Stalled": "True"}),
    ],
)
def test_reconciling_and_stalled_exclude_each_other(readiness: Readiness, expected: dict[str, str]) -> None:
    assert {c.type: c.status for c in readiness_conditions(Verdict(readiness, "Why", "What."))} == expected


@given(st.sampled_from(list(Readiness)), st.sampled_from(list(Readiness)))
def test_transition_time_changes_only_with_the_status(first: Readiness, second: Readiness) -> None:
    before = conditions((), readiness_conditions(Verdict(first, "A", "a")), 1, "2026-01-01T00:00:00Z")
    after = conditions(before, readiness_conditions(Verdict(second, "B", "b")), 2, "2026-01-02T00:00:00Z")
    old = {c["type"]: c for c in before}
    for c in after:
        same = c["type"] in old and old[c["type"]]["status"] == c["status"]
        assert (c["lastTransitionTime"] == "2026-01-01T00:00:00Z") == same
        assert c["observedGeneration"] == 2
    assert len({c["type"] for c in after}) == len(after)


def test_long_message_is_truncated_to_the_schema_limit() -> None:
    (condition,) = conditions((), [Condition("A", "True", "B", "x" * 5000)], 1, "t")
    assert len(condition["message"]) == 4096


def test_available_reports_whether_writes_are_accepted() -> None:
    cluster = ready(3)
    plan = cluster.reconcile()
    by_type = conditions_by_type(cluster.facts(), plan.verdict, cluster.now)
    assert by_type["Available"].status == "True"
    assert by_type["SyncDegraded"].status == "False"
    del cluster.pods["orders-1"]
    without_primary = current_conditions(cluster)
    assert without_primary["Available"].status == "False"


def test_unready_replica_leaves_the_cluster_available_but_not_ready() -> None:
    cluster = ready(3)
    cluster.unready.add("orders-3")
    cluster.tick()
    verdict = assess(cluster.facts(), cluster.memory, None, cluster.now)
    assert (verdict.readiness, verdict.reason) == (Readiness.WORKING, "InstancesNotReady")
    assert "orders-3" in verdict.message
    assert conditions_by_type(cluster.facts(), verdict, cluster.now)["Available"].status == "True"


def test_cluster_is_not_ready_until_agents_apply_the_configuration() -> None:
    facts = replace(ready(3).facts(), config_generation=2)
    verdict = assess(facts, SavedState(), None, START)
    assert (verdict.readiness, verdict.reason) == (Readiness.WORKING, "ApplyingConfiguration")


def test_failover_in_progress_is_not_stalled() -> None:
    cluster = ready(3)
    del cluster.pods["orders-1"]
    verdict = assess(cluster.facts(), cluster.memory, None, cluster.now)
    assert (verdict.readiness, verdict.reason) == (Readiness.WORKING, "FailingOver")


def test_lost_quorum_eventually_becomes_stalled() -> None:
    cluster = ready(3)
    cluster.pods.clear()
    now = cluster.now
    memory = replace(cluster.memory, down_since=now)
    soon = assess(cluster.facts(), memory, None, now + timedelta(minutes=2))
    late = assess(cluster.facts(), memory, None, now + STALLED_AFTER)
    assert (soon.readiness, soon.reason) == (Readiness.WORKING, "QuorumLost")
    assert (late.readiness, late.reason) == (Readiness.STALLED, "QuorumLost")
    assert "0 of 2 voters" in late.message


@pytest.mark.parametrize(("copies", "reason"), [(1, "FailingOver"), (3, "QuorumLost")])
def test_no_election_is_expected_if_all_volumes_are_copies(copies: int, reason: str) -> None:
    cluster = ready(3)
    facts = cluster.facts()
    instances = list(facts.instances)
    for index, instance in enumerate(instances[:copies]):
        assert instance.agent is not None
        instances[index] = replace(instance, agent=replace(instance.agent, role="replica", incarnation="copy"))
    assert assess(replace(facts, instances=tuple(instances)), cluster.memory, None, cluster.now).reason == reason


def test_gate_blocked_by_lost_instances_explains_how_to_replace_them() -> None:
    """After a forced takeover, the other instances' PVCs pin their new Pods to a lost node."""
    cluster = ready(3)

    def snapshot(*, lost: set[str]) -> ClusterSnapshot:
        facts = cluster.facts()
        instances = []
        for instance in facts.instances:
            assert instance.agent is not None
            agent = replace(instance.agent, gate_open=False, gate_reason="0 of 1 voters confirmed")
            instances.append(replace(instance, agent=None if instance.name in lost else agent))
        return replace(facts, instances=tuple(instances))

    def verdict(lost: set[str], age: timedelta) -> Verdict:
        return assess(snapshot(lost=lost), replace(cluster.memory, down_since=cluster.now - age), None, cluster.now)

    soon = verdict({"orders-2", "orders-3"}, timedelta(minutes=1))
    assert (soon.readiness, soon.reason) == (Readiness.WORKING, "DoorClosed")
    late = verdict({"orders-2", "orders-3"}, LOST_AFTER)
    assert (late.readiness, late.reason) == (Readiness.STALLED, "DoorClosed")
    assert "`kubectl delete pvc/orders-2 pod/orders-2 pvc/orders-3 pod/orders-3`" in late.message
    assert verdict({"orders-3"}, STALLED_AFTER).readiness is Readiness.WORKING, (
        "cloning the other replica may take hours"
    )
    one_lost = snapshot(lost={"orders-3"})  # mode alone after a forced takeover, until enough replicas catch up
    assert one_lost.lease is not None
    alone = replace(
        one_lost,
        lease=replace(one_lost.lease, mode="alone", k=0, voters=()),
        desired=replace(one_lost.desired, number=2),
    )
    blocked = assess(alone, replace(cluster.memory, down_since=cluster.now - LOST_AFTER), None, cluster.now)
    assert (blocked.readiness, blocked.reason) == (Readiness.STALLED, "DoorClosed")


@pytest.mark.parametrize("count", [1, 3])
def test_unreachable_agents_are_not_reported_as_a_lost_primary(count: int) -> None:
    cluster = ready(count)
    silent = replace(cluster.facts(), instances=tuple(replace(i, agent=None) for i in cluster.facts().instances))
    memory = replace(cluster.memory, not_ready_since=cluster.now)
    found = assess(silent, memory, None, cluster.now + STALLED_AFTER)
    assert (found.readiness, found.reason) == (Readiness.WORKING, "AgentsUnreachable")
    assert "7443" in found.message
    cluster.pods["orders-1"] = replace(cluster.pods["orders-1"], ready=False)
    lost = replace(silent, instances=tuple(replace(i, pod=cluster.pods[i.name]) for i in silent.instances))
    assert assess(lost, memory, None, cluster.now + STALLED_AFTER).reason != "AgentsUnreachable"


@pytest.mark.parametrize(
    ("instances", "required", "enough"),
    [(2, False, "one replica has"), (5, False, "one replica has"), (5, True, "2 replicas have")],
)
def test_primary_committing_alone_is_sync_degraded(instances: int, required: bool, enough: str) -> None:
    cluster = ready(instances, required=required)
    assert cluster.lease is not None
    cluster.lease = replace(cluster.lease, mode="alone", voters=(), k=0)
    by_type = current_conditions(cluster)
    assert (by_type["SyncDegraded"].status, by_type["SyncDegraded"].reason) == ("True", "Alone")
    assert f"as soon as {enough} caught up" in by_type["SyncDegraded"].message


def test_primary_with_only_nonvoting_replicas_is_not_sync_degraded() -> None:
    cluster = ready(2)
    assert cluster.lease is not None
    cluster.lease = replace(cluster.lease, mode="alone", voters=(), k=0)
    cluster.desired = replace(cluster.desired, number=0)
    found = current_conditions(cluster)
    assert (found["SyncDegraded"].status, found["SyncDegraded"].reason) == ("False", "NoneVotes")


def test_fewer_synchronous_replicas_than_requested_is_sync_degraded() -> None:
    cluster = ready(3, number=2, required=False)
    assert cluster.lease is not None
    cluster.lease = replace(cluster.lease, k=1)
    by_type = current_conditions(cluster)
    assert (by_type["SyncDegraded"].status, by_type["SyncDegraded"].reason) == ("True", "FewerReplicas")


def test_advice_condition_is_set_and_cleared() -> None:
    cluster = ready(2, advice=("Do not.",))
    verdict = cluster.reconcile().verdict
    assert "Advice" in {c.type for c in cluster_conditions(cluster.facts(), verdict, cluster.now)}
    cluster.desired = replace(cluster.desired, advice=())
    assert "Advice" not in {c.type for c in cluster_conditions(cluster.facts(), verdict, cluster.now)}


@pytest.mark.parametrize(
    ("slow", "limit", "reason"),
    [("", "500m", None), ("cpu", "500m", "CpuLimited"), ("cpu", "", "CpuContention"), ("disk", "1", "SlowDisk")],
)
def test_a_slow_primary_is_reported_and_stays_ready(slow: str, limit: str, reason: str | None) -> None:
    cluster = ready(3)
    cluster.pods["orders-1"] = replace(cluster.pods["orders-1"], cpu_limit=limit)
    primary, *replicas = cluster.facts().instances
    facts = replace(cluster.facts(), instances=(replace(primary, agent=replace(primary.agent, slow=slow)), *replicas))
    found = conditions_by_type(facts, assess(facts, cluster.memory, None, cluster.now), cluster.now)
    assert (found["PrimarySlow"].reason if "PrimarySlow" in found else None) == reason
    assert found["Ready"].status == found["Available"].status == "True"
    assert "Advice" not in found


@pytest.mark.parametrize(
    ("reported", "faults"),
    [
        ({}, {}),  # an older agent
        ({"failing_logins": "a cause of a newer agent"}, {}),
        ({"failing_logins": "authentication"}, {"LoginsSucceed": "AuthenticationFailed"}),
        ({"failing_logins": "too_many_connections"}, {"LoginsSucceed": "TooManyConnections"}),
        ({"failing_logins": "unknown_database"}, {"LoginsSucceed": "UnknownDatabase"}),
        ({"checksum_failed": True}, {"DataIntact": "ChecksumFailure"}),
    ],
    ids=str,
)
def test_an_instance_with_failing_logins_or_checksums_is_named_and_stays_ready(reported, faults):
    cluster = ready(3)
    parsed = cluster_facts.agent(reported)
    *others, last = cluster.facts().instances
    agent = replace(last.agent, failing_logins=parsed.failing_logins, checksum_failed=parsed.checksum_failed)
    facts = replace(cluster.facts(), instances=(*others, replace(last, agent=agent)))
    found = conditions_by_type(facts, assess(facts, cluster.memory, None, cluster.now), cluster.now)
    assert {kind: found[kind].reason for kind in MEMBER_FAULTS if kind in found} == faults
    for kind in faults:
        assert found[kind].status == "False"
        assert last.name in found[kind].message
        assert kind in OWN_CONDITIONS
    assert found["Ready"].status == found["Available"].status == "True"


def test_a_cluster_repeats_the_faults_of_its_members():
    def member(name, *faults):
        verdict = Verdict.ready("AllInstancesReady", "")
        return MemberFacts(
            name=name, cluster=f"s-{name}", state="Active", verdict=verdict, available=True, faults=faults
        )

    damage = Condition("DataIntact", "False", "ChecksumFailure", "Damaged.")
    logins = Condition("LoginsSucceed", "False", "UnknownDatabase", "Failing.")
    members = (member("w1"), member("w2", damage), member("w3", damage, logins))
    verdict, listed = topology_conditions(TopologyFacts(members=members))
    faults = {condition.type: condition for condition in listed if condition.status == "False"}
    assert verdict.readiness is Readiness.READY
    assert [(kind, fault.reason) for kind, fault in faults.items()] == [(c.type, c.reason) for c in (damage, logins)]
    assert [m.name for m in members if m.cluster in faults["DataIntact"].message] == ["w2", "w3"]


def test_creation_names_what_it_waits_for() -> None:
    cluster = new_cluster(3)
    cluster.reconcile()
    verdict = assess(cluster.facts(), cluster.memory, None, cluster.now)
    assert verdict.reason == "Creating"
    assert all(n in verdict.message for n in instance_names(3))


def _with_agent_status(cluster: World, name: str, **fields: object) -> ClusterSnapshot:
    facts = cluster.facts()
    return replace(
        facts,
        instances=tuple(
            replace(i, agent=replace(i.agent, **fields)) if i.name == name and i.agent is not None else i  # type: ignore[arg-type]
            for i in facts.instances
        ),
    )


def test_full_volume_is_still_reported_while_postgres_restarts() -> None:
    for instances in (1, 3):
        cluster = ready(instances)
        facts = _with_agent_status(cluster, "orders-1", writes_stopped=True, role="none", ready=False, gate_open=False)
        assert not facts.serving
        assert assess(facts, cluster.memory, None, cluster.now).reason == "VolumeFull"


def test_volume_that_is_full_of_unarchived_wal_points_to_the_archive() -> None:
    cluster = ready(3)
    facts = _with_agent_status(cluster, "orders-1", writes_stopped=True, archive=Archive(pending=17, error="timed out"))
    verdict = assess(facts, cluster.memory, None, cluster.now)
    assert verdict.reason == "VolumeFull"
    assert "ArchivingWal" in verdict.message


def test_full_volume_is_stalled_until_its_size_is_raised() -> None:
    cluster = ready(3)
    facts = _with_agent_status(
        cluster, "orders-1", volume="full", writes_stopped=True, free_bytes=20 << 20, total_bytes=300 << 20
    )
    verdict = assess(facts, cluster.memory, None, cluster.now)
    assert (verdict.readiness, verdict.reason) == (Readiness.STALLED, "VolumeFull")
    assert "spec.storage.size" in verdict.message
    assert "20 of 300 MiB" in verdict.message
    by_type = conditions_by_type(facts, verdict, cluster.now)
    assert (by_type["Available"].status, by_type["VolumePressure"].status) == ("False", "True")
    larger = replace(facts, desired=replace(facts.desired, storage=2 * facts.desired.storage))
    growing = assess(larger, cluster.memory, None, cluster.now)
    assert (growing.readiness, growing.reason) == (Readiness.WORKING, "VolumeGrowing")
    # The PVC requests the new size, but the volume has not been expanded yet.
    claim = cluster_facts.claim(
        {
            "metadata": {"uid": "u"},
            "spec": {"resources": {"requests": {"storage": "20Gi"}}},
            "status": {
                "phase": "Bound",
                "capacity": {"storage": "10Gi"},
                "conditions": [{"type": "FileSystemResizePending", "status": "True", "message": "Waiting for a Pod."}],
            },
        }
    )
    expanding = replace(larger, instances=tuple(replace(i, claim=claim) for i in larger.instances))
    pending = assess(expanding, cluster.memory, None, cluster.now)
    assert (pending.readiness, pending.reason) == (Readiness.WORKING, "VolumeGrowing")
    assert "FileSystemResizePending: Waiting for a Pod" in pending.message


def test_downtime_is_measured_from_available_and_not_from_ready() -> None:
    """Otherwise a restart of all instances would immediately report a lost quorum and suggest accepting data loss."""
    saved = [
        {"type": "Ready", "status": "False", "lastTransitionTime": "2026-01-01T00:00:00Z"},
        {"type": "Available", "status": "False", "lastTransitionTime": "2026-01-01T01:00:00Z"},
    ]
    assert cluster_facts.parse_saved_state({"conditions": saved}).down_since == START + timedelta(hours=1)
    saved[1]["status"] = "True"
    assert cluster_facts.parse_saved_state({"conditions": saved}).down_since is None


def test_a_primary_that_commits_nothing_is_not_available() -> None:
    cluster = ready(1)
    facts = _with_agent_status(cluster, "orders-1", stuck=cluster_facts.agent({"stuck": "its disk hangs"}).stuck)
    assert facts.serving
    verdict = assess(facts, cluster.memory, None, cluster.now)
    assert (verdict.readiness, verdict.reason) == (Readiness.WORKING, "NotCommitting")
    available = conditions_by_type(facts, verdict, cluster.now)["Available"]
    assert (available.status, available.reason) == ("False", "NotCommitting")
    assert available.message == "orders-1 cannot commit writes: its disk hangs."


def test_refused_expansion_explains_the_fix_and_masks_no_other_problem() -> None:
    cluster = ready(3)
    facts = cluster.facts()
    claimed = facts.desired.storage
    facts = replace(facts, desired=replace(facts.desired, storage=2 * claimed))
    assessed = assess(facts, cluster.memory, None, cluster.now)
    error = "only dynamically provisioned pvc can be resized and the storageclass ... must support resize"
    reported = with_rejected_expansion(facts, assessed, "orders-1", "slow", error)
    assert (reported.readiness, reported.reason) == (Readiness.STALLED, "VolumeNotGrown")
    assert "class slow does not allow volume expansion" in reported.message
    assert f"Set it back to {size_text(claimed)}" in reported.message
    assert conditions_by_type(facts, reported, cluster.now)["Available"].status == "True"
    first = facts.instances[0]
    assert first.claim is not None
    grown = replace(first, claim=replace(first.claim, requested=2 * claimed))
    reported = with_rejected_expansion(
        replace(facts, instances=(grown, *facts.instances[1:])), assessed, "orders-2", "slow", error
    )
    assert "back" not in reported.message, "an expanded volume cannot shrink"
    assert "Set allowVolumeExpansion: true" in reported.message
    assert (
        "because exceeded quota."
        in with_rejected_expansion(facts, assessed, "orders-1", "slow", "exceeded quota").message
    )
    rolling = Verdict(Readiness.WORKING, "RollingUpdate", "Restarting orders-2.")
    assert with_rejected_expansion(facts, rolling, "orders-1", "slow", error).reason == "RollingUpdate"

    full = _with_agent_status(
        cluster, "orders-1", volume="full", writes_stopped=True, free_bytes=20 << 20, total_bytes=300 << 20
    )
    full = replace(full, desired=facts.desired)
    reported = with_rejected_expansion(full, assess(full, cluster.memory, None, cluster.now), "orders-1", "slow", error)
    assert (reported.readiness, reported.reason) == (Readiness.STALLED, "VolumeFull")
    for verdict in (reported, Verdict(Readiness.WORKING, "Forbidden", "Something else was refused.")):
        available = conditions_by_type(full, verdict, cluster.now)["Available"]
        assert available.status == "False"
        assert "is full" in available.message


def test_replica_under_repair_is_reported() -> None:
    cluster = ready(3)
    verdict = assess(cluster.facts(), cluster.memory, None, cluster.now)
    assert conditions_by_type(cluster.facts(), verdict, cluster.now)["ReplicasHealthy"].status == "True"
    facts = _with_agent_status(
        cluster, "orders-2", fault=ReplicaFault("WalMissing", "its WAL is gone", "clone", "in turn")
    )
    found = conditions_by_type(facts, verdict, cluster.now)["ReplicasHealthy"]
    assert (found.status, found.reason) == ("False", "WalMissing")
    assert found.message == "orders-2: its WAL is gone; remedy: clone (in turn)"


def _cut_off(cluster: World, **fields: object) -> ClusterSnapshot:
    """The primary serves and has no stream to orders-3."""
    facts = _with_agent_status(cluster, "orders-3", streaming=False, **fields)
    primary = facts.instances[0].agent
    assert primary is not None
    streams = tuple(s for s in primary.streams if s.instance != "orders-3")
    return replace(
        facts, instances=(replace(facts.instances[0], agent=replace(primary, streams=streams)), *facts.instances[1:])
    )


def test_replica_without_a_stream_is_reported() -> None:
    cluster = ready(3)
    since = cluster.now - timedelta(days=2)
    facts = _cut_off(cluster, starved_since=since, ready=False)
    verdict = assess(facts, cluster.memory, None, cluster.now)
    assert (verdict.reason, verdict.message) == (
        "InstancesNotReady",
        f"orders-3: it has received no WAL since {since:%Y-%m-%dT%H:%M:%SZ}",
    )
    found = conditions_by_type(facts, verdict, cluster.now)["ReplicasHealthy"]
    assert (found.status, found.reason) == ("False", "NoStream")
    assert found.message.startswith(f"orders-3 has not streamed from orders-1 since {since:%Y-%m-%dT%H:%M:%SZ}")
    assert "5432" in found.message
    assert _replicas_healthy(_cut_off(cluster), cluster) == "True", (
        "no stall is reported while it clones or replays local WAL"
    )
    assert _replicas_healthy(_with_agent_status(cluster, "orders-3", starved_since=since), cluster) == "True", (
        "the primary has its stream again"
    )
    cluster.unready.add("orders-1")
    assert _replicas_healthy(_with_agent_status(cluster, "orders-3", starved_since=since), cluster) == "True", (
        "no primary to stream from"
    )


def test_unresponsive_replica_is_reported_after_a_minute() -> None:
    cluster = ready(3)
    cluster.pods["orders-3"] = replace(cluster.pods["orders-3"], running=False, ready=False, ready_changed=cluster.now)
    assert _replicas_healthy(cluster.facts(), cluster) == "True", "its Pod may be in the middle of a replacement"
    cluster.now += timedelta(minutes=1)
    assert _replicas_healthy(cluster.facts(), cluster) == "False"


def test_replica_with_pending_or_missing_pod_is_reported_after_a_minute() -> None:
    cluster = ready(3)
    cluster.memory = replace(cluster.memory, not_ready_since=cluster.now)
    cluster.pods["orders-3"] = Pod("next", "v1", waiting="0/2 nodes are available")
    pending = cluster.facts()
    del cluster.pods["orders-3"]
    refused = cluster.facts()
    for facts in (pending, refused):
        assert _replicas_healthy(facts, cluster) == "True", "its Pod may be in the middle of a replacement"
    cluster.now += timedelta(minutes=1)
    for facts in (pending, refused):
        assert _replicas_healthy(facts, cluster) == "False"


def test_replica_replaced_late_in_a_long_rollout_is_not_unhealthy() -> None:
    cluster = ready(3)
    placed = cluster_facts.parse_saved_state(
        {"instanceStatuses": [{"name": n, "node": "n"} for n in instance_names(3)]}
    ).placed
    cluster.memory = replace(cluster.memory, not_ready_since=cluster.now - timedelta(minutes=5), placed=placed)
    del cluster.pods["orders-3"]
    assert _replicas_healthy(cluster.facts(), cluster) == "True", "its Pod was deleted since the last reconcile"
    cluster.memory = replace(cluster.memory, placed=placed - {"orders-3"})
    cluster.pods["orders-3"] = Pod("next", "v1", created=cluster.now)
    assert _replicas_healthy(cluster.facts(), cluster) == "True", "the new Pod has not reported readiness yet"
    cluster.now += timedelta(minutes=1)
    assert _replicas_healthy(cluster.facts(), cluster) == "False"


def _replicas_healthy(facts: ClusterSnapshot, cluster: World) -> str:
    verdict = Verdict(Readiness.READY, "AllInstancesReady", "")
    return conditions_by_type(facts, verdict, cluster.now)["ReplicasHealthy"].status


def test_election_refusal_from_a_replica_appears_in_the_status() -> None:
    cluster = ready(3)
    del cluster.pods["orders-1"]
    refusal = "no quorum: 1 of 2 voters answered; orders-2 last seen 12 s ago"
    facts = cluster.facts()
    instances = tuple(
        replace(i, agent=replace(i.agent, refusal=refusal if i.name == "orders-3" else "")) if i.agent else i
        for i in facts.instances
    )
    verdict = assess(replace(facts, instances=instances), cluster.memory, None, cluster.now)
    assert verdict.reason == "FailingOver"
    assert f"orders-3 reports: {refusal}." in verdict.message
    few = tuple(replace(i, agent=None) if i.name == "orders-2" else i for i in instances)
    lost = assess(replace(facts, instances=few), cluster.memory, None, cluster.now)
    assert lost.reason == "QuorumLost"
    assert refusal in lost.message


def test_possible_loss_is_reported_until_acknowledged() -> None:
    cluster = ready(3)
    assert cluster.lease is not None
    assert cluster.lease.holder is not None
    loss = Loss(7, cluster.lease.holder, WalPosition(1, 3 << 20), WalPosition(1, 1 << 20))
    facts = replace(cluster.facts(), lease=replace(cluster.lease, mode="async", k=0, loss=loss))
    found = conditions_by_type(facts, Verdict(Readiness.READY, "AllInstancesReady", ""), START)
    assert found["PossibleLoss"].status == "True"
    assert "at least 2.0 MiB" in found["PossibleLoss"].message
    assert found["SyncDegraded"].status == "True", "the spec asks for quorum"
    acknowledged = replace(facts, desired=replace(facts.desired, loss_seen="7", asynchronous=True))
    after = conditions_by_type(acknowledged, Verdict(Readiness.READY, "AllInstancesReady", ""), START)
    assert "PossibleLoss" not in after
    alone = replace(acknowledged, lease=replace(cluster.lease, mode="alone", voters=(), k=0))
    when_alone = conditions_by_type(alone, Verdict(Readiness.READY, "AllInstancesReady", ""), START)
    assert (when_alone["SyncDegraded"].status, when_alone["SyncDegraded"].reason) == ("True", "Alone")
    assert after["SyncDegraded"].status == "False"


def test_primary_lost_in_mode_alone_is_reported_missing_then_stalled() -> None:
    cluster = ready(3)
    assert cluster.lease is not None
    facts = replace(cluster.facts(), lease=replace(cluster.lease, mode="alone", voters=(), k=0))
    cluster.pods = {name: replace(pod, ready=False) for name, pod in cluster.pods.items()}
    without_primary = replace(
        facts, instances=tuple(replace(i, agent=None, pod=cluster.pods[i.name]) for i in facts.instances)
    )
    for age, readiness, reason in (
        (timedelta(0), Readiness.WORKING, "Starting"),
        (timedelta(minutes=2), Readiness.WORKING, "PrimaryMissing"),
        (STALLED_AFTER, Readiness.STALLED, "PrimaryMissing"),
    ):
        verdict = assess(without_primary, replace(cluster.memory, down_since=cluster.now - age), None, cluster.now)
        assert (verdict.readiness, verdict.reason) == (readiness, reason)


@pytest.mark.parametrize(
    ("target", "seconds", "reason"),
    [("orders-1", 0, "SwitchingOver"), ("orders-1", 11, "DoorClosed"), ("orders-2", 0, "DoorClosed")],
)
def test_a_switchover_is_no_outage_until_its_target_could_admit_clients(target: str, seconds: int, reason: str) -> None:
    cluster = ready(3)
    facts = cluster.facts()
    closed = tuple(replace(i, agent=replace(i.agent, gate_open=False)) for i in facts.instances)
    finished = cluster.now - timedelta(seconds=seconds)
    memory = replace(cluster.memory, switchover=Switchover(target, "done", finished, "annotation", "", finished))

    assert assess(replace(facts, instances=closed), memory, None, cluster.now).reason == reason
