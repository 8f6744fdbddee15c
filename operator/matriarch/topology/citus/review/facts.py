"""Read what the review needs from an ordinary database."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from matriarch.jobs.topology_spec import Table, Topology
from matriarch.sql.keys import UniqueKey, read_keys
from matriarch.sql.sessions import Connection
from matriarch.sql.user_objects import USER_TABLE
from matriarch.topology.citus.catalog import read_foreign_keys, read_relations
from matriarch.topology.citus.layout import target_kinds
from matriarch.topology.citus.schema import ForeignKey, Name
from matriarch.topology.citus.settings import SettingReader, read_setting_readers

_TABLES = f"""
    SELECT c.oid, nspname, relname,
           has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE')
               AND NOT row_security_active(c.oid) AS is_readable,
           ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnotnull) AS not_null,
           ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attidentity <> ''
                 AND NOT attisdropped) AS identities,
           ARRAY(SELECT attname::text FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
                 WHERE adrelid = c.oid AND EXISTS (
                     SELECT FROM regexp_matches(adbin::text, ':funcid ([0-9]+)', 'g') m
                     JOIN pg_proc p ON p.oid = m[1]::oid WHERE proname ~ 'nextval|uuid|ulid|nanoid|random')) AS drawn
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE {USER_TABLE} AND NOT relispartition
"""  # noqa: S608 - made of constants


@dataclass(frozen=True, slots=True, kw_only=True)
class TableFacts:
    kind: str  # what the table becomes; see `layout.py`
    columns: Mapping[str, str]  # with their types
    not_null: Sequence[str]
    identities: Sequence[str]
    generated_ids: Sequence[str]  # the columns whose default is random, or comes from a sequence
    unique_keys: Sequence[UniqueKey]
    is_readable: bool  # This session sees all rows.

    def is_unique(self, *columns: str) -> bool:
        """Return whether a foreign key can refer to exactly these columns."""
        usable = (k for k in self.unique_keys if k.is_valid and k.is_plain and k.is_immediate and not k.is_exclusion)
        return any(set(key.columns) == set(columns) for key in usable)


@dataclass(frozen=True, slots=True, kw_only=True)
class SchemaFacts:
    tables: Mapping[Name, TableFacts]
    sharded: Mapping[Name, Table]  # the listed tables that exist and have their key
    foreign_keys: Sequence[ForeignKey]
    setting_readers: Sequence[SettingReader]

    def shard_key(self, table: Name) -> str:
        return self.sharded[table].key or ""

    @property
    def uses_django(self) -> bool:
        return any(name == "django_migrations" for _, name in self.tables)

    @property
    def uses_prisma(self) -> bool:
        return any(name == "_prisma_migrations" for _, name in self.tables)


async def read_facts(session: Connection, topology: Topology) -> SchemaFacts:
    """The session must be in a REPEATABLE READ transaction, so that all queries see the same tables."""
    relations = await read_relations(session, topology, has_citus=False)
    foreign_keys = await read_foreign_keys(session)
    kinds = target_kinds(topology, relations, foreign_keys)
    rows = {(row["nspname"], row["relname"]): row for row in await session.fetch(_TABLES)}
    unique_keys = await read_keys(session, (row["oid"] for row in rows.values()))
    tables = {}
    for relation in relations:
        row = rows[relation.name]
        tables[relation.name] = TableFacts(
            kind=kinds[relation.name],
            columns=relation.columns,
            not_null=row["not_null"],
            identities=row["identities"],
            generated_ids=[*row["identities"], *row["drawn"]],
            unique_keys=unique_keys[row["oid"]],
            is_readable=row["is_readable"],
        )
    listed = {(table.schema, table.name): table for table in topology.tables}
    on_shards = [rows[name]["oid"] for name, table in tables.items() if table.kind in ("sharded", "reference")]
    return SchemaFacts(
        tables=tables,
        sharded={name: table for name, table in listed.items() if name in tables and table.key in tables[name].columns},
        foreign_keys=foreign_keys,
        setting_readers=await read_setting_readers(session, on_shards),
    )
