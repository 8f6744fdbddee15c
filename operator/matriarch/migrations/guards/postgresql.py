"""Observe a step on PostgreSQL, and stop it before its commit if it destroyed data from before the deploy.

The catalog shows dropped tables and columns. A new file or a count of deleted rows shows which tables may have been
emptied, and only those are probed.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field, replace

import asyncpg

from matriarch.migrations.destructive import ALTER_TABLE, DROP_COLUMN, ExistingData
from matriarch.migrations.drivers.base import Table, refuse_losses
from matriarch.migrations.guards.cascades import CascadeWatch
from matriarch.migrations.guards.deletes import find_deletes, untargeted_tables
from matriarch.migrations.guards.losses import Loss, LossKind
from matriarch.migrations.guards.visibility import RowVisibility
from matriarch.migrations.statements import IDENTIFIER, Statement, parse_name
from matriarch.migrations.steps import StatementGroup, savepoint
from matriarch.postgres.sql import quote
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.server import Session

# These change no table. No query may precede them, because they can set the isolation level.
_SETS_UP = r"(BEGIN|START|SET(?! CONSTRAINTS)|RESET|LOCK)\b"
_BLOCK = r"(DO|CALL)\b"
_RUNS_CODE = r"(DO|CALL|SELECT)\b"
_CONVERTED = rf"(?i)\bALTER (?:COLUMN )?({IDENTIFIER}) (?:SET DATA )?TYPE (?=.*\bUSING\b)"
_MAY_TRUNCATE = r"\b(?<!= ')TRUNCATE\b(?!\s+O[NR]\b)|\bEXECUTE\b(?!\s+(FUNCTION|PROCEDURE)\b)"
_KEEPS_ROWS = r"(ALTER TABLE|CLUSTER)\b"
_ACTIVITY = """
    SELECT c.oid, relname, relfilenode, pg_stat_get_xact_tuples_inserted(c.oid), pg_stat_get_xact_tuples_deleted(c.oid),
           ARRAY(SELECT (attnum, attname::text) FROM pg_attribute
                 WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''),
           (SELECT nspname FROM pg_namespace WHERE oid = relnamespace),
           coalesce(pg_partition_root(c.oid)::oid,
                    (SELECT min(inhparent) FROM pg_inherits WHERE inhrelid = c.oid), c.oid)
    FROM pg_class c WHERE c.oid = ANY($1)
"""
_WRITTEN = """
    SELECT unnest(ARRAY[oid, pg_partition_root(oid)::oid]) FROM unnest($1::oid[]) oid
    WHERE pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid)
        + pg_stat_get_xact_tuples_deleted(oid) > 0
"""
_PROBED_ROWS = 100_000  # The table is locked during the search for a value. In a larger one, a value is assumed.
_ACCESS = """
    SELECT oid::regclass::text, row_security_active(oid), pg_has_role(relowner, 'USAGE'),
           has_schema_privilege(relnamespace, 'USAGE') AND has_any_column_privilege(oid, 'SELECT')
    FROM pg_class WHERE oid = $1
"""
_HAS_PAGES = "SELECT relkind = 'p' OR pg_relation_size(oid) > 0 FROM pg_class WHERE oid = $1"
_READABLE_COLUMNS = """
    SELECT attrelid, attnum, attname FROM pg_attribute
    WHERE attrelid = to_regclass($1) AND attname = ANY($2) AND has_table_privilege(attrelid, 'SELECT')
"""
_NAMED = """
    SELECT relname, oid, ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0)
    FROM pg_class c WHERE lower(relname) = ANY($1) AND relkind IN ('r', 'p', 'v', 'f') ORDER BY pg_table_is_visible(oid)
"""


@dataclass(frozen=True, slots=True)
class _Activity:
    name: str
    file: int
    inserted: int  # The counts can include earlier transactions, so only differences matter.
    deleted: int
    columns: list[tuple[int, str]]
    schema: str
    root: int  # the partitioned or parent table, or the table itself

    @property
    def table(self) -> Table:
        return Table(self.schema, self.name, ())


@dataclass(frozen=True, slots=True)
class _Removals:
    """How statements can remove rows, including the functions and triggers that they reach."""

    deletes: dict[str, bool]  # by table: whether they are targeted
    oids: dict[str, int]
    truncates: bool


@dataclass(slots=True)
class DeployState:
    """What the guards of a deploy's steps share."""

    cascades: CascadeWatch
    existing: dict[int, Table] = field(default_factory=dict)  # the tables with data from before the deploy
    empty: dict[int, Table] = field(default_factory=dict)  # the other tables from before the deploy
    emptied: dict[int, Loss] = field(default_factory=dict)  # by a targeted delete
    written: set[int] = field(default_factory=set)  # by the deploy, so their rows no longer show what they had
    step_warnings: list[str] = field(default_factory=list)  # not yet reported

    async def read_side_effects(self) -> list[Loss]:
        # A rollback to a savepoint returns a table to `existing`.
        emptied = [loss for oid, loss in self.emptied.items() if oid not in self.existing]
        return emptied + await self.cascades.read_losses()


