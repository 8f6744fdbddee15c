"""Test that a WAL file is accepted only if its content matches its name."""

from __future__ import annotations

import struct

import pytest

from matriarch.backup.postgresql.wal_archive.segment import check, zero_after_record
from matriarch.common.errors import Refused
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name
from tests.unit.support.archive_world import SYSTEM, parse_wal_name, wal_segment

NAME = segment_name(3, 7 * SEGMENT_SIZE)
GOOD = wal_segment(3, 7)
HISTORY = b"1\t0/3000148\tno recovery target specified\n2\t0/5000000\tpromoted\n"


def changed(offset: int, form: str, value: int) -> bytes:
    data = bytearray(GOOD)
    struct.pack_into(form, data, offset, value)
    return bytes(data)


@pytest.mark.parametrize(
    ("name", "data"),
    [
        (NAME, GOOD),
        (f"{NAME}.partial", GOOD),
        (NAME, wal_segment(2, 7)),  # the first segment of a timeline begins under its parent's number
        ("00000003.history", HISTORY),
        (f"{NAME}.00000028.backup", b"START WAL LOCATION: 0/7000028 (file 000000030000000000000007)\n"),
    ],
)
def test_valid_file_is_accepted(name: str, data: bytes) -> None:
    check(parse_wal_name(name), data, SYSTEM)


@pytest.mark.parametrize(
    ("label", "name", "data"),
    [
        ("empty", NAME, b""),
        ("cut off", NAME, GOOD[:-1]),
        ("too long", NAME, GOOD + b"x"),
        ("only zeros", NAME, bytes(SEGMENT_SIZE)),
        ("another version", NAME, changed(0, "=H", 0xD10D)),
        ("no long header", NAME, changed(2, "=H", 0)),
        ("a recycled segment", NAME, wal_segment(3, 4)),
        ("another system", NAME, wal_segment(3, 7, system=1)),
        ("a later timeline", NAME, wal_segment(4, 7)),
        ("timeline 0", NAME, wal_segment(0, 7)),
        ("another segment size", NAME, changed(32, "=I", 1 << 20)),
        ("a partial that is cut off", f"{NAME}.partial", GOOD[: 1 << 20]),
        ("an empty history", "00000003.history", b""),
        ("a tombstone", "00000003.history", b"# this number was claimed\n"),
        ("a history of an earlier timeline", "00000002.history", HISTORY),
        ("no history", "00000003.history", b"\xff\xfe"),
        ("no label", f"{NAME}.00000028.backup", b"hello"),
        ("a label without end", f"{NAME}.00000028.backup", b"START WAL LOCATION: " + bytes(2 << 20)),
    ],
)
def test_invalid_file_is_refused(label: str, name: str, data: bytes) -> None:
    with pytest.raises(Refused) as error:
        check(parse_wal_name(name), data, SYSTEM)
    assert error.value.reason == "BadSegment", label
    assert name in str(error.value)


def test_zeroed_partial_segment_is_identical_on_every_member() -> None:
    """Before zeroing, the bytes after the last record differ between members."""
    last = parse_wal_name(segment_name(1, 5 * SEGMENT_SIZE))
    record = struct.pack("=I", 114) + b"r" * 110
    lsn = last.start + 40
    first, second = (bytearray(wal_segment(1, 5)) for _ in range(2))
    for data, rest in ((first, b"old"), (second, b"")):
        data[40 : 40 + 114] = record
        data[9000 : 9000 + len(rest)] = rest
    assert first != second
    zeroed = zero_after_record(last, first, lsn)
    assert zeroed == zero_after_record(last, second, lsn)
    assert zeroed[: 40 + 114] == first[: 40 + 114]
    assert not any(zeroed[40 + 114 :])
    check(parse_wal_name(f"{last.text}.partial"), zeroed, SYSTEM)


@pytest.mark.parametrize("at", [0, 8000, SEGMENT_SIZE - 2, -5])
def test_zeroing_is_refused_if_no_record_starts_at_lsn(at: int) -> None:
    last = parse_wal_name(segment_name(1, 5 * SEGMENT_SIZE))
    with pytest.raises(Refused, match="no shutdown record begins"):
        zero_after_record(last, wal_segment(1, 5), last.start + at)
