"""Read the coordinator's catalog, which is the truth about placement, and lock its tables."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import asyncpg

from matriarch.jobs.topology_spec import Table
from matriarch.sql.sessions import Connection

LOCK_WAIT = "500ms"  # Clients queue behind a lock request for this long.

_STEP_LOCK = 0x6D61747266647700  # advisory locks
CUTOVER_LOCK = _STEP_LOCK + 1

FLUSH = "SELECT pg_catalog.pg_logical_emit_message(true, 'matriarch', '')"
"""A commit that waits for the synchronous standbys, and so makes everything before it survive a failover."""

_SERVERS = """
SELECT srvname, srvoptions FROM pg_foreign_server s JOIN pg_foreign_data_wrapper w ON w.oid = srvfdw
WHERE fdwname = 'postgres_fdw' AND srvtype = 'matriarch shard'
"""


@dataclass(frozen=True, slots=True)
class Catalog:
    version: int  # the number of migration steps
    placement: Mapping[int, str]  # empty until the set-up has finished
    servers: Mapping[str, Mapping[str, str]]  # the options of each shard that has joined
    tables: tuple[Table, ...]  # the sharded tables that exist

    def buckets_of(self, shard: str) -> list[int]:
        return [bucket for bucket, holder in self.placement.items() if holder == shard]


async def is_installed(session: Connection) -> bool:
    return bool(await session.fetchval("SELECT to_regnamespace('matriarch_fdw') IS NOT NULL"))


async def is_current(coordinator: Connection) -> bool:
    """Return whether the coordinator has this release's tables and functions."""
    return bool(await coordinator.fetchval("SELECT to_regclass('matriarch_fdw.defaults') IS NOT NULL"))


async def read_catalog(session: Connection) -> Catalog:
    buckets = await session.fetch("SELECT bucket, shard FROM matriarch_fdw.buckets ORDER BY 1")
    tables = await session.fetch("SELECT schema, name, key FROM matriarch_fdw.tables ORDER BY 2")
    return Catalog(
        version=await session.fetchval("SELECT version FROM matriarch_fdw.state"),
        placement={row["bucket"]: row["shard"] for row in buckets},
        servers={name: dict(each.split("=", 1) for each in options) for name, options in await session.fetch(_SERVERS)},
        tables=tuple(Table(**row) for row in tables),
    )


async def try_step_lock(session: Connection) -> bool:
    """Exclude other steps until the session ends. Return False if a step or its cutover is still running.

    The cutover of a killed controller may still be committing. Until it has ended, the catalog does not show which copy
    of a bucket can be dropped.
    """
    if not await session.fetchval("SELECT pg_try_advisory_lock($1)", _STEP_LOCK):
        return False
    return bool(await session.fetchval("SELECT pg_try_advisory_xact_lock($1)", CUTOVER_LOCK))


async def begin_with_locks(session: Connection, tables: Sequence[str], mode: str) -> bool:
    """Begin a transaction and lock the tables. If that takes longer than LOCK_WAIT, roll back and return False.

    The order is random, because one fixed order could conflict with the application's on every attempt.
    """
    # The server releases the locks by itself if the controller's node is lost.
    await session.execute("BEGIN; SET LOCAL idle_in_transaction_session_timeout = '2s'")
    if not tables:
        return True
    names = ", ".join(f"ONLY {table}" for table in random.sample(tables, len(tables)))
    try:
        await session.execute(
            f"SET LOCAL statement_timeout = '{LOCK_WAIT}'; LOCK {names} IN {mode} MODE;"
            "SET LOCAL statement_timeout TO DEFAULT; SET LOCAL lock_timeout = '100ms'"
        )
    except (asyncpg.QueryCanceledError, asyncpg.DeadlockDetectedError):
        await session.execute("ROLLBACK")
        return False
    return True