async def tables_with_rows(session: Session, tables: Sequence[Table]) -> dict[int, Table]:
    """Return the tables that have rows, or may have, by OID. Must run outside a transaction."""
    found = {}
    for table in tables:
        assert table.id is not None
        await session.execute("BEGIN; SET LOCAL lock_timeout = '100ms'")
        found[table.id] = table
        with contextlib.suppress(asyncpg.PostgresError):  # The deploy may not need this table at all.
            if not await _has_rows(session, table.id):
                del found[table.id]
        await session.execute("ROLLBACK")
    return found


async def _has_rows(session: Session, oid: int, *, more_than: int = 0, may_lock: bool = False) -> bool:
    """Probe a table. If the role cannot see all of its rows, any page counts as a row."""
    if (access := await session.fetchrow(_ACCESS, oid)) is None:
        return False
    name, filtered, owned, readable = access
    if not readable or (filtered and not (owned and may_lock)):
        return bool(await session.fetchval(_HAS_PAGES, oid))
    async with all_rows_visible(session, [oid]) if filtered else contextlib.nullcontext():
        return bool(await session.fetch(f"SELECT 1 FROM {name} OFFSET {more_than} LIMIT 1"))  # noqa: S608


class StepGuard:
    """Guards one step. Execute its statements inside `around`, and call `finish` before the commit.

    It keeps `deploy` up to date. Methods raise StepError or asyncpg's errors, after which the caller must roll back.
    """

    def __init__(self, session: Session, deploy: DeployState, step: StatementGroup) -> None:
        self._session = session
        self._deploy = deploy
        self._existing = deploy.existing
        self._step = step
        self._visibility = RowVisibility(session, deploy.step_warnings)
        self._start: dict[int, _Activity] = {}
        self._previous: dict[int, _Activity] = {}
        self._savepoints: dict[str, tuple[dict[int, Table], list[Loss], set[int]]] = {}
        self._blank_columns: set[tuple[int, str]] = set()
        self.losses: list[Loss] = []

    @contextlib.asynccontextmanager
    async def around(self, statements: Sequence[Statement]) -> AsyncIterator[None]:
        first = statements[0]
        if self._step.transactional and first.match(r"(DROP|TRUNCATE|DELETE|DO|WITH|ALTER\b.*\bDROP)\b"):
            await self._before_removal(first)
        observed = self._existing and (not first.match(_SETS_UP) if self._step.transactional else first.match(_BLOCK))
        if observed and not self._start:
            self._start = self._previous = await self._read_activity()
        filled = await self._converted_with_values(first) if observed else []
        code = first.code if first.match(r"(DROP|ALTER)\b") else first.text if first.match(_RUNS_CODE) else ""
        async with self._visibility.around(statements) as bodies, self._deploy.cascades.around(code and code + bodies):
            yield
        if filled:
            remaining = await self._converted_with_values(first)
            self.losses += [Loss("Values", *column) for column in filled if column not in remaining]
        match savepoint(first, "postgresql"):
            case "SAVEPOINT", name:
                self._savepoints[name] = (dict(self._existing), list(self.losses), set(self._visibility.lifted))
            case "ROLLBACK", name if name in self._savepoints:
                existing, losses, lifted = self._savepoints[name]
                self._existing.update(existing)
                self.losses = list(losses)
                self._visibility.lifted = set(lifted)
                self._previous = await self._read_activity()
            case _ if observed:
                await self._after_statements(statements)

    async def finish(self) -> None:
        """Run the deferred triggers as the migration's role, check the result, and return to the login role."""
        await self._session.execute("SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL ROLE TO DEFAULT")
        if self._start:
            await self._before_commit()
        for oid in list(self._deploy.emptied):  # Deleting the rows first does not make a DROP TABLE harmless.
            if not await self._session.fetch("SELECT FROM pg_class WHERE oid = $1", oid):
                self.losses.append(Loss("Table", self._deploy.emptied.pop(oid).table))
        dropped = {loss.table for loss in self.losses if loss.kind == "Table"}
        self.losses = [loss for loss in self.losses if loss.kind == "Table" or loss.table not in dropped]
        refuse_losses(self._step, self.losses)
        await self._note_written()
        await self._visibility.restore()

    async def _note_written(self) -> None:
        if oids := [*self._existing, *self._deploy.empty]:
            self._deploy.written |= {oid for (oid,) in await self._session.fetch(_WRITTEN, oids)}

    async def _before_removal(self, statement: Statement) -> None:
        """Probe what the statement is about to remove, under a lock that keeps the application from filling it."""
        await self._note_written()
        empty = {oid: table for oid, table in self._deploy.empty.items() if oid not in self._deploy.written}
        scanned = ExistingData(list(empty.values()), "postgresql").apply(statement, ())
        named = {loss.table for found in scanned for loss in found.losses}
        for oid in (oid for oid, table in empty.items() if table.label in named):
            if await _has_rows(self._session, oid, may_lock=await self._lock(oid)):
                self._existing[oid] = self._deploy.empty.pop(oid)
                current = await self._read_activity()
                self._start, self._previous = current | self._start, current | self._previous
        self._blank_columns.clear()
        if altered := statement.match(ALTER_TABLE):
            names = parse_name(" ".join(re.findall(DROP_COLUMN, altered[2])), "postgresql")
            for oid, _, name in await self._session.fetch(_READABLE_COLUMNS, altered[1], names):
                if oid in self._existing and oid not in self._deploy.written and await self._lock(oid):
                    rows = f"SELECT {quote(name)} AS value FROM {altered[1]} LIMIT {_PROBED_ROWS}"  # noqa: S608
                    probe = f"SELECT count(value) = 0 AND count(*) < {_PROBED_ROWS} FROM ({rows}) probed"  # noqa: S608
                    async with all_rows_visible(self._session, [oid]):
                        if await self._session.fetchval(probe):
                            self._blank_columns.add((oid, name))

    async def _lock(self, oid: int) -> bool:
        """Return False if the table is gone or belongs to another role."""
        name, _, owned, readable = await self._session.fetchrow(_ACCESS, oid) or (None,) * 4
        if owned and readable:
            await self._session.execute(f"LOCK TABLE {name}")
        return bool(owned and readable)

    async def _before_commit(self) -> None:
        await self._after_statements([Statement(0, "", "")])

    async def _after_statements(self, statements: Sequence[Statement]) -> None:
        current = await self._read_activity()
        removals = None
        if not self._step.transactional:  # The commit may have reset the counts.
            removals = await self._read_removals(statements)
        named = {removals.oids.get(name) for name in removals.deletes} if removals else set()
        for oid in sorted(self._previous.keys() & self._existing.keys()):
            if oid not in current:
                self._lose("Table", oid)
                continue
            self.losses += self._dropped_columns(oid, current[oid])
            deleted = current[oid].deleted > self._previous[oid].deleted or oid in named
            # A TRUNCATE keeps a file that the same transaction has created, so compare with the start.
            if deleted or current[oid].file != self._start[oid].file:
                removals = removals or await self._read_removals(statements)
                if await self._was_emptied(oid, current, removals, statements[0], deleted=deleted):
                    self._lose("Rows", oid)
        self._previous = current
        self._blank_columns.clear()
        if not self._step.transactional:
            refuse_losses(self._step, self.losses)

    def _lose(self, kind: LossKind, oid: int) -> None:
        """The loss of a partition is one of rows of its table."""
        del self._existing[oid]
        own = self._start[oid].table.label
        root = self._root_label(oid)
        self.losses.append(Loss(kind, own) if own == root else Loss("Rows", root, own))

    def _root_label(self, oid: int) -> str:
        return self._start.get(self._start[oid].root, self._start[oid]).table.label

    async def _converted_with_values(self, statement: Statement) -> list[tuple[str, str]]:
        """Return the table and name of each existing column that has a value and is converted with USING."""
        session = self._session
        altered = statement.match(ALTER_TABLE)
        if not altered or not (names := parse_name(" ".join(re.findall(_CONVERTED, altered[2])), "postgresql")):
            return []
        found = []
        for oid, number, name in await session.fetch(_READABLE_COLUMNS, altered[1], names):
            if (table := self._existing.get(oid)) and any(column.id == number for column in table.columns):
                async with all_rows_visible(session, [oid]):
                    if await session.fetch(f"SELECT FROM {altered[1]} WHERE {quote(name)}::text <> '' LIMIT 1"):
                        found.append((self._start[oid].table.label, name))
        return found

    def _dropped_columns(self, oid: int, current: _Activity) -> list[Loss]:
        names = dict(self._start[oid].columns)
        remaining = dict(current.columns)
        existing = {column.id for column in self._existing[oid].columns} - remaining.keys()
        return [
            Loss("Column", self._root_label(oid), names.get(number, name))
            for number, name in self._previous[oid].columns
            if number in existing and (current.root, name) not in self._blank_columns
        ]

    async def _was_emptied(
        self, oid: int, current: dict[int, _Activity], removals: _Removals, statement: Statement, *, deleted: bool
    ) -> bool:
        """A table was emptied if it has no more rows than were inserted, and no targeted delete explains that."""
        session = self._session
        start = self._start[oid]
        table = current[oid]
        rewritten = table.file != start.file
        if rewritten and removals.truncates and not (deleted and table.file == self._previous[oid].file):
            inserted = (table.inserted - start.inserted) - (table.deleted - start.deleted)
            return not await _has_rows(session, oid, more_than=max(inserted, 0), may_lock=True)
        if deleted and self._step.transactional and _deletes_all(statement, table, current.get(table.root, table)):
            return True  # A probe could see rows that the application has inserted since.
        if not deleted:
            if await _has_rows(session, oid, may_lock=True):
                return False
            if not statement.match(_KEEPS_ROWS):
                return True
        elif table.root != oid and not removals.deletes:  # An UPDATE can move rows between partitions.
            if not await _has_rows(session, table.root, may_lock=True):
                return True
        elif not await self._is_targeted(oid, current, removals):
            return not await self._keeps_rows(oid, current)
        if not await _has_rows(session, oid, may_lock=rewritten):
            del self._existing[oid]
            if deleted and (table.root == oid or not await _has_rows(session, table.root)):
                rows = max(table.deleted - start.deleted, 0) or None
                self._deploy.emptied[oid] = Loss("Rows", start.table.label, rows=rows)
        return False

    async def _keeps_rows(self, oid: int, current: dict[int, _Activity]) -> bool:
        parts = (part for part in current.keys() & self._previous.keys() if oid in (part, current[part].root))
        inserted = sum(max(current[part].inserted - self._previous[part].inserted, 0) for part in parts)
        return await _has_rows(self._session, oid, more_than=inserted, may_lock=True)

    async def _is_targeted(self, oid: int, current: dict[int, _Activity], removals: _Removals) -> bool:
        names = (current[part].name for part in (oid, current[oid].root) if part in current)
        for name in untargeted_tables(removals.deletes, *names):
            if not await self._keeps_rows(removals.oids.get(name, 0), current):
                return False
        return bool(removals.deletes)

    async def _read_removals(self, statements: Sequence[Statement]) -> _Removals:
        reach = await self._visibility.read_reach(statements)
        named = await self._session.fetch(_NAMED, reach.names)
        sql = "\n;".join(statement.text for statement in statements) + reach.bodies
        columns = {name: columns for name, _, columns in named}
        deletes = find_deletes(sql, "postgresql", columns)
        return _Removals(deletes, {name: oid for name, oid, _ in named}, reach.has(_MAY_TRUNCATE))

    async def _read_activity(self) -> dict[int, _Activity]:
        return {oid: _Activity(*rest) for oid, *rest in await self._session.fetch(_ACTIVITY, list(self._existing))}


