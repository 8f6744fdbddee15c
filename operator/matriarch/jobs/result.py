"""What a backup Job tells back: the other half of the contract of spec.py.

The Job answers with a Result in /dev/termination-log and with its exit code. Standard library only, so that both
sides can import it.
"""

from __future__ import annotations

import dataclasses
import json
from dataclasses import dataclass, field
from typing import Literal

from matriarch.common.jsonclass import LEFT_OUT, decode, encode
from matriarch.common.reasons import Reason
from matriarch.jobs.drill_spec import DrillResult
from matriarch.jobs.spec import Exit
from matriarch.repository.spec import KnownManifest

TERMINATION_LOG = "/dev/termination-log"
RESULT_LIMIT = 4096  # bytes; what the kubelet keeps of a termination message
UNKNOWN_TASK = "list"
"""`Result.task` when the payload could not be read. Controllers of 0.3.0 expect this value."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseResult:
    name: str
    owner: str
    size: int  # bytes in the server, as pg_database_size said


@dataclass(frozen=True, slots=True, kw_only=True)
class PhysicalResult:
    """What only a physical backup has; LSNs as PostgreSQL writes them."""

    start_lsn: str
    files: int
    pages: Literal["passed", "suspect", "off"]  # off: the server has no checksums
    pages_checked: int
    bad_pages: int
    type: Literal["full", "incremental"] = "full"
    parent: str | None = None  # id of the backup that it builds on
    increments: int = 0  # in the chain, up to this one
    full_because: str | None = None  # why it is full although an incremental one was asked for; at most 300 characters
    whole_size: int | None = None  # bytes of all files, what is inherited included


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupResult:
    """One complete backup, as status.backup of the Backup shows it. Sizes in bytes, times RFC 3339 UTC."""

    id: str  # random part of the name, e.g. k3vq7m2xw4
    name: str  # backup-2024-01-15T02:00:00.000Z-k3vq7m2xw4.sql.gz.enc
    sequence: int
    started: str
    finished: str
    size: int  # of the SQL text, or of all files
    stored_size: int
    location: (
        str  # address of the first data object: s3://bucket/prefix/logical/…; of a physical backup that of the map
    )
    sha256: str  # of that object as stored
    manifest: str  # key of the manifest
    manifest_sha256: str  # keep it: a store that was rolled back or altered is seen by it
    encrypted: bool
    key_id: str | None
    server_version: str
    system_identifier: str
    timeline: int
    snapshot_lsn: str
    source: Literal["primary", "standby"]
    instance: str | None  # of the cluster, where it is known
    databases: tuple[DatabaseResult, ...]
    tables: int
    rows: int
    physical: PhysicalResult | None = None
    folder: str | None = field(default=None, metadata=LEFT_OUT)  # a check's: where below its store the cluster's is

    @property
    def suspect(self) -> bool:
        """Pages failed their checksum: it is kept and never counts as good."""
        return self.physical is not None and self.physical.pages == "suspect"


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreResult:
    backup_id: str
    backup_name: str
    databases: tuple[str, ...]
    tables: int  # whose count and hash were equal to the manifest's
    rows: int
    sequences: int
    amcheck: bool
    already_done: bool = False  # an earlier attempt of this restore_id switched; nothing was done now
    kept: tuple[str, ...] = ()  # names under which replaced databases were kept
    subscriptions: str = field(default="", metadata=LEFT_OUT)  # that came back disabled, for people
    own: bool = field(default=False, metadata=LEFT_OUT)  # they name their slots: the backup was of this server
    left: str = field(default="", metadata=LEFT_OUT)  # subscriptions that only `kept` databases have, for people
    unsaved: str = field(default="", metadata=LEFT_OUT)  # `kept` databases of which no backup has all, for people


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoverResult:
    """What lies on the volume now. LSNs as PostgreSQL writes them, times RFC 3339 UTC."""

    backup_name: str
    system_identifier: str  # a new one: a copy is a database system of its own
    timeline: int
    lsn: str  # replayed up to here
    last_commit: str | None  # of the last transaction that was replayed; None: there was none
    archived_until: str  # when the store received the newest WAL that leads on from the backup
    size: int  # bytes of the backup's files
    wal: int  # bytes replayed
    reused: int = 0  # bytes that were taken from the data that is replaced, instead of fetched
    subscriptions: str = field(default="", metadata=LEFT_OUT)  # that were disabled, for people
    own: bool = field(default=False, metadata=LEFT_OUT)  # they name their slots: the backup was of this cluster


@dataclass(frozen=True, slots=True, kw_only=True)
class GapResult:
    """WAL that is missing in an archive: of decide.restore.wal_gaps.Hole, times RFC 3339 UTC."""

    since: str
    until: str | None
    lacking: str


@dataclass(frozen=True, slots=True, kw_only=True)
class WalResult:
    """What a look at an archive found, and what it did."""

    step: str  # of decide.backup.wal_retention.Step
    going: int  # files that nothing needs
    going_bytes: int
    deleted: int
    deleted_bytes: int
    kept: int
    kept_bytes: int
    before: str | None  # LSN up to which files may go
    because: str  # what keeps the rest
    again: str | None  # when it goes on, RFC 3339
    frozen: str | None
    newest: str | None  # segment
    gaps: tuple[GapResult, ...] | None = field(default=None, metadata=LEFT_OUT)
    """The newest ones, oldest first. None: nobody looked, as in an older image, or nobody can tell."""
    unsure: str | None = field(default=None, metadata=LEFT_OUT)  # why nobody can tell


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceResult:
    backups: int
    head: KnownManifest | None
    lost: tuple[str, ...] = ()
    wal: WalResult | None = None
    other_keys: dict[str, int] = field(default_factory=dict)
    """Ids of keys that were not given, and how many backups need each: see opening.other_keys."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpiringBackup:
    """A backup that no rule keeps any more, and from when on it may be deleted; RFC 3339 UTC."""

    name: str
    after: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """What the Job leaves in its termination log; `to_json` never exceeds RESULT_LIMIT bytes."""

    ok: bool
    task: str  # the JobSpec's, or UNKNOWN_TASK
    reason: Reason
    message: str
    retryable: bool = False
    backup: BackupResult | None = None
    restore: RestoreResult | None = None
    recover: RecoverResult | None = None
    drill: DrillResult | None = None
    deleted: tuple[str, ...] = ()  # backup ids, at most 100 a run
    backups: int | None = None  # complete backups in the store
    warnings: tuple[str, ...] = ()
    tend: MaintenanceResult | None = None
    going: tuple[ExpiringBackup, ...] = ()  # what goes next, soonest first, not all of it
    going_count: int | None = None  # all

    def to_json(self) -> str:
        """Shortens message and warnings, then the deleted list, until it fits."""
        result = self
        while True:
            text = json.dumps(encode(result), sort_keys=True, ensure_ascii=False)
            if len(text.encode()) <= RESULT_LIMIT:
                return text
            if result.warnings:
                result = dataclasses.replace(result, warnings=result.warnings[:-1])
            elif len(result.message) > 500:
                result = dataclasses.replace(result, message=result.message[:499] + "…")
            elif result.going:
                result = dataclasses.replace(result, going=result.going[: len(result.going) // 2])
            elif result.deleted:
                result = dataclasses.replace(result, deleted=result.deleted[: len(result.deleted) // 2])
            elif (kept := result.backup) is not None and kept.databases:
                result = dataclasses.replace(result, backup=dataclasses.replace(kept, databases=()))
            elif (seen := result.tend) is not None and len(seen.lost) > 1:
                result = dataclasses.replace(result, tend=dataclasses.replace(seen, lost=seen.lost[:-1]))
            elif (done := result.restore) is not None and (done.databases or done.kept):
                result = dataclasses.replace(result, restore=dataclasses.replace(done, databases=(), kept=()))
            else:
                return dataclasses.replace(result, message=result.message[:100]).to_json()

    @classmethod
    def from_json(cls, text: str) -> Result:
        return decode(cls, json.loads(text))


def exit_code(result: Result) -> Exit:
    """What the Job's podFailurePolicy goes by."""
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
