"""Run a sharded cluster on Citus. Implements `topology.engine.ShardingEngine`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.topology_spec import Member, Role, Topology
from matriarch.sql.sessions import Connection
from matriarch.topology import stalls
from matriarch.topology.citus import advice, conversion_guard, copy_guard, ddl_guard, key_guard, rebalance, roles
from matriarch.topology.citus.nodes import (
    Node,
    ShardFacts,
    match_nodes,
    read_nodes,
    read_shard,
    register_coordinator,
    require_registered,
    shards_of,
    update_addresses,
    update_shard_addresses,
)
from matriarch.topology.citus.rebalance import REBALANCE
from matriarch.topology.citus.reference_copies import repair_copies
from matriarch.topology.citus.tables import TRANSIENT_ERRORS, distribute_new_tables
from matriarch.topology.engine import Journal, Members, MemberState, Outcome, Problem
from matriarch.topology.missing_tables import read_missing_tables

RECOVER_AFTER = 1.0  # seconds; a two-phase commit normally takes milliseconds
REPORT_AFTER = 60.0
REPAIR_TIMEOUT = 40.0

_DEFAULT_CA_FILE = Topology(engine="citus", database="", owner="", members=()).ca_file

# While its two views belong to the extension, `DROP SCHEMA public CASCADE` would drop Citus itself.
# The row security is for images without a password file, where that table has the superuser's password.
_INSTALL = """
    CREATE EXTENSION citus;
    SET LOCAL citus.enable_ddl_propagation = off;
    ALTER EXTENSION citus DROP VIEW public.citus_tables;
    ALTER EXTENSION citus DROP VIEW public.citus_schemas;
    ALTER TABLE pg_dist_authinfo ENABLE ROW LEVEL SECURITY
"""
# Prisma casts every enum to and from text, and Citus accepts only immutable functions in RETURNING and ON CONFLICT.
# These casts give the same result on every shard. They stay STABLE there, so no index on a shard can depend on them.
_ENUM_CASTS = """
    SELECT format('SET LOCAL citus.enable_ddl_propagation = off; ALTER FUNCTION pg_catalog.%I IMMUTABLE', proname)
    FROM pg_proc WHERE oid IN ('enum_in'::regproc, 'enum_out'::regproc) AND provolatile <> 'i'
"""
# Citus adds this function to every scan of pg_class. At its declared cost it runs before the query's own conditions,
# and a driver's look-up of a type then takes seconds in a database with hundreds of tables.
_SHARD_FILTER_COST = """
    SELECT format('SET LOCAL citus.enable_ddl_propagation = off; ALTER FUNCTION %s COST 10', oid::regprocedure)
    FROM pg_proc WHERE oid = to_regproc('pg_catalog.relation_is_a_known_shard') AND procost < 10
"""


def parameters(role: Role) -> Mapping[str, str]:
    return {
        "shared_preload_libraries": "citus",
        # The coordinator opens up to its own max_connections to each shard, and shards connect to each other.
        **({"max_connections": "200"} if role == "shard" else {}),
        # One connection to each shard. With more, a transaction that has queried several buckets cannot change a
        # reference table that they refer to, which an ORM's nested writes do all the time.
        **({"citus.multi_shard_modify_mode": "sequential"} if role == "coordinator" else {}),
        "max_prepared_transactions": "400",
        "max_worker_processes": "16",
        "citus.node_conninfo": node_conninfo(_DEFAULT_CA_FILE),
        "citus.enable_alter_role_propagation": "off",  # It would overwrite the passwords that `roles.py` sets.
        "citus.enable_statistics_collection": "off",
    }


def coordinator_defaults(unlisted_tables: str | None) -> dict[str, str]:
    """Return the coordinator's parameters that `spec.parameters` can override."""
    # Citus 14.0 skips the buckets that an outer join's ON clause excludes, and loses their unmatched reference rows.
    # A series without this optimization logs the unknown name, and applies the other parameters.
    defaults = {"citus.enable_recurring_outer_join_pushdown": "off"}
    # Citus forwards the whole query that contains a SET LOCAL, so one that also uses a table fails. Clusters with the
    # older layout may depend on such queries.
    if unlisted_tables == "coordinator":
        defaults["citus.propagate_set_commands"] = "local"
    return defaults


