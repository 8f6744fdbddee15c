"""Write rows in PostgreSQL's COPY text format. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

# Exactly the characters that COPY TO escapes, so that a row has the same bytes in both directions.
_ESCAPES = {b"\\": rb"\\", b"\n": rb"\n", b"\r": rb"\r", b"\t": rb"\t", b"\b": rb"\b", b"\f": rb"\f", b"\v": rb"\v"}


def encode_rows(columns: Iterable[Iterable[str | None]]) -> bytes:
    """Encode one or more rows, given column by column. No value may contain NUL."""
    return join_lines(join_fields(map(encode_column, columns)))


def encode_column(column: Iterable[str | None]) -> list[bytes]:
    """Return the field of each value. Escaping a whole column at once is faster than escaping each value."""
    values: list[Any] = list(column)
    has_nulls = not all(values) and None in values
    texts = [value or "" for value in values] if has_nulls else values
    fields = escape_text("\0".join(texts)).split(b"\0")
    if has_nulls:
        return [rb"\N" if value is None else text for value, text in zip(values, fields, strict=True)]
    return fields


def escape_text(text: str) -> bytes:
    data = text.encode()
    for character, escape in _ESCAPES.items():
        if character in data:
            data = data.replace(character, escape)
    return data


def join_fields(columns: Iterable[list[bytes]]) -> list[bytes]:
    """Return each row's line, without its line break."""
    return list(map(b"\t".join, zip(*columns, strict=True)))


def join_lines(lines: list[bytes]) -> bytes:
    return b"\n".join([*lines, b""])
