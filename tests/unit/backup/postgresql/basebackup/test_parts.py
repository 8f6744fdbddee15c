"""Test the pure parts of physical backups: exclusions, packs, checksums, WAL names, file map and recovery settings."""

from __future__ import annotations

import dataclasses
import struct

import numpy as np
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from matriarch.backup.postgresql.basebackup import control_file, wal
from matriarch.backup.postgresql.basebackup.exclude import includes_contents, is_excluded, relation
from matriarch.backup.postgresql.basebackup.file_map import Directory, File, FileMap, Pack, Piece
from matriarch.backup.postgresql.basebackup.pack_plan import DataFile, packs
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE, check, checksums
from matriarch.backup.postgresql.logical.native import NATIVE
from matriarch.backup.postgresql.recovery.settings import settings
from matriarch.backup.postgresql.recovery.unpacking import spread_packs
from matriarch.common.errors import Corrupt
from matriarch.decide.restore.pitr import Target

U32 = 0xFFFFFFFF


def reference_checksum(page: bytes, block: int) -> int:
    """Compute a page checksum with a literal port of storage/checksum_impl.h."""
    from matriarch.backup.postgresql.basebackup.page_checksums import _OFFSETS

    words = list(struct.unpack("<2048I", page))
    words[2] &= 0xFFFF0000  # pd_checksum counts as zero
    sums = [int(o) for o in _OFFSETS]
    two_rounds_of_zeros = [0] * 64
    for index, value in enumerate(words + two_rounds_of_zeros):
        lane = index % 32
        mixed = sums[lane] ^ value
        sums[lane] = (mixed * 16777619 & U32) ^ mixed >> 17
    folded = block
    for value in sums:
        folded ^= value
    return folded % 65535 + 1


@given(st.binary(min_size=64, max_size=64), st.integers(0, U32))
def test_page_checksum_matches_postgresql(seed: bytes, block: int) -> None:
    page = (seed * 128)[:PAGE]
    reversed_page = bytes(reversed(page))
    blocks = np.array([block, block ^ 1], dtype=np.uint32)
    for library in {NATIVE, None}:  # the native code, if built, and NumPy
        found = checksums(page + reversed_page, blocks, library)
        assert list(found) == [reference_checksum(page, block), reference_checksum(reversed_page, block ^ 1)]


@pytest.mark.parametrize("size", [PAGE - 1, PAGE + 1, 2 * PAGE])
def test_data_size_must_match_block_count(size: int) -> None:
    with pytest.raises(ValueError, match="are not 1 pages"):
        checksums(bytes(size), np.array([1], dtype=np.uint32))


def page_with_checksum(lsn: int, block: int) -> bytes:
    # PageHeaderData: LSN, checksum, flags, lower, upper, special, and page size with layout version.
    head = struct.pack("<IIHHHHHH", lsn >> 32, lsn & U32, 0, 0, 24, 8000, 8192, 8196)
    page = head + bytes(range(256)) * 31 + bytes(PAGE - len(head) - 256 * 31)
    return page[:8] + struct.pack("<H", reference_checksum(page, block)) + page[10:]


@given(st.integers(24, PAGE - 1), st.integers(1, 255))
@example(8191, 74)  # a rare change that leaves the 16-bit checksum the same
def test_changed_byte_in_old_page_is_detected(position: int, mask: int) -> None:
    good = page_with_checksum(0x1000, 7)
    assert check(good, [7], 0x2000).bad == ()
    bad = bytearray(good)
    bad[position] ^= mask
    is_detectable = reference_checksum(bytes(bad), 7) != reference_checksum(good, 7)
    assert check(bytes(good) + bytes(bad), [7, 7], 0x2000).bad == ((1,) if is_detectable else ())
    assert check(bytes(bad), [-1], 0x2000).pages == 0


def test_unused_pages_and_pages_written_during_backup_are_exempt() -> None:
    new = bytearray(page_with_checksum(0x3000, 1))
    new[5000] ^= 1
    found = check(bytes(new) + bytes(PAGE), [1, 2], 0x2000)
    assert (found.bad, found.newest) == ((), 0x3000)


@pytest.mark.parametrize("at", [0, 1, 7, 8, 13, 100, PAGE - 1])
def test_page_marked_unused_must_be_all_zeros(at: int) -> None:
    scribbled = bytes(at) + b"x" + bytes(PAGE - at - 1)
    assert check(scribbled, [2], 0x2000).bad == (0,)


