"""Run migrations on all writers, as the database's owner.

A step pauses writes, drains the links, and runs in one open transaction on every writer. Where the results differ, the
others take the first writer's rows. The first writer commits first. If the Job is killed before another has committed,
that one refuses writes and incoming changes until the next Job has replayed the step there, or it has joined again.

A step that only changes rows runs on the first writer and is replicated.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from typing import TypeVar

from matriarch.common.errors import Refused, Unavailable
from matriarch.migrations.drivers.base import Database, StepError, StepResult, Table, Timeouts
from matriarch.migrations.drivers.postgresql import (
    _CREATE_HISTORY,
    _DEFAULT_SCHEMA,
    _SEPARATOR,
    PostgresDatabase,
    _translate_errors,
    step_error,
)
from matriarch.migrations.guards.losses import Loss
from matriarch.migrations.history import HISTORY_TABLES, HistoryRow
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source import MigrationFile
from matriarch.migrations.statements import QUALIFIED, Statement
from matriarch.migrations.steps import StatementGroup, block_code
from matriarch.postgres.sql import quote
from matriarch.sql.lock_holders import DEPLOY_APPLICATION
from matriarch.sql.server import Server
from matriarch.sql.sessions import DRIVER_ERRORS
from matriarch.topology.engine import Members
from matriarch.topology.pglogical import homes
from matriarch.topology.pglogical.decide import next_settings
from matriarch.topology.pglogical.facts import read_writer
from matriarch.topology.pglogical.migration import rows
from matriarch.topology.pglogical.migration.judge import TableJudge, without_concurrently
from matriarch.topology.pglogical.migration.one_writer import SavedStep, WriterDatabase
from matriarch.topology.pglogical.migration.seeds import Seed, find_seeds
from matriarch.topology.pglogical.pause import drain, open_writers, stop_writes
from matriarch.topology.pglogical.table_rules import TableSettings
from matriarch.topology.pglogical.writer import install

_T = TypeVar("_T")

_ROWS_ONLY = r"(INSERT|UPDATE|DELETE|MERGE|WITH)\b"
# These statements leave the rows and their format alone, so writes continue.
_ONLINE = r"(CREATE (UNIQUE )?INDEX|DROP INDEX|REINDEX|VACUUM|CLUSTER)\b"
_NEW_UNIQUE_INDEX = rf"CREATE UNIQUE INDEX .*? ON (?:ONLY )?({QUALIFIED})"
_DROPPED_INDEX = rf"DROP INDEX CONCURRENTLY (?:IF EXISTS )?({QUALIFIED})"

_AUTHORIZE = """
UPDATE matriarch.writer SET migration_pid = pid, migration_started = backend_start FROM pg_stat_get_activity($1)
"""


@contextlib.asynccontextmanager
async def open_database(members: Members, url: str) -> AsyncIterator[Database]:
    """Open all active writers. `url` has the owner's credentials and options. Raises MatriarchError."""
    server = Server.from_url(url)
    settings = {key: value for key, value in server.settings.items() if key != "hostaddr"}
    async with open_writers(members) as admins, contextlib.AsyncExitStack() as stack:
        sessions = {}
        for name in admins:
            member = members.topology.member(name)
            direct = replace(server, settings={**settings, "host": member.host, "port": str(member.port)})
            sessions[name] = await direct.connect_as_application(
                members.topology.database, name=DEPLOY_APPLICATION, schema=server.schema
            )
            stack.callback(sessions[name].terminate)
        with _translate_errors():
            first = next(iter(sessions.values()))
            schema = server.schema or await first.fetchval(_DEFAULT_SCHEMA, list(HISTORY_TABLES.values()))
        writers = [WriterDatabase(name, sessions[name], admins[name], schema) for name in admins]
        yield AllWriters(writers, TableSettings.of(members.topology))


