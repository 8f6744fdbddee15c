"""The payloads and results of a Migration's Jobs. Their field names are JSON keys."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any, Literal

from matriarch.common.jsonclass import LEFT_OUT
from matriarch.jobs.topology_spec import Topology

SEARCH_INDEXES_VARIABLE = "MATRIARCH_SEARCH_INDEXES"
"""A JSON list of `IndexedTable`. It is not in the payload, because an older image would refuse the unknown field."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IndexedTable:
    name: str  # of the SearchIndex
    schema: str
    table: str
    columns: tuple[str, ...] = ()  # empty for all
    bypass_row_security: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class MigrationOptions:
    tool: Literal["prisma", "sql", "command"]
    flat: bool = False  # the source is a ConfigMap, which has one file per migration and no folders
    image: str = ""  # with `tool: command`, this stands for the name of the migration
    schema: str | None = None
    source_digest: str | None = None  # refuse files other than those that were checked
    allow_destructive: tuple[str, ...] = ()
    allow_missing: bool = False
    lock_timeout: int = 10  # seconds
    statement_timeout: int = 3600  # seconds
    placeholders: dict[str, str] | None = field(default=None, metadata=LEFT_OUT)


@dataclass(frozen=True, slots=True, kw_only=True)
class MigrateTask:
    """Compare the production database with the source, and optionally apply what is pending."""

    action: Literal["check", "deploy"]
    options: MigrationOptions
    sqlite_path: str | None = None  # None: PostgreSQL, with the credentials in CREDENTIALS_FOLDER
    resolve: str | None = None  # the annotation matriarch.dev/resolve, carried out before a check
    applied_before: int | None = None  # the count at the check; a retried Pod learns from it what its predecessor did
    topology: Topology | None = field(default=None, metadata=LEFT_OUT)  # for a multi-primary or sharded cluster


@dataclass(frozen=True, slots=True, kw_only=True)
class RehearseTask:
    """Restore a backup into a temporary database, and apply the pending migrations there."""

    options: MigrationOptions
    backup: str
    manifest_sha256: str | None = None
    allow_unencrypted: bool = False
    database: str
    role: str
    folder: str


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryResult:
    applied_count: int
    latest: str | None = None
    pending_count: int
    pending: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()
    changed: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    out_of_order: tuple[str, ...] = ()
    warnings: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)


@dataclass(frozen=True, slots=True, kw_only=True)
class FindingResult:
    migration: str
    kind: Literal["Destructive", "Locking", "NotAtomic", "MayFail", "SearchIndex"]
    message: str


@dataclass(frozen=True, slots=True, kw_only=True)
class TimingResult:
    name: str
    milliseconds: int
    lock: str | None = None
    lost: tuple[str, ...] = ()
    changed: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)
    not_compared: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)


@dataclass(frozen=True, slots=True, kw_only=True)
class MigrationResult:
    """What a Job found or did. A result that has this part knows the state of the database, even after a failure."""

    source_digest: str | None = None
    history: HistoryResult | None = None  # None with `tool: command`, whose history we cannot read
    findings: tuple[FindingResult, ...] = ()
    timings: tuple[TimingResult, ...] = ()
    invalid_indexes: tuple[str, ...] = ()
    untouched: bool = False  # a failed deploy provably changed nothing
    unfinished: bool = field(default=False, metadata=LEFT_OUT)  # needs a deploy even if nothing is pending
    verified_lossless: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)  # allowances for the deploy


def shortened(result: MigrationResult) -> MigrationResult:
    """Drop the least important quarter of the list that takes the most space. Return `result` if all are empty."""
    history = result.history
    lists = {name: getattr(result, name) for name in ("findings", "timings", "invalid_indexes")}
    if history is not None:
        lists |= {
            name: getattr(history, name)
            for name in ("pending", "failed", "changed", "missing", "out_of_order", "warnings")
        }
    if not any(lists.values()):  # The deploy needs this list, so it is the last to be cut.
        lists = {"verified_lossless": result.verified_lossless}
    name, entries = max(lists.items(), key=lambda item: len(repr(item[1])))
    ranked = sorted(range(len(entries)), key=lambda index: _importance(entries[index]), reverse=True)
    fewer: Any = tuple(entries[index] for index in sorted(ranked[: len(entries) * 3 // 4]))
    if history is not None and hasattr(history, name):
        return replace(result, history=replace(history, **{name: fewer}))
    return replace(result, **{name: fewer})


def _importance(entry: object) -> tuple[bool, int]:
    if isinstance(entry, TimingResult):
        return bool(entry.lost), entry.milliseconds
    return isinstance(entry, FindingResult) and entry.kind in ("Destructive", "SearchIndex"), 0
