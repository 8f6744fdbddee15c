"""Move buckets from one shard to another while clients use them.

Logical replication copies the buckets. The cutover is one transaction on the coordinator: it locks the routers, waits
for the last changes to arrive, and replaces the foreign tables. Until it commits, the source has all data and the copy
can be discarded. That is done whenever either shard has restarted or failed over, so a move never depends on what a
replication slot or an unconfirmed commit has survived.
"""

from __future__ import annotations

import asyncio
import time
import uuid
from contextlib import suppress
from dataclasses import dataclass

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Unavailable
from matriarch.postgres.conninfo import conninfo_value
from matriarch.postgres.sql import literal, quote
from matriarch.sql import replication
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Members
from matriarch.topology.fdw import ddl
from matriarch.topology.fdw.coordinator import CUTOVER_LOCK, FLUSH, Catalog, begin_with_locks
from matriarch.topology.fdw.installation import ALLOW_DDL, SHARD_ROLE, TEMPLATES, bucket_schema
from matriarch.topology.fdw.shards import connection_options
from matriarch.topology.fdw.templates import read_templates

NAME = "matriarch_move"  # of the publication, the slot and the subscription
BLOCKED = "waiting for long transactions on the coordinator to end"
CATCH_UP_SECONDS = 3.0
CUTOVER_SECONDS = 1.3  # from the lock request to the decision to commit

_STARTED = "SELECT extract(epoch FROM pg_postmaster_start_time())::text"
_SUBSCRIPTION = """
SELECT count(*) FILTER (WHERE srsubstate = 'r') AS ready, count(*) AS tables
FROM pg_subscription s JOIN pg_subscription_rel ON srsubid = s.oid WHERE subname = $1 AND subenabled
"""
_IS_CONNECTED = (
    "SELECT active OR inactive_since > now() - '15s'::interval FROM pg_replication_slots WHERE slot_name = $1"
)
_FAILED_WORK = """
SELECT apply_error_count > 0, ARRAY(
    SELECT DISTINCT relname::text FROM pg_subscription_rel JOIN pg_class c ON c.oid = srrelid
    WHERE srsubid = subid AND srsubstate IN ('d', 'f') AND sync_error_count > 0 ORDER BY 1)
FROM pg_stat_subscription_stats WHERE subname = $1
"""
_SLOTS = "slot_name = $1 OR slot_name ~ '^pg_[0-9]+_sync_[0-9]+_[0-9]+$'"


@dataclass(slots=True)
class Move:
    """Stored in the journal, so the field names are JSON keys."""

    source: str
    target: str
    buckets: list[int]
    started: list[str] | None = None  # the start times of both servers, once the copy is running

    @property
    def schemas(self) -> str:
        return ", ".join(map(bucket_schema, self.buckets))

    def describe(self) -> str:
        return f"Moving {len(self.buckets)} buckets from {self.source} to {self.target}"


class CopyLostError(Exception):
    """The copy cannot be trusted or continued."""


class ReplicationError(Unavailable):
    """The subscription has had `count` errors. With None, it is not connected."""

    def __init__(self, message: str, count: int | None) -> None:
        super().__init__(message, reason="MoveFailed")
        self.count = count


async def start_copy(members: Members, coordinator: Connection, move: Move) -> list[str]:
    """Create the buckets on the target, subscribe to them, and return the value for `move.started`."""
    topology = members.topology
    from_shard = topology.member(move.source)
    to_shard = topology.member(move.target)
    async with members.connect(topology.members[0], as_owner=True) as session:
        templates = await read_templates(session)
    async with members.connect(from_shard) as source, members.connect(to_shard) as target:
        started = [await source.fetchval(_STARTED), await target.fetchval(_STARTED)]
        async with members.connect(to_shard, as_owner=True) as session:
            for bucket in move.buckets:
                schema = bucket_schema(bucket)
                setup = [ALLOW_DDL, f"CREATE SCHEMA {schema}", f"SET search_path = {schema}"]
                tables = ddl.bucket_statements({}, templates, bucket, topology.buckets, {})
                await session.execute(";".join(setup + tables))
        await source.execute(
            f"CREATE PUBLICATION {NAME} FOR TABLE matriarch_fdw.markers, TABLES IN SCHEMA {move.schemas}"
        )
        # The agent removes a failover slot from a former primary, where it would retain WAL.
        await source.execute("SELECT pg_create_logical_replication_slot($1, 'pgoutput', failover => true)", NAME)
        conninfo = _source_conninfo(members, move)
        await target.execute(
            f"CREATE SUBSCRIPTION {NAME} CONNECTION {literal(conninfo)} PUBLICATION {NAME} "
            "WITH (create_slot = false, failover = true)"
        )
    return started


def _source_conninfo(members: Members, move: Move) -> str:
    options = connection_options(members.topology, members.topology.member(move.source)) | {"user": SHARD_ROLE}
    options["options"] = replication.SENDER_OPTIONS
    return " ".join(f"{name}={conninfo_value(value)}" for name, value in options.items())


