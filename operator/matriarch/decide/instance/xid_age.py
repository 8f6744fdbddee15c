"""What is said of databases of which PostgreSQL tells its log alone: one whose transaction IDs run out takes no writes
in the end, and one whose collation is another by now misses rows. Pure.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

OLD = 1_000_000_000
"""Autovacuum freezes at 200 million, and the end is at 2.1 billion."""
MOST = 3
"""So many of a kind are told of: what ails one ails all, mostly."""


@dataclass(frozen=True, slots=True)
class XidAge:
    """A database. `name` as SQL wants it quoted; `age` in transactions or in multixacts, whichever is more."""

    name: str
    age: int
    resorted: bool  # its collation has another version than when it was made


def warnings(found: Sequence[XidAge]) -> tuple[str, ...]:
    """A sentence for each: what it means, and what to do."""
    old = [
        f"database {each.name} was not frozen for {each.age // 1_000_000} million transactions, and at 2100 million all"
        " writes stop; end what holds vacuum up (see pg_stat_activity, pg_prepared_xacts, pg_replication_slots), and in"
        " that database: VACUUM (FREEZE)"
        for each in found
        if each.age > OLD
    ]
    resorted = [
        f"the image sorts text otherwise than indexes of database {each.name}, which may miss rows; in that database:"
        f" REINDEX DATABASE CONCURRENTLY {each.name}; ALTER DATABASE {each.name} REFRESH COLLATION VERSION"
        for each in found
        if each.resorted
    ]
    return (*old[:MOST], *resorted[:MOST])
