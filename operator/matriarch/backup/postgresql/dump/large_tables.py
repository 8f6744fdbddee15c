"""Select the large tables that can safely be read with a direct COPY (see copy_reader.py) instead of pg_dump."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.backup.postgresql.logical.fingerprint import DumpedTable
from matriarch.backup.postgresql.logical.native import NATIVE
from matriarch.postgres.sql import quote
from matriarch.sql.catalog import read_sizes
from matriarch.sql.server import Session

LEAST = 8 << 20  # Minimum bytes on disk. A smaller table does not justify the second pg_dump.
MAX_TABLES = 100  # Maximum number of tables. pg_dump runs a separate query to look up each one.
_LOCKS_PER_TABLE = 16  # Lock table entries to allow per table. At most eight were observed in use.
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")


@dataclass(frozen=True, slots=True)
class LargeTable:
    """A table that is read with a direct COPY. `columns` are in table order, as pg_dump writes them."""

    table: DumpedTable
    columns: tuple[str, ...]

    @property
    def key(self) -> tuple[str, str]:
        return self.table.schema, self.table.name

    @property
    def head(self) -> str:
        column_list = ", ".join(quote(c) for c in self.columns)
        return f"{self.table.identifier} ({column_list})"


async def find_large_tables(
    session: Session, tables: Sequence[DumpedTable], limit: int | None = None
) -> list[LargeTable]:
    """Return the tables to read with a direct COPY, largest first, up to `limit` or MAX_TABLES of them.

    The session must have locked `tables`. The result is empty in two cases where a direct COPY could do harm:

    - A CHECK constraint calls a user-defined function. PostgreSQL advises against reading other tables there, but
      applications do it. Large tables are loaded last, so the function might not find their rows.
    - The server's lock table is too small. Each session that locks all tables uses entries in it, and most of them must
      stay available to the application.
    """
    plain = [t for t in tables if _is_plain(t)] if NATIVE is not None else []
    if not plain or not await session.fetchval(_HARMLESS, _LOCKS_PER_TABLE * len(tables)):
        return []
    sizes = await read_sizes(session, plain)
    large = sorted((table for table in plain if sizes[table.oid] >= LEAST), key=lambda table: -sizes[table.oid])
    return [LargeTable(table, table.copied_columns) for table in large[: limit or MAX_TABLES]]


_HARMLESS = """
    SELECT $1 <= current_setting('max_locks_per_transaction')::bigint
                 * (current_setting('max_connections')::bigint + current_setting('max_prepared_transactions')::bigint)
       AND NOT EXISTS (
           SELECT FROM pg_catalog.pg_constraint k
           JOIN pg_catalog.pg_depend d ON d.classid = 'pg_catalog.pg_constraint'::regclass AND d.objid = k.oid
           JOIN pg_catalog.pg_proc p ON d.refclassid = 'pg_catalog.pg_proc'::regclass AND d.refobjid = p.oid
           WHERE k.contype = 'c' AND p.pronamespace <> 'pg_catalog'::regnamespace
             AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend e WHERE e.classid = 'pg_catalog.pg_proc'::regclass
                             AND e.objid = p.oid AND e.deptype = 'e'))
"""


def _is_plain(table: DumpedTable) -> bool:
    """Return whether a direct COPY can read the table.

    pg_dump keeps tables with money columns, whose text depends on a setting, and tables with names that would break a
    line of the dump. It also keeps partitions whose rows it loads through the partition root.
    """
    if not table.copied_columns or table.money or table.moves_within:
        return False
    return not any(_CONTROL.search(name) for name in (table.schema, table.name, *table.copied_columns))
