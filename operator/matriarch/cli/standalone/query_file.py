"""Read the statements of `insights --queries FILE`: a SQL script, one statement per line, or Prisma's query log."""

from __future__ import annotations

import re
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.text_files import decode_utf8
from matriarch.migrations.statements import split_statements

MAX_BYTES = 16 << 20

_COLOR = re.compile(r"\x1b\[[\d;]*m")
_PRISMA_LOG = re.compile(r"prisma:query +(.*)")
_NOT_SQL = re.compile(r"^(\.[a-z]+\b.*|```.*|sqlite> | +\.\.\.> )", re.MULTILINE)  # the sqlite3 shell, and Markdown
_STATEMENT_START = re.compile(r"\s*(select|insert|update|delete|replace|with|begin|commit|rollback|pragma)\b", re.I)
_INCOMPLETE = re.compile(r"(insert|replace)\b(?!.*\b(values|select)\b)|with\b.*\)$|.*\b(union|all)$", re.I)


def read_queries(path: Path) -> list[str]:
    """Return the distinct statements, in order. Raises Refused (Usage)."""
    try:
        with path.expanduser().open("rb") as file:
            content = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise Refused(f"Cannot read {path}: {error.strerror}. Check --queries.", reason="Usage") from None
    if len(content) > MAX_BYTES:
        raise Refused(f"{path} is larger than {MAX_BYTES >> 20} MiB. Use a part of it.", reason="Usage")
    text = decode_utf8(content, path, reason="Usage")
    if not (statements := parse_queries(text)):
        raise Refused(f"{path} contains no SQL statement.", reason="Usage")
    return statements


def _normalize(text: str) -> str:
    """Remove what terminals, editors and web pages add to the text."""
    text = _COLOR.sub("", text)
    text = re.sub("\r\n?", "\n", text)
    text = text.replace("\ufeff", "")  # byte order marks
    text = text.replace("\xa0", " ")  # no-break spaces
    return text.rstrip("\x1a")  # the end-of-file mark of DOS


def _split(sql: str) -> list[str]:
    return [statement.text.strip() for statement in split_statements(sql, "sqlite")]


def parse_queries(text: str) -> list[str]:
    text = _normalize(text)
    if logged := _PRISMA_LOG.findall(text):
        return list(dict.fromkeys(line.strip() for line in logged))
    statements = _split(_NOT_SQL.sub("", text))
    if len(statements) == 1:
        lines = [statement for line in statements[0].split("\n") for statement in _split(line)]
        if _is_one_per_line(lines):
            statements = lines
    return list(dict.fromkeys(statements))


def _is_one_per_line(lines: list[str]) -> bool:
    """`INSERT INTO t` or `WITH t AS (...)` followed by a SELECT on the next line is one statement."""
    return all(map(_STATEMENT_START.match, lines)) and not any(map(_INCOMPLETE.match, lines[:-1]))
