"""Describe the tables of the PostgreSQL schema that receives the rows, and read what they hold."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass

import asyncpg

from matriarch.move.column_type import ColumnType
from matriarch.move.values import ConversionError
from matriarch.postgres.sql import literal, quote
from matriarch.sql import catalog
from matriarch.sql.catalog import Column, Table
from matriarch.sql.copy import read_copy_text
from matriarch.sql.keys import FROM_OR_TO, ForeignKey, read_foreign_keys, read_keys
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.rows import Checksum
from matriarch.sql.sequences import SequenceFacts, read_sequence_uses
from matriarch.sql.server import Server, Session
from matriarch.sql.user_objects import USER_TABLE

INPUT_ERRORS = (
    asyncpg.DataError,
    asyncpg.IntegrityConstraintViolationError,  # from a domain
    asyncpg.ProgramLimitExceededError,  # such as JSON that is nested too deeply
    asyncpg.PostgresSyntaxError,  # from tsvector and hstore
)
# The server has rejected a statement itself. A lost session or a lock that it did not get is another matter.
STATEMENT_ERRORS = (
    *INPUT_ERRORS,
    asyncpg.SyntaxOrAccessError,
    asyncpg.FeatureNotSupportedError,
    asyncpg.CardinalityViolationError,
    asyncpg.PLPGSQLError,
)

_TRIGGERS = """
    SELECT c.oid,
           ARRAY(SELECT tgname::text FROM pg_trigger  -- 4: INSERT, 32: TRUNCATE
                 WHERE tgrelid = c.oid AND NOT tgisinternal AND tgenabled IN ('O', 'A') AND tgtype & (4 | 32) <> 0
                 ORDER BY 1) AS triggers,
           EXISTS (SELECT FROM pg_partition_tree(c.oid) JOIN pg_trigger ON tgrelid = relid
                   WHERE level > 0 AND NOT tgisinternal) AS partition_triggers
    FROM unnest($1::oid[]) c (oid)
"""

_TYPE = """
    WITH RECURSIVE typed AS (  -- follows domains to their base type
        SELECT $1::oid AS type, $2::int AS modifier, false AS not_null
        UNION ALL
        SELECT typbasetype, greatest(modifier, typtypmod), not_null OR typnotnull
        FROM typed JOIN pg_type ON oid = type WHERE typtype = 'd'
    )
    SELECT not_null, modifier, format_type($1, $2) AS sql, t.oid <> $1 AS domain, typelem,
           CASE WHEN typtype = 'e' THEN 'enum' WHEN typinput = 'array_in'::regproc THEN 'array'
                WHEN typnamespace = 'pg_catalog'::regnamespace THEN typname::text
                ELSE 'custom:' || typname END AS name,
           ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = t.oid) AS labels
    FROM typed JOIN pg_type t ON t.oid = type AND typtype <> 'd'
"""


@dataclass(frozen=True, slots=True)
class TargetColumn:
    name: str
    type: ColumnType
    not_null: bool = False
    has_default: bool = False
    generated: bool = False
    sequences: Sequence[SequenceFacts] = ()


@dataclass(frozen=True, kw_only=True)
class TargetTable(Table):
    typed_columns: Sequence[TargetColumn]
    foreign_keys: Sequence[ForeignKey]  # like `unique_keys`, only those that SQLite can check by equal values
    unique_keys: Sequence[Sequence[str]]
    triggers: Sequence[str]  # those that a load would fire
    partition_triggers: bool


@dataclass(frozen=True, slots=True)
class ValueDigest:
    """Stands for a large value in a checksum."""

    size: int
    sha256: str


async def read_tables(session: Session, schema: str) -> list[TargetTable]:
    tables = await catalog.read_tables(session, f"{USER_TABLE} AND n.nspname = $1 AND NOT c.relispartition", schema)
    oids = [table.oid for table in tables]
    keys = await read_keys(session, oids)
    uses = await read_sequence_uses(session, oids)
    triggers = {row["oid"]: row for row in await session.fetch(_TRIGGERS, oids)}
    declared = {(column.type_oid, column.modifier) for table in tables for column in table.columns}
    types = {(type_oid, modifier): await _read_type(session, type_oid, modifier) for type_oid, modifier in declared}
    foreign_keys = defaultdict(list)
    for key in await read_foreign_keys(session, FROM_OR_TO, oids):
        if key.is_enforced and not key.is_temporal:
            foreign_keys[key.child.oid].append(key)

    def describe(table: Table, column: Column) -> TargetColumn:
        kind, domain_not_null = types[column.type_oid, column.modifier]
        not_null = column.not_null or domain_not_null
        sequences = tuple(use.sequence for use in uses[table.oid] if use.column == column.name)
        return TargetColumn(column.name, kind, not_null, column.has_default, column.generated, sequences)

    return [
        TargetTable(
            **vars(table),
            typed_columns=[describe(table, column) for column in table.columns],
            foreign_keys=foreign_keys[table.oid],
            unique_keys=[key.columns for key in keys[table.oid] if key.is_plain and not key.is_exclusion],
            triggers=triggers[table.oid]["triggers"],
            partition_triggers=triggers[table.oid]["partition_triggers"],
        )
        for table in tables
    ]


async def _read_type(session: Session, oid: int, modifier: int) -> tuple[ColumnType, bool]:
    """Return the type, and whether it is a domain that forbids NULL."""
    (row,) = await session.fetch(_TYPE, oid, modifier)
    element = None
    if row["name"] == "array":
        element, _ = await _read_type(session, row["typelem"], row["modifier"])
    kind = ColumnType(row["name"], row["modifier"], row["sql"], frozenset(row["labels"]), row["domain"], element)
    return kind, row["not_null"]


async def read_money_scale(server: Server) -> int:
    """Return the decimal places of `money` for the application. The move's own session overrides lc_monetary."""
    assert server.database is not None
    session = await server.connect_as_application(server.database, name="matriarch move", schema="pg_catalog")
    try:
        return int(await session.fetchval("SELECT scale(1::money::numeric)", timeout=60))
    finally:
        session.terminate()


