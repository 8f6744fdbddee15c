"""Distinguish a DELETE of particular rows, which may happen to be a table's last, from one of all rows.

Both have the same effect, so the text is consulted after a table was observed to lose all its rows. Any condition on
the row can match a few rows by chance. One that matched many must have a form that is known to be selective.
"""
# ruff: noqa: S608 - the SQL in this file is patterns, and is never executed

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from datetime import UTC, datetime

from matriarch.common.time_columns import means_expiry
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, Engine, parse_name
from matriarch.sql.tokens import scan

MANY_ROWS = 100

_TARGET = rf"(?:ONLY )?(?P<table>{QUALIFIED})?(?: AS)?(?: (?!WHERE\b|USING\b)(?P<alias>{IDENTIFIER}))?"
_DELETE = re.compile(rf"\b(?:DELETE FROM|(?P<merge>MERGE) INTO) ?{_TARGET}", re.IGNORECASE)
_ROW_IDS = {"rowid", "_rowid_", "ctid"}
# Idioms that name a column, but are meant to match every row.
_MATCHES_ALL = re.compile(
    rf"""(?!\S*(?:delet|expir|archiv|revok|remov)\S*\ IS\ NOT\ NULL) (?P<column>(?-x:{QUALIFIED})) (?:::\w+)? \ ? (?:
        (?:IS\ )?NOT\ ?NULL | (?:>=?|<>|!=)\ ?(?:0|-\d+|'') | >=\ ?1 | (?:I?LIKE|GLOB|~)\ ?'%'
      | (?:==?|[<>]=|IS)\ ?(?P=column) )
    | NOT[ (]+\S+\ IS\ NULL\)? | \w+\([^()]*\)\ ?>=?\ ?0
    | (?:[\w"]+\.)?"?(?:row)?id"? (?:\ ?<=?\ ?\d{{6,}})?""",
    re.IGNORECASE | re.VERBOSE,
)
_COMPARISON = re.compile(r"(.+?) ?(<>|!=|[<>]?=|[<>]) ?(.+)")
_FILTERS = re.compile(r"'|[<>]|(?<!SELECT )\b\d|\b(AND|NOT|IS|HAVING|JOIN|WHERE\b.*\bWHERE)\b", re.IGNORECASE)
_PRECEDES_TEXT = re.compile(r"\b(RAISE|WHERE)\b(?!.*\b(EXECUTE|THEN|LOOP)\b)", re.IGNORECASE | re.DOTALL)
# Strings appear as '?', or as 'past' if they are a past date or a negative offset.
_CONSTANT = r"(?:'(?:\?|past|)'|-?[\d.]+|true|false|%L|\$\d+)(?:::[\w.\"]+)?"
_OPERAND = (
    rf"(?:(?:lower|upper|trim|coalesce)\( ?)?(?P<column>{QUALIFIED})(?:::\w+)?(?: ?->>? ?'\?'|, ?{_CONSTANT})* ?\)?"
)
_SELECTIVE = re.compile(
    rf"""(?:NOT\ )? (?-x:{QUALIFIED})
    | (?-x:{_OPERAND}) \ ? (?:
        (?:==?|IS)\ ?(?:{_CONSTANT}|NULL) | (?:I?LIKE|GLOB|~\*?)\ ?'\?' | IN\ ?\((?:\ ?{_CONSTANT}\ ?,?)+\)
      | <=?[^>]*(?:'past'|-\ ?interval\b).* | (?P<has_expired><=?[^>]+|IS\ NOT\ NULL) )""",
    re.IGNORECASE | re.VERBOSE,
)
_SUBQUERY = re.compile(rf"(?:EXISTS|{QUALIFIED} IN) ?\( ?SELECT (.*)\)", re.IGNORECASE)

Columns = Mapping[str, Collection[str]]  # by table


def find_deletes(sql: str, engine: Engine, columns: Columns, *, strict: bool = False) -> dict[str, bool]:
    """Return the tables that the SQL deletes from, and whether all deletes from each are targeted.

    A targeted delete has a condition that depends on the table's row. With `strict`, the condition must also be
    known to be selective. Bodies and dynamic SQL are included.
    """
    tables: dict[str, bool] = {}
    for code in _code_levels(sql, engine):
        for found in _DELETE.finditer(code):
            table = parse_name(found["table"], engine)[-1] if found["table"] else ""
            rest = _split(code[found.end() :], r";|\bRETURNING\b|\bORDER BY\b")[0]
            if found["merge"] and not re.search(r"\bTHEN DELETE\b", rest, re.IGNORECASE):
                continue
            names = (table, *parse_name(found["alias"] or "", engine))
            conditions = _split(rest, r"\b(ON|WHEN)\b" if found["merge"] else r"\bWHERE\b")[1:]
            is_targeted = any(_selects_rows(condition, names, engine, columns) for condition in conditions)
            is_targeted = is_targeted and (not strict or any(map(_is_selective, conditions)))
            sources = [parse_name(n, engine)[-1] for n in re.findall(rf"(?i)\b(?:FROM|USING|INTO) ({QUALIFIED})", code)]
            matches_itself = sources.count(table) > 1 and not _FILTERS.search(code)
            is_targeted = is_targeted and not matches_itself and "BY SOURCE THEN DELETE" not in rest.upper()
            tables[table] = tables.get(table, True) and is_targeted
    return tables


