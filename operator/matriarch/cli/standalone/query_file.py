"""Read the statements of `insights --queries FILE`: a SQL script, one statement per line, or Prisma's query log."""

from __future__ import annotations

import codecs
import re
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.migrations.statements import split_statements

MAX_BYTES = 16 << 20

_COLOR = re.compile(r"\x1b\[[\d;]*m")
_PRISMA_LOG = re.compile(r"prisma:query +(.*)")
_NOT_SQL = re.compile(r"^(\.[a-z]+\b.*|```.*|sqlite> | +\.\.\.> )", re.MULTILINE)  # the sqlite3 shell, and Markdown
_STATEMENT_START = re.compile(r"\s*(select|insert|update|delete|replace|with|begin|commit|rollback|pragma)\b", re.I)


def read_queries(path: Path) -> list[str]:
    """Return the distinct statements, in order. Raises Refused (Usage)."""
    try:
        with path.expanduser().open("rb") as file:
            content = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise Refused(f"Cannot read {path}: {error.strerror}. Check --queries.", reason="Usage") from None
    if len(content) > MAX_BYTES:
        raise Refused(f"{path} is larger than {MAX_BYTES >> 20} MiB. Use a part of it.", reason="Usage")
    text = _decode(content)
    if "\0" in text:
        raise Refused(f"{path} is not a text file. --queries takes SQL statements.", reason="Usage")
    if not (statements := parse_queries(text)):
        raise Refused(f"{path} contains no SQL statement.", reason="Usage")
    return statements


def parse_queries(text: str) -> list[str]:
    text = re.sub("\r\n?", "\n", _COLOR.sub("", text)).replace("\ufeff", "").replace("\xa0", " ").rstrip("\x1a")
    if logged := _PRISMA_LOG.findall(text):
        return list(dict.fromkeys(line.strip() for line in logged))
    statements = [statement.text.strip() for statement in split_statements(_NOT_SQL.sub("", text), "sqlite")]
    if len(statements) == 1:
        lines = [each.text.strip() for line in statements[0].split("\n") for each in split_statements(line, "sqlite")]
        if _is_one_per_line(lines):
            statements = lines
    return list(dict.fromkeys(statements))


def _is_one_per_line(lines: list[str]) -> bool:
    """`INSERT INTO t` or `WITH t AS (...)` followed by a SELECT on the next line is one statement."""
    incomplete = re.compile(r"(insert|replace)\b(?!.*\b(values|select)\b)|with\b.*\)$|.*\b(union|all)$", re.I)
    return all(map(_STATEMENT_START.match, lines)) and not any(map(incomplete.match, lines[:-1]))


def _decode(content: bytes) -> str:
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16", "replace")
    if 0 in content[:2]:
        return content.decode("utf-16-be" if content[0] == 0 else "utf-16-le", "replace")
    try:
        return content.decode()
    except UnicodeDecodeError:
        return content.decode("cp1252", "replace")
