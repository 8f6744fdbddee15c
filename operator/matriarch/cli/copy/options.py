"""The options of `copy`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli.options import Name, Namespace, StoreOptions, Unencrypted, Yes


@dataclass(frozen=True, kw_only=True, repr=False)
class CopyOptions(StoreOptions):
    name: Name = None
    url: Annotated[str | None, typer.Option("--url", help="The source: postgresql://… or file:./prod.db.")] = None
    backup_id: Annotated[
        str | None, typer.Option("--backup", help="Copy this backup: name, ID, backup-DATE-IDPREFIX, or latest.")
    ] = None
    to: Annotated[str, typer.Option("--to", help="The copy: postgresql://owner@host/database or file:./dev.db.")]
    scrub: Annotated[
        Path | None, typer.Option("--scrub", metavar="FILE", help="SQL to run before the copy becomes readable.")
    ] = None
    strict_scrub: Annotated[
        bool, typer.Option("--strict-scrub", help="Fail if replaced values remain. This is the default.")
    ] = False
    allow_remaining: Annotated[
        list[str] | None,
        typer.Option("--allow-remaining", metavar="TABLE.COLUMN", help="Accept replaced values in this column."),
    ] = None
    database: Annotated[
        str | None, typer.Option("--database", "-d", help="The database to copy, if the source has several.")
    ] = None
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be copied and replaced.")] = False
    yes: Yes = False
    allow_unencrypted: Unencrypted = False
    scratch: Annotated[
        Path | None, typer.Option("--scratch", help="Directory with space for the data. Defaults to the temporary one.")
    ] = None
    namespace: Namespace = None

    @property
    def reads_backup(self) -> bool:
        return self.store is not None or self.backup_id is not None
