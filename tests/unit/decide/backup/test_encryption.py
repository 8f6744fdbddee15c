"""How a cluster's stores are protected, as its conditions say it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.backup.encryption import StoreKey, encryption_conditions

MADE = "orders-backup-key"
ALL_PLAIN = (StoreKey("a", None), StoreKey("b", None))


@pytest.mark.parametrize(
    ("keys", "status", "says"),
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
def test_what_is_encrypted_with_what(keys: tuple[StoreKey, ...], status: str, says: str) -> None:
    (found,) = encryption_conditions(keys, made=MADE, saved=False)
    assert (found.type, found.status) == ("BackupsEncrypted", status)
    assert found.message.startswith(says)


def test_the_operator_s_key_is_to_be_saved_whichever_store_has_it() -> None:
    keys = (StoreKey("near", "mine"), StoreKey("far", MADE))
    assert [(c.type, c.status) for c in encryption_conditions(keys, made=MADE, saved=True)][1:] == [
        ("BackupKeySaved", "True")
    ]
    said = encryption_conditions(keys, made=MADE, saved=False)[1]
    assert (said.type, said.status) == ("BackupKeySaved", "False")
    assert said.message.startswith(f"Backups in store far can be decrypted only with the key in Secret {MADE},")
    assert encryption_conditions(keys[1:], made=MADE, saved=False)[1].message.startswith(
        "Backups can be decrypted only with"
    )


secrets = st.sampled_from([None, "mine", MADE])


@given(st.lists(secrets, max_size=8), st.booleans())
def test_one_store_in_the_clear_is_never_hidden_by_others(of_stores: list[str | None], saved: bool) -> None:
    keys = [StoreKey(f"s{i}", secret) for i, secret in enumerate(of_stores)]
    found = {c.type: c.status for c in encryption_conditions(keys, made=MADE, saved=saved)}
    assert found.get("BackupsEncrypted") == (None if not keys else "False" if None in of_stores else "True")
    assert found.get("BackupKeySaved") == (str(saved) if MADE in of_stores else None)
