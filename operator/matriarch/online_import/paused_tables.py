"""Copy the tables that replication cannot carry, while both sides are closed.

These are unlogged tables, other roles' tables, those whose rows a subscriber could not find, and the configuration
tables of extensions. A table whose rows are equal on both sides is only read.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from graphlib import CycleError, TopologicalSorter
from typing import NamedTuple

import asyncpg

from matriarch.common.cancellation import together
from matriarch.common.errors import Refused
from matriarch.online_import.catalog import CONFIGURATION, GUARD, READABLE, STORES_ROWS, ImportedTable
from matriarch.online_import.model import DIFFERS, FAILED
from matriarch.online_import.replication import OWNER_CANNOT_APPLY
from matriarch.online_import.side import BEGIN_SNAPSHOT, Side
from matriarch.online_import.state import ImportRun
from matriarch.postgres.sql import quote_list
from matriarch.sql.application import adopt_sql, application_settings
from matriarch.sql.catalog import Table, read_sizes, read_tables
from matriarch.sql.copy import copy_rows
from matriarch.sql.keys import FROM_OR_TO, ForeignKey, read_foreign_keys
from matriarch.sql.rows import hash_rows
from matriarch.sql.server import Session

# Rough costs of the copy, for the estimate of the pause.
_SETUP_SECONDS = 0.2
_SECONDS_PER_TABLE = 0.01
_BYTES_PER_SECOND = 10 << 20

_CONDITIONS = "SELECT id, condition, extname FROM pg_extension, unnest(extconfig, extcondition) tables (id, condition)"
_TRIGGERS = f"""
    SELECT tgrelid::regclass::text, quote_ident(tgname) FROM pg_trigger
    WHERE tgrelid = ANY ($1::text[]::regclass[]) AND NOT tgisinternal AND tgenabled = 'O' AND tgname <> '{GUARD}'
"""
_AS_OWNER = f"""
    SELECT set_config('role', pg_get_userbyid(relowner), true) FROM pg_class c WHERE oid = $1::text::regclass
    AND pg_has_role(relowner, 'USAGE') AND has_schema_privilege(relowner, relnamespace, 'USAGE')
    AND NOT ({OWNER_CANNOT_APPLY})
"""


class PausedRows(NamedTuple):
    table: Table
    condition: str = ""  # the WHERE clause with which an extension selects the user's rows
    extension: str = ""

    @property
    def sql(self) -> str:
        return f"{self.table.own_rows} {self.condition}"


async def reason_to_pause(source: Side, table: ImportedTable) -> str | None:
    """Return the reason of the check's finding if the table cannot be replicated."""
    if not table.owned:
        return "OtherOwner"
    if table.unlogged:
        return "UnloggedTables"
    has_usable_index = table.unique_index if table.needs_identity else table.has_primary_key
    if table.has_key or has_usable_index:
        return None
    try:
        # This fails if a column's type has no equality operator.
        await source.session.execute(f"SELECT DISTINCT 1, * FROM ONLY {table.identifier} LIMIT 0")
    except asyncpg.UndefinedFunctionError:
        return "NoReplicaIdentity"
    except asyncpg.InsufficientPrivilegeError:
        pass  # This has its own finding.
    return "NoReplicaIdentity" if table.has_generated_column else None


async def estimate(side: Side, tables: Iterable[Table]) -> tuple[int, float]:
    """Return the bytes of these tables, and roughly the seconds that they add to the pause."""
    sizes = (await read_sizes(side.session, tables)).values()
    if not sizes:
        return 0, 0.0
    table_seconds = sum(_SECONDS_PER_TABLE + size / _BYTES_PER_SECOND for size in sizes)
    return sum(sizes), _SETUP_SECONDS + table_seconds


async def filled_configuration(side: Side) -> list[PausedRows]:
    tables = await _configuration(side)
    return [rows for rows in tables if await side.session.fetchval(f"SELECT EXISTS (SELECT FROM {rows.sql})")]


async def read_paused(run: ImportRun) -> list[PausedRows]:
    """Return what to copy to the follower. Its version of an extension may have other tables and columns."""
    tables = [] if run.state.offline else await read_tables(run.live.session, STORES_ROWS)
    paused = [PausedRows(table) for table in tables if not run.state.replicates(table)]
    target_columns = {rows.table.identifier: rows.table.copied_columns for rows in await _configuration(run.follower)}
    for rows in await _configuration(run.live):
        on_follower = target_columns.get(rows.table.identifier, ())
        shared = tuple(column for column in rows.table.columns if column.name in on_follower)
        if shared:
            paused.append(rows._replace(table=replace(rows.table, columns=shared)))
    return paused


