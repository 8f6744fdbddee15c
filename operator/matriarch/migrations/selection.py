"""Decide which files of a folder count for one database, and what to report about the others. Pure.

Matriarch before 0.4 silently skipped subfolders and code migrations. The owner of a database that it migrated may have
applied those files by hand, or may not want them. There they only warn, until `resolve` puts them into the history.
The files that it did run keep their meaning on such a database.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from matriarch.common.errors import NextStep
from matriarch.decide.migration.advice import RESOLVE
from matriarch.migrations.history import HistoryRow, written_before_0_4
from matriarch.migrations.source import MigrationFile, MigrationSource

_DECIDE = NextStep(
    command="Use `matriarch migrate resolve` with --applied if the database contains it, or with --pending to let it "
    "run.",
    resource=f"Set the annotation {RESOLVE} to applied/NAME if the database contains it, or to pending/NAME to let it "
    "run.",
)


def select_files(source: MigrationSource, rows: Sequence[HistoryRow]) -> MigrationSource:
    """Return the source as it applies to a database with this history."""
    recorded = {row.migration_name for row in rows}
    old_rows = [row for row in rows if source.tool == "sql" and written_before_0_4(row)]
    ran_whole = {row.migration_name for row in old_rows if row.applied_steps_count}
    replaced = _replaced_by_baseline(source, {row.migration_name for row in rows if row.rolled_back_at is None})
    files = []
    warnings = list(source.warnings)
    for file in _as_before_0_4(source, ran_whole) if old_rows else source.files:
        cause = file.ignored
        if old_rows and file.unread_before_0_4:
            cause = "Matriarch before 0.4 skipped such files when it migrated this database"
        if cause and file.name not in recorded:
            warnings.append(source.advise(f"{file.name} is not run, because {cause}.", _DECIDE))
        elif file.name not in replaced:
            files.append(file)
        if file.has_down and file.name in ran_whole:
            warnings.append(f"Matriarch before 0.4 also ran the down section of {file.name}. Check the database.")
    if old_rows:
        return replace(source, files=tuple(files), warnings=(*warnings, *source.refusals), refusals=())
    return replace(source, files=tuple(files), warnings=tuple(warnings))


def _as_before_0_4(source: MigrationSource, ran: Collection[str]) -> Iterator[MigrationFile]:
    """Those versions had foreign keys on, and did not know Drizzle's journal."""
    has_downs = any(file.has_down for file in source.files)  # Such a folder was not written for them.
    runs_unlisted = source.layout == "Drizzle" and any(file.ignored and file.name in ran for file in source.files)
    for file in source.files:
        yield replace(
            file,
            foreign_keys=file.foreign_keys if has_downs or file.unread_before_0_4 else "on",
            ignored=None if runs_unlisted else file.ignored,
        )


def _replaced_by_baseline(source: MigrationSource, started: Collection[str]) -> set[str]:
    """A new database starts at the latest baseline migration. Return the files that this database never needs."""
    names = [file.name for file in source.files if file.runs_once]
    baselines = [file.name for file in source.files if file.kind == "baseline"]
    is_new = not set(started) - {file.name for file in source.files if not file.runs_once}
    start = next((name for name in reversed(baselines) if is_new or name in started), None)
    earlier = names[: names.index(start)] if start else []
    return {name for name in (*earlier, *baselines) if name != start and name not in started}
