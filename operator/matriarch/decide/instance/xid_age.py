"""Warn about two database problems that PostgreSQL reports only in its log.

A database that runs out of transaction IDs eventually refuses writes. In a database whose collation version has
changed, indexes can miss rows. Pure.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

WARNING_AGE = 1_000_000_000
"""The age that triggers a warning. Autovacuum freezes at 200 million transactions, and writes stop at 2.1 billion."""
MAX_REPORTED = 3
"""The most databases to report for each problem. A problem in one database usually affects all of them."""


@dataclass(frozen=True, slots=True)
class XidAge:
    """One database. `name` is quoted for SQL, and `age` is the greater of its transaction ID age and multixact age."""

    name: str
    age: int
    collation_changed: bool  # its collation version has changed since the database was created


def warnings(found: Sequence[XidAge]) -> tuple[str, ...]:
    """Return a warning for each problem, with its effect and what to do."""
    old = [
        f"database {database.name} has not been frozen for {database.age // 1_000_000} million transactions, and "
        "wraparound protection stops all writes at 2100 million; remove whatever blocks vacuum (see "
        "pg_stat_activity, pg_prepared_xacts, pg_replication_slots), then run in that database: VACUUM "
        "(FREEZE)"
        for database in found
        if database.age > WARNING_AGE
    ]
    resorted = [
        f"the image's collation version differs from that of database {database.name}, so its indexes may miss "
        f"rows; run in that database: REINDEX DATABASE CONCURRENTLY {database.name}; ALTER DATABASE {database.name} "
        "REFRESH COLLATION VERSION"
        for database in found
        if database.collation_changed
    ]
    return (*old[:MAX_REPORTED], *resorted[:MAX_REPORTED])
