"""Find the SQLite tables that another program has left alone, by comparing the file's pages instead of its rows."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path

import apsw

_PAGES_PER_READ = 64
_UNTOUCHED = """
    SELECT name FROM main.sqlite_schema JOIN copy.sqlite_schema USING (name, rootpage, sql) WHERE rootpage > 0
    EXCEPT SELECT name FROM dbstat WHERE +pageno IN (SELECT value FROM json_each(?))
"""


def untouched_tables(original: Path, copy: Path) -> frozenset[str]:
    """Return the tables with the same definition and pages in both files. This process must have neither open."""
    with contextlib.suppress(apsw.Error), contextlib.closing(apsw.Connection(str(original))) as connection:
        connection.execute("ATTACH ? AS copy", (str(copy),))
        is_busy, _, _ = connection.execute("PRAGMA copy.wal_checkpoint(TRUNCATE)").get
        if not is_busy:
            changed = list(_changed_pages(original, copy, connection.pragma("page_size")))
            return frozenset(str(name) for (name,) in connection.execute(_UNTOUCHED, (json.dumps(changed),)))
    return frozenset()  # SQLite may have been built without dbstat.


def _changed_pages(original: Path, copy: Path, size: int) -> Iterator[int]:
    with original.open("rb") as before, copy.open("rb") as after:
        first = 1
        while old := before.read(size * _PAGES_PER_READ):
            if old != (new := after.read(len(old))):
                for start in range(0, len(old), size):
                    if old[start : start + size] != new[start : start + size]:
                        yield first + start // size
            first += _PAGES_PER_READ
