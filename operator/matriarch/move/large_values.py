"""Check and write values of many megabytes piece by piece.

In a table's checksum, such a value is represented by its SHA-256. The server computes the same digest from what it
stored, so the value is never read back.
"""

from __future__ import annotations

import codecs
import hashlib
from collections.abc import Iterator, Sequence

from matriarch.move import target
from matriarch.move.column_type import JSON_TYPES, ColumnType
from matriarch.move.columns import convert_column
from matriarch.move.copy_format import encode_rows, escape_text
from matriarch.move.findings import Problem
from matriarch.move.source import Row
from matriarch.move.target import ValueDigest
from matriarch.move.values import ConversionError, LargeValue, invalid_utf8, to_text
from matriarch.sql.server import Session

# The driver would hold several copies of one large parameter. Settings collect the pieces on the server, and unlike a
# temporary table they need no privilege.
_SEND_PIECE = "SELECT set_config('matriarch.piece_' || $1::int, $2, true) IS NULL"
_QUOTES = r"""(SELECT octet_length(plain) - octet_length(replace(plain, '"', ''))
               FROM replace(replace({0}, E'\\\\', ''), E'\\"', '') AS plain)"""
_PARSE_PIECES = f"""
    WITH joined AS (SELECT string_agg(current_setting('matriarch.piece_' || n), '' ORDER BY n) AS sent
                    FROM generate_series(1, $1::int) AS n),
         parsed AS MATERIALIZED (SELECT sent, sent::{{type}}::text AS stored FROM joined)
    SELECT octet_length(convert_to(stored, 'UTF8')), encode(sha256(convert_to(stored, 'UTF8')), 'hex'),
           {_QUOTES.format("sent")} <> {_QUOTES.format("stored")}
    FROM parsed
"""  # noqa: S608 - made of constants


async def check_large_value(session: Session, kind: ColumnType, value: LargeValue) -> tuple[ValueDigest, bool]:
    """Return the digest of what PostgreSQL must store, and whether jsonb drops a key. Raises ConversionError."""
    if kind.name in JSON_TYPES:
        return await _parse_json(session, kind, value)
    digest = hashlib.sha256()
    size = 0
    for piece in value.pieces() if kind.name == "bytea" else map(str.encode, _text_pieces(value)):
        digest.update(piece)
        size += len(piece)
    return ValueDigest(size, digest.hexdigest()), False


async def _parse_json(session: Session, kind: ColumnType, value: LargeValue) -> tuple[ValueDigest, bool]:
    try:
        async with target.rolled_back(session):
            count = 0
            for count, piece in enumerate(_text_pieces(value), 1):
                await session.execute(_SEND_PIECE, count, piece)
            ((size, digest, changed),) = await session.fetch(_PARSE_PIECES.format(type=kind.sql), count)
    except target.INPUT_ERRORS:
        raise ConversionError(Problem.INVALID_VALUE, f"PostgreSQL does not accept it as {kind.sql}") from None
    return ValueDigest(size, digest), changed


def encode_large_row(types: Sequence[ColumnType], row: Row) -> Iterator[bytes]:
    """Yield the COPY text of one row in pieces."""
    for position, (kind, value) in enumerate(zip(types, row, strict=False), 1):
        if not isinstance(value, LargeValue):
            yield encode_rows([convert_column(kind, [value])]).removesuffix(b"\n")
        elif kind.name == "bytea":
            yield b"\\\\x"
            yield from (piece.hex().encode() for piece in value.pieces())
        else:
            yield from map(escape_text, _text_pieces(value))
        yield b"\t" if position < len(types) else b"\n"


def _text_pieces(value: LargeValue) -> Iterator[str]:
    try:
        yield from map(to_text, codecs.iterdecode(value.pieces(), "utf-8"))
    except UnicodeDecodeError:
        raise invalid_utf8() from None
