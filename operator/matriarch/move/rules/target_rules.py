"""Read the indexes, checks, triggers and collations of a table in the target."""

from __future__ import annotations

import json
from dataclasses import dataclass

from matriarch.move.target import STATEMENT_ERRORS, TargetTable, rolled_back
from matriarch.sql.server import Session

# An index depends on the columns in its expressions, its condition and its INCLUDE list.
_INDEXES = """
    SELECT relname AS name, indisunique AS is_unique, pg_get_expr(indpred, indrelid) AS condition,
           ARRAY(SELECT attname::text FROM unnest(indkey::int2[]) WITH ORDINALITY k (number, place)
                 LEFT JOIN pg_attribute ON (attrelid, attnum) = (indrelid, number)
                 WHERE place <= indnkeyatts ORDER BY place) AS keys,
           ARRAY(SELECT attname::text FROM pg_depend JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
                 WHERE (classid, objid, refobjid) = (c.tableoid, indexrelid, indrelid)) AS columns
    FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE indrelid = $1 AND indisvalid
"""
_CHECKS = """
    SELECT conname AS name, pg_get_expr(conbin, conrelid) AS condition,
           ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = conrelid AND attnum = ANY (conkey)) AS columns
    FROM pg_constraint WHERE conrelid = $1 AND contype = 'c' ORDER BY conname
"""
_TRIGGERS = "SELECT tgname FROM pg_trigger WHERE tgrelid = $1 AND NOT tgisinternal"
_INEXACT_COLUMNS = """
    SELECT attname FROM pg_attribute JOIN pg_collation c ON c.oid = attcollation
    WHERE attrelid = $1 AND NOT collisdeterministic
"""


@dataclass(frozen=True, slots=True)
class TargetIndex:
    name: str
    is_unique: bool
    keys: tuple[str | None, ...]  # None for an expression
    columns: frozenset[str]  # including those in expressions and in the condition
    condition: str | None  # in normal form


@dataclass(frozen=True, slots=True)
class TargetCheck:
    name: str
    columns: frozenset[str]
    condition: str | None  # in normal form


@dataclass(frozen=True, slots=True)
class TargetRules:
    indexes: tuple[TargetIndex, ...]
    checks: tuple[TargetCheck, ...]
    triggers: frozenset[str]
    collated: frozenset[str]  # the columns in which different texts can be equal


async def read_rules(session: Session, table: TargetTable) -> TargetRules:
    indexes = []
    for row in await session.fetch(_INDEXES, table.oid):
        condition = row["condition"] and (await normal_form(session, table, row["condition"]) or row["condition"])
        columns = frozenset(filter(None, (*row["keys"], *row["columns"])))
        indexes.append(TargetIndex(row["name"], row["is_unique"], tuple(row["keys"]), columns, condition))
    checks = []
    for row in await session.fetch(_CHECKS, table.oid):
        condition = await normal_form(session, table, row["condition"])
        checks.append(TargetCheck(row["name"], frozenset(row["columns"]), condition))
    triggers = frozenset(name for (name,) in await session.fetch(_TRIGGERS, table.oid))
    collated = {name for (name,) in await session.fetch(_INEXACT_COLUMNS, table.oid)}
    collated |= {column.name for column in table.typed_columns if column.type.name == "custom:citext"}
    return TargetRules(tuple(indexes), tuple(checks), triggers, frozenset(collated))


async def normal_form(session: Session, table: TargetTable, condition: str) -> str | None:
    """Return a condition as the planner prints it, so that two spellings compare equal. None if it is invalid."""
    # The row type stands in for the table, which therefore needs no lock and no exemption from row security.
    query = f"EXPLAIN (VERBOSE, FORMAT JSON) SELECT {condition} FROM unnest(NULL::{table.identifier}[]) AS t"  # noqa: S608
    try:
        async with rolled_back(session):
            plan = await session.fetchval(query)
    except STATEMENT_ERRORS:
        return None
    return str(json.loads(plan)[0]["Plan"]["Output"][0])
