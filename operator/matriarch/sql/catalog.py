"""Read tables with their columns and partitions, on PostgreSQL 13 and later. `keys.py` reads their keys.

One query reads any number of tables. It needs no privilege, runs no user's code, and takes no lock on a table, so it
does not wait for a migration. Only `read_sizes` does wait. A feature that needs more facts extends `Table`.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection
from matriarch.sql.user_objects import USER_TABLE

_TABLES = """
    SELECT c.oid, n.nspname AS schema, c.relname AS name, c.oid::regclass::text AS printed_name,
           c.relkind::text AS kind, c.relpersistence = 'u' AS unlogged, c.relfilenode AS file_number,
           pg_get_userbyid(c.relowner) AS owner, pg_has_role(c.relowner, 'USAGE') AS owned,
           c.relrowsecurity AS row_security, c.relrowsecurity AND c.relforcerowsecurity AS forced_row_security,
           c.relreplident::text AS replica_identity, nullif(c.reltuples, -1)::bigint AS estimated_rows,
           coalesce(pg_partition_root(c.oid)::oid, c.oid) AS root,
           ARRAY(SELECT inhparent FROM pg_inherits WHERE inhrelid = c.oid) AS parents,
           (SELECT json_agg(json_build_array(
                       attnum, attname, format_type(atttypid, atttypmod), atttypid::bigint, atttypmod, attnotnull,
                       atthasdef OR attidentity <> '', attgenerated <> '') ORDER BY attname)
            FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS columns
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE {condition}
    ORDER BY n.nspname, c.relname
"""

USER_COLUMN = "attnum > 0 AND NOT attisdropped"
"""SQL condition on pg_attribute, for functions that run in the server and so cannot use this module's readers."""

COLUMN_NAMES = f"""
    SELECT nspname, relname, attname
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE {USER_TABLE} AND {USER_COLUMN}
"""  # noqa: S608 - made of constants
"""SQL query for the columns of all users' tables, for code that runs in the server."""

IN_TREES = """
    c.relpersistence <> 't' AND c.oid = ANY (ARRAY(
        WITH RECURSIVE tree (oid) AS (
            SELECT unnest($1::oid[]) UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid)
        TABLE tree))
"""
"""SQL condition: pg_class row `c` is one of the tables $1, or below one. pg_partition_tree() would lock them."""

HASHED_ON_ENUM = """
    c.relispartition AND EXISTS (
        SELECT FROM pg_partition_ancestors(c.oid) a JOIN pg_partitioned_table p ON p.partrelid = a.relid
        WHERE p.partstrat = 'h' AND EXISTS (
            SELECT FROM pg_opclass o WHERE o.oid = ANY (p.partclass::oid[]) AND o.opcname = 'enum_ops'))
"""
"""SQL condition: pg_class row `c` is a partition of a table that is hash-partitioned on an enum.

Enum hashes depend on OIDs, so another database may route its rows to other partitions.
"""


class Column(NamedTuple):
    number: int  # survives a rename
    name: str
    type: str  # as written in a cast, under the session's search path
    type_oid: int
    modifier: int
    not_null: bool
    has_default: bool  # also true for identity and generated columns
    generated: bool


@dataclass(frozen=True, kw_only=True)
class Table:
    oid: int
    schema: str
    name: str
    printed_name: str  # valid SQL in this session, qualified and quoted only where necessary
    kind: str  # pg_class.relkind
    unlogged: bool
    file_number: int  # changes with TRUNCATE and rewrites; 0 for a partitioned table
    owner: str
    owned: bool  # The session's role has the owner's privileges.
    row_security: bool
    forced_row_security: bool
    replica_identity: str  # pg_class.relreplident
    estimated_rows: int | None
    root: int  # its own OID, unless it is a partition
    parents: list[int]  # by partitioning or inheritance
    columns: tuple[Column, ...]
    sorted_columns: tuple[str, ...]
    """`copied_columns` in the order of stored hashes: by their bytes in the database's encoding, unlike `sorted`."""

    def __str__(self) -> str:
        return f"{self.schema}.{self.name}"

    @property
    def identifier(self) -> str:
        """The name for SQL on any server. It is always quoted, because the keywords differ between versions."""
        return quote(self.schema, self.name)

    @property
    def label(self) -> str:
        """The name for messages."""
        return self.name if self.schema == "public" else str(self)

    @property
    def partitioned(self) -> bool:
        return self.kind == "p"

    @property
    def own_rows(self) -> str:
        """A FROM item for the table with its partitions, but without the tables that inherit from it."""
        return self.identifier if self.partitioned else f"ONLY {self.identifier}"

    @property
    def copied_columns(self) -> tuple[str, ...]:
        """The names of the columns that COPY reads and writes, in the table's order."""
        return tuple(column.name for column in self.columns if not column.generated)

    @property
    def has_generated_column(self) -> bool:
        return any(column.generated for column in self.columns)


async def read_tables(session: Connection, condition: str = USER_TABLE, *arguments: object) -> list[Table]:
    """Return the relations that meet a condition on pg_class `c` and pg_namespace `n`, sorted by schema and name."""
    tables = []
    for row in await session.fetch(_TABLES.format(condition=condition), *arguments):
        by_name = [Column(*column) for column in json.loads(row["columns"] or "[]")]
        copied = tuple(column.name for column in by_name if not column.generated)
        tables.append(Table(**dict(row, columns=tuple(sorted(by_name)), sorted_columns=copied)))
    return tables


async def read_tables_by_oid(session: Connection, oids: Iterable[int]) -> dict[int, Table]:
    """Return those of the relations that still exist."""
    return {table.oid: table for table in await read_tables(session, "c.oid = ANY ($1::oid[])", list(oids))}


async def find_table(session: Connection, schema: str, name: str) -> Table | None:
    """Return the relation of this name, which may also be a view or a sequence."""
    tables = await read_tables(session, "n.nspname = $1 AND c.relname = $2", schema, name)
    return tables[0] if tables else None


async def resolve_table(session: Connection, identifier: str) -> Table:
    """Return the relation that a name in SQL refers to. Raises asyncpg's error if there is none."""
    (table,) = await read_tables(session, "c.oid = $1::text::regclass", identifier)
    return table


async def read_trees(session: Connection, oids: Iterable[int]) -> list[Table]:
    """Return these tables with their partitions and inheriting tables, at every level."""
    return await read_tables(session, IN_TREES, list(oids))


async def read_sizes(session: Connection, tables: Iterable[Table]) -> dict[int, int]:
    """Return the bytes on disk by OID, without indexes or partitions. This waits for exclusive locks on the tables."""
    query = "SELECT oid, coalesce(pg_catalog.pg_table_size(oid), 0) FROM pg_catalog.unnest($1::oid[]) oid"
    return {row[0]: row[1] for row in await session.fetch(query, [table.oid for table in tables])}
