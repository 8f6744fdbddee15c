"""Print the results of `matriarch undo`. Row values go only to standard output."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict

from matriarch.cli.terminal import Exit, show, show_json, table
from matriarch.cli.undo_commands import restore_command, undo_command
from matriarch.cli.undo_options import UndoOptions
from matriarch.common.console import note, printable, warn
from matriarch.jobs.live_spec import UndoReport
from matriarch.reports.undo import CONFLICT_KINDS, ListedTransaction, RowSample, TransactionList, UndoResult, summarize

_MAX_LISTED_CHANGES = 10  # of one transaction, in addition to its removals


def show_report(report: UndoReport, options: UndoOptions) -> None:
    if report.result is not None:
        _show_undo(report.result, report.samples, options.as_json)
    elif report.listing is not None:
        _show_list(report.listing, options)


def _show_list(listing: TransactionList, options: UndoOptions) -> None:
    def with_commands(entries: Sequence[ListedTransaction]) -> list[dict[str, object]]:
        return [
            asdict(entry)
            | {"undo_command": undo_command(entry, options), "restore_command": restore_command(entry, options)}
            for entry in entries
        ]

    warn(*listing.warnings)
    if options.as_json:
        single = with_commands(listing.transactions)
        runs = with_commands(listing.runs)
        show_json({"transactions": single, "runs": runs, "warnings": listing.warnings})
    elif not (entries := listing.entries):
        show("No transaction changed rows in that time. Try a longer --since.")
    else:
        rows = [row for entry in entries for row in _list_rows(entry)]
        show(table(("COMMITTED", "ID", "DATABASE", "ROWS", "LSN", "TABLES"), rows))
        _show_commands(entries, options)


def _list_rows(entry: ListedTransaction) -> list[tuple[str, ...]]:
    changes = entry.changes
    limit = len(entry.removals) + _MAX_LISTED_CHANGES
    tables = ", ".join(changes[:limit])
    if len(changes) > limit:
        tables += f" and {len(changes) - limit} more"
    row_count = f"{entry.rows}+" if entry.partial else str(entry.rows)
    details = (entry.database, row_count, entry.lsn, tables)
    if entry.commits == 1:
        return [(entry.committed, str(entry.id), *details)]
    first_line = (entry.committed, f"{entry.commits} commits", *details)
    second_line = (f"to {entry.until}", "", "", "", "", "")
    return [first_line, second_line]


def _show_commands(entries: Sequence[ListedTransaction], options: UndoOptions) -> None:
    """Print the commands for the first removal, the first run and the first single commit."""
    examples: dict[str, ListedTransaction] = {}
    for entry in entries:
        if entry.removals:
            examples.setdefault("removal", entry)
        else:
            examples.setdefault("run" if entry.commits > 1 else "commit", entry)
    for entry in examples.values():
        if entry.commits > 1:
            show(f"\nFor the {entry.commits} commits from {entry.committed}:")
        else:
            show(f"\nFor {entry.id}:")
        if command := undo_command(entry, options):
            show(printable(f"  preview the undo        {command}"))
        show(printable(f"  restore to just before  {restore_command(entry, options)}"))
    if len(entries) > len(examples):
        note("For another entry, use its ID, times or LSN. -o json has the commands for all.")


def _show_undo(result: UndoResult, samples: Sequence[RowSample], as_json: bool) -> None:
    """Print a preview or an outcome. Exit with 1 if conflicts stopped the undo."""
    if as_json:
        warn(*result.warnings)
        show_json({**asdict(result), "samples": [asdict(sample) for sample in samples]})
    else:
        _show_text(result, samples)
    if result.outcome == "Conflicts":
        raise SystemExit(Exit.DEGRADED)


def _show_text(result: UndoResult, samples: Sequence[RowSample]) -> None:
    if result.tables:
        period = f"from {result.committed} to {result.until}" if result.until else f"at {result.committed}"
        show(printable(f"{result.subject.capitalize()} in {result.database}, committed {period}"))
        rows = [
            (counts.table, str(counts.inserted), str(counts.updated), str(counts.deleted)) for counts in result.tables
        ]
        show(table(("TABLE", "INSERTED", "UPDATED", "DELETED"), rows) + "\n")
    if result.outcome == "Previewed":
        _show_rows("Rows to revert", [sample for sample in samples if not sample.conflict], result.reverted)
    if result.conflicts:
        rows = [
            (conflict.table, str(conflict.rows), f"{conflict.kind}: {CONFLICT_KINDS[conflict.kind]}", conflict.subject)
            for conflict in result.conflicts
        ]
        show(table(("TABLE", "ROWS", "CONFLICT", "COLUMNS OR CONSTRAINT"), rows) + "\n")
        _show_rows("Rows with conflicts", [sample for sample in samples if sample.conflict], result.conflicting_rows)
    if result.unchanged:
        show(f"Rows that are already as they were before: {result.unchanged}")
    show(summarize(result))
    warn(*result.warnings)
    if result.has_taken_keys:
        return
    if result.conflicts and result.outcome != "Applied":
        note("Resolve the conflicts, or revert everything else with --apply --skip-conflicts.")
        note("An undo is applied only once, so repeating it does not revert skipped rows.")
    elif result.outcome == "Previewed":
        note("Add --apply to revert.")


def _show_rows(title: str, samples: Sequence[RowSample], total: int) -> None:
    if not samples:
        return
    show(f"{title} ({len(samples)} of {total}; see --limit):" if len(samples) < total else f"{title}:")
    for sample in samples:
        conflict = f": {sample.conflict} ({sample.subject})" if sample.conflict else ""
        show(printable(f"  {sample.table} {_values(sample.key)}{conflict}"))
        show(f"    before  {_values(sample.before)}\n    after   {_values(sample.after)}")
        if sample.now != sample.after:
            show(f"    now     {_values(sample.now)}")
    show("")


def _values(row: Mapping[str, str | None] | None) -> str:
    if row is None:
        return "no row"
    return printable(", ".join(f"{name}=NULL" if value is None else f"{name}={value!r}" for name, value in row.items()))
