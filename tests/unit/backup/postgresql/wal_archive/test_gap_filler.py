"""Which segments are uploaded without a mark `.ready`, and with which content."""

from __future__ import annotations

import struct
from pathlib import Path

import pytest

from matriarch.backup.postgresql.wal_archive.gap_filler import fill_gaps
from matriarch.backup.postgresql.wal_archive.names import WalName
from matriarch.backup.postgresql.wal_archive.wal_directory import WalDirectory
from matriarch.postgres.lsn import PAGE_SIZE, SEGMENT_SIZE, segment_name
from matriarch.postgres.timeline import WalPosition
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.archive_world import (
    SWITCH,
    DataFolder,
    MemoryStore,
    parse_wal_name,
    wal_repository,
    wal_segment,
)
from tests.unit.support.predecessors import PHYSICAL
from tests.unit.support.stored_backups import add_backup

HISTORY = b"1\t0/6000100\tpromoted\n"
FLUSHED = WalPosition(2, 8 * SEGMENT_SIZE + 100)


def name_of(timeline: int, number: int) -> WalName:
    return parse_wal_name(segment_name(timeline, number * SEGMENT_SIZE))


@pytest.fixture
def data(tmp_path: Path) -> DataFolder:
    folder = DataFolder(tmp_path / "data")
    (folder.wal / "00000002.history").write_bytes(HISTORY)
    return folder


@pytest.mark.parametrize(
    ("timeline", "number", "content", "is_uploaded"),
    [
        pytest.param(1, 5, {}, True, id="earlier timeline"),
        pytest.param(2, 6, {"timeline": 1}, True, id="first of the timeline"),
        pytest.param(2, 7, {}, True, id="newest finished"),
        pytest.param(2, 8, {}, False, id="not flushed"),
        pytest.param(1, 6, {}, False, id="contains the fork"),
        pytest.param(1, 7, {}, False, id="abandoned"),
        pytest.param(1, 2, {}, False, id="expired"),
        pytest.param(1, 3, {}, False, id="stored with other content"),
        pytest.param(1, 5, {"number": 1}, False, id="recycled"),
        pytest.param(1, 5, {"system": 1}, False, id="another system"),
        pytest.param(1, 5, {"fill": b"some records", "switched": False}, False, id="partly received"),
    ],
)
def test_unmarked_segment(data: DataFolder, timeline: int, number: int, content: dict, is_uploaded: bool) -> None:
    repository = wal_repository(MemoryStore())
    name = name_of(timeline, number)
    repository.claim()
    repository.put(name_of(1, 3), wal_segment(1, 3))
    before = repository.get(name)
    local = wal_segment(**{"timeline": timeline, "number": number, **content})
    (data.wal / name.text).write_bytes(local)
    fill_gaps(WalDirectory(data.root), repository, FLUSHED)
    assert repository.get(name) == (local if is_uploaded else before)
    assert repository.has(parse_wal_name("00000002.history")) == (is_uploaded and timeline == 2)


def test_a_new_bucket_gets_the_segments_that_its_backup_needs(data: DataFolder, tmp_path: Path) -> None:
    store = LocalDirectory(LocalStore(path=str(tmp_path), prefix="store"))
    repository = wal_repository(store)
    names = [data.finish(1, number) for number in (1, 2, 3)]
    repository.claim()
    for name in names:
        data.acknowledge(name)
    fill_gaps(WalDirectory(data.root), repository, FLUSHED)
    assert repository.missing(names) == names
    add_backup(store, 0, kind="physical", physical=PHYSICAL)  # starts in segment 2
    fill_gaps(WalDirectory(data.root), repository, FLUSHED)
    assert repository.missing(names) == names[:1]


@pytest.mark.parametrize("on_first_page", [0, 8, 16])
@pytest.mark.parametrize("last_record", [SWITCH, b"x" * 24], ids=["switch", "other"])
def test_only_the_padding_after_a_switch_is_zeroed(data: DataFolder, last_record: bytes, on_first_page: int) -> None:
    name = name_of(1, 5)
    header = struct.pack("=HHIQI4x", 0xD116, 0, 1, name.start + PAGE_SIZE, 0)
    first_page = last_record[:on_first_page].rjust(PAGE_SIZE - 40, b"r")
    clean = wal_segment(1, 5, fill=first_page + header + last_record[on_first_page:], switched=False)
    recycled = clean[: 4 * PAGE_SIZE].ljust(SEGMENT_SIZE, b"o")
    data.write(name.text, recycled)
    assert WalDirectory(data.root).read(name) == (clean if last_record == SWITCH else recycled)


def test_deleted_backups_are_not_kept_in_memory(tmp_path: Path) -> None:
    store = LocalDirectory(LocalStore(path=str(tmp_path), prefix="store"))
    repository = wal_repository(store)
    old, new = (add_backup(store, age, kind="physical", physical=PHYSICAL) for age in (1, 0))
    start = repository.retained_from()
    store.delete(old.key)
    assert repository.retained_from() == start
    assert list(repository._backup_starts) == [new.body.id]
