"""Remove literal values from SQL and from the expressions of a plan. Pure.

`pg_stat_statements` normalizes most statements, but it keeps comments, the values in utility statements such as
`ALTER ROLE ... PASSWORD`, and all values of a prepared statement whose entry was reset. Plans add constants from views
and policies. Each literal becomes a new parameter, so a redacted statement can still be planned.
"""

from __future__ import annotations

import itertools
import re

from matriarch.sql.tokens import Token, tokenize

_QUERY_COMMANDS = frozenset({"select", "with", "insert", "update", "delete", "merge", "values", "table"})
_SIZED_TYPES = frozenset(
    {
        "varchar",
        "char",
        "character",
        "varying",
        "bit",
        "numeric",
        "decimal",
        "time",
        "timestamp",
        "timestamptz",
        "vector",
    }
)
_NUMBERED = ("subplan", "initplan")
_ENDS_ORDERING = frozenset({"limit", "offset", "fetch", "having", "window", "union", "intersect", "except", "for", ";"})
_ENDS_ITEM = _ENDS_ORDERING | {"", ",", ")", "asc", "desc", "nulls", "order"}
_MAY_HAVE_UNQUOTED_VALUE = re.compile("true|false|set(?<!offset)|password")
_BACKSLASHES_BEFORE_QUOTE = re.compile(r"(\\++)'")
_SMALL_NUMBER = re.compile("[0-9]{1,4}")
_EMPTY_LITERAL = " $$$$"  # takes the place of an unquoted value, which is then redacted like any literal
_MAX_PARAMETER_LENGTH = len("$65535")
_SET_LOOKBACK = 6  # words before `=` or `TO` among which `SET` marks a setting


def command(sql: str) -> str:
    """Return the first keyword in lower case."""
    return next((token.text.lower() for token in tokenize(sql) if token.kind == "word"), "")


def is_query(sql: str) -> bool:
    """Return whether the statement reads or changes rows, and therefore has a plan."""
    return command(sql) in _QUERY_COMMANDS


def redact(sql: str) -> str:
    """Return the statement on one line, without comments, and with a parameter in place of each literal."""
    return _redact(sql, keep_syntax=True) if is_query(sql) else redact_running(sql)


def redact_running(sql: str) -> str:
    """Redact text as a client sent it: not normalized, possibly several statements, and cut off at any point.

    Booleans and the unquoted values of settings are values too.
    """
    if not _MAY_HAVE_UNQUOTED_VALUE.search(sql.lower()):
        return _redact(sql, keep_syntax=is_query(sql))
    parts: list[str] = []
    words: list[str] = []  # of the current statement
    in_setting = False
    for kind, text in tokenize(sql):
        word = text.lower()
        is_value = False
        if text == ";":
            words = []
            in_setting = False
        elif kind not in ("space", "comment"):
            is_utility = bool(words) and words[0] in ("set", "alter", "create")
            is_value = (
                (word in ("true", "false") and "is" not in words[-2:])
                or (in_setting and kind in ("word", "name"))
                or (is_utility and kind == "name" and words[-1] == "password")
            )
            in_setting |= is_utility and word in ("=", "to") and "set" in words[-_SET_LOOKBACK:]
            if words[-1:] == ["."]:  # A name with any number of dots counts as one word.
                del words[-2:]
            words.append(word)
        parts.append(_EMPTY_LITERAL if is_value else text)
    return _redact("".join(parts), keep_syntax=is_query(sql))


def redact_expression(expression: str) -> str:
    """Redact a condition or a sort key of a plan."""
    return _redact(expression, keep_syntax=False, placeholder="?")


def _redact(sql: str, *, keep_syntax: bool, placeholder: str | None = None) -> str:
    tokens = list(tokenize(sql))
    parameters = [int(text[1:]) for kind, text in tokens if kind == "parameter" and len(text) <= _MAX_PARAMETER_LENGTH]
    numbers = itertools.count(max(parameters, default=0) + 1)
    syntax_positions = _syntactic_numbers(tokens) if keep_syntax else set()
    parts: list[str] = []
    previous = ""
    for index, (kind, text) in enumerate(tokens):
        if kind in ("space", "comment"):
            if parts and parts[-1] != " ":
                parts.append(" ")
            continue
        is_subplan_number = placeholder and previous in _NUMBERED and text.isdigit()
        is_value = kind == "literal" and index not in syntax_positions and not is_subplan_number
        # A password in double quotes is a mistake, but one that people make.
        if is_value or (kind == "name" and previous == "password" and not keep_syntax):
            gap = " " if parts and (parts[-1][-1].isalnum() or parts[-1][-1] in "_$") else ""
            parts.append(gap + (placeholder or f"${next(numbers)}"))
            if _is_ambiguous(text):
                return "".join(parts) + " ..."
        else:
            parts.append(text)
        previous = text.lower()
    return "".join(parts).strip()


def _is_ambiguous(literal: str) -> bool:
    """Return whether the string would end elsewhere in a session with `standard_conforming_strings = off`."""
    return literal[0] in "'nN" and any(len(run) % 2 for run in _BACKSLASHES_BEFORE_QUOTE.findall(literal))


def _syntactic_numbers(tokens: list[Token]) -> set[int]:
    """Find the small numbers that are syntax and not values: `ORDER BY 2` and `::numeric(10, 2)`."""
    code = [(index, token.text.lower()) for index, token in enumerate(tokens) if token.kind not in ("space", "comment")]
    texts = ["", "", *(text for _, text in code), ""]  # padded, so that the first and last tokens have neighbors
    positions = set()
    allowed = [False]  # for each open parenthesis, whether its list consists of such numbers
    for position, (index, text) in enumerate(code):
        second_last = texts[position]
        last = texts[position + 1]
        following = texts[position + 3]
        if text in ("(", "["):
            allowed.append(text == "(" and last in _SIZED_TYPES and second_last in ("::", "as", "character", "bit"))
        elif text in (")", "]"):
            allowed = allowed[:-1] or [False]
        elif text == "by" or text in _ENDS_ORDERING or text in ("returning", "on"):
            allowed[-1] = text == "by" and last in ("order", "group")
        elif allowed[-1] and _SMALL_NUMBER.fullmatch(text) and last in ("by", ",", "(") and following in _ENDS_ITEM:
            positions.add(index)
    return positions
