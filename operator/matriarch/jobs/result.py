"""The result that a Job reports to the controller. `spec.py` defines the Job's input.

A Job writes a Result to /dev/termination-log and sets its exit code.
"""

from __future__ import annotations

import dataclasses
import json
from typing import Literal

import msgspec

from matriarch.common.errors import Blame
from matriarch.common.reasons import Reason
from matriarch.common.records import Record, always_written, without_defaults
from matriarch.decide.backup.failed_checks import blames_backup
from matriarch.decide.public_errors import JOB_LOG, public_message
from matriarch.decide.restore.predecessor import SearchResult
from matriarch.jobs.comparison_spec import Comparison
from matriarch.jobs.drill_spec import DrillResult
from matriarch.jobs.locate_spec import Located
from matriarch.jobs.migration_spec import MigrationResult, shortened
from matriarch.jobs.shipping_spec import ShippedResult
from matriarch.jobs.spec import Exit
from matriarch.postgres.failure_causes import blame_for
from matriarch.repository.spec import KnownManifest

TERMINATION_LOG = "/dev/termination-log"
MAX_DEFECTS = 12
RESULT_LIMIT = 4096  # bytes of a termination message that the kubelet keeps
UNKNOWN_TASK = "list"
"""`Result.task` when the payload could not be read."""
_RUN_USERS_SQL = ("migrate", "rehearse", "drill")


class DatabaseResult(Record, kw_only=True):
    name: str
    owner: str
    size: int  # bytes, as reported by pg_database_size
    preloads: tuple[str, ...] = ()  # its extensions that need a preloaded library


class PhysicalResult(Record, kw_only=True):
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


class BackupResult(Record, kw_only=True):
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
    bookkeeping_rows: int = 0  # those of `rows` that every new database has
    physical: PhysicalResult | None = None
    folder: str | None = None  # set by a check: the cluster's folder in the store
    database_count: int | None = None  # exact, whereas `databases` can be cut

    @property
    def suspect(self) -> bool:
        """Whether pages failed their checksum. Such a backup is kept, but never counts as good."""
        return self.physical is not None and self.physical.pages == "suspect"


class RestoreResult(Record, kw_only=True, omit_defaults=True):
    backup_id: str
    backup_name: str
    databases: tuple[str, ...]
    tables: int  # tables whose row count and hash matched the manifest
    rows: int
    sequences: int
    amcheck: bool
    already_done: bool = always_written(default=False)  # an earlier attempt with this restore_id made the switch
    kept: tuple[str, ...] = always_written(default=())  # the new names of replaced databases that were kept
    subscriptions: str = ""  # readable list of subscriptions restored as disabled
    own: bool = False  # the backup is of this server, so they keep their slot names
    left: str = ""  # readable list of subscriptions only in `kept` databases
    unsaved: str = ""  # readable list of `kept` databases that no backup fully covers
    superusers: tuple[str, ...] = ()  # created by this restore
    roles_without_password: tuple[str, ...] = ()  # created by this restore
    schemas: tuple[str, ...] = ()  # without a superuser: the restored schemas
    kept_schemas: tuple[str, ...] = ()  # without a superuser: the replaced rows
    state_time: str | None = None  # SQLite: of the state that was reached, RFC 3339


class RecoverResult(Record, kw_only=True, omit_defaults=True):
    """The recovered data on the volume. LSNs are in PostgreSQL's text format, and times are RFC 3339 in UTC."""

    backup_name: str
    system_identifier: str  # newly generated, because the copy is a separate database system
    timeline: int
    lsn: str  # where replay ended
    last_commit: str | None  # commit time of the last replayed transaction; None if there was none
    archived_until: str  # when the store received the newest WAL that follows the backup
    size: int  # bytes of the backup's files
    wal: int  # bytes replayed
    reused: int = always_written(default=0)  # bytes copied from the data being replaced instead of downloaded
    subscriptions: str = ""  # readable list of subscriptions that were disabled
    own: bool = False  # the backup is of this cluster, so they keep their slot names
    architecture: str | None = None  # of the node that recovered the data
    backup_architecture: str | None = None
    closed_by_import: str = ""  # the names of such databases
    not_restored: str = ""  # a warning about later writes in the store
    idle_until: str | None = None  # the source had no unarchived write before then


