"""Work out what a deploy would do, and decide whether it may start."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from matriarch.common.errors import NO_STEP, NextStep, Refused
from matriarch.decide.migration.advice import RESOLVE
from matriarch.migrations.allowances import allowed_in_files
from matriarch.migrations.drivers.base import Database, JudgesResult, Table
from matriarch.migrations.foreign_history import ForeignHistory, read_foreign_histories
from matriarch.migrations.harmless import is_harmless
from matriarch.migrations.history import (
    HISTORY_TABLES,
    MARKED_PENDING,
    HistoryRow,
    MigrationStatus,
    State,
    compare,
    left_nothing_behind,
    with_corrections,
)
from matriarch.migrations.lint import Finding, lint, with_hypertable_advice
from matriarch.migrations.next_steps import ACCEPT_MISSING, ADOPT, accept_edit_step, allow_step, resolve_step
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.selection import select_files
from matriarch.migrations.source import Engine, MigrationFile, MigrationSource, Tool
from matriarch.migrations.source.model import bad_source
from matriarch.migrations.source.names import file_number
from matriarch.migrations.squawk import BLOCKING_INDEX
from matriarch.migrations.statements import split_statements

_HAS_TIMESCALEDB = "SELECT 1 FROM pg_extension WHERE extname = 'timescaledb'"
_SESSION_SETTING = r"(SET|RESET) (?:SESSION )?(search_path|ROLE)\b"
_MENTIONS_SESSION_SETTING = re.compile(r"search_path|set\s+(session\s+)?role")  # cheaper than splitting the file
_ON_DELETE_ACTION = re.compile(r"\bON\s+DELETE\s+(CASCADE|SET)\b", re.IGNORECASE)
_REMOVES_ROWS = re.compile(r"\b(DELETE\s+FROM|REPLACE\s+INTO)\b", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Plan:
    engine: Engine
    tool: Tool
    migrations: tuple[MigrationStatus, ...]
    findings: tuple[Finding, ...] = ()  # for the pending migrations
    invalid_indexes: tuple[str, ...] = ()
    needs_baseline: bool = False  # the schema has tables, but no history table
    layout: str = "plain"  # the tool that the files were written for
    warnings: tuple[str, ...] = ()  # such as files that are not run
    refusals: tuple[str, ...] = ()  # problems of the files that stop a deploy
    needs_adoption: str | None = None  # says which pending migrations another tool's history records
    harmless: bool = False  # the pending migrations cannot change an existing value or rule
    allowed_in_files: tuple[str, ...] = ()  # the losses that comments in the pending files allow

    def allowed(self, allow_destructive: Collection[str]) -> set[str]:
        """Return the entries that count in a deploy: the given ones, and those of the files."""
        return {*allow_destructive, *self.allowed_in_files}

    def names(self, state: State) -> tuple[str, ...]:
        return tuple(migration.name for migration in self.migrations if migration.state == state)

    def unallowed(self, migration: str, allow_destructive: Collection[str]) -> list[str]:
        """Return the further allowances that a migration's text asks for."""
        allowed = self.allowed(allow_destructive)
        findings = [finding for finding in self.findings if finding.migration == migration]
        return [entry for finding in findings for entry in finding.unallowed(allowed)]

    @property
    def pending(self) -> tuple[str, ...]:
        return self.names("Pending")

    @property
    def rolled_back(self) -> tuple[str, ...]:
        """The failed migrations that left nothing behind."""
        return tuple(migration.name for migration in self.migrations if left_nothing_behind(migration.error))

    @property
    def up_to_date(self) -> bool:
        return not self.refusals and all(migration.state == "Applied" for migration in self.migrations)


async def read_plan(database: Database, source: MigrationSource) -> Plan:
    """Compare the files with the history and lint the pending ones. Changes nothing. Raises MatriarchError."""
    source.check_engine(database.engine)
    history = await database.read_history(HISTORY_TABLES[source.tool])
    rows = with_corrections(source, history or ())
    tables = await database.read_tables()

    selected = select_files(source, rows)
    migrations = compare(selected, rows)
    pending_names = {migration.name for migration in migrations if migration.state == "Pending"}
    pending = [file for file in selected.files if file.name in pending_names]
    runnable = [file for file in pending if not file.refusal]

    foreign = await _current_foreign_histories(database, source, tables) if pending_names else []
    needs_adoption, warnings = _compare_foreign(source, foreign, rows, [file.name for file in pending])
    warnings += [f"Migration {file.name}: {file.warning}" for file in pending if file.warning]
    if database.engine == "sqlite":
        warnings += _cascade_warnings(source, pending)

    return Plan(
        engine=database.engine,
        tool=source.tool,
        migrations=migrations,
        findings=await _lint_findings(database, runnable, tables),
        invalid_indexes=await database.invalid_indexes(),
        needs_baseline=history is None and _has_tables_in_use(database, tables, foreign),
        layout=source.layout,
        warnings=(*selected.warnings, *warnings, *_session_warnings(runnable, database.engine)),
        refusals=(*selected.refusals, *_file_refusals(source, pending), *_renamed(source, pending, rows)),
        needs_adoption=needs_adoption,
        harmless=await asyncio.to_thread(is_harmless, pending, tables, database.engine),
        allowed_in_files=allowed_in_files(pending),
    )


