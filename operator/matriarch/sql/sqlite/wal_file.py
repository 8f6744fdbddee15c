"""Read the frame headers of a database's -wal file, to find which pages it holds."""

from __future__ import annotations

import contextlib
import itertools
import os
import struct
from array import array
from collections.abc import Iterator
from pathlib import Path

_HEADER_BYTES = 32
_SALT_OFFSET = 16
_FRAME_HEADER = struct.Struct(">II8s8x")  # page number, database size (only in a commit), salt, checksum
_LOCK_PAGE_OFFSET = 1 << 30  # SQLite never writes this page.


def holds_pages(database: Path, pages: range, page_size: int) -> bool:
    """Return whether each page has a committed frame. Checksums are not verified."""
    is_held = bytearray(len(pages))
    for page in itertools.chain([_LOCK_PAGE_OFFSET // page_size + 1], _committed_pages(database, page_size)):
        if page in pages:
            is_held[page - pages.start] = 1
    return all(is_held)


def _committed_pages(database: Path, page_size: int) -> Iterator[int]:
    # SQLite holds no POSIX lock on the -wal file, so closing it here releases none.
    with contextlib.suppress(FileNotFoundError), Path(f"{database.resolve()}-wal").open("rb", buffering=0) as wal:
        current_salt = os.pread(wal.fileno(), 8, _SALT_OFFSET)
        transaction = array("I")
        for offset in range(_HEADER_BYTES, os.fstat(wal.fileno()).st_size, _FRAME_HEADER.size + page_size):
            header = os.pread(wal.fileno(), _FRAME_HEADER.size, offset)
            if len(header) < _FRAME_HEADER.size:
                return
            page, commit, salt = _FRAME_HEADER.unpack(header)
            # Another salt dates from before the WAL was restarted. SQLite 3.40 can commit frames with a zero salt.
            if salt not in (current_salt, bytes(8)):
                return
            transaction.append(page)
            if commit:
                yield from transaction
                del transaction[:]