class GapResult(Record, kw_only=True):
    """A gap in a WAL archive; see `decide.restore.wal_gaps.WalGap`. Times are RFC 3339 in UTC."""

    since: str
    until: str | None
    lacking: str


class BaseResult(Record, kw_only=True):
    """The end of a good physical backup."""

    id: str
    finished: str
    timeline: int
    lsn: str


class WalResult(Record, kw_only=True):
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
    gaps: tuple[GapResult, ...] | None = None
    """The newest gaps, oldest first. None if they were not checked or cannot be determined."""
    unsure: str | None = None  # why the gaps cannot be determined
    windows: tuple[tuple[str, str], ...] = ()  # the newest recoverable periods
    bases: tuple[BaseResult, ...] | None = None  # None if they were not checked
    oldest_backup: str | None = None  # when the oldest physical backup ended
    oldest_schedule: str | None = None


class MaintenanceResult(Record, kw_only=True):
    backups: int
    head: KnownManifest | None
    lost: tuple[str, ...] = ()
    wal: WalResult | None = None
    other_keys: dict[str, int] = msgspec.field(default_factory=dict)
    """The number of backups that need each key that the Job lacks, by key id. See `manifest_reader.count_missing_keys`.
    """
    defects: dict[str, str] | None = None
    """The kind of defect of the newest MAX_DEFECTS backups that cannot be restored, by ID. None if unchecked."""


class ExpiringBackup(Record, kw_only=True):
    """A backup that no retention rule keeps, and the time after which it may be deleted (RFC 3339, UTC)."""

    name: str
    after: str


class Result(Record, kw_only=True):
    """The content of a Job's termination log. `to_json` never exceeds RESULT_LIMIT bytes."""

    ok: bool
    task: str  # the JobSpec's task, or UNKNOWN_TASK
    reason: str  # a Reason, or one of the task's own
    message: str
    retryable: bool = False
    bad_backup: bool | None = None  # read it with `shows_bad_backup`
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
    not_restored: str = ""  # from the check of `latest`: as in RecoverResult
    comparison: Comparison | None = None
    shipped: ShippedResult | None = None
    located: Located | None = None
    predecessor: SearchResult | None = None
    latest_method: str | None = None  # a value of a Restore's `source.store.method`
    migration: MigrationResult | None = None

    def shows_bad_backup(self) -> bool:
        """Return whether the Job failed because of the backup that it read."""
        if self.bad_backup is not None:
            return self.bad_backup
        return blames_backup(self.reason, _blame_in_0_7(self.message))

    def without_row_values(self, where: str = JOB_LOG) -> Result:
        """Return the result as a status may show it. `where` names what shows the full error."""
        if self.ok or self.task not in _RUN_USERS_SQL:
            return self
        return dataclasses.replace(self, message=public_message(self.message, self.reason, where))

    def to_json(self) -> str:
        """Serialize the result, dropping warnings and shortening the message and the lists until it fits."""
        result = self
        while True:
            text = json.dumps(without_defaults(result), sort_keys=True, ensure_ascii=False)
            if len(text.encode()) <= RESULT_LIMIT:
                return text
            if result.warnings:
                result = dataclasses.replace(result, warnings=result.warnings[:-1])
            elif (
                result.migration is not None
                and (fewer := shortened(result.migration, is_rehearsal=self.task == "rehearse")) != result.migration
            ):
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
        return msgspec.json.decode(text, type=cls)


def _blame_in_0_7(message: str) -> Blame | None:
    """The image of 0.7 reports only a message, which has one of these texts or quotes PostgreSQL."""
    if "This does not show that the backup is damaged." in message:
        return "machine"
    if message.startswith(("The dump ends in the middle", "The dump contains SQL that pg_dump does not generate")):
        return "data"
    return blame_for(message)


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
