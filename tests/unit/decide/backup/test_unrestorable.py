"""Which failures count against a backup, and what follows for incremental backups."""

import json

import pytest

from matriarch.decide.backup.outcome import UNRESTORABLE, backup_outcome
from matriarch.decide.backup.record import needs_full_backup, parse_backups
from matriarch.decide.waits import WaitState, await_backup
from matriarch.jobs.result import Result


def physical(name, parent=None, *, failed=False, store="main"):
    status = {
        "phase": "Complete",
        "id": name,
        "finishedAt": f"2026-03-01T0{name}:00:00Z",
        "store": {"name": store},
        "physical": {"parent": parent},
    }
    metadata = {"name": name, "annotations": {UNRESTORABLE: "A drill failed."} if failed else {}}
    return {"metadata": metadata, "spec": {"method": "physical"}, "status": status}


@pytest.mark.parametrize(
    ("reason", "message", "expected"),
    [
        ("VerificationFailed", "", True),
        ("RestoreFailed", "violates check constraint", True),
        ("RestoreFailed", "could not extend file: No space left on device", False),
        ("RestoreFailed", "The target lacks an extension of the source. The backup is intact.", False),
        ("RestoreFailed", "FATAL:  database locale is incompatible with operating system", False),
        ("VerificationFailed", "pg_amcheck failed. This does not show that the backup is damaged.", False),
        ("RestoreFailed", "The dump ends in the middle of a table's rows.", True),
        ("ObjectCorrupt", "Its SHA-256 does not match.", True),
        ("ObjectCorrupt", "decode page: input/output error", False),
        ("StoreUnavailable", "", False),
        ("QueryFailed", "", False),
    ],
)
def test_a_result_of_0_7_counts_only_faults_of_the_backup(reason, message, expected):
    result = Result.from_json(json.dumps({"ok": False, "task": "drill", "reason": reason, "message": message}))
    assert result.shows_bad_backup() is expected


@pytest.mark.parametrize(
    ("backups", "expected"),
    [
        ([], False),
        ([physical("1"), physical("2", "1")], False),
        ([physical("1", failed=True), physical("2", "1"), physical("3", "2")], True),
        ([physical("1", failed=True), physical("2")], False),
        ([physical("1", failed=True), physical("2", store="other")], True),
    ],
)
def test_no_increment_builds_on_an_unrestorable_backup(backups, expected):
    assert needs_full_backup(parse_backups(backups), "main") is expected


def test_deploy_does_not_accept_an_unrestorable_backup():
    assert await_backup(backup_outcome("1", physical("1", failed=True))).state is WaitState.FAILED
