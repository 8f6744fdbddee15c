"""The lexical rules of PostgreSQL's and SQLite's SQL. Pure.

`tokenize` yields every token. `scan` finds only comments, quotes and the signs that delimit statements, which is much
faster on files of data. Neither is a parser: they accept any text and leave syntax errors to the database.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Literal, NamedTuple

Engine = Literal["postgresql", "sqlite"]

# These patterns need re.VERBOSE and re.DOTALL. They also work on bytes, in every server encoding.
# A possessive group is written (?>…)*+, because Debian 12's Python 3.11.2 can match (?:…)*+ wrongly.
_LETTER = r"[^\x00-@\[-^`{-\x7f]"  # an ASCII letter, an underscore, or anything outside ASCII
_DOLLAR_TAG = rf"\$(?:{_LETTER}(?>{_LETTER}|[0-9])*+)?\$"
# Two strings with a line break between them are one string, and the second part inherits the first part's escapes.
_CONTINUATION = r"'(?>[ \t\f\v]|--[^\n\r]*+)*+[\n\r](?>[ \t\n\r\f\v]|--[^\n\r]*+)*+'"
_PLAIN_STRING = rf"'(?>[^']+|''|{_CONTINUATION})*+'"
_MARKED_STRING = rf"[eE]'(?>[^'\\]+|\\.|''|{_CONTINUATION})*+' | (?P<tag>{_DOLLAR_TAG}).*?(?P=tag)"
STRING = f"{_MARKED_STRING} | {_PLAIN_STRING}"
NAME = r'"(?>[^"]+|"")*+"'
WORD = rf"{_LETTER}(?>{_LETTER}+|[0-9$])*+"
_NUMBER = r"0[xXoObB][0-9a-fA-F_]+ | (?:[0-9][0-9_]*(?:\.[0-9_]*)?|\.[0-9][0-9_]*)(?:[eE][-+]?[0-9_]+)?"
_COMMENT = r"(?P<comment>--[^\n\r]*|/\*)"
_SQLITE_STRING = r"'(?>[^']+|'')*+'"
_SQLITE_NAME = rf"{NAME} | `(?>[^`]|``)*+` | \[[^\]]*\]"

_FLAGS = re.VERBOSE | re.DOTALL
_TOKENS = {
    "postgresql": re.compile(
        rf"""(?P<space>[ \t\n\r\f\v]+) | {_COMMENT}
        | (?P<literal>{_MARKED_STRING} | (?:[eE]'|{_DOLLAR_TAG}).*
                      | (?:[bBxXnN]|[uU]&)?(?:{_PLAIN_STRING}|'.*) | {_NUMBER})
        | (?P<name>{NAME}|".*) | (?P<parameter>\$[0-9]+) | (?P<word>{WORD}) | (?P<symbol>::|.)""",
        _FLAGS,
    ),
    "sqlite": re.compile(
        rf"""(?P<space>[ \t\n\r\f\v]+) | (?P<comment>--[^\n]*|/\*) | (?P<literal>[xX]?{_SQLITE_STRING} | {_NUMBER})
        | (?P<name>{_SQLITE_NAME}) | (?P<word>{WORD}) | (?P<symbol><> | [<>=!]= | \|\| | ->>? | << | >> | .)""",
        _FLAGS,
    ),
}
_DELIMITERS = {
    engine: re.compile(rf"{_COMMENT} | (?P<sign>[();]) | (?P<name>{name}) | (?P<string>{string})", _FLAGS)
    for engine, name, string in (
        ("postgresql", NAME, rf"{_PLAIN_STRING} | (?<![\w$])(?:{_MARKED_STRING})"),
        ("sqlite", _SQLITE_NAME, _SQLITE_STRING),
    )
}
_COMMENT_MARKS = {"postgresql": re.compile(r"/\*|\*/"), "sqlite": re.compile(r"\*/")}  # Only PostgreSQL's nest.


class Token(NamedTuple):
    kind: str
    """One of space, comment, literal, name (a quoted identifier), parameter, word and symbol."""
    text: str


def tokenize(sql: str, engine: Engine = "postgresql") -> Iterator[Token]:
    """Yield every token. In PostgreSQL, an unterminated string, name or comment extends to the end."""
    position = 0
    while match := _TOKENS[engine].match(sql, position):
        end = (_comment_end(sql, match.end(), engine) or len(sql)) if match[0] == "/*" else match.end()
        yield Token(match.lastgroup or "symbol", sql[position:end])
        position = end


def scan(sql: str, engine: Engine) -> Iterator[tuple[str, int, int]]:
    """Yield the kind, start and end of each comment, sign, name and string. The text between them is `other`."""
    position = 0
    while delimiter := _DELIMITERS[engine].search(sql, position):
        yield "other", position, delimiter.start()
        kind = delimiter.lastgroup or "other"
        position = delimiter.end()
        if delimiter[0] == "/*":
            end = _comment_end(sql, position, engine)
            # An unterminated comment is an error in PostgreSQL, which the server must get to see.
            kind = "other" if end is None and engine == "postgresql" else kind
            position = end or len(sql)
        yield kind, delimiter.start(), position
    yield "other", position, len(sql)
    yield "end", len(sql), len(sql)


def _comment_end(sql: str, position: int, engine: Engine) -> int | None:
    depth = 1
    for mark in _COMMENT_MARKS[engine].finditer(sql, position):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    return None
