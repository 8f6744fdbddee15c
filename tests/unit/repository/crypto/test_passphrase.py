"""Passphrase keys: how they are read, what their slots reveal, and rotation to and from them."""

from __future__ import annotations

import itertools
import json
from pathlib import Path

import pytest

from matriarch.backup.postgresql.wal_archive import key_rotation
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.common.errors import Corrupt, Refused
from matriarch.repository import catalog, manifest_reader, ownership
from matriarch.repository.crypto import passphrase
from matriarch.repository.crypto.keys import Dek, Kek, LocalKey, key_warning, open_slots
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup

LINE = "passphrase:purple kettle café orbit seven"
DEK = Dek.generate()


@pytest.fixture(autouse=True)
def derivations(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, object]]:
    """Record each derivation, and run it at a low cost."""
    calls: list[dict[str, object]] = []
    scrypt = passphrase.Scrypt

    def cheap(**parameters):
        calls.append(parameters)
        return scrypt(**parameters | {"n": 2})

    monkeypatch.setattr(passphrase, "Scrypt", cheap)
    monkeypatch.setattr(passphrase, "_scrypt", passphrase.functools.cache(passphrase._scrypt.__wrapped__))
    return calls


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    found = LocalDirectory(LocalStore(path=str(tmp_path)))
    ownership.claim(found, None, SYSTEM, "now")
    return found


def parse(text: str, encoding: str = "utf-8") -> Kek:
    return Kek.parse(text.encode(encoding), origin="The file")


def opens(key: Kek, *slots: dict[str, str]) -> bool:
    return open_slots(DEK.id, slots, [key], what="The backup") == DEK


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "text",
    [LINE + "\r\n", LINE.replace(" ", "\u00a0 "), f"\n {LINE} \n\n", LINE.replace(":", ": ").replace("é", "e\u0301")],
)
def test_the_way_of_saving_makes_no_difference(text: str, encoding: str) -> None:
    assert opens(parse(text, encoding), parse(LINE).wrap(DEK))


@pytest.mark.parametrize(
    "content", [b"s3cret", b"passphrase: \n", b"passphrase:s3cret\nmore", b"passphrase:s3cret\xe9"]
)
def test_bad_keys_are_refused_without_quoting_them(content: bytes) -> None:
    with pytest.raises(Refused, match="passphrase") as error:
        Kek.parse(content, origin="The file")
    assert error.value.reason == "BadKey"
    assert "s3cret" not in str(error.value)


def test_slots_of_one_passphrase_share_nothing_that_depends_on_it(derivations: list[dict[str, object]]) -> None:
    key = parse(LINE)
    assert (key.id, key.label, derivations) == (parse(LINE).id, "passphrase", [])
    first = key.wrap(DEK)
    second = parse(LINE).wrap(DEK)
    assert {name for name in first if first[name] == second[name]} == {"alg", "kdf", "n", "r", "p"}
    assert key.id not in json.dumps(first)
    assert "kettle" not in repr(key)
    assert [(call["n"], call["r"], call["p"]) for call in derivations] == [(32768, 8, 3)] * 2


def test_wrong_passphrase_and_altered_slot() -> None:
    slot = parse(LINE).wrap(DEK)
    with pytest.raises(Refused) as error:
        opens(parse(LINE + "!"), slot)
    assert error.value.reason == "WrongKey"
    with pytest.raises(Corrupt):
        opens(parse(LINE), slot | {"wrapped": "00" * 48})


def test_a_store_cannot_demand_unbounded_work(derivations: list[dict[str, object]]) -> None:
    slot = parse(LINE).wrap(DEK)
    changes = [{"n": str(1 << 30)}, {"n": "2"}, {"n": []}, {"r": "999"}, {"p": "999"}, {"salt": "00"}, {"salt": 1}]
    with pytest.raises(Refused):
        opens(parse(LINE), *(slot | change for change in changes))
    assert len(derivations) == 1
    with pytest.raises(Refused):
        opens(parse(LINE), *(slot | {"salt": f"{number:032x}"} for number in range(500)))
    assert len(derivations) == 1 + 64


@pytest.mark.parametrize("length", range(15, 23))
def test_a_passphrase_of_32_bytes_stays_a_raw_key_and_every_spelling_restores(length: int) -> None:
    line = "passphrase:" + "abcdefghijklmnopqrstuvwxyz"[:length]
    contents = [(line + end).encode(code) for end in ("", "\n", "\r\n") for code in ("utf-8", "utf-8-sig")]
    for written, read in itertools.product(contents, [*contents, f"{line} \n".encode()]):
        slot = Kek.parse(written, origin="").wrap(DEK)
        assert (slot["kek"] == LocalKey(written).id) == (len(written) == 32)
        assert opens(Kek.parse(read, origin=""), slot)


def test_warnings() -> None:
    assert key_warning(parse(LINE)) is key_warning(KEY) is None
    assert key_warning(parse("passphrase:your-key")) == key_warning(parse("passphrase:" + "ab" * 20)) == passphrase.WEAK
    assert key_warning(parse("passphrase:abcdefghijklmnopqrstu")) not in (None, passphrase.WEAK)


def test_backups_of_one_store_need_one_derivation(store: LocalDirectory, derivations: list[dict[str, object]]) -> None:
    backups = [
        add_backup(store, age, key=manifest_reader.with_store_salt(store, parse(LINE))) for age in range(6, 0, -1)
    ]
    assert all(manifest_reader.is_authentic(store, manifest, [parse(LINE)]) for manifest in backups)
    assert len(derivations) == 1
    other = manifest_reader.wrap_for_store(store, parse(LINE + "!"), DEK)
    assert other["salt"] != backups[0].body.encryption.slots[0]["salt"]


def test_rotation_to_between_and_from_passphrases(store: LocalDirectory) -> None:
    manifest = add_backup(store, 1)
    texts = [KEY.secret.hex(), LINE, LINE + " eight", "ab" * 32]
    for old, new in itertools.pairwise(texts):
        assert manifest_reader.count_missing_keys(store, catalog.read_catalog(store), [parse(new)]) == {KEY.id: 1}
        for _ in range(2):
            assert [entry.error for entry in key_rotation.rotate(store, [parse(old)], parse(new))] == [""]
        assert manifest_reader.count_missing_keys(store, catalog.read_catalog(store), [parse(new)]) == {}
    assert [len(entry.keys) for entry in key_rotation.list_data_keys(store)] == [4]
    store.put(manifest_reader.slot_key(manifest.body.encryption.dek, "0" * 16), b"damaged")
    assert all(manifest_reader.is_authentic(store, manifest, [parse(text)]) for text in texts)
    with pytest.raises(Refused):
        key_rotation.rotate(store, [parse(LINE)], parse(LINE + "\n"))


def test_the_archiver_derives_once_and_follows_a_new_passphrase(derivations: list[dict[str, object]]) -> None:
    secret = [LINE]
    days = itertools.count()
    ring = Keyring([parse(LINE)], lambda: next(days) * 86400.0, lambda: [parse(secret[0])])
    assert len({ring.current()[0].id for _ in range(5)}) == 5
    assert len(derivations) == 1
    secret[0] += " eight"
    dek, slots = ring.current()
    assert open_slots(dek.id, slots, [parse(secret[0])], what="The WAL") == dek
