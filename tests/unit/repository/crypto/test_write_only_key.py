"""Test public-key slots: the public key can write backups, but only the private key can read them."""

from __future__ import annotations

import base64
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.wal_archive import key_rotation
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.errors import Corrupt, Refused
from matriarch.repository import catalog, manifest_reader, ownership
from matriarch.repository.crypto import sealed_box
from matriarch.repository.crypto.format import Opener, seal
from matriarch.repository.crypto.keys import Dek, Kek, LocalKey, PrivateKey, PublicKey, open_slots
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.repository.crypto.decryptor import SCRIPT
from tests.unit.support.archive_world import CLUSTER, parse_wal_name, wal_segment
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup, object_keys

PAIR = PrivateKey(bytes(range(32)))
DEK = Dek(bytes(range(50, 82)), "00112233445566778899aabbccddeeff")
# A fixed vector. A version that cannot open it cannot read existing backups.
SLOT = {
    "alg": "X25519",
    "kek": "47917ad7f5137c6a",
    "epk": "7d9c24316539825c1896e57f28197746793ce60cbee3ad47da9d07b85fa55e2a",
    "wrapped": "4b6327b71c6639ad96a5f20280e64b9c7af3baa0eb53d1923be47db1ba9be459078c23b8cfe62b8fc47ff61d7f7cff04",
}


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    (tmp_path / "store").mkdir()
    found = LocalDirectory(LocalStore(path=str(tmp_path / "store")))
    ownership.claim(found, None, SYSTEM, "now")
    return found


def test_documented_slot_opens() -> None:
    assert PAIR.id == SLOT["kek"]
    assert open_slots(DEK.id, [SLOT], [PAIR], what="it") == DEK


@given(st.binary(min_size=32, max_size=32))
def test_only_the_private_key_opens_a_slot(secret: bytes) -> None:
    pair = PrivateKey(secret)
    dek = Dek.generate()
    for writer in (pair.public, pair):
        slot = writer.wrap(dek)
        assert open_slots(dek.id, [slot], [KEY, pair], what="it") == dek
        with pytest.raises(Refused, match="only the public key") as error:
            open_slots(dek.id, [slot], [pair.public], what="it")
        assert error.value.reason == "WrongKey"
        with pytest.raises(Refused, match="is encrypted with key"):
            open_slots(dek.id, [slot], [KEY, PrivateKey(bytes(31) + b"\1")], what="it")


def test_altered_or_moved_slot_is_rejected() -> None:
    with pytest.raises(Corrupt):
        PAIR.unwrap("ff" * 16, SLOT)  # of another backup
    for field in ("epk", "wrapped"):
        for at in range(0, len(SLOT[field]), 7):
            digit = "0" if SLOT[field][at] != "0" else "1"
            with pytest.raises(Corrupt):
                PAIR.unwrap(DEK.id, {**SLOT, field: SLOT[field][:at] + digit + SLOT[field][at + 1 :]})
    for field in ("epk", "wrapped"):
        for value in ("", "zz", "00" * 32, None):  # all zeros: a point of low order
            with pytest.raises(Corrupt):
                PAIR.unwrap(DEK.id, {**SLOT, field: value})
        with pytest.raises(Corrupt):
            PAIR.unwrap(DEK.id, {k: v for k, v in SLOT.items() if k != field})
    # A box sealed for another purpose must not open as a key slot.
    sealed = sealed_box.seal(PAIR.public.public, DEK.secret, sealed_box.BUNDLE, DEK.id)
    with pytest.raises(Corrupt):
        PAIR.unwrap(DEK.id, sealed)
    # A slot labelled with the wrong algorithm is skipped.
    with pytest.raises(Refused):
        open_slots(DEK.id, [{**SLOT, "alg": "A256GCM"}], [PAIR], what="it")


def test_key_pair_text_forms_are_parsed() -> None:
    assert Kek.parse(PAIR.text.encode() + b"\n", origin="x") == PAIR
    assert Kek.parse(PAIR.public.text.encode(), origin="x") == PAIR.public
    assert PAIR.text[15:] not in repr(PAIR) + str(PAIR)
    assert Kek.parse(KEY.secret, origin="x") == LocalKey(KEY.secret)
    for text in (b"x25519-public:", b"x25519-private:AAAA", b"rsa:" + base64.b64encode(bytes(32)), b":" * 5):
        with pytest.raises(Refused, match="does not contain a valid encryption key"):
            Kek.parse(text, origin="x")


