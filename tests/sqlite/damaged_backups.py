"""Make backups that fail their checks."""

from __future__ import annotations

from pathlib import Path

# The index no longer matches its definition. Only a drill compares the two.
BAD_INDEX = """
    CREATE INDEX by_body ON note (body); PRAGMA writable_schema = on;
    UPDATE sqlite_schema SET sql = 'CREATE INDEX by_body ON note (id)' WHERE name = 'by_body';
"""


def flip(file: Path) -> None:
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)
