"""Write history rows without running a migration: resolve single migrations, or adopt an existing database.

Each request is saved in one transaction, so a mistake in one name changes nothing.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePath
from typing import Literal

from matriarch.common.errors import NO_STEP, NextStep, Refused
from matriarch.decide.migration.advice import RESOLVE
from matriarch.migrations.drivers.base import Database, Timeouts
from matriarch.migrations.foreign_history import ForeignHistory, read_foreign_histories
from matriarch.migrations.history import (
    HISTORY_TABLES,
    MARKED_PENDING,
    HistoryRow,
    compare,
    new_row,
    now,
    with_accepted_absence,
    with_accepted_edit,
    with_corrections,
)
from matriarch.migrations.next_steps import ALLOW_MISSING
from matriarch.migrations.plan import join_names, unrecorded
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.selection import select_files
from matriarch.migrations.source import MigrationFile, MigrationSource
from matriarch.migrations.source.names import diesel_version, file_number

Resolution = Literal["applied", "rolled-back", "pending", "accept-edit", "accept-missing"]

ALL_MISSING = "*"
"""The name that stands for every missing migration in `accept-missing`. A squash can remove hundreds."""


@dataclass(frozen=True, slots=True)
class Adoption:
    tool: str | None  # None if the user named the last applied migration
    table: str | None
    applied: tuple[str, ...]  # newly recorded
    failed: tuple[str, ...]  # these block deploys until they are resolved
    pending: tuple[str, ...]
    warnings: tuple[str, ...]


def migration_name(source: MigrationSource, text: str) -> str:
    """Return the name of the migration that the user gave by its name, its path or its version."""
    path = PurePath(text)
    name = path.parent.name if path.name in ("migration.sql", "up.sql") else path.name.removesuffix(".sql")
    names = [file.name for file in source.files]
    if name in names:
        return name
    matches = [candidate for candidate in names if name in (candidate.rpartition(".")[0], diesel_version(candidate))]
    is_version = not name.strip("Vv0123456789.-")
    if not matches and is_version and file_number(name):
        matches = [f.name for f in source.files if f.kind == "versioned" and file_number(f.name) == file_number(name)]
    return matches[0] if len(matches) == 1 else name


def allowance_entry(source: MigrationSource, text: str) -> str:
    """Return `NAME` or `NAME:OBJECT` with the migration's own name."""
    names = {file.name for file in source.files}
    colons = [index for index, character in enumerate(text) if character == ":"]
    for end in (*colons, len(text)):
        if (name := migration_name(source, text[:end])) in names:
            return name + text[end:]
    return text


async def resolve(
    database: Database,
    source: MigrationSource,
    resolutions: Mapping[str, Resolution],
    *,
    on_wait: Callable[[], None] = lambda: None,
) -> None:
    """Record the state of each named migration. Raises Refused (NotResolvable).

    `applied` also accepts a pending migration. `pending` lets a deploy run a file that it would skip, or that another
    tool's history records. `accept-edit` and `accept-missing` keep a migration applied although its file has changed
    or is gone. They change nothing if it needs neither, so that one script can serve every database.
    """
    source.check_engine(database.engine)
    table = HISTORY_TABLES[source.tool]
    files = {file.name: file for file in source.files}
    async with database.deploy_lock(Timeouts(), on_wait):
        rows = await database.read_history(table) or ()
        changes: list[HistoryRow] = []
        missing = []
        for name, resolution in resolutions.items():
            if resolution == "accept-missing":
                missing.append(name)
            elif resolution == "accept-edit":
                changes += _accept_edit(name, source, rows)
            else:
                changes += _resolve_one(name, files.get(name), resolution, rows)
        if missing:  # This comes last, because the same request may record the squashed migration as applied.
            rows_by_id = {row.id: row for row in (*rows, *changes)}
            changes += _accept_missing(missing, source, list(rows_by_id.values()))
        await database.create_history(table)
        await database.save_history(table, changes)


async def record_corrections(database: Database, source: MigrationSource) -> None:
    """Save what a plan assumes about corrected failures, so that Prisma agrees. The caller holds the deploy lock."""
    table = HISTORY_TABLES[source.tool]
    rows = await database.read_history(table) or ()
    if changes := set(with_corrections(source, rows)).difference(rows):
        await database.save_history(table, list(changes))


