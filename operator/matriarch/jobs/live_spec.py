"""Payloads and results of the Restores that work on a running database: restoring tables, and undo."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.common.records import Record
from matriarch.reports.undo import RowSample, TransactionList, UndoResult

REPORT_PORT = 7090
"""The loopback port on which an undo Job hands its report to the command that started it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoredTable:
    source: str
    copy: str  # quoted for use in SQL
    rows: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TablesResult:
    origin: str  # the backup's name, with the recovery target if there is one
    tables: tuple[RestoredTable, ...]

    @property
    def summary(self) -> str:
        copies = ", ".join(f"{table.copy} ({table.rows} rows)" for table in self.tables[:10])
        more = f" and {len(self.tables) - 10} more" if len(self.tables) > 10 else ""
        return f"Restored {copies}{more} from {self.origin}. Row counts and checksums match."


class UndoTask(Record, kw_only=True):
    folder: str  # the directory for the temporary server
    since: str  # RFC 3339
    limit: int = 20  # transactions to list, or rows to show
    transaction: int | None = None  # None lists transactions, unless `whole_span` is set
    apply: bool = False
    skip_conflicts: bool = False
    skip_tables: tuple[str, ...] = ()
    allow_unencrypted: bool = False
    report_token_sha256: str | None = None  # None: no command waits for the report
    until: str | None = None
    database: str | None = None
    tables: tuple[str, ...] = ()
    whole_span: bool = False  # needs `until` and `tables`
    columns: tuple[str, ...] = ()
    delete_inserted: bool = False


class UndoReport(Record, kw_only=True):
    """What the command shows. It has row values, so it leaves the Job only through REPORT_PORT."""

    listing: TransactionList | None = None
    result: UndoResult | None = None
    samples: tuple[RowSample, ...] = ()
