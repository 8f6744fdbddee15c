"""Test the accepted encodings of a key, and that only the right key opens a slot."""

from __future__ import annotations

import base64
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.errors import Corrupt, Refused
from matriarch.repository.crypto.keys import Dek, Kek, open_slots

secrets = st.binary(min_size=32, max_size=32)


@given(secrets)
def test_every_key_encoding_is_parsed(secret: bytes) -> None:
    forms = (secret, secret.hex().encode(), secret.hex().upper().encode() + b"\n", base64.b64encode(secret))
    loose = (base64.urlsafe_b64encode(secret), base64.b64encode(secret).rstrip(b"="), base64.encodebytes(secret))
    for form in (*forms, *loose):
        key = Kek.parse(form, origin="x")
        assert key.secret == secret
        assert secret.hex() not in repr(key) + str(key)


@pytest.mark.parametrize(
    "text", [b"", b"short", b"a" * 29, b"=" * 44, b"g" * 64, base64.b64encode(bytes(31)), b"\xff" * 33]
)
def test_invalid_key_is_not_echoed_in_error(text: bytes) -> None:
    with pytest.raises(Refused, match="x does not contain a valid encryption key") as error:
        Kek.parse(text, origin="x")
    assert error.value.reason == "BadKey"
    assert not text or text.decode("latin-1") not in str(error.value)


def test_key_folder_yields_current_key_then_readable_earlier_keys(tmp_path: Path) -> None:
    now = Kek.generate()
    old = Kek.generate()
    (tmp_path / "key.1").write_bytes(b"spoilt")
    (tmp_path / "key.2").write_bytes(old.secret)
    (tmp_path / "other").write_bytes(old.secret)
    with pytest.raises(Refused) as error:
        Kek.read_all(tmp_path, ["key"])
    assert error.value.reason == "KeyMissing", "an earlier key never stands in for the present one"
    (tmp_path / "key").write_bytes(now.secret)
    assert Kek.read_all(tmp_path, ["key"]) == (now, old)
    assert Kek.read_all(tmp_path, []) == ()


@given(secrets, secrets)
def test_slot_opens_only_with_its_key(one: bytes, two: bytes) -> None:
    first = Kek.of(one)
    second = Kek.of(two)
    dek = Dek.generate()
    slots = [first.wrap(dek)]
    assert open_slots(dek.id, slots, [second, first], what="it") == dek
    if one != two:
        with pytest.raises(Refused, match=f"{first.id}.*{second.id}"):
            open_slots(dek.id, slots, [second], what="it")
        assert open_slots(dek.id, [*slots, second.wrap(dek)], [second], what="it") == dek
    with pytest.raises(Refused) as error:
        open_slots(dek.id, slots, [], what="it")
    assert error.value.reason == "KeyMissing"


def test_a_slot_belongs_to_its_data_key_and_to_its_key() -> None:
    kek = Kek.generate()
    dek = Dek.generate()
    slot = kek.wrap(dek)
    for name in ("nonce", "wrapped"):
        altered = {**slot, name: f"{int(slot[name][0], 16) ^ 1:x}" + slot[name][1:]}
        with pytest.raises(Corrupt):
            kek.unwrap(dek.id, altered)
    with pytest.raises(Corrupt):
        kek.unwrap(Dek.generate().id, slot)
    with pytest.raises(Corrupt):
        kek.unwrap(dek.id, {})
    assert replace(dek, secret=bytes(32)).manifest_key() != dek.manifest_key()


def test_unknown_slots_are_skipped() -> None:
    kek = Kek.generate()
    dek = Dek.generate()
    odd = [{"alg": "X25519", "kek": kek.id}, {"kek": 3}, "text", kek.wrap(dek)]
    assert open_slots(dek.id, odd, [kek], what="it") == dek  # type: ignore[arg-type]  # what a later version might write
