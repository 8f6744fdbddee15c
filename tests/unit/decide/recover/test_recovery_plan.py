"""Recovery plans and their measured outcome."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.errors import Refused
from matriarch.decide.backup.choice import SourceCluster
from matriarch.decide.backup.record import BackupRecord
from matriarch.decide.recover.advice import after_stop, for_restored_sqlite
from matriarch.decide.recover.diagnosis import Cluster, Diagnosis, Instance, Request, Scenario
from matriarch.decide.recover.outcome import Measure, StepResult, data_loss, recovery_time, restore_loss
from matriarch.decide.recover.plan import plan_recovery
from matriarch.decide.recover.steps import Action, Plan
from matriarch.resources import names
from matriarch.resources.sqlite import VOLUME_LABEL

NOW = datetime(2026, 3, 1, 15, tzinfo=UTC)
HOUR = timedelta(hours=1)
OLD = BackupRecord(name="old", phase="Complete", finished_at=NOW - 30 * HOUR, is_physical=True, store="s3")
NEW = BackupRecord(name="new", phase="Complete", finished_at=NOW - 6 * HOUR, is_physical=True, store="s3")
DUMP = BackupRecord(name="dump", phase="Complete", finished_at=NOW - 2 * HOUR, is_physical=False, store="s3")
FILE = replace(DUMP, file="backup.db")
LOST = {"hardware_fault": "its volume is gone", "running": False, "ready": False}
BLOCKED = {"available": False, "ready_reason": "PrimaryMissing"}


def orders(*instances: dict[str, Any], **fields: Any) -> Cluster:
    members = tuple(
        Instance(**{"name": f"orders-{n}", "volume_uid": f"uid-{n}", "checksum_failures": 0, **changes})
        for n, changes in enumerate(instances or ({}, {}, {}), 1)
    )
    store = fields.pop("archive_store", "s3")
    source = SourceCluster(
        created_at=NOW - 99 * HOUR,
        system_identifier=fields.pop("system_identifier", ""),
        archive_store=store,
        changes_until=NOW if store else None,
    )
    known = {"leader": "orders-1", "epoch": 4, "archive_store": store, "source": source, "instances": members}
    return Cluster(**(known | fields))


def plan(
    scenario: str, cluster: Cluster | None, backups: tuple[BackupRecord, ...] = (OLD, NEW, DUMP), **options: Any
) -> Plan:
    used = frozenset({"orders", "taken"} if cluster else ())
    diagnosis = Diagnosis(now=NOW, cluster=cluster, backups=backups, used_names=used)
    return plan_recovery(Request(cluster="orders", scenario=Scenario(scenario), **options), diagnosis)


def steps(planned: Plan) -> str:
    assert all(step.subject in step.describe() for step in planned.steps)
    return ", ".join(f"{step.action} {step.subject}" for step in planned.steps)


def restore_spec(planned: Plan) -> Any:
    return next(step.details["spec"] for step in planned.steps if step.action is Action.RESTORE)


COPY = "restore orders-recovered, verify orders-recovered"
DAMAGED = {"checksum_failures": 2}


@pytest.mark.parametrize(
    ("scenario", "cluster", "options", "expected"),
    [
        ("corruption", orders(DAMAGED, {}), {}, COPY),
        ("corruption", orders(), {}, COPY),
        ("corruption", orders({"checksum_failures": None}, DAMAGED), {}, COPY),
        ("corruption", orders({}, DAMAGED), {"before": NOW - HOUR}, COPY),
        ("corruption", orders({}, DAMAGED), {}, "verify orders, re-clone orders-2, await-ready orders"),
        ("corruption", orders(DAMAGED), {"in_place": True}, "restore orders, verify orders"),
        ("corruption", orders({}, sqlite=True), {}, "restore orders-recovered"),
        ("hardware", orders(), {}, ""),
        ("hardware", orders({}, {"ready": False}), {}, "await-ready orders"),
        ("hardware", orders({}, LOST, parent="all"), {}, "re-clone orders-2, await-ready orders"),
        (
            "hardware",
            orders(),
            {"failed_instances": ("orders-1",)},
            "switch-over orders-1, re-clone orders-1, await-ready orders",
        ),
        (
            "hardware",
            orders(LOST, {"lsn": 5}, {"lsn": 9}, {"lsn": 12, "promotable": False}, **BLOCKED),
            {},
            "force-promotion orders-3, re-clone orders-1, await-primary orders, await-ready orders",
        ),
        ("hardware", orders(LOST, LOST, **BLOCKED), {}, "restore orders-recovered"),
        ("site", orders(replica_of="elsewhere", available=False), {}, "promote-site orders"),
        ("site", None, {"backups": (OLD, NEW)}, "restore orders"),
        ("site", None, {"backup": "new"}, "restore orders"),
        (
            "ransomware",
            orders(),
            {"before": NOW - HOUR, "copy_name": "clean"},
            (
                "keep-backups orders, save-evidence orders, isolate orders, restore clean, replace-passwords clean, "
                "verify clean, admit-clients clean, hibernate orders"
            ),
        ),
        (
            "ransomware",
            None,
            {"before": NOW - HOUR, "copy_name": "clean"},
            "keep-backups orders, restore clean, replace-passwords clean, verify clean",
        ),
    ],
)
def test_steps(scenario: str, cluster: Cluster | None, options: dict[str, Any], expected: str) -> None:
    assert steps(plan(scenario, cluster, **options)) == expected


@pytest.mark.parametrize(
    ("scenario", "cluster", "options", "reason"),
    [
        *((each, orders(topology="sharded"), {}, "UnsupportedByTopology") for each in Scenario),
        ("corruption", orders(parent="all"), {}, "UnsupportedByTopology"),
        ("ransomware", None, {"before": NOW, "backups": (FILE,)}, "UnsupportedByEngine"),
        ("site", orders(sqlite=True), {}, "UnsupportedByEngine"),
        ("ransomware", orders(sqlite=True), {"before": NOW}, "UnsupportedByEngine"),
        ("ransomware", orders(), {}, "Usage"),
        ("ransomware", orders(), {"before": NOW + HOUR}, "Usage"),
        ("ransomware", orders(), {"before": NOW - 40 * HOUR}, "BackupNotFound"),
        ("corruption", orders(), {"backup": "missing"}, "BackupNotFound"),
        ("corruption", orders(), {"copy_name": "taken"}, "TargetExists"),
        ("corruption", orders(), {"copy_name": "Not_A_Name"}, "Usage"),
        ("corruption", orders(**BLOCKED), {"in_place": True}, "ClusterUnavailable"),
        ("corruption", orders(replica_of="elsewhere"), {}, "ReplicaCluster"),
        ("corruption", None, {"backups": ()}, "NotFound"),
        ("hardware", orders(hibernated=True), {}, "Hibernated"),
        ("hardware", orders(), {"failed_instances": ("orders-9",)}, "NotFound"),
        ("hardware", orders(LOST, {}, {}, available=False, ready_reason="FailingOver"), {}, "FailoverPending"),
        ("site", None, {}, "BackupAmbiguous"),
        ("site", orders(), {}, "NotReplicaCluster"),
        ("site", orders(replica_of="elsewhere", streaming=True), {}, "SourceAlive"),
    ],
)
def test_refusals(scenario: str, cluster: Cluster | None, options: dict[str, Any], reason: str) -> None:
    with pytest.raises(Refused) as refusal:
        plan(scenario, cluster, **options)
    assert refusal.value.reason == reason


@pytest.mark.parametrize(
    ("cluster", "options", "source", "target"),
    [
        (orders(), {}, {"backup": {"name": "new"}}, {"to": "latest"}),
        (orders(), {"backup": "old"}, {"backup": {"name": "old"}}, {"to": "latest"}),
        (orders(), {"before": NEW.finished_at}, {"backup": {"name": "old"}}, {"time": "2026-03-01T08:59:59.999999Z"}),
        (orders(archive_store=""), {}, {"backup": {"name": "dump"}}, None),
        (orders(archive_store=""), {"before": NOW - 3 * HOUR}, {"backup": {"name": "new"}}, None),
        (orders({}, sqlite=True), {"backups": (FILE,)}, {"backup": {"name": "dump"}}, {"to": "latest"}),
        (
            orders(system_identifier="2", archive_store=""),
            {"backups": (NEW, replace(DUMP, system_identifier="2"))},
            {"backup": {"name": "dump"}},
            None,
        ),
        (
            orders(),
            {"backups": (replace(NEW, schedule="nightly"),), "before": NOW - 9 * HOUR},
            {"schedule": {"name": "nightly"}},
            {"time": "2026-03-01T05:59:59.999999Z"},
        ),
        (
            None,
            {"restore_spec": {"source": {"store": {"method": "physical"}}, "inPlace": {"confirm": "orders"}}},
            {"store": {"method": "physical"}},
            {"to": "latest"},
        ),
    ],
)
def test_backup_choice(cluster: Cluster | None, options: dict[str, Any], source: object, target: object) -> None:
    spec = restore_spec(plan("corruption", cluster, **options))
    assert (spec["source"], spec.get("recoveryTarget"), spec.get("inPlace")) == (source, target, None)


@given(
    st.sampled_from(Scenario),
    st.lists(st.sampled_from([{}, LOST, DAMAGED, {"promotable": False}]), min_size=1, max_size=4),
    st.sampled_from([{}, BLOCKED]),
)
def test_a_primary_is_replaced_before_its_volume_is_deleted(
    scenario: Scenario, instances: list[dict[str, Any]], state: dict[str, Any]
) -> None:
    try:
        result = plan(scenario, orders(*instances, **state))
    except Refused:
        return
    primary = "orders-1"
    for step in result.steps:
        primary = {Action.SWITCH_OVER: "a replica", Action.FORCE_PROMOTION: step.subject}.get(step.action, primary)
        assert (step.action, step.subject) != (Action.RECLONE, primary)


def test_recovery_time_runs_from_the_outage_until_clients_are_served() -> None:
    cluster = orders(LOST, {}, unavailable_since=NOW - HOUR, rto_objective=900, rpo_objective=300, **BLOCKED)
    result = plan("hardware", cluster)
    results = [StepResult(finished=NOW + timedelta(seconds=n), loss_seconds=n % 7) for n in (5, 7, 14, 700)]
    assert (recovery_time(result, results), recovery_time(result, results).met) == (Measure(3614, 900), False)
    assert (data_loss(result, results), data_loss(result, results).met) == (Measure(5, 300), True)
    assert data_loss(result, [replace(results[0], loss_seconds=None), *results[1:]]).met is None


@pytest.mark.parametrize(
    ("target", "status", "seconds"),
    [
        (None, {"rpoSeconds": 7200}, 7200),
        ({"to": "latest"}, {"rpoSeconds": 40}, 40),
        ({"to": "latest"}, {"rpoSeconds": 40, "sourceWal": {"lsn": "0/1"}}, 0),
        ({"time": "2026-03-01T14:00:00Z"}, {"rpoSeconds": 0}, 3600),
        ({"name": "point"}, {"rpoSeconds": 0}, None),
    ],
)
def test_restore_loss(target: object, status: object, seconds: int | None) -> None:
    restore = {"metadata": {"creationTimestamp": NOW.isoformat()}, "spec": {"recoveryTarget": target}, "status": status}
    assert restore_loss(restore) == seconds


IN_BUCKET = {"status": {"store": {"s3": {"bucket": "b"}}, "folder": "prod/orders-7", "keySecret": {"name": "key"}}}
VERSIONED = (replace(NEW, resource=IN_BUCKET),)


def test_an_attack_falls_back_to_the_bucket_from_just_before_it() -> None:
    planned = plan("ransomware", orders(), VERSIONED, before=NOW - HOUR)
    (details,) = [step.details for step in planned.steps if step.action is Action.RESTORE]
    assert details["spec"]["source"] == {"backup": {"name": "new"}}
    store = {"s3": {"bucket": "b"}, "cluster": "prod/orders-7", "keySecret": {"name": "key"}}
    assert details["fallback"]["spec"] == {
        "source": {"store": store | {"asOf": "2026-03-01T13:59:59Z"}},
        "target": {"cluster": "orders-recovered"},
    }


@pytest.mark.parametrize(("as_of", "has_target"), [(NOW - 2 * HOUR, False), (NOW, True)])
def test_a_later_state_of_the_bucket_is_replayed_only_up_to_the_attack(as_of: datetime, has_target: bool) -> None:
    spec = restore_spec(plan("ransomware", orders(), VERSIONED, before=NOW - HOUR, as_of=as_of))
    assert datetime.fromisoformat(spec["source"]["store"]["asOf"]) == as_of
    assert ("recoveryTarget" in spec) == has_target


def test_a_state_of_the_bucket_that_may_not_reach_the_attack_has_a_fallback() -> None:
    planned = plan("ransomware", orders(), VERSIONED, before=NOW - HOUR, as_of=NOW)
    (details,) = [step.details for step in planned.steps if step.action is Action.RESTORE]
    assert details["fallback"]["spec"]["source"]["store"]["asOf"] == "2026-03-01T13:59:59Z"


def test_a_plan_that_stops_reports_that_clients_are_locked_out() -> None:
    planned = plan("ransomware", orders(), before=NOW - HOUR)
    assert not any("rejects" in line for line in after_stop(planned, 2, has_failed=False))
    advice = " ".join(after_stop(planned, 3, has_failed=True))
    assert "--as-of" in advice
    assert "orders still rejects all clients" in advice


def test_recovery_from_an_attack_names_the_secrets_with_old_passwords() -> None:
    planned = plan("ransomware", orders(password_sources=("orders-db",)), before=NOW - HOUR)
    assert any("orders-db" in advice for advice in planned.follow_up)


@pytest.mark.parametrize(
    ("scenario", "cluster"),
    [
        ("corruption", orders({}, sqlite=True)),
        ("corruption", orders({}, sqlite=True, available=False)),
        ("hardware", orders(LOST, sqlite=True, available=False)),
        ("corruption", None),
        ("hardware", None),
    ],
)
def test_a_sqlite_application_is_sent_to_the_volume_of_the_copy(scenario: str, cluster: Cluster | None) -> None:
    advice = " ".join(plan(scenario, cluster, (FILE,)).follow_up)
    assert f"claimName: {names.instances('orders-recovered', 1)[0]}" in advice
    assert f"{VOLUME_LABEL}: orders-recovered" in advice


@pytest.mark.parametrize("sqlite", [False, True])
def test_the_next_release_is_sent_to_the_copy(sqlite: bool) -> None:
    cluster = orders(LOST, sqlite=sqlite, available=False)
    advice = plan("corruption", cluster, (FILE if sqlite else NEW,)).follow_up
    (line,) = (line for line in advice if "Migration" in line)
    assert "cluster: orders-recovered" in line
    assert "MaintenanceSchedule" in line


def test_the_advice_for_a_restore_file_is_corrected_once_the_engine_is_known() -> None:
    planned = plan("site", None, (), restore_spec={"source": {"store": {}}})
    assert "claimName" not in " ".join(planned.follow_up)
    assert "claimName: orders-1" in " ".join(for_restored_sqlite(planned).follow_up)
