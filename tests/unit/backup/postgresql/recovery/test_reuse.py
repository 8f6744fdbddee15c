"""Test how a restore reuses files from another data directory. No server is involved.

Only data that matches the backup is reused, and the bytes written are the bytes that were verified.
"""

from __future__ import annotations

import hashlib
import os
import random
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.backup.postgresql.basebackup.file_map import File, Pack, Piece, pack_runs
from matriarch.backup.postgresql.basebackup.objects import Sealing
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE
from matriarch.backup.postgresql.recovery.file_writer import Writer
from matriarch.backup.postgresql.recovery.merge import Destination, SourcePack, Span, spans
from matriarch.backup.postgresql.recovery.reuse import MIN_CLONE_BYTES, check_directories, copy_pack, opened, parts
from matriarch.common.errors import Refused

SEALING = Sealing(backup_id="x", origin=None, dek=None, encryption=None)  # type: ignore[arg-type]  # nothing is opened
FOLDER = "base/5"
FIRST = "base/5/16384"
SECOND = "base/5/16385"
CONTENT = {FIRST: random.Random(1).randbytes(400 * PAGE), SECOND: random.Random(2).randbytes(3 * PAGE + 100)}
UNTOUCHED = b"\xee"


def make_file(path: str) -> File:
    return File(path=path, size=len(CONTENT[path]), mtime=1, mode=0o600, pieces=())


def make_piece(path: str, pages: list[int], at: int = 0) -> Piece:
    data = b"".join(CONTENT[path][p * PAGE : (p + 1) * PAGE] for p in pages)
    return Piece(
        pack=0,
        at=at,
        offset=pages[0] * PAGE,
        size=len(data),
        sha256=hashlib.sha256(data).hexdigest(),
        runs=pack_runs(np.array(pages, np.uint32)),
    )


def bits(mask: list[bool]) -> bytes:
    return np.packbits(np.array(mask)).tobytes()


class Directories:
    """An old directory with the backed-up files, and a new one whose files contain filler bytes."""

    def __init__(self, folder: Path) -> None:
        self.old = folder / "old"
        self.new = folder / "new"
        for root in (self.old, self.new):
            (root / FOLDER).mkdir(parents=True)
        for path, content in CONTENT.items():
            (self.old / path).write_bytes(content)
            (self.new / path).write_bytes(UNTOUCHED * len(content))

    def source(self, *pieces: tuple[str, list[int], list[bool] | None]) -> SourcePack:
        """Build a pack from (file, pages, mask) tuples. A mask of None selects all pages, and [] selects none."""
        entries = list[tuple[File, Piece]]()
        places = dict[int, Destination]()
        at = 0
        for path, pages, mask in pieces:
            file = make_file(path)
            piece = make_piece(path, pages, at)
            entries.append((file, piece))
            if mask is None or mask:
                places[at] = Destination(file, file.size, None if mask is None else bits(mask))
            at += piece.size
        return SourcePack(
            SEALING, Pack(path="p", object_id=None, stored_size=1, stored_sha256="", size=at), tuple(entries), places
        )

    def reuse(self, source: SourcePack, callback: Callable[[int], None] = lambda _: None) -> int | None:
        def writer(piece: Piece, place: Destination) -> Writer:
            return Writer(self.new, place.file, spans(piece, place))

        with opened(self.old) as old:
            assert old is not None
            return copy_pack(old, source, writer, callback)

    def full_pack(self) -> SourcePack:
        return self.source((FIRST, list(range(400)), None), (SECOND, list(range(4)), None))

    def restored(self, path: str) -> bytes:
        return (self.new / path).read_bytes()


@pytest.fixture
def dirs(tmp_path: Path) -> Directories:
    return Directories(tmp_path)


def test_whole_pack_is_reused(dirs: Directories) -> None:
    assert dirs.reuse(dirs.full_pack()) == sum(map(len, CONTENT.values()))
    assert {path: dirs.restored(path) for path in CONTENT} == CONTENT


