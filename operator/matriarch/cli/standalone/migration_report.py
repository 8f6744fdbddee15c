"""Format migration plans and rehearsals as text. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from matriarch.cli.terminal import table
from matriarch.common.console import ago, printable
from matriarch.migrations.history import MigrationStatus
from matriarch.migrations.lint import Finding
from matriarch.migrations.plan import Plan

if TYPE_CHECKING:
    from matriarch.migrations.rehearsal import Rehearsal

REHEARSAL_COLUMNS = ("REHEARSED", "DURATION", "STRONGEST LOCK", "CHANGED", "LOST")
_MAX_LISTED_APPLIED = 10  # applied migrations that the status lists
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
    return "\n".join([listing, "", *format_findings(plan), summary])


def _note(migration: MigrationStatus) -> str:
    if migration.out_of_order:
        return "out of order: a later migration is already applied"
    return migration.error or _NOTES.get(migration.state) or ago(migration.applied_at or "")


def describe_finding(finding: Finding) -> str:
    return printable(f"{_KINDS[finding.kind]}: {finding.migration}, line {finding.line}: {finding.message}")


def format_findings(plan: Plan) -> Iterator[str]:
    for finding in plan.findings:
        yield describe_finding(finding)
        yield printable(f"    {finding.statement}")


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
    rows = []
    for migration in rehearsal.migrations:
        lock = migration.lock
        strongest_lock = "none" if lock is None else lock.description
        unknown = [f"unknown for {name}, which cannot be read" for name in migration.not_compared]
        lost = "; ".join([*migration.describe_lost(), *unknown]) or "nothing"
        changed = "; ".join(migration.describe_changed()) or ("unknown" if unknown else "none")
        rows.append((migration.name, f"{migration.seconds:.2f} s", strongest_lock, changed, lost))
    if rehearsal.failure is not None:
        rows.append((rehearsal.failure.migration, "failed", "", "", ""))
    return rows


def format_rehearsal(rehearsal: Rehearsal) -> str:
    warnings = [
        printable(f"warning: {migration.name}: {text}")
        for migration in rehearsal.migrations
        for text in migration.warnings
    ]
    return "\n".join([table(REHEARSAL_COLUMNS, rehearsal_rows(rehearsal)), _COMPARED, *warnings])