async def copy_paused(run: ImportRun, paused: Sequence[PausedRows], *, is_final: bool) -> None:
    """Make the follower's rows equal to the live side's, in one transaction, and compare them."""
    paused = [rows for rows in paused if is_final or rows.extension != "pg_cron"]  # Its jobs would start to run.
    if not paused:
        return
    async with run.live.worker() as reader, run.follower.worker() as writer:
        await reader.execute(BEGIN_SNAPSHOT)
        if not (changed := await _changed(reader, writer, paused)):
            return
        setup = adopt_sql((await application_settings(writer)).for_rows() | {"search_path": ""})
        async with writer.transaction(), _without_triggers(writer, changed, paused) as ordered:
            await writer.execute(setup)
            for rows in reversed(ordered):
                await writer.execute(f"DELETE FROM {rows.sql}")
            for rows in ordered:
                table = rows.table
                query = f"SELECT {quote_list(rows.table.copied_columns)} FROM {rows.sql}"
                await writer.execute(_AS_OWNER, table.identifier)
                await copy_rows(reader, writer, (table.schema, table.name), table.copied_columns, query=query)
                await writer.execute("SET LOCAL ROLE NONE")
        if differing := await _changed(reader, writer, ordered):
            raise Refused(f"The rows of {differing[0].table} differ after their copy.", reason=DIFFERS)
        if any((rows.extension, rows.table.name) == ("pg_cron", "job") for rows in ordered):
            await _move_cron_jobs(run, writer)


async def _configuration(side: Side) -> list[PausedRows]:
    conditions = {oid: (condition, extension) for oid, condition, extension in await side.session.fetch(_CONDITIONS)}
    readable = f"relkind = 'r' AND {CONFIGURATION} AND {READABLE} AND NOT row_security_active(c.oid)"
    return [PausedRows(table, *conditions[table.oid]) for table in await read_tables(side.session, readable)]


async def _changed(reader: Session, writer: Session, paused: Sequence[PausedRows]) -> list[PausedRows]:
    changed = []
    for rows in paused:
        columns = quote_list(rows.table.copied_columns)
        on_live, on_follower = await together(
            hash_rows(reader, columns, rows.sql), hash_rows(writer, columns, rows.sql)
        )
        if on_live != on_follower:
            changed.append(rows)
    return changed


@asynccontextmanager
async def _without_triggers(
    writer: Session, changed: list[PausedRows], paused: Sequence[PausedRows]
) -> AsyncIterator[list[PausedRows]]:
    """Keep triggers and foreign keys from acting. Yield the tables to fill, in order."""
    try:
        async with writer.transaction():
            await writer.execute("SET LOCAL session_replication_role = replica")
    except asyncpg.InsufficientPrivilegeError:
        pass
    else:
        yield changed
        return
    # An owner can drop its foreign keys for the transaction. Those of other roles stay, and dictate the order.
    identifiers = [rows.table.identifier for rows in paused]
    oids: list[int] = []
    for paused_table in await read_tables(writer, "c.oid = ANY ($1::text[]::regclass[])", identifiers):
        oids += [paused_table.oid, paused_table.root, *paused_table.parents]
    keys = await read_foreign_keys(writer, FROM_OR_TO, oids)
    ordered = _parents_first(changed, paused, [key for key in keys if not key.child.owned])
    own_keys = [key for key in keys if key.child.owned]
    triggers = await writer.fetch(_TRIGGERS, [rows.table.identifier for rows in ordered if not rows.extension])
    disable_triggers = [f"ALTER TABLE ONLY {table} DISABLE TRIGGER {name}" for table, name in triggers]
    enable_triggers = [f"ALTER TABLE ONLY {table} ENABLE TRIGGER {name}" for table, name in triggers]
    drop_keys = [key.drop_sql() for key in own_keys]
    add_keys = [key.add_sql() for key in own_keys]

    await writer.execute(";".join(["SET CONSTRAINTS ALL IMMEDIATE", *disable_triggers, *drop_keys]))
    yield ordered
    for statement in enable_triggers + add_keys:
        await writer.execute(statement)


def _parents_first(changed: list[PausedRows], paused: Sequence[PausedRows], keys: list[ForeignKey]) -> list[PausedRows]:
    """Return the changed tables together with those that refer to them, which a deletion could cascade to."""
    by_name = {rows.table.identifier: rows for rows in paused}
    pending = [rows.table.identifier for rows in changed]
    parents = {name: set[str]() for name in pending}
    while pending:
        parent = pending.pop()
        children = {key.child.identifier for key in keys if key.parent.identifier == parent or key.parent.partitioned}
        for child in children - {parent}:
            if child not in parents:
                pending.append(child)
            parents.setdefault(child, set()).add(parent)
    try:
        return [by_name[name] for name in TopologicalSorter(parents).static_order()]
    except (KeyError, CycleError):
        raise Refused(
            f"Other roles' foreign keys prevent a new copy of {', '.join(parents)}. Use a login that may set "
            "session_replication_role.",
            reason=FAILED,
        ) from None


async def _move_cron_jobs(run: ImportRun, writer: Session) -> None:
    """Point the jobs at their new database and owner. The update also makes pg_cron read them."""
    move = "UPDATE cron.job SET database = current_database(), nodeport = current_setting('port')::int"
    await writer.execute(f"{move} WHERE database = $1", run.live.database)
    for pair in reversed(run.state.renamed_roles.items()):
        old, new = pair if run.state.live == "source" else reversed(pair)
        await writer.execute("UPDATE cron.job SET username = $2 WHERE username = $1", old, new)
