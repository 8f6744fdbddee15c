"""Run a move: plan, check, load, verify.

All reads come from one snapshot of the source, and all writes go into one transaction, which commits only after the
verification. An interrupted move therefore leaves no rows behind. A table that already holds exactly the source's rows
is not written, so a finished move can also be run again. A schema that the move derives is created in the same
transaction.

Empty tables are loaded in a single pass: each batch is sent as soon as it has passed the check, so the server stores it
while the next one is converted. A problem rolls the load back, and the check continues alone. If the target has rows,
or a rollback could leave a trace, the whole check comes first and the load reads the source again.
"""

from __future__ import annotations

import asyncio
import enum
import shlex
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial

import asyncpg

from matriarch.common.cancellation import in_thread
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.move import load, target
from matriarch.move.check import Check, TableResult
from matriarch.move.findings import Findings, Notice, Problem
from matriarch.move.materialized_views import refresh_views
from matriarch.move.options import Options
from matriarch.move.plan import HISTORY_TABLES, TablePlan, plan_move
from matriarch.move.rules.carry import carry_rules
from matriarch.move.schema.create import create_schema
from matriarch.move.sequences import advance_sequences, report_sequences
from matriarch.move.source import Source
from matriarch.postgres.session_settings import TEXT_OUTPUT
from matriarch.sql.application import adopt_sql
from matriarch.sql.row_security import all_rows_visible
from matriarch.sql.server import CONNECT_TIMEOUT, Server, Session
from matriarch.sql.sessions import DRIVER_ERRORS

_NO_IDLE_TIMEOUT = "SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout'"


class Outcome(enum.StrEnum):
    MOVED = "Moved"
    ALREADY_MOVED = "AlreadyMoved"
    CHECK_PASSED = "CheckPassed"
    CHECK_FAILED = "CheckFailed"


@dataclass(slots=True)
class MoveResult:
    outcome: Outcome = Outcome.CHECK_FAILED
    tables: list[TableResult] = field(default_factory=list)
    source_changed: bool = False  # The source has commits that are newer than the snapshot.
    seconds: dict[str, float] = field(default_factory=dict)  # by phase


async def move_database(
    source: Source, server: Server, options: Options, findings: Findings, tracker: ProgressTracker
) -> MoveResult:
    """Move the rows unless the check adds problems to `findings`. Raises Refused, Unavailable or Corrupt."""
    session = await _connect(server)
    with ExitStack() as sessions:
        sessions.callback(session.terminate)  # Rolls back an open transaction.
        check = Check(source, session, findings, tracker)
        move = _Move(source, server, session, sessions, check, options, findings, tracker)
        try:
            return await move.run(_schema(server))
        except DRIVER_ERRORS as error:
            raise _explain(error, server) from None


async def target_has_rows(server: Server) -> bool:
    """Whether any table of the target schema holds rows, apart from the migration history."""
    session = await _connect(server)
    try:
        tables = await target.read_tables(session, _schema(server))
        return any([await target.has_rows(session, table) for table in tables if table.name not in HISTORY_TABLES])
    except DRIVER_ERRORS as error:
        raise _explain(error, server) from None
    finally:
        session.terminate()


def _schema(server: Server) -> str:
    return server.schema or "public"


async def _connect(server: Server) -> Session:
    if server.database is None:
        raise Refused("The target URL names no database. Use postgresql://user@host/database.", reason=Reason.BAD_SPEC)
    return await server.connect(name="matriarch move")


def _explain(error: Exception, server: Server) -> MatriarchError:
    # The message of a DataError can quote a value.
    text = type(error).__name__ if isinstance(error, asyncpg.DataError) else safe_error_text(error)
    if isinstance(error, asyncpg.LockNotAvailableError | asyncpg.DeadlockDetectedError):
        return Unavailable(
            f"Another session is using the target's tables: {text}. Stop it, then run the move again.",
            reason=Reason.TARGET_UNAVAILABLE,
        )
    if isinstance(error, asyncpg.ReadOnlySQLTransactionError):
        return Refused(
            f"PostgreSQL at {server.address} is read-only. Connect to the primary.", reason=Reason.TARGET_IS_REPLICA
        )
    disconnected = asyncpg.PostgresConnectionError | asyncpg.OperatorInterventionError
    if isinstance(error, asyncpg.PostgresError) and not isinstance(error, disconnected):
        return Refused(f"PostgreSQL rejected the move: {text}. No rows were moved.", reason="MoveRejected")
    return Unavailable(
        f"The move lost its session at {server.address}: {text}. Either all rows were moved or none. Run it again.",
        reason=Reason.TARGET_UNAVAILABLE,
    )


class _ProblemsFoundError(Exception):
    """The check has found problems during the load."""