async def has_rows(session: Session, table: Table) -> bool:
    async with all_rows_visible(session, [table.oid]):
        return bool(await session.fetchval(f"SELECT EXISTS (SELECT FROM {table.own_rows})"))  # noqa: S608


async def read_checksum(
    session: Session, table: TargetTable, columns: Collection[TargetColumn], digests: Mapping[str, set[ValueDigest]]
) -> Checksum:
    """Read every row of the table back, and return the checksum of `columns`, with `digests` for large values."""
    checksum = Checksum()
    values = ", ".join(_value_or_digest(column, digests.get(column.name)) for column in columns)
    query = f"SELECT {values} FROM {table.own_rows}"  # noqa: S608
    async with all_rows_visible(session, [table.oid]):
        await read_copy_text(session, query, checksum.update)
    return checksum


def _value_or_digest(column: TargetColumn, digests: set[ValueDigest] | None) -> str:
    name = quote(column.name)
    if not digests:
        return name
    data = name if column.type.name == "bytea" else f"convert_to({name}::text, 'UTF8')"
    expected = ", ".join(literal(digest.sha256) for digest in digests)
    digest_query = f"SELECT hash FROM encode(sha256({data}), 'hex') AS hash WHERE hash IN ({expected})"  # noqa: S608
    smallest = min(digest.size for digest in digests)
    return f"coalesce(CASE WHEN octet_length({data}) >= {smallest} THEN ({digest_query}) END, {name}::text)"


@asynccontextmanager
async def rolled_back(session: Session) -> AsyncIterator[None]:
    """Undo the block's statements, so that rejected input does not abort an open transaction."""
    nested = session.is_in_transaction()
    rollback = "ROLLBACK TO probe; RELEASE probe" if nested else "ROLLBACK"
    await session.execute("SAVEPOINT probe" if nested else "BEGIN")
    try:
        yield
    except (*STATEMENT_ERRORS, ConversionError):  # Any other error ends the session.
        await session.execute(rollback)
        raise
    await session.execute(rollback)


async def parse_values(session: Session, kind: ColumnType, texts: list[str]) -> list[str | None]:
    """Return how PostgreSQL prints each of `texts` as a value of type `kind`, or None if it rejects the text."""
    printed = f"format('%s', value::{kind.sql})"
    arguments: list[object] = [texts]
    if session.get_server_version().major >= 16:  # Avoid errors, which are slow and put values into the server's log.
        printed = f"CASE WHEN pg_input_is_valid(value, $2) THEN {printed} END"
        arguments.append(kind.sql)
    query = f"SELECT ARRAY(SELECT {printed} FROM unnest($1::text[]) AS value)"  # noqa: S608
    try:
        async with rolled_back(session) if session.is_in_transaction() else nullcontext():
            return list(await session.fetchval(query, *arguments))
    except INPUT_ERRORS:
        if len(texts) == 1:
            return [None]
    half = len(texts) // 2
    return await parse_values(session, kind, texts[:half]) + await parse_values(session, kind, texts[half:])
