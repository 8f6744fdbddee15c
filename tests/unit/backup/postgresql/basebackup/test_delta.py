"""Test the pure parts of incremental backups: parsing WAL summaries, choosing pages to read, and merging chains."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

import google_crc32c
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from matriarch.backup.postgresql.basebackup.delta import (
    Delta,
    ParentFile,
    balanced_pack_size,
    plan_relation_delta,
    split_into_packs,
)
from matriarch.backup.postgresql.basebackup.file_map import Directory, File, FileMap, Pack, Piece, pack_runs, unpack
from matriarch.backup.postgresql.basebackup.objects import Sealing
from matriarch.backup.postgresql.basebackup.pack_plan import DataFile
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE
from matriarch.backup.postgresql.basebackup.wal_summaries import NO_LIMIT, Changes
from matriarch.backup.postgresql.recovery.merge import Destination, Merge, spans
from matriarch.common.errors import Corrupt

SEGMENT = 131072  # pages


def crc32c(data: bytes) -> int:
    """CRC-32C by its definition, independent of the library that the product uses."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def test_crc32c() -> None:
    assert crc32c(b"123456789") == 0xE3069283  # RFC 3720's check value
    data = bytes(n * n % 251 for n in range(8193))
    for size in (0, 1, 8191, 8192, 8193):
        assert google_crc32c.value(data[:size]) == crc32c(data[:size])


class Entry(NamedTuple):
    """The changes to one relation fork in a WAL summary."""

    tablespace: int = 1663  # pg_default
    database: int = 5
    relation: int = 16384
    fork: int = 0
    limit: int = NO_LIMIT  # the number of pages to which the fork was truncated
    pages: Iterable[int] = ()


def summary(entries: Iterable[Entry]) -> bytes:
    """Encode a summary as blkreftable.c does: dense chunks as bitmaps, and sparse ones as arrays."""
    encoded = struct.pack("<I", 0x652B137B)  # BLOCKREFTABLE_MAGIC
    for space, database, node, fork, limit, pages in sorted(entries):
        chunks: dict[int, list[int]] = {}
        for page in pages:
            chunks.setdefault(page >> 16, []).append(page & 0xFFFF)
        count = max(chunks, default=-1) + 1
        parts = []
        for n in range(count):
            chunk = chunks.get(n, [])
            if len(chunk) < 4096:
                parts.append(np.array(chunk, "<u2"))
            else:
                flags = np.zeros(1 << 16, np.uint8)
                flags[chunk] = 1
                parts.append(np.packbits(flags, bitorder="little").view("<u2"))
        encoded += struct.pack("<IIIiII", space, database, node, fork, limit, count)
        encoded += np.array([len(p) for p in parts], "<u2").tobytes() + b"".join(p.tobytes() for p in parts)
    encoded += bytes(24)  # an all-zero entry ends the list
    return encoded + struct.pack("<I", crc32c(encoded))


page_sets = st.one_of(
    st.sets(st.integers(0, 200_000), max_size=20),
    st.builds(
        lambda first, count, step: set(range(first, first + count * step, step)),
        st.integers(0, 100_000),
        st.integers(0, 9000),
        st.integers(1, 3),
    ),
)


@settings(max_examples=40, deadline=None)
@given(st.lists(page_sets, min_size=1, max_size=4), st.integers(0, 150_000), st.integers(1, 150_000))
def test_changes_are_the_union_of_all_summaries(touched: list[set[int]], first: int, length: int) -> None:
    changes = Changes()
    for pages in touched:
        changes.add(summary([Entry(pages=pages), Entry(fork=2, pages={7})]))
    fork = changes.of(5, 16384)
    assert fork is not None
    expected = {p for pages in touched for p in pages if first <= p < first + length}
    assert fork.pages(first, first + length).tolist() == sorted(expected)
    assert changes.of(5, 16385) is None
    assert not changes.is_new(5)


@pytest.mark.parametrize("extra", [0, 1, 2, 5000])
@pytest.mark.parametrize("first", [1, 4000, 4095, 5000])
def test_sparse_summaries_merge_into_a_bitmap(first: int, extra: int) -> None:
    """Page numbers from several summaries become a bitmap once they outnumber the bitmap's words."""
    changes = Changes()
    all_pages: set[int] = set()
    for pages in (set(range(first)), set(range(2048, 6143 + extra)), {9, 65_535}):
        changes.add(summary([Entry(pages=pages)]))
        all_pages |= pages
    fork = changes.of(5, 16384)
    assert fork is not None
    assert fork.pages(0, 65_536).tolist() == sorted(all_pages)


