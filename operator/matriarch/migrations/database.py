"""Open a database of either engine for migrations."""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager

from matriarch.common.database_url import is_sqlite_url, sqlite_path
from matriarch.migrations.drivers.base import Database, Timeouts

__all__ = ["Database", "Timeouts", "open_database"]


def open_database(url: str, *, create: bool = False, durable: bool = True) -> AbstractAsyncContextManager[Database]:
    """Open the database at Prisma's `DATABASE_URL`. Raises MatriarchError.

    `create` creates a missing PostgreSQL database. A missing SQLite file reads as empty until a deploy creates it.
    A temporary SQLite copy need not be `durable`: its first commit would wait until the whole file is on disk. Only
    such a copy can be changed without the deploy lock.
    """
    if is_sqlite_url(url):
        from matriarch.migrations.drivers.sqlite import open_sqlite

        return open_sqlite(sqlite_path(url), durable=durable)
    from matriarch.migrations.drivers.postgresql import open_postgresql

    return open_postgresql(url, create=create)
