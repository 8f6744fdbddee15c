"""Follow the data of SQLite tables through a migration, and find what it destroyed.

SQLite has no stable identifier for a table or a column, and most schema changes copy a table into a new one. Its
authorizer reports what each statement reads and writes, also in triggers and cascades, which shows where the data went.
Names are in lower case.
"""
# ruff: noqa: S608 - only quoted names are interpolated

from __future__ import annotations

import contextlib
import itertools
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from copy import deepcopy
from dataclasses import dataclass, field

import apsw

from matriarch.common.plural import counted
from matriarch.migrations.guards.deletes import find_deletes, untargeted_tables
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.statements import IDENTIFIER, Statement, parse_name, split_clauses
from matriarch.migrations.steps import savepoint
from matriarch.postgres.sql import quote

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
_NAMES = """
    SELECT 'main', name FROM sqlite_schema WHERE type = 'table'
    UNION ALL SELECT 'temp', name FROM sqlite_temp_schema WHERE type = 'table'
"""
_SPELLING = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name = ? COLLATE NOCASE"
_TRIGGERS = """
    SELECT name, sql FROM (SELECT * FROM sqlite_schema UNION ALL SELECT * FROM sqlite_temp_schema)
    WHERE type = 'trigger'
"""
_LOWER = str.maketrans("ABCDEFGHIJKLMNOPQRSTUVWXYZ", "abcdefghijklmnopqrstuvwxyz")

Location = tuple[str, str]  # the schema and the name of a table


def fold(name: object) -> str:
    """SQLite ignores the case of ASCII letters only."""
    return str(name).translate(_LOWER)


@dataclass(slots=True)
class TableCopy:
    """A table that holds the data of a lineage: the original, or one that was filled from it."""

    location: Location
    columns: dict[int, str | None]  # None: the column was read, but only as part of another value
    emptied: bool = False
    missing: int = 0  # rows that the copying left out
    inserted: int = 0  # at least the number of rows that came from elsewhere
    quoted_names: tuple[str, ...] = ()  # read as strings by statements that changed its rows


@dataclass(slots=True)
class Lineage:
    id: int
    label: str
    current: TableCopy
    copies: list[TableCopy]  # includes `current` until that is dropped
    has_rows: bool
    column_labels: dict[int, str] = field(default_factory=dict)
    blank_columns: set[int] = field(default_factory=set)  # had no values when they were dropped or left out
    is_modified: bool = False  # by the deploy, so its values no longer show what it had
    was_renamed: bool = False  # in this step, itself or a copy
    emptying: Loss | None = None  # by a targeted delete
    writes: int = 0  # statements
    rebuilds: int = 0
    dropped_triggers: set[str] = field(default_factory=set)  # with DROP TRIGGER


@dataclass(slots=True)
class _Access:
    """What the authorizer reported for one statement."""

    reads: defaultdict[Location, set[str]] = field(default_factory=lambda: defaultdict(set))
    writes: defaultdict[Location, set[str]] = field(default_factory=lambda: defaultdict(set))
    target: Location | None = None  # of the INSERT or CREATE TABLE itself
    altered: Location | None = None
    created_trigger: str | None = None
    dropped_trigger: str | None = None
    triggers: set[str | None] = field(default_factory=set)  # those that write

    def record(self, action: int, first: str | None, second: str | None, schema: str | None, inner: str | None) -> int:
        location = (schema or "main", fold(first))
        if action == apsw.SQLITE_ALTER_TABLE:
            self.altered = self.altered or (str(first), fold(second))
        elif action in (apsw.SQLITE_CREATE_TRIGGER, apsw.SQLITE_CREATE_TEMP_TRIGGER):
            self.created_trigger = first
        elif action == apsw.SQLITE_DROP_TRIGGER:
            self.dropped_trigger = first
        elif action == apsw.SQLITE_READ:
            self.reads[location].add(fold(second))
        elif action in _WRITES and not location[1].startswith("sqlite_"):
            if not self.writes and _WRITES[action] == "insert":
                self.target = location
            self.writes[location].add(_WRITES[action])
            self.triggers.add(inner)
        return apsw.SQLITE_OK


