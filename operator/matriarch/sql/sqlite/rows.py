"""Hash the rows of SQLite tables, so that equal sums mean equal values of equal types. No hash is stored."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass


def exact_values(columns: Iterable[str]) -> str:
    """Return a select list of quoted columns. Text is read in hex, because SQLite accepts invalid UTF-8."""
    return ", ".join(f"iif(typeof({column}) = 'text', hex({column}), {column})" for column in columns)


@dataclass(slots=True)
class RowSum:
    """A checksum of rows of `exact_values`, in any order."""

    rows: int = 0
    size: int = 0  # roughly, in bytes
    total: int = 0

    def add(self, row: tuple[object, ...]) -> None:
        text = repr(row).encode()
        self.rows += 1
        self.size += len(text)
        self.total += int.from_bytes(hashlib.blake2b(text, digest_size=16).digest())