def node_conninfo(ca_file: str) -> str:
    """Return how members connect to each other. The timeouts end a wait for a shard whose node has vanished."""
    timeouts = "keepalives_idle=5 keepalives_interval=2 keepalives_count=3 tcp_user_timeout=30000"
    return f"sslmode=verify-full sslrootcert={ca_file} {timeouts}"


async def reconcile(members: Members, journal: Journal) -> Outcome:
    try:
        async with members.connect(members.topology.members[0]) as coordinator:
            return await _reconcile(coordinator, members, journal)
    except Refused as error:
        problem = Problem(error.reason, str(error), needs_user=True)
    except Unavailable as error:
        problem = Problem("MemberUnreachable", str(error))
    except asyncpg.PostgresError as error:
        problem = Problem("StepFailed", f"A step failed and is retried: {safe_error_text(error)}.")
    return Outcome(members={}, problems=(problem, *stalls.problems(journal)), requeue=2.0)


async def _reconcile(coordinator: Connection, members: Members, journal: Journal) -> Outcome:
    topology = members.topology
    shards = shards_of(members.topology)
    await _install(coordinator, topology.members[0])
    if not topology.converting:
        await ddl_guard.install(coordinator, topology)
        await key_guard.install(coordinator, topology)
    for (statement,) in await coordinator.fetch(f"{_ENUM_CASTS} UNION ALL {_SHARD_FILTER_COST}"):
        await coordinator.execute(statement)
    facts, problems = await _visit_shards(coordinator, members)
    nodes = match_nodes(await read_nodes(coordinator), shards, facts)
    for name in nodes.keys() & facts.keys():
        if facts[name].lacks_addresses:
            async with members.connect(topology.member(name)) as session:
                await update_shard_addresses(session, topology, nodes)
    await update_addresses(coordinator, topology, nodes)
    participants = dict(facts)
    if topology.unlisted_tables == "coordinator":
        await register_coordinator(coordinator, topology.members[0])
        await conversion_guard.install(coordinator)
        await copy_guard.install(coordinator)
        participants[topology.members[0].name] = await read_shard(coordinator)
    problems += await _recover(coordinator, members, nodes, participants)
    was_idle = journal.operation is None
    step = await rebalance.reconcile(coordinator, journal, shards, nodes, facts)
    problems += filter(None, [step.problem])
    if nodes and was_idle and journal.operation is None and not problems and not topology.converting:
        problems += filter(None, [await distribute_new_tables(coordinator, members, journal)])
    problems += stalls.problems(journal)
    listed = (*topology.tables, *topology.reference_tables)
    missing = () if topology.converting else await read_missing_tables(coordinator, listed)
    return Outcome(
        members=member_states(topology, nodes, rebalancing=journal.operation == REBALANCE),
        progress=step.progress,
        problems=tuple(sorted(problems, key=lambda problem: not problem.needs_user)),
        warnings=(*await ddl_guard.read_unenforced_keys(coordinator), *missing, *await advice.read_advice(coordinator)),
        requeue=1.0
        if journal.operation == REBALANCE or step.progress or any(not p.needs_user for p in problems)
        else 5.0,
    )


def member_states(topology: Topology, nodes: Mapping[str, Node], *, rebalancing: bool) -> dict[str, MemberState]:
    """Return the members' states. The coordinator gets clients once a shard is Active. Pure."""
    states = {}
    for shard in shards_of(topology):
        node = nodes.get(shard.name)
        if node is None:
            states[shard.name] = MemberState(state="Removed" if shard.leaving and nodes else "Joining")
        elif shard.leaving:
            states[shard.name] = MemberState(state="Leaving", buckets=node.buckets)
        else:
            joining = rebalancing and not node.buckets
            states[shard.name] = MemberState(state="Joining" if joining else "Active", buckets=node.buckets)
    if any(state.state == "Active" for state in states.values()):
        states[topology.members[0].name] = MemberState(state="Active")
    return states


async def _install(session: Connection, member: Member) -> None:
    if await session.fetchval("SELECT true FROM pg_extension WHERE extname = 'citus'"):
        return
    if not await session.fetchval("SELECT true FROM pg_settings WHERE name = 'citus.version'"):
        raise Unavailable(f"Member {member.name} has not restarted with Citus yet.")
    await session.execute(_INSTALL)