class LineageTracker:
    """Execute each statement inside `around`, and call `finish` before the commit. Methods raise apsw.Error."""

    def __init__(self, connection: apsw.Connection) -> None:
        self.connection = connection
        self._lineages: list[Lineage] = []
        self._ids = itertools.count(1)
        self._savepoints: dict[str, list[Lineage]] = {}
        self._before_step: list[Lineage] | None = None
        self._new_triggers: set[str] = set()  # created by this step

    def watch(self, names: Iterable[str]) -> dict[str, Lineage]:
        """Follow these tables with all their present columns. Those that are followed already keep their IDs."""
        known = {lineage.current.location: lineage for lineage in self._lineages}
        found = {}
        for name in names:
            copy = TableCopy(("main", fold(name)), {})
            lineage = known.get(copy.location) or Lineage(next(self._ids), name, copy, [], self._has_rows(copy))
            lineage.label, lineage.copies, found[name] = name, [lineage.current], lineage
            for column in self._columns(copy.location):
                if fold(column) not in lineage.current.columns.values():
                    number = next(self._ids)
                    lineage.current.columns[number] = fold(column)
                    lineage.column_labels[number] = column
        self._lineages = list(found.values())
        return found

    def update_labels(self) -> None:
        """Start a migration. Its losses carry the names that the tables and columns have now."""
        for lineage in self._lineages:
            copy = lineage.current
            labels = lineage.column_labels
            if fold(lineage.label) != copy.location[1]:
                found = self.connection.execute(_SPELLING, copy.location[1:]).get
                lineage.label = found or lineage.label
            if renamed := {name: n for n, name in copy.columns.items() if name and fold(labels.get(n)) != name}:
                labels |= {renamed[fold(c)]: c for c in self._columns(copy.location) if fold(c) in renamed}

    def begin(self, *, may_undo: bool) -> None:
        """Start a step. The application may have emptied or filled a table since the last one."""
        self._new_triggers.clear()
        for lineage in self._lineages:
            lineage.has_rows = (lineage.has_rows or not lineage.is_modified) and self._has_rows(lineage.current)
            lineage.blank_columns = set()
            lineage.was_renamed = False
        self._before_step = deepcopy(self._lineages) if may_undo else None

    def undo(self) -> bool:
        """Forget the step, which is rolled back. Return False unless it began with `may_undo`."""
        if self._before_step is not None:
            self._lineages = self._before_step
        return self._before_step is not None

    @contextlib.contextmanager
    def around(self, statement: Statement, quoted_name: str | None) -> Iterator[None]:
        if not self._lineages:
            yield
            return
        connection = self.connection
        access = _Access()
        layout = {}
        if statement.match(r"ALTER\b"):
            layout = {location: self._columns(location) for location in self._locations()}
        if statement.match(r"ALTER\b.* DROP\b"):
            named = parse_name(statement.code, "sqlite")
            for lineage in (each for each in self._lineages if each.current.location[1] in named):
                self._note_blank_columns(lineage, named[-1:])
        changes = connection.total_changes()
        connection.authorizer = access.record
        try:
            yield
        finally:
            connection.authorizer = None
        changes = connection.total_changes() - changes
        self._follow_savepoint(statement)
        if access.created_trigger:
            self._new_triggers.add(access.created_trigger)
        for lineage in self._lineages:
            if access.dropped_trigger and not access.writes:
                lineage.dropped_triggers.add(access.dropped_trigger)
            elif access.altered is not None:
                self._follow_alter(lineage, access.altered, layout)
            else:
                filled = self._follow_copy(lineage, access, statement)
                for copy in [copy for copy in lineage.copies if copy.location in access.writes]:
                    actions = access.writes[copy.location]
                    if quoted_name is not None and (copy is filled or (changes and actions != {"insert"})):
                        copy.quoted_names += (quoted_name,)
                    copy.inserted += changes if "insert" in actions and copy is not filled else 0
                    self._follow_write(lineage, copy, access, statement, changes)

    def _note_blank_columns(self, lineage: Lineage, names: Collection[str | None]) -> None:
        for number, name in lineage.current.columns.items():
            if name and name in names and not (lineage.is_modified or self._has_values(lineage.current.location, name)):
                lineage.blank_columns.add(number)

    def _follow_savepoint(self, statement: Statement) -> None:
        match savepoint(statement, "sqlite"):
            case "SAVEPOINT", name:
                self._savepoints[name] = deepcopy(self._lineages)
            case "ROLLBACK", name if name in self._savepoints:
                self._lineages = deepcopy(self._savepoints[name])

    def _follow_write(
        self, lineage: Lineage, copy: TableCopy, access: _Access, statement: Statement, changes: int
    ) -> None:
        actions = access.writes[copy.location]
        lineage.writes += 1
        lineage.is_modified |= changes > 0
        if "drop" in actions:
            lineage.copies.remove(copy)
        elif "delete" in actions:
            # The application's own triggers may empty and refill a summary table at any time.
            refilled = changes if "insert" in actions and access.triggers & self._new_triggers else 0
            if self._has_rows(copy, more_than=refilled):
                return
            if not self._is_targeted(copy.location[1].lower(), access, statement):
                copy.emptied = True
            elif copy is lineage.current and lineage.has_rows and not self._has_rows(copy):
                is_direct = next(iter(access.writes)) == copy.location  # SQLite does not count cascades by table.
                lineage.emptying = Loss("Rows", lineage.label, rows=self.connection.changes() if is_direct else None)
                lineage.has_rows = False

    def _is_targeted(self, name: str, access: _Access, statement: Statement) -> bool:
        triggers = [str(sql) for trigger, sql in self.connection.execute(_TRIGGERS) if trigger in access.triggers]
        used = {location[1].lower(): location for location in (*access.reads, *access.writes)}
        columns = {table: found for table in used if (found := [c.lower() for c in self._columns(used[table])])}
        deletes = find_deletes("\n;".join([statement.text, *triggers]), "sqlite", columns)
        return bool(deletes) and all(
            table != name and table in used and self._has_rows(TableCopy(used[table], {}))
            for table in untargeted_tables(deletes, name)
        )

    def _follow_alter(self, lineage: Lineage, altered: Location, layout: dict[Location, list[str]]) -> None:
        for copy in (copy for copy in lineage.copies if copy.location == altered and altered in layout):
            lineage.writes += 1
            if added := self._locations() - layout.keys():
                copy.location = min(added)  # The shadow tables of a virtual table have its name as a prefix.
                lineage.was_renamed = True
                continue
            old = list(map(fold, layout[altered]))
            new = list(map(fold, self._columns(altered)))
            names = dict(zip(old if len(old) == len(new) else new, new, strict=True))
            copy.columns = {n: name and names[name] for n, name in copy.columns.items() if not name or name in names}

    def _follow_copy(self, lineage: Lineage, access: _Access, statement: Statement) -> TableCopy | None:
        """If the statement filled another table from the lineage, record and return that copy."""
        target = access.target
        sources = [c for c in lineage.copies if c.location in access.reads and c.location != target and not c.emptied]
        if target is None or not sources or not statement.match(r".*\bSELECT\b"):
            return None
        named = parse_name(statement.code, "sqlite")  # Foreign key checks also read tables.
        source = next((copy for copy in sources if copy.location[1].lower() in named), sources[0])
        copy = next((copy for copy in lineage.copies if copy.location == target), None)
        if copy is None:
            copy = TableCopy(target, {}, emptied=True, inserted=source.inserted, quoted_names=source.quoted_names)
            copy.missing = source.missing + self._count(source)
            lineage.copies.append(copy)
        got_rows = self._count(copy) if statement.match(r"CREATE\b") else self.connection.changes()
        copy.missing = max(copy.missing - got_rows, 0)
        selected = _selected_columns(statement, access.reads[source.location])
        copy.emptied = copy.emptied and lineage.has_rows and not got_rows
        names = list(map(fold, self._columns(target)))
        aliases = parse_name(" ".join(re.findall(rf"(?i)\bAS ({IDENTIFIER})", statement.code)), "sqlite")
        for number, name in source.columns.items():
            if name in names and name in aliases and not self._has_values(source.location, name):
                copy.columns.setdefault(number, name)
            elif name in names and name in aliases and got_rows and not self._has_values(target, name):
                continue  # An expression of the same name has replaced all values with NULL.
            elif name is None or (name in names and name in selected):
                copy.columns.setdefault(number, name)
            elif name in selected and number not in copy.columns:
                free = [new for new in names if new not in (*source.columns.values(), *copy.columns.values())]
                values = self._sample(source.location, name)
                copy.columns[number] = next((new for new in free if self._sample(target, new) == values), None)
        if source is lineage.current and target not in (each.current.location for each in self._lineages):
            self._note_blank_columns(lineage, [name for n, name in source.columns.items() if n not in copy.columns])
        return copy

    def finish(self, warn: Callable[[str], None]) -> list[Loss]:
        """Continue each lineage with the table that has replaced it, and return what the step has destroyed."""
        losses: list[Loss] = []
        locations = self._locations() if self._lineages else set()
        for lineage in list(self._lineages):
            remaining = {copy.location: copy for copy in lineage.copies if copy.location in locations}
            places = (lineage.current.location, ("main", fold(lineage.label)))
            copy = next((remaining[place] for place in places if place in remaining), None)
            if copy is None and not locations.intersection(places):
                copy = next((each for each in remaining.values() if self._is_complete(each, lineage)), None)
            if copy is None:
                self._lineages.remove(lineage)
                losses += [Loss("Table", lineage.label)] * (lineage.has_rows or lineage.emptying is not None)
                continue
            for number in sorted(lineage.column_labels.keys() - copy.columns.keys()):
                had_values = lineage.has_rows and number not in lineage.blank_columns
                losses += [Loss("Column", lineage.label, lineage.column_labels.pop(number))] * had_values
            if copy.emptied and lineage.has_rows:
                losses.append(Loss("Rows", lineage.label))
                lineage.has_rows = False
            elif copy.missing and lineage.has_rows and lineage.was_renamed:  # the usual way to remove duplicates
                warn(f"The rebuild of {lineage.label} left out {counted(copy.missing, 'row')}.")
            elif copy.missing and lineage.has_rows:
                losses.append(Loss("Rows", lineage.label, rows=copy.missing))
            lineage.rebuilds += copy is not lineage.current
            lineage.current = copy
            copy.emptied = False
            copy.missing = 0
        return losses

    def _is_complete(self, copy: TableCopy, lineage: Lineage) -> bool:
        """Return whether a table of another name has all the data, so that the copying was a rename."""
        if copy.location[0] != "main" or any(other.current.location == copy.location for other in self._lineages):
            return False
        kept = {number for number, name in copy.columns.items() if name or not lineage.current.columns.get(number)}
        return not copy.missing and kept | lineage.blank_columns >= lineage.column_labels.keys()

    def emptied_tables(self) -> list[Loss]:
        return [lineage.emptying for lineage in self._lineages if lineage.emptying]

    def _count(self, copy: TableCopy) -> int:
        return int(self.connection.execute(f"SELECT count(*) FROM {quote(*copy.location)}").get)

    def _locations(self) -> set[Location]:
        return {(str(schema), fold(name)) for schema, name in self.connection.execute(_NAMES)}

    def _columns(self, location: Location) -> list[str]:
        with contextlib.suppress(apsw.SQLError):  # a virtual table whose module is not loaded
            return [
                str(row[0]) for row in self.connection.execute("SELECT name FROM pragma_table_info(?2, ?1)", location)
            ]
        return []

    def _has_rows(self, copy: TableCopy, *, more_than: int = 0) -> bool:
        with contextlib.suppress(apsw.SQLError):
            return bool(self.connection.execute(f"SELECT 1 FROM {quote(*copy.location)} LIMIT {more_than}, 1").get)
        return True

    def _has_values(self, location: Location, column: str) -> bool:
        return bool(
            self.connection.execute(f"SELECT 1 FROM {quote(*location)} WHERE {quote(column)} <> '' LIMIT 1").get
        )

    def _sample(self, location: Location, column: str) -> list[apsw.SQLiteValues]:
        query = f"SELECT substr(CAST({quote(column)} AS BLOB), 1, 100) FROM {quote(*location)} NOT INDEXED LIMIT 100"
        return self.connection.execute(query).fetchall()


def _selected_columns(statement: Statement, read: set[str]) -> set[str]:
    """Leave out the columns that an INSERT … SELECT reads only to filter, join or sort, or to check a foreign key."""
    first, *queries = split_clauses(statement.code, r"\bSELECT\b")
    code = " ".join(split_clauses(query, r"\b(WHERE|ON|GROUP BY|ORDER BY)\b")[0] for query in queries)
    if re.search(r"(?i)\bSELECT\b", first) or re.search(r"(?i)(^|[,.]|SELECT|DISTINCT|ALL) ?\*", code):
        return read
    named = parse_name(code, "sqlite")
    return {name for name in read if name.lower() in named}
