# ruff: noqa: S608 - queries are composed of constants and of names that the server has quoted
"""Read the relations of one database, and report which are damaged and which could not be read.

`inspect integrity`, the maintenance task and `recover` all use this check. With amcheck it covers the same relations as
pg_amcheck, and also sequences. Without amcheck it reads every value of every user table, which includes TOAST.
Neither notices a truncated file or a zeroed page, so tables are also counted through an index.

A query on a table can run its owner's code, so a superuser sends none directly; see `owner_query.py`.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.insights.postgresql.owner_query import fetch_as_owner
from matriarch.insights.postgresql.reader import ERRORS, USER_SCHEMA
from matriarch.postgres.session_settings import RESTRICTED_KINDS, set_sql
from matriarch.sql.sessions import NO_FORWARDING_SQL, Connection

_MAX_DAMAGED = 20  # relations, after which the check stops
_CATALOG_TIMEOUT = 20.0  # seconds
_TRANSACTION_SECONDS = 1.0  # small relations share a transaction for this long
_DAMAGE_CLASSES = ("XX", "58")  # SQLSTATE: corruption or an internal error; a missing or unreadable file

# The second statement keeps a table's owner from putting a view, and so their own code, in the table's place.
_SETTINGS = f"""
    {NO_FORWARDING_SQL};
    SET LOCAL search_path = pg_catalog, pg_temp;
    {set_sql({RESTRICTED_KINDS: "view, foreign-table"}, local=True)}
    SET LOCAL row_security = off; SET LOCAL jit = off; SET LOCAL max_parallel_workers_per_gather = 0;
    SET LOCAL lock_timeout = '3s';
"""
_NO_TRIGGERS = f"""
    {set_sql({"event_triggers": "off"}, local=True)}
    SET LOCAL session_replication_role = replica;
"""
_INSTALL = "CREATE EXTENSION IF NOT EXISTS amcheck SCHEMA pg_catalog;"
# A member of a superuser role can use SET ROLE, and so can any function that it calls.
_PRIVILEGES = """
    SELECT EXISTS (SELECT FROM pg_roles WHERE rolsuper AND pg_has_role(session_user, oid, 'MEMBER')),
           current_setting('is_superuser')::bool AND NOT pg_is_in_recovery()
"""
_MAY_INSTALL = """
    SELECT current_setting('is_superuser')::bool AND NOT pg_is_in_recovery()
    FROM pg_available_extensions WHERE name = 'amcheck' AND installed_version IS NULL
"""
_AMCHECK_SCHEMA = """
    SELECT extnamespace::regnamespace::text FROM pg_extension
    WHERE extname = 'amcheck' AND has_schema_privilege(extnamespace, 'USAGE') AND (
        SELECT count(DISTINCT proname) = 2 FROM pg_proc p
        WHERE pronamespace = extnamespace AND has_function_privilege(p.oid, 'EXECUTE')
          AND (proname = 'verify_heapam' OR proname = 'bt_index_check' AND pronargs = 1))
"""
# Small tables come first. A TOAST table and its index precede their table, whose check follows pointers into them.
_RELATIONS = f"""
    SELECT c.oid, coalesce(parent.oid, c.oid)::regclass::text, c.relkind = 'i', parent.oid IS NOT NULL,
           CASE WHEN c.relpersistence = 'u' AND pg_is_in_recovery() THEN 'unlogged'
                WHEN c.relkind = 'S' AND current_setting('server_version_num')::int < 150000 THEN 'sequence'
                WHEN $1 AND amname NOT IN ('heap', 'btree') THEN amname::text END
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_am m ON m.oid = c.relam
    LEFT JOIN pg_index i ON i.indexrelid = c.oid
    LEFT JOIN pg_class parent ON parent.reltoastrelid = coalesce(i.indrelid, c.oid)
    WHERE c.relpersistence <> 't' AND i.indisvalid IS NOT false
      AND CASE WHEN $1 THEN c.relkind IN ('r', 'm', 't', 'i', 'S')
               ELSE c.relkind IN ('r', 'm') AND c.relispopulated AND {USER_SCHEMA} END
    ORDER BY coalesce(parent.relpages, c.relpages), coalesce(parent.oid, c.oid), parent.oid IS NULL, c.oid
"""
_CHECK_INDEX = "SELECT NULL FROM {schema}.bt_index_check($1::oid::regclass)"
# The arguments match exactly, so that no overload in the extension's schema can be chosen.
_CHECK_TABLE = """
    SELECT format('block %s: %s', blkno, msg)
    FROM {schema}.verify_heapam($1::oid::regclass, true, $2::bool, 'none'::text, NULL::bigint, NULL::bigint) LIMIT 1
