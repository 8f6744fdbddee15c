"""Decide which of the objects that CASCADE or a table rebuild has dropped stop a migration. Pure.

A deploy and its rehearsal run the same guards, which report these objects as losses.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.statements import IDENTIFIER, QUALIFIED, Statement, parse_name
from matriarch.migrations.steps import StatementGroup, block_code

ROW_FILTERS = ("Policy", "RowSecurity")
"""A later file cannot make up for these: the rows are exposed until it commits, and it may fail."""

PROTECTIONS = ("Trigger", "Default", "Rule", *ROW_FILTERS)
"""Without these, later writes silently store other data, or other roles see it."""

ROW_SECURITY_NAMES = {"ENABLE": "row-security", "FORCE": "forced-row-security"}
"""The names by which a loss of each setting is allowed."""

_DEFINITION = re.compile(
    r"(?i)\b(?P<verb>CREATE|DROP) (?:OR REPLACE )?(?:CONSTRAINT )?(?P<kind>TRIGGER|POLICY) (?:IF (?:NOT )?EXISTS )?"
    rf"(?P<name>{IDENTIFIER})[^;]*?\bON (?P<table>{QUALIFIED})"
)
_ALTER_TABLE = re.compile(rf"(?i)\bALTER TABLE (?:IF EXISTS )?(?:ONLY )?({QUALIFIED})[^;]*")
_SECURES = re.compile(r"(?i)\b(?<!NO )(ENABLE|FORCE) ROW LEVEL SECURITY\b")


def unintended(step: StatementGroup, losses: Iterable[Loss]) -> list[Loss]:
    """Leave out the triggers and policies that the step drops by name, or that are defined again in time."""
    losses = [loss for loss in losses if loss.kind in PROTECTIONS]
    if not losses:
        return []
    dropped = _named(step.statements, "DROP") - _named(step.statements, "CREATE")
    later_triggers = {key for key in _named(step.later_files(), "CREATE") if key[0] == "trigger"}
    intended = dropped | _named(step.later(), "CREATE") | _secured(step.later()) | later_triggers
    return [loss for loss in losses if _key(loss.kind, loss.table, loss.column or "") not in intended]


def restore_advice(losses: Iterable[Loss]) -> str:
    """Return a clause to append to a list of these losses."""
    if any(loss.kind in ROW_FILTERS for loss in losses):
        return " (to keep a policy or row security, create it again in the same file)"
    return ""


def is_trigger_missing(name: str, body: str | None, present: Mapping[str, str]) -> bool:
    """`present` has each trigger's name with its body. A trigger that was only renamed is not missing."""
    return name not in present and body not in present.values()


def _named(statements: Iterable[Statement], verb: str) -> set[tuple[str, str, str]]:
    return {
        _key(match["kind"], parse_name(match["table"], "sqlite")[-1], parse_name(match["name"], "sqlite")[-1])
        for code in map(_code, statements)
        for match in _DEFINITION.finditer(code)
        if match["verb"].upper() == verb
    }


def _secured(statements: Iterable[Statement]) -> set[tuple[str, str, str]]:
    return {
        _key("RowSecurity", parse_name(match[1], "sqlite")[-1], ROW_SECURITY_NAMES[setting.upper()])
        for code in map(_code, statements)
        for match in _ALTER_TABLE.finditer(code)
        for setting in _SECURES.findall(match[0])
    }


def _code(statement: Statement) -> str:
    return block_code(statement) if statement.match(r"DO\b") else statement.code


def _key(kind: str, table: str, name: str) -> tuple[str, str, str]:
    """A statement may leave out the table's schema."""
    return kind.lower(), table.rpartition(".")[2].lower(), name.lower()