def test_only_selected_pages_of_a_piece_are_written(dirs: Directories) -> None:
    pages = [3, 4, 5, 9, 200, 399]
    reused = dirs.reuse(dirs.source((FIRST, pages, [False, True, True, False, True, False]), (SECOND, [0, 1], [])))
    expected = bytearray(UNTOUCHED * len(CONTENT[FIRST]))
    for page in (4, 5, 200):
        expected[page * PAGE : (page + 1) * PAGE] = CONTENT[FIRST][page * PAGE : (page + 1) * PAGE]
    assert reused == 3 * PAGE
    assert dirs.restored(FIRST) == expected
    assert dirs.restored(SECOND) == UNTOUCHED * len(CONTENT[SECOND])


def test_unselected_pieces_may_differ(dirs: Directories) -> None:
    (dirs.old / SECOND).write_bytes(b"")
    assert dirs.reuse(dirs.source((FIRST, [1, 2], None), (SECOND, [0, 1], []))) == 2 * PAGE


def test_file_that_grew_after_backup_is_reused(dirs: Directories) -> None:
    with (dirs.old / FIRST).open("ab") as file:
        file.write(b"more")
    assert dirs.reuse(dirs.full_pack()) == sum(map(len, CONTENT.values()))
    assert dirs.restored(FIRST) == CONTENT[FIRST]


def flip(path: Path, at: int) -> None:
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ 1]))


def behind_a_link(dirs: Directories) -> None:
    """Move the unchanged directory and leave a symbolic link to it."""
    (dirs.old / FOLDER).rename(dirs.old / "elsewhere")
    (dirs.old / FOLDER).symlink_to("../elsewhere")


def linked(dirs: Directories) -> None:
    (dirs.old / FIRST).rename(dirs.old / "elsewhere")
    (dirs.old / FIRST).symlink_to("../../elsewhere")


def replaced(make: Callable[[Path], object]) -> Callable[[Directories], None]:
    def damage(dirs: Directories) -> None:
        (dirs.old / SECOND).unlink()
        make(dirs.old / SECOND)

    return damage


@pytest.mark.parametrize(
    "damage",
    [
        pytest.param(lambda b: flip(b.old / FIRST, 0), id="the first byte"),
        pytest.param(lambda b: flip(b.old / FIRST, 400 * PAGE - 1), id="the last byte"),
        pytest.param(lambda b: flip(b.old / SECOND, 3 * PAGE + 99), id="the last byte of all"),
        pytest.param(lambda b: os.truncate(b.old / FIRST, 400 * PAGE - 1), id="cut by one byte"),
        pytest.param(lambda b: os.truncate(b.old / SECOND, 0), id="empty"),
        pytest.param(lambda b: (b.old / SECOND).unlink(), id="gone"),
        pytest.param(lambda b: (b.old / FOLDER).rename(b.old / "gone"), id="the folder gone"),
        pytest.param(linked, id="a symbolic link"),
        pytest.param(behind_a_link, id="a folder that is a symbolic link"),
        pytest.param(replaced(os.mkfifo), id="a pipe"),
        pytest.param(replaced(Path.mkdir), id="a folder"),
    ],
)
def test_pack_is_not_reused_if_old_data_differs(dirs: Directories, damage: Callable[[Directories], None]) -> None:
    damage(dirs)
    assert dirs.reuse(dirs.full_pack()) is None


def test_reading_stops_at_first_differing_piece(dirs: Directories) -> None:
    flip(dirs.old / SECOND, 0)
    source = dirs.source((SECOND, list(range(4)), None), (FIRST, list(range(400)), None))
    assert dirs.reuse(source) is None
    assert dirs.restored(FIRST) == UNTOUCHED * len(CONTENT[FIRST])


def test_truncated_file_is_detected_before_any_write(dirs: Directories) -> None:
    os.truncate(dirs.old / SECOND, PAGE)
    assert dirs.reuse(dirs.full_pack()) is None
    assert dirs.restored(FIRST) == UNTOUCHED * len(CONTENT[FIRST])


def test_change_after_read_does_not_affect_restored_data(dirs: Directories) -> None:
    """The verified bytes are written, even if the file has changed since."""

    def scribble(_: int) -> None:
        with (dirs.old / FIRST).open("r+b") as file:
            file.write(b"\xaa" * PAGE)

    assert dirs.reuse(dirs.source((FIRST, list(range(400)), None)), scribble) == 400 * PAGE
    assert (dirs.old / FIRST).read_bytes() != CONTENT[FIRST]
    assert dirs.restored(FIRST) == CONTENT[FIRST]


