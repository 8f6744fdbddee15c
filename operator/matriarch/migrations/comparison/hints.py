"""Read from a migration's text why values differ: by a conversion, which can be lossy, or by an UPDATE. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from matriarch.migrations.guards.deletes import code_levels, selects_rows
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, Engine, parse_name, split_clauses, split_statements
from matriarch.migrations.steps import block_code

# ALTER COLUMN price TYPE
_RETYPE = rf"(?i)\bALTER (?:COLUMN )?({IDENTIFIER}) (?:SET DATA )?TYPE\b"
# With more than a cast after USING, the conversion may be what changed a value, even if there is also an UPDATE.
_COMPUTE = rf"{_RETYPE}(?:(?!\bALTER\b).)*? USING\b(?![ (]*\1(?:::[\w\" .\[\]]+(?:\([\d, ]+\))?)*[ )]*(?:,|$))"
# round(price, 2), CAST(price AS integer)
_CONVERT = rf"(?i)\b(?:cast|round|floor|ceil|trunc|date) ?\( ?({IDENTIFIER})(?= ?[,)]| AS )"
# SET price =
_ASSIGNMENT = rf"(?i)(?:\bSET|,) ?({IDENTIFIER}) ?="
# WHEN 'new' THEN, status = 1 THEN
_CASE = r"(?i)(?:\bWHEN|(?<![<>!])=)\s*(?:'([^']+)'|(-?\d+))(?:::\S+)?\s+THEN\b"
# NULLIF(status, 'none'), 'none' THEN NULL
_CLEARED = r"(?i)\bNULLIF\s*\([^,]+,\s*(?:'([^']+)'|(-?\d+))|(?:'([^']+)'|(-?\d+))\s+THEN\s+NULL\b"
# The source of the values in INSERT ... SELECT, CREATE TABLE ... AS SELECT and SET column = ...
_COPY = r"(?i)(?:\b(?:INSERT|AS)\b[^;]*?\b(?:SELECT|TABLE)\b|\bSET [^;=]*=)([^;]*)"
# Captures the table, its alias, and the text after SET.
_UPDATE = rf"(?i)\bUPDATE (?:OR \w+ |ONLY )?({QUALIFIED})(?: AS)?( {IDENTIFIER})? SET\b([^;]*)"
_INSERT_FROM = rf"(?i)\bINSERT INTO ([^;]*?) FROM ({QUALIFIED})"
_MAY_DELETE = r"(?i)\b(DELETE|TRUNCATE|DROP|DETACH|EXECUTE|CALL)\b"


@dataclass(frozen=True, slots=True)
class Assignment:
    """One `column = value` of an UPDATE, in lower case and without the text of strings."""

    names: tuple[str, ...]  # the table and its alias
    column: str
    value: str
    condition: str

    def is_targeted(self, columns: Collection[str]) -> bool:
        """Return whether the condition selects particular rows, and not just all that have a value."""
        has_value = rf"[\w\"`.]*\b{re.escape(self.column)}\b[\"`]? ?(is not null|(<>|!=) ?'')"
        condition = re.sub(has_value, "true", self.condition)
        return selects_rows(condition, self.names, "sqlite", {self.names[0]: [name.lower() for name in columns]})


@dataclass(frozen=True, slots=True)
class Hints:
    """Columns are pairs of a table's and a column's name, in lower case."""

    retyped: frozenset[tuple[str, str]] = frozenset()  # even to a type of the same name
    updated: frozenset[tuple[str, str]] = frozenset()
    recoded: frozenset[str] = frozenset()  # the values that a CASE maps one by one
    may_delete: bool = True
    assignments: tuple[Assignment, ...] = ()
    cleared: frozenset[str] = frozenset()  # the values that NULLIF or a CASE replaces with NULL
    copied: frozenset[str] = frozenset()  # the names in statements that copy values
    copies: tuple[frozenset[str], ...] = ()  # all names of each such statement, including its target

    def copies_together(self, *names: str) -> bool:
        return any(statement.issuperset(map(str.lower, names)) for statement in self.copies)


NO_HINTS = Hints()


def read_hints(sql: str, engine: Engine) -> Hints:
    statements = split_statements(sql, engine)
    code = ";".join(block_code(statement) if statement.match(r"DO\b") else statement.code for statement in statements)

    def columns(verb: str, pattern: str) -> frozenset[tuple[str, str]]:
        table_and_clauses = rf"(?i)\b{verb} (?:IF EXISTS )?(?:ONLY )?({QUALIFIED})([^;]*)"
        matched: set[tuple[str, str]] = set()
        for table, clauses in re.findall(table_and_clauses, code):
            matched.update(_column_key(table, column, engine) for column in re.findall(pattern, clauses))
        return frozenset(matched)

    def names(text: str) -> frozenset[str]:
        return frozenset(map(str.lower, parse_name(text, engine)))

    converted: set[tuple[str, str]] = set()  # while a rebuild copies the rows
    for values, table in re.findall(_INSERT_FROM, code):
        converted.update(_column_key(table, column, engine) for column in re.findall(_CONVERT, values))
    return Hints(
        retyped=columns("ALTER TABLE", _RETYPE) | converted,
        updated=columns("UPDATE", _ASSIGNMENT) - columns("ALTER TABLE", _COMPUTE) - converted,
        recoded=frozenset(text or number for text, number in re.findall(_CASE, sql)),
        may_delete=bool(re.search(_MAY_DELETE, code)),
        assignments=tuple(_read_assignments(sql, engine)),
        cleared=frozenset(map("".join, re.findall(_CLEARED, sql))),
        copied=names(" ".join(re.findall(_COPY, code))),
        copies=tuple(names(statement) for statement in code.split(";") if re.search(_COPY, statement)),
    )


def _column_key(table: str, column: str, engine: Engine) -> tuple[str, str]:
    table_name = parse_name(table, engine)[-1]  # without its schema
    column_name = parse_name(column, engine)[0]
    return table_name.lower(), column_name.lower()


def _read_assignments(sql: str, engine: Engine) -> Iterator[Assignment]:
    for statement in split_statements(sql, engine):
        if not statement.match(r"(UPDATE|WITH|DO)\b"):
            continue
        code = block_code(statement) if statement.match("DO") else list(code_levels(statement.text, engine))[-1]
        for table, alias, rest in re.findall(_UPDATE, code.lower()):
            names = (parse_name(table, engine)[-1], *parse_name(alias, engine))
            changes, *condition = split_clauses(rest, r"\bWHERE\b")
            set_list = split_clauses(changes, r"\bFROM\b")[0]
            for change in split_clauses(set_list, ","):
                columns, _, value = change.partition("=")
                for column in parse_name(columns, engine):
                    yield Assignment(names, column, value.strip(), "".join(condition))
