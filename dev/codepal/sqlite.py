"""CodePal as a developer's SQLite file, with the same rows as `data.py` loads into PostgreSQL.

Values are stored as Prisma's native client stores them: a DateTime as epoch milliseconds, and JSON as compact text.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import ipaddress
import json
import time
import uuid
from pathlib import Path
from typing import Any

import apsw

from dev.codepal import data, schema

MIGRATIONS = schema.OVERLAYS / "development/migrations"
FULL_SIZE = data.Scale()

_JSON_COLUMNS = ("settings", "permissions")
_HISTORY = """
CREATE TABLE "_prisma_migrations" (
    "id" TEXT PRIMARY KEY NOT NULL,
    "checksum" TEXT NOT NULL,
    "finished_at" DATETIME,
    "migration_name" TEXT NOT NULL,
    "logs" TEXT,
    "rolled_back_at" DATETIME,
    "started_at" DATETIME NOT NULL DEFAULT current_timestamp,
    "applied_steps_count" INTEGER UNSIGNED NOT NULL DEFAULT 0
)"""


def create(path: Path, seed: int = 1, scale: data.Scale = FULL_SIZE) -> dict[str, int]:
    """Create the schema and rows in a new database file, and return the number of rows in each table."""
    with contextlib.closing(apsw.Connection(str(path))) as connection, connection:
        connection.execute("PRAGMA cache_size = -131072")  # KiB; random IDs touch every page of an index
        connection.execute(_HISTORY)
        for migration in schema.migrations(MIGRATIONS):
            connection.execute(migration.sql)
            now = int(time.time() * 1000)
            connection.execute(
                'INSERT INTO "_prisma_migrations" VALUES (?, ?, ?, ?, NULL, NULL, ?, 1)',
                (str(uuid.uuid4()), migration.checksum, now, migration.name, now),
            )
        for table, rows in data.tables(seed, scale):
            columns = data.COLUMNS[table]
            names = ", ".join(f'"{name}"' for name in columns)
            connection.executemany(
                f'INSERT INTO "{table}" ({names}) VALUES ({", ".join("?" * len(columns))})',
                (tuple(map(_stored, columns, row)) for row in rows),
            )
    return {table: scale.rows(table) for table in data.COUNTS}


def _stored(column: str, value: Any) -> Any:
    if isinstance(value, dt.datetime):
        return round(value.replace(tzinfo=dt.UTC).timestamp() * 1000)
    if isinstance(value, ipaddress.IPv4Address | ipaddress.IPv6Address):
        return str(value)
    if column in _JSON_COLUMNS:
        return json.dumps(json.loads(str(value)), separators=(",", ":"))
    return value