def test_truncation_limits_and_new_databases_are_recorded() -> None:
    changes = Changes()
    changes.add(
        summary(
            [
                Entry(relation=9, limit=40),
                Entry(tablespace=1664, database=0, relation=1262, pages={3}),
                Entry(database=6, relation=0, limit=0),
            ]
        )
    )
    changes.add(summary([Entry(relation=9, limit=50, pages={60}), Entry(tablespace=1700, relation=10, pages={1})]))
    truncated = changes.of(5, 9)
    shared = changes.of(0, 1262)
    assert truncated is not None
    assert shared is not None
    assert (truncated.limit, shared.limit) == (40, NO_LIMIT)
    assert changes.is_new(6)
    assert changes.of(5, 10) is None  # another tablespace


@given(st.data())
def test_a_summary_that_was_altered_anywhere_is_refused(data: st.DataObject) -> None:
    good = summary([Entry(pages=set(range(40))), Entry(relation=16386, limit=3, pages={1, 2})])
    Changes().add(good)
    at = data.draw(st.integers(0, len(good) - 1))
    bad = bytearray(good)
    bad[at] ^= data.draw(st.integers(1, 255))
    for broken in (bytes(bad), good[:at], good + b"\0"):
        with pytest.raises(ValueError, match=r"checksum|begin|truncated|trailing"):
            Changes().add(broken)


def data_file(path: str, pages: int) -> DataFile:
    return DataFile(path, size=pages * PAGE, mtime=1, mode=0o600)


def changed(limit: int, pages: set[int], node: int = 16384) -> Changes:
    changes = Changes()
    changes.add(summary([Entry(relation=node, limit=limit, pages=pages)]))
    return changes


PATH = "base/5/16384"


@pytest.mark.parametrize(
    ("path", "parent_pages", "current_pages", "limit", "touched", "pages", "inherits"),
    [
        pytest.param(PATH, 100, 100, NO_LIMIT, {3, 7}, [3, 7], 100, id="touched"),
        pytest.param(PATH, 100, 100, NO_LIMIT, set(), [], 100, id="untouched"),
        pytest.param(PATH, 100, 102, NO_LIMIT, {3}, [3, 100, 101], 100, id="extended, including unlogged pages"),
        pytest.param(PATH, 100, 40, 40, {3, 70}, [3], 40, id="truncated"),
        pytest.param(PATH, 100, 50, 40, {3, 45}, [3, *range(40, 50)], 40, id="truncated and extended again"),
        pytest.param(PATH, 100, 100, 0, {3}, None, None, id="recreated with the same number"),
        pytest.param(PATH, 100, 100, NO_LIMIT, set(range(95)), None, None, id="nearly all of it"),
        pytest.param(PATH, None, 100, NO_LIMIT, {3}, None, None, id="not in the parent"),
        pytest.param(PATH, 0, 100, NO_LIMIT, {3}, None, None, id="empty in the parent"),
        pytest.param(PATH, 100, 0, 0, set(), None, None, id="empty now"),
        pytest.param(f"{PATH}_vm", 100, 100, NO_LIMIT, {3}, None, None, id="another fork"),
        pytest.param("base/5/16384.1", 100, 100, NO_LIMIT, {3, SEGMENT + 4}, [4], 100, id="the second segment"),
        pytest.param("base/5/16384.1", 100, 60, SEGMENT + 50, set(), list(range(50, 60)), 50, id="cut in the second"),
        pytest.param("base/5/16384.1", 100, 100, SEGMENT, set(), None, None, id="cut before the second"),
        pytest.param("base/5/PG_VERSION", 1, 1, NO_LIMIT, set(), None, None, id="no relation"),
    ],
)
def test_pages_to_read(
    path: str,
    parent_pages: int | None,
    current_pages: int,
    limit: int,
    touched: set[int],
    pages: list[int] | None,
    inherits: int | None,
) -> None:
    parent_files = {} if parent_pages is None else {path: ParentFile(parent_pages * PAGE, None)}
    delta = plan_relation_delta(data_file(path, current_pages), parent_files, changed(limit, touched), SEGMENT)
    if pages is None:
        assert delta is None
    else:
        assert delta is not None
        assert (delta.pages.tolist(), delta.inherits) == (pages, (inherits or 0) * PAGE)


