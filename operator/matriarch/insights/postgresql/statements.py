"""A statement of the workload, and the changes that make its normalized text valid SQL again. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from matriarch.insights.history import Counters
from matriarch.insights.postgresql.plans import Plan, Table, unquote
from matriarch.insights.redact import command
from matriarch.postgres.sql import literal
from matriarch.sql.tokens import Token, tokenize

MAX_SHOWN_LENGTH = 4000

# interval $1
_TYPED_LITERAL = re.compile(
    r"\b(interval|date|timestamptz|(?:timestamp|time)(?: with(?:out)? time zone)?|uuid|jsonb?|inet|numeric) (\$\d+)",
    re.IGNORECASE,
)
_ENDS_LIST = frozenset(
    {"where", "group", "having", "window", "order", "limit", "offset", "fetch", "for", "union", "intersect", "except"}
    | {"select", "set", "values", "returning", ";"}
)
# extract($1 from
_EXTRACT_FIELD = re.compile(r"\b(extract ?\( ?)\$\d+( from)", re.IGNORECASE)
# @> array[$1, $2], or any(array[$1, $2]
_ARRAY_OPERAND = re.compile(r"((?:&&|@>|<@|\b(?:any|all) ?\() ?)array ?\[(\$\d+)[$\d, ]*\]", re.IGNORECASE)
# then $1, sum($1, (select $1, or $1 + $2, without a cast
_UNTYPED = re.compile(
    r"(?:\b(?:then |else |generate_series\(|count\(|sum\()|\( ?select |\$\d+ ?[-+*/%] ?)\$\d+\b(?!::)", re.IGNORECASE
)


@dataclass(frozen=True, slots=True)
class Statement:
    database: str
    id: str
    role: str
    text: str
    """Without literal values. It is empty if it is unknown."""
    recent: Counters
    """Within the report's window."""
    day: Counters
    previous: Counters | None = None
    plan: Plan | None = None

    @property
    def blocks_per_call(self) -> float:
        return self.day.blocks / max(self.day.calls, 1)

    @property
    def shown_text(self) -> str | None:
        if len(self.text) > MAX_SHOWN_LENGTH:
            return self.text[:MAX_SHOWN_LENGTH] + " ..."
        return self.text or None

    def reference(self) -> dict[str, Any]:
        """Return the fields with which a Finding refers to this statement."""
        plan = self.plan.render() if self.plan else None
        return {"database": self.database, "query_id": self.id, "query": self.shown_text, "plan": plan}


def name_queries(statements: Sequence[Statement], limit: int = 3) -> str:
    ids = list(dict.fromkeys(statement.id for statement in statements))
    more = f" and {len(ids) - limit} more" if len(ids) > limit else ""
    noun = "query" if len(ids) == 1 else "queries"
    return f"{noun} {', '.join(ids[:limit])}{more}"


def _identifier(token: Token) -> str:
    return {"name": unquote(token.text), "word": token.text.lower()}.get(token.kind, "")


def identifiers(text: str) -> set[str]:
    return set(map(_identifier, tokenize(text))) - {""}


def table_names(text: str) -> list[Table]:
    """Return the names in the places of tables, with an empty schema if unqualified. Some may be CTEs or functions."""
    tokens = [token for token in tokenize(text) if token.kind != "space"]
    tokens += [Token("symbol", ";")] * 2  # The loop looks two tokens ahead.
    names = []
    in_from = [False]  # with one more entry for each open parenthesis
    expects_table = False
    for token, following, third in zip(tokens, tokens[1:], tokens[2:], strict=False):
        word = token.text.lower()
        if word == "(":
            in_from.append(expects_table)
        elif word == ")":
            in_from = in_from[:-1] or [False]
            expects_table = False
        elif word in ("from", "join", "into", "update", "using", "table", "copy") or word in _ENDS_LIST:
            in_from[-1] = expects_table = word not in _ENDS_LIST
        elif word not in ("only", "lateral"):
            if expects_table and (name := _identifier(token)):
                names.append(Table(name, _identifier(third)) if following.text == "." else Table("", name))
            expects_table = word == "," and in_from[-1]
    return names


