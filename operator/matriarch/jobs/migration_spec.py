"""The payloads and results of a Migration's Jobs. Their field names are JSON keys."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Literal

from matriarch.common.records import Record
from matriarch.jobs.topology_spec import Topology

SEARCH_INDEXES_VARIABLE = "MATRIARCH_SEARCH_INDEXES"
"""A JSON list of `IndexedTable`. It is not in the payload, because an older image would refuse the unknown field."""


class IndexedTable(Record, kw_only=True):
    name: str  # of the SearchIndex
    schema: str
    table: str
    columns: tuple[str, ...] = ()  # empty for all
    bypass_row_security: bool = False


class MigrationOptions(Record, kw_only=True):
    tool: Literal["prisma", "sql", "command"]
    flat: bool = False  # the source is a ConfigMap, which has one file per migration and no folders
    image: str = ""  # with `tool: command`, this stands for the name of the migration
    schema: str | None = None
    source_digest: str | None = None  # refuse files other than those that were checked
    allow_destructive: tuple[str, ...] = ()
    allow_missing: bool = False
    lock_timeout: int = 10  # seconds
    statement_timeout: int = 3600  # seconds
    placeholders: dict[str, str] | None = None


class MigrateTask(Record, kw_only=True):
    """Compare the production database with the source, and optionally apply what is pending."""

    action: Literal["check", "deploy"]
    options: MigrationOptions
    sqlite_path: str | None = None  # None: PostgreSQL, with the credentials in CREDENTIALS_FOLDER
    resolve: str | None = None  # the annotation matriarch.dev/resolve, carried out before a check
    applied_before: int | None = None  # the count at the check; a retried Pod learns from it what its predecessor did
    topology: Topology | None = None  # for a multi-primary or sharded cluster


class RehearseTask(Record, kw_only=True):
    """Restore a backup into a temporary database, and apply the pending migrations there."""

    options: MigrationOptions
    backup: str
    manifest_sha256: str | None = None
    allow_unencrypted: bool = False
    database: str
    role: str
    folder: str


class HistoryResult(Record, kw_only=True):
    applied_count: int
    latest: str | None = None
    pending_count: int
    pending: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()
    rolled_back: tuple[str, ...] = ()  # those of `failed` that left nothing behind
    changed: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    out_of_order: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


class FindingResult(Record, kw_only=True):
    migration: str
    kind: Literal["Destructive", "Locking", "NotAtomic", "MayFail", "SearchIndex"]
    message: str


class TimingResult(Record, kw_only=True):
    name: str
    milliseconds: int
    lock: str | None = None
    lost: tuple[str, ...] = ()
    changed: tuple[str, ...] = ()
    not_compared: tuple[str, ...] = ()


class MigrationResult(Record, kw_only=True):
    """What a Job found or did. A result that has this part knows the state of the database, even after a failure."""

    source_digest: str | None = None
    history: HistoryResult | None = None  # None with `tool: command`, whose history we cannot read
    findings: tuple[FindingResult, ...] = ()
    timings: tuple[TimingResult, ...] = ()
    invalid_indexes: tuple[str, ...] = ()
    untouched: bool = False  # a failed deploy provably changed nothing
    unfinished: bool = False  # needs a deploy even if nothing is pending
    harmless: bool = False  # a check found that no rehearsal is needed
    verified_lossless: tuple[str, ...] = ()  # allowances for the deploy


def shortened(result: MigrationResult, *, is_rehearsal: bool) -> MigrationResult:
    """Drop the least important quarter of the list that takes the most space. Return `result` if all are empty.

    A deploy keeps its newest migrations, because they become the Migration's `deployHistory`.
    """
    history = result.history
    lists = {name: getattr(result, name) for name in ("findings", "timings", "invalid_indexes")}
    if history is not None:
        lists |= {
            name: getattr(history, name)
            for name in ("pending", "failed", "rolled_back", "changed", "missing", "out_of_order", "warnings")
        }
    if not any(lists.values()):  # The deploy needs this list, so it is the last to be cut.
        lists = {"verified_lossless": result.verified_lossless}
    name, entries = max(lists.items(), key=lambda item: len(repr(item[1])))
    ranked = sorted(range(len(entries)), key=lambda index: _importance(entries[index]), reverse=True)
    if name == "timings" and not is_rehearsal:
        ranked.sort(reverse=True)
    fewer: Any = tuple(entries[index] for index in sorted(ranked[: len(entries) * 3 // 4]))
    if history is not None and hasattr(history, name):
        return replace(result, history=replace(history, **{name: fewer}))
    return replace(result, **{name: fewer})


def _importance(entry: object) -> tuple[bool, int]:
    if isinstance(entry, TimingResult):
        return bool(entry.lost), entry.milliseconds
    return isinstance(entry, FindingResult) and entry.kind in ("Destructive", "SearchIndex"), 0
