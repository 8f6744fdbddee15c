"""Distribute the coordinator's tables as `schema.py` plans it.

A deploy distributes its tables at its end. The controller does it in steps for tables that were created otherwise.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.jobs.topology_spec import Topology
from matriarch.postgres.sql import literal, quote
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.catalog import read_foreign_keys, read_relations
from matriarch.topology.citus.copy_guard import guard_new_copies
from matriarch.topology.citus.ddl_guard import EXEMPT_SESSION
from matriarch.topology.citus.hints import way_out
from matriarch.topology.citus.layout import distribution_order, linked_tables, pending_tables
from matriarch.topology.citus.rebuild import rebuild, refreshing_views
from matriarch.topology.citus.rules import NOT_SHARDABLE, coordinator_key_obstacles, find_obstacles, refusal
from matriarch.topology.citus.schema import ForeignKey, Name, Rebuild, label, plan_statements
from matriarch.topology.engine import Journal, Members, Obstacle, Problem

# Citus cannot mix parallel statements with changes to reference tables in one transaction.
SEQUENTIAL = "SET LOCAL citus.multi_shard_modify_mode = sequential"
# A shard that joined while no bucket had to move lacks the reference tables. This needs the superuser.
COPY_REFERENCE_TABLES = "SELECT replicate_reference_tables('block_writes')"

LARGEST_BYTES = 32 << 20  # Copying blocks writes, and the controller's statements are short.
RETRY_SECONDS = 30
RETRY_SLOW_SECONDS = 600  # after a timeout, because each attempt blocks writes
STEP_SECONDS = 3.0  # After this, a step commits once it has finished the tables that foreign keys connect.
SPLIT_SECONDS = 15.0  # After this, it commits even in the midst of such tables.
STEP_TIMEOUT = 30.0  # The controller allows 40 s.

TRANSIENT_ERRORS = (asyncpg.LockNotAvailableError, asyncpg.DeadlockDetectedError, asyncpg.PostgresConnectionError)

# The extension's comment records that a deploy has begun. It is restored with the data, and needs no table.
_DEPLOYING = "matriarch: a deploy has not finished"
_FORCED = """
    SELECT c.oid::regclass::text FROM pg_class c WHERE relforcerowsecurity AND pg_has_role(relowner, 'USAGE')
       AND coalesce(pg_partition_root(c.oid), c.oid) = ANY($1::text[]::regclass[])
"""
_MAY_HAVE_NULLS = """
    SELECT NOT attnotnull AND has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE')
           AND NOT row_security_active(c.oid)
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE (nspname, relname, attname) = ($1, $2, $3)
"""
_SIZE = """
    SELECT sum(CASE WHEN is_citus THEN citus_table_size(name) ELSE pg_table_size(name)
               + coalesce((SELECT sum(pg_table_size(relid)) FROM pg_partition_tree(name) WHERE level > 0), 0) END)
    FROM (SELECT name::regclass, EXISTS (SELECT FROM pg_dist_partition WHERE logicalrelid = name::regclass) AS is_citus
          FROM unnest($1::text[]) name) t
"""


@dataclass(frozen=True, slots=True)
class Distribution:
    tables: tuple[Name, ...] = ()
    obstacles: Sequence[Obstacle] = ()
    statements: Mapping[str, Sequence[str | Rebuild]] = field(default_factory=dict)  # by progress message


async def read_distribution(
    session: Connection,
    topology: Topology,
    *,
    has_citus: bool = True,
    scan: bool = False,
    only_linked: Sequence[ForeignKey] | None = None,
) -> Distribution:
    """Return what is left to distribute. `scan` also searches the rows for missing shard keys.

    `only_linked` limits it to tables that are connected with distributed ones, by existing foreign keys or by these.
    """
    relations = await read_relations(session, topology, has_citus=has_citus)
    keys = await read_foreign_keys(session)
    future_keys = [*keys, *(only_linked or ())]
    tables = pending_tables(topology, relations, future_keys)
    if only_linked is not None:
        tables = linked_tables(tables, relations, future_keys)
    obstacles = find_obstacles(topology, relations, keys, tables)
    if only_linked is None:
        obstacles += coordinator_key_obstacles(topology, relations, keys, tables)
    if not tables:
        return Distribution(obstacles=obstacles)
    for table in topology.tables if scan else ():
        name = (table.schema, table.name)
        key = table.key or ""
        query = f"SELECT 1 FROM {quote(*name)} WHERE {quote(key)} IS NULL LIMIT 1"  # noqa: S608
        if name in tables and await session.fetchval(_MAY_HAVE_NULLS, *name, key) and await session.fetch(query):
            obstacles.append(Obstacle(f"Table {label(name)} has rows whose key {key} is NULL. Give them a value."))
    return Distribution(tuple(tables), obstacles, plan_statements(topology, relations, keys, tables))


async def distribute(session: Connection, plan: Distribution, progress: Callable[[str], None] = lambda _: None) -> None:
    """Execute the plan in the caller's transaction. Raises Refused (TableNotShardable) with all its obstacles."""
    if plan.obstacles:
        raise refusal(plan.obstacles)
    if not plan.tables:
        return
    await session.execute(EXEMPT_SESSION)
    await session.execute("SET CONSTRAINTS ALL IMMEDIATE")  # A table with pending checks cannot be altered.
    async with refreshing_views(session), without_row_security(session, plan.tables):
        for message, statements in plan.statements.items():
            progress(message)
            for statement in statements:
                if isinstance(statement, Rebuild):
                    await rebuild(session, statement)
                else:
                    await session.execute(statement)
    await guard_new_copies(session)