def keywords(text: str) -> set[str]:
    return {token.text.lower() for token in tokenize(text) if token.kind == "word"}


def is_select(text: str) -> bool:
    return command(text) in ("select", "with", "table") and not keywords(text) & {"into", "delete", "set"}


def repair(text: str) -> str:
    """Rewrite the places in which the grammar takes a literal but no parameter, such as `interval $1`."""
    text = _ARRAY_OPERAND.sub(r"\1\2", text)  # An array of parameters would always be text[].
    text = _TYPED_LITERAL.sub(r"\2::\1", text)
    return _EXTRACT_FIELD.sub(r"\1epoch\2", text)


def with_integer_parameters(text: str) -> str:
    """Give a type to the parameters that probably were integers and that PostgreSQL cannot infer, as in `$1 + $2`."""
    return _UNTYPED.sub(r"\g<0>::integer", text)


def with_shared_parameters(text: str) -> str:
    """Make each expression of GROUP BY, ORDER BY and DISTINCT ON equal to its repetitions again.

    Normalization turns two `date_trunc('day', at)` into `date_trunc($1, at)` and `date_trunc($2, at)`.
    """
    tokens = list(tokenize(text))
    parts = [token.text for token in tokens]
    positions = [index for index, token in enumerate(tokens) if token.kind != "space"]
    shape = ["$" if tokens[index].kind == "parameter" else parts[index].lower() for index in positions]
    longest_first = sorted(_grouped_expressions(shape), key=lambda span: span[0] - span[1])
    for start, end in longest_first:
        expression = shape[start:end]
        parameter_offsets = [offset for offset, word in enumerate(expression) if word == "$"]
        if not parameter_offsets or len(expression) == 1:
            continue
        for repetition in range(len(shape)):
            if shape[repetition : repetition + len(expression)] == expression:
                for offset in parameter_offsets:
                    parts[positions[repetition + offset]] = parts[positions[start + offset]]
    return "".join(parts)


def _grouped_expressions(words: Sequence[str]) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each item in those lists, without enclosing parentheses."""
    for first in range(2, len(words)):
        opens_list = words[first - 1] == "(" and (
            words[first - 2] in ("rollup", "cube", "by") or list(words[first - 3 : first - 1]) == ["distinct", "on"]
        )
        if words[first - 1] != "by" and not opens_list:
            continue
        start = first
        depth = 0
        for index, word in enumerate([*words[first:], ";"], first):
            depth += (word in ("(", "[")) - (word in (")", "]"))
            is_last = depth < 0 or (depth == 0 and word in _ENDS_LIST)
            if is_last or (depth == 0 and word in (",", "asc", "desc", "nulls")):
                is_enclosed = start < index and (words[start], words[index - 1]) == ("(", ")")
                yield start + is_enclosed, index - is_enclosed
                start = index + 1
            if is_last:
                break


def with_observed_limit(text: str, rows_per_call: float) -> str:
    """Fill in LIMIT and OFFSET, for each of which a generic plan would assume a tenth of all rows."""
    parts = []
    depth = 0
    previous = ""
    is_write = not is_select(text)  # A queue claims its rows with a LIMIT in a subquery.
    for kind, part in tokenize(text):
        depth += (part == "(") - (part == ")")
        if kind == "parameter" and previous == "offset":
            parts.append("0")
        elif kind == "parameter" and previous in ("limit", "first", "next") and (depth == 0 or is_write):
            parts.append(str(max(1, round(rows_per_call))))
        else:
            parts.append(part)
        previous = previous if kind == "space" else part.lower()
    return "".join(parts)


def with_values(text: str, values: Mapping[str, str]) -> str:
    """Replace parameters such as `$1` with string literals."""
    literals = {name: literal(value) for name, value in values.items()}
    return "".join(literals.get(token.text, token.text) for token in tokenize(text))