def test_a_new_database_and_odd_sizes_are_read_whole() -> None:
    parent_files = {PATH: ParentFile(100 * PAGE, None), "global/1262": ParentFile(2 * PAGE, None)}
    changes = Changes()
    changes.add(summary([Entry(relation=0, limit=0)]))
    assert plan_relation_delta(data_file(PATH, 100), parent_files, changes, SEGMENT) is None
    shared = plan_relation_delta(data_file("global/1262", 2), parent_files, changes, SEGMENT)
    assert shared is not None
    assert not len(shared.pages)
    assert (
        plan_relation_delta(
            DataFile(PATH, size=100 * PAGE - 1, mtime=1, mode=0o600), parent_files, changed(NO_LIMIT, set()), SEGMENT
        )
        is None
    )
    assert (
        plan_relation_delta(data_file(PATH, 100), {PATH: ParentFile(77, None)}, changed(NO_LIMIT, set()), SEGMENT)
        is None
    )


ascending = st.sets(st.integers(0, 300), min_size=1, max_size=60).map(lambda s: np.array(sorted(s), np.uint32))


@given(ascending)
def test_page_runs_round_trip(pages: np.ndarray[tuple[int], np.dtype[np.uint32]]) -> None:
    runs = pack_runs(pages)
    if runs is None:
        assert pages.tolist() == list(range(int(pages[0]), int(pages[-1]) + 1))
    else:
        assert (unpack(runs, len(pages)) + int(pages[0])).tolist() == pages.tolist()
        with pytest.raises(ValueError, match="page ranges"):
            unpack(runs, len(pages) + 1)


@pytest.mark.parametrize(
    "runs", ["", "0", "1 1", "0 1 0 1", "0 2 -1 1", "0 0 1 3", "0 x", "0 3 99999999999 1", "0 4 1 -1"]
)
def test_invalid_page_runs_are_refused(runs: str) -> None:
    with pytest.raises(ValueError, match=r"page ranges|invalid literal"):
        unpack(runs, 3 if runs != "0 3 99999999999 1" else 4)


@given(st.lists(ascending, max_size=6), st.integers(1, 9))
def test_every_page_is_in_exactly_one_pack(sets: list[np.ndarray[tuple[int], np.dtype[np.uint32]]], limit: int) -> None:
    deltas = [Delta(data_file(f"base/5/{n}", 400), pages, 400 * PAGE) for n, pages in enumerate(sets)]
    packed_pages: dict[str, list[int]] = {}
    for pack in split_into_packs(deltas, limit * PAGE):
        assert sum(s.length or 0 for s in pack) <= limit * PAGE
        for part in pack:
            assert part.pages is not None
            assert part.offset == part.pages[0] * PAGE
            assert part.length == len(part.pages) * PAGE
            packed_pages.setdefault(part.file.path, []).extend(part.pages.tolist())
    assert packed_pages == {d.file.path: d.pages.tolist() for d in deltas}


# A chain lists the pages of one file that each backup holds. Merging must equal applying the backups in order.
links = st.lists(
    st.tuples(st.integers(1, 40), st.integers(0, 40), st.sets(st.integers(0, 39), max_size=40), st.integers(1, 8)),
    min_size=1,
    max_size=6,
)
SEALING = Sealing(backup_id="x", origin=None, dek=None, encryption=None)  # type: ignore[arg-type]  # nothing is opened


def link(number: int, size: int, inherits: int, pages: list[int], per_piece: int) -> FileMap:
    pieces = []
    at = 0
    for start in range(0, len(pages), per_piece):
        chunk = np.array(pages[start : start + per_piece], np.uint32)
        pieces.append(
            Piece(pack=0, at=at, offset=int(chunk[0]) * PAGE, size=len(chunk) * PAGE, sha256="", runs=pack_runs(chunk))
        )
        at += len(chunk) * PAGE
    file = File(path=PATH, size=size * PAGE, mtime=1, mode=0o600, pieces=tuple(pieces), inherits=inherits * PAGE)
    pack = Pack(path=f"{number}", object_id=None, stored_size=1, stored_sha256="", size=at)
    return FileMap(
        version=2, backup=str(number), directories=(), files=(file,), packs=(pack,) if at else (), bad_pages=()
    )


