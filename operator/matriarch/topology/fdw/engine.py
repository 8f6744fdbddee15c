"""The fdw engine: set up the members, report their state, and spread the buckets evenly over the shards."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import replace

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.topology_spec import Member, Role, Topology
from matriarch.postgres.config.settings import SERIALIZABLE_WRITES
from matriarch.postgres.member_passwords import derived_password
from matriarch.sql.sessions import Connection
from matriarch.topology import stalls
from matriarch.topology.engine import Journal, Members, MemberState, Outcome, Problem
from matriarch.topology.fdw import bypasses, isolation, rebalance, shards
from matriarch.topology.fdw import move as moves
from matriarch.topology.fdw.coordinator import (
    Catalog,
    is_current,
    is_installed,
    read_catalog,
    try_step_lock,
)
from matriarch.topology.fdw.installation import coordinator_script, upgrade_script
from matriarch.topology.fdw.policies import enforce_policies
from matriarch.topology.fdw.rebalance import REBALANCE
from matriarch.topology.fdw.restore_point import create_restore_point
from matriarch.topology.fdw.templates import read_unsharded
from matriarch.topology.missing_tables import read_missing_tables

__all__ = ["create_restore_point", "parameters", "reconcile"]

STEP_SECONDS = 25.0
SHARD_SECONDS = 8.0


def parameters(role: Role) -> Mapping[str, str]:
    locks = {"max_locks_per_transaction": "256"}  # A statement locks a table in every bucket.
    if role != "coordinator":
        return locks
    return locks | {
        "enable_partitionwise_join": "on",
        "enable_partitionwise_aggregate": "on",
        "plan_cache_mode": "force_custom_plan",  # so that a prepared statement is planned for one bucket
    }


async def reconcile(members: Members, journal: Journal) -> Outcome:
    try:
        async with asyncio.timeout(STEP_SECONDS), members.connect(members.topology.members[0]) as coordinator:
            if not await try_step_lock(coordinator):
                return Outcome(members={}, progress="Waiting for the previous step to end", requeue=1.0)
            return await _step(members, journal, coordinator)
    except (Unavailable, Refused, asyncpg.PostgresError, TimeoutError) as error:
        return Outcome(members={}, problems=(*stalls.problems(journal), _problem(error)), requeue=2.0)


def _problem(error: Exception) -> Problem:
    if isinstance(error, Refused):
        return Problem(error.reason, str(error), needs_user=True)
    if isinstance(error, Unavailable):
        return Problem(error.reason if error.reason == "MoveFailed" else "MemberUnreachable", str(error))
    if isinstance(error, TimeoutError):
        return Problem("MemberUnreachable", "A member did not respond in time.")
    return Problem("StepFailed", f"A step failed and is retried: {safe_error_text(error)}.")


async def _step(members: Members, journal: Journal, coordinator: Connection) -> Outcome:
    topology = members.topology
    may_change = journal.operation in (None, REBALANCE)
    if not await is_installed(coordinator):
        if not may_change or not topology.members[0].ready:
            return Outcome(members={}, requeue=2.0)
        await coordinator.execute(coordinator_script(topology.owner, topology.buckets))
    elif not await is_current(coordinator):
        await coordinator.execute(upgrade_script(topology.owner))
    await _record_default_isolation(coordinator, journal)

    catalog = await read_catalog(coordinator)
    problems, with_copies = await _check_shards(members, coordinator, catalog, may_change=may_change)
    outcome = Outcome(members={})
    if may_change:
        try:
            await enforce_policies(coordinator)
            if with_copies and not problems and "move" not in journal.data:  # restored from the middle of a move
                await moves.drop_copies(members, coordinator, catalog, with_copies, list(catalog.placement))
            outcome = await rebalance.advance(members, journal, coordinator, catalog, is_healthy=not problems)
        except (Unavailable, Refused, asyncpg.PostgresError) as error:
            if coordinator.is_closed():
                raise
            problem = _problem(error)
            problems.append(replace(problem, needs_user=problem.needs_user or rebalance.is_failing(journal)))
        catalog = await read_catalog(coordinator)

    states = _member_states(topology, catalog, journal)
    if catalog.placement and not problems:  # Otherwise the state stays, so a failed shard does not close the cluster.
        states[topology.members[0].name] = MemberState(state="Active")
    problems += [*outcome.problems, *stalls.problems(journal)]
    if not topology.converting:
        is_deploying = journal.operation is not None and journal.operation.type == "migrate"
        problems += _changed_keys(catalog, topology)
        if not is_deploying:
            problems += await _unsharded_tables(coordinator, topology)
    warnings = await _read_warnings(coordinator, topology)
    problems = sorted(dict.fromkeys(problems), key=lambda problem: not problem.needs_user)
    return replace(outcome, members=states, problems=tuple(problems), warnings=tuple(warnings))


async def _record_default_isolation(coordinator: Connection, journal: Journal) -> None:
    is_serializable = await coordinator.fetchval("SELECT serializable FROM matriarch_fdw.defaults")
    if journal.data.get(isolation.BY_DEFAULT) != is_serializable:
        journal.data[isolation.BY_DEFAULT] = is_serializable
        await journal.save()


async def _read_warnings(coordinator: Connection, topology: Topology) -> list[Problem]:
    warnings: list[Problem] = []
    if not topology.converting:
        warnings += await bypasses.read_warnings(coordinator)
        warnings += await read_missing_tables(coordinator, topology.tables)
    if not await coordinator.fetchval("SELECT current_setting($1, true)", SERIALIZABLE_WRITES):
        warnings.append(isolation.WEAK_ISOLATION)
    return warnings


def _member_states(topology: Topology, catalog: Catalog, journal: Journal) -> dict[str, MemberState]:
    states = {}
    for shard in topology.members[1:]:
        count = len(catalog.buckets_of(shard.name))
        if not shard.leaving:
            states[shard.name] = MemberState(state="Active" if count else "Joining", buckets=count)
        else:
            is_needed = not catalog.placement or shard.name in catalog.servers or "move" in journal.data
            states[shard.name] = MemberState(state="Leaving" if is_needed else "Removed", buckets=count)
    return states


async def _check_shards(
    members: Members, coordinator: Connection, catalog: Catalog, *, may_change: bool
) -> tuple[list[Problem], list[str]]:
    """Check the shards that have joined, and update their addresses and passwords, which a restore changes.

    Also return the shards that have parts of a move.
    """
    with_copies = []
    topology = members.topology
    joined = [shard for shard in topology.members if shard.name in catalog.servers]

    async def check(shard: Member) -> Problem | None:
        try:
            async with asyncio.timeout(SHARD_SECONDS), members.connect(shard) as session:
                state = await shards.read_shard(session)
                if state is not None and may_change:
                    await shards.update_role_password(session, derived_password(members.superuser_password))
        except (Unavailable, asyncpg.PostgresError, TimeoutError) as error:
            return Problem("MemberUnreachable", f"Shard {shard.name} is unavailable: {safe_error_text(error)}.")
        if state is None:
            return _mismatch(f"Shard {shard.name} has lost its data. Restore all members from one backup.")
        if state.version != catalog.version and may_change:
            return _mismatch(
                f"Shard {shard.name} has run {state.version} migration steps, and the coordinator {catalog.version}. "
                "Run the interrupted Migration again, or restore all members from one backup."
            )
        held = set(catalog.buckets_of(shard.name))
        if lacking := sorted(held - set(state.buckets)):
            return _mismatch(f"Shard {shard.name} lacks the buckets {lacking}. Restore all members from one backup.")
        if catalog.placement and (state.replicates or set(state.buckets) - held):
            with_copies.append(shard.name)
        return None

    if may_change:
        for shard in joined:
            await shards.update_address(coordinator, catalog, topology, shard)
    problems = [
        _mismatch(
            f"The coordinator uses shard {name}, which this cluster lacks. Raise spec.replication.sharded.shards."
        )
        for name in sorted(set(catalog.placement.values()) - {shard.name for shard in joined})
    ]
    for shard, problem in zip(joined, await asyncio.gather(*map(check, joined)), strict=True):
        if problem is None and may_change:
            await shards.update_mapping(coordinator, shard.name)
        elif problem is not None and (not shard.leaving or catalog.buckets_of(shard.name)):
            problems.append(problem)
    return problems, with_copies


def _mismatch(message: str) -> Problem:
    return Problem("ShardMismatch", message, needs_user=True)


def _changed_keys(catalog: Catalog, topology: Topology) -> list[Problem]:
    declared = {(table.schema, table.name): table.key for table in topology.tables}
    return [
        Problem(
            "ShardKeyChanged",
            f"Table {table.schema}.{table.name} is sharded by {table.key}, which cannot change. Undo the change of "
            "spec.replication.sharded.tables, and copy the rows to a new table instead.",
            needs_user=True,
        )
        for table in catalog.tables
        if declared.get((table.schema, table.name)) != table.key
    ]


async def _unsharded_tables(coordinator: Connection, topology: Topology) -> list[Problem]:
    tables = (await read_unsharded(coordinator, topology.tables)).values()
    names = ", ".join(f"{table.schema}.{table.name}" for table in tables)
    message = (
        "Listed tables are still on the coordinator. Run the Migration again, which shards them or reports why it "
        f"cannot: {names}."
    )
    return [Problem("TableNotDistributed", message, needs_user=True)] if tables else []
