"""Take the steps that spread the buckets evenly over the shards, and give up a rebalance that keeps failing.

The journal's data has these keys:

- `move`: the Move in progress.
- `blockedSince`: the Unix time since which transactions have postponed its cutover.
- `failures`: those since the last progress. It has their `count`, the time of the first (`since`), the `seconds` from
  then to the latest, the latest `cause` and `reason`, and the subscription's total of `errors`.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import asdict, replace

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection
from matriarch.topology import stalls
from matriarch.topology.engine import Journal, Members, Operation, Outcome, Problem
from matriarch.topology.fdw import move as moves
from matriarch.topology.fdw import shards
from matriarch.topology.fdw.coordinator import Catalog
from matriarch.topology.fdw.installation import bucket_schema
from matriarch.topology.fdw.move import CopyLostError, Move, ReplicationError
from matriarch.topology.fdw.placement import first_placement, next_move

REBALANCE = Operation("rebalance")
# A rebalance is given up after this many failures, if they span this long.
MAX_FAILURES = 5
PATIENCE_SECONDS = 60.0
BLOCKED_SECONDS = 600.0


async def advance(
    members: Members, journal: Journal, coordinator: Connection, catalog: Catalog, *, is_healthy: bool
) -> Outcome:
    """Take one step, and count it if it fails. Raises Unavailable, Refused or asyncpg's errors."""
    if is_failing(journal):
        # Not in the step that failed: only the catalog of a new step shows whether a cutover has committed.
        if "move" in journal.data:
            await moves.clean_up(members, coordinator, catalog, Move(**journal.data["move"]))
            del journal.data["move"]
        failures = journal.data.pop("failures")
        message = f"The rebalance cannot finish, and is suspended. {failures['cause']}"
        await stalls.give_up(journal, failures["reason"], message, inputs=_inputs(members, catalog))
    try:
        return await _next_step(members, journal, coordinator, catalog, is_healthy=is_healthy)
    except ReplicationError as error:
        await _count_failure(journal, str(error), errors=error.count)
        raise
    except Refused as error:
        await _count_failure(journal, str(error), error.reason)
        raise
    except asyncpg.PostgresError as error:
        await _count_failure(journal, f"A step keeps failing: {safe_error_text(error)}.")
        raise


def is_failing(journal: Journal) -> bool:
    failures = journal.data.get("failures")
    return failures is not None and failures["count"] >= MAX_FAILURES and failures["seconds"] >= PATIENCE_SECONDS


async def _count_failure(journal: Journal, cause: str, reason: str = "MoveFailed", errors: int | None = None) -> None:
    """`errors` is the subscription's total. If it has not grown, replication may have recovered."""
    failures = journal.data.setdefault("failures", {"count": 0, "since": time.time()})
    if errors is None or errors != failures.get("errors"):
        seconds = time.time() - failures["since"]
        failures.update(count=failures["count"] + 1, seconds=seconds, errors=errors, cause=cause, reason=reason)
        await journal.save()


async def _forget_failures(journal: Journal) -> None:
    if journal.data.pop("failures", None):
        await journal.save()
    await stalls.clear(journal)


async def _check_blocked(journal: Journal) -> tuple[Problem, ...]:
    """The finished copy is kept, because the cutover succeeds as soon as the transactions end."""
    since = journal.data.setdefault("blockedSince", time.time())
    await journal.save()
    message = (
        f"Transactions on sharded tables have postponed a move for over {BLOCKED_SECONDS / 60:g} minutes. Find them in "
        "the coordinator's pg_stat_activity, and end them."
    )
    return (Problem("MoveFailed", message, needs_user=True),) if time.time() - since >= BLOCKED_SECONDS else ()


def _inputs(members: Members, catalog: Catalog) -> str:
    """A migration or another number of shards may remove the cause of a failure."""
    member_count = sum(not member.leaving for member in members.topology.members)
    return f"{catalog.version} steps, {member_count} members"


