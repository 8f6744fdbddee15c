"""Merge a backup chain, so that each page of each file comes from the newest backup that contains it. Pure.

The maps are processed from the newest backup to the full one, and each page is assigned to the first backup that has
it. Only the needed pieces of each map are kept, plus one bit per page for files that are still incomplete. A restore
can then read packs in parallel and in any order, write every page once, and skip packs that are entirely superseded.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from itertools import pairwise

import numpy as np
import numpy.typing as npt

from matriarch.backup.postgresql.basebackup.file_map import File, FileMap, Pack, Piece
from matriarch.backup.postgresql.basebackup.objects import Sealing
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE

Flags = npt.NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class Destination:
    """Where a piece is written: into `file`, only below offset `limit`, and only the pages that are set in `bits`."""

    file: File
    limit: int
    bits: bytes | None = None  # None means all pages.


@dataclass(frozen=True, slots=True)
class Span:
    """The `size` bytes at `at` in a piece, which belong at `offset` in the file."""

    at: int
    size: int
    offset: int


@dataclass(frozen=True, slots=True)
class SourcePack:
    """A pack to read. `places` is keyed by each piece's offset in the pack. Pieces without an entry are not needed."""

    sealing: Sealing
    pack: Pack
    pieces: tuple[tuple[File, Piece], ...]
    places: Mapping[int, Destination]


def spans(piece: Piece, destination: Destination) -> list[Span]:
    """Return the parts of the piece to write, with their file offsets, in piece order."""
    if piece.runs is None and destination.bits is None:
        return [Span(0, min(piece.size, destination.limit - piece.offset), piece.offset)]
    pages = piece.pages()
    index = np.arange(len(pages))
    if destination.bits is not None:
        index = index[_flags(destination.bits, len(pages))]
    pages = pages[index]
    breaks = np.flatnonzero((np.diff(index) != 1) | (np.diff(pages) != 1)) + 1
    starts = [0, *breaks.tolist()] if len(index) else []
    spans = []
    for start, stop in pairwise([*starts, len(index)]):  # There are no pairs if no page is needed.
        at = int(index[start]) * PAGE
        offset = int(pages[start]) * PAGE
        size = min((stop - start) * PAGE, piece.size - at, destination.limit - offset)
        spans.append(Span(at, size, offset))
    return spans


class _IncompleteFile:
    """An incomplete file. Some pages in its first `limit` bytes have no source yet."""

    def __init__(self, file: File) -> None:
        self.file = file
        self.limit = file.size
        self._bits: bytes | None = None  # Bitmap of the pages that have a source, or None if no page has one.
        self._page_count = -(-file.size // PAGE)

    def take(self, piece: Piece) -> Destination | None:
        """Assign to this piece those of its pages that have no source yet. Return None if there are none."""
        if piece.offset >= self.limit:
            return None
        pages = piece.pages()
        needed: Flags = pages * PAGE < self.limit
        assigned = (
            _flags(self._bits, self._page_count) if self._bits is not None else np.zeros(self._page_count, np.bool_)
        )
        needed[needed] = ~assigned[pages[needed]]
        if not needed.any():
            return None
        assigned[pages[needed]] = True
        self._bits = _packed(assigned)
        return Destination(self.file, self.limit, None if needed.all() else _packed(needed))

    def inherit(self, limit: int) -> bool:
        """Limit what the parent may supply to the first `limit` bytes. Return whether any page still needs a source."""
        self.limit = min(self.limit, limit)
        count = -(-self.limit // PAGE)
        return count > 0 and (self._bits is None or not _flags(self._bits, self._page_count)[:count].all())


class Merge:
    """A merge in progress. Create it with the newest backup's map, then `add` that map, its parent's, and so on."""

    def __init__(self, newest: FileMap) -> None:
        self._incomplete_files = {f.path: _IncompleteFile(f) for f in newest.files}

    @property
    def is_complete(self) -> bool:
        """Return whether every page has a source, so that no further parent is needed."""
        return not self._incomplete_files

    def add(self, sealing: Sealing, contents: FileMap) -> list[SourcePack]:
        """Return the needed packs of this backup. Raises ValueError if it lacks a file that a later backup inherits."""
        files = {f.path: f for f in contents.files}
        destinations: dict[int, dict[int, Destination]] = {}
        incomplete = {}
        for path, state in self._incomplete_files.items():
            file = files.get(path)
            if file is None:
                raise ValueError(f"it lacks {path}, which a later incremental backup depends on")
            for piece in file.pieces:
                if (destination := state.take(piece)) is not None:
                    destinations.setdefault(piece.pack, {})[piece.at] = destination
            if state.inherit(file.inherits):
                incomplete[path] = state
        self._incomplete_files = incomplete
        by_pack = contents.by_pack()
        return [SourcePack(sealing, contents.packs[n], by_pack[n], destinations[n]) for n in sorted(destinations)]


def all_packs(sealing: Sealing, contents: FileMap) -> list[SourcePack]:
    """Return all packs of one backup with no destinations, for verification."""
    by_pack = contents.by_pack()
    return [SourcePack(sealing, pack, by_pack.get(n, ()), {}) for n, pack in enumerate(contents.packs)]


def _packed(flags: Flags) -> bytes:
    return np.packbits(flags).tobytes()


def _flags(bits: bytes, count: int) -> Flags:
    return np.unpackbits(np.frombuffer(bits, np.uint8), count=count).astype(np.bool_)
