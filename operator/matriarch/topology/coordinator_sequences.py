"""Keep a coordinator from issuing an id again after a crash, a promotion or a restore.

PostgreSQL logs a sequence 32 values ahead, and relies on the commit of any row with such a value to flush and replicate
that record. A transaction that writes only one shard commits nothing on the coordinator, so its row can outlive the
record. The agent therefore moves the sequences past the shards' rows before it admits clients.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Protocol

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Unavailable
from matriarch.decide.topology.sequence_gaps import RecoveredSequence, last_skipped, limited_to_column, search_range
from matriarch.postgres.sql import quote
from matriarch.sql.sequences import (
    FED_COLUMNS,
    SequenceFacts,
    catch_up,
    read_positions,
    read_sequence_uses,
    read_sequences,
)
from matriarch.sql.sessions import Connection
from matriarch.sql.user_objects import USER_RELATION

log = logging.getLogger(__name__)

SEARCH_TIMEOUT = 3.0
"""Seconds for which clients wait for the shards. A lost shard must not keep them from the others."""
_TIMEOUT = 30.0

# PostgreSQL resets an unlogged sequence after every recovery, but not after a clean restart. This one is in the
# database `postgres`, where the application does not see it.
_MARKER = "public.matriarch_sequences_advanced"
_IS_DUE = f"SELECT pg_sequence_last_value(to_regclass('{_MARKER}')) IS NULL"
_ACCEPTS_CONNECTIONS = "SELECT datallowconn FROM pg_database WHERE datname = $1"

# For each engine: the catalog that shows its presence, and the tables whose rows are on the shards.
_REMOTE_TABLES = {
    "pg_catalog.pg_dist_partition": """
        SELECT logicalrelid::oid, logicalrelid::text FROM pg_dist_partition JOIN pg_class c ON c.oid = logicalrelid
        WHERE (repmodel = 't' OR partmethod = 'h') AND NOT relispartition
    """,
    "matriarch_fdw.tables": """
        SELECT DISTINCT inhparent, inhparent::regclass::text FROM pg_inherits
        JOIN pg_foreign_table ON ftrelid = inhrelid JOIN pg_foreign_server s ON s.oid = ftserver
        WHERE srvtype = 'matriarch shard'
    """,
}
# Some ORMs call nextval() themselves, and can store the value in any table.
_WITHOUT_COLUMN = f"{USER_RELATION} AND c.oid NOT IN (SELECT sequence FROM ({FED_COLUMNS}) fed)"  # noqa: S608
# Only a client can end a prepared transaction, so waiting for its lock would keep the gate closed. Such a sequence has
# lost nothing: PREPARE made the earlier WAL durable, and the lock has blocked nextval() since.
_LOCKED = """
    SELECT relation FROM pg_locks JOIN pg_database d ON d.oid = database
    WHERE datname = current_database() AND pid IS NULL AND mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock')
"""
_NARROW_TYPES = "SELECT oid::regtype::text, typlen FROM pg_type WHERE typoutput = ANY ('{int2out,int4out}'::regproc[])"
# Planning a query can run the owner's functions. They could undo SET ROLE, but cannot leave SECURITY DEFINER.
_CREATE_READER = """
    CREATE FUNCTION pg_temp.read_as_owner(query text, OUT result bigint) LANGUAGE plpgsql SECURITY DEFINER
    AS 'BEGIN EXECUTE query INTO result; END'
"""
# After an update of its image, Citus refuses queries until a client has updated the extension.
_SETTINGS = {"citus.enable_ddl_propagation": "off", "citus.enable_version_checks": "off"}


class OpenSession(Protocol):
    """Opens a superuser's session on this instance, and limits it to `timeout` seconds. Raises Unavailable."""

    def __call__(
        self, what: str, timeout: float, *, database: str = ..., **settings: str
    ) -> AbstractAsyncContextManager[Connection]: ...


@dataclass(frozen=True, slots=True)
class _Exposed:
    """A sequence whose values can be on the shards."""

    state: RecoveredSequence
    columns: list[tuple[str, str]]  # the quoted table and name of each integer column that it feeds there


async def advance_after_recovery(open_session: OpenSession, database: str, owner: str) -> bool:
    """Advance the sequences once after each recovery, and return whether that was due. Raises Unavailable.

    No former primary may still serve.
    """
    async with open_session("check for a recovery", _TIMEOUT, database="postgres", **_SETTINGS) as maintenance:
        if not await maintenance.fetchval(_IS_DUE):
            return False
        # If this came last and kept failing, each retry would skip further values.
        await maintenance.execute(f"CREATE UNLOGGED SEQUENCE IF NOT EXISTS {_MARKER}")
        if await maintenance.fetchval(_ACCEPTS_CONNECTIONS, database):  # A new cluster has no such database yet.
            await _advance(open_session, database, owner)
        await maintenance.execute(f"SELECT nextval('{_MARKER}')")
    return True