class AllWriters(PostgresDatabase):
    """Reads from the first writer. History rows that are saved between steps reach the others by replication."""

    def __init__(self, writers: list[WriterDatabase], settings: TableSettings) -> None:
        first = writers[0]
        super().__init__(first.session, first.schema, "writers " + ", ".join(writer.name for writer in writers))
        self._writers = writers
        self._admins = {writer.name: writer.admin for writer in writers}
        self._timeouts = Timeouts()
        self._table_settings = settings
        self._judge = TableJudge(writers)

    @contextlib.asynccontextmanager
    async def deploy_lock(self, timeouts: Timeouts, on_wait: Callable[[], None]) -> AsyncIterator[None]:
        self._timeouts = timeouts
        async with contextlib.AsyncExitStack() as stack:
            for writer in self._writers:
                await stack.enter_async_context(writer.deploy_lock(timeouts, on_wait))
            with _translate_errors():
                for writer in self._writers:
                    await install(writer.admin)
                    await writer.admin.execute(_AUTHORIZE, writer.session.get_server_pid())
                await self._replay_missed_step()
                layouts = {await admin.fetchval("SELECT matriarch.layout()") for admin in self._admins.values()}
            if len(layouts) > 1:
                raise Refused(
                    "The writers' tables or columns differ, because the superuser changed them outside a Migration. "
                    "Undo that change, or make it on all writers.",
                    reason=MigrationReason.DATABASE_REFUSED,
                )
            yield

    async def _replay_missed_step(self) -> None:
        versions = [await writer.read_version() for writer in self._writers]
        latest, saved_step = max(versions, key=lambda version: version[0])
        for writer, (version, _) in zip(self._writers, versions, strict=True):
            if version < latest:
                await writer.replay(SavedStep.parse(saved_step))

    async def start_deploy(self, pending: Sequence[MigrationFile]) -> None:
        with _translate_errors():  # The engine may not have seen the spec yet, and leaves the settings alone now.
            facts = {name: await read_writer(admin, active=True) for name, admin in self._admins.items()}
            self._table_settings = next_settings(self._table_settings, facts)
            await homes.apply_settings(self._admins, self._table_settings, timeout=self._lock_wait)
            await self._judge.start(pending)

    async def finish_deploy(self) -> None:
        with _translate_errors():
            await self._judge.check_result()

    async def is_deploy_unfinished(self) -> bool:
        with _translate_errors():
            return await self._judge.holds_tables()

    @property
    def _lock_wait(self) -> float:
        return self._timeouts.lock or self._timeouts.deploy_lock

    async def reset_session(self) -> None:
        for writer in self._writers:
            await writer.reset_session()

    async def watch_existing_data(self, pending: Sequence[MigrationFile] | None = None) -> None:
        await self._writers[0].watch_existing_data(pending)  # The others must have the same result.

    async def read_side_effects(self) -> list[Loss]:
        return await self._writers[0].read_side_effects()

    async def read_tables(self) -> tuple[Table, ...]:
        return await self._writers[0].read_tables()

    async def invalid_indexes(self) -> tuple[str, ...]:
        return tuple(sorted({index for writer in self._writers for index in await writer.invalid_indexes()}))

    async def create_history(self, table: str) -> None:
        if await self._exists(table):
            return
        script = _CREATE_HISTORY.format(quote(self.schema, table))
        if not await self._fetch("SELECT FROM pg_namespace WHERE nspname = $1", self.schema):
            script = f"CREATE SCHEMA {quote(self.schema)}; {script}"
        try:
            await self._run(StatementGroup((Statement(1, script, "CREATE TABLE"),)), lambda: "")
        except StepError as error:
            if error.reason in (MigrationReason.FAILED, MigrationReason.DATABASE_REFUSED):
                raise Refused(error.message, reason=MigrationReason.DATABASE_REFUSED) from error
            raise Unavailable(error.message, reason=MigrationReason.DATABASE_UNAVAILABLE) from error

    async def run_step(
        self, step: StatementGroup, table: str, make_row: Callable[[], HistoryRow], *, observe_locks: bool
    ) -> StepResult:
        await self._run(step, lambda: self._save_row(table, make_row()))
        return StepResult(warnings=self._writers[0].take_warnings())

    async def _run(self, step: StatementGroup, make_record: Callable[[], str]) -> None:
        """Run the step, and then the statement that records it. Raises StepError."""
        self._may_have_committed = False
        try:
            self._judge.reach(step)
            if not step.transactional:
                if not await self._needs_pause(step.statements[0]):
                    await self._run_online(step.statements[0])
                    await self._session.execute(make_record())
                    return
                step = replace(step, statements=(without_concurrently(step.statements[0]),), transactional=True)
            await drain(self._admins, timeout=self._timeouts.deploy_lock)  # so that the pause is short
            async with stop_writes(self._admins, timeout=self._lock_wait):
                await drain(self._admins, timeout=self._lock_wait)
                seeds = await find_seeds(list(self._admins.values()), step)
                only_rows = all(statement.match(_ROWS_ONLY) for statement in step.statements)
                try:
                    # Held tables may lack a key, without which their rows cannot be replicated.
                    if only_rows and not seeds and not await self._judge.holds_tables():
                        await self._change_rows(step, make_record)
                    else:
                        await self._change_schema(step, seeds, make_record)
                finally:
                    for writer in self._writers:
                        await writer.end_step()
        except Unavailable as error:
            raise StepError(MigrationReason.LOCK_TIMEOUT, str(error)) from error
        except (StepError, *DRIVER_ERRORS) as error:
            raise await self._abort(step_error(error, step.statements, uncertain=self._may_have_committed)) from error

    async def _change_rows(self, step: StatementGroup, make_record: Callable[[], str]) -> None:
        await self._session.execute(self._begin)
        await self._writers[0].run_guarded(step)
        await self._session.execute(make_record() or "SELECT")
        self._may_have_committed = True
        await self._session.execute("COMMIT")
        with contextlib.suppress(Unavailable):  # A write to a row that has not arrived yet would overwrite the change.
            await drain(self._admins, timeout=self._timeouts.statement or self._timeouts.deploy_lock)

    async def _change_schema(self, step: StatementGroup, seeds: list[Seed], make_record: Callable[[], str]) -> None:
        first, *others = self._writers
        values, digests = await self._run_everywhere(step, seeds)
        script = _SEPARATOR.join(statement.text for statement in step.statements)
        saved = SavedStep(script, make_record(), seeds, values, digests)
        if any(await _gather(writer.finish(saved, announce=writer is first) for writer in self._writers)):
            await self._judge.check_step()
        for writer in others:
            await writer.admin.execute(
                "UPDATE matriarch.writer SET required_version = version + 1 FROM matriarch.schema_version"
            )
        self._may_have_committed = True
        for writer in self._writers:
            await writer.session.execute("COMMIT")

    async def _run_everywhere(
        self, step: StatementGroup, seeds: list[Seed], *, compared: bool = False
    ) -> tuple[str, dict[str, str]]:
        """Give every writer the first one's result, uncommitted. Return `values` and `digests` of a SavedStep."""
        first, *others = self._writers
        effects = await _gather(writer.run_locally(step, seeds) for writer in self._writers)
        if any(effect.columns != effects[0].columns for effect in effects):
            message = "It would create different tables or columns on the writers, which cannot be replicated"
            raise StepError(MigrationReason.DATABASE_REFUSED, message)
        values = await first.session.fetchval("SELECT matriarch.step_values()")
        await _gather(writer.session.execute("SELECT matriarch.adopt_values($1)", values) for writer in others)

        written_tables = {table for effect in effects for table in effect.written}
        buckets_by_table = await self._read_buckets(written_tables)
        if differing := rows.differing_tables(buckets_by_table):
            sources = self._judge.with_client_rows(effects[0].sources(differing))
            if sources and not compared:
                await self._require_equal_before(sources)
                return await self._run_everywhere(step, seeds, compared=True)
            for table in differing:
                first_buckets, *other_buckets = buckets_by_table[table]
                for writer, buckets in zip(others, other_buckets, strict=True):
                    await rows.copy_buckets(first.session, writer.session, table, first_buckets, buckets)
        return values, {table: rows.digest(buckets[0]) for table, buckets in buckets_by_table.items()}

    async def _read_buckets(self, tables: Iterable[str]) -> dict[str, list[rows.Buckets]]:
        """Return each table's buckets on every writer, in the order of the writers."""
        buckets: dict[str, list[rows.Buckets]] = {}
        for table in sorted(tables):
            buckets[table] = await _gather(rows.read_buckets(writer.session, table) for writer in self._writers)
        return buckets

    async def _require_equal_before(self, tables: Iterable[str]) -> None:
        """Roll the step back and compare. Copying over an older difference would discard a client's write."""
        for writer in self._writers:
            await writer.session.execute(f"ROLLBACK; BEGIN; {rows.TEXT_FORMAT}")
        differing = rows.differing_tables(await self._read_buckets(tables))
        for writer in self._writers:
            await writer.end_step()
        if differing:
            message = f"The writers already have different rows in {', '.join(differing)}. Run a repair first"
            raise StepError(MigrationReason.DATABASE_REFUSED, message)

    async def _needs_pause(self, statement: Statement) -> bool:
        """Whether a statement that normally runs outside a transaction must run as an ordinary step."""
        if dropped := statement.match(_DROPPED_INDEX):  # It may identify the rows, or be the reason for a home.
            query = "SELECT indisunique FROM pg_index WHERE indexrelid = to_regclass($1)"
            return bool(await self._session.fetchval(query, dropped[1]))
        if unique := statement.match(_NEW_UNIQUE_INDEX):
            return not self._judge.is_in_use(await self._session.fetchval("SELECT $1::text::regclass::oid", unique[1]))
        return bool(statement.match(r"(DO|CALL)\b")) and not re.search(r"(?i)\bCOMMIT\b", block_code(statement))

    async def _run_online(self, statement: Statement) -> None:
        if not statement.match(_ONLINE):
            message = "On a multi-primary cluster, only index builds, VACUUM and CLUSTER can run outside a transaction"
            raise StepError(MigrationReason.DATABASE_REFUSED, message, statement.line)
        if unique := statement.match(_NEW_UNIQUE_INDEX):
            settings = await self._settings_for_new_key(unique[1], statement.line)
            await homes.apply_settings(self._admins, settings, timeout=self._lock_wait)
        self._may_have_committed = True
        await _gather(writer.run_online(statement) for writer in self._writers)
        with contextlib.suppress(Unavailable):  # The engine also returns to the spec's settings.
            await homes.apply_settings(self._admins, self._table_settings, timeout=self._lock_wait)

    async def _settings_for_new_key(self, table: str, line: int) -> TableSettings:
        """Return settings under which the table has its home before a unique index is built. Raises StepError."""
        settings = self._table_settings
        oid = await self._session.fetchval("SELECT $1::text::regclass::oid", table)
        query = "SELECT schema, name FROM matriarch.tables() WHERE id = $1::oid AND NOT has_setting"
        if (row := await self._writers[0].admin.fetchrow(query, oid)) is None:
            return settings
        if settings.default_home is None:
            message = (
                f"Table {table} needs a home before it can get a further unique key. Set "
                "spec.replication.multiPrimary.homeWriter, or give the table a setting in multiPrimary.tables"
            )
            raise StepError(MigrationReason.DATABASE_REFUSED, message, line)
        return replace(settings, tables=(*settings.tables, {**dict(row), "home_writer": settings.default_home}))


async def _gather(calls: Iterable[Awaitable[_T]]) -> list[_T]:
    """Wait for all calls, so that every session is idle again, and then raise the first error."""
    results = []
    for result in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
        results.append(result)
    return results
