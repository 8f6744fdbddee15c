"""Follow the data of SQLite tables through a migration, and find what it destroyed.

SQLite has no stable identifier for a table or a column, and most schema changes copy a table into a new one. Its
authorizer reports what each statement reads and writes, also in triggers and cascades, which shows where the data went.
Names are in lower case.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Callable, Collection, Iterable, Iterator

import apsw

from matriarch.common.plural import counted
from matriarch.migrations.guards.deletes import find_deletes, untargeted_tables
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.sqlite import tables
from matriarch.migrations.guards.sqlite.access import Access, record_access
from matriarch.migrations.guards.sqlite.lineage import Lineage, Lineages, TableCopy
from matriarch.migrations.guards.sqlite.tables import AlteredTable, Location, fold
from matriarch.migrations.statements import IDENTIFIER, Statement, parse_name, split_clauses
from matriarch.migrations.steps import savepoint

_TRIGGERS = """
    SELECT name, sql FROM (SELECT * FROM sqlite_schema UNION ALL SELECT * FROM sqlite_temp_schema)
    WHERE type = 'trigger'
"""
_ALIAS = re.compile(rf"(?i)\bAS ({IDENTIFIER})")
_SELECT = re.compile(r"(?i)\bSELECT\b")
_ALL_COLUMNS = re.compile(r"(?i)(^|[,.]|SELECT|DISTINCT|ALL) ?\*")  # `*` or `t.*`, but not a multiplication


class LineageTracker:
    """Execute each statement inside `around`, and call `finish` before the commit. Methods raise apsw.Error."""

    def __init__(self, connection: apsw.Connection, names: Iterable[str] = ()) -> None:
        """Follow the named tables. Each is read only when a statement is about to use it."""
        self.connection = connection
        self._ids = itertools.count(1)
        self._lineages = Lineages(map(self._new_lineage, names))
        self._used: set[int] = set()  # the lineages that this step has used
        self._new_triggers: set[str] = set()  # created by this step

    def watch(self, names: Iterable[str]) -> dict[str, Lineage]:
        """Follow these tables with all their present columns. Those that are followed already keep their IDs."""
        by_location = {lineage.current.location: lineage for lineage in self._lineages.by_id.values()}
        lineages = {name: by_location.get(("main", fold(name))) or self._new_lineage(name) for name in names}
        for name, lineage in lineages.items():
            lineage.label = name
            lineage.copies = [lineage.current]
            self._add_present_columns(lineage)
        self._lineages = Lineages(lineages.values())
        return lineages

    def _new_lineage(self, name: str) -> Lineage:
        original = TableCopy(("main", fold(name)), {})
        return Lineage(next(self._ids), name, original, [original])

    def _add_present_columns(self, lineage: Lineage) -> None:
        lineage.has_known_columns = True
        for column in self._columns(lineage.current.location):
            if fold(column) not in lineage.current.columns.values():
                number = next(self._ids)
                lineage.current.columns[number] = fold(column)
                lineage.column_labels[number] = column

    def update_labels(self) -> None:
        """Start a migration. Its losses carry the names that the tables and columns have now."""
        for lineage in self._lineages.by_id.values():
            copy = lineage.current
            labels = lineage.column_labels
            _, table = copy.location
            if fold(lineage.label) != table:
                spelling = tables.read_spelling(self.connection, table)
                lineage.label = spelling or lineage.label

            renamed = {
                name: number for number, name in copy.columns.items() if name and fold(labels.get(number)) != name
            }
            if not renamed:
                continue
            for column in self._columns(copy.location):
                if fold(column) in renamed:
                    labels[renamed[fold(column)]] = column

    def begin(self) -> None:
        """Start a step."""
        self._new_triggers.clear()
        self._used.clear()
        self._lineages.begin()

    def undo(self) -> None:
        """Forget the step, which is rolled back."""
        self._lineages.roll_back(None)

    @contextlib.contextmanager
    def around(self, statement: Statement, planned: Access, quoted_name: str | None) -> Iterator[None]:
        connection = self.connection
        for lineage in self._use(planned):
            if lineage.current.location == planned.altered and statement.match(r"ALTER\b.* DROP\b"):
                self._note_blank_columns(lineage, parse_name(statement.code, "sqlite")[-1:])
        altered = AlteredTable(connection, planned.altered) if planned.altered else None
        changes_before = connection.total_changes()
        with record_access(connection) as access:  # This adds what virtual tables do while the statement runs.
            yield
        changes = connection.total_changes() - changes_before
        self._follow_savepoint(statement)
        if access.created_trigger:
            self._new_triggers.add(access.created_trigger)
        for lineage in self._use(access):
            if altered is not None:
                self._follow_alter(lineage, altered)
            else:
                self._follow_rows(lineage, access, statement, changes, quoted_name)
            self._lineages.index(lineage)

    def _use(self, access: Access) -> list[Lineage]:
        """Return the lineages that a statement uses, ready to be changed."""
        lineages = list(self._lineages.by_id.values()) if access.may_edit_schema else self._lineages.at(access.used)
        for lineage in lineages:
            if lineage.id not in self._used:
                self._used.add(lineage.id)
                self._refresh(lineage)
            self._lineages.remember(lineage)
        return lineages

    def _refresh(self, lineage: Lineage) -> None:
        """The application may have emptied or filled the table since the last step."""
        if not lineage.has_known_columns:
            self._add_present_columns(lineage)
        lineage.has_rows = (lineage.has_rows or not lineage.is_modified) and self._has_rows(lineage.current)
        lineage.blank_columns = set()
        lineage.was_renamed = False

    def _follow_rows(
        self, lineage: Lineage, access: Access, statement: Statement, changes: int, quoted_name: str | None
    ) -> None:
        filled = self._follow_copy(lineage, access, statement)
        for copy in [copy for copy in lineage.copies if copy.location in access.writes]:
            actions = access.writes[copy.location]
            if quoted_name is not None and (copy is filled or (changes and actions != {"insert"})):
                copy.quoted_names += (quoted_name,)
            if "insert" in actions and copy is not filled:
                copy.inserted += changes
            self._follow_write(lineage, copy, access, statement, changes)

    def _note_blank_columns(self, lineage: Lineage, names: Collection[str | None]) -> None:
        for number, name in lineage.current.columns.items():
            if name and name in names and not (lineage.is_modified or self._has_values(lineage.current.location, name)):
                lineage.blank_columns.add(number)

    def _follow_savepoint(self, statement: Statement) -> None:
        match savepoint(statement, "sqlite"):
            case "SAVEPOINT", name:
                self._lineages.save(name)
            case "ROLLBACK", name:
                self._lineages.roll_back(name)

    def _follow_write(
        self, lineage: Lineage, copy: TableCopy, access: Access, statement: Statement, changes: int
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

    def _is_targeted(self, name: str, access: Access, statement: Statement) -> bool:
        triggers = [str(sql) for trigger, sql in self.connection.execute(_TRIGGERS) if trigger in access.triggers]
        used = {location[1].lower(): location for location in (*access.reads, *access.writes)}
        columns: dict[str, list[str]] = {}
        for table, location in used.items():
            if column_names := self._columns(location):
                columns[table] = [column.lower() for column in column_names]
        deletes = find_deletes("\n;".join([statement.text, *triggers]), "sqlite", columns)
        return bool(deletes) and all(
            table != name and table in used and self._has_rows(TableCopy(used[table], {}))
            for table in untargeted_tables(deletes, name)
        )

    def _follow_alter(self, lineage: Lineage, altered: AlteredTable) -> None:
        for copy in lineage.copies:
            if copy.location != altered.location:
                continue
            lineage.writes += 1
            copy.location = altered.read_new_location()
            if copy.location != altered.location:
                lineage.was_renamed = True
                continue
            old_names = list(map(fold, altered.columns))
            new_names = list(map(fold, self._columns(copy.location)))
            if len(old_names) == len(new_names):  # A column may have been renamed.
                successors = dict(zip(old_names, new_names, strict=True))
            else:
                successors = {name: name for name in new_names}
            copy.columns = {
                number: successors[name] if name else name
                for number, name in copy.columns.items()
                if not name or name in successors
            }

    def _follow_copy(self, lineage: Lineage, access: Access, statement: Statement) -> TableCopy | None:
        """If the statement filled another table from the lineage, record and return that copy."""
        target = access.target
        sources = [
            copy
            for copy in lineage.copies
            if copy.location in access.reads and copy.location != target and not copy.emptied
        ]
        if target is None or not sources or not statement.match(r".*\bSELECT\b"):
            return None
        named = parse_name(statement.code, "sqlite")  # Foreign key checks also read tables.
        source = next((copy for copy in sources if copy.location[1].lower() in named), sources[0])
        copy = next((copy for copy in lineage.copies if copy.location == target), None)
        if copy is None:
            copy = TableCopy(target, {}, emptied=True, inserted=source.inserted, quoted_names=source.quoted_names)
            copy.missing = source.missing + tables.count_rows(self.connection, source.location)
            lineage.copies.append(copy)

        if statement.match(r"CREATE\b"):
            copied_rows = tables.count_rows(self.connection, copy.location)
        else:
            copied_rows = self.connection.changes()
        copy.missing = max(copy.missing - copied_rows, 0)
        copy.emptied = copy.emptied and lineage.has_rows and not copied_rows

        self._follow_columns(source, copy, access, statement, copied_rows)
        if source is lineage.current and not self._lineages.is_current(target):
            not_copied = [name for number, name in source.columns.items() if number not in copy.columns]
            self._note_blank_columns(lineage, not_copied)
        return copy

    def _follow_columns(
        self, source: TableCopy, copy: TableCopy, access: Access, statement: Statement, copied_rows: int
    ) -> None:
        """Record which column of `copy` has received each column of `source`: by its name, or else by its values."""
        target = copy.location
        selected = _selected_columns(statement, access.reads[source.location])
        target_names = list(map(fold, self._columns(target)))
        aliases = parse_name(" ".join(_ALIAS.findall(statement.code)), "sqlite")
        for number, name in source.columns.items():
            if name in target_names and name in aliases:
                if not self._has_values(source.location, name):
                    copy.columns.setdefault(number, name)
                    continue
                if copied_rows and not self._has_values(target, name):
                    continue  # An expression of the same name has replaced all values with NULL.

            if name is None or (name in target_names and name in selected):
                copy.columns.setdefault(number, name)
            elif name in selected and number not in copy.columns:
                assigned = {*source.columns.values(), *copy.columns.values()}
                candidates = [column for column in target_names if column not in assigned]
                sample = tables.read_sample(self.connection, source.location, name)
                matches = (
                    column for column in candidates if tables.read_sample(self.connection, target, column) == sample
                )
                copy.columns[number] = next(matches, None)

    def finish(self, warn: Callable[[str], None]) -> list[Loss]:
        """Continue each lineage with the table that has replaced it, and return what the step has destroyed."""
        losses: list[Loss] = []
        used = self._lineages.with_ids(self._used)
        names = {copy.location[1] for lineage in used for copy in (lineage.current, *lineage.copies)}
        locations = tables.find_tables(self.connection, names | {lineage.label for lineage in used})
        for lineage in used:
            self._lineages.remember(lineage)
            copy = self._find_successor(lineage, locations)
            if copy is None:
                del self._lineages.by_id[lineage.id]
                if lineage.has_rows or lineage.emptying is not None:
                    losses.append(Loss("Table", lineage.label))
                continue
            for number in sorted(lineage.column_labels.keys() - copy.columns.keys()):
                column = lineage.column_labels.pop(number)
                if lineage.has_rows and number not in lineage.blank_columns:
                    losses.append(Loss("Column", lineage.label, column))
            if copy.emptied and lineage.has_rows:
                losses.append(Loss("Rows", lineage.label))
                lineage.has_rows = False
            elif copy.missing and lineage.has_rows and lineage.was_renamed:  # the usual way to remove duplicates
                warn(f"The rebuild of {lineage.label} left out {counted(copy.missing, 'row')}.")
            elif copy.missing and lineage.has_rows:
                losses.append(Loss("Rows", lineage.label, rows=copy.missing))
            if copy is not lineage.current:
                lineage.rebuilds += 1
            lineage.current = copy
            copy.emptied = False
            copy.missing = 0
        return losses

    def _find_successor(self, lineage: Lineage, locations: set[Location]) -> TableCopy | None:
        """Return the copy that has the table's name, or else one that has all its data. `locations` still exist."""
        remaining = {copy.location: copy for copy in lineage.copies if copy.location in locations}
        original_locations = (lineage.current.location, ("main", fold(lineage.label)))
        if locations.intersection(original_locations):
            return next((remaining[location] for location in original_locations if location in remaining), None)
        return next((copy for copy in remaining.values() if self._is_complete(copy, lineage)), None)

    def _is_complete(self, copy: TableCopy, lineage: Lineage) -> bool:
        """Return whether a table of another name has all the data, so that the copying was a rename."""
        if copy.location[0] != "main" or self._lineages.is_current(copy.location):
            return False
        copied = {number for number, name in copy.columns.items() if name or not lineage.current.columns.get(number)}
        accounted_for = copied | lineage.blank_columns
        return not copy.missing and accounted_for.issuperset(lineage.column_labels)

    def has_successor(self, table: str) -> bool:
        """Return whether the data that this table had is still followed."""
        return bool(self._lineages.at([("main", fold(table))]))

    def emptied_tables(self) -> list[Loss]:
        return [lineage.emptying for lineage in self._lineages.by_id.values() if lineage.emptying]

    def _columns(self, location: Location) -> list[str]:
        return tables.read_columns(self.connection, location)

    def _has_rows(self, copy: TableCopy, *, more_than: int = 0) -> bool:
        return tables.has_rows(self.connection, copy.location, more_than=more_than)

    def _has_values(self, location: Location, column: str) -> bool:
        return tables.has_values(self.connection, location, column)


def _selected_columns(statement: Statement, read: set[str]) -> set[str]:
    """Leave out the columns that an INSERT … SELECT reads only to filter, join or sort, or to check a foreign key."""
    first, *queries = split_clauses(statement.code, r"\bSELECT\b")
    code = " ".join(split_clauses(query, r"\b(WHERE|ON|GROUP BY|ORDER BY)\b")[0] for query in queries)
    if _SELECT.search(first) or _ALL_COLUMNS.search(code):
        return read
    named = parse_name(code, "sqlite")
    return {name for name in read if name.lower() in named}
