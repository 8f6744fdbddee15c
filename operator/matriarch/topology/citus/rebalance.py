"""Add and remove shards, with Citus's background rebalancer.

The rebalancer keeps its job in the coordinator's catalog, and continues it after a failover. Every step here is derived
from that catalog, so a new controller continues where the last one stopped. A rebalance that cannot finish is
given up for a while, because it excludes backups and migrations.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.jobs.topology_spec import Member
from matriarch.postgres.sql import literal
from matriarch.sql.sessions import Connection
from matriarch.topology import stalls
from matriarch.topology.citus.nodes import Node, ShardFacts, read_shard
from matriarch.topology.engine import Journal, Operation, Problem

REBALANCE = Operation("rebalance")
MOST_RETRIES = 3  # Citus waits longer before each: about a minute for these, and up to an hour later on.
MOST_APPLY_ERRORS = 12  # PostgreSQL retries every five seconds.
LONGEST_WAIT = 120.0  # seconds without progress, unless data is being copied
_STRATEGY = "rebalance_strategy := 'by_shard_count'"

_JOB = """
    SELECT count(*), count(*) FILTER (WHERE status = 'done'),
           coalesce(max(retry_count) FILTER (WHERE status <> 'done'), 0),
           min(message) FILTER (WHERE status <> 'done' AND retry_count > 0), min(state::text)
    FROM pg_dist_background_job JOIN pg_dist_background_task USING (job_id)
    WHERE job_type = 'rebalance' AND state IN ('scheduled', 'running', 'cancelling', 'failing') GROUP BY job_id
"""
_WITHOUT_IDENTITY = """
    SELECT c.oid::regclass::text FROM pg_dist_partition JOIN pg_class c ON c.oid = logicalrelid
    WHERE relkind = 'r' AND relreplident <> 'f' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate
        AND CASE relreplident WHEN 'd' THEN indisprimary ELSE indisreplident END)
"""
_FULL_IDENTITY = """
    SELECT c.oid::regclass::text FROM pg_dist_partition JOIN pg_class c ON c.oid = logicalrelid
    WHERE relreplident = 'f'
      AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)