async def _current_foreign_histories(
    database: Database, source: MigrationSource, tables: Sequence[Table]
) -> list[ForeignHistory]:
    histories = await read_foreign_histories(database, source, tables)
    in_other_schemas = {history.table for history in histories if not history.in_own_schema}
    if all(table.label in in_other_schemas for table in tables):
        # A reset has erased everything that a history in another schema describes.
        return [history for history in histories if history.in_own_schema]
    return histories


def _has_tables_in_use(database: Database, tables: Sequence[Table], foreign: Sequence[ForeignHistory]) -> bool:
    empty_histories = {history.table for history in foreign if history.is_empty}
    return any(table.schema == database.schema and table.label not in empty_histories for table in tables)


async def _lint_findings(
    database: Database, files: Sequence[MigrationFile], tables: Sequence[Table]
) -> tuple[Finding, ...]:
    """Lint the files. Where the guards cannot observe every effect, each destructive statement blocks the deploy."""
    findings = await asyncio.to_thread(lint, files, tables, database.engine)
    if any(finding.rule == BLOCKING_INDEX for finding in findings) and await database.query(_HAS_TIMESCALEDB):
        findings = tuple(map(with_hypertable_advice, findings))
    if not findings or await _observes_all_effects(database):
        return findings
    return tuple(replace(finding, blocks=finding.kind == "Destructive") for finding in findings)


async def _observes_all_effects(database: Database) -> bool:
    """PostgreSQL's guard relies on one server's statistics, which do not cover a cluster's other members."""
    if isinstance(database, JudgesResult):
        return False
    return database.engine == "sqlite" or await database.query("SHOW track_counts") == [("on",)]


async def pending_files(database: Database, source: MigrationSource, plan: Plan) -> list[MigrationFile]:
    """Return the plan's pending files as they run on this database."""
    rows = with_corrections(source, await database.read_history(HISTORY_TABLES[source.tool]) or ())
    pending = set(plan.pending)
    return [file for file in select_files(source, rows).files if file.name in pending]


def unrecorded(history: ForeignHistory, rows: Sequence[HistoryRow]) -> set[str]:
    """Return the migrations of another tool's history that ours has not taken over, and the user has not overruled."""
    settled = {row.migration_name for row in rows if row.rolled_back_at is None or row.logs == MARKED_PENDING}
    recorded = {row.migration_name for row in rows}
    applied = history.applied - settled
    unresolved = history.unresolved.keys() - recorded
    return applied | unresolved


def _compare_foreign(
    source: MigrationSource, histories: Sequence[ForeignHistory], rows: Sequence[HistoryRow], pending: Sequence[str]
) -> tuple[str | None, list[str]]:
    """Return why the database must be adopted first, if it must, and warnings about histories that may be unrelated."""
    obstacle = None
    warnings = []
    for history in histories:
        recorded = unrecorded(history, rows)
        if names := [name for name in pending if name in recorded]:
            fact = f"The {history.tool} history in {history.table} already records {join_names(names)}."
            if history.describes(source):
                obstacle = source.advise(fact, ADOPT)
            else:
                warnings.append(f"{fact} Only the numbers match, so it is taken for that of another application.")
        elif history.error and (history.in_own_schema or history.tool == source.layout):
            warnings.append(f"The {history.tool} history in {history.table} was not compared. {history.error}")
    return obstacle, warnings


def _renamed(source: MigrationSource, pending: Sequence[MigrationFile], rows: Sequence[HistoryRow]) -> Iterator[str]:
    """Most tools identify a migration by its version, so a file with a new description must not run again."""
    names = {file.name for file in source.files}
    recorded = {row.migration_name for row in rows}
    applied = (row for row in rows if source.tool == "sql" and row.finished_at and not row.rolled_back_at)
    missing = {file_number(row.migration_name): row for row in applied if row.migration_name not in names}
    for file in pending:
        row = missing.get(file_number(file.name))
        if row and file.runs_once and file.name not in recorded and file.matches(row.checksum):
            step = NextStep(
                command=f"Restore that name, or run `matriarch migrate resolve --applied {file.name}`.",
                resource=f"Restore that name, or set the annotation {RESOLVE}=applied/{file.name}.",
            )
            yield source.advise(f"Migration {file.name} was already applied as {row.migration_name}.", step)