@given(links)
def test_merged_chain_has_newest_version_of_each_page(
    drawn: list[tuple[int, int, set[int], int]],
) -> None:
    chain = []
    content = list[tuple[int, int] | None]()
    for number, (size, requested, pages, per_piece) in enumerate(drawn):
        inherits = 0 if number == 0 else min(requested, size)
        stored_pages = [p for p in sorted(pages) if p < size]
        chain.append(link(number, size, inherits, stored_pages, per_piece))
        before = content[:inherits] + [None] * (inherits - len(content[:inherits]))
        content = before + [None] * (size - inherits)
        for page in stored_pages:
            content[page] = (number, page)
    merge = Merge(chain[-1])
    restored: list[tuple[int, int] | None] = [None] * drawn[-1][0]
    for number in reversed(range(len(chain))):
        for source in merge.add(SEALING, chain[number]):
            for _, piece in source.pieces:
                place = source.places.get(piece.at)
                if place is None:
                    continue
                numbers = piece.pages()
                for span in spans(piece, place):
                    for n in range(span.size // PAGE):
                        page = span.offset // PAGE + n
                        assert numbers[span.at // PAGE + n] == page
                        assert restored[page] is None  # no page is written twice
                        restored[page] = (number, page)
    assert merge.is_complete
    assert restored == content


def test_file_with_partial_last_page_is_fully_inherited() -> None:
    size = 2 * PAGE + 100
    old = Piece(pack=0, at=0, offset=0, size=size, sha256="")
    full = FileMap(
        version=1,
        backup="f",
        directories=(),
        bad_pages=(),
        files=(File(path="x", size=size, mtime=1, mode=0o600, pieces=(old,)),),
        packs=(Pack(path="p", object_id=None, stored_size=1, stored_sha256="", size=size),),
    )
    newest = File(path="x", size=size, mtime=2, mode=0o600, pieces=(), inherits=size, sha256="d")
    incremental = FileMap(version=2, backup="i", directories=(), bad_pages=(), files=(newest,), packs=())
    merge = Merge(incremental)
    assert merge.add(SEALING, incremental) == []
    (source,) = merge.add(SEALING, full)
    assert [(s.at, s.size, s.offset) for s in spans(old, source.places[0])] == [(0, size, 0)]
    assert source.places[0].file.mtime == 2


def test_a_parent_without_the_file_is_refused() -> None:
    merge = Merge(link(1, size=10, inherits=10, pages=[], per_piece=1))
    merge.add(SEALING, link(1, size=10, inherits=10, pages=[], per_piece=1))
    with pytest.raises(ValueError, match=PATH):
        merge.add(SEALING, FileMap(version=1, backup="0", directories=(), files=(), packs=(), bad_pages=()))


def test_a_map_of_version_1_inherits_nothing() -> None:
    control = [File(path=p, size=0, mtime=1, mode=0o600, pieces=()) for p in ("PG_VERSION", "backup_label")]
    control.append(File(path="global/pg_control", size=0, mtime=1, mode=0o600, pieces=()))
    inheriting = File(path="x", size=9, mtime=1, mode=0o600, pieces=(), inherits=9)
    folder = (Directory(path="global", mode=0o700),)
    file_map = FileMap(version=2, backup="b", directories=folder, files=(*control, inheriting), packs=(), bad_pages=())
    assert FileMap.from_json(file_map.to_json(), backup="b") == file_map
    full = replace(file_map, version=1, files=tuple(control))
    assert not any(word in full.to_json() for word in (b"inherits", b"runs", b"sha256"))  # older programs read it
    for broken in (
        replace(file_map, version=1),
        replace(file_map, version=3),
        replace(file_map, files=(*control, replace(inheriting, size=8))),
    ):
        with pytest.raises(Corrupt):
            FileMap.from_json(broken.to_json(), backup="b")


def test_piece_without_selected_pages_writes_nothing() -> None:
    file = File(path="x", size=PAGE, mtime=1, mode=0o600, pieces=())
    piece = Piece(pack=0, at=0, offset=0, size=PAGE, sha256="")
    assert spans(piece, Destination(file, PAGE, bits=b"\x00")) == []


@pytest.mark.parametrize(("mebibytes", "expected"), [(0, []), (3, [3]), (80, [40, 40]), (132, [33, 33, 33, 33])])
def test_two_workers_get_equal_shares_of_the_changed_pages(mebibytes: int, expected: list[int]) -> None:
    deltas = [
        Delta(
            DataFile("base/1/2", size=1 << 30, mtime=0, mode=0o600),
            np.arange(mebibytes * 128, dtype=np.uint32),
            1 << 30,
        )
    ]
    packs = split_into_packs(deltas, balanced_pack_size(deltas, workers=2))
    assert [part.length for (part,) in packs] == [size << 20 for size in expected]
