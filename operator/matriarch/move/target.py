"""Describe the tables of the PostgreSQL schema that receives the rows, and read what they hold."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass

import asyncpg

from matriarch.move.column_type import ColumnType
from matriarch.move.values import ConversionError
from matriarch.postgres.sql import literal, quote
from matriarch.sql.copy import read_copy_text
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.rows import Checksum
from matriarch.sql.server import Server, Session

INPUT_ERRORS = (
    asyncpg.DataError,
    asyncpg.IntegrityConstraintViolationError,  # from a domain
    asyncpg.ProgramLimitExceededError,  # such as JSON that is nested too deeply
    asyncpg.PostgresSyntaxError,  # from tsvector and hstore
)

_TABLES = """
    SELECT c.oid, c.relname, c.relkind = 'p' AS partitioned, pg_has_role(c.relowner, 'USAGE') AS owned,
           ARRAY(SELECT tgname::text FROM pg_trigger  -- 4: INSERT, 32: TRUNCATE
                 WHERE tgrelid = c.oid AND NOT tgisinternal AND tgenabled IN ('O', 'A') AND tgtype & (4 | 32) <> 0
                 ORDER BY 1) AS triggers,
           EXISTS (SELECT FROM pg_partition_tree(c.oid) JOIN pg_trigger ON tgrelid = relid
                   WHERE level > 0 AND NOT tgisinternal) AS partition_triggers
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname = $1 AND c.relkind IN ('r', 'p') AND NOT c.relispartition
      AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')
    ORDER BY c.relname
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

_COLUMNS = """
    SELECT a.attname, a.attnotnull, a.atttypid, a.atttypmod, a.attgenerated <> '' AS generated,
           a.atthasdef OR a.attidentity <> '' AS has_default,
           coalesce(pg_get_serial_sequence(a.attrelid::regclass::text, a.attname), (
               SELECT min(s.seqrelid::regclass::text) FROM pg_attrdef f
               JOIN pg_depend d ON d.classid = f.tableoid AND d.objid = f.oid AND d.refclassid = 'pg_class'::regclass
               JOIN pg_sequence s ON s.seqrelid = d.refobjid
               WHERE f.adrelid = a.attrelid AND f.adnum = a.attnum)) AS sequence
    FROM pg_attribute a WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped
    ORDER BY a.attnum
"""

_NAMES = """
    ARRAY(SELECT attname::text FROM unnest({numbers}) WITH ORDINALITY AS k (number, position)
          JOIN pg_attribute ON attrelid = {table} AND attnum = number ORDER BY position)
"""

_FOREIGN_KEYS = f"""
    SELECT confrelid, {_NAMES.format(numbers="conkey", table="conrelid")},
           {_NAMES.format(numbers="confkey", table="confrelid")}
    FROM pg_constraint WHERE conrelid = $1 AND contype = 'f' AND conparentid = 0 ORDER BY conname
"""  # noqa: S608 - made of constants

_UNIQUE_KEYS = f"""
    SELECT {_NAMES.format(numbers="(indkey::int2[])[:indnkeyatts - 1]", table="indrelid")}
    FROM pg_index WHERE indrelid = $1 AND indisunique AND indexprs IS NULL AND indpred IS NULL
"""  # noqa: S608 - made of constants


@dataclass(frozen=True, slots=True)
class TargetColumn:
    name: str
    type: ColumnType
    not_null: bool = False
    has_default: bool = False
    generated: bool = False
    sequence: str | None = None  # qualified and quoted


@dataclass(frozen=True, slots=True)
class ForeignKey:
    parent_oid: int
    columns: Sequence[str]
    parent_columns: Sequence[str]


@dataclass(frozen=True, slots=True)
class TargetTable:
    oid: int
    schema: str
    name: str
    columns: Sequence[TargetColumn]
    foreign_keys: Sequence[ForeignKey] = ()
    unique_keys: Sequence[Sequence[str]] = ()
    triggers: Sequence[str] = ()  # those that a load would fire
    owned: bool = True
    partitioned: bool = False
    partition_triggers: bool = False

    @property
    def identifier(self) -> str:
        return f"{quote(self.schema)}.{quote(self.name)}"

    @property
    def own_rows(self) -> str:
        """The table with its partitions, but without the tables that inherit from it."""
        return self.identifier if self.partitioned else f"ONLY {self.identifier}"


@dataclass(frozen=True, slots=True)
class ValueDigest:
    """Stands for a large value in a checksum."""

    size: int
    sha256: str


async def read_tables(session: Session, schema: str) -> list[TargetTable]:
    types: dict[tuple[int, int], tuple[ColumnType, bool]] = {}

    async def describe(row: asyncpg.Record) -> TargetColumn:
        key = row["atttypid"], row["atttypmod"]
        if key not in types:
            types[key] = await _read_type(session, *key)
        kind, domain_not_null = types[key]
        not_null = row["attnotnull"] or domain_not_null
        return TargetColumn(row["attname"], kind, not_null, row["has_default"], row["generated"], row["sequence"])

    return [
        TargetTable(
            oid=row["oid"],
            schema=schema,
            name=row["relname"],
            columns=[await describe(column) for column in await session.fetch(_COLUMNS, row["oid"])],
            foreign_keys=[ForeignKey(*key) for key in await session.fetch(_FOREIGN_KEYS, row["oid"])],
            unique_keys=[key[0] for key in await session.fetch(_UNIQUE_KEYS, row["oid"])],
            triggers=row["triggers"],
            owned=row["owned"],
            partitioned=row["partitioned"],
            partition_triggers=row["partition_triggers"],
        )
        for row in await session.fetch(_TABLES, schema)
    ]


async def _read_type(session: Session, oid: int, modifier: int) -> tuple[ColumnType, bool]:
    """Return the type, and whether it is a domain that forbids NULL."""
    (row,) = await session.fetch(_TYPE, oid, modifier)
    element = (await _read_type(session, row["typelem"], row["modifier"]))[0] if row["name"] == "array" else None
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


async def has_rows(session: Session, table: TargetTable) -> bool:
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
    found = f"SELECT hash FROM encode(sha256({data}), 'hex') AS hash WHERE hash IN ({expected})"  # noqa: S608
    smallest = min(digest.size for digest in digests)
    return f"coalesce(CASE WHEN octet_length({data}) >= {smallest} THEN ({found}) END, {name}::text)"


@asynccontextmanager
async def rolled_back(session: Session) -> AsyncIterator[None]:
    """Undo the block's statements, so that rejected input does not abort an open transaction."""
    nested = session.is_in_transaction()
    rollback = "ROLLBACK TO probe; RELEASE probe" if nested else "ROLLBACK"
    await session.execute("SAVEPOINT probe" if nested else "BEGIN")
    try:
        yield
    except (*INPUT_ERRORS, ConversionError):  # Any other error ends the session.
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
