# ruff: noqa: S608 - names are quoted
"""Describe the text of a table, and build the queries that read it on both engines. Pure.

No query contains a value, so none can reach a server's log or its statement statistics.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.postgres.sql import quote

SAMPLED_LENGTH = 4096  # characters of a field
SEARCHED_LENGTH = 1 << 20

_FIELDS_IN_ALL = 100_000
_FIELDS_PER_COLUMN = 1000
# Multiples of the golden ratio spread evenly over a table. Every nth row could miss a script's `WHERE id % 2 = 0`.
_POSITIONS = 1 << 31
_STEP = 1_327_217_885


@dataclass(frozen=True, slots=True)
class TextColumn:
    name: str
    expression: str  # a format string for its text, with the fields `column` and `length`
    is_sampled: bool  # False for foreign keys and search indexes, whose values belong to another column


@dataclass(frozen=True, slots=True, kw_only=True)
class TextTable:
    label: str  # unique in the database
    name: str  # in lower case, without the schema
    rows: str  # a FROM item
    columns: tuple[TextColumn, ...]
    parents: frozenset[str]  # the labels of the other tables that its foreign keys refer to

    @property
    def sampled_columns(self) -> list[TextColumn]:
        return [column for column in self.columns if column.is_sampled]

    def count_sql(self) -> str:
        """Count the rows, and then the values of each sampled column."""
        counts = ", ".join(f"count({quote(column.name)})" for column in self.sampled_columns)
        return f"SELECT count(*), {counts} FROM {self.rows}"

    def sample_sql(self, counts: Sequence[int], size: int) -> str:
        """Select about `size` fields of each sampled column, however sparse. An unchanged table gives the same ones."""
        inputs = []
        conditions = []
        outputs = []
        for number, (column, count) in enumerate(zip(self.sampled_columns, counts, strict=True)):
            alias = f"c{number}"
            condition = f"place < {_POSITIONS * size // max(count, 1)} AND {alias} IS NOT NULL"
            text = column.expression.format(column=alias, length=SAMPLED_LENGTH)
            inputs.append(f"{quote(column.name)} AS {alias}")
            conditions.append(condition)
            outputs.append(f"CASE WHEN {condition} THEN {text} END")
        return f"""
            SELECT {", ".join(outputs)}
            FROM (SELECT {", ".join(inputs)},
                         (row_number() OVER (ROWS CURRENT ROW) - 1) * {_STEP} % {_POSITIONS} AS place
                  FROM {self.rows}) numbered
            WHERE true IN ({", ".join(conditions)})
        """

    def search_sql(self) -> str:
        texts = [column.expression.format(column=quote(column.name), length=SEARCHED_LENGTH) for column in self.columns]
        return f"SELECT {', '.join(texts)} FROM {self.rows}"


def sample_size(tables: Sequence[TextTable]) -> int:
    """Return the number of fields to sample in each column."""
    columns = sum(len(table.sampled_columns) for table in tables)
    return min(_FIELDS_PER_COLUMN, _FIELDS_IN_ALL // max(columns, 1) + 1)
