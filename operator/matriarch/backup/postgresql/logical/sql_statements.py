"""Split the SQL that pg_dump and pg_dumpall write into statements.

A line inside a quoted value, a function body or COPY data can look like any statement. The parser therefore tracks
quoting as psql and the server do, and rejects what it cannot tokenize, so that a value cannot mislead code that matches
on keywords. It works with every server encoding, because all of them are ASCII-compatible.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from matriarch.common.errors import Corrupt
from matriarch.common.reasons import Reason
from matriarch.sql.tokens import NAME, STRING, WORD

_TOKEN = re.compile(
    rf"""
    (?P<blank>\s+|--[^\n]*)
    | (?P<value>{STRING}) | (?P<name>{NAME}) | (?P<word>(?![eE]'){WORD}|[\d.]+)
    | (?P<command>\\(?:un)?restrict\ \S+\n)
    | (?P<sign>/(?!\*)|\$\d+|[^'"$/\\A-Za-z_\x80-\xff])
    """.encode(),
    re.VERBOSE | re.DOTALL,
)
_FUNCTION = re.compile(rb"CREATE (?:OR REPLACE )?(?:FUNCTION|PROCEDURE) ")
_ROWS_END = b"\\.\n"
_COLUMN_OPTIONS = re.compile(rb"ALTER (FOREIGN )?TABLE .* ALTER COLUMN \S+ SET \( \) ;")
"""A pg_dump that predates attribute versions (17.12) writes them as the option pg_attver, which others reject."""
_RENAMED_SETVAL = b"matriarch_builtin_setval"
"""A writer's older views, rules and defaults call setval by this name (docs/decisions/writers.md)."""


@dataclass(frozen=True, slots=True)
class Statement:
    text: bytes
    """The original text, including the comments before it and the line break after it."""
    outline: bytes
    """The tokens outside quotes and parentheses, separated by single spaces.

    An example is `ALTER TABLE ONLY shop . t ADD CONSTRAINT c CHECK ( ) ;`. A string literal appears as `'` and a quoted
    identifier as `""`.
    """
    start: int = 0  # of the first token in `text`

    @property
    def comments(self) -> bytes:
        return self.text[: self.start]

    @property
    def sql(self) -> bytes:
        return self.text[self.start :]

    def portable(self) -> Statement:
        """Return the statement without what only its source accepts. Its `sql` is empty if nothing is left."""
        sql = self.sql
        if _COLUMN_OPTIONS.fullmatch(self.outline):
            head, _, options = sql.rpartition(b"(")
            portable_options = [
                option for option in options.rstrip(b");\n").split(b", ") if not option.startswith(b"pg_attver=")
            ]
            sql = head + b"(" + b", ".join(portable_options) + b");\n" if portable_options else b""
        elif _RENAMED_SETVAL in sql:
            sql = _TOKEN.sub(lambda token: b"setval" if token[0].strip(b'"') == _RENAMED_SETVAL else token[0], sql)
        return Statement(self.comments + sql, self.outline, self.start)


class Statements:
    """Read statements from chunks of any size. Raises Corrupt (RestoreFailed) for text that is not a valid dump."""

    def __init__(self, pieces: Iterable[bytes | memoryview]) -> None:
        self._pieces = iter(pieces)
        self._data = b""
        self._from = 0  # Offset of the next statement.

    def __iter__(self) -> Iterator[Statement]:
        while (statement := self.next()) is not None:
            yield statement

    def next(self) -> Statement | None:
        """Return the next statement, or None at the end. After COPY … FROM stdin, consume `rows` first."""
        outline: list[bytes] = []
        at = self._from
        start = 0  # of the first token, within the statement's text
        depth = 0  # of parentheses
        bodies = 0  # the depth of BEGIN ATOMIC bodies, in which a semicolon does not end the statement
        while True:
            match = _TOKEN.match(self._data, at)
            if match is None or match.end() == len(self._data):  # The token may continue in the next chunk.
                at -= self._from
                if self._refill():
                    continue
                match = _TOKEN.match(self._data, at)
                if match is None:
                    if outline or at != len(self._data):
                        raise _not_understood(self._data[at:] or b"its end")
                    return None

            kind = match.lastgroup
            token = match[0]
            at = match.end()
            if kind == "blank":
                continue
            if not outline:
                start = match.start() - self._from
            if kind == "command":
                if outline:
                    raise _not_understood(token)
                return self._cut(at, token.split()[0], start)

            # Only tokens outside parentheses enter the outline, or can end the statement.
            if token == b")":
                depth -= 1
            if depth == 0:
                outline.append({"value": b"'", "name": b'""'}.get(kind or "", token))
                if kind == "word":
                    bodies += _body_depth_change(outline, bodies)
            if token == b"(":
                depth += 1
            if token == b";" and depth == 0 and bodies == 0:
                return self._cut(at + self._data.startswith(b"\n", at), b" ".join(outline), start)

    def rows(self) -> Iterator[bytes]:
        """Yield the data that follows COPY … FROM stdin, including the end-of-data line."""
        data = self._data[self._from :]
        at_line_start = True
        self._data = b""
        self._from = 0
        while True:
            # Find the position after the end-of-data line, or 0 if this chunk has none.
            if at_line_start and data.startswith(_ROWS_END):
                end = len(_ROWS_END)
            else:
                first = data.find(b"\\")  # Searching for one byte is six times faster than searching for four.
                end = data.find(b"\n" + _ROWS_END, max(first - 1, 0)) + 1 if first >= 0 else 0
                end += len(_ROWS_END) if end else 0
            if end:
                self._data = data[end:]
                yield data[:end]
                return

            cut = max(len(data) - len(_ROWS_END), 0)  # The end-of-data line may span two chunks.
            if cut:
                yield data[:cut]
                at_line_start = data.startswith(b"\n", cut - 1)
            piece = next(self._pieces, None)
            if piece is None:
                raise Corrupt(
                    "The dump ends in the middle of a table's rows.", reason=Reason.RESTORE_FAILED, blame="data"
                )
            data = data[cut:] + piece

    def rest(self) -> Iterator[bytes]:
        """Yield the remaining text unchanged, starting at the statement that `next` could not parse."""
        yield self._data[self._from :]
        self._data = b""
        self._from = 0
        yield from map(bytes, self._pieces)

    def _refill(self) -> bool:
        """Read more input and move the current statement to the start of the buffer. Return False at the end."""
        unread = self._data[self._from :]
        pieces = [unread]
        size = 0
        # Double the buffer, so that a long statement is not rescanned too often.
        while size <= len(unread) and (piece := next(self._pieces, None)) is not None:
            pieces.append(bytes(piece))
            size += len(piece)
        self._data = b"".join(pieces)
        self._from = 0
        return size > 0

    def _cut(self, end: int, outline: bytes, start: int) -> Statement:
        begin = self._from
        self._from = end
        return Statement(self._data[begin:end], outline, start)


def _body_depth_change(outline: list[bytes], bodies: int) -> int:
    """Return how the last word changes the nesting depth of BEGIN ATOMIC … END bodies, counted as psql does."""
    word = outline[-1].upper()
    if word not in (b"BEGIN", b"CASE", b"END") or not _FUNCTION.match(b" ".join(outline[:5]).upper()):
        return 0
    if word == b"END":
        return -1 if bodies else 0
    return 1 if word == b"BEGIN" or bodies else 0


def _not_understood(text: bytes) -> Corrupt:
    excerpt = text[:60].decode(errors="replace")
    message = f"The dump contains SQL that pg_dump does not generate: {excerpt!r}."
    return Corrupt(message, reason=Reason.RESTORE_FAILED, blame="data")