async def _next_step(
    members: Members, journal: Journal, coordinator: Connection, catalog: Catalog, *, is_healthy: bool
) -> Outcome:
    """Take the next step of the set-up or of a rebalance."""
    if "move" in journal.data:
        return await _advance_move(members, journal, coordinator, catalog)

    # Find what is left to do. The first member is the coordinator.
    topology = members.topology
    staying = [shard for shard in topology.members[1:] if not shard.leaving]
    names = [shard.name for shard in staying]
    joining = [shard for shard in staying if shard.name not in catalog.servers]
    emptied = [name for name in catalog.servers if name not in names and not catalog.buckets_of(name)]
    planned = next_move(catalog.placement, names, len(catalog.tables))
    has_work = joining or planned or not catalog.placement
    if not has_work and not emptied:
        await _forget_failures(journal)

    can_proceed = emptied or (has_work and is_healthy and all(shard.ready for shard in staying))
    if not can_proceed or not stalls.may_retry(journal, inputs=_inputs(members, catalog)):
        if journal.operation is not None:  # Backups and migrations need not wait for a shard that is not ready.
            await journal.end()
        return Outcome(members={}, requeue=2.0 if joining or planned else 5.0)
    if catalog.placement and journal.operation is None and not await journal.begin(REBALANCE):
        return Outcome(members={})

    # Do one piece of it.
    if emptied:
        await shards.leave(coordinator, emptied[0])
        progress = f"Removed shard {emptied[0]}"
    elif joining:
        await shards.join(members, coordinator, catalog, joining[0])
        await _forget_failures(journal)
        progress = f"Added shard {joining[0].name}"
    elif planned:
        move = Move(*planned)
        journal.data.pop("blockedSince", None)
        journal.data["move"] = asdict(move)
        await journal.save()
        progress = move.describe()
    else:
        await _place_buckets(members, coordinator, first_placement(topology.buckets, names))
        progress = "Created the buckets"
    return Outcome(members={}, progress=progress, requeue=0.2)


async def _place_buckets(members: Members, coordinator: Connection, placement: Mapping[int, str]) -> None:
    owner = quote(members.topology.owner)
    for name in dict.fromkeys(placement.values()):
        schemas = [bucket_schema(bucket) for bucket, shard in placement.items() if shard == name]
        async with members.connect(members.topology.member(name)) as session:
            await session.execute(";".join(f"CREATE SCHEMA IF NOT EXISTS {s} AUTHORIZATION {owner}" for s in schemas))
    await coordinator.executemany("INSERT INTO matriarch_fdw.buckets VALUES ($1, $2)", list(placement.items()))


async def _advance_move(members: Members, journal: Journal, coordinator: Connection, catalog: Catalog) -> Outcome:
    """Clean up after a move that is complete or obsolete, start its copy, or try its cutover."""
    move = Move(**journal.data["move"])
    if catalog.placement[move.buckets[0]] == move.target or members.topology.member(move.target).leaving:
        await moves.clean_up(members, coordinator, catalog, move)
        del journal.data["move"]
        await _forget_failures(journal)
    elif move.started is None:
        await moves.clean_up(members, coordinator, catalog, move)
        journal.data["move"] = asdict(replace(move, started=await moves.start_copy(members, coordinator, move)))
    else:
        try:
            waiting = await moves.try_cutover(members, coordinator, catalog, move)
        except CopyLostError:
            journal.data["move"] = asdict(replace(move, started=None))
            await _count_failure(journal, "The copy is lost repeatedly: a shard restarts, or lacks space for the WAL.")
        else:
            progress = f"{move.describe()}: {waiting or 'switched'}"
            problems = await _check_blocked(journal) if waiting == moves.BLOCKED else ()
            return Outcome(members={}, progress=progress, problems=problems, requeue=2.0 if waiting else 0.2)
    await journal.save()
    return Outcome(members={}, progress=move.describe(), requeue=1.0)
