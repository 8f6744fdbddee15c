"""The Job that finishes a conversion once the members are connected. `jobs/kinds.py` names it."""

from __future__ import annotations

import logging
from typing import cast

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.topology_spec import ConvertTask
from matriarch.sql.sessions import Connection
from matriarch.topology.conversion.obstacles import BLOCKED
from matriarch.topology.engine import Members, ShardingConversion, load_conversion
from matriarch.topology.job_access import mounted_members
from matriarch.topology.pglogical.compare.comparison import compare
from matriarch.topology.pglogical.pause import open_writers

log = logging.getLogger(__name__)

_POPULATED_VIEWS = "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'm' AND relispopulated ORDER BY oid"
_LOCALE = """
SELECT concat_ws(' ', pg_encoding_to_char(encoding), datcollate, nullif(datctype, datcollate), datlocale)
  FROM pg_database WHERE datname = current_database()
"""


async def run_conversion(job: Job, task: ConvertTask) -> Result:
    return await finish_conversion(mounted_members(task.topology))


async def finish_conversion(members: Members) -> Result:
    topology = members.topology
    try:
        await _require_same_locale(members)
        if topology.engine == "pglogical":
            message = f"All writers have the same rows in {await _finish_writers(members)} tables."
        else:
            await cast("ShardingConversion", load_conversion(topology.engine)).distribute_existing(members, log.info)
            message = f"The rows of {len(topology.tables)} tables are on the shards, and their counts match."
    except (Refused, Unavailable) as error:
        retryable = isinstance(error, Unavailable)
        return Result(ok=False, task="convert", reason=error.reason, message=str(error), retryable=retryable)
    except asyncpg.PostgresError as error:
        message = f"A statement failed: {safe_error_text(error)}."
        return Result(ok=False, task="convert", reason="StatementFailed", message=message, retryable=True)
    return Result(ok=True, task="convert", reason="Complete", message=message)


async def _require_same_locale(members: Members) -> None:
    """A restored database keeps its locale, but the other members create theirs from the spec."""
    locales = {}
    for member in members.topology.members:
        async with members.connect(member) as session:
            locales[member.name] = await session.fetchval(_LOCALE)
    if len({locale.lower().replace("utf-8", "utf8") for locale in locales.values()}) > 1:
        found = "; ".join(f"{name} has {locale}" for name, locale in list(locales.items())[:2])
        message = f"The members would sort text differently: {found}. Set the locale in target.overrides.bootstrap."
        raise Refused(message, reason=BLOCKED)


async def _finish_writers(members: Members) -> int:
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
