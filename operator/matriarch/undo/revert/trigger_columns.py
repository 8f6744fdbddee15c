"""Read from a trigger's code which columns it relates to each other. Pure.

Undo cannot fire the application's triggers to find out, because they may have side effects. A column counts as related
as soon as the code mentions it, so a doubt becomes a conflict instead of an impossible row.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass

from matriarch.sql.tokens import tokenize

_NAME = r"""(?:"[^"]+"|\w+)"""
_CLOCK = r"\b(?:now|(?:current_|local|clock_|statement_|transaction_)timestamp|current_date)\b"
_ASSIGNED = re.compile(
    rf"(?:^|;|\b(?:begin|then|else|loop)\b)\s*new\.({_NAME})\s*:?="  # NEW.total := …
    rf"|\binto\s+(?:strict\s+)?((?:new\.{_NAME}[\s,]*)+)"  # SELECT … INTO NEW.total, NEW.tax
)
_CLOCK_ASSIGNMENT = re.compile(rf"\bnew\.({_NAME})\s*:?=(?:(?!\b(?:new|then)\b)[^;])*{_CLOCK}(?:(?!\bnew\b)[^;])*;")
_UPDATE_TIME = re.compile(r"updat|modif|chang|edit|touch|mtime")
_RETURNS_OR_COMPARES_ROW = re.compile(
    r"\breturn\s+new\b(?!\.)|\bnew(?:\.\*)?\)?\s*(?:is (?:not )?distinct|<>|!=|=\s*old)"
    r"|(?:from|<>|!=)\s*(?:row\s*)?\(?new\b(?:\.\*|(?!\.))"
)
_WHOLE_ROW = re.compile(r"\bnew\b(?!\.[\w\"])")
_REPLACES_ROW = re.compile(
    r"\bnew\s*:?=(?!\s*old)"  # NEW := …
    r"|\binto\s+(?:strict\s+)?new\b(?!\.)"  # SELECT … INTO NEW
    r"|\breturn\s+(?!new\b|old\b|null\b|coalesce\(new, ?old\))\w"  # RETURN recalculate(NEW)
)
_REJECTS = re.compile(r"\bassert\b|\braise\b(?!\s+(?:debug|log|info|notice|warning)\b)")


@dataclass(frozen=True, slots=True)
class UpdateTrigger:
    table: str  # without its schema
    function: str
    language: str
    body: str
    arguments: str
    is_before_row: bool


@dataclass(frozen=True, slots=True)
class RelatedColumns:
    columns: frozenset[str]
    derived: frozenset[str] = frozenset()  # those that the trigger is known to set


def update_times(trigger: UpdateTrigger, columns: Collection[str]) -> frozenset[str]:
    """Return the columns such as `updated_at`, in which the trigger only records when the row was last updated."""
    if trigger.function == "moddatetime":
        return _mentioned(trigger.arguments, columns)
    code = _code(trigger)
    # After a condition, the time may belong to a value, as `shipped_at` belongs to a status.
    is_conditional = bool(re.search(r"\bthen\b", code))
    names = [name for name in _CLOCK_ASSIGNMENT.findall(code) if not is_conditional or _UPDATE_TIME.search(name)]
    return _mentioned(" ".join(names), columns) if trigger.is_before_row else frozenset()


def related_columns(trigger: UpdateTrigger, columns: Collection[str]) -> list[RelatedColumns]:
    """Return the groups of columns whose values must come from one version of a row."""
    code = _code(trigger)
    columns = set(columns) - update_times(trigger, columns)
    if not trigger.is_before_row:
        own_update = rf"""\bupdate\s+(?:only\s+)?(?:{_NAME}\.)?"?{re.escape(trigger.table.lower())}(?!\w)"""
        return [RelatedColumns(_mentioned(code, columns))] if re.search(own_update, code) else []
    if trigger.language != "plpgsql":  # such as tsvector_update_trigger, whose arguments are columns
        return [RelatedColumns(_mentioned(f"{code} {trigger.arguments}", columns))]
    if _REPLACES_ROW.search(code):
        return [RelatedColumns(frozenset(columns))]

    # Without variables and conditions, the statements are independent: a slug has nothing to do with a total.
    statements = [code] if re.search(r"\b(?:declare|then|loop)\b", code) else code.split(";")
    groups = []
    for statement in statements:
        derived = _mentioned(" ".join(map("".join, _ASSIGNED.findall(statement))), columns)
        if derived or _REJECTS.search(statement):
            reads_all = derived and _WHOLE_ROW.search(_RETURNS_OR_COMPARES_ROW.sub("", statement))
            related = frozenset(columns) if reads_all else _mentioned(statement, columns)
            groups.append(RelatedColumns(related, derived))
    return groups


def _code(trigger: UpdateTrigger) -> str:
    return "".join(" " if token.kind == "comment" else token.text for token in tokenize(trigger.body)).lower()


def _mentioned(code: str, columns: Collection[str]) -> frozenset[str]:
    """`columns` are quoted where SQL requires it."""

    def occurs(column: str) -> bool:
        name = re.escape(column.strip('"'))
        return re.search(rf"(?<!\w){name}(?!\w)", code, re.IGNORECASE) is not None

    return frozenset(filter(occurs, columns))