async def _visit_shards(coordinator: Connection, members: Members) -> tuple[dict[str, ShardFacts], list[Problem]]:
    """Bring all members' roles and passwords up to date, and return the facts of the shards that responded."""
    users = await roles.read_user_roles(coordinator)
    passwords = roles.shard_passwords(members, users)
    facts: dict[str, ShardFacts] = {}
    problems: list[Problem] = []

    async def visit(shard: Member) -> None:
        try:
            async with members.connect(shard) as session:
                await _install(session, shard)
                facts[shard.name] = await read_shard(session)
                await roles.mirror_roles(session, users, passwords, members.topology.owner)
        except Unavailable as error:
            problems.append(Problem("MemberUnreachable", str(error)))
        except asyncpg.PostgresError as error:
            problems.append(Problem("StepFailed", f"A step on {shard.name} is retried: {safe_error_text(error)}."))

    await asyncio.gather(*map(visit, shards_of(members.topology)))
    await roles.record_roles(coordinator, passwords)
    return facts, sorted(problems, key=lambda problem: problem.message)


async def _recover(
    coordinator: Connection, members: Members, nodes: Mapping[str, Node], facts: Mapping[str, ShardFacts]
) -> list[Problem]:
    """Finish the two-phase commits that a failure interrupted. They hold locks, and Citus itself waits a minute."""
    ages = {name: shard.oldest_prepared_seconds or 0.0 for name, shard in facts.items()}
    if any(age > RECOVER_AFTER for age in ages.values()):
        await coordinator.execute("SET citus.node_connection_timeout = '3s'")
        await coordinator.execute("SELECT recover_prepared_transactions()")
    problems = []
    for name in sorted(name for name, age in ages.items() if age > REPORT_AFTER):
        async with members.connect(members.topology.member(name)) as session:
            if name not in nodes and members.topology.member(name).role == "shard":
                await rebalance.abort_registration(session)
            age = (await read_shard(session)).oldest_prepared_seconds
        if age is not None and age > REPORT_AFTER:
            message = (
                f"Member {name} has a transaction that has been prepared for over {REPORT_AFTER:g} s. It holds locks "
                "and blocks vacuum. Look at pg_prepared_xacts there, and commit it or roll it back."
            )
            problems.append(Problem("PreparedTransactionStuck", message, needs_user=True))
    return problems


async def repair_restored_shard(members: Members, shard: str) -> None:
    """Finish the prepared transactions of a shard that was restored alone, and update its reference tables."""
    try:
        async with asyncio.timeout(REPAIR_TIMEOUT), members.connect(members.topology.members[0]) as coordinator:
            await require_registered(coordinator, members.topology)
            await coordinator.execute("SELECT recover_prepared_transactions()")
            await repair_copies(coordinator, members, members.topology.member(shard))
    except TRANSIENT_ERRORS as error:
        message = f"Comparing the reference tables waits for a lock or a shard: {safe_error_text(error)}."
        raise Unavailable(message, reason="ClusterUnavailable") from error
    except (TimeoutError, asyncpg.PostgresError) as error:
        cause = f"it took over {REPAIR_TIMEOUT:g} s" if isinstance(error, TimeoutError) else safe_error_text(error)
        raise Refused(
            f"Shard {shard} is restored, but its reference tables may lack the last commits. Updating them failed: "
            f"{cause}. Compare them with `run_command_on_placements`, or restore the whole cluster.",
            reason="ShardMismatch",
        ) from error


async def create_restore_point(members: Members, name: str) -> None:
    """Create the restore point while Citus holds back distributed commits. Raises Unavailable.

    Recovery stops at the first point of a name. After a failure, try again with a new name.
    """
    topology = members.topology
    async with contextlib.AsyncExitStack() as stack:
        sessions = [await stack.enter_async_context(members.connect(member)) for member in topology.members]
        await require_registered(sessions[0], topology)
        if len(await read_nodes(sessions[0])) < len(sessions) - 1:
            raise Unavailable("a shard is joining or leaving", reason="ClusterUnavailable")
        try:
            await sessions[0].execute("SET lock_timeout = '1s'")
            await sessions[0].execute("SELECT citus_create_restore_point($1)", name)
            for session in sessions:
                # This commit waits for the standbys, so the point survives a failover. Then it can be archived.
                await session.execute("SELECT pg_logical_emit_message(true, 'matriarch', $1::text)", name)
                await session.execute("SELECT pg_switch_wal()")
        except asyncpg.PostgresError as error:
            message = f"cannot create a restore point: {safe_error_text(error)}"
            raise Unavailable(message, reason="ClusterUnavailable") from error
