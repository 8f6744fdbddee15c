"""Turn an ordinary database into the coordinator's. Implements `topology.engine.ShardingConversion`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.topology_spec import Topology
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.hints import way_out
from matriarch.topology.citus.nodes import require_registered
from matriarch.topology.citus.rules import NOT_SHARDABLE
from matriarch.topology.citus.schema import Name, label
from matriarch.topology.citus.tables import (
    COPY_REFERENCE_TABLES,
    SEQUENTIAL,
    TRANSIENT_ERRORS,
    distribute,
    read_distribution,
    without_row_security,
)
from matriarch.topology.engine import Members, Obstacle

_LONG_STATEMENTS = (
    "SET statement_timeout = '24h'; SET lock_timeout = '1min'; SET client_connection_check_interval = '1s'"
)
_NOT_ON_SHARDS = "NOT EXISTS (SELECT FROM pg_dist_object WHERE (classid, objid) = (o.tableoid, o.oid))"
# Citus copies what a table depends on, and what is created later. Queries need the other objects on the shards too.
_EXTENSIONS = f"""
    SELECT format('CREATE EXTENSION IF NOT EXISTS %I SCHEMA %s VERSION %L',
                  extname, extnamespace::regnamespace, extversion)
    FROM pg_extension o WHERE extname !~ '^(citus|plpgsql$)' AND {_NOT_ON_SHARDS} ORDER BY oid
"""  # noqa: S608
_FUNCTIONS = f"""
    SELECT oid FROM pg_proc o WHERE pg_has_role(proowner, 'USAGE') AND {_NOT_ON_SHARDS}
       AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = (o.tableoid, o.oid) AND deptype IN ('e', 'i'))
    ORDER BY 1
"""  # noqa: S608


async def find_obstacles(session: Connection, topology: Topology) -> list[Obstacle]:
    return list((await read_distribution(session, topology, has_citus=False, scan=True)).obstacles)


async def distribute_existing(members: Members, progress: Callable[[str], None]) -> None:
    """Distribute all tables in one transaction, which commits only if the shards have as many rows."""
    topology = members.topology
    try:
        async with members.connect(topology.members[0]) as coordinator:
            await require_registered(coordinator, topology)
            await coordinator.execute(_LONG_STATEMENTS)
            await coordinator.execute(COPY_REFERENCE_TABLES)
            for (statement,) in await coordinator.fetch(_EXTENSIONS):
                await coordinator.execute(statement)
        # The owner does the work, because copying rows can run functions that the owner wrote.
        async with members.connect(topology.members[0], as_owner=True) as session:
            await session.execute(f"{_LONG_STATEMENTS}; SET row_security = off")
            await _copy_functions(session)  # A constraint's function may call others.
            async with session.transaction():
                await session.execute(SEQUENTIAL)
                plan = await read_distribution(session, topology, scan=True)
                before = await _count_rows(session, plan.tables)
                await distribute(session, plan, progress)
                progress("Counting the rows on the shards.")
                for name, count in (await _count_rows(session, plan.tables)).items():
                    if count != before[name]:
                        message = f"Table {label(name)} has {before[name]} rows, but {count} reached the shards."
                        raise Refused(message, reason=NOT_SHARDABLE)
            await _copy_functions(session)
    except TRANSIENT_ERRORS as error:
        raise Unavailable(f"Distributing was interrupted: {safe_error_text(error)}.") from error
    except asyncpg.PostgresError as error:
        message = f"Citus cannot distribute the tables: {safe_error_text(error)}{way_out(error)}."
        raise Refused(message, reason=NOT_SHARDABLE) from error


async def _copy_functions(session: Connection) -> None:
    for (oid,) in await session.fetch(_FUNCTIONS):
        with contextlib.suppress(asyncpg.FeatureNotSupportedError):  # It depends on a table that is not distributed.
            await session.execute("SELECT create_distributed_function($1::oid::regprocedure)", oid)


async def _count_rows(session: Connection, tables: Sequence[Name]) -> dict[Name, int]:
    async with without_row_security(session, tables):
        return {name: await session.fetchval(f"SELECT count(*) FROM {quote(*name)}") for name in tables}  # noqa: S608
