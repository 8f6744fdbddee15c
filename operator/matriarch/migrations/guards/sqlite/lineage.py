"""A lineage is the data of one table from before the deploy, with the tables that hold it now. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from copy import deepcopy
from dataclasses import dataclass, field

from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.guards.sqlite.tables import Location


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
    has_rows: bool = True  # probed when a step first uses the table
    has_known_columns: bool = False
    column_labels: dict[int, str] = field(default_factory=dict)
    blank_columns: set[int] = field(default_factory=set)  # had no values when they were dropped or left out
    is_modified: bool = False  # by the deploy, so its values no longer show what it had
    was_renamed: bool = False  # in this step, itself or a copy
    emptying: Loss | None = None  # by a targeted delete
    writes: int = 0  # statements
    rebuilds: int = 0


@dataclass(slots=True)
class _Savepoint:
    name: str | None  # None for the start of the step
    originals: dict[int, Lineage] = field(default_factory=dict)  # of the lineages changed before the next savepoint


class Lineages:
    """Finds lineages by table, and rolls them back with the transaction. Neither depends on their total number."""

    def __init__(self, lineages: Iterable[Lineage] = ()) -> None:
        self.by_id = {lineage.id: lineage for lineage in lineages}
        self._by_location = defaultdict[Location, set[int]](set)
        self._savepoints = [_Savepoint(None)]
        for lineage in self.by_id.values():
            self.index(lineage)

    def index(self, lineage: Lineage) -> None:
        """Call this after a lineage has gained or renamed a copy."""
        for copy in lineage.copies:
            self._by_location[copy.location].add(lineage.id)

    def at(self, locations: Iterable[Location]) -> list[Lineage]:
        """Return the lineages that have, or once had, a copy in one of these tables."""
        return self.with_ids({number for location in locations for number in self._by_location.get(location, ())})

    def with_ids(self, ids: Iterable[int]) -> list[Lineage]:
        return [self.by_id[number] for number in sorted(ids) if number in self.by_id]

    def is_current(self, location: Location) -> bool:
        return any(lineage.current.location == location for lineage in self.at([location]))

    def begin(self) -> None:
        self._savepoints = [_Savepoint(None)]

    def save(self, name: str) -> None:
        self._savepoints.append(_Savepoint(name))

    def remember(self, lineage: Lineage) -> None:
        """Call this before a lineage changes."""
        originals = self._savepoints[-1].originals
        if lineage.id not in originals:
            originals[lineage.id] = deepcopy(lineage)

    def roll_back(self, name: str | None) -> None:
        """Return to the latest savepoint of this name, which stays, or with None to the start of the step."""
        if not any(savepoint.name == name for savepoint in self._savepoints):
            return
        while True:
            latest = self._savepoints.pop()
            self.by_id.update(latest.originals)
            if latest.name == name:
                break
        self._savepoints.append(_Savepoint(name))