async def try_cutover(members: Members, coordinator: Connection, catalog: Catalog, move: Move) -> str | None:
    """Switch the buckets to the target and return None, or return what the move is waiting for.

    Raises CopyLostError or ReplicationError.
    """
    topology = members.topology
    async with (
        members.connect(topology.member(move.source)) as source,
        members.connect(topology.member(move.target)) as target,
    ):
        ((ready, tables),) = await target.fetch(_SUBSCRIPTION, NAME)
        slot = await replication.read_slot(source, NAME)
        if (
            move.started != [await source.fetchval(_STARTED), await target.fetchval(_STARTED)]
            or tables != len(move.buckets) * len(catalog.tables) + 1
            or slot is None
            or slot.is_lost
        ):
            raise CopyLostError
        conninfo = _source_conninfo(members, move)  # changes with the coordinator's image
        if conninfo != await target.fetchval("SELECT subconninfo FROM pg_subscription WHERE subname = $1", NAME):
            await target.execute(f"ALTER SUBSCRIPTION {NAME} CONNECTION {literal(conninfo)}")
        if ready < tables or not await _drain(source, target, time.monotonic() + CATCH_UP_SECONDS):
            link = f"Replication from {move.source} to {move.target}"
            log = f"See the PostgreSQL log of {move.target}."
            is_connected = await source.fetchval(_IS_CONNECTED, NAME)
            if errors := await replication.count_subscription_errors(target, NAME):
                causes = await _likely_causes(members, target)
                message = " ".join([f"{link} has failed {errors} times.", *causes, log])
                raise ReplicationError(message, errors if is_connected else None)
            if not is_connected:
                raise ReplicationError(f"{link} does not connect. {log}", None)
            return f"{ready} of {tables} tables are copied" if ready < tables else "applying recent changes"
        # The routers belong to the owner, and changing them could run the owner's code.
        async with members.connect(topology.members[0], as_owner=True) as session:
            await session.execute(f"{ALLOW_DDL}; SELECT pg_advisory_lock({CUTOVER_LOCK})")
            await coordinator.execute("SELECT")  # The step's lock is still held, so no other step has begun.
            deadline = time.monotonic() + CUTOVER_SECONDS
            routers = [quote(table.schema, table.name) for table in catalog.tables]
            if not await begin_with_locks(session, routers, "ACCESS EXCLUSIVE"):
                return BLOCKED
            await session.execute(_switch_script(catalog, move))
            if not await _drain(source, target, deadline):
                await session.execute("ROLLBACK")
                return "applying recent changes"
            await _commit(session)
    return None


async def _likely_causes(members: Members, target: Connection) -> list[str]:
    """Infer the cause from the catalog. PostgreSQL reports a subscription's errors only in its log."""
    ((fails_to_apply, copying),) = await target.fetch(_FAILED_WORK, NAME)
    causes = [f"The copy of {', '.join(copying)} has not finished."] if copying else []
    async with members.connect(members.topology.members[0], as_owner=True) as session:
        for name, table in (await read_templates(session)).items():
            if not fails_to_apply and name not in copying:
                continue
            causes += [
                f"Rows of {name} may violate the NOT VALID check {constraint.name}: correct them, or drop it."
                for constraint in table.constraints
                if constraint.kind == "c" and not constraint.validated
            ]
            if not table.has_primary_key:
                try:
                    await session.execute(f"SELECT DISTINCT * FROM {quote(TEMPLATES, name)}")  # noqa: S608
                except asyncpg.UndefinedFunctionError as error:
                    causes.append(
                        f"Table {name} has no primary key, and PostgreSQL {safe_error_text(error)}: add a primary "
                        "key, change that type (json to jsonb), or pause the table's updates and deletes."
                    )
    return causes


def _switch_script(catalog: Catalog, move: Move) -> str:
    statements = []
    for bucket in move.buckets:
        statements.append(f"UPDATE matriarch_fdw.buckets SET shard = {literal(move.target)} WHERE bucket = {bucket:d}")  # noqa: S608
        for table in catalog.tables:
            statements.append(ddl.drop_partition(table.name, bucket))
            statements += ddl.create_partition(table.schema, table.name, bucket, len(catalog.placement), move.target)
    return ";".join(statements)


async def _drain(source: Connection, target: Connection, deadline: float) -> bool:
    """Return whether all that the source has committed is durable on the target by the deadline.

    Changes are applied in commit order, so a marker row arrives after all of them.
    """
    token = uuid.uuid4().hex
    with suppress(TimeoutError):
        async with asyncio.timeout(deadline - time.monotonic()):
            await source.execute("INSERT INTO matriarch_fdw.markers VALUES ($1)", token)
            # The commit of this DELETE waits for the target's standbys, which the subscription does not.
            while not await target.fetchval("DELETE FROM matriarch_fdw.markers WHERE token = $1 RETURNING true", token):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            return True
    return False


async def _commit(coordinator: Connection) -> None:
    """Commit, and never send a cancel request. It would release the locks before the standbys have the change."""
    commit = asyncio.ensure_future(coordinator.execute("COMMIT"))
    try:
        await asyncio.shield(commit)
    except asyncio.CancelledError:
        coordinator.terminate()
        await asyncio.gather(commit, return_exceptions=True)
        raise


async def clean_up(members: Members, coordinator: Connection, catalog: Catalog, move: Move) -> None:
    await drop_copies(members, coordinator, catalog, [move.target, move.source], move.buckets)


async def drop_copies(
    members: Members, coordinator: Connection, catalog: Catalog, shards: list[str], buckets: list[int]
) -> None:
    """End the replication, and drop the buckets on those shards that the coordinator does not use for them."""
    await coordinator.execute(FLUSH)
    for shard in map(members.topology.member, shards):
        held = catalog.buckets_of(shard.name)
        try:
            async with members.connect(shard) as session:
                await _end_replication(session)
                if unused := [bucket_schema(bucket) for bucket in buckets if bucket not in held]:
                    await session.execute(f"DROP SCHEMA IF EXISTS {', '.join(unused)} CASCADE")
        except Unavailable:
            if held or not shard.leaving:  # Otherwise it is about to be deleted.
                raise


async def _end_replication(session: Connection) -> None:
    await replication.drop_subscription(session, NAME)
    await replication.drop_slots(session, _SLOTS, NAME)
    await replication.drop_publication(session, NAME)
    await session.execute("DELETE FROM matriarch_fdw.markers")
