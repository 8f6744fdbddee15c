"""Give all writers the rows of one of them.

Writes pause meanwhile. Each writer changes in one transaction that is not replicated, so a repair that is killed leaves
every writer either repaired or unchanged, and can run again.
"""
# ruff: noqa: S608 - `ComparedTable` quotes all names and values

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence

from matriarch.common.errors import Refused
from matriarch.sql.copy import copy_rows
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Members
from matriarch.topology.pglogical.compare.rows import await_delivery, differing_rows
from matriarch.topology.pglogical.compare.tables import ComparedTable, read_tables
from matriarch.topology.pglogical.pause import ORIGIN, replace_lost_links, stop_writes

log = logging.getLogger(__name__)


async def repair(members: Members, sessions: Mapping[str, Connection], source: str) -> int:
    """Return the number of rows that were changed on the other writers. Raises Refused or Unavailable."""
    if source not in sessions:
        raise Refused(f"{source} is not an active writer. Choose {' or '.join(sessions)}.", reason="UnknownWriter")
    await await_delivery(sessions)  # A stopped link must fail the repair before writes pause.
    tables, unlike = await read_tables(sessions)
    if unlike:
        raise Refused(
            f"The writers define {', '.join(unlike[:5])} differently, and a repair copies only rows. Finish the "
            "Migration, or correct the definition as the superuser.",
            reason="DefinitionsDiffer",
        )
    changed = 0
    async with stop_writes(sessions):
        await await_delivery(sessions)
        for name in sorted(sessions.keys() - {source}):
            log.info("repairing writer %s", name)
            changed += await _repair_writer(sessions, source, name, tables)
        await replace_lost_links(members, sessions)  # Until now, a lost link showed that the writers differ.
    return changed


async def _repair_writer(
    sessions: Mapping[str, Connection], source: str, name: str, tables: Sequence[ComparedTable]
) -> int:
    target = sessions[name]
    changed = 0
    await target.execute("SELECT pg_replication_origin_session_setup($1)", ORIGIN)
    async with target.transaction():
        await target.execute("SET LOCAL session_replication_role = replica")  # no foreign keys or users' triggers
        for table in tables:
            changed += await _repair_table(sessions[source], target, table)
        for session in sessions.values():  # A writer whose session was lost has been taking writes again.
            await session.execute("SELECT")
    await target.execute("SELECT pg_replication_origin_session_reset()")
    return changed


async def _repair_table(source: Connection, target: Connection, table: ComparedTable) -> int:
    """Delete all differing rows before copying any, because they can hold values of another unique key."""
    changed = 0
    async for batch in differing_rows([source, target], table):
        await target.execute(f"DELETE FROM {table.sql} WHERE {table.among(batch)}")
        changed += len(batch)
    if not changed:
        return 0
    log.info("table %s: replacing %d rows", table.label, changed)
    async for batch in differing_rows([source, target], table):
        query = f"SELECT {table.column_list} FROM {table.sql} WHERE {table.among(batch)}"
        await copy_rows(source, target, (table.schema, table.name), table.columns, query=query)
    return changed