def test_change_before_read_prevents_reuse(dirs: Directories) -> None:
    def scribble(_: int) -> None:
        with (dirs.old / FIRST).open("r+b") as file:
            file.seek(399 * PAGE)
            file.write(b"\xaa" * PAGE)

    assert dirs.reuse(dirs.source((FIRST, list(range(400)), None)), scribble) is None


def test_file_shrinking_during_read_prevents_reuse(dirs: Directories) -> None:
    full_source = dirs.source((FIRST, list(range(400)), None))
    assert dirs.reuse(full_source, lambda _: os.truncate(dirs.old / FIRST, PAGE)) is None


def test_interrupt_from_callback_propagates(dirs: Directories) -> None:
    def end(_: int) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        dirs.reuse(dirs.full_pack(), end)


def test_destination_error_fails_the_restore(dirs: Directories) -> None:
    (dirs.new / FIRST).unlink()
    (dirs.new / FOLDER).rename(dirs.new / "gone")
    with pytest.raises(FileNotFoundError):
        dirs.reuse(dirs.full_pack())


def test_missing_directory_opens_as_none(dirs: Directories) -> None:
    with opened(None) as none, opened(dirs.old / "gone") as missing:
        assert none is None
        assert missing is None


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("data", "data", "overlaps the destination"),
        ("data", "data/new", "overlaps the destination"),
        ("data/base", "data", "overlaps the destination"),
        ("link", "data/new", "overlaps the destination"),
        ("data/../data", "link/new", "overlaps the destination"),
        ("gone", "new", "No such file"),
        ("data/PG_VERSION", "new", "Not a directory"),
        ("data", "database", None),
        ("link", "new", None),
    ],
)
def test_old_directory_must_exist_and_not_overlap_destination(
    tmp_path: Path, old: str, new: str, message: str | None
) -> None:
    (tmp_path / "data" / "base").mkdir(parents=True)
    (tmp_path / "data" / "PG_VERSION").write_text("17")
    (tmp_path / "link").symlink_to("data")
    if message is None:
        check_directories(tmp_path / old, tmp_path / new)
        return
    with pytest.raises(Refused, match=message):
        check_directories(tmp_path / old, tmp_path / new)


@given(
    st.sets(st.integers(0, 399), min_size=1),
    st.integers(0, 399),
    st.sampled_from([512, 4096, PAGE, 1 << 16, 1 << 20]),
    st.data(),
)
def test_parts_cover_the_piece_in_order(drawn: set[int], gap: int, block: int, data: st.DataObject) -> None:
    # Only consecutive pages can be cloned, so mix a contiguous range with scattered pages.
    pages = sorted(drawn | set(range(gap, min(400, gap + 150))))
    piece = make_piece(FIRST, pages)
    file = make_file(FIRST)
    mask = data.draw(st.one_of(st.none(), st.lists(st.booleans(), min_size=len(pages), max_size=len(pages))))
    limit = data.draw(st.one_of(st.just(file.size), st.integers(pages[0] * PAGE + 1, file.size)))
    place = Destination(file, limit, None if mask is None or limit < file.size else bits(mask))
    at = 0
    found = list(parts(piece, place, block))
    for part in found:
        span = part.span
        assert span.at == at
        assert span.size > 0
        first = span.at // PAGE
        last = (span.at + span.size - 1) // PAGE
        assert pages[last] - pages[first] == last - first
        assert span.offset == pages[first] * PAGE + span.at % PAGE
        at += span.size
        if part.clone:
            assert span.size >= MIN_CLONE_BYTES
            assert span.offset % block == span.size % block == 0
    assert at == piece.size
    if any(part.clone for part in found):
        assert sum(span.size for span in spans(piece, place)) == piece.size


def test_long_range_is_cloned_except_for_unaligned_ends() -> None:
    piece = Piece(pack=0, at=0, offset=100, size=400 * PAGE, sha256="")
    place = Destination(make_file(FIRST), 500 * PAGE)
    assert [(p.span, p.clone) for p in parts(piece, place, 4096)] == [
        (Span(0, 3996, 100), False),
        (Span(3996, 799 * 4096, 4096), True),
        (Span(3996 + 799 * 4096, 100, 800 * 4096), False),
    ]
