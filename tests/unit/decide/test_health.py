"""From a cluster's status to its list of problems and its recovery point."""

from datetime import UTC, datetime

import pytest

from matriarch.decide.cluster.dependants import (
    drill_fault,
    merge_faults,
    migration_fault,
    protection_fault,
    search_fault,
    stalled_database,
    stalled_role,
)
from matriarch.decide.conditions import Condition
from matriarch.decide.health.cluster import assess_cluster, member_backup_fault

NOW = datetime(2027, 1, 3, 9, 0, tzinfo=UTC)
BACKED_UP = "2027-01-03T02:00:00Z"
ARCHIVED = "2027-01-03T08:59:30Z"


def resource(*conditions, **status):
    """Each condition is `Type Status Reason`."""
    listed = [dict(zip(("type", "status", "reason"), text.split(), strict=True), message=text) for text in conditions]
    return {"metadata": {"name": "orders"}, "spec": {}, "status": {"conditions": listed, **status}}


def cluster(*conditions, **backup):
    backup = {"coveredUntil": BACKED_UP, "keyId": "k", "store": "main", **backup}
    backup = {key: value for key, value in backup.items() if value is not None}
    return resource(*conditions, "Available True PrimaryServes", backup=backup, recoverableUntil=ARCHIVED)


ARCHIVES = "ArchivingWal True Archiving"
INACCESSIBLE = "BackupHealthy False StoreInaccessible"


@pytest.mark.parametrize(
    ("state", "until"),
    [
        (cluster(ARCHIVES), ARCHIVED),
        (cluster("Shipping False NotEnabled"), BACKED_UP),
        (cluster("ArchivingWal False ArchiveGivenUp"), BACKED_UP),
        (cluster("ArchivingWal False ArchiveBehind"), ARCHIVED),
        (cluster("ArchivingWal False StoreUnavailable"), None),
        (cluster(coveredUntil=None), None),
        (cluster(INACCESSIBLE), None),
        (cluster("BackupHealthy False LastBackupFailed", stores=[{"name": "main", "accessError": "denied"}]), None),
        (cluster(INACCESSIBLE, stores=[{"name": "main"}, {"name": "far", "accessError": "denied"}]), BACKED_UP),
        (cluster("BackupKeySaved False NotSaved"), None),
        (cluster("BackupKeysPresent False KeyGone", keyId=None), None),
        (cluster("BackupKeysPresent False KeyGone"), BACKED_UP),  # only the key of earlier backups is gone
    ],
)
def test_recoverable_means_with_todays_store_and_key(state, until):
    assessment = assess_cluster(state, NOW)
    assert assessment.recoverable_until == until
    assert assessment.loss_seconds == {ARCHIVED: 30, BACKED_UP: 7 * 3600, None: None}[until]


@pytest.mark.parametrize(
    "condition",
    [
        "Shipping False NotEnabled",
        "BackupsEncrypted False Plaintext",
        "BackupKeySaved False VolumeKeyNotSaved",
        "InstancesSpread False QuorumOnOneNode",
        "Available False ReplicaCluster",
        "Available False Hibernated",
        "ObjectivesMet Unknown NotDrilled",
        "OfANewerOperator False Unknown",
    ],
)
def test_a_choice_is_no_problem(condition):
    assert assess_cluster(cluster(condition), NOW).problems == ()


@pytest.mark.parametrize(
    ("condition", "is_at_risk"),
    [
        ("Restorable False QueryFailed", True),
        ("Restorable False DrillOverdue", False),
        ("StoreIntact False BackupsLost", True),
        ("Maintained False DamageFound", True),
        ("Maintained False TaskFailed", False),
        ("MigrationsApplied False MigrationFailed", False),
        ("ObjectivesMet False RpoMissed", False),
        ("LoginsSucceed False AuthenticationFailed", False),
    ],
)
def test_only_a_fault_of_the_data_or_its_backups_puts_it_at_risk(condition, is_at_risk):
    assessment = assess_cluster(cluster(condition), NOW)
    (problem,) = assessment.problems
    assert "{" not in problem.next_step
    assert assessment.is_data_at_risk == is_at_risk


