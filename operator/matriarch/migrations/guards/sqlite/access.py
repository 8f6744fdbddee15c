"""Ask SQLite's authorizer which tables a statement uses, also in its triggers and cascades."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

import apsw

from matriarch.migrations.guards.sqlite.tables import Location, fold
from matriarch.migrations.statements import Statement

_MAY_CHANGE_TABLES = r"(INSERT|REPLACE|UPDATE|DELETE|WITH|CREATE|ALTER|DROP)\b"
_WRITES = {
    apsw.SQLITE_INSERT: "insert",
    apsw.SQLITE_CREATE_TABLE: "insert",
    apsw.SQLITE_CREATE_TEMP_TABLE: "insert",
    apsw.SQLITE_UPDATE: "update",
    apsw.SQLITE_DELETE: "delete",
    apsw.SQLITE_DROP_TABLE: "drop",
    apsw.SQLITE_DROP_TEMP_TABLE: "drop",
    apsw.SQLITE_DROP_VTABLE: "drop",
}


@dataclass(slots=True)
class Access:
    """What the authorizer reported for one statement."""

    reads: defaultdict[Location, set[str]] = field(default_factory=lambda: defaultdict(set))
    writes: defaultdict[Location, set[str]] = field(default_factory=lambda: defaultdict(set))
    target: Location | None = None  # of the INSERT or CREATE TABLE itself
    altered: Location | None = None
    redefined: set[Location] = field(default_factory=set)  # by a new or dropped index, or as a view or virtual table
    created_trigger: str | None = None
    trigger_table: Location | None = None  # of the dropped trigger
    may_edit_schema: bool = False  # directly, with `PRAGMA writable_schema`, which can affect any table
    triggers: set[str | None] = field(default_factory=set)  # those that write

    def record(self, action: int, first: str | None, second: str | None, schema: str | None, inner: str | None) -> int:
        location = (schema or "main", fold(first))
        if action == apsw.SQLITE_ALTER_TABLE:
            self.altered = self.altered or (str(first), fold(second))
        elif action in (apsw.SQLITE_CREATE_TRIGGER, apsw.SQLITE_CREATE_TEMP_TRIGGER):
            self.created_trigger = first
        elif action == apsw.SQLITE_DROP_TRIGGER:
            self.trigger_table = (location[0], fold(second))
        elif action in (apsw.SQLITE_CREATE_INDEX, apsw.SQLITE_DROP_INDEX):
            self.redefined.add((location[0], fold(second)))
        elif action in (apsw.SQLITE_CREATE_VIEW, apsw.SQLITE_DROP_VIEW, apsw.SQLITE_CREATE_VTABLE):
            self.redefined.add(location)
        elif action == apsw.SQLITE_READ:
            self.reads[location].add(fold(second))
        elif action in _WRITES and not location[1].startswith("sqlite_"):
            if not self.writes and _WRITES[action] == "insert":
                self.target = location
            self.writes[location].add(_WRITES[action])
            self.triggers.add(inner)
        return apsw.SQLITE_OK

    @property
    def changed(self) -> set[Location]:
        return {*self.writes, *self.redefined, *filter(None, (self.altered, self.trigger_table))}

    @property
    def used(self) -> set[Location]:
        return self.changed | self.reads.keys()


@contextlib.contextmanager
def record_access(connection: apsw.Connection) -> Iterator[Access]:
    access = Access()
    connection.authorizer = access.record
    try:
        yield access
    finally:
        connection.authorizer = None


def plan_access(connection: apsw.Connection, statement: Statement) -> Access:
    """Compile the statement without running it. Raises apsw.Error if it is invalid."""
    if not statement.match(_MAY_CHANGE_TABLES):  # A pragma could take effect while it is compiled.
        return Access()
    with record_access(connection) as access:
        connection.execute(statement.text, can_cache=False, explain=2).close()
    access.may_edit_schema = bool(connection.config(apsw.SQLITE_DBCONFIG_WRITABLE_SCHEMA, -1))
    return access
