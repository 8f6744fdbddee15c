"""Find out what each parameter of a statement stands for, because query logs have no values. Pure."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from matriarch.sql.tokens import Token, tokenize

_SIGILS = ("?", ":", "@", "$")
_COMPARISONS = ("=", "<", "<=", ">", ">=")
_LOOK_AHEAD = 6  # tokens, as in `= main . Job . userId`


class Column(NamedTuple):
    table: str
    name: str


class Parameter(NamedTuple):
    name: str  # such as `:user`, or `?` if it has none
    preceded_by: str  # in lower case, such as `<` or `limit`
    column: Column | None  # that it is compared with or assigned to


def find_parameters(statement: str, columns: Mapping[str, Collection[str]]) -> tuple[str, list[Parameter]]:
    """Return the statement with a plain `?` for each parameter, and those parameters. `columns` are by table."""
    tokens = _with_parameter_tokens(statement)
    sql = "".join("?" if token.kind == "parameter" else token.text for token in tokens)
    code = [token for token in tokens if token.kind not in ("space", "comment")]
    mentions = _mentioned_columns(code, columns)
    parameters = []
    last_column = None
    for position, token in enumerate(code):
        last_column = mentions[position] or last_column
        if token.kind != "parameter":
            continue
        column = last_column
        following = slice(position + 1, position + 1 + _LOOK_AHEAD)
        if code[following] and code[position + 1].text in _COMPARISONS:  # ? = userId
            column = next(filter(None, mentions[following]), None)
        parameters.append(Parameter(token.text, code[position - 1].text.lower(), column))
    return sql, parameters


def _with_parameter_tokens(statement: str) -> list[Token]:
    tokens: list[Token] = []
    for token in tokenize(statement, "sqlite"):
        if tokens and tokens[-1].text in _SIGILS and _continues_parameter(tokens[-1].text, token):
            tokens[-1] = Token("parameter", tokens[-1].text + token.text)
        else:
            tokens.append(Token("parameter", "?") if token.text == "?" else token)
    return tokens


def _continues_parameter(sigil: str, token: Token) -> bool:
    return token.text.isdigit() or (sigil != "?" and token.kind == "word")


def _mentioned_columns(code: Sequence[Token], columns: Mapping[str, Collection[str]]) -> list[Column | None]:
    """Return the column that each token names, if any."""
    words = [token.text.strip('"`[]').lower() if token.kind in ("word", "name") else token.text for token in code]
    tables = {table.lower(): table for table in columns}
    qualifiers = dict(tables)
    without_as = [word for word in words if word != "as"]
    for word, alias in itertools.pairwise(without_as):
        if word in tables:
            qualifiers.setdefault(alias, tables[word])

    mentions: list[Column | None] = []
    for position, word in enumerate(words):
        is_qualified = position >= 2 and words[position - 1] == "."
        qualifier = qualifiers.get(words[position - 2]) if is_qualified else None
        searched = [qualifier] if qualifier else list(columns)
        matches = (Column(table, name) for table in searched for name in columns[table] if name.lower() == word)
        mentions.append(next(matches, None))
    return mentions
