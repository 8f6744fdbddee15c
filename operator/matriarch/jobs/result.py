"""The result that a Job reports to the controller. `spec.py` defines the Job's input.

A Job writes a Result to /dev/termination-log and sets its exit code. This module uses only the standard library, so
that both the controller and the Job can import it.
"""

from __future__ import annotations

import dataclasses
import json
from dataclasses import dataclass, field
from typing import Literal

from matriarch.common.jsonclass import LEFT_OUT, decode, encode
from matriarch.common.reasons import Reason
from matriarch.decide.public_errors import JOB_LOG, public_message
from matriarch.decide.restore.predecessor import SearchResult
from matriarch.jobs.comparison_spec import Comparison
from matriarch.jobs.drill_spec import DrillResult
from matriarch.jobs.litestream import ShippedResult
from matriarch.jobs.locate_spec import Located
from matriarch.jobs.migration_spec import MigrationResult, shortened
from matriarch.jobs.spec import Exit
from matriarch.repository.spec import KnownManifest

TERMINATION_LOG = "/dev/termination-log"
MAX_DEFECTS = 12
RESULT_LIMIT = 4096  # bytes of a termination message that the kubelet keeps
UNKNOWN_TASK = "list"
"""`Result.task` when the payload could not be read. Controllers of 0.3.0 expect this value."""
_RUN_USERS_SQL = ("migrate", "rehearse", "drill")


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseResult:
    name: str
    owner: str
    size: int  # bytes, as reported by pg_database_size
    preloads: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)  # its extensions that need a preloaded library


@dataclass(frozen=True, slots=True, kw_only=True)
class PhysicalResult:
    """The fields specific to a physical backup. LSNs are in PostgreSQL's text format."""

    start_lsn: str
    files: int
    pages: Literal["passed", "suspect", "off"]  # off: the server has data checksums disabled
    pages_checked: int
    bad_pages: int
    type: Literal["full", "incremental"] = "full"
    parent: str | None = None  # id of the parent backup
    increments: int = 0  # incremental backups in the chain, including this one
    full_because: str | None = None  # why a requested incremental backup became a full one; at most 300 characters
    whole_size: int | None = None  # bytes of all files, including data inherited from parent backups


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupResult:
    """One complete backup, as reported in a Backup's status. Sizes are in bytes, and times are RFC 3339 in UTC."""

    id: str  # random part of the name, e.g. k3vq7m2xw4
    name: str  # backup-2024-01-15T02:00:00.000Z-k3vq7m2xw4.sql.gz.enc
    sequence: int
    started: str
    finished: str
    size: int  # size of the SQL text, or of all files
    stored_size: int
    location: str  # URL of the first data object (s3://bucket/prefix/logical/…), or of a physical backup's map
    sha256: str  # checksum of that object as stored
    manifest: str  # object key of the manifest
    manifest_sha256: str  # kept outside the store to detect a rollback or tampering
    encrypted: bool
    key_id: str | None
    server_version: str
    system_identifier: str
    timeline: int
    snapshot_lsn: str
    source: Literal["primary", "standby"]
    instance: str | None  # the instance that was read, if known
    databases: tuple[DatabaseResult, ...]
    tables: int
    rows: int
    bookkeeping_rows: int = field(default=0, metadata=LEFT_OUT)  # those of `rows` that every new database has
    physical: PhysicalResult | None = None
    folder: str | None = field(default=None, metadata=LEFT_OUT)  # set by a check: the cluster's folder in the store
    database_count: int | None = field(default=None, metadata=LEFT_OUT)  # exact, whereas `databases` can be cut

    @property
    def suspect(self) -> bool:
        """Whether pages failed their checksum. Such a backup is kept, but never counts as good."""
        return self.physical is not None and self.physical.pages == "suspect"


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreResult:
    backup_id: str
    backup_name: str
    databases: tuple[str, ...]
    tables: int  # tables whose row count and hash matched the manifest
    rows: int
    sequences: int
    amcheck: bool
    already_done: bool = False  # an earlier attempt with this restore_id made the switch, so this one did nothing
    kept: tuple[str, ...] = ()  # the new names of the replaced databases that were kept
    subscriptions: str = field(default="", metadata=LEFT_OUT)  # readable list of subscriptions restored as disabled
    own: bool = field(default=False, metadata=LEFT_OUT)  # the backup is of this server, so they keep their slot names
    left: str = field(default="", metadata=LEFT_OUT)  # readable list of subscriptions only in `kept` databases
    unsaved: str = field(default="", metadata=LEFT_OUT)  # readable list of `kept` databases that no backup fully covers
    superusers: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)  # created by this restore
    roles_without_password: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)  # created by this restore
    schemas: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)  # without a superuser: the restored schemas
    kept_schemas: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)  # without a superuser: the replaced rows
    state_time: str | None = field(default=None, metadata=LEFT_OUT)  # SQLite: of the state that was reached, RFC 3339


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoverResult:
    """The recovered data on the volume. LSNs are in PostgreSQL's text format, and times are RFC 3339 in UTC."""

    backup_name: str
    system_identifier: str  # newly generated, because the copy is a separate database system
    timeline: int
    lsn: str  # where replay ended
    last_commit: str | None  # commit time of the last replayed transaction; None if there was none
    archived_until: str  # when the store received the newest WAL that follows the backup
    size: int  # bytes of the backup's files
    wal: int  # bytes replayed
    reused: int = 0  # bytes copied from the data being replaced instead of downloaded
    subscriptions: str = field(default="", metadata=LEFT_OUT)  # readable list of subscriptions that were disabled
    own: bool = field(default=False, metadata=LEFT_OUT)  # the backup is of this cluster, so they keep their slot names
    architecture: str | None = field(default=None, metadata=LEFT_OUT)  # of the node that recovered the data
    backup_architecture: str | None = field(default=None, metadata=LEFT_OUT)
    closed_by_import: str = field(default="", metadata=LEFT_OUT)  # the names of such databases
    not_restored: str = field(default="", metadata=LEFT_OUT)  # a warning about later writes in the store
    idle_until: str | None = field(default=None, metadata=LEFT_OUT)  # the source had no unarchived write before then


