"""Format migration plans and rehearsals as text. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from matriarch.cli.terminal import table
from matriarch.common.console import ago, printable
from matriarch.common.plural import counted
from matriarch.migrations.history import MigrationStatus
from matriarch.migrations.lint import Finding
from matriarch.migrations.plan import Plan

if TYPE_CHECKING:
    from matriarch.migrations.rehearsal import Rehearsal, RehearsedMigration

REHEARSAL_COLUMNS = ("REHEARSED", "DURATION", "STRONGEST LOCK", "CHANGED", "LOST")
_MAX_LISTED_APPLIED = 10  # applied migrations that the status lists
_MAX_UNEVENTFUL = 3  # rehearsed migrations that get a row although they neither changed nor lost anything
_MAX_LINE_NUMBERS = 5  # of a group of findings
_COMPARED = "Compared: the rows and constraints from before the deploy, and the triggers of rebuilt tables."
_KINDS = {"Destructive": "destructive", "Locking": "locks a table", "NotAtomic": "not atomic", "MayFail": "may fail"}
_NOTES = {"Changed": "the file differs from what was applied", "Missing": "applied, but not in the directory"}


def format_status(plan: Plan) -> str:
    if not plan.migrations:
        return "There are no migrations."
    older = set(plan.names("Applied")[:-_MAX_LISTED_APPLIED])
    listed = [migration for migration in plan.migrations if migration.name not in older]
    rows = [(migration.name, migration.state, _note(migration)) for migration in listed]
    collapsed = [(f"({len(older)} earlier)", "Applied", "")] if older else []
    counts = Counter(migration.state.lower() for migration in plan.migrations)
    summary = ", ".join(f"{count} {state}" for state, count in counts.items()) + "."
    if plan.up_to_date:
        summary += " The database is up to date."
    listing = table(("MIGRATION", "STATE", "NOTE"), [*collapsed, *rows])
    return "\n".join([listing, "", *_each_finding(plan), summary])


def _note(migration: MigrationStatus) -> str:
    if migration.out_of_order:
        return "out of order: a later migration is already applied"
    return migration.error or _NOTES.get(migration.state) or ago(migration.applied_at or "")


def _each_finding(plan: Plan) -> Iterator[str]:
    for finding in plan.findings:
        yield _describe_group([finding])
        yield printable(f"    {finding.statement}")


def format_findings(findings: Iterable[Finding]) -> list[str]:
    """Return one line for each kind of finding about a migration's data, and one for each other rule."""
    groups: dict[tuple[str, str], list[Finding]] = {}
    for finding in findings:
        subject = finding.migration if finding.concerns_data else finding.rule
        groups.setdefault((finding.kind, subject), []).append(finding)
    return [_describe_group(group) for group in groups.values()]


def _describe_group(group: Sequence[Finding]) -> str:
    first = group[0]
    if first.kind == "MayFail" and len(group) > 1:
        columns = ", ".join(column for finding in group for column in finding.objects)
        message = f"Adds required columns without a default, which fails if their table has rows: {columns}."
    else:
        message = " ".join(dict.fromkeys(finding.message for finding in group))
    return printable(f"{_KINDS[first.kind]}: {_places(group)}: {message}")


def _places(group: Sequence[Finding]) -> str:
    """Name the lines of the first migration, and count the other statements."""
    first = group[0].migration
    lines = list(dict.fromkeys(str(finding.line) for finding in group if finding.migration == first))
    listed = lines[:_MAX_LINE_NUMBERS]
    places = f"{first}, {'line' if len(listed) == 1 else 'lines'} {', '.join(listed)}"
    statements = {(finding.migration, finding.line) for finding in group}
    if more := len(statements) - len(listed):
        places += f", and {more} more"
    if (migrations := len({finding.migration for finding in group})) > 1:
        places += f" in {migrations} migrations"
    return places


def format_history_warnings(plan: Plan) -> Iterator[str]:
    for migration in plan.migrations:
        if migration.out_of_order or migration.state == "Missing":
            yield printable(f"warning: {migration.name} is {_note(migration)}")


def format_invalid_indexes(names: Sequence[str]) -> Iterator[str]:
    for name in names:
        yield printable(
            f"warning: index {name} is invalid, so queries do not use it. "
            f"Rebuild it with REINDEX INDEX CONCURRENTLY {name}, or drop it."
        )


def rehearsal_rows(rehearsal: Rehearsal) -> Sequence[Sequence[str]]:
    """List the migrations that affected data first. Of many others, list the slowest, which hold locks longest."""
    rows = [_rehearsal_row(migration) for migration in rehearsal.migrations if _affects_data(migration)]
    if rehearsal.failure is not None:
        rows.append((rehearsal.failure.migration, "failed", "", "", ""))

    uneventful = [migration for migration in rehearsal.migrations if not _affects_data(migration)]
    if len(uneventful) <= _MAX_UNEVENTFUL + 1:  # A summary of one migration would save no row.
        return [*rows, *map(_rehearsal_row, uneventful)]
    uneventful.sort(key=lambda migration: migration.seconds, reverse=True)
    rows += map(_rehearsal_row, uneventful[:_MAX_UNEVENTFUL])
    faster = uneventful[_MAX_UNEVENTFUL:]
    seconds = sum(migration.seconds for migration in faster)
    return [*rows, (f"({counted(len(faster), 'faster migration')})", f"{seconds:.2f} s", "", "none", "nothing")]


def _affects_data(migration: RehearsedMigration) -> bool:
    return bool(migration.describe_lost() or migration.describe_changed() or migration.not_compared)


def _rehearsal_row(migration: RehearsedMigration) -> tuple[str, ...]:
    strongest_lock = "none" if migration.lock is None else migration.lock.description
    unknown = [f"unknown for {name}, which cannot be read" for name in migration.not_compared]
    lost = "; ".join([*migration.describe_lost(), *unknown]) or "nothing"
    changed = "; ".join(migration.describe_changed()) or ("unknown" if unknown else "none")
    return migration.name, f"{migration.seconds:.2f} s", strongest_lock, changed, lost


def format_rehearsal(rehearsal: Rehearsal) -> str:
    warnings = [
        printable(f"warning: {migration.name}: {text}")
        for migration in rehearsal.migrations
        for text in migration.warnings
    ]
    return "\n".join([table(REHEARSAL_COLUMNS, rehearsal_rows(rehearsal)), _COMPARED, *warnings])