@pytest.mark.parametrize(
    ("path", "excluded"),
    [
        ("postmaster.pid", True),
        ("postmaster.opts", True),
        ("backup_label", True),
        ("standby.signal", True),
        ("recovery.signal", True),
        ("postgresql.auto.conf.tmp", True),
        ("global/pg_control", True),
        ("base/5/pg_internal.init", True),
        ("base/5/pg_internal.init.123", True),
        ("base/5/t3_16384", True),
        ("base/5/t3_16384_fsm.1", True),
        ("base/5/16385", True),
        ("base/5/16385.1", True),
        ("base/5/16385_vm", True),
        ("base/5/16385_init", False),
        ("base/5/16386", False),
        ("base/5/16386_fsm", False),
        ("PG_VERSION", False),
        ("postgresql.conf", False),
        ("global/1262", False),
        ("pg_xact/0000", False),
        ("base/pgsql_tmp5.0", True),
        ("folder/postmaster.pid", False),
        (".s.PGSQL.5432", True),
        (".s.PGSQL.5432.lock", True),
    ],
)
def test_transient_files_are_excluded(path: str, excluded: bool) -> None:
    assert is_excluded(path, lambda other: other == "base/5/16385_init") is excluded


def test_folders_and_relations() -> None:
    assert not includes_contents("pg_wal")
    assert not includes_contents("pg_replslot")
    assert includes_contents("base/5")
    found = relation("base/5/16386_vm.3")
    assert found is not None
    assert dataclasses.astuple(found) == ("16386", "vm", 3)
    assert relation("pg_xact/0000") is None
    assert relation("base/5/PG_VERSION") is None
    assert relation("global/pg_filenode.map") is None


@given(st.lists(st.integers(0, 40), max_size=30), st.integers(1, 12))
def test_every_byte_is_packed_once_and_no_pack_is_too_big(sizes: list[int], limit: int) -> None:
    files = [DataFile(f"f{n}", size, 0, 0o600) for n, size in enumerate(sizes)]
    packed_bytes: dict[str, int] = {}
    for pack in packs(files, limit):
        assert pack
        total = 0
        for part in pack:
            length = part.file.size if part.length is None else part.length
            assert part.offset == packed_bytes.get(part.file.path, 0)
            assert part.offset % limit == 0
            packed_bytes[part.file.path] = part.offset + length
            total += length
        assert total <= limit
    assert packed_bytes == {f.path: f.size for f in files}


def segment_header(timeline: int, segment_size: int) -> bytes:
    """Return the XLogLongPageHeaderData of segment 1 of system 77."""
    magic = 0xD116
    flags = 6  # XLP_LONG_HEADER | XLP_BKP_REMOVABLE
    page_address = 0x1000000
    return struct.pack("<HHIQIxxxxQII", magic, flags, timeline, page_address, 0, 77, segment_size, 8192)


def test_wal_names() -> None:
    size = 16 << 20
    assert wal.segments(1, 0x1000028, 0x1000100, size) == ("000000010000000000000001",)
    assert wal.segments(2, 0xFF000028, 0x1_00000001, size) == ("0000000200000000000000FF", "000000020000000100000000")
    assert wal.segments(1, 0x1000028, 0x2000000, size) == ("000000010000000000000001",)  # ends on the border
    head = segment_header(timeline=1, segment_size=size)
    name = "000000010000000000000001"
    assert wal.find_segment_fault(head, name, size, "77", size) is None
    # The first segment of a timeline begins as a copy of its parent's, never as a later one's.
    assert wal.find_segment_fault(head, "00000002" + name[8:], size, "77", size) is None
    later = segment_header(timeline=2, segment_size=size)
    assert "timeline" in str(wal.find_segment_fault(later, name, size, "77", size))
    assert "different WAL range" in str(wal.find_segment_fault(head, name[:-1] + "2", size, "77", size))
    assert "system" in str(wal.find_segment_fault(head, name, size, "78", size))
    assert "bytes" in str(wal.find_segment_fault(head, name, size - 1, "77", size))
    assert "begin" in str(wal.find_segment_fault(bytes(40), name, size, "77", size))


