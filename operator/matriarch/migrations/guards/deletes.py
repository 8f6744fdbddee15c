"""Distinguish a DELETE of particular rows, which may happen to be a table's last, from one of all rows.

Both have the same effect, so the text is consulted after a table was observed to lose all its rows.
"""
# ruff: noqa: S608 - the SQL in this file is patterns, and is never executed

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping

from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, Engine, parse_name, split_clauses
from matriarch.sql.tokens import scan

_TARGET = rf"(?:ONLY )?(?P<table>{QUALIFIED})?(?: AS)?(?: (?!WHERE\b|USING\b)(?P<alias>{IDENTIFIER}))?"
_DELETE = re.compile(rf"\b(?:DELETE FROM|(?P<merge>MERGE) INTO) ?{_TARGET}", re.IGNORECASE)
_ROW_IDS = {"rowid", "_rowid_", "ctid"}
_ID = r'(?:[\w"`]+\.)?["`]?(?:row|ct)?id["`]?'
# Idioms that name a column, but are meant to match every row.
_MATCHES_ALL = re.compile(
    rf"""(?P<column>(?-x:{QUALIFIED})) (?:::\w+)? \ ? (?: (?:I?LIKE|GLOB|~)\ ?'%' | (?:==?|[<>]=|IS)\ ?(?P=column) )
    | {_ID} (?:::\w+)? \ ? (?: (?:IS\ )?NOT\ ?NULL | (?:>=?|<>|!=)\ ?(?:0|-\d+|'') | >=\ ?1 | <=?\ ?\d{{6,}} )?
    | NOT[ (]+{_ID}\ IS\ NULL\)? | (?:abs|length)\([^()]*\)\ ?>=\ ?0""",
    re.IGNORECASE | re.VERBOSE,
)
_COMPARISON = re.compile(r"(.+?) ?(<>|!=|[<>]?=|[<>]) ?(.+)")
# Signs that a query selects only some of its table's rows.
_FILTERS = re.compile(r"'|[<>]|(?<!SELECT )\b\d|\b(AND|NOT|IS|HAVING|JOIN|WHERE\b.*\bWHERE)\b", re.IGNORECASE)
# A string after these words is a message or a value, and not dynamic SQL.
_PRECEDES_TEXT = re.compile(r"\b(RAISE|WHERE)\b(?!.*\b(EXECUTE|THEN|LOOP)\b)", re.IGNORECASE | re.DOTALL)
_END_OF_CONDITION = r";|\bRETURNING\b|\bORDER BY\b"
_THEN_DELETE = re.compile(r"\bTHEN DELETE\b", re.IGNORECASE)
_MENTIONED_TABLE = re.compile(rf"(?i)\b(?:FROM|USING|INTO) ({QUALIFIED})")
_FORMAT_SPECIFIER = re.compile(r"%(\d+\$)?[Is]")  # of PostgreSQL's format()
_COMPARES_NAME = re.compile(r"[a-zA-Z_\"] ?[=<>~]|(?i: (IN|I?LIKE|IS)\b)")
# id IN (SELECT id FROM orders ...)
_IN_SAME_COLUMN = re.compile(
    rf"(?i)(?P<column>{QUALIFIED}) IN ?\( ?SELECT \1 FROM (?P<table>{QUALIFIED})(?P<rest>.*)\)"
)
_SELECT = re.compile(r"(?i)\bSELECT\b")
_SUBQUERY_TABLE = re.compile(rf"(?i)\b(?<!DISTINCT )(?:FROM|JOIN) ({QUALIFIED})")

Columns = Mapping[str, Collection[str]]  # by table


def find_deletes(sql: str, engine: Engine, columns: Columns) -> dict[str, bool]:
    """Return the tables that the SQL deletes from, and whether all deletes from each are targeted.

    A targeted delete has a condition that depends on the table's row. Bodies and dynamic SQL are included.
    """
    tables: dict[str, bool] = {}
    for code in code_levels(sql, engine):
        for match in _DELETE.finditer(code):
            table = parse_name(match["table"], engine)[-1] if match["table"] else ""
            rest = split_clauses(code[match.end() :], _END_OF_CONDITION)[0]
            if match["merge"] and not _THEN_DELETE.search(rest):
                continue
            names = (table, *parse_name(match["alias"] or "", engine))
            conditions = split_clauses(rest, r"\b(ON|WHEN)\b" if match["merge"] else r"\bWHERE\b")[1:]
            depends_on_row = any(selects_rows(condition, names, engine, columns) for condition in conditions)
            sources = [parse_name(name, engine)[-1] for name in _MENTIONED_TABLE.findall(code)]
            matches_itself = sources.count(table) > 1 and not _FILTERS.search(code)
            is_targeted = depends_on_row and not matches_itself and "BY SOURCE THEN DELETE" not in rest.upper()
            tables[table] = tables.get(table, True) and is_targeted
    return tables


