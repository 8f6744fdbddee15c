"""Which tables' rows are read without pg_dump in between (copyout): the big ones, where that can do no harm."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.engines.postgresql.logical.fingerprint import DumpedTable, quote
from matriarch.engines.postgresql.logical.native import NATIVE
from matriarch.engines.postgresql.server import Session

LEAST = 8 << 20  # bytes on the disk; for less a second pg_dump does not pay
MOST = 100  # tables; pg_dump looks for each of them by a query of its own
_LOCKS = 16  # for each table, in the server's table of locks: eight at most were seen to be taken
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")


@dataclass(frozen=True, slots=True)
class LargeTable:
    """A table that is read here. `columns` in the table's order, as pg_dump writes them."""

    table: DumpedTable
    columns: tuple[str, ...]

    @property
    def key(self) -> tuple[str, str]:
        return self.table.schema, self.table.name

    @property
    def head(self) -> str:
        return f"{self.table.identifier} ({', '.join(quote(c) for c in self.columns)})"


async def apart(session: Session, tables: Sequence[DumpedTable], most: int | None = None) -> list[LargeTable]:
    """Those of `tables`, which the session has locked, that are worth it. The biggest first, and only they where there
    are many.

    None where that could do harm. The rows of these come after all others, so a CHECK that reads another table by a
    function (PostgreSQL wants none, and they are there) might miss what it looks for. And every session that locks all
    tables takes room in the server's table of locks, of which most stays the application's.
    """
    plain = [t for t in tables if _is_plain(t)] if NATIVE is not None else []
    if not plain or not await session.fetchval(_HARMLESS, _LOCKS * len(tables)):
        return []
    rows = await session.fetch(_BIG, [t.schema for t in plain], [t.name for t in plain], LEAST, most or MOST)
    known = {(t.schema, t.name): t for t in plain}
    return [LargeTable(known[r["schema"], r["name"]], tuple(r["columns"])) for r in rows]


_BIG = """
    SELECT schema, name, columns FROM (
        SELECT n.nspname AS schema, c.relname AS name, pg_catalog.pg_table_size(c.oid) AS size,
               array(SELECT a.attname::text FROM pg_catalog.pg_attribute a
                     WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
                     ORDER BY a.attnum) AS columns
        FROM unnest($1::text[], $2::text[]) AS wanted (schema, name)
        JOIN pg_catalog.pg_namespace n ON n.nspname = wanted.schema
        JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = wanted.name
        WHERE c.relkind = 'r') AS tables
    WHERE size >= $3 ORDER BY size DESC LIMIT $4
"""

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
    """Money is left to pg_dump: its text depends on a setting. So are names that would break a line of the dump, and
    rows that it loads by way of a root."""
    if not table.columns or table.money or table.moves_within:
        return False
    return not any(_CONTROL.search(name) for name in (table.schema, table.name, *table.columns))
