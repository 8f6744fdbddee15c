"""The options of `matriarch undo`. `commands/backups/undo.py` checks them."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli.options import Name, Namespace, StoreOptions, WorkTimeout, Yes


@dataclass(frozen=True, kw_only=True, repr=False)
class UndoOptions(StoreOptions):
    name: Name = None
    since: Annotated[str, typer.Option(help="Start of the span: a time, or a duration such as 2h.")] = "1h"
    until: Annotated[str | None, typer.Option(help="End of the span, inclusive. Defaults to now.")] = None
    table: Annotated[list[str] | None, typer.Option(help="List or revert only this table. Can be repeated.")] = None
    database: Annotated[
        str | None,
        typer.Option("--database", "-d", help="Only this database. With --all, defaults to the application's."),
    ] = None
    whole_span: Annotated[
        bool, typer.Option("--all", help="Show what undoing the span would change. Vanished rows are reinserted.")
    ] = False
    column: Annotated[
        list[str] | None, typer.Option(help="With --all, also revert this COLUMN or TABLE.COLUMN. Can be repeated.")
    ] = None
    delete_inserted: Annotated[
        bool, typer.Option("--delete-inserted", help="With --all, also delete the rows that the span inserted.")
    ] = False
    transaction: Annotated[
        int | None, typer.Option(metavar="ID", help="Show what undoing this transaction would change.")
    ] = None
    apply: Annotated[bool, typer.Option("--apply", help="Revert, after creating a restore point.")] = False
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Change nothing. This is the default.")] = False
    yes: Yes = False
    skip_conflicts: Annotated[
        bool, typer.Option("--skip-conflicts", help="Leave conflicting values as they are, and revert the rest.")
    ] = False
    skip_table: Annotated[
        list[str] | None, typer.Option(help="Keep the transaction's changes to this table. Can be repeated.")
    ] = None
    limit: Annotated[int, typer.Option(min=1, max=10_000, help="Most transactions, rows or conflicts to show.")] = 20
    url: Annotated[str | None, typer.Option(help="A superuser's URL of the primary, without Kubernetes.")] = None
    folder: Annotated[Path | None, typer.Option("--scratch", help="Directory with space for a copy of the data.")] = (
        None
    )
    timeout: WorkTimeout = None
    namespace: Namespace = None
