"""The doctor's rules, from the status of resources to the checks."""

from __future__ import annotations

import pytest

from matriarch.cli.doctor.backups import BackupFacts, check_backups
from matriarch.cli.doctor.migrations import MigrationFacts, MigrationHistory, check_migrations
from matriarch.cli.kubernetes.doctor import migration_facts, replication_facts
from matriarch.decide.migration.facts import MigrationStep
from tests.support.doctor import backup_checks, replication_checks


def resource(*conditions: str, spec: dict | None = None, created: str = "1", **status: object) -> dict:
    """Each condition is `Type Status Reason`."""
    listed = [dict(zip(("type", "status", "reason"), condition.split(), strict=True)) for condition in conditions]
    metadata = {"name": "orders", "creationTimestamp": created}
    return {"metadata": metadata, "spec": spec or {}, "status": {"conditions": listed, **status}}


def cluster(*conditions: str, spec: dict | None = None, **replica: object) -> dict:
    instances = [{"name": "orders-1", "ready": True}, {"name": "orders-2", "ready": True, "lagBytes": 0, **replica}]
    backup = {"lastBackup": "nightly", "lastSuccessAt": "2026-11-21T02:00:00Z", "store": "main"}
    healthy = ("Available True PrimaryServes", "SyncDegraded False Synchronous")
    return resource(*conditions, *healthy, spec=spec, primary="orders-1", instanceStatuses=instances, backup=backup)


def test_the_cause_of_the_last_failover_is_shown():
    state = cluster()
    state["status"] |= {"lastFailoverAt": "2026-11-21T02:00:00Z", "lastFailoverCause": "The volume stalled."}
    assert "The volume stalled." in replication_checks(state)[-1].detail
    state["status"]["phase"] = "StatusStale"  # A later failover may be missing from it.
    assert not replication_facts(state).last_failover


def problems(checks) -> set[str]:
    return {f"{check.name} {check.result}" for check in checks if check.result in ("warn", "fail")}


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        (cluster(), set()),
        (cluster(lagSeconds=900), set()),  # an idle primary
        (cluster(lagBytes=1 << 30), {"sync warn"}),
        (cluster(lagBytes=1 << 30, spec={"replication": {"delayed": [{"instance": "orders-2"}]}}), set()),
        (cluster(ready=False, state="unreachable"), {"network fail"}),
        (cluster("ReplicasHealthy False NoStream"), {"network fail"}),
        (cluster("ReplicasHealthy False CrashLoop"), {"nodes fail"}),
        (cluster("Ready False AgentsUnreachable"), {"network fail"}),
        (cluster("SyncDegraded True TooFewReplicas"), {"sync fail"}),
        (cluster("PrimarySlow True SlowDisk"), {"nodes warn"}),
        (cluster("Advice True CpuLimited"), {"settings warn"}),
        (cluster("Available False ReplicaCluster"), set()),
    ],
)
def test_replication(state, expected):
    assert problems(replication_checks(state)) == expected


@pytest.mark.parametrize(
    ("reason", "check"),
    [("StoreUnavailable", "store"), ("CredentialsRefused", "permissions"), ("StoreFull", "space"), ("Other", "logs")],
)
def test_a_failed_backup_counts_until_its_own_store_has_a_newer_one(reason, check):
    failed = resource("Failed True Failed", created="2", error={"reason": reason, "message": "why"})
    state = cluster("BackupHealthy False LastBackupFailed")
    in_other_store = resource("Complete True Complete", created="3", spec={"store": "other"})
    assert problems(backup_checks(state, [failed, in_other_store])) == {f"{check} fail"}
    newer = resource("Complete True Complete", created="3")
    assert problems(backup_checks(cluster(), [newer, failed])) == set()


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ("BackupHealthy True BackedUp", set()),
        ("BackupHealthy True BackedUpByHand", {"logs warn"}),
        ("BackupHealthy False Overdue", {"logs fail"}),
        ("BackupKeysPresent False KeyGone", {"permissions fail"}),
        ("Shipping False NotEnabled", set()),
    ],
)
def test_backup_conditions(condition, expected):
    assert problems(backup_checks(cluster(condition), [])) == expected


@pytest.mark.parametrize(("free", "expected"), [(300, set()), (150, {"space warn"}), (50, {"space fail"})])
def test_space_for_the_next_backup(free, expected):
    assert (
        problems(check_backups(BackupFacts(store="s", latest="b", free_bytes=free, needed_bytes=100), ())) == expected
    )


@pytest.mark.parametrize(
    ("migration", "expected"),
    [
        (resource("Ready True UpToDate", history={"appliedCount": 3}), set()),
        (resource("Ready False MissingConfigMap"), {"files fail"}),
        (resource("Ready False Deploying", history={"pending": ["a"]}), {"files warn"}),
        (resource("Failed True MigrationFailed", history={"failed": ["a"]}), {"logs fail"}),
    ],
)
def test_migrations(migration, expected):
    assert problems(check_migrations(migration_facts(cluster(), migration))) == expected


@pytest.mark.parametrize(("state", "backup"), [("done", "before"), ("failed", "nightly")])
def test_a_failed_deploy_returns_to_its_own_backup(state, backup):
    migration = resource("Failed True Failed", backup="before", steps=[{"name": MigrationStep.BACKUP, "state": state}])
    assert migration_facts(cluster(), migration).backup == backup


@pytest.mark.parametrize(("rolled_back", "needs_repair"), [(("a",), False), ((), True)])
def test_only_a_partly_applied_migration_needs_a_repair(rolled_back, needs_repair):
    history = MigrationHistory(failed=(("a", "Duplicate key."),), rolled_back=rolled_back)
    checks = check_migrations(MigrationFacts(history=history))
    (failure,) = (check for check in checks if check.result == "fail")
    assert failure.next_step.startswith("Repair") == needs_repair