def _resolve_one(
    name: str, file: MigrationFile | None, resolution: Resolution, history: Sequence[HistoryRow]
) -> list[HistoryRow]:
    rows = [row for row in history if row.migration_name == name]
    current = [row for row in rows if row.rolled_back_at is None]
    changes = [replace(row, rolled_back_at=now()) for row in current if row.finished_at is None]
    has_finished_row = any(row.finished_at is not None for row in current)
    is_applied = has_finished_row and (file is None or file.runs_once or resolution == "pending")
    if is_applied and (resolution != "rolled-back" or not changes):
        raise _not_resolvable(f"Migration {name} is already applied. To undo it, write a new migration.")
    if resolution == "rolled-back":
        if not rows:
            raise _not_resolvable(f"The history has no failed migration named {name}.")
        return changes
    if file is None:
        raise _not_resolvable(f"The directory has no migration named {name}.")
    row = new_row(file)
    if resolution == "pending":
        return [*changes, replace(row, rolled_back_at=row.started_at, logs=MARKED_PENDING)]
    return [*changes, replace(row, finished_at=row.started_at, logs="")]


def _accept_edit(name: str, source: MigrationSource, history: Sequence[HistoryRow]) -> list[HistoryRow]:
    selected = select_files(source, history)
    state = next((status.state for status in compare(selected, history) if status.name == name), None)
    if state == "Applied":
        return []
    if state != "Changed":
        raise _not_resolvable(f"{name} is not an applied migration whose file has changed.")
    file = next(file for file in selected.files if file.name == name)
    return [with_accepted_edit(row, file) for row in _applied_rows([name], history)]


def _accept_missing(names: Sequence[str], source: MigrationSource, history: Sequence[HistoryRow]) -> list[HistoryRow]:
    statuses = compare(select_files(source, history), history)
    states = {status.name: status.state for status in statuses}
    for name in names:
        if name != ALL_MISSING and states.get(name) not in ("Missing", "Applied"):
            raise _not_resolvable(f"{name} is not an applied migration whose file is missing.")
    missing = [name for name, state in states.items() if state == "Missing"]
    accepted = missing if ALL_MISSING in names else [name for name in missing if name in names]

    # Without the refusal for missing files, the next deploy would run a squashed migration on the existing tables.
    if accepted and (squashed := next((status.name for status in statuses if status.out_of_order), None)):
        step = NextStep(
            command=f"If it replaces the missing ones, add --applied {squashed}. Otherwise, first deploy it with "
            "--allow-missing.",
            resource=f"If it replaces the missing ones, first set the annotation {RESOLVE}=applied/{squashed}. "
            "Otherwise, first deploy it with allowMissing.",
        )
        raise _not_resolvable(f"Migration {squashed} is pending, although a later one is applied.", step)
    return [with_accepted_absence(row) for row in _applied_rows(accepted, history)]


def _applied_rows(names: Sequence[str], history: Sequence[HistoryRow]) -> list[HistoryRow]:
    return [row for row in history if row.migration_name in names and row.finished_at and not row.rolled_back_at]


async def adopt(
    database: Database,
    source: MigrationSource,
    *,
    up_to: str | None = None,
    table: str | None = None,
    allow_missing: bool = False,
    dry_run: bool = False,
    on_wait: Callable[[], None] = lambda: None,
) -> Adoption:
    """Copy another tool's history, or record all migrations up to `up_to`. Raises Refused.

    Existing rows stay as they are, so adopting again adds only what the other tool has applied since.
    """
    source.check_engine(database.engine)
    own_table = HISTORY_TABLES[source.tool]
    async with contextlib.nullcontext() if dry_run else database.deploy_lock(Timeouts(), on_wait):
        rows = await database.read_history(own_table) or ()
        tables = await database.read_tables()
        if up_to is None:
            history = _choose(await read_foreign_histories(database, source, tables, only=table), source, table)
            if history.unmatched and not allow_missing:
                raise Refused(
                    f"{history.table} records migrations that are not in the directory: {join_names(history.unmatched)}"
                    ". Check the directory.",
                    reason=MigrationReason.MISSING,
                    next_step=ALLOW_MISSING,
                )
        elif tables:
            history = ForeignHistory("", "", applied=_names_up_to(source, migration_name(source, up_to)))
        else:
            raise _not_resolvable("The database has no tables, so there is nothing to adopt. Check the URL, or deploy.")
        changes = _adopted_rows(source, history, rows)
        if changes and not dry_run:
            await database.create_history(own_table)
            await database.save_history(own_table, changes)
    return _summarize(source, history, rows, changes)


