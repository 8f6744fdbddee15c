"""Follow a table's unique indexes, foreign keys and checks through migrations. Pure.

A rebuild creates them again, often under other names, so they are recognised by their columns.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.statements import Engine, parse_name
from matriarch.sql.tokens import tokenize

_CAST = re.compile(r'::(?:"[^"]+"|[\w.]+)(?: varying| precision| with(?:out)? time zone)?(?:\[\])?')


@dataclass(frozen=True, slots=True)
class Constraint:
    kind: Literal["unique", "foreign key", "check"]
    name: str
    columns: frozenset[str]  # including those in expressions
    expression: str = ""  # of a unique index that compares more than plain values
    predicate: str = ""  # of a partial index
    parent: str = ""  # of a foreign key

    @property
    def is_key(self) -> bool:
        return self.kind == "unique" and not (self.expression or self.predicate)

    def as_loss(self, table: str) -> Loss:
        return Loss("Unique" if self.kind == "unique" else "Constraint", table, self.name)

    def renamed(self, names: Mapping[str, str]) -> Constraint | None:
        """Return it with the new names of its columns, or None if one was dropped."""
        if not self.columns <= names.keys():
            return None
        return replace(self, columns=frozenset(names[column] for column in self.columns))

    def is_enforced_by(self, others: Iterable[Constraint]) -> bool:
        """A unique index on fewer columns or on more rows is stricter, and so is one on `lower(column)`."""
        return any(self._follows_from(other) for other in others if other.kind == self.kind)

    def _follows_from(self, other: Constraint) -> bool:
        covers_columns = other.columns <= self.columns if self.kind == "unique" else other.columns >= self.columns
        covers_values = not self.expression or self.expression == other.expression
        covers_rows = not other.predicate or other.predicate == self.predicate
        return covers_columns and covers_values and covers_rows


def unique_index(name: str, keys: str, predicate: str, columns: Collection[str], engine: Engine) -> Constraint:
    """`keys` and `predicate` are SQL, and `columns` has those of the table."""
    key_columns, expression = parse_expression(keys, columns, engine)
    tested_columns, condition = parse_expression(predicate, columns, engine)
    if condition == "? is not null" and tested_columns <= key_columns:  # NULLs are distinct anyway.
        condition = ""
    if not expression.strip("? "):  # The keys are plain columns.
        expression = ""
    return Constraint("unique", name, key_columns, expression, condition)


def parse_expression(sql: str, columns: Collection[str], engine: Engine) -> tuple[frozenset[str], str]:
    """Return the columns in an expression, and its text without what a rename or a change of type would alter."""
    names = {(column.lower() if engine == "sqlite" else column): column for column in columns}
    used: set[str] = set()
    words: list[str] = []
    for kind, text in tokenize(_CAST.sub("", sql), engine):
        word = "".join(parse_name(text, engine)) if kind in ("word", "name") else text
        if word in names:
            used.add(names[word])
            words.append("?")
        elif word == ".":  # after the table's name
            del words[-1:]
        elif kind not in ("space", "comment") and word not in ("(", ")", ",", "asc", "desc"):
            words.append(word)
    return frozenset(used), " ".join(words)
