"""Find the triggers that SQLite has dropped together with a table that was only rebuilt."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence

import apsw

from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.protections import is_trigger_missing
from matriarch.migrations.guards.sqlite.tables import find_tables, fold
from matriarch.migrations.statements import QUALIFIED, Statement, parse_name

_TRIGGERS = "SELECT name, tbl_name, sql FROM sqlite_schema WHERE type = 'trigger'"
_NOTATION = re.compile(rf'^create trigger {QUALIFIED}|[\s"`]')


def trigger_body(sql: str) -> str:
    """Return a trigger's definition without its name, spaces and quotes."""
    return _NOTATION.sub("", fold(sql))


class TriggerWatch:
    """Follows one deploy. Methods raise apsw.Error."""

    def __init__(self, connection: apsw.Connection | None = None) -> None:
        """Only the triggers that exist now can be lost."""
        self._existing = set(_read_bodies(connection)) if connection else set()
        self._dropped: dict[Loss, str] = {}  # each with its body
        self._at_risk: dict[Loss, str] = {}  # in this step

    def begin(self, connection: apsw.Connection, statements: Sequence[Statement]) -> None:
        """Start a step."""
        self._at_risk = {}
        if self._existing and any(statement.match(r"DROP TABLE\b") for statement in statements):
            watched = self._existing - _dropped_by_name(statements)
            for name, table, sql in connection.execute(_TRIGGERS).fetchall():
                if fold(name) in watched:
                    self._at_risk[Loss("Trigger", str(table), str(name))] = trigger_body(str(sql))

    def finish(self, connection: apsw.Connection, has_successor: Callable[[str], bool]) -> list[Loss]:
        """Return the triggers that the step has dropped from tables that remain, perhaps under another name."""
        losses = [
            loss
            for loss in _missing(connection, self._at_risk)
            if find_tables(connection, [loss.table]) or has_successor(loss.table)
        ]
        self._dropped |= {loss: self._at_risk[loss] for loss in losses}
        return losses

    def read_losses(self, connection: apsw.Connection) -> list[Loss]:
        """Return what rebuilds have dropped so far, unless it was rolled back or created again."""
        return _missing(connection, self._dropped)


def _missing(connection: apsw.Connection, bodies: dict[Loss, str]) -> list[Loss]:
    present = _read_bodies(connection) if bodies else {}
    return [loss for loss, body in bodies.items() if is_trigger_missing(fold(loss.column), body, present)]


def _read_bodies(connection: apsw.Connection) -> dict[str, str]:
    return {fold(name): trigger_body(str(sql)) for name, _, sql in connection.execute(_TRIGGERS)}


def _dropped_by_name(statements: Sequence[Statement]) -> set[str]:
    """`DROP TRIGGER IF EXISTS` and a new definition often stand together, before the table is dropped."""
    names = set()
    for statement in statements:
        if match := statement.match(rf"(DROP|CREATE) TRIGGER (?:IF (?:NOT )?EXISTS )?({QUALIFIED})"):
            name = parse_name(match[2], "sqlite")[-1]
            if match[1].upper() == "DROP":
                names.add(name)
            else:
                names.discard(name)
    return names
