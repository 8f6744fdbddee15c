"""Observe a step on PostgreSQL, and stop it before its commit if it destroyed data from before the deploy.

Rows are checked after each statement, because the next could refill an emptied table. A dropped column stays visible
in the catalog, so its check can wait until the commit. Both checks cover only the tables that were touched.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import AsyncIterator, Collection, Sequence
from dataclasses import dataclass, replace

from matriarch.migrations.destructive import ALTER_TABLE, DROP_COLUMN, ExistingData
from matriarch.migrations.drivers.base import Table, refuse_losses
from matriarch.migrations.guards.losses import Loss, LossKind
from matriarch.migrations.guards.postgresql import probes
from matriarch.migrations.guards.postgresql.activity import ActivityWatch, TableDefinition, read_definitions
from matriarch.migrations.guards.postgresql.deploy_state import DeployState
from matriarch.migrations.guards.postgresql.emptying import (
    KEEPS_ROWS,
    EmptyingCheck,
    RowsVerdict,
    find_truncated_in_place,
)
from matriarch.migrations.guards.postgresql.names import find_relations, possible_names
from matriarch.migrations.guards.postgresql.other_connections import mentions_connection
from matriarch.migrations.guards.postgresql.reach import with_children
from matriarch.migrations.guards.postgresql.visibility import RowVisibility
from matriarch.migrations.guards.protections import unintended
from matriarch.migrations.statements import IDENTIFIER, Statement, parse_name
from matriarch.migrations.steps import StatementGroup, savepoint
from matriarch.sql.catalog import read_trees
from matriarch.sql.server import Session

# These change no table. No query may precede them, because they can set the isolation level.
_SETS_UP = r"(BEGIN|START|SET(?! CONSTRAINTS)|RESET|LOCK)\b"
_BLOCK = r"(DO|CALL)\b"
_MAY_REMOVE = r"(DROP|TRUNCATE|DELETE|DO|WITH|ALTER\b.*\bDROP)\b"
_CONVERTED = rf"(?i)\bALTER (?:COLUMN )?({IDENTIFIER}) (?:SET DATA )?TYPE (?=.*\bUSING\b)"
_EXCEPTION_HANDLER = re.compile(r"(?i)\bEXCEPTION\s+WHEN\b")
_DROP_EXPRESSION = re.compile(r"(?i)\bDROP\s+EXPRESSION\b")
_DEFERRED_TRIGGERS = Statement(0, "", "")


@dataclass(frozen=True, slots=True)
class _Savepoint:
    existing: dict[int, Table]
    losses: list[Loss]
    lifted: set[int]
    blank_columns: set[tuple[int, int]]
    stored_columns: dict[int, dict[int, str]]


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
        self._activity = ActivityWatch(session)
        self._has_started = False
        self._savepoints: dict[str, _Savepoint] = {}
        self._blank_columns: set[tuple[int, int]] = set()  # by table and number; had no values when they were dropped
        self._stored_columns: dict[int, dict[int, str]] = {}  # by table, as last seen
        self.losses: list[Loss] = []

    async def prepare(self) -> None:
        """Read the catalog that the result is compared with. Call this before BEGIN, or the first statement will."""
        if not self._activity.original and any(map(self._is_observed, self._step.statements)):
            await self._activity.read_original([*self._existing, *self._deploy.empty])
            await self._visibility.has_row_security()

    @contextlib.asynccontextmanager
    async def around(self, statements: Sequence[Statement]) -> AsyncIterator[None]:
        first = statements[0]
        observed = self._is_observed(first)
        if observed:
            await self._start()
        if observed and self._step.transactional and first.match(_MAY_REMOVE):
            await self._before_removal(first)
        filled = await self._converted_with_values(first) if observed else []
        async with self._visibility.around(statements) as bodies, self._deploy.cascades.around(first, bodies):
            if not self._step.transactional:
                await self._refuse_cascade(first, bodies)
            yield
        if not self._step.transactional:  # Dynamic SQL may have dropped more than its text shows.
            self.losses += unintended(self._step, await self._deploy.cascades.read_new_losses())
            refuse_losses(self._step, self.losses)
        self._deploy.can_connect |= mentions_connection(first, bodies)
        if filled:
            remaining = await self._converted_with_values(first)
            self.losses += [Loss("Values", *column) for column in filled if column not in remaining]
        match savepoint(first, "postgresql"):
            case "SAVEPOINT", name:
                self._save(name)
            case "ROLLBACK", name if name in self._savepoints:
                await self._roll_back(self._savepoints[name])
            case _ if observed:
                await self._after_statements(statements, bodies)

    async def finish(self) -> None:
        """Run the deferred triggers as the migration's role, check the result, and return to the login role."""
        await self._session.execute("SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL ROLE TO DEFAULT")
        if self._has_started:
            await self._before_commit()
        emptied = self._deploy.emptied  # Deleting the rows first does not make a DROP TABLE harmless.
        remaining = await read_definitions(self._session, list(emptied))
        for oid in list(emptied):
            if oid not in remaining:
                self.losses.append(Loss("Table", emptied.pop(oid).table))
        dropped = {loss.table for loss in self.losses if loss.kind == "Table"}
        self.losses = [loss for loss in self.losses if loss.kind == "Table" or loss.table not in dropped]
        await self._visibility.restore()  # Otherwise the FORCE that we have lifted would count as lost.
        self.losses += unintended(self._step, await self._deploy.cascades.read_new_losses())
        refuse_losses(self._step, self.losses)

    async def _refuse_cascade(self, block: Statement, bodies: str) -> None:
        """A block that commits cannot be rolled back, so it is judged before it runs."""
        step = replace(self._step, later=lambda: (block, *self._step.later()))
        self.losses += unintended(step, await self._deploy.cascades.predict(block, bodies))
        refuse_losses(step, self.losses, has_run=False)

    def _is_observed(self, statement: Statement) -> bool:
        if not (self._existing or self._deploy.empty):
            return False
        if self._step.transactional:
            return not statement.match(_SETS_UP)
        return bool(statement.match(_BLOCK))

    async def _start(self) -> None:
        if not self._has_started:
            self._has_started = True
            await self.prepare()
            await self._note_written(await self._activity.read_earlier_counts())

    def _save(self, name: str) -> None:
        self._savepoints[name] = _Savepoint(
            existing=dict(self._existing),
            losses=list(self.losses),
            lifted=set(self._visibility.lifted),
            blank_columns=set(self._blank_columns),
            stored_columns=dict(self._stored_columns),
        )

    async def _roll_back(self, saved: _Savepoint) -> None:
        self._existing.update(saved.existing)
        self.losses = list(saved.losses)
        self._visibility.lifted = set(saved.lifted)
        self._blank_columns = set(saved.blank_columns)
        self._stored_columns = dict(saved.stored_columns)
        await self._activity.read_changes()  # These must not count as effects of the next statement.

    async def _before_removal(self, statement: Statement) -> None:
        """Probe what the statement is about to remove, under a lock that keeps the application from filling it."""
        session = self._session
        for oid in await self._empty_tables_removed_by(statement):
            if await probes.has_rows(session, oid, may_lock=await probes.lock_table(session, oid)):
                self._existing[oid] = self._deploy.empty.pop(oid)
        for column in await self._altered_columns(statement, DROP_COLUMN):
            if column.table_oid in self._deploy.written or not await probes.lock_table(session, column.table_oid):
                continue
            if await probes.is_all_null(session, column):
                await self._note_blank(column)

    async def _empty_tables_removed_by(self, statement: Statement) -> list[int]:
        empty = self._deploy.empty
        if not empty:
            return []
        named = await find_relations(self._session, statement.text, any_search_path=bool(statement.match(_BLOCK)))
        words = possible_names(statement.text)
        if "schema" in words:
            named |= {oid for oid, table in empty.items() if table.schema in words}
        candidates = {oid: empty[oid] for oid in sorted(named - self._deploy.written) if oid in empty}
        suspicions = ExistingData(list(candidates.values()), "postgresql").apply(statement, ())
        removed = {loss.table for suspicion in suspicions for loss in suspicion.losses}
        return [oid for oid, table in candidates.items() if table.label in removed]

    async def _note_blank(self, column: probes.ReadableColumn) -> None:
        """The column can have another number in each partition."""
        for table in await read_trees(self._session, [column.table_oid]):
            if table.oid not in self._deploy.written:
                self._blank_columns |= {
                    (table.oid, candidate.number) for candidate in table.columns if candidate.name == column.name
                }

    async def _converted_with_values(self, statement: Statement) -> list[tuple[str, str]]:
        """Return the table and name of each existing column that has a value and is converted with USING."""
        return [
            (self._activity.original[column.table_oid].table.label, column.name)
            for column in await self._altered_columns(statement, _CONVERTED)
            if column.number in self._existing_columns(column.table_oid)
            and await probes.has_values(self._session, column)
        ]

    async def _altered_columns(self, statement: Statement, action: str) -> list[probes.ReadableColumn]:
        """Return the columns that the pattern `action` finds in an ALTER TABLE of a table with data."""
        altered = statement.match(ALTER_TABLE)
        if not altered:
            return []
        names = parse_name(" ".join(re.findall(action, altered[2])), "postgresql")
        columns = await probes.find_columns(self._session, altered[1], names)
        return [column for column in columns if column.table_oid in self._existing]

    async def _after_statements(self, statements: Sequence[Statement], bodies: str) -> None:
        if not self._step.transactional:  # The locks are released, so any table may have been touched.
            self._activity.include(self._existing)
            await self._check(statements, all_touched=True)
            refuse_losses(self._step, self.losses)
            return
        first = statements[0]
        code = (first.text if first.match(_BLOCK) else first.code) + bodies
        if _EXCEPTION_HANDLER.search(code):  # A caught error releases locks, but its writes are counted.
            named = await find_relations(self._session, code, any_search_path=True)
            self._activity.include(await with_children(self._session, named))
        if self._deploy.can_connect and not first.match(KEEPS_ROWS):  # A series of these is checked at its end.
            self._activity.include_all()
        # This turns a generated column into data, which the catalog no longer shows once the column is dropped.
        stores_column = _DROP_EXPRESSION.search(code)
        await self._check(statements, all_touched=bool(stores_column))

    async def _before_commit(self) -> None:
        if self._deploy.can_connect:
            self._activity.include_all()
        await self._check([_DEFERRED_TRIGGERS], all_touched=True)

    async def _check(self, statements: Sequence[Statement], *, all_touched: bool) -> None:
        """Record the losses of the tables whose rows have changed, or of all that the step has touched."""
        activity = self._activity
        # Reading all counts takes no lock, but its time grows with the database. Usually once per step is enough.
        may_write_graph = self._deploy.has_graphs and not statements[0].match(KEEPS_ROWS)
        suspects = await activity.read_changes(with_unlocked=all_touched or may_write_graph)
        await self._note_written([oid for oid in suspects if activity.change(oid).after.writes])
        if all_touched:
            suspects |= activity.touched()
        rewritten = self._with_data(activity.rewritten - suspects)
        suspects |= await find_truncated_in_place(self._session, activity, rewritten, statements)
        oids = self._with_data(suspects)
        tables = await self._read_with_roots(oids)
        emptying = EmptyingCheck(self._session, statements, activity, tables, transactional=self._step.transactional)
        for oid in oids:
            if oid in tables:
                self._check_columns(oid, tables[oid])
                self._record(oid, await emptying.judge(oid))
            else:
                self._record_loss("Table", oid)

    def _with_data(self, oids: set[int]) -> list[int]:
        return sorted(oid for oid in oids if oid in self._existing)

    async def _read_with_roots(self, oids: Collection[int]) -> dict[int, TableDefinition]:
        tables = await read_definitions(self._session, oids)
        roots = {table.root for table in tables.values()} - tables.keys()
        return tables | await read_definitions(self._session, self._with_data(roots))

    async def _note_written(self, oids: Collection[int]) -> None:
        if oids:
            query = "SELECT DISTINCT coalesce(pg_partition_root(oid)::oid, oid) FROM unnest($1::oid[]) oid"
            roots = [root for (root,) in await self._session.fetch(query, oids)]
            self._deploy.written.update(oids, roots)

    def _check_columns(self, oid: int, current: TableDefinition) -> None:
        original = dict(self._activity.original[oid].columns)
        remaining = dict(current.columns)
        dropped = self._existing_columns(oid) - remaining.keys()
        for number, name in self._stored_columns.get(oid, original).items():
            if number in dropped and (oid, number) not in self._blank_columns:
                self.losses.append(Loss("Column", self._activity.root_label(oid), original.get(number, name)))
        self._stored_columns[oid] = remaining

    def _existing_columns(self, oid: int) -> set[int | None]:
        return {column.id for column in self._existing[oid].columns}

    def _record(self, oid: int, verdict: RowsVerdict) -> None:
        match verdict:
            case RowsVerdict.LOST:
                self._record_loss("Rows", oid)
            case RowsVerdict.HARMLESSLY_EMPTY:
                del self._existing[oid]
            case RowsVerdict.DELETED_BY_CONDITION:
                del self._existing[oid]
                rows = max(self._activity.change(oid).deleted_in_step, 0) or None
                self._deploy.emptied[oid] = Loss("Rows", self._activity.original[oid].table.label, rows=rows)

    def _record_loss(self, kind: LossKind, oid: int) -> None:
        """The loss of a partition is one of rows of its table."""
        del self._existing[oid]
        table = self._activity.original[oid].table.label
        root = self._activity.root_label(oid)
        self.losses.append(Loss(kind, table) if table == root else Loss("Rows", root, table))
