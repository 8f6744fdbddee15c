"""Look up the table and column of a clean-up in PostgreSQL, and express the states of its rows in SQL."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, date, tzinfo

import asyncpg

from matriarch.common.errors import Refused
from matriarch.decide.maintenance.cleanup import Cleanup, find_zone
from matriarch.decide.maintenance.expiry import PLACEHOLDER_PERIODS, Expiry, RowState, plan_expiry
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import Connection

CATALOG_TIMEOUT = 60.0  # seconds
_NUMBERS = ("integer", "bigint", "numeric", "double precision")

_COLUMN = """
    SELECT c.oid, c.relname AS table, n.nspname AS schema, c.relkind IN ('r', 'p') AS is_table,
           pg_catalog.now() AS now, pg_catalog.current_setting('TimeZone') AS session_zone,
           pg_catalog.row_security_active(c.oid) AS filtered, pg_catalog.pg_has_role(relowner, 'USAGE') AS owned,
           pg_catalog.current_setting('is_superuser') = 'on' AS as_superuser, r.rolname AS owner, r.rolsuper AS trusted,
           coalesce(nullif(typbasetype, 0), t.oid)::regtype::text AS type, atttypmod AS precision,
           atthasdef AS has_default,
           EXISTS (SELECT FROM pg_catalog.pg_inherits JOIN pg_catalog.pg_foreign_table ON ftrelid = inhrelid
                   WHERE inhparent = c.oid) AS sharded,
           EXISTS (SELECT FROM pg_catalog.pg_class h WHERE h.relname = '_prisma_migrations'
                   AND (h.relnamespace = n.oid OR pg_catalog.pg_table_is_visible(h.oid))) AS has_prisma_history
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
    JOIN pg_catalog.pg_roles r ON r.oid = relowner
    LEFT JOIN pg_catalog.pg_attribute ON attrelid = c.oid AND attname::text = $2 AND attnum > 0
    LEFT JOIN pg_catalog.pg_type t ON t.oid = atttypid
    WHERE c.oid = pg_catalog.to_regclass($1)
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class PostgresTarget:
    oid: int
    table: str  # quoted
    owner: str
    is_owned: bool  # by the session's role
    is_filtered: bool  # by row-level security
    is_sharded: bool  # Its partitions are foreign tables.
    expired: str  # a condition
    not_live: str  # a condition that ambiguous rows meet too
    placeholder: str  # a condition, like the next one
    duration: str
    ambiguity: RowState


async def find_target(session: Connection, cleanup: Cleanup) -> PostgresTarget:
    """Raises Refused if the table or the column does not fit, and asyncpg's errors."""
    name = quote(*filter(None, (cleanup.schema, cleanup.table)))
    async with session.transaction():  # A pooler keeps a prepared statement only for one transaction.
        column = await session.fetchrow(_COLUMN, name, cleanup.column, timeout=CATALOG_TIMEOUT)
    if column is None or not column["is_table"]:
        raise Refused(
            f"There is no table {cleanup.label}. Names are case-sensitive, and the schema is a separate field."
        )
    if column["as_superuser"] and not column["trusted"]:
        raise Refused(f"The triggers of {cleanup.label} must not run as a superuser. Connect as {column['owner']}.")
    if column["type"] is None:
        raise Refused(f"The table {cleanup.label} has no column {cleanup.column}. Names are case-sensitive.")
    expiry = plan_expiry(cleanup, column["now"], known_zones=_known_zones(column))
    expired, not_live = _conditions(cleanup, column["type"], expiry)
    placeholder = "false" if column["type"] in _NUMBERS else _is_placeholder(quote(cleanup.column))
    duration = _is_duration(quote(cleanup.column), expiry) if column["type"] in _NUMBERS else "false"
    return PostgresTarget(
        oid=column["oid"],
        table=quote(column["schema"], cleanup.table),
        owner=column["owner"],
        is_owned=column["owned"],
        is_filtered=column["filtered"],
        is_sharded=column["sharded"],
        expired=f"({expired} AND NOT ({placeholder}) AND NOT ({duration}))",
        placeholder=placeholder,
        duration=f"{expired} AND ({duration})",
        not_live=not_live,
        ambiguity=RowState.UNKNOWN_UNIT if column["type"] in _NUMBERS else RowState.UNKNOWN_ZONE,
    )


def _known_zones(column: asyncpg.Record) -> tuple[tzinfo, ...]:
    """Return the zones in which the column may be written, or nothing if it may be any.

    The server's zone alone is no evidence, because JDBC and node-postgres write the client's local time. Prisma writes
    UTC, but a column's default writes in the session's zone.
    """
    if column["precision"] != 3:  # Prisma's DateTime is timestamp(3). Other libraries can share its database.
        return ()
    if column["has_prisma_history"] and not column["has_default"]:
        return (UTC,)
    is_model = column["has_prisma_history"] or column["table"][0].isupper()  # `prisma db push` leaves no history.
    session_zone = find_zone(column["session_zone"])
    return (UTC, session_zone) if session_zone and is_model else ()


def _is_placeholder(column: str) -> str:
    # Npgsql writes .NET's zero time as -infinity.
    periods = (("-infinity" if start == date.min else start, end) for start, end in PLACEHOLDER_PERIODS)
    return " OR ".join(f"({column} < '{end}' AND {column} >= '{start}')" for start, end in periods)


def _is_duration(column: str, expiry: Expiry) -> str:
    # `double precision` has no modulo operator.
    conditions = [
        f"({column} < {span.stop} AND pg_catalog.floor({column} / {span.step}) * {span.step} = {column})"
        for span in expiry.durations
    ]
    return " OR ".join(conditions) or "false"


def _conditions(cleanup: Cleanup, column_type: str, expiry: Expiry) -> tuple[str, str]:
    column = quote(cleanup.column)
    if column_type in _NUMBERS:
        ranges = (expiry.expired_numbers, *expiry.live_numbers)
        expired, *live = (f"({column} >= {span.start} AND {column} < {span.stop})" for span in ranges)
        return expired, f"NOT ({' OR '.join(live)})"
    bounds = {
        "timestamp with time zone": (expiry.cutoff, expiry.cutoff),
        "timestamp without time zone": (expiry.earliest_local, expiry.latest_local),
        "date": (expiry.earliest_local.date(), expiry.latest_local.date()),
    }
    if column_type not in bounds:
        raise Refused(
            f"{cleanup.label}.{cleanup.column} has the type {column_type}. Name a timestamp, a date or a Unix time."
        )
    expired, not_live = (f"{column} < '{bound.isoformat()}'::{column_type}" for bound in bounds[column_type])
    return expired, not_live
