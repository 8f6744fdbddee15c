# ruff: noqa: S608 - names are quoted, and values are parameters or numbers
"""Delete a PostgreSQL table's expired rows in batches.

The session has the application's privileges. A delete runs the table's triggers, and a trigger could undo a superuser's
SET ROLE. Counting the rows also finds the ranges of pages that have expired rows, and each range is then read for their
addresses (ctid), so the column needs no index. Each delete checks the time again, because a row may have been renewed,
or its address reused, since the scan.

If row-level security filters the session's own table, each transaction lifts FORCE and puts it back. That locks the
table, so no transaction then reads more than one range.

The coordinator of the sharding engine fdw lets a transaction write to only one shard, and by default only at the level
SERIALIZABLE. A batch there stays within one foreign partition.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import asyncpg

from matriarch.decide.maintenance.cascades import Cascade, Reference, find_cascades
from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.decide.maintenance.expiry import RowState
from matriarch.maintenance.cleanup import Deletion
from matriarch.maintenance.pace import Pace
from matriarch.maintenance.postgresql_target import PostgresTarget
from matriarch.postgres.sql import literal, quote_list
from matriarch.sql.catalog import IN_TREES
from matriarch.sql.keys import ForeignKey, read_foreign_keys
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.server import Session
from matriarch.sql.sessions import NO_FORWARDING_SQL

ROWS_PER_SCAN = 100_000
ROWS_PER_PAGE = 100  # an estimate; a page holds at most 291
DELETE_WEIGHT = 3  # The application's commits wait while a batch's WAL is flushed, so deletes rest longer than reads.
LOCK_TIMEOUT_MS = 500  # below deadlock_timeout, so that the clean-up gives way before the application does
BATCH_TIMEOUT = 60.0  # seconds
MAX_BLOCKED_BATCHES = 10  # in a row
MAX_SUBTRANSACTIONS = 50  # More than 64 in one transaction slow down every other session.
LOCKED = (asyncpg.LockNotAvailableError, asyncpg.DeadlockDetectedError, asyncpg.SerializationError)

_Address = tuple[str, str]  # tableoid and ctid, as text

_SIZE = f"""
    SELECT count(*), coalesce(max(pg_catalog.pg_relation_size(oid)), 0) / current_setting('block_size')::int
    FROM pg_catalog.pg_class c WHERE {IN_TREES}
"""
# A partition's copy of its parent's foreign key would count the same rows again.
_COUNTED_ONCE = "NOT EXISTS (SELECT FROM pg_constraint p WHERE p.oid = k.conparentid AND p.confrelid = k.confrelid)"
# The server catches the errors, so that many referenced rows do not flood its log. The report gets no message of a
# trigger, which may contain a row's values.
_DELETE_EACH = """
    #variable_conflict use_column
    <<matriarch>> DECLARE target record; one bigint; total bigint := 0; rejection text := ''; name text; relation text;
    BEGIN
        FOR target IN SELECT * FROM (VALUES {addresses}) addresses (relation, address) LOOP
            BEGIN
                DELETE FROM {table} AS expiring
                WHERE tableoid = matriarch.target.relation AND ctid = matriarch.target.address AND {expired};
                GET DIAGNOSTICS one = ROW_COUNT;
                SET CONSTRAINTS ALL IMMEDIATE;
                total := total + one;
            EXCEPTION WHEN integrity_constraint_violation OR raise_exception{other_errors} THEN
                GET STACKED DIAGNOSTICS name = CONSTRAINT_NAME, relation = TABLE_NAME;
                rejection := CASE WHEN name = '' THEN 'SQLSTATE ' || SQLSTATE || ' from a trigger or a constraint'
                                  ELSE 'constraint ' || name || ' of ' || relation END;
            END;
        END LOOP;
        PERFORM set_config('matriarch.deleted', total::text, true), set_config('matriarch.rejection', rejection, true);
    END