def test_public_key_cannot_read_backups(store: LocalDirectory) -> None:
    backup = add_backup(store, 1, key=PAIR.public)
    with pytest.raises(Refused, match="only the public key"):
        manifest_reader.open_manifest(store, backup, [PAIR.public])
    assert manifest_reader.open_manifest(store, backup, [PAIR]).dek is not None
    # A retry of the Job can confirm that its backup exists, but cannot read it.
    opened = manifest_reader.open_own(store, backup, PAIR.public)
    assert (opened.body, opened.dek, opened.details.databases) == (backup.body, None, ())
    with pytest.raises(Refused):  # written with another key
        manifest_reader.open_own(store, add_backup(store, 1), PAIR.public)


def test_rotation_from_symmetric_key_to_pair_and_back(store: LocalDirectory) -> None:
    add_backup(store, 2)
    add_backup(store, 1, key=PAIR.public)
    name = parse_wal_name("000000010000000000000001")
    WalRepository(store, Keyring([KEY], lambda: 0.0), system=int(SYSTEM), cluster=CLUSTER).put(
        name, wal_segment(1, 1, system=int(SYSTEM))
    )
    before = object_keys(store)
    with pytest.raises(Refused, match="cannot verify the new key slots"):
        key_rotation.rotate(store, [KEY], PAIR.public)
    assert object_keys(store) == before
    rotated = key_rotation.rotate(store, [KEY], PAIR)
    assert [h.error for h in rotated] == [""] * 3
    added = list(object_keys(store) - before)
    assert len(added) == 2  # the third had its slot
    assert all(k.endswith(f"/{PAIR.id}.json") for k in added)
    later = Kek.of(b"l" * 32)
    assert [h.error for h in key_rotation.rotate(store, [PAIR], later)] == [""] * 3
    for manifest in catalog.read_catalog(store).manifests:
        manifest_reader.open_manifest(store, manifest, [later])
        manifest_reader.open_manifest(store, manifest, [PAIR])


def test_archive_does_not_switch_to_write_only_key() -> None:
    ring = Keyring([KEY], lambda: 0.0, lambda: [PAIR.public])
    _, slots = ring.current()
    assert [s["alg"] for s in slots] == ["A256GCM"]


def test_new_key_service_needs_only_a_subclass() -> None:
    """A key needs only `id`, `algorithm`, `wrap` and `unwrap`."""

    class Service(Kek):
        algorithm = "SERVICE"

        @property
        def id(self) -> str:
            return "service"

        def wrap(self, dek: Dek) -> dict[str, str]:
            return {"alg": self.algorithm, "kek": self.id, "at": dek.secret.hex()}

        def unwrap(self, dek_id: str, slot: object) -> Dek:
            return Dek(bytes.fromhex(slot["at"]), dek_id)  # type: ignore[index]

    service = Service()
    sealed_object = seal(DEK, {"backup": "x"}, "none", b"text", [service.wrap(DEK)])
    opener = Opener(keys=[service])
    assert b"".join((*opener.update(sealed_object), opener.finish())) == b"text"


@pytest.mark.parametrize("key", [PAIR, replace(KEY)], ids=["pair", "key"])
def test_the_stand_alone_reader_opens_both_kinds(tmp_path: Path, key: PrivateKey | LocalKey) -> None:
    sealed_object = seal(DEK, {"backup": "x"}, "none", b"text" * 999, [PAIR.wrap(DEK), KEY.wrap(DEK)])
    (tmp_path / "key").write_text(key.text if isinstance(key, PrivateKey) else key.secret.hex())
    (tmp_path / "object").write_bytes(sealed_object)
    command = [sys.executable, "-I", SCRIPT, "object", tmp_path / "key", tmp_path / "object"]
    assert subprocess.run(command, capture_output=True, check=True).stdout == b"text" * 999
    (tmp_path / "key").write_text(PAIR.public.text)
    refused = subprocess.run(command, capture_output=True, check=False)
    assert refused.returncode == 1
    assert b"public key" in refused.stderr


def test_a_public_key_opens_nothing_by_itself() -> None:
    with pytest.raises(Refused, match="is a public key and cannot decrypt"):
        PublicKey(PAIR.public.public).unwrap(DEK.id, SLOT)
