"""The hashes of a database's pages, by which a scan finds the changed ones and a restore proves its result."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason

HASH_BYTES = 16  # 4 MiB for a database of 1 GiB
PAGE_SIZES = frozenset(1 << exponent for exponent in range(9, 17))
_PAGE_SIZE_FIELD = slice(16, 18)  # in the header of a database file


class PageHashes:
    """Pages are numbered from 1, as in SQLite."""

    def __init__(self, hashes: bytes | bytearray = b"") -> None:
        self._hashes = bytearray(hashes)

    @classmethod
    def of_file(cls, pieces: Iterable[bytes]) -> PageHashes:
        """Hash a database file that arrives in pieces of any size. Raises Corrupt (DatabaseCorrupt)."""
        hashes = cls()
        pending = b""
        page_size = 0
        for piece in pieces:
            pending += piece
            if not page_size and len(pending) >= _PAGE_SIZE_FIELD.stop:
                page_size = _page_size(pending)
            if page_size:
                whole = len(pending) - len(pending) % page_size
                view = memoryview(pending)
                for start in range(0, whole, page_size):
                    hashes._hashes += _hash(view[start : start + page_size])
                pending = pending[whole:]
        if pending:
            raise Corrupt("The database file ends inside a page.", reason=Reason.DATABASE_CORRUPT)
        return hashes

    def __len__(self) -> int:
        return len(self._hashes) // HASH_BYTES

    def copy(self) -> PageHashes:
        return PageHashes(self._hashes)

    def update(self, number: int, page: bytes) -> bool:
        """Record a page, and return whether it has changed."""
        end = number * HASH_BYTES
        page_hash = _hash(page)
        if self._hashes[end - HASH_BYTES : end] == page_hash:
            return False
        if end > len(self._hashes):
            self._hashes += bytes(end - len(self._hashes))
        self._hashes[end - HASH_BYTES : end] = page_hash
        return True

    def truncate(self, page_count: int) -> None:
        del self._hashes[page_count * HASH_BYTES :]

    def digest(self) -> str:
        """Identify the whole database."""
        return hashlib.sha256(self._hashes).hexdigest()


def _hash(page: bytes | memoryview) -> bytes:
    return hashlib.sha256(page).digest()[:HASH_BYTES]


def _page_size(header: bytes) -> int:
    value = int.from_bytes(header[_PAGE_SIZE_FIELD], "big")
    page_size = 1 << 16 if value == 1 else value  # 65536 does not fit the field.
    if page_size not in PAGE_SIZES:
        raise Corrupt("The database file has no valid page size.", reason=Reason.DATABASE_CORRUPT)
    return page_size
