"""Shorten statements for a list, so that they can still be told apart. Pure.

An ORM names every column with its table and schema, which pushes the table and the filter out of view. The results are
for reading only, and are not valid SQL.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence

from matriarch.sql.tokens import tokenize

WIDTH = 160

_NAME = r'(?:\w+|"(?:[^"]|"")+")'
_COLUMN = rf"(?>{_NAME}\.)*+{_NAME}(?:::\w+)?(?: AS {_NAME})?"
_COLUMN_LIST = re.compile(
    rf"(\b(?:SELECT(?: DISTINCT)?|RETURNING|GROUP BY) |\()({_COLUMN})(?:, ?{_COLUMN}(?=[,) ]|$)){{3,}}", re.IGNORECASE
)
_PARAMETERS = re.compile(r"(\$\d+)(?:::\w+)?(?:, ?\$\d+(?:::\w+)?){3,}")
_ROWS = re.compile(r"(\(\$[^()]*\))(?:, ?\(\$[^()]*\))+")
_ASSIGNMENTS = re.compile(rf"(\bSET {_NAME} = \$\d+)(?:, {_NAME} = (?:\$\d+(?:::\w+)?|NULL)){{3,}}", re.IGNORECASE)
_TABLE = re.compile(rf"\b(?:FROM|JOIN|UPDATE|INTO) ((?:{_NAME}\.)?{_NAME})", re.IGNORECASE)
_JOIN_CONDITION = re.compile(rf" ON \(\(?{_COLUMN}\)? = \(?{_COLUMN}\)", re.IGNORECASE)


def shorten_all(statements: Sequence[str], width: int = WIDTH) -> list[str]:
    """Return a text of at most `width` characters for each statement. Texts that would be equal show a difference."""
    plain = {statement: _without_qualifiers(statement) for statement in set(statements)}
    groups: dict[str, list[str]] = defaultdict(list)
    for text in sorted(set(plain.values())):
        groups[_fit(_without_lists(text), width)].append(text)
    short = {}
    for summary, texts in groups.items():
        for index, text in enumerate(texts):
            nearest = texts[max(0, index - 3) : index + 4]
            short[text] = summary if len(texts) == 1 else _with_difference(summary, text, nearest, width)
    return [short[plain[statement]] for statement in statements]


def _without_qualifiers(statement: str) -> str:
    """Remove needless quotes, the schema `public`, and the table before each column if there is only one table."""
    text = re.sub(r'"(\w+)"(?!")|"(?>[^"]|"")*+"', lambda name: name[1] or name[0], statement)
    text = re.sub(r"(?<![\w.])public\.", "", text)
    tables = _TABLE.findall(text)
    return re.sub(rf"(?<![\w.]){re.escape(tables[0])}\.", "", text) if len(tables) == 1 else text


def _without_lists(text: str) -> str:
    text = _COLUMN_LIST.sub(r"\1\2, …", text)
    for pattern in (_PARAMETERS, _ROWS, _ASSIGNMENTS):
        text = pattern.sub(r"\1, …", text)
    return text


def _fit(text: str, width: int) -> str:
    """Give up the join conditions first, then the select list, the joins, the order, and the filter's middle last."""
    if len(text) > width:
        text = _JOIN_CONDITION.sub("", text)
    if len(text) > width:
        text = _omit(text, {"select"}, {"from"}, keep_keyword=True)
    if len(text) > width:
        source, *rest = re.split(r"( WHERE )", text, maxsplit=1, flags=re.IGNORECASE)
        text = source + re.sub(r"\b\w+\.(?=\w)", "", "".join(rest))
    if len(text) > width:
        text = _omit(text, {"join", "inner", "left", "right", "full", "cross"}, {"where"})
    if len(text) > width:
        text = _omit(text, {"set"}, {"where"}, keep_keyword=True)
    if len(text) > width and " where " in text.lower():
        text = _omit(text, {"group", "order", "limit", "returning"}, {""})
    if len(text) <= width:
        return text
    tail = width * 2 // 5
    start = re.sub(r" \S{0,12}$", "", text[: width - tail - 3])
    end = re.sub(r"^\S{0,12} ", "", text[-tail:])
    return f"{start} … {end}"


def _omit(text: str, first: set[str], following: set[str], *, keep_keyword: bool = False) -> str:
    """Omit a long clause of the outer statement, from a keyword in `first` to one in `following`; "" is the end."""
    start = None
    position = 0
    depth = 0
    for word in [*(token.text for token in tokenize(text)), ""]:
        depth += (word == "(") - (word == ")")
        if depth == 0 and start is None and word.lower() in first:
            start = position + (len(word) + 1 if keep_keyword else 0)
        elif depth == 0 and start is not None and word.lower() in following:
            return f"{text[:start]}… {text[position:]}".rstrip() if position - start > 12 else text
        position += len(word)
    return text


def _common_prefix_length(one: str, other: str) -> int:
    limit = min(len(one), len(other))
    return next((index for index in range(limit) if one[index] != other[index]), limit)


def _with_difference(summary: str, text: str, group: Sequence[str], width: int) -> str:
    """Append the places at which `text` parts from the similar texts in `group`."""
    if len(text) <= width:
        return text
    places = {_common_prefix_length(text, other) for other in group if other != text}
    last = sorted(places)[-3:]
    length = width // 2 // len(last) - 3
    starts = (max(text.rfind(" ", 0, min(place, len(text) - 1)) + 1, place - length // 2) for place in last)
    excerpts = " … ".join(text[start : start + length] for start in dict.fromkeys(starts))
    difference = f" [{excerpts}]"
    return _fit(summary, width - len(difference)) + difference
