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
_GAP = " … "
_NEIGHBOURS = 3  # A text is compared with this many on either side, in sorted order.
_MAX_EXCERPTS = 3
_SHORT_CLAUSE = 12  # characters; omitting so few gains nothing

_NAME = r'(?:\w+|"(?:[^"]|"")+")'
_COLUMN = rf"(?>{_NAME}\.)*+{_NAME}(?:::\w+)?(?: AS {_NAME})?"
# The next four match long lists, and capture the first item: SELECT a, b, c, d; $1, $2, $3, $4; ($1), ($2); SET a = $1.
_COLUMN_LIST = re.compile(
    rf"(\b(?:SELECT(?: DISTINCT)?|RETURNING|GROUP BY) |\()({_COLUMN})(?:, ?{_COLUMN}(?=[,) ]|$)){{3,}}", re.IGNORECASE
)
_PARAMETERS = re.compile(r"(\$\d+)(?:::\w+)?(?:, ?\$\d+(?:::\w+)?){3,}")
_ROWS = re.compile(r"(\(\$[^()]*\))(?:, ?\(\$[^()]*\))+")
_ASSIGNMENTS = re.compile(rf"(\bSET {_NAME} = \$\d+)(?:, {_NAME} = (?:\$\d+(?:::\w+)?|NULL)){{3,}}", re.IGNORECASE)
_TABLE = re.compile(rf"\b(?:FROM|JOIN|UPDATE|INTO) ((?:{_NAME}\.)?{_NAME})", re.IGNORECASE)
_JOIN_CONDITION = re.compile(rf" ON \(\(?{_COLUMN}\)? = \(?{_COLUMN}\)", re.IGNORECASE)
_QUOTED_NAME = re.compile(r'"(?P<simple>\w+)"(?!")|"(?>[^"]|"")*+"')
_PUBLIC_SCHEMA = re.compile(r"(?<![\w.])public\.")
_QUALIFIER = re.compile(r"\b\w+\.(?=\w)")
_WHERE = re.compile(r"( WHERE )", re.IGNORECASE)
_CUT_LAST_WORD = re.compile(r" \S{0,12}$")
_CUT_FIRST_WORD = re.compile(r"^\S{0,12} ")


def shorten_all(statements: Sequence[str], width: int = WIDTH) -> list[str]:
    """Return a text of at most `width` characters for each statement. Texts that would be equal show a difference."""
    plain = {statement: _without_qualifiers(statement) for statement in set(statements)}
    groups: dict[str, list[str]] = defaultdict(list)
    for text in sorted(set(plain.values())):
        groups[_fit(_without_lists(text), width)].append(text)
    short = {}
    for summary, texts in groups.items():
        for index, text in enumerate(texts):
            nearest = texts[max(0, index - _NEIGHBOURS) : index + _NEIGHBOURS + 1]
            short[text] = summary if len(texts) == 1 else _with_difference(summary, text, nearest, width)
    return [short[plain[statement]] for statement in statements]


def _without_qualifiers(statement: str) -> str:
    """Remove needless quotes, the schema `public`, and the table before each column if there is only one table."""
    text = _QUOTED_NAME.sub(lambda name: name["simple"] or name[0], statement)
    text = _PUBLIC_SCHEMA.sub("", text)
    tables = _TABLE.findall(text)
    if len(tables) != 1:
        return text
    table_qualifier = rf"(?<![\w.]){re.escape(tables[0])}\."
    return re.sub(table_qualifier, "", text)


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
        source, *rest = _WHERE.split(text, maxsplit=1)
        text = source + _QUALIFIER.sub("", "".join(rest))
    if len(text) > width:
        text = _omit(text, {"join", "inner", "left", "right", "full", "cross"}, {"where"})
    if len(text) > width:
        text = _omit(text, {"set"}, {"where"}, keep_keyword=True)
    if len(text) > width and " where " in text.lower():
        text = _omit(text, {"group", "order", "limit", "returning"}, {""})
    if len(text) <= width:
        return text
    tail = width * 2 // 5
    start = _CUT_LAST_WORD.sub("", text[: width - tail - len(_GAP)])
    end = _CUT_FIRST_WORD.sub("", text[-tail:])
    return start + _GAP + end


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
            return f"{text[:start]}… {text[position:]}".rstrip() if position - start > _SHORT_CLAUSE else text
        position += len(word)
    return text


def _common_prefix_length(first: str, second: str) -> int:
    limit = min(len(first), len(second))
    return next((index for index in range(limit) if first[index] != second[index]), limit)


def _with_difference(summary: str, text: str, group: Sequence[str], width: int) -> str:
    """Append the places at which `text` parts from the similar texts in `group`."""
    if len(text) <= width:
        return text
    offsets = {_common_prefix_length(text, other) for other in group if other != text}
    shown_offsets = sorted(offsets)[-_MAX_EXCERPTS:]
    length = width // 2 // len(shown_offsets) - len(_GAP)  # The excerpts share half of the width.
    starts = []
    for offset in shown_offsets:
        word_start = text.rfind(" ", 0, min(offset, len(text) - 1)) + 1
        starts.append(max(word_start, offset - length // 2))
    excerpts = _GAP.join(text[start : start + length] for start in dict.fromkeys(starts))
    difference = f" [{excerpts}]"
    return _fit(summary, width - len(difference)) + difference
