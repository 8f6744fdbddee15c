"""A statement of the workload, and the changes that make its normalized text valid SQL again. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from matriarch.insights.history import Counters
from matriarch.insights.postgresql.plans import Plan
from matriarch.insights.redact import command, tokenize
from matriarch.postgres.sql import literal

MAX_SHOWN_LENGTH = 4000

_TYPED_LITERAL = re.compile(
    r"\b(interval|date|timestamptz|(?:timestamp|time)(?: with(?:out)? time zone)?|uuid|jsonb?|inet|numeric) (\$\d+)",
    re.IGNORECASE,
)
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
    def shown_text(self) -> str | None:
        return self.text[:MAX_SHOWN_LENGTH] + (" ..." if len(self.text) > MAX_SHOWN_LENGTH else "") or None

    def reference(self) -> dict[str, Any]:
        """Return the fields with which a Finding refers to this statement."""
        plan = self.plan.render() if self.plan else None
        return {"database": self.database, "query_id": self.id, "query": self.shown_text, "plan": plan}


def keywords(text: str) -> set[str]:
    return {token.text.lower() for token in tokenize(text) if token.kind == "word"}


def is_select(text: str) -> bool:
    return command(text) in ("select", "with", "table") and not keywords(text) & {"into", "delete", "set"}


def repair(text: str) -> str:
    """Rewrite the places in which the grammar takes a literal but no parameter, such as `interval $1`."""
    text = _TYPED_LITERAL.sub(r"\2::\1", text)
    return re.sub(r"\b(extract ?\( ?)\$\d+( from)", r"\1epoch\2", text, flags=re.IGNORECASE)


def with_integer_parameters(text: str) -> str:
    """Give a type to the parameters that probably were integers and that PostgreSQL cannot infer, as in `$1 + $2`."""
    return _UNTYPED.sub(r"\g<0>::integer", text)


def with_observed_limit(text: str, rows_per_call: float) -> str:
    """Fill in LIMIT and OFFSET, for each of which a generic plan would assume a tenth of all rows."""
    parts = []
    depth, previous = 0, ""
    for kind, part in tokenize(text):
        depth += (part == "(") - (part == ")")
        if kind == "parameter" and previous == "offset":
            parts.append("0")
        elif kind == "parameter" and previous in ("limit", "first", "next") and depth == 0:
            parts.append(str(max(1, round(rows_per_call))))
        else:
            parts.append(part)
        previous = previous if kind == "space" else part.lower()
    return "".join(parts)


def with_values(text: str, values: Mapping[str, str]) -> str:
    """Replace parameters such as `$1` with string literals."""
    literals = {name: literal(value) for name, value in values.items()}
    return "".join(literals.get(token.text, token.text) for token in tokenize(text))
