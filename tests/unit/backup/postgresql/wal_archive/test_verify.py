"""Test archive verification: it detects changed bytes even without encryption, and counts unverified files."""

from __future__ import annotations

import random
from typing import cast

import pytest
import zstandard

from matriarch.backup.postgresql.wal_archive import objects
from matriarch.backup.postgresql.wal_archive.listing import read_listing
from matriarch.backup.postgresql.wal_archive.verify import ArchiveVerification, verify_files
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.stores.base import Store
from tests.unit.support.archive_world import KEY, SYSTEM, MemoryStore, parse_wal_name, wal_repository, wal_segment

NAME = parse_wal_name("000000010000000000000005")
DATA = wal_segment(
    1, 5, fill=random.Random(5).randbytes(9000)
)  # incompressible, so that only a checksum reveals a change


def read(store: MemoryStore, *keys: Kek, **options: bool) -> ArchiveVerification:
    typed_store = cast(Store, store)
    return verify_files(typed_store, read_listing(typed_store), keys, SYSTEM, ProgressTracker(), StopFlag(), **options)


def test_changed_byte_in_unencrypted_archive_is_detected() -> None:
    store = MemoryStore()
    key = NAME.key(encrypted=False)
    original = store.objects[key] = objects.compress(DATA)
    assert read(store) == ArchiveVerification(1, {}, {}, 0)
    for at in (0, 5000, len(original) - 1):
        changed = bytearray(original)
        changed[at] ^= 1
        store.objects[key] = bytes(changed)
        assert read(store).damaged.keys() == {key}, at
    store.objects[key] = zstandard.compress(DATA)
    assert read(store) == ArchiveVerification(1, {}, {}, 1), "older files have no checksum"


class BadSector(MemoryStore):
    """A store with one unreadable object. With `unavailable`, every request fails."""

    unavailable = False

    def check(self) -> None:
        if self.unavailable:
            raise Unavailable("no route to host")

    def get(self, key: str) -> bytes | None:
        if self.unavailable or key == NAME.key(encrypted=False):
            raise Unavailable("Input/output error")
        return super().get(key)


def test_unreadable_object_is_damaged_only_if_store_is_available() -> None:
    other = parse_wal_name("000000010000000000000006").key(encrypted=False)
    store = BadSector({NAME.key(encrypted=False): b"x", other: objects.compress(wal_segment(1, 6))})
    assert read(store).damaged.keys() == {NAME.key(encrypted=False)}
    store.unavailable = True
    with pytest.raises(Unavailable):
        read(store)


def test_unencrypted_file_is_not_trusted_when_a_key_is_given() -> None:
    store = MemoryStore({NAME.key(encrypted=False): objects.compress(DATA)})
    assert list(read(store, KEY).unopened) == [NAME.key(encrypted=False)]
    assert read(store, KEY, allow_unencrypted=True).unopened == {}


@pytest.mark.parametrize("field", [b'"kek":"', b'"wrapped":"', b'"alg":"'])
def test_an_altered_key_slot_is_found_though_other_files_open(field: bytes) -> None:
    store = MemoryStore()
    archive = wal_repository(store)
    other = parse_wal_name("000000010000000000000006")
    archive.put(NAME, DATA)
    archive.put(other, wal_segment(1, 6))
    assert read(store, KEY) == ArchiveVerification(2, {}, {}, 0)
    key = NAME.key(encrypted=True)
    changed = bytearray(store.objects[key])
    changed[changed.index(field) + len(field)] ^= 1
    store.objects[key] = bytes(changed)
    assert read(store, KEY).damaged.keys() == {key}
    assert read(store).unopened.keys() == {key, other.key(encrypted=True)}, "verification needs the key"