@contextlib.asynccontextmanager
async def without_row_security(session: Connection, tables: Sequence[Name]) -> AsyncIterator[None]:
    """Lift FORCE inside a transaction. It goes by name, because Citus recreates a table to change its distribution."""
    forced = [row[0] for row in await session.fetch(_FORCED, [quote(*name) for name in tables])]
    for name in forced:
        await session.execute(f"ALTER TABLE {name} NO FORCE ROW LEVEL SECURITY")
    yield
    for name in forced:
        await session.execute(f"ALTER TABLE {name} FORCE ROW LEVEL SECURITY")


async def is_deploying(session: Connection) -> bool:
    query = "SELECT obj_description(oid, 'pg_extension') = $1 FROM pg_extension WHERE extname = 'citus'"
    return bool(await session.fetchval(query, _DEPLOYING))


async def set_deploying(coordinator: Connection, *, deploying: bool) -> None:
    await coordinator.execute(f"COMMENT ON EXTENSION citus IS {literal(_DEPLOYING) if deploying else 'NULL'}")


async def distribute_new_tables(coordinator: Connection, members: Members, journal: Journal) -> Problem | None:
    """Take one step to distribute small tables that were created outside a migration."""
    topology = members.topology
    plan = await read_distribution(coordinator, topology)
    tables = plan.tables
    names = ", ".join(map(label, tables[:5])) + (" and others" if tables[5:] else "")
    if await is_deploying(coordinator):
        if tables:  # The rest of the history may still change them.
            message = f"A deploy has stopped before distributing {names}. Correct the Migration's error, and retry it."
            return Problem("TableNotDistributed", message, needs_user=True)
        await set_deploying(coordinator, deploying=False)
    if plan.obstacles:
        return Problem(NOT_SHARDABLE, str(refusal(plan.obstacles)), needs_user=True)
    failure = journal.data.get("distributionFailure") if tables else None
    slow = f"Distributing {names} blocks writes for long. To do it, deploy a migration; it can be empty."
    pause = RETRY_SLOW_SECONDS if failure and failure.get("slow") else RETRY_SECONDS
    remaining = 0
    if tables and (failure is None or not 0 <= time.time() - failure["at"] < pause):
        if await coordinator.fetchval(_SIZE, [quote(*name) for name in tables]) > LARGEST_BYTES:
            return Problem("TableNotDistributed", slow, needs_user=True)
        try:
            await coordinator.execute(COPY_REFERENCE_TABLES)
            # The owner does the work, because copying rows can run functions that the owner wrote.
            async with members.connect(topology.members[0], as_owner=True) as session:
                remaining = await _commit_step(session, topology)
            failure = None
        except TRANSIENT_ERRORS:
            return Problem("TableNotDistributed", f"Distributing {names} waits for a lock or a shard.")
        except (_StepTimeoutError, asyncpg.QueryCanceledError):
            failure = {"at": time.time(), "message": slow, "slow": True}
        except asyncpg.PostgresError as error:
            message = f"Citus cannot distribute {names}: {safe_error_text(error)}{way_out(error)}."
            failure = {"at": time.time(), "message": message}
    if failure != journal.data.get("distributionFailure"):
        journal.data["distributionFailure"] = failure
        await journal.save()
    if failure:
        reason = "TableNotDistributed" if failure.get("slow") else NOT_SHARDABLE
        return Problem(reason, failure["message"], needs_user=True)
    return Problem("TableNotDistributed", f"Distributing tables: {remaining} left.") if remaining else None


class _StepTimeoutError(Exception):
    """A session would report a TimeoutError as a lost connection."""


async def _commit_step(session: Connection, topology: Topology) -> int:
    try:
        async with session.transaction(), asyncio.timeout(STEP_TIMEOUT):
            await session.execute("SET LOCAL lock_timeout = '1s'")
            await session.execute(SEQUENTIAL)
            return await _distribute_some(session, topology)
    except TimeoutError as error:
        raise _StepTimeoutError from error


async def _distribute_some(session: Connection, topology: Topology) -> int:
    """Distribute at least one table, and more while there is time. Return how many are left."""
    started = time.monotonic()
    relations = await read_relations(session, topology)
    keys = await read_foreign_keys(session)
    pending = pending_tables(topology, relations, keys)
    if obstacles := find_obstacles(topology, relations, keys, pending):
        raise refusal(obstacles)
    for group in distribution_order(pending, relations, keys):
        for batch in group:
            kinds = {name: pending.pop(name) for name in batch}
            await distribute(session, Distribution(batch, (), plan_statements(topology, relations, keys, kinds)))
            if time.monotonic() - started > SPLIT_SECONDS:
                return len(pending)
        if time.monotonic() - started > STEP_SECONDS:
            break
    return len(pending)
