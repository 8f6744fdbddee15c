"""Test `WalRepository`: uploads are idempotent, conflicting content is refused, and tampering is detected."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Literal

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.backup.postgresql.wal_archive import objects
from matriarch.backup.postgresql.wal_archive.config import ArchiveConfig
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.main import open_wal_repository
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import LocalStore, StoreSpec
from tests.unit.support.archive_world import (
    CLUSTER,
    KEY,
    SYSTEM,
    MemoryStore,
    parse_wal_name,
    wal_repository,
    wal_segment,
)

NAME = parse_wal_name(segment_name(1, 5 * SEGMENT_SIZE))
OTHER = parse_wal_name(segment_name(1, 6 * SEGMENT_SIZE))
HISTORY = parse_wal_name("00000002.history")
TEXT = b"1\t0/3000148\tpromoted\n"
DATA = wal_segment(1, 5, fill=hashlib.shake_128(b"x").digest(300_000))


@pytest.fixture(params=[(KEY,), ()], ids=["encrypted", "plain"])
def keys(request: pytest.FixtureRequest) -> tuple[Kek, ...]:
    found: tuple[Kek, ...] = request.param
    return found


def test_files_round_trip(keys: tuple[Kek, ...]) -> None:
    store = MemoryStore()
    assert wal_repository(store, keys=keys).put(NAME, DATA) == len(store.objects[NAME.key(encrypted=bool(keys))])
    assert wal_repository(store, keys=keys).get(NAME) == DATA
    assert wal_repository(store, keys=keys).put(HISTORY, TEXT) > 0
    assert wal_repository(store, keys=keys).get(HISTORY) == TEXT
    assert wal_repository(store, keys=keys).get(OTHER) is None


def test_repeated_upload_succeeds_only_with_same_content(keys: tuple[Kek, ...]) -> None:
    store = MemoryStore()
    # Another process, another data key.
    first, later = (
        wal_repository(store, keys=keys),
        wal_repository(store, keys=keys),
    )
    first.put(NAME, DATA)
    before = dict(store.objects)
    assert later.put(NAME, DATA) == 0
    assert later.confirm(NAME, DATA)
    for attempt in (later.put, later.confirm):
        with pytest.raises(Refused) as error:
            attempt(NAME, wal_segment(1, 5, fill=b"other"))
        assert error.value.reason == "SplitBrain"
    assert store.objects == before


def test_missing_file_is_not_confirmed(keys: tuple[Kek, ...]) -> None:
    assert not wal_repository(MemoryStore(), keys=keys).confirm(NAME, DATA)


def test_a_bad_segment_is_never_stored(keys: tuple[Kek, ...]) -> None:
    store = MemoryStore()
    with pytest.raises(Refused):
        wal_repository(store, keys=keys).put(NAME, DATA[:-1])
    assert (store.objects, store.calls) == ({}, 0)


def test_the_store_learns_nothing_from_equal_content() -> None:
    one = MemoryStore()
    two = MemoryStore()
    wal_repository(one).put(NAME, DATA)
    wal_repository(two).put(NAME, DATA)
    key = NAME.key(encrypted=True)
    contexts = [objects.peek(NAME, s.objects[key]).header.context for s in (one, two)]
    assert contexts[0]["digest"] != contexts[1]["digest"]
    assert hashlib.sha256(DATA).hexdigest() not in json.dumps(contexts)


@settings(max_examples=150, deadline=None)
@given(st.data())
def test_one_byte_changed_anywhere_is_found(data: st.DataObject) -> None:
    store = MemoryStore()
    wal_repository(store).put(HISTORY, TEXT)
    key = HISTORY.key(encrypted=True)
    raw = bytearray(store.objects[key])
    at = data.draw(st.integers(0, len(raw) - 1))
    raw[at] ^= data.draw(st.integers(1, 255))
    store.objects[key] = bytes(raw)
    with pytest.raises((Corrupt, Refused)):
        wal_repository(store).get(HISTORY)


def test_changed_letter_case_is_detected() -> None:
    store = MemoryStore()
    wal_repository(store).put(HISTORY, TEXT)
    key = HISTORY.key(encrypted=True)
    intact = store.objects[key]
    for at, byte in enumerate(intact):
        if chr(byte).islower() and byte < 128:
            store.objects[key] = intact[:at] + bytes([byte ^ 32]) + intact[at + 1 :]
            with pytest.raises((Corrupt, Refused)):
                wal_repository(store).get(HISTORY)


@pytest.mark.parametrize("size", [0, 1, 50, 97, 98, 300, 500, -1, -17, -70_000])
def test_truncated_object_fails_reads_and_repeated_uploads(size: int) -> None:
    store = MemoryStore()
    wal_repository(store).put(NAME, DATA)
    key = NAME.key(encrypted=True)
    store.objects[key] = store.objects[key][:size]
    for attempt in (lambda: wal_repository(store).get(NAME), lambda: wal_repository(store).put(NAME, DATA)):
        with pytest.raises(Corrupt):
            attempt()


def test_a_longer_object_is_refused() -> None:
    store = MemoryStore()
    wal_repository(store).put(NAME, DATA)
    store.objects[NAME.key(encrypted=True)] += b"\0"
    for attempt in (lambda: wal_repository(store).get(NAME), lambda: wal_repository(store).put(NAME, DATA)):
        with pytest.raises(Corrupt):
            attempt()


def test_a_swapped_object_is_refused() -> None:
    store = MemoryStore()
    wal_repository(store).put(NAME, DATA)
    store.objects[OTHER.key(encrypted=True)] = store.objects[NAME.key(encrypted=True)]
    with pytest.raises(Corrupt, match="under another name"):
        wal_repository(store).get(OTHER)
    with pytest.raises(Corrupt):
        wal_repository(store).put(OTHER, wal_segment(1, 6))
    with pytest.raises(Corrupt, match="under another name"):
        wal_repository(store, system=SYSTEM + 1).get(NAME)


def test_reading_needs_a_key_with_a_slot() -> None:
    store = MemoryStore()
    new = Kek.generate()
    wal_repository(store).put(NAME, DATA)
    with pytest.raises(Refused) as error:
        wal_repository(store, keys=(new,)).get(NAME)
    assert error.value.reason == "WrongKey"
    with pytest.raises(Refused) as error:
        wal_repository(store, keys=()).get(NAME)
    assert error.value.reason == "KeyMissing"
    assert wal_repository(store, keys=(new, KEY)).get(NAME) == DATA
    # A slot that was added later, as keys are rotated.
    peeked = objects.peek(NAME, store.objects[NAME.key(encrypted=True)])
    dek = Keyring((KEY,), lambda: 0).open(peeked.header.dek_id, peeked.slots, store.get, store.list)
    store.put(f"keys/{dek.id}/{new.id}.json", json.dumps(new.wrap(dek)).encode())
    assert wal_repository(store, keys=(new,)).get(NAME) == DATA


def test_unencrypted_wal_is_refused_when_a_key_is_given() -> None:
    store = MemoryStore()
    wal_repository(store, keys=()).put(NAME, DATA)
    with pytest.raises(Refused) as error:
        wal_repository(store).get(NAME)
    assert error.value.reason == "Unencrypted"


def test_decompression_bomb_is_refused() -> None:
    store = MemoryStore()
    store.objects[NAME.key(encrypted=False)] = objects.compress(bytes(200 << 20))
    with pytest.raises(Corrupt, match="209715200 bytes"):
        wal_repository(store, keys=()).get(NAME)


def test_data_key_is_renewed_daily() -> None:
    now = [1e9]
    ring = Keyring((KEY,), lambda: now[0])
    first = ring.current()[0]
    assert ring.current()[0] == first
    now[0] += 86400
    second = ring.current()[0]
    assert second != first
    assert ring.open(first.id, (), lambda _: None, lambda _: ()) == first


def test_replaced_key_wraps_new_data_keys_and_old_key_still_opens() -> None:
    new = Kek.generate()
    mounted = [[KEY]]

    def reread() -> list[Kek]:
        if not mounted[0]:
            raise Refused("There is no key.", reason="KeyMissing")
        return mounted[0]

    ring = Keyring((KEY,), lambda: 1e9, reread)
    first, slots = ring.current()
    mounted[0] = []
    assert ring.current() == (first, slots), "a deleted Secret must not change the key"
    mounted[0] = [new]
    second, later = ring.current()
    assert second != first
    assert [slot["kek"] for slot in later] == [new.id]
    assert ring.current()[0] == second
    other = Keyring((KEY,), lambda: 1e9).current()
    assert ring.open(other[0].id, other[1], lambda _: None, lambda _: ()) == other[0]


@pytest.mark.parametrize("fault", [True, None])
@pytest.mark.parametrize("at", range(4))
def test_upload_survives_store_failure_at_any_call(fault: bool | None, at: int) -> None:
    """A retry succeeds, and never overwrites the first object."""
    store = MemoryStore(faults=[False] * at + [fault])
    for _ in range(3):
        try:
            wal_repository(store).put(NAME, DATA)
            break
        except Unavailable:
            continue
    store.faults.clear()
    assert wal_repository(store).get(NAME) == DATA
    assert len(store.order) == 1


@pytest.mark.parametrize(("mode", "sent", "read"), [("archive", True, False), ("fetch", False, True)])
def test_rate_limit_applies_only_to_direction_of_mode(
    tmp_path: Path, mode: Literal["archive", "fetch"], sent: bool, read: bool
) -> None:
    """An instance throttles its uploads but not its own recovery. A Restore throttles its downloads."""
    waited: list[float] = []

    class Counting(StopFlag):
        def sleep(self, seconds: float) -> None:
            waited.append(seconds)

    (tmp_path / "store").mkdir()
    config = ArchiveConfig(
        cluster=CLUSTER,
        store=StoreSpec(local=LocalStore(path=str(tmp_path / "store"))),
        pgdata=str(tmp_path),
        mode=mode,
        max_rate=100,
    )
    archive = open_wal_repository(config, SYSTEM, Counting())
    for name, number in ((NAME, 5), (OTHER, 6)):
        archive.put(name, wal_segment(1, number))
    assert (len(waited) > 0) == sent
    waited.clear()
    for name in (NAME, OTHER):
        assert archive.get(name) is not None
    assert (len(waited) > 0) == read
    if read:
        assert waited[-1] > 0.9 * SEGMENT_SIZE / 100, "the limit counts uncompressed bytes"