async def _advance(open_session: OpenSession, database: str, owner: str) -> None:
    async with open_session("advance the sequences", _TIMEOUT, database=database, **_SETTINGS) as session:
        tables = await _read_remote_tables(session)
        sequences = await _read_exposed(session, tables) if tables else {}
        furthest_ids = await _search_shards(open_session, database, owner, sequences) if sequences else {}
        max_connections = int(await session.fetchval("SHOW max_connections"))
        async with session.transaction():
            for sequence, exposed in sequences.items():
                value = last_skipped(exposed.state, furthest_ids.get(sequence), max_connections)
                await catch_up(session, sequence, value)
                log.info("advanced sequence %s from %d to %d", sequence.printed_name, exposed.state.value, value)


async def _read_remote_tables(session: Connection) -> dict[int, str]:
    for catalog, query in _REMOTE_TABLES.items():
        if await session.fetchval("SELECT to_regclass($1) IS NOT NULL", catalog):
            return {row[0]: row[1] for row in await session.fetch(query)}
    return {}


async def _read_exposed(session: Connection, tables: Mapping[int, str]) -> dict[SequenceFacts, _Exposed]:
    sequences = set(await read_sequences(session, _WITHOUT_COLUMN))
    columns = defaultdict(list)
    column_types = defaultdict(set)
    for table, uses in (await read_sequence_uses(session, tables)).items():
        for use in uses:
            sequences.add(use.sequence)
            if use.is_integer:
                columns[use.sequence].append((tables[table], quote(use.column)))
                column_types[use.sequence].add(use.column_type)
    locked = {row[0] for row in await session.fetch(_LOCKED)}
    unlocked = sorted(sequence for sequence in sequences if sequence.oid not in locked)
    narrow_types = {row[0]: row[1] for row in await session.fetch(_NARROW_TYPES)}
    caches = {row[0]: row[1] for row in await session.fetch("SELECT seqrelid, seqcache FROM pg_sequence")}
    exposed = {}
    for sequence, position in (await read_positions(session, unlocked)).items():
        state = RecoveredSequence(
            value=position.value,
            increment=sequence.increment,
            end=sequence.maximum if sequence.increment > 0 else sequence.minimum,
            cache=caches[sequence.oid],
        )
        for column_type in column_types[sequence] & narrow_types.keys():
            state = limited_to_column(state, narrow_types[column_type])
        exposed[sequence] = _Exposed(state, columns[sequence])
    return exposed


async def _search_shards(
    open_session: OpenSession, database: str, owner: str, sequences: Mapping[SequenceFacts, _Exposed]
) -> dict[SequenceFacts, int]:
    """Return the furthest id of each sequence whose tables could be read in time."""
    found = {}
    settings = _SETTINGS | {"statement_timeout": f"{SEARCH_TIMEOUT:g}s"}
    try:
        async with open_session("read the shards' ids", SEARCH_TIMEOUT, database=database, **settings) as session:
            await session.execute(_CREATE_READER)
            await session.execute(f"ALTER FUNCTION pg_temp.read_as_owner(text) OWNER TO {quote(owner)}")
            for sequence, exposed in sequences.items():
                await session.execute("BEGIN READ ONLY")  # so that the owner's code cannot change the reader
                try:
                    found[sequence] = await _read_furthest_id(session, exposed)
                except asyncpg.PostgresError as error:
                    log.warning("cannot read the ids of %s: %s", sequence.printed_name, safe_error_text(error))
                await session.execute("ROLLBACK")
    except Unavailable as error:
        log.warning("%s", error)
    return found


async def _read_furthest_id(session: Connection, exposed: _Exposed) -> int:
    low, high = search_range(exposed.state)
    ascends = exposed.state.increment > 0
    aggregate = "max" if ascends else "min"
    ids = [exposed.state.value]
    for table, column in exposed.columns:
        query = f"SELECT {aggregate}({column}) FROM {table} WHERE {column} BETWEEN {low} AND {high}"  # noqa: S608
        if (value := await session.fetchval("SELECT pg_temp.read_as_owner($1)", query)) is not None:
            ids.append(value)
    return max(ids) if ascends else min(ids)