def _cascade_warnings(source: MigrationSource, pending: Sequence[MigrationFile]) -> Iterator[str]:
    """The tools that read `NAME.up.sql` disagree on what happens to the children of a replaced row."""
    if source.layout != "golang-migrate" or not any(_ON_DELETE_ACTION.search(file.sql) for file in source.files):
        return
    unstated = {f.name for f in source.files if f.foreign_keys == "off" and "foreign_keys" not in f.sql.lower()}
    for file in pending:
        if file.name in unstated and _REMOVES_ROWS.search(file.sql):
            yield (
                f"Migration {file.name} replaces rows with foreign keys {file.foreign_keys}. Start it with `PRAGMA "
                "foreign_keys = ON` if that should cascade, or with OFF if it should not."
            )


def _session_warnings(files: Sequence[MigrationFile], engine: Engine) -> Iterator[str]:
    """Other tools keep a session's settings for later files, so their result depends on what one deploy includes."""
    for file in files[:-1]:
        if not _MENTIONS_SESSION_SETTING.search(file.sql.lower()):
            continue
        last_verbs: dict[str, str] = {}  # SET or RESET, by setting
        for statement in split_statements(file.sql, engine):
            if match := statement.match(_SESSION_SETTING):
                verb, setting = match.groups()
                last_verbs[setting.lower()] = verb.upper()
        still_set = [setting for setting, verb in last_verbs.items() if verb == "SET"]
        for setting in still_set:
            yield f"SET {setting} in {file.name} ends with that file. Repeat it in later migrations that rely on it."


def check_files(source: MigrationSource) -> None:
    """Raise Refused (BadMigrationSource) unless the files can be deployed to an empty database. Pure."""
    selected = select_files(source, ())
    _raise_refusals([*selected.refusals, *_file_refusals(source, selected.files)])


def _file_refusals(source: MigrationSource, files: Sequence[MigrationFile]) -> list[str]:
    refused = [file for file in files if file.refusal]
    return [source.advise(f"Migration {file.name} cannot run: {file.refusal}", file.next_step) for file in refused]


def _raise_refusals(refusals: Sequence[str], limit: int = 3) -> None:
    if refusals:
        more = len(refusals) - limit
        step = NextStep(f"`matriarch migrate status` lists {more} more.", f"The Job's log has {more} more.")
        raise bad_source(" ".join(refusals[:limit]), step if more > 0 else NO_STEP)


def check_plan(plan: Plan, allow_destructive: Collection[str] = (), *, allow_missing: bool = False) -> None:
    """Raise Refused if the plan must not be deployed. Pure.

    Missing migrations alone are no obstacle, because an older release of the application has fewer files.
    """
    if failed := [migration for migration in plan.migrations if migration.state == "Failed"]:
        first = failed[0]
        raise Refused(
            f"Migration {first.name} failed in an earlier deploy: {first.error}",
            reason=MigrationReason.UNRESOLVED,
            next_step=resolve_step(first.error or "", is_rolled_back=first.name in plan.rolled_back),
        )
    if changed := plan.names("Changed"):
        raise Refused(
            f"These migrations were changed after they were applied: {join_names(changed)}. Restore the original "
            "files, and put the change into a new migration.",
            reason=MigrationReason.CHANGED,
            next_step=accept_edit_step(changed[0]),
        )
    if plan.needs_adoption:
        raise Refused(plan.needs_adoption, reason=MigrationReason.NOT_BASELINED)
    _raise_refusals(plan.refusals)
    if not plan.pending:
        return
    if (missing := plan.names("Missing")) and not allow_missing:
        raise Refused(
            f"These migrations were applied, but are not in the directory: {join_names(missing)}. Restore the files.",
            reason=MigrationReason.MISSING,
            next_step=ACCEPT_MISSING,
        )
    if plan.needs_baseline:
        raise Refused(
            f"The database has tables, but no {HISTORY_TABLES[plan.tool]} table.",
            reason=MigrationReason.NOT_BASELINED,
            next_step=NextStep(
                command="Name the last migration that it already contains with `matriarch migrate adopt --up-to NAME`.",
                resource=f"Name the last migration that it already contains with the annotation {RESOLVE}=up-to/NAME.",
            ),
        )
    blocking = (finding for finding in plan.findings if finding.blocks)
    refuse_findings(blocking, plan.allowed(allow_destructive))


def refuse_findings(findings: Iterable[Finding], allow_destructive: Collection[str]) -> None:
    """Raise Refused (DestructiveMigration) unless all the destructive statements are allowed. Pure."""
    if refused := [finding for finding in findings if finding.unallowed(allow_destructive)]:
        listed = " ".join(f"{finding.migration}, line {finding.line}: {finding.message}" for finding in refused)
        entries = (entry for finding in refused for entry in finding.unallowed(allow_destructive))
        message = f"These statements destroy data. {listed}"
        raise Refused(message, reason=MigrationReason.DESTRUCTIVE, next_step=allow_step(entries))


def join_names(names: Sequence[str], limit: int = 10) -> str:
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")
