"""Print the results of `matriarch undo`. Row values go only to standard output."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict

from matriarch.cli.terminal import Exit, note, printable, show, show_json, table, warn
from matriarch.reports.undo import CONFLICT_KINDS, ListedTransaction, RowSample, TransactionList, UndoResult, summarize


def show_transactions(listing: TransactionList, as_json: bool) -> None:
    warn(*listing.warnings)
    if as_json:
        show_json(asdict(listing))
    elif not listing.transactions:
        show("No transaction changed rows in that time. Try a longer --since.")
    else:
        rows = [
            (each.committed, str(each.id), each.database, f"{each.rows}{'+' if each.partial else ''}", _changes(each))
            for each in listing.transactions
        ]
        show(table(("COMMITTED", "ID", "DATABASE", "ROWS", "TABLES"), rows))
        note("Preview an undo with --transaction ID.")


def _changes(transaction: ListedTransaction) -> str:
    parts = ["drops, truncates or rewrites a relation"] if transaction.drops_files else []
    for each in transaction.tables:
        counts = {"inserted": each.inserted, "updated": each.updated, "deleted": each.deleted}
        parts.append(f"{each.table} ({', '.join(f'{count} {verb}' for verb, count in counts.items() if count)})")
    return ", ".join(parts[:5]) + (f" and {len(parts) - 5} more" if len(parts) > 5 else "")


def show_undo(result: UndoResult, samples: Sequence[RowSample], as_json: bool) -> None:
    """Print a preview or an outcome. Exit with 1 if conflicts stopped the undo."""
    warn(*result.warnings)
    if as_json:
        show_json({**asdict(result), "samples": [asdict(sample) for sample in samples]})
    else:
        _show_text(result, samples)
    if result.outcome == "Conflicts":
        raise SystemExit(Exit.DEGRADED)


def _show_text(result: UndoResult, samples: Sequence[RowSample]) -> None:
    if result.tables:
        show(printable(f"Transaction {result.transaction} in {result.database}, committed at {result.committed}"))
        rows = [(each.table, str(each.inserted), str(each.updated), str(each.deleted)) for each in result.tables]
        show(table(("TABLE", "INSERTED", "UPDATED", "DELETED"), rows) + "\n")
    if result.outcome == "Previewed":
        _show_rows("Rows to revert", [sample for sample in samples if not sample.conflict], result.reverted)
    if result.conflicts:
        rows = [(c.table, str(c.rows), f"{c.kind}: {CONFLICT_KINDS[c.kind]}", c.subject) for c in result.conflicts]
        show(table(("TABLE", "ROWS", "CONFLICT", "COLUMNS OR CONSTRAINT"), rows) + "\n")
        _show_rows("Rows with conflicts", [sample for sample in samples if sample.conflict], result.conflicting_rows)
    if result.unchanged:
        show(f"Rows that are already as they were before: {result.unchanged}")
    show(summarize(result))
    if result.conflicts and result.outcome != "Applied":
        note("Resolve the conflicts, or revert everything else with --apply --skip-conflicts.")
        note("A transaction is undone only once, so a later run does not revert skipped rows.")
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
    return printable(", ".join(f"{name}={'NULL' if value is None else repr(value)}" for name, value in row.items()))
