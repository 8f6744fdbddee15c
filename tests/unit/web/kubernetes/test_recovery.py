from __future__ import annotations

from typing import Any

import pytest

from matriarch.web.kubernetes import recovery


def day(number: int) -> str:
    return f"2026-03-{number:02}T00:00:00Z"


def backup(number: int, method: str = "physical", store: str = "offsite") -> dict[str, Any]:
    return {
        "kind": "Backup",
        "metadata": {"name": f"day-{number}", "namespace": "prod", "creationTimestamp": day(number)},
        "spec": {"cluster": "orders", "method": method, "store": store},
        "status": {"phase": "Complete", "finishedAt": day(number)},
    }


def cluster(*inspected: tuple[int, int]) -> dict[str, Any]:
    """A cluster without a primary."""
    archive = {"store": "offsite", "place": "s3://backups"}
    windows = [{"since": day(since), "until": day(until)} for since, until in inspected]
    status = {
        "recoveryWindow": {**archive, "since": day(10), "until": day(20)},
        "backup": {"bases": archive, "stores": [{"name": "offsite", **archive, "wal": {"windows": windows}}]},
    }
    return {"metadata": {"name": "orders", "namespace": "prod"}, "status": status}


BACKUPS = [backup(1, "logical"), backup(2, store="local"), backup(3), backup(10), backup(12, "logical")]


@pytest.mark.parametrize(
    ("inspected", "windows"), [([], [(10, 20)]), ([(3, 5), (10, 12)], [(3, 5), (10, 20)]), ([(3, 21)], [(3, 20)])]
)
def test_the_windows_end_where_the_last_primary_reported(inspected: Any, windows: Any) -> None:
    found = recovery.recovery("prod", "orders", cluster(*inspected), BACKUPS, [], [])
    assert found["windows"] == [{"start": day(start), "end": day(end)} for start, end in windows]
    assert (found["oldestBackupAt"], found["newestBackupAt"]) == (day(1), day(12))


@pytest.mark.parametrize(
    ("reason", "checked", "is_stated"),
    [("WalMissing", 20, False), ("WalMissing", 22, True), ("ArchiveUnreadable", 22, False)],
)
def test_after_a_fault_only_a_later_check_states_a_window(reason: str, checked: int, is_stated: bool) -> None:
    resource = cluster((3, 5))
    status = resource["status"]
    status |= {"recoveryWindow": None, "recoveryFault": {"reason": reason, "since": day(21)}}
    status["backup"]["stores"][0]["wal"]["checkedAt"] = day(checked)
    assert bool(recovery.recovery("prod", "orders", resource, BACKUPS, [], [])["windows"]) == is_stated


def test_no_window_is_stated_while_the_store_cannot_be_read() -> None:
    resource = cluster((3, 5))
    resource["status"]["conditions"] = [{"type": "BackupHealthy", "status": "False", "reason": "StoreInaccessible"}]
    assert recovery.recovery("prod", "orders", resource, BACKUPS, [], [])["windows"] == []


@pytest.mark.parametrize(("reason", "is_stated"), [("BackedUp", True), ("StoreInaccessible", False)])
def test_the_same_holds_for_the_changes_of_sqlite(reason: str, is_stated: bool) -> None:
    conditions = [
        {"type": "Shipping", "status": "True", "reason": "Shipping", "lastTransitionTime": day(1)},
        {"type": "BackupHealthy", "status": str(is_stated), "reason": reason},
    ]
    shipping = {"shippedUntil": day(2), "recoveryWindowDays": 36_500}
    resource = {"status": {"conditions": conditions, "sqlite": {"shipping": shipping}}}
    assert bool(recovery.recovery("prod", "orders", resource, [], [], [])["windows"]) == is_stated


@pytest.mark.parametrize(("uid", "is_copy"), [("made", True), ("namesake", False)])
def test_a_later_cluster_with_the_same_name_is_no_copy(uid: str, is_copy: bool) -> None:
    restore = {"metadata": {"name": "again"}, "spec": {}, "status": {"targetUid": "made"}}
    target = {"metadata": {"name": "orders-copy", "namespace": "prod", "uid": uid}, "spec": {}}
    assert (recovery.copy(restore, target) is not None) == is_copy
