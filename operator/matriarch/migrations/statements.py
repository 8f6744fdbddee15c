"""Split a migration file into statements. Syntax errors are left to the database. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from matriarch.sql import tokens

Engine = tokens.Engine

IDENTIFIER = r"""(?:"(?:[^"]|"")+"|`[^`]+`|\[[^\]]+\]|[\w$]+)"""
QUALIFIED = rf"{IDENTIFIER}(?: ?\. ?{IDENTIFIER})*"

# These statements have a body with semicolons in it, which ends with `; END`.
_HAS_BODY = {
    "postgresql": re.compile(r"CREATE (OR REPLACE )?(FUNCTION|PROCEDURE) .*\bBEGIN ATOMIC\b(?! END$)", re.IGNORECASE),
    "sqlite": re.compile(r"CREATE (TEMP |TEMPORARY )?TRIGGER\b", re.IGNORECASE),
}
_BODY_END = re.compile(r"; ?END$", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Statement:
    line: int  # of the first word, starting at 1
    text: str  # from the first word up to the semicolon, without it
    code: str  # the text on one line, without comments, and with '' in place of every string

    def match(self, pattern: str) -> re.Match[str] | None:
        """Match the beginning of the code, ignoring case."""
        return re.match(pattern, self.code, re.IGNORECASE)


def split_statements(sql: str, engine: Engine) -> Iterator[Statement]:
    pieces: list[str] = []
    start: int | None = None
    line = 1
    counted_up_to = 0
    depth = 0
    for kind, begin, end in tokens.scan(sql, engine):
        token = sql[begin:end]
        if kind == "end" or (kind == "sign" and token == ";" and depth <= 0):  # noqa: S105 - not a password
            code = " ".join("".join(pieces).split())
            if kind != "end" and _HAS_BODY[engine].match(code) and not _BODY_END.search(code):
                pieces.append(";")
                continue
            if start is not None:
                line = line + sql.count("\n", counted_up_to, start)
                counted_up_to = start
                yield Statement(line, sql[start:begin], code)
            pieces = []
            start = None
            depth = 0
            continue
        if start is None and kind != "comment" and token.strip():
            start = end - len(token.lstrip())
        depth += {"(": 1, ")": -1}.get(token, 0)
        if kind == "name":  # In `TABLE"a"ADD`, the name needs spaces to look like any other.
            space_before = " " if sql[begin - 1 : begin].isalnum() else ""
            space_after = " " if sql[end : end + 1].isalnum() else ""
            token = space_before + token + space_after
        pieces.append({"comment": " ", "string": "''"}.get(kind, token))


def parse_name(text: str, engine: Engine) -> tuple[str, ...]:
    """Return the parts of a qualified name, unquoted, and in lower case wherever the engine ignores case."""
    parts = []
    for part in re.findall(IDENTIFIER, text):
        name = part[1:-1].replace('""', '"') if part[0] in '"`[' else part.lower()
        parts.append(name.lower() if engine == "sqlite" else name)
    return tuple(parts)


def split_clauses(code: str, separator: str) -> list[str]:
    """Split outside parentheses and quoted names. The code ends at a parenthesis that it did not open."""
    parts: list[str] = []
    start = depth = 0
    for match in re.finditer(rf'"[^"]*"|[()]|(?P<separator>{separator})', code, re.IGNORECASE):
        depth += {"(": 1, ")": -1}.get(match[0], 0)
        if depth < 0:
            return [*parts, code[start : match.start()]]
        if match["separator"] and depth == 0:
            parts.append(code[start : match.start()])
            start = match.end()
    return [*parts, code[start:]]