@dataclass(frozen=True, slots=True, kw_only=True)
class GapResult:
    """A gap in a WAL archive; see `decide.restore.wal_gaps.WalGap`. Times are RFC 3339 in UTC."""

    since: str
    until: str | None
    lacking: str


@dataclass(frozen=True, slots=True, kw_only=True)
class BaseResult:
    """The end of a good physical backup."""

    id: str
    finished: str
    timeline: int
    lsn: str


@dataclass(frozen=True, slots=True, kw_only=True)
class WalResult:
    """The findings of a WAL archive check, and the expiry step that it took."""

    step: str  # a value of decide.backup.wal_retention.WalRetentionStep
    going: int  # files that are no longer needed
    going_bytes: int
    deleted: int
    deleted_bytes: int
    kept: int
    kept_bytes: int
    before: str | None  # LSN up to which files may be deleted
    because: str  # what requires the remaining files
    again: str | None  # when expiry continues, RFC 3339
    frozen: str | None
    newest: str | None  # name of the newest segment
    gaps: tuple[GapResult, ...] | None = field(default=None, metadata=LEFT_OUT)
    """The newest gaps, oldest first. None if they were not checked, as in an older image, or cannot be determined."""
    unsure: str | None = field(default=None, metadata=LEFT_OUT)  # why the gaps cannot be determined
    windows: tuple[tuple[str, str], ...] = field(default=(), metadata=LEFT_OUT)  # the newest recoverable periods
    bases: tuple[BaseResult, ...] | None = field(default=None, metadata=LEFT_OUT)  # None from an older image
    oldest_backup: str | None = field(default=None, metadata=LEFT_OUT)  # when the oldest physical backup ended
    oldest_schedule: str | None = field(default=None, metadata=LEFT_OUT)


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceResult:
    backups: int
    head: KnownManifest | None
    lost: tuple[str, ...] = ()
    wal: WalResult | None = None
    other_keys: dict[str, int] = field(default_factory=dict)
    """The number of backups that need each key that the Job lacks, by key id. See `manifest_reader.count_missing_keys`.
    """
    defects: dict[str, str] | None = field(default=None, metadata=LEFT_OUT)
    """The kind of defect of the newest MAX_DEFECTS backups that cannot be restored, by ID. None from an older image."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpiringBackup:
    """A backup that no retention rule keeps, and the time after which it may be deleted (RFC 3339, UTC)."""

    name: str
    after: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The content of a Job's termination log. `to_json` never exceeds RESULT_LIMIT bytes."""

    ok: bool
    task: str  # the JobSpec's task, or UNKNOWN_TASK
    reason: str  # a Reason, or one of the task's own
    message: str
    retryable: bool = False
    backup: BackupResult | None = None
    restore: RestoreResult | None = None
    recover: RecoverResult | None = None
    drill: DrillResult | None = None
    deleted: tuple[str, ...] = ()  # backup ids, at most 100 per run
    backups: int | None = None  # complete backups in the store
    warnings: tuple[str, ...] = ()
    tend: MaintenanceResult | None = None
    going: tuple[ExpiringBackup, ...] = ()  # the backups that expire next, soonest first; may be truncated
    going_count: int | None = None  # the total number of expiring backups
    not_restored: str = field(default="", metadata=LEFT_OUT)  # from the check of `latest`: as in RecoverResult
    comparison: Comparison | None = field(default=None, metadata=LEFT_OUT)
    shipped: ShippedResult | None = field(default=None, metadata=LEFT_OUT)
    located: Located | None = field(default=None, metadata=LEFT_OUT)
    predecessor: SearchResult | None = field(default=None, metadata=LEFT_OUT)
    migration: MigrationResult | None = field(default=None, metadata=LEFT_OUT)

    def without_row_values(self, where: str = JOB_LOG) -> Result:
        """Return the result as a status may show it. `where` names what shows the full error."""
        if self.ok or self.task not in _RUN_USERS_SQL:
            return self
        return dataclasses.replace(self, message=public_message(self.message, self.reason, where))

    def to_json(self) -> str:
        """Serialize the result, dropping warnings and shortening the message and the lists until it fits."""
        result = self
        while True:
            text = json.dumps(encode(result), sort_keys=True, ensure_ascii=False)
            if len(text.encode()) <= RESULT_LIMIT:
                return text
            if result.warnings:
                result = dataclasses.replace(result, warnings=result.warnings[:-1])
            elif result.migration is not None and (fewer := shortened(result.migration)) != result.migration:
                result = dataclasses.replace(result, migration=fewer)
            elif len(result.message) > 500:
                result = dataclasses.replace(result, message=result.message[:499] + "…")
            elif result.going:
                result = dataclasses.replace(result, going=result.going[: len(result.going) // 2])
            elif result.deleted:
                result = dataclasses.replace(result, deleted=result.deleted[: len(result.deleted) // 2])
            elif (backup := result.backup) is not None and backup.databases:
                result = dataclasses.replace(result, backup=dataclasses.replace(backup, databases=()))
            elif (seen := result.tend) is not None and len(seen.lost) > 1:
                result = dataclasses.replace(result, tend=dataclasses.replace(seen, lost=seen.lost[:-1]))
            elif (restore := result.restore) is not None and (restore.databases or restore.kept):
                result = dataclasses.replace(result, restore=dataclasses.replace(restore, databases=(), kept=()))
            else:
                return dataclasses.replace(result, message=result.message[:100]).to_json()

    @classmethod
    def from_json(cls, text: str) -> Result:
        return decode(cls, json.loads(text))


def exit_code(result: Result) -> Exit:
    """Return the exit code, which the Job's podFailurePolicy matches on."""
    if result.ok:
        return Exit.OK
    if result.reason == Reason.CANCELLED:
        return Exit.CANCELLED
    if result.reason == Reason.INTERNAL:
        return Exit.UNEXPECTED
    if result.retryable:
        return Exit.RETRY
    return Exit.CORRUPT if result.reason in _CORRUPT else Exit.REFUSED


_CORRUPT = {
    Reason.OBJECT_CORRUPT,
    Reason.OBJECT_MISSING,
    Reason.MANIFEST_CORRUPT,
    Reason.RESTORE_FAILED,
    Reason.VERIFICATION_FAILED,
    Reason.EMPTY_BACKUP,
}
