"""Finish a conversion to multi-primary, so that an application finds the same database on every writer."""

from __future__ import annotations

import logging

import asyncpg

from matriarch.common.errors import Refused
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Members
from matriarch.topology.pglogical.compare.comparison import compare
from matriarch.topology.pglogical.pause import open_writers

log = logging.getLogger(__name__)

_POPULATED_VIEWS = "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'm' AND relispopulated ORDER BY oid"


async def finish_writers(members: Members) -> int:
    """Add what a join leaves out, and compare all rows. Return the number of tables. Raises Refused if they differ."""
    first, *others = members.topology.members
    for member in others:
        log.info("preparing writer %s", member.name)
        async with members.connect(first) as source, members.connect(member) as target:
            await target.execute("SET statement_timeout = 0; SET lock_timeout = '1min'; ANALYZE")
            await _populate_views(source, target)
    async with open_writers(members) as sessions:
        comparison = await compare(sessions)
    if comparison.divergent_tables:
        tables = ", ".join(dict.fromkeys(each.table for each in comparison.findings if each.type != "Orphaned"))
        raise Refused(f"The writers differ after the copy, in {tables}.", reason="ConversionIncomplete")
    return comparison.tables


async def _populate_views(source: Connection, target: Connection) -> None:
    """Refresh the materialized views that were too slow for the join. One that reads another is repeated after it."""
    done = {name for (name,) in await target.fetch(_POPULATED_VIEWS)}
    pending = [name for (name,) in await source.fetch(_POPULATED_VIEWS) if name not in done]
    while pending:
        blocked = []
        for name in pending:
            try:
                await target.execute(f"REFRESH MATERIALIZED VIEW {name}")
            except asyncpg.ObjectNotInPrerequisiteStateError:
                blocked.append(name)
                if blocked == pending:
                    raise
        pending = blocked