"""
# Unlike a cast to text, record_out cannot be replaced by the table's owner.
_SCAN_TABLE = "SELECT ARRAY[count(record_out(t.*))] FROM ONLY {table} t"
# Unless the query runs as the table's owner ($1), it must not evaluate the expressions of a less privileged owner.
_COUNTABLE = f"""
    SELECT c.oid, c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'm') AND c.relpersistence = 'p' AND c.relispopulated AND {USER_SCHEMA}
      AND EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indpred IS NULL
                  AND pg_index_column_has_property(indexrelid, 1, 'returnable'))
      AND c.relam = (SELECT oid FROM pg_am WHERE amname = 'heap') AND NOT row_security_active(c.oid)
      AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
      AND ($1 OR pg_has_role(c.relowner, current_user, 'MEMBER')
           OR NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND num_nonnulls(indexprs, indpred) > 0)
              AND NOT EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = c.oid))
    ORDER BY c.relpages, c.oid
"""
# With these settings, the first count is a TID range scan, and the second an index-only scan in the same snapshot.
_PREFER_INDEX = """
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL constraint_exclusion = off
"""
_COUNT_TWICE = """
    SELECT ARRAY[(SELECT count(*) FROM ONLY {table} WHERE ctid >= '(0,0)'), (SELECT count(*) FROM ONLY {table})]
"""
_UNSAFE = "a query could run the owner's code as a superuser; connect as the owner, or to the primary as a superuser"
_INDEX_IN_FILE = """
    SELECT indexrelid::regclass::text FROM pg_index WHERE indrelid = $1 AND pg_relation_filepath(indexrelid) = ANY ($2)