@pytest.mark.parametrize(
    ("find_fault", "state", "reason"),
    [
        (drill_fault, resource("Restorable False QueryFailed"), "QueryFailed"),
        (drill_fault, resource("Restorable Unknown DrillOverdue"), "DrillOverdue"),
        (drill_fault, resource("Restorable Unknown NotDrilled"), None),
        (stalled_database, resource("Stalled True ExtensionUnavailable"), "ExtensionUnavailable"),
        (stalled_database, resource("Ready False ClusterNotReady"), None),
        (stalled_database, resource("Stalled True DatabaseMissing"), None),
        (stalled_database, resource("Stalled True InvalidSpec", "TablesProtected Unknown InvalidSpec"), None),
        (stalled_role, resource("Stalled True SuperuserRefused"), "SuperuserRefused"),
        (stalled_role, resource("Ready False WaitingForObjects"), None),
        (migration_fault, resource("Failed True MigrationFailed"), "MigrationFailed"),
        (migration_fault, resource("Ready False Deploying"), None),
        (search_fault, resource("Ready False ColumnMissing"), "ColumnMissing"),
        (search_fault, resource("Ready True Streaming", "LossyMapping True FieldTypesDiffer"), "FieldTypesDiffer"),
        (search_fault, resource("Ready True Streaming", lagSeconds=400), "Lagging"),
        (search_fault, resource("Ready False TargetUnavailable", lagSeconds=20), None),
        (search_fault, resource("Ready False TargetUnavailable", lagSeconds=400), "TargetUnavailable"),
        (search_fault, resource("Ready False Copying", lagSeconds=4000), None),
    ],
)
def test_faults_of_other_resources(find_fault, state, reason):
    fault = find_fault(state)
    assert (fault and fault.reason) == reason


@pytest.mark.parametrize(
    ("find_fault", "condition", "is_repeated"),
    [
        (migration_fault, "Failed True MigrationFailed", False),
        (migration_fault, "Failed True NewReason", False),
        (migration_fault, "IndexesValid False InvalidIndexes", True),
        (drill_fault, "Restorable False QueryFailed", False),
        (drill_fault, "Restorable False WalMissing", True),
        (protection_fault, "TablesProtected Unknown InitSqlFailed", False),
        (search_fault, "Stalled True TargetRefused", False),
    ],
)
def test_a_cluster_repeats_only_messages_that_cannot_quote_a_row(find_fault, condition, is_repeated):
    state = resource(condition)
    state["status"]["conditions"][0]["message"] = "hunter2"
    assert ("hunter2" in find_fault(state).message) == is_repeated


def test_a_failed_drill_is_not_hidden_by_an_overdue_one():
    faults = [Condition("Restorable", "False", "DrillOverdue", "a"), Condition("Restorable", "False", "WrongKey", "b")]
    assert [fault.reason for fault in merge_faults(faults)] == ["WrongKey"]


def test_a_parent_reports_the_archive_of_a_member():
    assert member_backup_fault([resource(ARCHIVES, "BackupHealthy False NoBackup")]) is None
    fault = member_backup_fault([resource(ARCHIVES), resource("WalContinuous False WalGap")])
    assert (fault.type, fault.reason) == ("BackupHealthy", "MemberUnprotected")


def test_a_damaged_sqlite_file_is_one_problem():
    state = resource("Available False DatabaseCorrupt", instanceStatuses=[{"name": "orders-1", "ready": False}])
    state["spec"]["engine"] = "sqlite"
    assert [problem.reason for problem in assess_cluster(state, NOW).problems] == ["DatabaseCorrupt"]


def changed_at(time, state):
    for condition in state["status"]["conditions"]:
        condition["lastTransitionTime"] = time
    return state


@pytest.mark.parametrize(
    ("reason", "status", "since", "severity"),
    [
        ("Creating", {}, ARCHIVED, "warning"),
        ("Creating", {}, BACKED_UP, "critical"),
        ("Waking", {}, ARCHIVED, "warning"),
        ("SwitchingOver", {}, ARCHIVED, "warning"),
        ("Starting", {"rollout": {"holdingSince": ARCHIVED}}, ARCHIVED, "warning"),
        ("Starting", {}, ARCHIVED, "critical"),
        ("FailingOver", {"rollout": {"holdingSince": ARCHIVED}}, ARCHIVED, "critical"),
    ],
)
def test_planned_work_without_a_primary_is_critical_only_if_it_lasts(reason, status, since, severity):
    state = changed_at(since, resource(f"Ready False {reason}", f"Available False {reason}", **status))
    assert assess_cluster(state, NOW).problems[0].severity == severity


def test_only_an_unplanned_absence_of_an_instance_is_a_problem():
    instances = [{"name": "orders-2", "state": "unreachable", "plannedAbsence": True}, {"name": "orders-3"}]
    (problem,) = assess_cluster(resource("Ready True Any", instanceStatuses=instances), NOW).problems
    assert (problem.severity, problem.reason) == ("critical", "NotReady")


def test_the_possible_loss_of_a_hibernated_cluster_counts_its_archive_and_does_not_grow():
    state = changed_at("2027-01-03T08:59:40Z", cluster("Hibernated True Hibernated"))
    assessment = assess_cluster(state, NOW)
    assert (assessment.recoverable_until, assessment.loss_seconds) == (ARCHIVED, 10)
