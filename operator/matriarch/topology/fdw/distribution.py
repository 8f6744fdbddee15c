"""Shard the listed tables that are still ordinary tables on the coordinator, with their rows.

This ends a deploy and a conversion. Each table becomes the template, and a router takes its name. It is one migration
step: the coordinator commits last and keeps all rows until then, so an interrupted attempt can be repeated.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.topology_spec import Table
from matriarch.migrations.reasons import MigrationReason
from matriarch.postgres.sql import quote
from matriarch.sql.rows import hash_rows
from matriarch.sql.sequences import read_positions, read_sequence_uses, set_positions_sql
from matriarch.sql.sessions import DRIVER_ERRORS, Connection
from matriarch.topology.engine import Members, Obstacle
from matriarch.topology.fdw import ddl, foreign_keys
from matriarch.topology.fdw.coordinator import read_catalog
from matriarch.topology.fdw.dependencies import ObjectId, search_path
from matriarch.topology.fdw.dependents import find_dependents, read_properties
from matriarch.topology.fdw.installation import TEMPLATES, bucket_schema
from matriarch.topology.fdw.migration_rules import UnsupportedError
from matriarch.topology.fdw.migration_step import StepTransaction, shards_ahead
from matriarch.topology.fdw.obstacles import read_obstacles
from matriarch.topology.fdw.shared_objects import read_shared_objects
from matriarch.topology.fdw.templates import Template, read_templates, read_unsharded

_DIGEST = "distribution"
# Prefixes of SQLSTATEs.
_CONNECTION_ERROR = "08"
_TEMPORARY_STATES = (
    _CONNECTION_ERROR,
    "40",  # deadlock or serialization failure
    "55P03",  # lock timeout
    "57P",  # server shutdown
)
_STATES_THAT_QUOTE_ROWS = ("22", "P0")  # data exceptions and PL/pgSQL errors
_SETTINGS = "SET LOCAL row_security = off; SET LOCAL check_function_bodies = off; SET LOCAL extra_float_digits = 3"


async def distribute(session: Connection, members: Members, progress: Callable[[str], None]) -> None:
    """The session is the owner's on the coordinator, with ALLOW_DDL. Raises Refused or Unavailable."""
    try:
        catalog = await read_catalog(session)
        ahead = await shards_ahead(members, catalog, _DIGEST)
        async with session.transaction(isolation="read_committed"), search_path(session):
            await session.execute(_SETTINGS)
            step = StepTransaction(session, members.topology, catalog, list(catalog.servers))
            await step.start()
            if tables := await read_unsharded(session, members.topology.tables):
                await step.lock_routers()
                table_list = ", ".join(quote(t.schema, t.name) for t in tables.values())
                await session.execute(f"LOCK {table_list}")
                await _drop_earlier_attempt(step, tables, ahead)
                await _replace_tables(step, tables, progress)
            await step.finish(_DIGEST)
    except UnsupportedError as error:
        raise _refusal(f"{error}.") from error
    except DRIVER_ERRORS as error:
        state = getattr(error, "sqlstate", _CONNECTION_ERROR)
        if state.startswith(_TEMPORARY_STATES):
            message = f"Sharding the tables was interrupted: {safe_error_text(error)}. Try again."
            raise Unavailable(message, reason=MigrationReason.DATABASE_UNAVAILABLE) from error
        cause = "A value was rejected" if state.startswith(_STATES_THAT_QUOTE_ROWS) else safe_error_text(error)
        raise _refusal(f"{cause} (SQLSTATE {state}).") from error


def _refusal(cause: str) -> Refused:
    return Refused(
        "The listed tables cannot be sharded, and stay on the coordinator with their rows. Change the cluster's spec "
        f"or add a migration, then try again. {cause}",
        reason=MigrationReason.UNSUPPORTED,
    )


def _summary(obstacles: list[Obstacle]) -> str:
    """Put the complete change of the spec first, because a status message is cut off."""
    tables = sorted({".".join(obstacle.unenforced) for obstacle in obstacles if obstacle.unenforced})
    unenforced_last = sorted(obstacles, key=lambda obstacle: bool(obstacle.unenforced))
    messages = [obstacle.message for obstacle in unenforced_last]
    if tables:
        messages.insert(0, f"These tables need `unenforced: true` or other constraints: {', '.join(tables)}.")
    return " ".join(messages)


async def _drop_earlier_attempt(step: StepTransaction, tables: Mapping[int, Table], shards: list[str]) -> None:
    for shard in shards:
        for schema in map(bucket_schema, step.catalog.buckets_of(shard)):
            for name in {table.name for table in tables.values()} - step.templates.keys():
                await step.send(shard, "pg_catalog", f"DROP TABLE IF EXISTS {quote(schema, name)} CASCADE")


