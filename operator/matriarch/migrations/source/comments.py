"""Find the comments of a migration, and translate the syntax that only a client understands. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from matriarch.sql.tokens import scan

BREAKPOINT = "--> statement-breakpoint"  # Drizzle's statement separator
_NEW_STATEMENT = re.compile(
    r"(?>\s+|--[^\n]*|/\*.*?\*/)*+(?:;|\Z|(?:DROP|ALTER|DELETE|UPDATE|INSERT|CREATE|TRUNCATE|REVOKE|GRANT|DO)\b)",
    re.IGNORECASE | re.DOTALL,
)
_ONLY_SQLITE = re.compile(r"/\*|`|\[(?<![\w\])]\[)[\w ]*\w\w'")
_FRAME = re.compile(r"(?i);?|(COMMIT|END)(\s+(WORK|TRANSACTION))?|PRAGMA\s+\w*foreign_key[\w\s=]*")
_LONE_CR = re.compile(r"\r(?!\n)")
# pg_dump brackets its output with these psql commands. They forbid other psql commands, which never run here.
_RESTRICT = re.compile(r"^\\(un)?restrict \w+", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Comment:
    text: str
    start: int
    end: int
    own_line: bool
    in_statement: bool  # the same statement continues after it


def tokens(sql: str) -> Iterator[tuple[str, int, int]]:
    """Tokenize for an unknown engine. Only SQLite accepts a `/*` without a `*/` of its own, `name` and [it's]."""
    for kind, start, end in scan(sql, "postgresql"):
        if kind == "other" and start < end and _ONLY_SQLITE.search(sql, start, end + 1):
            yield from ((kind, start + first, start + last) for kind, first, last in scan(sql[start:], "sqlite"))
            return
        yield kind, start, end


def find_comments(sql: str) -> Iterator[Comment]:
    depth = 0
    unterminated = False
    last = max(sql.rfind("--"), sql.rfind("/*"))
    for kind, start, end in tokens(sql):
        if start > last:
            return
        token = sql[start:end]
        if kind == "comment":
            own_line = not sql[sql.rfind("\n", 0, start) + 1 : start].strip()
            # The last statement of a section may lack its semicolon.
            in_statement = depth > 0 or (unterminated and not _NEW_STATEMENT.match(sql, end))
            yield Comment(token.rstrip(), start, end, own_line, in_statement)
        elif token.strip():
            depth += {"(": 1, ")": -1}.get(token, 0)
            unterminated = token != ";"  # noqa: S105 - not a password


def has_statements(sql: str) -> bool:
    """Return whether there is more than comments and what closes a transaction or a table rebuild."""
    return any(kind != "comment" and not _FRAME.fullmatch(sql[start:end].strip()) for kind, start, end in tokens(sql))


def line_at(sql: str, position: int) -> int:
    return sql.count("\n", 0, position) + 1


def normalize(text: str) -> str:
    """Return SQL that a server accepts, on the same lines. Strings and quoted names stay as they are."""
    sql = text.removeprefix("\ufeff")
    if not (BREAKPOINT in sql or "restrict " in sql or _LONE_CR.search(sql)):
        return sql
    pieces = []
    for kind, start, end in tokens(sql):
        token = sql[start:end]
        if kind == "other":
            token = _RESTRICT.sub("", _LONE_CR.sub("\n", token))
        elif kind == "comment" and token.startswith(BREAKPOINT):
            token = token.replace(BREAKPOINT, ";")
        pieces.append(token)
    return "".join(pieces)