@dataclass(slots=True)
class _Move:
    source: Source
    server: Server
    session: Session
    sessions: ExitStack
    check: Check
    options: Options
    findings: Findings
    tracker: ProgressTracker
    result: MoveResult = field(default_factory=MoveResult)
    created: set[str] = field(default_factory=set)  # the tables that --create-schema has derived

    async def run(self, schema: str) -> MoveResult:
        result = self.result
        if self.options.create_schema:
            with self._phase("schema"):
                await self.session.execute("BEGIN")
                self.created = await create_schema(
                    self.session, self.source, schema, self.options, self.findings, self.tracker
                )
        with self._phase("check"):
            await self._check(schema)
        pending = [table for table in result.tables if not table.already_present]
        writes = not self.findings.problems and not self.options.check_only
        if not (writes and pending):  # A load checks the pages while the server is busy.
            with self._phase("check"):
                await self._check_pages()
        if writes:
            await self._write(pending)
        else:
            await self._carry_rules(writes=False)
        self.check.report_time_zone()
        if self.findings.problems:
            return result
        if self.options.check_only:
            result.outcome = Outcome.CHECK_PASSED
        else:
            present = any(table.checksum.rows for table in result.tables)
            result.outcome = Outcome.ALREADY_MOVED if present and not pending else Outcome.MOVED
        result.source_changed = self.source.has_changed()
        return result

    @contextmanager
    def _phase(self, name: str) -> Iterator[None]:
        self.tracker.step(name)
        started = time.monotonic()
        yield
        self.result.seconds[name] = self.result.seconds.get(name, 0) + time.monotonic() - started

    async def _check(self, schema: str) -> None:
        targets = await target.read_tables(self.session, schema)
        if not targets:
            raise Refused(
                f"Schema {schema} of the target has no tables. Create them with your application's migrations "
                "(--migrations DIR), or derive them from the SQLite file with --create-schema.",
                reason="SchemaMissing",
            )
        plans = plan_move(self.source.read_tables(), targets, self.options, self.findings)
        await self.check.check_currency(plans, self.server)
        await report_sequences(self.session, self.source, plans, self.findings)
        occupied = {plan.name for plan in plans if await target.has_rows(self.session, plan.target)}
        for plan in plans:
            await in_thread(partial(self.check.check_constraints, plan, plans))
        single_pass = not occupied and await self._prepare_single_pass(plans)
        for plan in plans:
            verify = self._verifies(plan) and not self.options.check_only
            table = TableResult(plan, with_checksum=verify or plan.name in occupied)
            self.result.tables.append(table)
            if single_pass and self.source.has_rows(plan.name):
                continue
            await self.check.check_values(table)
            present = await self._compare_existing_rows(table) if plan.name in occupied else table.checksum.rows == 0
            table.already_present = table.verified = present

    async def _check_pages(self) -> None:
        await in_thread(partial(self.source.check_pages, [table.plan.source for table in self.result.tables]))

    async def _prepare_single_pass(self, plans: list[TablePlan]) -> bool:
        """Return whether the values can be checked during the load. COPY occupies a session, so that may need two."""
        if self.options.check_only or self.findings.problems or not all(plan.allows_single_pass for plan in plans):
            return False
        if not any(plan.is_parsed_by_server for plan in plans):
            return True
        await self._begin()  # A pooler must not serve both sessions with its only connection.
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT):
                second = await _connect(self.server)
        except (MatriarchError, TimeoutError):  # such as the role's connection limit
            return False
        self.sessions.callback(second.terminate)
        await second.execute(_NO_IDLE_TIMEOUT)
        self.check.session = second
        return True

    async def _begin(self) -> None:
        if not self.session.is_in_transaction():
            await self.session.execute("BEGIN")

    def _verifies(self, plan: TablePlan) -> bool:
        """Rows that pass through the triggers of partitions are always read back."""
        return self.options.verify or (plan.target.partition_triggers and not self.options.disable_triggers)

    async def _compare_existing_rows(self, table: TableResult) -> bool:
        """Return whether the target's table equals the source's, and report it if not."""
        plan = table.plan
        expected = table.checksum
        actual = await target.read_checksum(self.session, plan.target, plan.columns.values(), table.digests)
        if actual == expected:
            return True
        if plan.replace:
            self.findings.add(Notice.REPLACED, plan.name, None, f"the move deletes the target's {actual.rows:,} rows")
        elif plan.is_migration_history:
            message = f"the target has its own migration history; to keep it, add --skip {shlex.quote(plan.name)}"
            self.findings.add(Problem.TARGET_NOT_EMPTY, plan.name, None, message)
        else:
            message = (
                f"the target's {actual.rows:,} rows differ from the source's {expected.rows:,}; to delete them, "
                f"for example if a migration inserted them, add --replace {shlex.quote(plan.name)}"
            )
            self.findings.add(Problem.TARGET_NOT_EMPTY, plan.name, None, message)
        return False

    async def _write(self, pending: list[TableResult]) -> None:
        """Load the tables and commit, unless the rest of the check finds problems."""
        await self._begin()
        if pending:
            oids = await load.tables_read_by_load(self.session, [table.plan.target for table in pending])
            try:
                async with all_rows_visible(self.session, oids):
                    await self._load(pending)
            except (_ProblemsFoundError, Refused) as error:
                if isinstance(error, Refused) and error.reason != "RowRejected":
                    raise
                # The check's list of all problems is more useful than the first row that the server rejected.
                await self.session.execute("ROLLBACK")
                await self._finish_check()
                if self.findings.problems:
                    return
                raise
        with self._phase("constraints"):
            await self._carry_rules(writes=True)
        if pending:
            with self._phase("views"):
                loaded = await load.with_partitions(self.session, [table.plan.target for table in pending])
                await refresh_views(self.session, _schema(self.server), loaded, self.findings)
        with self._phase("commit"):
            await advance_sequences(self.session, self.source, [table.plan for table in self.result.tables])
            await self.session.execute("COMMIT")

    async def _carry_rules(self, *, writes: bool) -> None:
        """A derived table already has what can be translated, and a note for the rest."""
        plans = [table.plan for table in self.result.tables if table.plan.name not in self.created]
        await carry_rules(self.session, self.source, plans, self.options, self.findings, writes=writes)

    async def _finish_check(self) -> None:
        with self._phase("check"):
            await self._check_pages()
            for table in self.result.tables:
                if not table.checked:
                    await self.check.check_values(table)

    async def _load(self, tables: list[TableResult]) -> None:
        plans = [table.plan for table in tables]
        identifiers = ", ".join(plan.target.identifier for plan in plans)
        with self._phase("copy"):
            await self.session.execute(f"LOCK TABLE {identifiers}")
            for plan in plans:
                if not plan.replace and await target.has_rows(self.session, plan.target):
                    raise Refused(
                        f"Another session wrote to {plan.target.name} in the target during the check. No rows were "
                        "moved. Stop that session, then run the move again.",
                        reason=Reason.TARGET_NOT_EMPTY,
                    )
            settings = await load.read_row_settings(self.session, _schema(self.server))
            restore_statements = await load.prepare_tables(
                self.session, [plan.target for plan in plans], settings, disable_triggers=self.options.disable_triggers
            )
            for table in tables:
                # The server must read a value in the same time zone and formats as during the check.
                types = (column.type for column in table.plan.columns.values())
                fixed = {name: TEXT_OUTPUT[name] for kind in types for name in kind.input_settings}
                if any(column.generated for column in table.plan.target.typed_columns) and self._verifies(table.plan):
                    fixed.pop("TimeZone", None)  # The verification finds a misread value, but not a miscomputed one.
                await self.session.execute(adopt_sql(settings | fixed))
                await self._copy(table)
        page_check = asyncio.create_task(self._check_pages())
        try:
            await self._finish_load(tables, identifiers, restore_statements)
        except asyncio.CancelledError:
            page_check.cancel()
            raise
        finally:
            await page_check

    async def _finish_load(self, tables: list[TableResult], identifiers: str, restore_statements: list[str]) -> None:
        with self._phase("constraints"):
            # A small sample is enough to plan the validation of the keys. Autovacuum takes a full one after the commit.
            await self.session.execute(f"SET LOCAL default_statistics_target = 10; ANALYZE {identifiers}")
            for statement in restore_statements:
                await self.session.execute(statement)
        if to_verify := [table for table in tables if self._verifies(table.plan)]:
            with self._phase("verify"):
                for table in to_verify:
                    await self._verify(table)

    async def _copy(self, table: TableResult) -> None:
        plan = table.plan
        if table.checked:
            text = load.encode_table(self.source, plan, self.tracker)
        else:
            text = self.check.check_and_encode(table)
        rows = await load.copy_table(self.session, self.source, plan, text)
        if self.findings.problems:
            raise _ProblemsFoundError
        if rows != table.checksum.rows or not table.checked:
            raise _mismatch_error(plan)

    async def _verify(self, table: TableResult) -> None:
        self.tracker.note = table.plan.name
        stored = await target.read_checksum(self.session, table.plan.target, table.plan.columns.values(), table.digests)
        if stored != table.checksum:
            raise _mismatch_error(table.plan)
        table.verified = True


def _mismatch_error(plan: TablePlan) -> Corrupt:
    return Corrupt(
        f"The rows that PostgreSQL stored in {plan.target.name} differ from the source, so the move was rolled back. "
        "If its partitions have triggers, add --disable-triggers.",
        reason=Reason.VERIFICATION_FAILED,
    )