def test_torn_pg_control_is_detected() -> None:
    content = bytes(n * 7 % 251 for n in range(292))
    intact = (content + struct.pack("<I", 0xB5380F03)).ljust(control_file.SIZE, b"\0")  # the CRC-32C of content
    assert control_file.is_valid(intact)
    assert not control_file.is_valid(intact[:100] + b"\xff" + intact[101:])
    assert not control_file.is_valid(intact[:-1])
    renumbered = control_file.with_identifier(intact, 7412345678901234567)
    assert control_file.is_valid(renumbered)
    assert control_file.system_identifier(renumbered) == "7412345678901234567"
    assert control_file.with_identifier(renumbered, int(control_file.system_identifier(intact))) == intact, (
        "nothing else was changed"
    )
    with pytest.raises(ValueError, match="damaged"):
        control_file.with_identifier(intact[:100] + b"\xff" + intact[101:], 7)


def sample_file_map() -> FileMap:
    def file(path: str, *pieces: Piece) -> File:
        return File(path=path, size=sum(p.size for p in pieces), mtime=1, mode=0o600, pieces=pieces)

    def piece(at: int, size: int) -> Piece:
        return Piece(pack=0, at=at, offset=0, size=size, sha256="00")

    return FileMap(
        version=1,
        backup="abc",
        directories=(Directory(path="global", mode=0o700),),
        files=(
            file("PG_VERSION", piece(0, 3)),
            file("backup_label", piece(3, 5)),
            file("global/pg_control", piece(8, 9)),
        ),
        packs=(Pack(path="physical/abc/000000.pack.zst", object_id=None, stored_size=1, stored_sha256="0", size=17),),
        bad_pages=(),
    )


def test_file_map_round_trips() -> None:
    assert FileMap.from_json(sample_file_map().to_json(), backup="abc") == sample_file_map()


@pytest.mark.parametrize("path", ["../out", "/etc/passwd", "a/../../b", "a//b", "", "nowhere/x", "PG_VERSION", "a\0b"])
def test_file_map_with_unsafe_path_is_refused(path: str) -> None:
    good = sample_file_map()
    extra = File(path=path, size=0, mtime=1, mode=0o600, pieces=())
    with pytest.raises(Corrupt):
        FileMap.from_json(dataclasses.replace(good, files=(*good.files, extra)).to_json(), backup="abc")


def test_maps_whose_pieces_do_not_fit_are_refused() -> None:
    good = sample_file_map()
    for broken in (
        dataclasses.replace(good, backup="other"),
        dataclasses.replace(good, version=3),
        dataclasses.replace(good, packs=()),
        dataclasses.replace(good, packs=(dataclasses.replace(good.packs[0], size=18),)),
        dataclasses.replace(good, files=good.files[:2]),
        dataclasses.replace(good, files=(dataclasses.replace(good.files[0], size=2), *good.files[1:])),
    ):
        with pytest.raises(Corrupt):
            FileMap.from_json(broken.to_json(), backup="abc")


def test_recovery_settings() -> None:
    lines = settings(Target("immediate"), None).splitlines()
    assert "recovery_target = 'immediate'" in lines
    assert "restore_command = 'false'" in lines
    assert "primary_conninfo = ''" in lines
    assert "restore_command = 'cp ''a\\\\b'' %p'" in settings(Target("latest"), "cp 'a\\b' %p").splitlines()
    assert "recovery_target = ''" in settings(Target("latest"), None).splitlines()
    lines = settings(Target("time", "2026-03-01T02:00:00Z"), "fetch", 7).splitlines()
    assert {"recovery_target_time = '2026-03-01 02:00:00+00:00'", "recovery_target_timeline = '7'"} <= set(lines)
    assert sum("recovery_target" in line and not line.endswith("= ''") for line in lines) == 4


@given(st.integers(0, 50), st.integers(1, 8))
def test_workers_restore_non_adjacent_packs(count: int, workers: int) -> None:
    order = spread_packs(range(count), workers)
    assert sorted(order) == list(range(count))
    if count > 2 * workers * workers:  # no two concurrent packs are adjacent
        batches = [order[n : n + workers] for n in range(0, count - workers * workers, workers)]
        assert all(abs(a - b) > 1 for batch in batches for a in batch for b in batch if a != b)
