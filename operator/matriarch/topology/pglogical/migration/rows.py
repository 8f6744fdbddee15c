"""Compare a table between the open transactions of a step, and copy the first writer's rows where it differs.

Rows are grouped by their hash, so a table needs no key, and a few differing rows do not cause a copy of all.
"""
# ruff: noqa: S608 - PostgreSQL has quoted the names

from __future__ import annotations

import hashlib
import logging
from collections.abc import Mapping, Sequence
from typing import TypeAlias

from matriarch.migrations.drivers.base import StepError
from matriarch.migrations.reasons import MigrationReason
from matriarch.postgres.sql import quote_list
from matriarch.sql.catalog import resolve_table
from matriarch.sql.copy import copy_rows
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.rows import row_hash
from matriarch.sql.server import Session

log = logging.getLogger(__name__)

Buckets: TypeAlias = dict[int, str]  # the digest of each group of rows

TEXT_FORMAT = """
SET LOCAL TimeZone = 'UTC'; SET LOCAL DateStyle = 'ISO, YMD'; SET LOCAL IntervalStyle = postgres;
SET LOCAL extra_float_digits = 3; SET LOCAL bytea_output = hex; SET LOCAL xmloption = content
"""
"""Makes the text of values exact, whatever the migration has set."""

_HASH = row_hash("t.*")
_MASK = 0xFFF  # The low 12 bits of a row's hash are its bucket.
# The triggers and rules that would fire even in copy mode.
_ALWAYS_FIRING = """
SELECT format('%s %I', kind, name), CASE mode WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END
  FROM (SELECT 'TRIGGER', tgname, tgenabled FROM pg_trigger WHERE tgrelid = $1
        UNION ALL SELECT 'RULE', rulename, ev_enabled FROM pg_rewrite WHERE ev_class = $1) found (kind, name, mode)
 WHERE mode IN ('A', 'R')
"""


async def read_buckets(session: Session, table: str) -> Buckets:
    hashes = f"SELECT {_HASH} AS hash FROM ONLY {table} t OFFSET 0"
    async with all_rows_visible(session, [(await resolve_table(session, table)).oid]):
        rows = await session.fetch(f"SELECT hash & {_MASK}, (count(*), sum(hash))::text FROM ({hashes}) h GROUP BY 1")
    return {row[0]: row[1] for row in rows}


def digest(buckets: Buckets) -> str:
    return hashlib.sha256(repr(sorted(buckets.items())).encode()).hexdigest()


def differing_tables(found: Mapping[str, Sequence[Buckets]]) -> list[str]:
    return [table for table, (first, *others) in found.items() if any(other != first for other in others)]


async def copy_buckets(source: Session, target: Session, table: str, expected: Buckets, actual: Buckets) -> None:
    """Replace the target's differing rows without firing triggers or cascades, and check the result."""
    differing = sorted({bucket for bucket, _ in expected.items() ^ actual.items()})
    if not differing:
        return
    log.info("copying the first writer's rows of %s", table)
    bucket_array = "{" + ",".join(map(str, differing)) + "}"
    selection = f"FROM ONLY {table} t WHERE {_HASH} & {_MASK} = ANY ('{bucket_array}')"
    original = await resolve_table(source, table)
    copy = await resolve_table(target, table)
    query = f"SELECT {quote_list(copy.copied_columns)} {selection}"
    firing = await target.fetch(_ALWAYS_FIRING, copy.oid)
    disable = "".join(f"ALTER TABLE ONLY {table} DISABLE {trigger_or_rule};" for trigger_or_rule, _ in firing)
    enable = "".join(f"ALTER TABLE ONLY {table} ENABLE {mode} {trigger_or_rule};" for trigger_or_rule, mode in firing)
    async with all_rows_visible(source, [original.oid]), all_rows_visible(target, [copy.oid]):
        await target.execute(f"{disable} SELECT matriarch.copy_mode(true); DELETE {selection}")
        await copy_rows(source, target, (copy.schema, copy.name), copy.copied_columns, query=query)
        await target.execute(f"SELECT matriarch.copy_mode(false); {enable}")
    if await read_buckets(target, table) != expected:
        raise StepError(MigrationReason.DATABASE_REFUSED, f"The rows of {table} still differ after they were copied")