async def _replace_tables(step: StepTransaction, tables: Mapping[int, Table], progress: Callable[[str], None]) -> None:
    session = step.session
    before = step.templates
    ids = [ObjectId("pg_class", oid) for oid in tables]
    validations = await foreign_keys.restore(session, tables)
    if obstacles := await read_obstacles(session, step.topology, tables, list(before.values())):
        raise _refusal(_summary(obstacles))

    shared = await read_shared_objects(session)
    for shared_object in shared.required_by(ids if step.is_sharing else ids + shared.owned()):
        await step.share(shared_object.create())

    # Dependent objects would follow a table when it becomes the template, so they are recreated on the router.
    dependents_by_id = await find_dependents(session, shared.dependencies, ids)
    dependents = [dependent for dependent in dependents_by_id.values() if dependent]
    properties = [await read_properties(session, table, "TABLE") for table in ids]
    for dependent in dependents:
        await session.execute(dependent.drop)
    for oid, table in tables.items():
        await _replace_with_router(session, oid, table)
    await foreign_keys.set_aside(session, step.topology)

    # The buckets get their constraints after the rows, so the order of the tables does not matter.
    new = [table for table in (await read_templates(session)).values() if table.id in tables]
    bare = {**before, **{table.name: replace(table, constraints=()) for table in new}}
    step.templates = bare
    await step.change_buckets(before, {})
    for number, template in enumerate(new, 1):
        progress(f"Copying table {template.name} to the shards ({number} of {len(new)})")
        count = await _copy_rows(session, template, step.catalog.placement)
        progress(f"Table {template.name} has the same {count} rows on the shards, by count and checksum")
    table_list = ", ".join(quote(TEMPLATES, name) for name in bare)
    await session.execute(";".join([f"TRUNCATE {table_list}", *validations]))
    progress("Creating indexes and constraints on the shards")
    step.templates = await read_templates(session)
    await step.change_buckets(bare, {})

    dependents.reverse()
    creations = [dependent.create for dependent in dependents]
    refreshes = [dependent.refresh for dependent in dependents if dependent.refresh]
    for script in (*properties, *creations, "SET LOCAL row_security = on", *refreshes):
        await session.execute(script)


async def _replace_with_router(session: Connection, oid: int, table: Table) -> None:
    """The router takes over the sequences of serial columns, and continues those of identity columns."""
    router = quote(table.schema, table.name)
    template = quote(TEMPLATES, table.name)
    serials = []
    identities = []
    for use in (await read_sequence_uses(session, [oid]))[oid]:
        sequence = use.sequence
        alter = f"ALTER SEQUENCE {use.sequence.identifier}"
        if use.is_identity:
            properties = await read_properties(session, ObjectId("pg_class", sequence.oid), "SEQUENCE")
            identities.append((sequence, use.column, f"{alter} AS {sequence.type}; {properties}"))
        elif use.is_owned:
            await session.execute(f"{alter} OWNED BY NONE")
            serials.append(f"{alter} OWNED BY {router}.{quote(use.column)}")
    owner = await session.fetchval("SELECT relowner::regrole::text FROM pg_class WHERE oid = $1", oid)
    statements = [
        f"DROP TRIGGER IF EXISTS matriarch_guard ON {router}",
        f"ALTER TABLE {router} SET SCHEMA {TEMPLATES}",
        f"ALTER TABLE {template} DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY",
        *ddl.create_router(table),
        f"ALTER TABLE {router} OWNER TO {owner}",
    ]
    await session.execute(";".join(statements + serials))
    await session.execute("INSERT INTO matriarch_fdw.tables VALUES ($1, $2, $3)", table.name, table.schema, table.key)
    for sequence, column, properties in identities:
        if await session.fetchval("SELECT to_regclass($1) IS NULL", sequence.identifier):
            created = await session.fetchval("SELECT pg_get_serial_sequence($1, $2)", router, column)
            await session.execute(f"ALTER SEQUENCE {created} RENAME TO {quote(sequence.name)}")
        (position,) = (await read_positions(session, [sequence._replace(schema=TEMPLATES)])).values()
        await session.execute(f"{set_positions_sql({sequence: position})}; {properties}")


async def _copy_rows(session: Connection, table: Template, placement: Mapping[int, str]) -> int:
    """Create the partitions, fill them, and return the number of rows. Triggers come last, as they prevent batches."""
    template = quote(TEMPLATES, table.name)
    afterwards = []
    for bucket, shard in placement.items():
        create, guard = ddl.create_partition(table.schema, table.name, bucket, len(placement), shard)
        await session.execute(f"{create} OPTIONS (batch_size '100')")
        partition = quote(bucket_schema(bucket), table.name)
        afterwards += [f"ALTER FOREIGN TABLE {partition} OPTIONS (DROP batch_size)", guard]
    columns = ", ".join(quote(column.name) for column in table.columns if not column.generated)
    await session.execute(
        f"INSERT INTO {table.router} ({columns}) OVERRIDING SYSTEM VALUE SELECT {columns} FROM {template}"  # noqa: S608
    )
    original, copy = [await hash_rows(session, "t.*", f"{name} t") for name in (template, table.router)]
    if original != copy:
        raise _refusal(f"The {copy.rows} copied rows of {table.name} differ from its {original.rows} original rows.")
    await session.execute(";".join(afterwards))
    return copy.rows