def _choose(histories: Sequence[ForeignHistory], source: MigrationSource, table: str | None) -> ForeignHistory:
    candidates = _likeliest(histories if table else _plausible(histories, source), source)
    if len(candidates) == 1:
        (history,) = candidates
        if history.error:
            raise Refused(f"Cannot read {history.table}. {history.error}", reason=MigrationReason.DATABASE_REFUSED)
        return history

    if histories:
        names = join_names([f"{history.table} ({history.tool})" for history in histories])
        problem = f"It is unclear which history belongs to these files: {names}."
    elif table:
        problem = f"The database has no history table of a known tool named {table}."
    else:
        problem = "The database has no history table of a known tool."
    step = NextStep(
        command="Name it with --table, or name the last applied migration with --up-to.",
        resource="Name it with adopt/TABLE, or name the last applied migration with up-to/NAME.",
    )
    raise _not_resolvable(problem, step)


def _plausible(histories: Sequence[ForeignHistory], source: MigrationSource) -> list[ForeignHistory]:
    # Only Drizzle keeps its table in another schema by default. Any other table there may be that of a tenant.
    in_usual_schema = [history for history in histories if history.in_own_schema or history.tool == "Drizzle"]
    return [history for history in in_usual_schema if history.describes(source)]


def _likeliest(histories: Sequence[ForeignHistory], source: MigrationSource) -> Sequence[ForeignHistory]:
    """Prefer histories with rows, and among these the one of the files' own tool."""
    with_rows = [history for history in histories if not history.is_empty]
    remaining = with_rows or histories
    of_own_tool = [history for history in remaining if history.in_own_schema and history.tool == source.layout]
    return of_own_tool or remaining


def _names_up_to(source: MigrationSource, last: str) -> set[str]:
    files = [file for file in source.files if file.name == last or (file.kind == "versioned" and not file.ignored)]
    names = [file.name for file in files]
    if last not in names:
        raise _not_resolvable(f"The directory has no migration named {last}.")
    return set(names[: names.index(last) + 1])


def _adopted_rows(source: MigrationSource, history: ForeignHistory, rows: Sequence[HistoryRow]) -> list[HistoryRow]:
    names = unrecorded(history, rows)
    if history.tool == "Flyway" and history.applied and not rows:  # Flyway has run its callbacks, but records none.
        names |= {file.name for file in source.files if file.kind in ("before", "after")}
    new_rows = [new_row(file) for file in source.files if file.name in names]
    return [
        replace(row, logs=history.unresolved[row.migration_name])
        if row.migration_name in history.unresolved
        else replace(row, finished_at=row.started_at, logs="")
        for row in new_rows
    ]


def _summarize(
    source: MigrationSource, history: ForeignHistory, rows: Sequence[HistoryRow], changes: Sequence[HistoryRow]
) -> Adoption:
    selected = select_files(source, [*rows, *changes])
    statuses = compare(selected, [*rows, *changes])
    applied = tuple(row.migration_name for row in changes if row.finished_at)

    warnings = [*selected.warnings, *selected.refusals]
    warnings += [f"{name} has changed since {history.tool} applied it." for name in history.changed if name in applied]
    out_of_order = [status.name for status in statuses if status.out_of_order]
    warnings += [f"{name} is pending, although a later migration is applied." for name in out_of_order]
    warnings += [f"{status.name}: {status.error}" for status in statuses if status.error]
    return Adoption(
        tool=history.tool or None,
        table=history.table or None,
        applied=applied,
        failed=tuple(status.name for status in statuses if status.state == "Failed"),
        pending=tuple(status.name for status in statuses if status.state == "Pending"),
        warnings=tuple(warnings),
    )


def _not_resolvable(message: str, step: NextStep = NO_STEP) -> Refused:
    step += NextStep(command="`matriarch migrate status` lists the migrations.")
    return Refused(message, reason=MigrationReason.NOT_RESOLVABLE, next_step=step)