def untargeted_tables(deletes: Mapping[str, bool], *emptied: str) -> list[str]:
    """Return the tables whose untargeted delete may have emptied a table, directly or by a cascade, view or trigger."""
    suspects = {*emptied, "", "_"} if deletes.keys() & emptied else deletes  # Dynamic SQL may lack the name.
    return [name for name, is_targeted in deletes.items() if name in suspects and not is_targeted]


def code_levels(sql: str, engine: Engine) -> Iterator[str]:
    """Yield the code without comments and with placeholders for strings, and the same for code inside strings."""
    pieces: list[str] = []
    for kind, start, end in scan(sql, engine):
        token = sql[start:end]
        if kind == "string":
            body = _string_body(token)
            may_be_code = engine == "postgresql" and "delete" in body.lower()
            if may_be_code and not _PRECEDES_TEXT.search("".join(pieces).rpartition(";")[2]):
                yield from code_levels(_FORMAT_SPECIFIER.sub("_", body), engine)
            token = _placeholder(body)
        pieces.append(" " if kind == "comment" else token)
    yield " ".join("".join(pieces).split())


def _string_body(literal: str) -> str:
    """Return the text between a literal's quotes or dollar tags."""
    if literal.startswith("$"):
        tag_length = literal.index("$", 1) + 1
        return literal[tag_length:-tag_length]
    return literal[literal.index("'") + 1 : -1].replace("''", "'")


def _placeholder(body: str) -> str:
    """Keep only whether a string is empty, consists of wildcards, or has other text."""
    if not body:
        return "''"
    return "'?'" if body.strip("%.*") else "'%'"


def _are_complementary(branches: list[str]) -> bool:
    """Return whether the branches cover less than, equal to and greater than the same number."""
    operands: set[tuple[str, str]] = set()
    signs: set[str] = set()
    for branch in branches:
        comparison = _COMPARISON.fullmatch(branch.strip())
        if comparison and "'" not in branch:
            left, operator, right = comparison.groups()
            operands.add((left, right))
            signs.update(operator.replace("!=", "<>"))
    return len(operands) == 1 and signs == {"<", "=", ">"}


def selects_rows(condition: str, names: tuple[str, ...], engine: Engine, columns: Columns) -> bool:
    """Return whether the condition depends on the row. `names` has the table's name and its alias."""
    condition = condition.strip()
    if _are_complementary(split_clauses(condition, r"\bOR\b")):
        return False
    for separator, combine in ((r"\bOR\b", all), (r"\bAND\b", any)):
        if len(parts := split_clauses(condition, separator)) > 1:
            return combine(selects_rows(part, names, engine, columns) for part in parts)
    if condition.startswith("(") and split_clauses(condition[1:], ";") == [condition[1:-1]]:
        return selects_rows(condition[1:-1], names, engine, columns)
    if _MATCHES_ALL.fullmatch(condition):
        return False
    table = names[0]
    if table not in columns:  # dynamic SQL
        return bool(_COMPARES_NAME.search(condition))
    if _compares_column_with_itself(condition, table, engine, columns):
        return False
    return _refers_to_row(condition, names, engine, columns)


def _compares_column_with_itself(condition: str, table: str, engine: Engine, columns: Columns) -> bool:
    subquery = _IN_SAME_COLUMN.fullmatch(condition)
    if subquery is None:
        return False
    column = parse_name(subquery["column"], engine)[-1]
    source = parse_name(subquery["table"], engine)[-1]
    # If the subquery's table lacks the column, SQL silently takes the outer row's.
    lacks_column = source in columns and column not in columns[source] and column not in _ROW_IDS
    if lacks_column and "JOIN" not in subquery["rest"].upper():
        return True
    return source == table and not subquery["rest"].strip()


def _refers_to_row(condition: str, names: tuple[str, ...], engine: Engine, columns: Columns) -> bool:
    """Return whether the condition names a column of the table. A subquery's tables hide columns of the same name."""
    visible = {*columns[names[0]], *_ROW_IDS}
    for part in _SELECT.split(condition):
        for source in _SUBQUERY_TABLE.findall(part):
            source_name = parse_name(source, engine)[-1]
            visible.difference_update(columns.get(source_name, ()))
        for reference in re.findall(QUALIFIED, part):
            *qualifiers, column = parse_name(reference, engine)
            if qualifiers and qualifiers[-1] in names:
                return True
            if not qualifiers and column in visible:
                return True
    return False