"""


class _Relation(NamedTuple):
    oid: int
    name: str  # for a TOAST table or its index, the name of the table whose values it stores
    is_index: bool
    is_toast: bool
    unsupported_kind: str | None
    recount: bool = False  # a second visit, which compares the table with an index


class Damage(NamedTuple):
    name: str
    fault: str
    is_index: bool


@dataclass(slots=True)
class RelationReport:
    """What was read. `checked` includes the damaged relations."""

    used_amcheck: bool
    checked: int = 0
    recounted: int = 0
    damaged: list[Damage] = field(default_factory=list)
    unread: dict[str, str] = field(default_factory=dict)  # name → the obstacle, such as a lock or the time limit
    denied: list[str] = field(default_factory=list)  # tables that privileges or row security hide from this role
    unsupported: list[str] = field(default_factory=list)  # names, each with its kind


async def check_relations(
    connection: Connection,
    seconds_left: Callable[[], float],
    *,
    may_install: bool,
    progress: Callable[[int, int], None] = lambda _done, _total: None,
) -> RelationReport:
    """Check the database, with the locks of a SELECT. Raises one of ERRORS if the session or the catalog fails.

    With `may_install`, a superuser installs a missing amcheck in transactions that are rolled back.
    """
    session = _CheckSession(connection)
    try:
        relations = await session.prepare(may_install=may_install)
        report = RelationReport(used_amcheck=session.schema is not None)
        for done, relation in enumerate(relations):
            progress(done, len(relations))
            if relation.unsupported_kind:
                if not relation.is_toast:
                    report.unsupported.append(f"{relation.name} ({relation.unsupported_kind})")
            elif (seconds := seconds_left()) <= 0 or len(report.damaged) >= _MAX_DAMAGED:
                report.unread.setdefault(relation.name, "the check reached its limit")
            else:
                await _check_relation(session, relation, seconds, report)
        return report
    finally:
        with contextlib.suppress(*ERRORS):
            await connection.execute("ROLLBACK", timeout=5)


async def _check_relation(session: _CheckSession, relation: _Relation, seconds: float, report: RelationReport) -> None:
    # Following pointers into damaged TOAST data can crash the server.
    follow_toast = relation.name not in report.unread and all(d.name != relation.name for d in report.damaged)
    if relation.recount and (report.damaged or relation.name in report.unread):
        return
    name = relation.name
    is_index = relation.is_index
    is_query = relation.recount or not report.used_amcheck
    if is_query and not session.may_query:
        report.unread[name] = _UNSAFE
        return
    await session.renew_transaction(seconds, is_query=is_query)
    try:
        if relation.recount:
            stored, indexed = await session.count_twice(relation, seconds)
            fault = f"the table has {stored} rows, but its index has {indexed}" if stored != indexed else None
            is_index = indexed < stored
        else:
            fault = await session.read(relation, seconds, follow_toast=follow_toast)
    except asyncpg.PostgresError as error:
        fault = safe_error_text(error)
        if await session.was_dropped(relation):
            return
        if isinstance(error, asyncpg.InsufficientPrivilegeError) and not report.used_amcheck:
            report.denied.append(relation.name)
            return
        if not (error.sqlstate or "").startswith(_DAMAGE_CLASSES):
            report.unread[relation.name] = fault
            return
        if not relation.is_toast and (index := await session.index_named_in(fault, relation)):
            name = index
            is_index = True
    if relation.recount:
        report.recounted += 1
    else:
        report.checked += 1
    if fault:
        where = f"TOAST {'index' if relation.is_index else 'table'}: " if relation.is_toast else ""
        report.damaged.append(Damage(name, where + fault, is_index))


class _CheckSession:
    """A session whose transactions are short, so that they do not hold back vacuum, and are never committed."""

    def __init__(self, connection: Connection) -> None:
        self.schema: str | None = None  # amcheck's, if this role can use it
        self.may_query = False
        self._connection = connection
        self._as_owner = False
        self._installs = False
        self._renew_at = 0.0

    async def prepare(self, *, may_install: bool) -> list[_Relation]:
        """Find amcheck, and list the relations to read."""
        connection = self._connection
        await self._begin(_CATALOG_TIMEOUT)
        ((can_be_superuser, self._as_owner),) = await connection.fetch(_PRIVILEGES, timeout=_CATALOG_TIMEOUT)
        self.may_query = self._as_owner or not can_be_superuser
        if may_install and await connection.fetchval(_MAY_INSTALL, timeout=_CATALOG_TIMEOUT):
            self._installs = True
            await self._begin(_CATALOG_TIMEOUT, _INSTALL)
        self.schema = await connection.fetchval(_AMCHECK_SCHEMA, timeout=_CATALOG_TIMEOUT)
        self._installs &= self.schema is not None
        rows = await connection.fetch(_RELATIONS, self.schema is not None, timeout=_CATALOG_TIMEOUT)
        countable = await connection.fetch(_COUNTABLE, self._as_owner or not self.may_query, timeout=_CATALOG_TIMEOUT)
        return [_Relation(*row) for row in rows] + [
            _Relation(oid, name, is_index=False, is_toast=False, unsupported_kind=None, recount=True)
            for oid, name in countable
        ]

    async def renew_transaction(self, seconds: float, *, is_query: bool) -> None:
        """Start a new transaction if one is due. A query always needs one, because it keeps its lock until the end."""
        if is_query:
            await self._begin(seconds)
        elif time.monotonic() >= self._renew_at:
            await self._begin(seconds, _INSTALL if self._installs else "")
            self._renew_at = time.monotonic() + _TRANSACTION_SECONDS

    async def read(self, relation: _Relation, seconds: float, *, follow_toast: bool) -> str | None:
        """Return the first fault that amcheck reports as a row. Other faults are raised as errors."""
        timeout = seconds + _TRANSACTION_SECONDS + 2
        if self.schema is None:
            await self._query(_SCAN_TABLE, relation, timeout)
            return None
        query = (_CHECK_INDEX if relation.is_index else _CHECK_TABLE).format(schema=self.schema)
        arguments = (relation.oid,) if relation.is_index else (relation.oid, follow_toast)
        fault: str | None = await self._connection.fetchval(query, *arguments, timeout=timeout)
        return fault

    async def count_twice(self, relation: _Relation, seconds: float) -> tuple[int, int]:
        """Return the number of rows in the table, and in one of its indexes."""
        await self._connection.execute(_PREFER_INDEX, timeout=_CATALOG_TIMEOUT)
        stored, indexed = await self._query(_COUNT_TWICE, relation, seconds + 2)
        return stored, indexed

    async def _query(self, template: str, table: _Relation, seconds: float) -> list[int]:
        query = template.format(table=table.name)
        if self._as_owner:
            return await fetch_as_owner(self._connection, table.oid, query, seconds)
        counts: list[int] = await self._connection.fetchval(query, timeout=seconds)
        return counts

    async def index_named_in(self, fault: str, table: _Relation) -> str | None:
        """Return the table's index whose file the error names. Even planning a scan reads the indexes."""
        paths = re.findall(r"[\w/]+/\d+", fault)
        name: str | None = await self._connection.fetchval(_INDEX_IN_FILE, table.oid, paths, timeout=_CATALOG_TIMEOUT)
        return name

    async def was_dropped(self, relation: _Relation) -> bool:
        """Leave the failed transaction, and return whether the relation no longer exists."""
        await self._begin(_CATALOG_TIMEOUT)
        query = "SELECT true FROM pg_class WHERE oid = $1"
        return not await self._connection.fetchval(query, relation.oid, timeout=_CATALOG_TIMEOUT)

    async def _begin(self, seconds: float, install: str = "") -> None:
        self._renew_at = 0.0
        end = "ROLLBACK;" if self._connection.is_in_transaction() else ""
        mode, no_triggers = ("WRITE", _NO_TRIGGERS) if self._as_owner else ("ONLY", "")
        milliseconds = min(max(1, round(seconds * 1000)), 2**31 - 1)
        await self._connection.execute(
            f"{end} BEGIN ISOLATION LEVEL READ COMMITTED READ {mode}; {_SETTINGS} {no_triggers} {install}"
            f"SET LOCAL statement_timeout = {milliseconds}",
            timeout=_CATALOG_TIMEOUT,
        )
