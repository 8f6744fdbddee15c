"""Which failures count against a backup, and what follows for incremental backups."""

import pytest

from matriarch.decide.backup.failed_checks import NO_EVIDENCE
from matriarch.decide.backup.outcome import UNRESTORABLE, backup_outcome, blames_backup, needs_full_backup
from matriarch.decide.waits import WaitState, await_backup


def physical(name, parent=None, *, failed=False, store="main"):
    status = {
        "phase": "Complete",
        "id": name,
        "finishedAt": name,
        "store": {"name": store},
        "physical": {"parent": parent},
    }
    return {"metadata": {"annotations": {UNRESTORABLE: "A drill failed."} if failed else {}}, "status": status}


@pytest.mark.parametrize(
    ("reason", "message", "expected"),
    [
        ("VerificationFailed", "", True),
        ("RestoreFailed", "violates check constraint", True),
        ("RestoreFailed", "could not extend file: No space left on device", False),
        ("RestoreFailed", "The target lacks an extension of the source. The backup is intact.", False),
        ("RestoreFailed", "FATAL:  database locale is incompatible with operating system", False),
        ("VerificationFailed", f"pg_amcheck failed. {NO_EVIDENCE}", False),
        ("StoreUnavailable", "", False),
        ("QueryFailed", "", False),
    ],
)
def test_only_faults_of_the_backup_count(reason, message, expected):
    assert blames_backup(reason, message) is expected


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
    assert needs_full_backup(backups, "main") is expected


def test_deploy_does_not_accept_an_unrestorable_backup():
    assert await_backup(backup_outcome("1", physical("1", failed=True))).state is WaitState.FAILED
