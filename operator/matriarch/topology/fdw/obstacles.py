"""Find every reason why the listed tables cannot be sharded. It only reads, and needs nothing installed."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence

import asyncpg

from matriarch.jobs.topology_spec import Table, Topology
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Obstacle
from matriarch.topology.fdw.bypasses import not_accepted, skipped_triggers, unfiltered_roles
from matriarch.topology.fdw.dependencies import ObjectId, describe, search_path
from matriarch.topology.fdw.dependents import find_dependents
from matriarch.topology.fdw.migration_rules import table_refusals, unenforced_message
from matriarch.topology.fdw.shared_objects import read_shared_objects
from matriarch.topology.fdw.templates import Template, describe_tables

_KINDS_WITH_INDEX = "ipux"  # index, primary key, unique and exclusion constraint
# The foreign keys to the tables $1 from tables other than $2.
_INCOMING_KEYS = """
SELECT confrelid, array_agg(conname::text ORDER BY conname) FROM pg_constraint
WHERE confrelid = ANY($1) AND conrelid <> ALL($2) AND conparentid = 0 GROUP BY confrelid
"""
# The roles whose objects the role $1 cannot alter.
_OTHER_OWNERS = """
SELECT other.oid FROM pg_roles other, pg_roles own
WHERE own.rolname = $1 AND NOT pg_has_role(own.oid, other.oid, 'USAGE')
"""
# Of the tables $1 and those that refer to them, the ones that the roles $2 own.
_OWNED_BY = """
SELECT oid FROM pg_class WHERE relowner = ANY($2)
    AND (oid = ANY($1) OR oid IN (SELECT conrelid FROM pg_constraint WHERE confrelid = ANY($1)))
"""


async def read_obstacles(
    session: Connection, topology: Topology, unsharded: Mapping[int, Table], templates: Sequence[Template] = ()
) -> list[Obstacle]:
    """Judge the unsharded tables, given by OID, beside those that are sharded already. Needs a transaction."""
    sharded = {table.id: Table(schema=table.schema, name=table.name, key=table.key) for table in templates}
    tables = await describe_tables(session, {**sharded, **unsharded})
    async with search_path(session):
        incoming = await session.fetch(_INCOMING_KEYS, list(unsharded), [table.id for table in tables])
        obstacles = list(_table_obstacles(tables, unsharded, topology, {row[0]: row[1] for row in incoming}))
        obstacles += [
            Obstacle(f"The type of the shard key {table.key} of table {table.name} has no hash. Choose another key")
            for table in tables
            if table.id in unsharded and not await _can_hash_key(session, table)
        ]
        obstacles += [Obstacle(message) async for message in _dependency_obstacles(session, topology.owner, unsharded)]
        skipped_before = await skipped_triggers(session, sharded)
        skipped_after = await skipped_triggers(session, {**sharded, **unsharded})
        obstacles += not_accepted([trigger for trigger in skipped_after if trigger not in skipped_before], topology)
        obstacles += await unfiltered_roles(session, unsharded)
    return [Obstacle(f"{obstacle.message}.", obstacle.unenforced) for obstacle in obstacles]


def _table_obstacles(
    tables: Sequence[Template], unsharded: Mapping[int, Table], topology: Topology, incoming: Mapping[int, list[str]]
) -> Iterator[Obstacle]:
    """`incoming` has the foreign keys of reference tables, by the table that they refer to."""
    accepted = {(table.schema, table.name) for table in topology.tables if table.unenforced}
    names = Counter(table.name for table in tables)
    for table in tables:
        names.update(constraint.name for constraint in table.constraints if constraint.kind in _KINDS_WITH_INDEX)
    for name in (name for name, count in names.items() if count > 1):
        yield Obstacle(f"Two sharded tables or their indexes have the name {name}, in different schemas. Rename one")

    for table in tables:
        if table.id in unsharded:
            yield from map(Obstacle, table_refusals(table))
        new_keys = (key for key in table.constraints if table.id in unsharded or key.references in unsharded)
        unenforced = [key.name for key in new_keys if not key.enforced] + incoming.get(table.id, [])
        if unenforced and (table.schema, table.name) not in accepted:
            yield Obstacle(unenforced_message(", ".join(unenforced), table.name), (table.schema, table.name))


async def _can_hash_key(session: Connection, table: Template) -> bool:
    key_type = next((column.type for column in table.columns if column.name == table.key), "int")
    await session.execute("SAVEPOINT hash")
    try:
        await session.execute(f"SELECT hash_array_extended(ARRAY[NULL::{key_type}], 0)")
    except asyncpg.PostgresError as error:  # A domain may refuse the null.
        await session.execute("ROLLBACK TO hash; RELEASE hash")
        return not isinstance(error, asyncpg.UndefinedFunctionError)
    await session.execute("RELEASE hash")
    return True


async def _dependency_obstacles(session: Connection, owner: str, unsharded: Mapping[int, Table]) -> AsyncIterator[str]:
    """Yield a message for each object that shards cannot have, that cannot be recreated, or that has another owner."""
    shared = await read_shared_objects(session)
    dependencies = shared.dependencies
    other_owners = [row[0] for row in await session.fetch(_OTHER_OWNERS, owner)]
    not_owned = {ObjectId("pg_class", row[0]) for row in await session.fetch(_OWNED_BY, list(unsharded), other_owners)}
    for oid, table in unsharded.items():
        table_id = ObjectId("pg_class", oid)
        for used in sorted(dependencies.requirements(table_id) - shared.portable.keys()):
            yield (
                f"A column, check or index of sharded table {table.name} uses {await describe(session, used)}, which "
                "shards cannot have: your functions and reference tables stay on the coordinator. Remove that use"
            )

        keys = {part for part in dependencies.parts[table_id] if part.catalog == "pg_constraint"}
        for object_id, dependent in (await find_dependents(session, dependencies, [table_id])).items():
            if dependent is None:
                description = await describe(session, object_id)
                yield f"Sharded table {table.name} cannot keep the dependent {description}. Remove it"
            elif dependencies.uses[object_id] & keys:
                description = await describe(session, object_id)
                yield (
                    f"The {description} relies on the primary key of sharded table {table.name}, "
                    "which only the shards have. List all its columns in GROUP BY"
                )
            elif dependent.owner in other_owners:
                not_owned.add(object_id)

    for object_id in sorted(not_owned):
        description = await describe(session, object_id)
        yield f"Sharding must change {description}, which {owner} does not own. Change its owner"
