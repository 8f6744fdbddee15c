"""Review a database: read its facts, test the proposed keys on its rows, and collect the changes and notes."""

from __future__ import annotations

from dataclasses import dataclass, field

import asyncpg

from matriarch.jobs.topology_spec import Table, Topology
from matriarch.postgres.sql import quote, quote_list
from matriarch.sql.sessions import Connection
from matriarch.topology.citus.catalog import read_foreign_keys, read_relations
from matriarch.topology.citus.layout import unmanageable_tables
from matriarch.topology.citus.review.facts import SchemaFacts, read_facts
from matriarch.topology.citus.review.key_sql import migration_sql
from matriarch.topology.citus.review.notes import review_notes
from matriarch.topology.citus.review.orms import django_module, prisma_changes
from matriarch.topology.citus.review.tenant_keys import TenantKey, find_tenant_keys
from matriarch.topology.citus.review.unique_names import lost_names, tables_that_keep_names
from matriarch.topology.citus.schema import Name, label

_SAMPLE_ROWS = 100_000  # The plan reads a database that is in use. The migration itself checks all rows.
_ACROSS_TENANTS = "SELECT c.* FROM {child} c JOIN {parent} p ON {same_key} WHERE c.{tenant} <> p.{parent_tenant}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Changes:
    """What to add to the application. The field names are JSON keys."""

    sql: str = ""
    prisma: str = ""
    django: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Review:
    changes: Changes = field(default_factory=Changes)
    kept_keys: frozenset[tuple[Name, str]] = frozenset()  # the table and name of each key that the SQL replaces
    notes: tuple[str, ...] = ()


async def keep_unique_names(session: Connection, proposal: Topology) -> tuple[tuple[Table, ...], list[str]]:
    """Return the proposed tables that can be sharded without the loss of a unique name, and notes about the others."""
    async with session.transaction(isolation="repeatable_read", readonly=True):
        await session.execute("SET LOCAL search_path = pg_catalog, pg_temp")
        facts = await read_facts(session, proposal)
    names = ", ".join(key for keys in lost_names(facts).values() for key in keys)
    note = (
        f"The proposal does not shard the tables of these keys, so that they stay unique across tenants: {names}. If "
        "a key's values are random, you can shard its table with --table."
    )
    return tables_that_keep_names(facts), [note] if names else []


async def propose_reference_tables(session: Connection, topology: Topology) -> tuple[Table, ...]:
    """Return the tables that would block the conversion if they stayed on the coordinator."""
    async with session.transaction(isolation="repeatable_read", readonly=True):
        await session.execute("SET LOCAL search_path = pg_catalog, pg_temp")
        relations = await read_relations(session, topology, has_citus=False)
        keys = await read_foreign_keys(session)
    return tuple(Table(schema=schema, name=name) for schema, name in unmanageable_tables(topology, relations, keys))


async def review_database(session: Connection, topology: Topology) -> Review:
    keys = []
    notes = []
    async with session.transaction(isolation="repeatable_read", readonly=True):
        await session.execute("SET LOCAL search_path = pg_catalog, pg_temp")
        facts = await read_facts(session, topology)
        for key in find_tenant_keys(facts):
            original = key.original
            if await _has_rows_across_tenants(session, key, facts):
                notes.append(
                    f"The foreign key {original.name} cannot include the shard key, because rows of "
                    f"{label(original.table)} refer to those of another tenant. To list them: "
                    + _across_tenants_sql(key, facts, quote(*(original.partition or original.table)))
                )
            else:
                keys.append(key)
    if not facts.sharded:
        return Review()
    return Review(
        changes=Changes(
            sql=migration_sql(keys, facts),
            prisma=prisma_changes(keys, facts) if facts.uses_prisma else "",
            django=django_module(keys, facts) if facts.uses_django else "",
        ),
        kept_keys=frozenset((key.original.table, key.original.name) for key in keys),
        notes=(*review_notes(facts, keys), *notes),
    )


async def _has_rows_across_tenants(session: Connection, key: TenantKey, facts: SchemaFacts) -> bool:
    original = key.original
    if not (facts.tables[original.table].is_readable and facts.tables[original.target].is_readable):
        return False
    table = quote(*(original.partition or original.table))
    sample = f"(SELECT {quote_list(key.columns)} FROM {table} LIMIT {_SAMPLE_ROWS})"  # noqa: S608 - quoted
    try:
        async with session.transaction():
            return bool(await session.fetchval(f"SELECT EXISTS ({_across_tenants_sql(key, facts, sample)})"))
    except asyncpg.UndefinedFunctionError:  # The operators of an extension's type are not in the search path.
        return False


def _across_tenants_sql(key: TenantKey, facts: SchemaFacts, child: str) -> str:
    original = key.original
    pairs = zip(original.columns, original.target_columns, strict=True)
    return _ACROSS_TENANTS.format(
        child=child,
        parent=quote(*original.target),
        same_key=" AND ".join(f"c.{quote(column)} = p.{quote(target)}" for column, target in pairs),
        tenant=quote(facts.shard_key(original.table)),
        parent_tenant=quote(facts.shard_key(original.target)),
    )
