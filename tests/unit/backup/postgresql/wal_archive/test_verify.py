"""Reading an archive back: also one in the clear tells of a changed byte, and what was not proven is counted."""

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
from tests.unit.support.archive_world import KEY, SYSTEM, MemoryStore, named, vault, wal

NAME = named("000000010000000000000005")
DATA = wal(1, 5, fill=random.Random(5).randbytes(9000))  # which does not compress, so that no change shows by itself


def read(store: MemoryStore, *keys: Kek, **how: bool) -> ArchiveVerification:
    there = cast(Store, store)
    return verify_files(there, read_listing(there).files, keys, SYSTEM, ProgressTracker(), StopFlag(), **how)


def test_a_changed_byte_of_an_archive_in_the_clear_is_found() -> None:
    store = MemoryStore()
    key = NAME.key(encrypted=False)
    whole = store.objects[key] = objects.compress(DATA)
    assert read(store) == ArchiveVerification(1, {}, {}, 0)
    for at in (0, 5000, len(whole) - 1):
        changed = bytearray(whole)
        changed[at] ^= 1
        store.objects[key] = bytes(changed)
        assert read(store).damaged.keys() == {key}, at
    store.objects[key] = zstandard.compress(DATA)
    assert read(store) == ArchiveVerification(1, {}, {}, 1), "as it was written before there was a checksum"


class BadSector(MemoryStore):
    """One object cannot be read any more; `away`: nothing can."""

    away = False

    def check(self) -> None:
        if self.away:
            raise Unavailable("no route to host")

    def get(self, key: str) -> bytes | None:
        if self.away or key == NAME.key(encrypted=False):
            raise Unavailable("Input/output error")
        return super().get(key)


def test_an_object_that_cannot_be_read_is_damaged_where_the_store_answers() -> None:
    other = named("000000010000000000000006").key(encrypted=False)
    store = BadSector({NAME.key(encrypted=False): b"x", other: objects.compress(wal(1, 6))})
    assert read(store).damaged.keys() == {NAME.key(encrypted=False)}
    store.away = True
    with pytest.raises(Unavailable):
        read(store)


def test_with_a_key_nobody_vouches_for_a_file_in_the_clear() -> None:
    store = MemoryStore({NAME.key(encrypted=False): objects.compress(DATA)})
    assert list(read(store, KEY).unopened) == [NAME.key(encrypted=False)]
    assert read(store, KEY, allow_unencrypted=True).unopened == {}


@pytest.mark.parametrize("word", [b'"kek":"', b'"wrapped":"', b'"alg":"'])
def test_an_altered_key_slot_is_found_though_other_files_open(word: bytes) -> None:
    store = MemoryStore()
    archive = vault(store)
    other = named("000000010000000000000006")
    archive.put(NAME, DATA)
    archive.put(other, wal(1, 6))
    assert read(store, KEY) == ArchiveVerification(2, {}, {}, 0)
    key = NAME.key(encrypted=True)
    changed = bytearray(store.objects[key])
    changed[changed.index(word) + len(word)] ^= 1
    store.objects[key] = bytes(changed)
    assert read(store, KEY).damaged.keys() == {key}
    assert read(store).unopened.keys() == {key, other.key(encrypted=True)}, "without the key nobody can say"