def untargeted_tables(deletes: Mapping[str, bool], *emptied: str) -> list[str]:
    """Return the tables whose untargeted delete may have emptied a table, directly or by a cascade, view or trigger."""
    suspects = {*emptied, "", "_"} if deletes.keys() & emptied else deletes  # Dynamic SQL may lack the name.
    return [name for name, is_targeted in deletes.items() if name in suspects and not is_targeted]


def _code_levels(sql: str, engine: Engine) -> Iterator[str]:
    """Yield the code without comments and with placeholders for strings, and the same for code inside strings."""
    pieces: list[str] = []
    for kind, start, end in scan(sql, engine):
        token = sql[start:end]
        if kind == "string":
            tag = token.index("$", 1) + 1 if token[0] == "$" else 0
            body = token[tag:-tag] if tag else token[token.index("'") + 1 : -1].replace("''", "'")
            may_be_code = engine == "postgresql" and "delete" in body.lower()
            if may_be_code and not _PRECEDES_TEXT.search("".join(pieces).rpartition(";")[2]):
                yield from _code_levels(re.sub(r"%(\d+\$)?[Is]", "_", body), engine)
            token = "'past'" if _is_past(body) else "'?'" if body.strip("%.*") else "'%'" if body else "''"
        pieces.append(" " if kind == "comment" else token)
    yield " ".join("".join(pieces).split())


def _is_past(text: str) -> bool:
    if re.match(r"\d{4}-\d\d-\d\d", text):
        return text[:10] < datetime.now(UTC).date().isoformat()
    return re.fullmatch(r"-\d+ \w+", text) is not None  # as in SQLite's datetime('now', '-30 days')


def _is_selective(condition: str) -> bool:
    """Return whether the condition names particular values, or rows that are old, expired or marked as deleted."""
    condition = re.sub(r"(?i)(\bBETWEEN\b.*?)\bAND\b", r"\1,", condition.strip())
    for separator, combine in ((r"\bOR\b", all), (r"\bAND\b", any)):
        if len(parts := _split(condition, separator)) > 1:
            return combine(map(_is_selective, parts))
    if condition.startswith("(") and _split(condition[1:], ";") == [condition[1:-1]]:
        return _is_selective(condition[1:-1])
    if subquery := _SUBQUERY.fullmatch(condition):
        return any(map(_is_selective, _split(subquery[1], r"\bWHERE\b")[1:]))
    if not (found := _SELECTIVE.fullmatch(condition)) or re.match(r"(?i)(NOT )?(\d|true\b|false\b|NULL\b)", condition):
        return False
    return not found["has_expired"] or means_expiry(found["column"])


def _split(code: str, separator: str) -> list[str]:
    """Split outside parentheses and quoted names. The code ends at a parenthesis that it did not open."""
    parts: list[str] = []
    start = depth = 0
    for found in re.finditer(rf'"[^"]*"|[()]|(?P<separator>{separator})', code, re.IGNORECASE):
        depth += {"(": 1, ")": -1}.get(found[0], 0)
        if depth < 0:
            return [*parts, code[start : found.start()]]
        if found["separator"] and depth == 0:
            parts.append(code[start : found.start()])
            start = found.end()
    return [*parts, code[start:]]


def _are_complementary(branches: list[str]) -> bool:
    """Return whether the branches cover less than, equal to and greater than the same number."""
    found = [match for branch in branches if (match := _COMPARISON.fullmatch(branch.strip())) and "'" not in branch]
    signs = "".join(match[2].replace("!=", "<>") for match in found)
    return len({(match[1], match[3]) for match in found}) == 1 and set(signs) == set("<=>")


def _selects_rows(condition: str, names: tuple[str, ...], engine: Engine, columns: Columns) -> bool:
    """`names` has the table's name and its alias."""
    condition = condition.strip()
    if _are_complementary(_split(condition, r"\bOR\b")):
        return False
    for separator, combine in ((r"\bOR\b", all), (r"\bAND\b", any)):
        if len(parts := _split(condition, separator)) > 1:
            return combine(_selects_rows(part, names, engine, columns) for part in parts)
    if condition.startswith("(") and _split(condition[1:], ";") == [condition[1:-1]]:
        return _selects_rows(condition[1:-1], names, engine, columns)
    if _MATCHES_ALL.fullmatch(condition):
        return False
    own = columns.get(names[0])
    if own is None:  # dynamic SQL
        return bool(re.search(r"[a-zA-Z_\"] ?[=<>~]|(?i: (IN|I?LIKE|IS)\b)", condition))
    if itself := re.fullmatch(rf"(?i)({QUALIFIED}) IN ?\( ?SELECT \1 FROM ({QUALIFIED})(.*)\)", condition):
        column, source = parse_name(itself[1], engine)[-1], parse_name(itself[2], engine)[-1]
        # If the subquery's table lacks the column, SQL silently takes the outer row's.
        is_outer = column not in {*columns.get(source, [column]), *_ROW_IDS} and "JOIN" not in itself[3].upper()
        if is_outer or (source == names[0] and not itself[3].strip()):
            return False
    visible = {*own, *_ROW_IDS}
    for part in re.split(r"(?i)\bSELECT\b", condition):
        for source in re.findall(rf"(?i)\b(?<!DISTINCT )(?:FROM|JOIN) ({QUALIFIED})", part):
            visible -= set(columns.get(parse_name(source, engine)[-1], ()))
        for name in (parse_name(text, engine) for text in re.findall(QUALIFIED, part)):
            if name[-2] in names if name[1:] else name[0] in visible:
                return True
    return False
