"""The conditions that report how a cluster's backup stores are encrypted."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.encryption import StoreKey, encryption_conditions
from matriarch.decide.health.assessment import find_problems

GENERATED = "orders-backup-key"
ALL_PLAIN = (StoreKey("a", None), StoreKey("b", None))


@pytest.mark.parametrize(
    ("keys", "status", "prefix"),
    [
        ((StoreKey("a", "k"),), "True", "Backups are encrypted with Secret k."),
        ((StoreKey("a", "k"), StoreKey("b", "k")), "True", "Backups are encrypted with Secret k."),
        (
            (StoreKey("a", "k"), StoreKey("b", "far"), StoreKey("c", "k")),
            "True",
            "Backups are encrypted, in stores a, c with Secret k; in store b with Secret far.",
        ),
        (ALL_PLAIN, "False", "Backups are not encrypted"),
        ((StoreKey("a", "k"), StoreKey("b", None)), "False", "Backups in store b are not encrypted"),
    ],
)
def test_condition_names_the_secret_of_each_store(keys: tuple[StoreKey, ...], status: str, prefix: str) -> None:
    (found,) = encryption_conditions(keys)
    assert (found.type, found.status) == ("BackupsEncrypted", status)
    assert found.message.startswith(prefix)


@pytest.mark.parametrize(
    ("saved", "is_bucket", "severities"), [(False, True, ["critical"]), (False, False, ["info"]), (True, True, [])]
)
def test_unsaved_key_is_critical_only_for_a_bucket(saved: bool, is_bucket: bool, severities: list[str]) -> None:
    keys = (StoreKey("near", "mine"), StoreKey("far", GENERATED, is_bucket=is_bucket, saved=saved))
    assert [problem.severity for problem in find_problems(encryption_conditions(keys))] == severities


secrets = st.sampled_from([None, "mine", GENERATED])


@given(st.lists(secrets, max_size=8), st.booleans())
def test_unencrypted_store_is_never_masked_by_encrypted_ones(store_secrets: list[str | None], saved: bool) -> None:
    keys = [
        StoreKey(f"s{i}", secret, saved=saved if secret == GENERATED else None)
        for i, secret in enumerate(store_secrets)
    ]
    found = {c.type: c.status for c in encryption_conditions(keys)}
    all_encrypted = None not in store_secrets
    assert found.get("BackupsEncrypted") == (str(all_encrypted) if keys else None)
    assert found.get("BackupKeySaved") == (str(saved) if GENERATED in store_secrets else None)
