# ruff: noqa: S608 - names are quoted
"""Find the tables that a delete reaches through foreign keys, for a dry run. The queries suit both engines. Pure."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Reference:
    """A foreign key. Tables and lists of columns are quoted for SQL."""

    child: str
    child_columns: str
    parent: str
    parent_columns: str
    on_delete: str  # as in SQL, such as `SET NULL`


@dataclass(frozen=True, slots=True)
class Cascade:
    reference: Reference
    count_query: str  # counts the child's rows that the delete reaches
    is_complete: bool  # False if a cycle or a second path can reach more rows

    def describe(self, rows: int | None) -> str:
        """Return a line for the report. `rows` is None if they cannot be counted."""
        key = self.reference
        qualifier = "" if self.is_complete else "at least "
        amount = "an unknown number of" if rows is None else f"{qualifier}{rows:,}"
        if key.on_delete == "CASCADE":
            return f"Would also delete {amount} rows from {key.child} (ON DELETE CASCADE from {key.parent})."
        if key.on_delete.startswith("SET"):
            return f"Would also update {amount} rows of {key.child} (ON DELETE {key.on_delete} from {key.parent})."
        return f"Would keep the rows of {key.parent} that {amount} rows of {key.child} reference."


def find_cascades(table: str, condition: str, references: Sequence[Reference]) -> list[Cascade]:
    """Return each foreign key that deleting the rows with `condition` reaches, nearest first."""
    conditions = {table: condition}  # by table: selects the rows that would be deleted
    queue = deque([table])
    reached: list[tuple[Reference, str]] = []
    incomplete: set[str] = set()  # tables that may lose more rows than their condition selects
    while queue:
        parent = queue.popleft()
        for key in (key for key in references if key.parent == parent):
            child_condition = (
                f"({key.child_columns}) IN (SELECT {key.parent_columns} FROM {parent} WHERE {conditions[parent]})"
            )
            reached.append((key, f"SELECT count(*) FROM {key.child} WHERE {child_condition}"))
            if key.on_delete == "CASCADE" and key.child in conditions:
                incomplete.add(key.child)
            elif key.on_delete == "CASCADE":
                conditions[key.child] = child_condition
                queue.append(key.child)

    # If a table's count is only a lower bound, so are the counts of the tables that it cascades to.
    for key, _ in reached:
        if key.parent in incomplete and key.on_delete == "CASCADE":
            incomplete.add(key.child)
    return [Cascade(key, query, key.parent not in incomplete) for key, query in reached]
