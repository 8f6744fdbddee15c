"""Find the rows that a step leaves without a parent while foreign keys are off.

Older orphans are not the migration's fault, so a table's are counted before the first statement that changes it or one
of its parents, and again before the commit. No other table is read.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import apsw

from matriarch.migrations.guards.sqlite.access import Access
from matriarch.migrations.guards.sqlite.tables import AlteredTable, fold, read_spelling

_TABLES = "SELECT name FROM sqlite_schema WHERE type = 'table'"
# The search in the text skips most tables cheaply. A name that contains a quote may be spelled differently there.
_CHILDREN = """
    SELECT name FROM sqlite_schema child WHERE type = 'table' AND CASE
        WHEN sql LIKE '%references%' || ?1 || '%' OR ?1 GLOB '*["''`]*' THEN EXISTS (
            SELECT 1 FROM pragma_foreign_key_list(child.name, 'main') WHERE "table" = ?1 COLLATE NOCASE)
    END
"""


class OrphanWatch:
    """Follows one step. Methods raise apsw.Error."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._connection = connection
        self._before: dict[str, int] = {}
        self._changed: set[str] = set()

    @contextlib.contextmanager
    def around(self, planned: Access) -> Iterator[None]:
        for name in self._affected_tables(planned):
            if name not in self._before:
                self._before[name] = self._count(name)
        altered = AlteredTable(self._connection, planned.altered) if planned.altered else None
        yield
        if altered is not None:
            schema, name = altered.read_new_location()
            if schema == "main":
                self._before.setdefault(name, 0)

    def count_new(self) -> dict[str, int]:
        """Return the number of additional orphans, for the tables that have some."""
        added = {name: self._count(name) - before for name, before in sorted(self._before.items())}
        return {read_spelling(self._connection, name) or name: count for name, count in added.items() if count > 0}

    def _affected_tables(self, planned: Access) -> set[str]:
        if planned.may_edit_schema:
            return {fold(name) for (name,) in self._connection.execute(_TABLES)}
        # One search for a table's children is enough, because a table that becomes its child later is itself changed.
        changed = {name for schema, name in planned.changed if schema == "main"} - self._changed
        self._changed |= changed
        return changed | {fold(child) for name in changed for (child,) in self._connection.execute(_CHILDREN, (name,))}

    def _count(self, table: str) -> int:
        # The table may not exist, and SQLite cannot check a key whose parent columns are not unique.
        with contextlib.suppress(apsw.SQLError):
            query = "SELECT count(*) FROM pragma_foreign_key_check(?, 'main')"
            return int(self._connection.execute(query, (table,)).get)
        return 0