"""
_DELETE_EACH_RESULT = "SELECT current_setting('matriarch.deleted')::bigint, current_setting('matriarch.rejection')"


@dataclass(slots=True)
class PostgresExpiringTable:
    """Implements `cleanup.ExpiringTable`. Its methods raise asyncpg's errors."""

    session: Session
    cleanup: Cleanup
    target: PostgresTarget
    pace: Pace
    batch_size: int
    _expired_ranges: list[str] = field(default_factory=list)  # conditions on ctid
    _trigger_states: set[str] = field(default_factory=set)  # the SQLSTATEs with which triggers have rejected rows

    @property
    def _lifts_policies(self) -> bool:
        return self.target.is_filtered and self.target.is_owned

    async def count_rows(self) -> Counter[RowState]:
        target = self.target
        activity = f"Looking for expired rows in {self.cleanup.label}"
        await self.pace.proceed(activity)
        ((partitions, pages),) = await self._fetch(BATCH_TIMEOUT, _SIZE, [target.oid])
        # A range covers these pages of every partition. A table that was just dropped has none.
        step = max(1, ROWS_PER_SCAN // ROWS_PER_PAGE // (partitions or 1))
        query = f"""
            SELECT CASE WHEN {target.expired} THEN {RowState.EXPIRED}
                        WHEN {target.placeholder} THEN {RowState.PLACEHOLDER}
                        WHEN {target.duration} THEN {RowState.DURATION}
                        ELSE {target.ambiguity} END,
                   CASE WHEN {target.expired} THEN (ctid::text::point)[0]::bigint / {step} * {step} END, count(*)
            FROM {target.table} WHERE {target.not_live}
        """
        groups: list[asyncpg.Record] = []
        if self._lifts_policies:
            for page in range(0, pages, step):
                async with self.pace.batch(f"{activity} ({page / pages:.0%})"):
                    groups += await self._fetch(BATCH_TIMEOUT, f"{query} AND {_page_range(page, step)} GROUP BY 1, 2")
        else:
            groups = await self._fetch(self.pace.seconds_left, f"{query} GROUP BY 1, 2")
        first_pages = sorted(page for _, page, _ in groups if page is not None)
        self._expired_ranges = [_page_range(page, step) for page in first_pages]
        counts = Counter[RowState]()
        for state, _, rows in groups:
            counts[RowState(state)] += rows
        return counts

    async def delete_expired(self, deletion: Deletion) -> None:
        blocked = 0
        for pages in self._expired_ranges:
            for batch in self._batches(await self._find_expired(pages)):
                activity = f"Deleted {deletion.rows:,} rows from {self.cleanup.label}"
                async with self.pace.batch(activity, weight=DELETE_WEIGHT):
                    try:
                        await self._delete_batch(batch, deletion)
                        blocked = 0
                    except LOCKED:
                        blocked += 1
                        deletion.skipped_locked = True
                if blocked >= MAX_BLOCKED_BATCHES:
                    return

    def _batches(self, rows: list[_Address]) -> Iterator[list[_Address]]:
        groups = defaultdict(list)
        for partition, ctid in rows:
            groups[partition if self.target.is_sharded else ""].append((partition, ctid))
        for group in groups.values():
            for start in range(0, len(group), self.batch_size):
                yield group[start : start + self.batch_size]

    async def _find_expired(self, pages: str) -> list[_Address]:
        """The addresses stay text, because decoding and encoding each one would cost as much as deleting its row."""
        scan = f"""
            SELECT string_agg(tableoid::text || ' ' || ctid::text, ' ')
            FROM {self.target.table} WHERE {pages} AND {self.target.expired}
        """
        ((text,),) = await self._fetch(self.pace.seconds_left, scan)
        words = (text or "").split()
        return list(zip(words[::2], words[1::2], strict=True))

    async def count_cascades(self) -> list[tuple[Cascade, int | None]]:
        ((table,),) = await self._fetch(BATCH_TIMEOUT, "SELECT $1::oid::regclass::text", self.target.oid)
        async with self._transaction(BATCH_TIMEOUT):
            keys = await read_foreign_keys(self.session, _COUNTED_ONCE)
        references = [_reference(key) for key in sorted(keys, key=lambda key: key.child.label) if key.is_enforced]
        cascades = find_cascades(table, self.target.expired, references)
        return [(cascade, await self._count(cascade)) for cascade in cascades]

    async def _count(self, cascade: Cascade) -> int | None:
        """A cascade ignores privileges and policies, so it can reach rows that this session cannot count."""
        await self.pace.proceed(f"Counting the rows that reference {self.cleanup.label}")
        try:
            async with self._transaction(BATCH_TIMEOUT):
                await self.session.execute("SET LOCAL row_security = off")
                return int(await self.session.fetchval(cascade.count_query))
        except (asyncpg.InsufficientPrivilegeError, asyncpg.QueryCanceledError, *LOCKED):
            return None

    async def _delete_batch(self, rows: list[_Address], deletion: Deletion) -> None:
        addresses = literal('{"' + '","'.join([ctid for _, ctid in rows]) + '"}')
        condition = f"ctid = ANY ({addresses}::tid[]) AND {self.target.expired}"
        if self.target.is_sharded:  # Other shards have rows at the same addresses.
            partition, _ = rows[0]
            condition += f" AND tableoid = {int(partition)}"
        delete = f"WITH deleted AS (DELETE FROM {self.target.table} WHERE {condition} RETURNING 1) SELECT FROM deleted"
        try:
            deletion.rows += int((await self._execute(delete)).removeprefix("SELECT "))
        except asyncpg.PostgresError as error:
            if state := _trigger_state(error):
                self._trigger_states.add(state)
            elif not isinstance(error, asyncpg.IntegrityConstraintViolationError | asyncpg.RaiseError):
                raise
            newest_first = rows[::-1]  # because they may reference older rows
            for start in range(0, len(rows), MAX_SUBTRANSACTIONS):
                self.pace.check_deadline()
                await self._delete_each(newest_first[start : start + MAX_SUBTRANSACTIONS], deletion)

    async def _delete_each(self, rows: list[_Address], deletion: Deletion) -> None:
        addresses = ", ".join(f"({int(oid)}::oid, {literal(ctid)}::tid)" for oid, ctid in rows)
        other_errors = "".join(f" OR SQLSTATE {literal(state)}" for state in self._trigger_states)
        block = _DELETE_EACH.format(
            addresses=addresses, table=self.target.table, expired=self.target.expired, other_errors=other_errors
        )
        try:
            async with self._transaction(BATCH_TIMEOUT, deletes=True), self._all_rows():
                await self.session.execute(f"DO {literal(block)}")
                ((deleted, rejection),) = await self.session.fetch(_DELETE_EACH_RESULT)
        except asyncpg.PostgresError as error:
            if (state := _trigger_state(error)) is None or state in self._trigger_states:
                raise
            self._trigger_states.add(state)
            await self._delete_each(rows, deletion)
        else:
            deletion.rows += deleted
            deletion.rejection = rejection or deletion.rejection

    async def _execute(self, statement: str) -> str:
        """Run a statement in a transaction of its own, in one round trip if possible, and return its status."""
        if self._lifts_policies or self.target.is_sharded:
            async with self._transaction(BATCH_TIMEOUT, deletes=True), self._all_rows():
                return await self.session.execute(statement)
        isolation = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"
        return await self.session.execute(
            f"{NO_FORWARDING_SQL}; {isolation}; {set_timeouts(BATCH_TIMEOUT)}; {statement}"
        )

    async def _fetch(self, seconds: float, query: str, *arguments: object) -> list[asyncpg.Record]:
        async with self._transaction(seconds), self._all_rows():
            return await self.session.fetch(query, *arguments)

    @asynccontextmanager
    async def _transaction(self, seconds: float, *, deletes: bool = False) -> AsyncIterator[None]:
        is_serializable = deletes and self.target.is_sharded
        async with self.session.transaction(isolation="serializable" if is_serializable else "read_committed"):
            await self.session.execute(set_timeouts(seconds))
            yield

    @asynccontextmanager
    async def _all_rows(self) -> AsyncIterator[None]:
        if not self._lifts_policies:
            yield
            return
        await self.session.execute("SET LOCAL row_security = off")  # A trigger must not skip another table's rows.
        async with all_rows_visible(self.session, [self.target.oid]):
            yield
            await self.session.execute("SET CONSTRAINTS ALL IMMEDIATE")  # ALTER TABLE refuses pending triggers.


def _reference(key: ForeignKey) -> Reference:
    child = key.child.printed_name
    parent = key.parent.printed_name
    return Reference(child, quote_list(key.columns), parent, quote_list(key.parent_columns), key.on_delete)


def set_timeouts(seconds: float) -> str:
    """The settings are local, because a pooler may share the session."""
    timeout_ms = max(1, round(seconds * 1000))
    return f"SET LOCAL lock_timeout = {LOCK_TIMEOUT_MS}; SET LOCAL statement_timeout = {timeout_ms}"


def _trigger_state(error: asyncpg.PostgresError) -> str | None:
    """Return the SQLSTATE if PL/pgSQL's RAISE or ASSERT caused the error. A trigger can choose any code."""
    details = error.as_dict()
    is_deliberate = details.get("server_source_function") in ("exec_stmt_raise", "exec_stmt_assert")
    return details["sqlstate"] if is_deliberate and not isinstance(error, LOCKED) else None


def _page_range(first: int, pages: int) -> str:
    return f"ctid >= '({first},0)' AND ctid < '({first + pages},0)'"
