"""Describe the replicated tables and their foreign keys, in terms that are the same on every writer."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import TypeAlias

from matriarch.postgres.sql import literal, quote
from matriarch.sql import catalog
from matriarch.sql.keys import (
    DECLARED,
    UniqueKey,
    compare_all,
    primary_key,
    read_foreign_keys,
    read_keys,
    replica_identity_key,
)
from matriarch.sql.rows import row_hash
from matriarch.sql.sessions import Connection

Key: TypeAlias = tuple[str, ...]  # the values of a row's key, as text

# Rows are compared and copied as text, so all sessions must format values alike.
_SETTINGS = """
    SET TimeZone = 'UTC'; SET DateStyle = 'ISO, YMD'; SET IntervalStyle = postgres; SET extra_float_digits = 3;
    SET bytea_output = hex; SET lc_monetary = 'C'; SET xmloption = content;
    SET statement_timeout = '1h'; SET transaction_timeout = 0; SET idle_session_timeout = 0
"""
_REPLICATED = "c.oid IN (SELECT id FROM matriarch.relations JOIN pglogical.replication_set_table ON set_reloid = id)"
_VALIDATED = f"{DECLARED} AND convalidated AND conrelid IN (SELECT id FROM matriarch.relations)"  # noqa: S608


@dataclass(frozen=True, slots=True)
class ComparedTable:
    schema: str
    name: str
    label: str
    key: tuple[str, ...]  # SQL expressions
    columns: tuple[str, ...]  # sorted by name, without generated ones
    types: tuple[str, ...]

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
class OrphanCheck:
    table: str
    name: str
    orphans: str  # a query for the number of orphans of each missing parent


def _row(key: Key) -> str:
    """Return untyped literals, which PostgreSQL reads as values of the columns' types."""
    return f"({', '.join(map(literal, key))})"


async def read_tables(sessions: Mapping[str, Connection]) -> tuple[list[ComparedTable], list[str]]:
    """Set the sessions up. Return the tables that are defined alike on all writers, and the labels of the others."""
    by_writer = [await _read_writer_tables(session) for session in sessions.values()]
    alike = set.intersection(*by_writer)
    differing = set.union(*by_writer) - alike
    return sorted(alike, key=lambda table: table.label), sorted({table.label for table in differing})


async def _read_writer_tables(session: Connection) -> set[ComparedTable]:
    await session.execute(_SETTINGS)
    tables = await catalog.read_tables(session, _REPLICATED)
    keys = await read_keys(session, (table.oid for table in tables))
    described = set()
    for table in tables:
        if key := replica_identity_key(table, keys[table.oid]) or primary_key(keys[table.oid]):
            described.add(_describe(table, key))
    return described


def _describe(table: catalog.Table, key: UniqueKey) -> ComparedTable:
    # The session sees only built-in operators. A key of an extension's type, such as citext, is compared as text.
    parts = tuple(
        quote(name) if is_built_in else f'concat({quote(name)}) COLLATE "C"'
        for name, is_built_in in zip(key.columns, key.built_in, strict=True)
    )
    types = tuple(c.type for c in sorted(table.columns, key=lambda c: c.name) if not c.generated)
    return ComparedTable(table.schema, table.name, table.label, parts, table.sorted_columns, types)


async def read_orphan_checks(session: Connection) -> list[OrphanCheck]:
    checks = []
    for key in await read_foreign_keys(session, _VALIDATED):
        child_columns = [quote("child", name) for name in key.columns]
        refers = compare_all(key.comparisons, [quote("parent", name) for name in key.parent_columns], child_columns)
        columns = ", ".join(child_columns)
        orphans = f"""
            SELECT {row_hash(columns)}, count(*) FROM {key.child.own_rows} child
            WHERE num_nulls({columns}) = 0 AND NOT EXISTS (SELECT FROM {key.parent.own_rows} parent WHERE {refers})
            GROUP BY 1 ORDER BY 1"""  # noqa: S608
        checks.append(OrphanCheck(key.child.label, key.name, orphans))
    return sorted(checks, key=lambda check: (check.table, check.name))
