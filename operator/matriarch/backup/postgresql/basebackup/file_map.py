"""The file map of a physical backup, which lists every file and where its bytes are stored. Pure.

The map is stored beside the packs. It is written before the manifest, which records its digest. Sizes and offsets are
in bytes, and times are in seconds.

An incremental backup uses version 2, in which a file may inherit data from the same file in the parent, and a piece may
hold non-consecutive pages. Full backups stay at version 1, so that older releases can read them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Self

import msgspec
import numpy as np
import numpy.typing as npt

from matriarch.backup.postgresql.basebackup.exclude import CONTROL
from matriarch.backup.postgresql.basebackup.page_checksums import PAGE
from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason
from matriarch.common.records import Record

VERSION = 1
INCREMENTAL = 2


class Piece(Record, kw_only=True, omit_defaults=True):
    """A part of a file. The `size` bytes at `at` in the pack's plaintext belong at `offset` in the file.

    With `runs`, the piece is a sequence of pages from several places in the file, the first at `offset`. `runs` holds
    space-separated decimal pairs, counted from `offset`: how many pages to skip, and how many the piece supplies next.
    """

    pack: int
    at: int
    offset: int
    size: int
    sha256: str
    runs: str | None = None

    def pages(self) -> npt.NDArray[np.int64]:
        """Return the number of each page within the file. Raises ValueError if `runs` is invalid."""
        first = self.offset // PAGE
        count = -(-self.size // PAGE)
        if self.runs is None:
            return np.arange(first, first + count)
        return first + unpack(self.runs, count)

    @property
    def end(self) -> int:
        """Return the file offset just past the piece's last byte."""
        if self.runs is None:
            return self.offset + self.size
        return int(self.pages()[-1]) * PAGE + (self.size - 1) % PAGE + 1


def pack_runs(pages: npt.NDArray[np.uint32]) -> str | None:
    """Encode ascending page numbers as a piece's `runs`. Return None if they are consecutive."""
    breaks = np.flatnonzero(np.diff(pages) != 1) + 1
    if not len(breaks):
        return None
    starts = np.concatenate(([0], breaks))
    lengths = np.diff(np.concatenate((starts, [len(pages)])))
    begins = pages[starts].astype(np.int64) - int(pages[0])
    gaps = begins - np.concatenate(([0], (begins + lengths)[:-1]))
    return " ".join(map(str, np.column_stack((gaps, lengths)).ravel().tolist()))


def unpack(runs: str, count: int) -> npt.NDArray[np.int64]:
    """Decode `runs` into `count` page numbers, counted from 0. Raises ValueError."""
    numbers = [int(word) for word in runs.split(" ")]
    gaps = numbers[0::2]
    lengths = numbers[1::2]
    # Check the bounds before allocating arrays, because the input may contain arbitrarily large numbers.
    fits = len(gaps) == len(lengths) and sum(lengths) == count and max(gaps) < 1 << 32
    if not fits or gaps[0] != 0 or min(gaps[1:], default=1) < 1 or min(lengths) < 1:
        raise ValueError("its page ranges are inconsistent")
    begins = np.cumsum(np.array(gaps) + np.array([0, *lengths[:-1]]))
    return np.repeat(begins - np.cumsum([0, *lengths[:-1]]), lengths) + np.arange(count)


class File(Record, kw_only=True, omit_defaults=True):
    """A file and its `pieces`, sorted by offset.

    Within the first `inherits` bytes, data that no piece covers comes from the same file in the parent. Any other gap
    was dropped during the backup. It is restored as zeros, which replay corrects. `sha256` covers the whole file, and
    is set when the file is inherited in full so that the next backup can compare it.
    """

    path: str
    size: int
    mtime: int
    mode: int
    pieces: tuple[Piece, ...]
    inherits: int = 0
    sha256: str | None = None


class Directory(Record, kw_only=True):
    path: str
    mode: int


class Pack(Record, kw_only=True):
    """A stored data object. `size` is the number of file bytes in it, before compression."""

    path: str
    object_id: str | None
    stored_size: int
    stored_sha256: str
    size: int


class FileMap(Record, kw_only=True):
    version: int
    backup: str
    directories: tuple[Directory, ...]
    files: tuple[File, ...]
    packs: tuple[Pack, ...]
    bad_pages: tuple[str, ...]

    @property
    def size(self) -> int:
        return sum(p.size for p in self.packs)

    @property
    def whole_size(self) -> int:
        """Return the total size of all files once they are restored."""
        return sum(f.size for f in self.files)

    def to_json(self) -> bytes:
        return msgspec.json.encode(self, order="sorted")

    @classmethod
    def from_json(cls, text: bytes, *, backup: str) -> Self:
        """Parse and validate a map. Raises Corrupt (ManifestCorrupt) if it is invalid."""
        try:
            file_map = msgspec.json.decode(text, type=cls)
            file_map.check(backup)
        except ValueError as error:
            raise Corrupt(
                f"The file map of backup {backup} is invalid: {error}.", reason=Reason.MANIFEST_CORRUPT
            ) from None
        return file_map

    def check(self, backup: str) -> None:
        """Raise ValueError if the map is inconsistent. A restore trusts it, so no path may escape the directory."""
        if self.version not in (VERSION, INCREMENTAL) or self.backup != backup:
            raise ValueError(f"it has version {self.version} and belongs to backup {self.backup}")
        folders = {d.path for d in self.directories}
        seen: set[str] = set()
        for path in (*(d.path for d in self.directories), *(f.path for f in self.files)):
            parts = path.split("/")
            if path in seen or any(p in ("", ".", "..") or "\0" in p for p in parts):
                raise ValueError(f"{path!r} is an invalid or duplicate path")
            if len(parts) > 1 and "/".join(parts[:-1]) not in folders:
                raise ValueError(f"the parent directory of {path!r} is missing")
            seen.add(path)
        for file in self.files:
            end = 0
            for piece in file.pieces:
                if piece.offset < end or piece.size <= 0 or (piece.runs is not None and piece.offset % PAGE):
                    raise ValueError(f"the pieces of {file.path} overlap or are malformed")
                end = piece.end
            if end > file.size:
                raise ValueError(f"the pieces of {file.path} exceed its size")
            if not 0 <= file.inherits <= file.size or (file.inherits and self.version == VERSION):
                raise ValueError(f"{file.path} has an invalid inherited size")
        by_pack = self.by_pack()
        for number, pack in enumerate(self.packs):
            at = 0
            for _, piece in by_pack.get(number, ()):
                if piece.at != at:
                    raise ValueError(f"the pieces in {pack.path} are not contiguous")
                at += piece.size
            if at != pack.size:
                raise ValueError(f"{pack.path} has {pack.size} bytes, but its pieces total {at}")
        if by_pack.keys() - set(range(len(self.packs))):
            raise ValueError("a piece refers to a missing pack")
        if {CONTROL, "backup_label", "PG_VERSION"} - {f.path for f in self.files}:
            raise ValueError("pg_control, PG_VERSION or backup_label is missing")

    def by_pack(self) -> Mapping[int, tuple[tuple[File, Piece], ...]]:
        """Return the pieces of each pack, in their order within the pack."""
        pieces: dict[int, list[tuple[File, Piece]]] = {}
        for file in self.files:
            for piece in file.pieces:
                pieces.setdefault(piece.pack, []).append((file, piece))
        return {
            number: tuple(sorted(pack_pieces, key=lambda entry: entry[1].at)) for number, pack_pieces in pieces.items()
        }
