"""Split SQLite's stored DDL into tokens, for the clauses that no pragma reports. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence

from matriarch.sql.tokens import tokenize as tokenize_all


def tokenize(sql: str) -> list[str]:
    """Return the tokens as they are written, so that a quoted name never equals a keyword. Comments are dropped."""
    return [text for kind, text in tokenize_all(sql, "sqlite") if kind not in ("space", "comment")]


def unquote(token: str) -> str:
    mark = token[:1]
    if mark == "[":
        return token[1:-1]
    return token[1:-1].replace(mark * 2, mark) if mark in ("'", '"', "`") else token


def find_words(tokens: Sequence[str], phrase: str) -> list[int]:
    """Return the positions at which the upper-case `phrase` begins."""
    words = phrase.split()
    upper = [token.upper() for token in tokens]
    return [position for position in range(len(upper)) if upper[position : position + len(words)] == words]


def parenthesized(tokens: Sequence[str], start: int) -> tuple[list[list[str]], int]:
    """Return the comma-separated items of the parenthesis that opens at `start`, and the position after it."""
    items: list[list[str]] = [[]]
    depth = 0
    position = start + 1
    while (text := tokens[position]) != ")" or depth:
        depth += {"(": 1, ")": -1}.get(text, 0)
        if text == "," and not depth:
            items.append([])
        else:
            items[-1].append(text)
        position += 1
    return items, position + 1


def display(tokens: Sequence[str]) -> str:
    return re.sub(r"(?<=\() | (?=[),])", "", " ".join(tokens))
