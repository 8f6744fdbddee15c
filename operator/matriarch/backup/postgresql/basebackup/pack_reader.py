"""Read file ranges into one pack, frame by frame, verifying page checksums and computing digests.

A frame is filled directly from files of any size and checked as a whole, because checking a hundred pages costs about
the same as checking one. Relation files are therefore read before other files (see `order`), which would break the page
alignment within a frame.
"""

from __future__ import annotations

import hashlib
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from matriarch.backup.postgresql.basebackup import stripes
from matriarch.backup.postgresql.basebackup.exclude import relation
from matriarch.backup.postgresql.basebackup.file_map import Piece, pack_runs
from matriarch.backup.postgresql.basebackup.objects import FRAME_BYTES, ObjectWriter
from matriarch.backup.postgresql.basebackup.pack_plan import DataFile, FileRange
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE, PageCheckResult, check
from matriarch.backup.postgresql.basebackup.safe_open import open_inside

_MAX_REREADS = 5  # Times a page is re-read before it counts as bad. The server may be writing it.
_REREAD_DELAY = 0.02  # Seconds between re-reads. An 8 KiB write takes far less.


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


def _runs(fd: int, stretch: FileRange) -> Iterator[tuple[int, int]]:
    """Yield the offset and length of each contiguous range to read."""
    if stretch.pages is None:
        yield stretch.offset, os.fstat(fd).st_size if stretch.length is None else stretch.length
        return
    begin = last = int(stretch.pages[0])
    for page in stretch.pages[1:].tolist():
        if page != last + 1:
            yield begin * PAGE, (last + 1 - begin) * PAGE
            begin = page
        last = page
    yield begin * PAGE, (last + 1 - begin) * PAGE


def order(file: DataFile) -> tuple[bool, str]:
    return relation(file.path) is None, file.path


class PackReader:
    """The file reader of one worker. Its buffer is reused for every pack."""

    def __init__(self, root: Path, rule: PageRule | None, progress: Callable[[int], None]) -> None:
        self._root = root
        self._rule = rule
        self._progress = progress
        self._frame = memoryview(bytearray(FRAME_BYTES))
        self._stripe_buffer = bytearray()  # allocated on first use
        self._fill = 0
        self._spans: list[_Span] = []
        self.findings = PageFindings()

    def read(self, number: int, stretches: tuple[FileRange, ...], sink: ObjectWriter) -> list[Part]:
        """Read the ranges into `sink` as pack `number`. Deleted files and truncated ends are skipped."""
        if stripes.applies(number, stretches) and (striped := self._read_striped(number, stretches[0], sink)):
            return striped
        self._fill = 0
        self._spans = []
        parts = []
        at = 0
        for stretch in stretches:
            growing = _OpenPart(stretch, at)
            try:
                fd = open_inside(self._root, stretch.file.path)
            except FileNotFoundError:
                continue  # Dropped since the walk. Replay drops it again.
            try:
                at += self._read_one(fd, growing, sink)
            finally:
                os.close(fd)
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

    def _read_striped(self, number: int, stretch: FileRange, sink: ObjectWriter) -> list[Part]:
        """Return no parts, with nothing written or counted, if the range must be read in order."""
        rule = self._rule
        fork = relation(stretch.file.path)
        checks = []

        def is_valid(frame: memoryview, position: int) -> bool:
            if rule is None or fork is None:
                return True
            first = fork.segment * rule.segment_blocks + position // PAGE
            checks.append(check(frame, range(first, first + len(frame) // PAGE), rule.start_lsn))
            return not checks[-1].bad

        self._stripe_buffer = self._stripe_buffer or bytearray(stripes.BUFFER)
        found = stripes.read(self._root, stretch, self._stripe_buffer, is_valid, sink.compress)
        if found is None:
            return []
        for result in checks:
            self.findings.add(result, stretch.file.path)
        parts = []
        for index, stripe in enumerate(found):
            while stripe.frames:
                sink.write_compressed(stripe.frames.pop(0), FRAME_BYTES)
                self._progress(FRAME_BYTES)
            at = index * stripes.STRIPE
            piece = Piece(pack=number, at=at, offset=stretch.offset + at, size=stripes.STRIPE, sha256=stripe.sha256)
            parts.append(Part(stretch.file, piece))
        return parts

    def _read_one(self, fd: int, growing: _OpenPart, sink: ObjectWriter) -> int:
        stretch = growing.stretch
        part = relation(stretch.file.path) if self._rule is not None else None
        first = part.segment * self._rule.segment_blocks if part is not None and self._rule is not None else -1
        if part is not None and self._fill % PAGE:
            self._flush(sink)
        total = 0
        for begin, length in _runs(fd, stretch):
            position = begin
            remaining = length
            while remaining:
                if self._fill == FRAME_BYTES:
                    self._flush(sink)
                buffer = self._frame[self._fill : self._fill + min(remaining, FRAME_BYTES - self._fill)]
                count = os.preadv(fd, [buffer], position)
                if not count:
                    return total  # The file was truncated.
                block = first + position // PAGE if part is not None and position % PAGE == 0 else -1
                self._spans.append(_Span(growing, self._fill, count, position, block))
                self._fill += count
                position += count
                total += count
                remaining -= count
        return total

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
            fresh = bytearray(PAGE)
            try:
                with os.fdopen(open_inside(self._root, path), "rb", buffering=0) as file:
                    if os.preadv(file.fileno(), [fresh], position) != PAGE:
                        return  # Truncated in the meantime. Replay truncates it again.
            except FileNotFoundError:
                return
            page[:] = fresh
            if not check(page, [block], rule.start_lsn).bad:
                return
        self.findings.bad.append(f"{path} block {block}")
