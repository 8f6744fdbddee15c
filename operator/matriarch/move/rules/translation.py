"""Translate a condition of the source for a table whose types the move did not choose. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.move.column_type import DATETIME_TYPES, INTEGER_BITS, JSON_TYPES, ColumnType
from matriarch.move.plan import TablePlan
from matriarch.move.rules.target_rules import TargetRules
from matriarch.move.schema.catalog import TableDefinition
from matriarch.move.schema.expressions import Operand, UntranslatableError, translate_condition
from matriarch.move.schema.tokens import unquote
from matriarch.postgres.sql import quote

_COMPARED_AS_IN_SQLITE = (*INTEGER_BITS, *DATETIME_TYPES, "bool", "numeric", "float8", "text", "varchar", "bytea")
_ORDERING = frozenset(("<", "<=", ">", ">=", "BETWEEN"))
_ONLY_NULL_TESTS = ColumnType("json")  # The translation compares no values of this type.


def used_columns(tokens: Sequence[str], definition: TableDefinition) -> list[str]:
    """Return the source's columns in an expression."""
    names = (definition.find_column(unquote(token)) for token in tokens if not token.startswith("'"))
    return list(dict.fromkeys(filter(None, names)))


def translate_exactly(
    tokens: Sequence[str], definition: TableDefinition, plan: TablePlan, target: TargetRules
) -> str | None:
    """Return None unless the condition has the same meaning for the target's columns."""
    orders = any(token.upper() in _ORDERING for token in tokens)
    operands = {}
    for name, column in plan.columns.items():
        # An enum is ordered by its definition, whereas SQLite ordered its labels as text.
        is_comparable = column.type.name in _COMPARED_AS_IN_SQLITE or (column.type.name == "enum" and not orders)
        kind = column.type if is_comparable else _ONLY_NULL_TESTS
        is_collated = definition.columns[name].collation != "BINARY" or column.name in target.collated
        operands[name.lower()] = Operand(quote(column.name), kind, collated=is_collated)
    try:
        return translate_condition(tokens, operands)
    except UntranslatableError:
        return None


def follows_from_type(tokens: Sequence[str], definition: TableDefinition, plan: TablePlan) -> bool:
    """Return whether a check only stands in for a type that SQLite lacks, and that the target's column has.

    Frameworks write such checks. On an enum, a copy would reject the labels that later migrations add.
    """
    columns = used_columns(tokens, definition)
    if len(columns) != 1 or columns[0] not in plan.columns:
        return False
    kind = plan.columns[columns[0]].type
    words = [token for token in tokens if token not in ("(", ")", ",") and not used_columns([token], definition)]
    upper = [word.upper() for word in words]
    if kind.name in JSON_TYPES:
        return upper in (["JSON_VALID"], ["JSON_VALID", "OR", "IS", "NULL"], ["IS", "NULL", "OR", "JSON_VALID"])
    if upper[:1] != ["IN"]:
        return False
    listed = set(map(unquote, words[1:]))
    return listed >= {"0", "1"} if kind.name == "bool" else kind.name == "enum" and listed >= kind.labels