"""
_PREPARED = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database() AND starts_with(gid, 'citus_')"


@dataclass(frozen=True, slots=True)
class RebalanceStep:
    progress: str = ""
    problem: Problem | None = None
    finished: bool = False
    has_advanced: bool = False


async def reconcile(
    coordinator: Connection,
    journal: Journal,
    shards: list[Member],
    nodes: Mapping[str, Node],
    facts: Mapping[str, ShardFacts],
) -> RebalanceStep:
    """Take the next step towards the shards in the spec, if any. `facts` has the shards that responded."""
    inputs = " ".join(shard.name for shard in shards if not shard.leaving)
    if journal.operation != REBALANCE:
        if not stalls.problems(journal) and all((shard.name in nodes) != shard.leaving for shard in shards):
            return RebalanceStep()
        if waiting := _waiting_for(shards, nodes, facts):
            return waiting
        if not stalls.may_retry(journal, inputs=inputs):
            return RebalanceStep()
        journal.data["rebalance"] = {}
    if not await journal.begin(REBALANCE):
        return RebalanceStep()
    notes = journal.data.setdefault("rebalance", {})
    if job := await coordinator.fetchrow(_JOB):
        return await _watch(coordinator, journal, job, {"the coordinator": await read_shard(coordinator), **facts})
    if "failure" in notes:
        await stalls.give_up(journal, "MoveFailed", f"The rebalance was stopped. {notes['failure']}", inputs=inputs)
        return RebalanceStep()
    notices: list[asyncpg.PostgresLogMessage] = []  # Citus reports a shard's own error as a warning.
    coordinator.add_log_listener(lambda _, notice: notices.append(notice))
    try:
        step = _waiting_for(shards, nodes, facts) or await _advance(coordinator, shards, nodes)
    except asyncpg.PostgresError as error:
        warnings = [notice.as_dict()["message"] for notice in notices if notice.as_dict()["severity_en"] == "WARNING"]
        cause = "; ".join([*warnings[-1:], safe_error_text(error)])[:400]
        step = RebalanceStep(problem=Problem("StepFailed", f"A step failed: {cause}."))
    if step.finished:
        await stalls.clear(journal)
        await journal.end()
        return step
    # Progress shows in the nodes and their buckets.
    layout = " ".join(f"{name}:{node.buckets}" for name, node in nodes.items())
    if notes.get("layout") != layout:
        notes.update(layout=layout, since=time.time())
        await journal.save()
    elif time.time() - notes["since"] > LONGEST_WAIT and not step.has_advanced:
        notes["failure"] = step.problem.message if step.problem else step.progress
        await journal.save()
    return step


def _waiting_for(
    shards: list[Member], nodes: Mapping[str, Node], facts: Mapping[str, ShardFacts]
) -> RebalanceStep | None:
    new = [shard for shard in shards if shard.name not in nodes and not shard.leaving]
    waiting = [s.name for s in shards if (s.name in nodes and s.name not in facts) or (s in new and not s.ready)]
    if waiting := waiting or [shard.name for shard in new if shard.name not in facts]:
        return RebalanceStep(f"Waiting for {', '.join(waiting)}.")
    return None


async def _advance(coordinator: Connection, shards: list[Member], nodes: Mapping[str, Node]) -> RebalanceStep:
    # These statements take locks behind which the application's writes queue.
    await coordinator.execute("SET lock_timeout = '1s'")
    if new := [shard for shard in shards if shard.name not in nodes and not shard.leaving]:
        await coordinator.execute("SELECT citus_add_node($1, $2)", new[0].host, new[0].port)
        return RebalanceStep(f"Registered {new[0].name}.", has_advanced=True)
    registered = [shard for shard in shards if shard.name in nodes]
    for shard in registered:
        if nodes[shard.name].takes_buckets == shard.leaving:
            change = "SELECT citus_set_node_property($1, $2, 'shouldhaveshards', $3)"
            await coordinator.execute(change, shard.host, shard.port, not shard.leaving)
    if await coordinator.fetchval(f"SELECT count(*) FROM get_rebalance_table_shards_plan({_STRATEGY})"):  # noqa: S608
        for (table,) in await coordinator.fetch(_WITHOUT_IDENTITY):  # Moves use logical replication.
            await coordinator.execute(f"ALTER TABLE {table} REPLICA IDENTITY FULL")
        mode = "auto" if await _can_replicate(coordinator) else "block_writes"
        await coordinator.execute(f"SELECT citus_rebalance_start({_STRATEGY}, shard_transfer_mode := '{mode}')")
        return RebalanceStep("Starting to move buckets.", has_advanced=True)
    leaving = next((shard for shard in registered if shard.leaving), None)
    if leaving is None:
        return RebalanceStep(finished=True)
    await coordinator.execute("SELECT citus_remove_node($1, $2)", leaving.host, leaving.port)  # Refuses if it has data.
    return RebalanceStep(f"Removed {leaving.name}.", has_advanced=True)


async def _can_replicate(coordinator: Connection) -> bool:
    """Without a key, logical replication finds a row by all its columns. Types such as `json` have no equality."""
    try:
        for (table,) in await coordinator.fetch(_FULL_IDENTITY):
            await coordinator.prepare(f"SELECT DISTINCT t.*, 1 FROM {table} t")  # noqa: S608
    except asyncpg.UndefinedFunctionError:
        return False
    return True


async def _watch(
    coordinator: Connection, journal: Journal, job: asyncpg.Record, facts: Mapping[str, ShardFacts]
) -> RebalanceStep:
    tasks, done, retries, error, state = job
    notes = journal.data["rebalance"]
    # Further lines can contain rows.
    cause = error and f"Moving a bucket failed: {error.splitlines()[0].removeprefix('ERROR: ').strip()[:300]}."
    if "failure" not in notes and (failure := cause if retries > MOST_RETRIES else stuck_move(facts)):
        notes["failure"] = failure
        await journal.save()
    if "failure" in notes and state in ("scheduled", "running"):
        await coordinator.execute("SELECT citus_rebalance_stop()")  # Citus removes the unfinished copy by itself.
    problem = Problem("MoveFailed", f"{cause} It is retried.") if cause else None
    return RebalanceStep(f"Moving buckets: {done} of {tasks} steps are done.", problem)


def stuck_move(facts: Mapping[str, ShardFacts]) -> str | None:
    """Return why a move does not advance. Citus would wait for hours without reporting an error. Pure."""
    for name, member in facts.items():
        if member.move_errors > MOST_APPLY_ERRORS:
            return f"Shard {name} cannot apply the changes of a moving bucket. Its primary's log has the error."
        if member.move_wait_seconds > LONGEST_WAIT:
            return f"A move waited over {LONGEST_WAIT:g} s for a transaction on {name}. End that transaction."
    return None


async def abort_registration(shard: Connection) -> None:
    """Roll back what an interrupted registration left prepared. Citus recovers only on registered shards."""
    for (name,) in await shard.fetch(_PREPARED):
        await shard.execute(f"ROLLBACK PREPARED {literal(name)}")
