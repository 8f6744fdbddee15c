"""A missing or replaced key Secret is reported while existing backups need it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.controller.backup.encryption_key import needs
from matriarch.controller.metrics.backup import backup_gauges
from matriarch.decide.backup.encryption import KeyDependency, check_key_ids, check_key_secrets

names = st.sampled_from(["a", "b", "c"])


@given(st.lists(st.builds(KeyDependency, names, names)), st.frozensets(names))
def test_condition_is_set_exactly_when_a_needed_secret_is_missing(
    needed: list[KeyDependency], present: frozenset[str]
) -> None:
    secrets = check_key_secrets(needed, present)
    missing = {n.secret for n in needed} - present
    assert (secrets is not None) == bool(missing)
    if secrets is not None:
        assert (secrets.type, secrets.status, secrets.reason) == ("BackupKeysPresent", "False", "KeyGone")
        assert all(f"Secret {name}," in secrets.message for name in missing)


def test_the_message_is_bounded() -> None:
    found = check_key_secrets([KeyDependency(f"nightly-{i}", "orders-backup-key") for i in range(400)], frozenset())
    assert found is not None
    assert "and 397 more" in found.message
    assert len(found.message) < 400


@pytest.mark.parametrize(
    ("needed", "present", "fragment"),
    [
        ({}, {"a"}, None),
        ({"a": 3}, {"a"}, None),  # another Secret has it
        ({"a": 3, "b": 1}, {"b"}, "3 with key a"),
        ({"b": 1, "a": 3}, set(), "3 with key a, 1 with key b"),
    ],
)
def test_replaced_key_is_reported(needed: dict[str, int], present: set[str], fragment: str | None) -> None:
    found = check_key_ids(needed, present)
    assert (found is None) == (fragment is None)
    if found is not None and fragment is not None:
        assert (found.type, found.status, found.reason) == ("BackupKeysPresent", "False", "KeyReplaced")
        assert f"{fragment}." in found.message


@pytest.mark.parametrize(
    ("status", "needed"),
    [
        ({"phase": "Complete", "keySecret": {"name": "k"}}, [KeyDependency("b", "k")]),
        ({"phase": "Complete"}, []),  # unencrypted
        ({"phase": "Failed", "keySecret": {"name": "k"}}, []),
        ({"phase": "Running", "keySecret": {"name": "k"}}, []),
        ({}, []),
    ],
)
def test_only_complete_encrypted_backups_need_a_key(status: dict[str, object], needed: list[KeyDependency]) -> None:
    assert needs([{"metadata": {"name": "b"}, "status": status}]) == needed
    assert needs([{"metadata": {"name": "b"}}]) == []


def test_missing_key_is_exported_as_a_metric() -> None:
    assert backup_gauges({}, {}, [], key_gone=True)["matriarch_backup_key_gone"] == 1
    assert backup_gauges({}, {}, [], key_gone=False)["matriarch_backup_key_gone"] == 0
    assert "matriarch_backup_key_gone" not in backup_gauges({}, {}, [])
