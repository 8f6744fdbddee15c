"""Read file ranges into one pack, frame by frame, verifying page checksums and computing digests.

A frame is filled from files of any size and checked as a whole, because checking a hundred pages costs about
the same as checking one. Relation files are therefore read before other files (see `order`), which would break the page
alignment within a frame.
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

from matriarch.backup.postgresql.basebackup.exclude import relation
from matriarch.backup.postgresql.basebackup.file_map import Piece, pack_runs
from matriarch.backup.postgresql.basebackup.files.base import ByteRange, DataDirectory, split
from matriarch.backup.postgresql.basebackup.objects import FRAME_BYTES, ObjectWriter
from matriarch.backup.postgresql.basebackup.pack_plan import DataFile, FileRange
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE, PageCheckResult, check

_MAX_REREADS = 5  # Times a page is re-read before it counts as bad. The server may be writing it.
_REREAD_DELAY = 0.02  # Seconds between re-reads. An 8 KiB write takes far less.
_MAX_GROWTH = 1 << 20  # Bytes by which a file other than a relation is followed beyond its size in the walk.


@dataclass(frozen=True, slots=True)
class PageRule:
    """The parameters for verifying pages. None is used instead if the server has no data checksums."""

    start_lsn: int
    segment_blocks: int  # Pages per relation file.


@dataclass(slots=True)
class PageFindings:
    pages: int = 0
    bad: list[str] = field(default_factory=list)
    newest: int = 0  # The highest LSN among the pages that were exempt from verification.
    newest_in: str = ""

    def add(self, result: PageCheckResult, path: str) -> None:
        self.pages += result.pages
        if result.newest > self.newest:
            self.newest = result.newest
            self.newest_in = path


@dataclass(frozen=True, slots=True)
class Part:
    """The piece that was read from one file. Its size is 0 if the file was empty or had been truncated."""

    file: DataFile
    piece: Piece


@dataclass(slots=True)
class _OpenPart:
    stretch: FileRange
    at: int
    digest: Any = field(default_factory=hashlib.sha256)
    size: int = 0


@dataclass(frozen=True, slots=True)
class _Span:
    """A part of the current frame, and where it was read from."""

    growing: _OpenPart
    start: int
    size: int
    position: int  # Offset in the file.
    block: int  # Block number of the first page, or -1 if the span is not verified.


def _byte_ranges(stretch: FileRange) -> Iterator[ByteRange]:
    """Yield what to read. That is nothing for an empty file, so a FIFO that looks like one cannot block the server."""
    file = stretch.file
    if stretch.pages is not None:
        for first, count in _runs(stretch.pages.tolist()):
            yield from split(file.path, first * PAGE, count * PAGE)
    elif stretch.length is not None:
        yield from split(file.path, stretch.offset, stretch.length)
    else:
        # Replay adds the pages that a relation has gained since the walk. It would not repair the cut-off end of a
        # configuration file that was replaced by a longer one.
        growth = _MAX_GROWTH if relation(file.path) is None else 0
        yield from split(file.path, 0, file.size, growth=growth)


def _runs(pages: list[int]) -> Iterator[tuple[int, int]]:
    """Yield the first page and the number of pages of each contiguous run."""
    first = last = pages[0]
    for page in pages[1:]:
        if page != last + 1:
            yield first, last + 1 - first
            first = page
        last = page
    yield first, last + 1 - first


def order(file: DataFile) -> tuple[bool, str]:
    return relation(file.path) is None, file.path


class PackReader:
    """The file reader of one worker. Its buffer is reused for every pack."""

    def __init__(self, pgdata: DataDirectory, rule: PageRule | None, progress: Callable[[int], None]) -> None:
        self._pgdata = pgdata
        self._rule = rule
        self._progress = progress
        self._frame = memoryview(bytearray(FRAME_BYTES))
        self._fill = 0
        self._spans: list[_Span] = []
        self.findings = PageFindings()

    def read(self, number: int, stretches: tuple[FileRange, ...], sink: ObjectWriter) -> list[Part]:
        """Read the ranges into `sink` as pack `number`. Deleted files and truncated ends are skipped."""
        self._fill = 0
        self._spans = []
        parts = []
        at = 0
        all_ranges = (byte_range for stretch in stretches for byte_range in _byte_ranges(stretch))
        with closing(self._pgdata.read(all_ranges)) as contents:
            for stretch in stretches:
                growing = _OpenPart(stretch, at)
                size = self._read_one(contents, growing, sink)
                if size is None:
                    continue  # Dropped since the walk. Replay drops it again.
                at += size
                parts.append((stretch, growing))
        self._flush(sink)
        return [
            Part(
                s.file,
                Piece(
                    pack=number,
                    at=g.at,
                    offset=s.offset,
                    size=g.size,
                    sha256=g.digest.hexdigest(),
                    runs=None if s.pages is None or not g.size else pack_runs(s.pages[: -(-g.size // PAGE)]),
                ),
            )
            for s, g in parts
        ]

    def _read_one(self, contents: Iterator[bytes | None], growing: _OpenPart, sink: ObjectWriter) -> int | None:
        """Take one file's ranges from `contents`. Return the number of bytes, or None if the file is missing."""
        first_block = None
        if self._rule is not None and (fork := relation(growing.stretch.file.path)) is not None:
            first_block = fork.segment * self._rule.segment_blocks
            if self._fill % PAGE:
                self._flush(sink)
        total = 0
        is_missing = False
        has_ended = False
        for byte_range in _byte_ranges(growing.stretch):
            content = next(contents)
            if has_ended:
                continue  # A truncated file may have grown again, but a piece cannot have a hole. Replay adds the rest.
            if content is None:
                is_missing = total == 0
                has_ended = True
                continue
            self._append(memoryview(content), byte_range.offset, first_block, growing, sink)
            total += len(content)
            has_ended = len(content) < byte_range.length
        return None if is_missing else total

    def _append(
        self, content: memoryview, position: int, first_block: int | None, growing: _OpenPart, sink: ObjectWriter
    ) -> None:
        """Copy the bytes from `position` of a file into frames. `first_block` is None unless its pages are verified."""
        while content:
            if self._fill == FRAME_BYTES:
                self._flush(sink)
            count = min(len(content), FRAME_BYTES - self._fill)
            self._frame[self._fill : self._fill + count] = content[:count]
            block = first_block + position // PAGE if first_block is not None and position % PAGE == 0 else -1
            self._spans.append(_Span(growing, self._fill, count, position, block))
            self._fill += count
            position += count
            content = content[count:]

    def _flush(self, sink: ObjectWriter) -> None:
        if not self._fill:
            return
        if self._rule is not None:
            self._check_pages(self._rule)
        for span in self._spans:
            span.growing.digest.update(self._frame[span.start : span.start + span.size])
            span.growing.size += span.size
        sink.write(self._frame[: self._fill])
        self._progress(self._fill)
        self._fill = 0
        self._spans = []

    def _check_pages(self, rule: PageRule) -> None:
        """Verify all complete pages of the frame in one batch."""
        blocks = [-1] * (self._fill // PAGE)
        owner: dict[int, _Span] = {}
        for span in self._spans:
            if span.block >= 0 and span.start % PAGE == 0:
                for n in range(span.size // PAGE):
                    blocks[span.start // PAGE + n] = span.block + n
                    owner[span.start // PAGE + n] = span
        if not owner:
            return
        result = check(self._frame[: len(blocks) * PAGE], blocks, rule.start_lsn)
        self.findings.add(result, owner[next(iter(owner))].growing.stretch.file.path)
        for index in result.bad:
            self._reread_page(index, blocks[index], owner[index], rule)

    def _reread_page(self, index: int, block: int, span: _Span, rule: PageRule) -> None:
        """Re-read a page until it verifies, or else record it as bad. The backup stores the last version read."""
        page = self._frame[index * PAGE : (index + 1) * PAGE]
        position = span.position + index * PAGE - span.start
        path = span.growing.stretch.file.path
        for _ in range(_MAX_REREADS):
            time.sleep(_REREAD_DELAY)
            (fresh,) = self._pgdata.read([ByteRange(path, position, PAGE)])
            if fresh is None or len(fresh) != PAGE:
                return  # Dropped or truncated in the meantime. Replay does that again.
            page[:] = fresh
            if not check(page, [block], rule.start_lsn).bad:
                return
        self.findings.bad.append(f"{path} block {block}")
