"""Describe the replicated tables and their foreign keys, in terms that are the same on every writer."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TypeAlias

from matriarch.postgres.sql import literal, quote
from matriarch.sql.rows import row_hash
from matriarch.sql.sessions import Connection

Key: TypeAlias = tuple[str, ...]  # the values of a row's key, as text

# Rows are compared and copied as text, so all sessions must format values alike.
_SETTINGS = """
    SET TimeZone = 'UTC'; SET DateStyle = 'ISO, YMD'; SET IntervalStyle = postgres; SET extra_float_digits = 3;
    SET bytea_output = hex; SET lc_monetary = 'C'; SET xmloption = content;
    SET statement_timeout = '1h'; SET transaction_timeout = 0; SET idle_session_timeout = 0
"""
# The session sees only built-in operators. A key of an extension's type, such as citext, is compared as text.
_TABLES = """
    SELECT r.schema, r.name,
           ARRAY(SELECT CASE WHEN o.opcnamespace = 'pg_catalog'::regnamespace THEN quote_ident(attname)
                             ELSE format('concat(%I) COLLATE "C"', attname) END
                 FROM unnest(i.indkey[:i.indnkeyatts - 1], i.indclass[:]) WITH ORDINALITY k (number, class, place)
                 JOIN pg_attribute ON (attrelid, attnum) = (r.id, number) JOIN pg_opclass o ON o.oid = class
                 ORDER BY place),
           a.columns, a.types
    FROM matriarch.relations r
    JOIN pg_index i ON indrelid = r.id AND CASE identity_kind WHEN 'i' THEN indisreplident ELSE indisprimary END,
         LATERAL (SELECT array_agg(attname::text ORDER BY attname) AS columns,
                         array_agg(format_type(atttypid, atttypmod) ORDER BY attname) AS types
                  FROM pg_attribute WHERE attrelid = r.id AND attnum > 0 AND NOT attisdropped AND attgenerated = '') a
    WHERE r.id IN (SELECT set_reloid FROM pglogical.replication_set_table)
"""
_FOREIGN_KEYS = """
    SELECT c.schema, c.name, conname, CASE c.kind WHEN 'r' THEN 'ONLY ' ELSE '' END || c.id,
           CASE p.relkind WHEN 'r' THEN 'ONLY ' ELSE '' END || confrelid::regclass, k.columns, k.condition
    FROM pg_constraint JOIN matriarch.relations c ON c.id = conrelid JOIN pg_class p ON p.oid = confrelid,
         LATERAL (SELECT string_agg(format('child.%I', a.attname), ', ') AS columns,
                         string_agg(format('parent.%I OPERATOR(%s.%s) child.%I%s', b.attname,
                                           oprnamespace::regnamespace, oprname, a.attname,
                                           ' COLLATE ' || nullif(b.attcollation, 0)::regcollation),
                                    ' AND ') AS condition
                  FROM unnest(conkey, confkey, conpfeqop) u (own, other, equals) JOIN pg_operator o ON o.oid = equals
                  JOIN pg_attribute a ON (a.attrelid, a.attnum) = (conrelid, own)
                  JOIN pg_attribute b ON (b.attrelid, b.attnum) = (confrelid, other)) k
    WHERE contype = 'f' AND convalidated AND conparentid = 0 ORDER BY 1, 2, 3
"""


@dataclass(frozen=True, slots=True)
class Table:
    schema: str
    name: str
    key: tuple[str, ...]  # SQL expressions
    columns: tuple[str, ...]  # sorted by name, without generated ones
    types: tuple[str, ...]

    @property
    def label(self) -> str:
        return _label(self.schema, self.name)

    @property
    def sql(self) -> str:
        return f"ONLY {quote(self.schema, self.name)}"

    @property
    def key_list(self) -> str:
        return ", ".join(self.key)

    @property
    def key_text(self) -> str:
        return "ARRAY[" + ", ".join(f"format('%s', {part})" for part in self.key) + "]"

    @property
    def column_list(self) -> str:
        return ", ".join(map(quote, self.columns))

    @property
    def row_hash(self) -> str:
        return row_hash(self.column_list)

    def between(self, after: Key | None, last: Key | None) -> str:
        """Return the condition for a range of keys. None leaves that end open."""
        bounds = [f"({self.key_list}) {sign} {_row(key)}" for sign, key in ((">", after), ("<=", last)) if key]
        return " AND ".join(bounds) or "true"

    def among(self, keys: Iterable[Key]) -> str:
        return f"({self.key_list}) IN ({', '.join(map(_row, keys))})"


@dataclass(frozen=True, slots=True)
class ForeignKey:
    table: str
    name: str
    orphans: str  # a query for the number of orphans of each missing parent


def _row(key: Key) -> str:
    """Return untyped literals, which PostgreSQL reads as values of the columns' types."""
    return f"({', '.join(map(literal, key))})"


def _label(schema: str, name: str) -> str:
    return name if schema == "public" else f"{schema}.{name}"


async def read_tables(sessions: Mapping[str, Connection]) -> tuple[list[Table], list[str]]:
    """Set the sessions up. Return the tables that are defined alike on all writers, and the labels of the others."""
    found = []
    for session in sessions.values():
        await session.execute(_SETTINGS)
        found.append({Table(row[0], row[1], *map(tuple, row[2:])) for row in await session.fetch(_TABLES)})
    alike = set.intersection(*found)
    return sorted(alike, key=lambda table: table.label), sorted({table.label for table in set.union(*found) - alike})


async def read_foreign_keys(session: Connection) -> list[ForeignKey]:
    return [
        ForeignKey(
            _label(schema, table),
            name,
            f"SELECT {row_hash(columns)}, count(*) FROM {child} child WHERE num_nulls({columns}) = 0"  # noqa: S608
            f" AND NOT EXISTS (SELECT FROM {parent} parent WHERE {condition}) GROUP BY 1 ORDER BY 1",
        )
        for schema, table, name, child, parent, columns, condition in await session.fetch(_FOREIGN_KEYS)
    ]
