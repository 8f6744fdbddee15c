"""Decide which schemas have dropped out of a database's logical backups. Pure.

An owner's backup omits the schemas that its role cannot read. A provider's schemas are omitted from the first backup
on, and that is no fault. Any other omission is one until a user accepts it, and the last backup from before it stays.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from urllib.parse import quote


@dataclass(frozen=True, slots=True)
class Dump:
    """One database in a good backup."""

    backup_id: str
    omitted_schemas: frozenset[str]


@dataclass(frozen=True, slots=True)
class Omission:
    database: str
    schema: str
    last_complete: str
    """The ID of the newest backup that does not omit the schema."""

    @property
    def token(self) -> str:
        """It names no backup, so that it holds for every store."""
        return f"omitted:{quote(self.database, safe='')}.{quote(self.schema, safe='')}"


def find_omissions(database: str, newest_first: Sequence[Dump]) -> Iterator[Omission]:
    for schema in sorted(newest_first[0].omitted_schemas):
        complete = next((dump for dump in newest_first if schema not in dump.omitted_schemas), None)
        if complete is not None:
            yield Omission(database, schema, complete.backup_id)