def _deletes_all(statement: Statement, *tables: _Activity) -> bool:
    scanned = ExistingData([each.table for each in tables], "postgresql").apply(statement, ())
    return any(found.rule == "delete-without-where" for found in scanned)


class ShardedStepGuard(StepGuard):
    """The coordinator's statistics do not count rows on shards, so every table that the step has written is probed.

    That happens only before the commit, because an earlier probe would start a shard's snapshot too soon.
    """

    async def _after_statements(self, statements: Sequence[Statement]) -> None:
        pass

    async def _before_removal(self, statement: Statement) -> None:
        pass

    async def _note_written(self) -> None:
        pass

    async def _converted_with_values(self, statement: Statement) -> list[tuple[str, str]]:
        return []

    async def _before_commit(self) -> None:
        session = self._session
        current = await self._read_activity()
        losses = self.losses
        locks = "SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode ~ '^(Row|Access)Exclusive'"
        written = {row[0] for row in await session.fetch(locks)}
        for oid in sorted(self._start):
            table = self._existing[oid]
            if oid in current:
                losses += self._dropped_columns(oid, current[oid])
                if oid in written and not await _has_rows(session, current[oid].root, may_lock=True):
                    del self._existing[oid]
                    writes = [each for each in self._step.statements if not each.match(_KEEPS_ROWS)]
                    removals = await self._read_removals(writes or self._step.statements)
                    if removals.truncates or not await self._is_targeted(oid, current, removals):
                        losses.append(Loss("Rows", table.label))
                    else:
                        self._deploy.emptied[oid] = Loss("Rows", table.label)
                continue
            del self._existing[oid]  # Citus recreates a table when it changes its distribution.
            new = await session.fetchval("SELECT to_regclass($1)::oid", quote(table.schema, self._start[oid].name))
            if new is not None and await _has_rows(session, new, may_lock=True):
                self._existing[new] = replace(table, id=new, columns=())
            else:
                losses.append(Loss("Table", table.label))
