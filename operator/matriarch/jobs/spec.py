"""The input that the controller passes to a Job. `result.py` defines the Job's output.

The controller writes a JobSpec into the environment variable MATRIARCH_JOB. It contains no secrets, only the paths at
which they are mounted. Every default is omitted, and the Job may run the previous release, so a default never changes.

The Job expects these mounts:

    /etc/matriarch/tls          The client certificate: tls.crt, tls.key and ca.crt. Its CN is matriarch_backup, or
                                postgres for a restore.
    /etc/matriarch/key/<name>   One file for each name in `keys`, with 32 bytes as raw data, hex or base64.
    /etc/matriarch/store/       S3: access-key, secret-key, and optionally session-token and ca.crt. Without
                                access-key, the default AWS chain applies (environment, web identity, instance role).
                                GCS: a service account's key.json, and ca.crt for a custom endpoint. Without
                                key.json, Google's default chain applies (environment, workload identity, instance).
                                Azure: azure-credential, and optionally ca.crt. Without azure-credential, the
                                AZURE_STORAGE_* variables or workload identity apply.
    store.local.path            The volume of a local store.
    backup.pgdata               If set, a path in the source instance's volume, mounted read-only.
    recover.volume              The volume of the instance that will start on the recovered data.
    sqlite_file                 For a backup or restore of a SQLite cluster, a path in its volume.
"""

from __future__ import annotations

import enum
import json
from typing import Literal

import msgspec

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.common.records import Record, without_defaults
from matriarch.jobs.comparison_spec import CompareTask
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.live_spec import UndoTask
from matriarch.jobs.locate_spec import LocateTask
from matriarch.jobs.maintenance_spec import MaintainTask
from matriarch.jobs.migration_spec import MigrateTask, RehearseTask
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.jobs.shipping_spec import ShippedTarget
from matriarch.jobs.topology_spec import ConvertTask
from matriarch.jobs.upgrade_spec import UpgradeTask
from matriarch.postgres.providers import LeftOut
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository.spec import ClusterIdentity, ExpectedStore, Retention, StoreSpec

ENVIRONMENT = "MATRIARCH_JOB"
KEY_FOLDER = "/etc/matriarch/key"

Task = Literal[
    "backup", "restore", "recover", "verify", "retain", "drill", "tend", "migrate", "rehearse", "maintain", "compare",
    "upgrade", "predecessor", "locate", "convert", "tables", "undo", "probe",
]  # fmt: skip


class Exit(enum.IntEnum):
    """Exit codes. The podFailurePolicy maps 20 and 30 to FailJob; other failures count against backoffLimit."""

    OK = 0
    UNEXPECTED = 1
    RETRY = 10
    REFUSED = 20
    CORRUPT = 30
    CANCELLED = 143


class ProbeTask(Record, kw_only=True):
    """Try whether a backup could be written to the store."""

    sqlite: bool = False  # the engine that claims an unused folder
    outage: int = 20  # seconds for which an unavailable store is retried


PINS_VARIABLE = "MATRIARCH_PINS"
"""A maintenance Job's JSON list of the pinned backups. An image of 0.7 would refuse it in the payload."""


class MaintenanceTask(Record, kw_only=True):
    """Compare a store with its expected contents.

    With `wal`, also check its WAL archive. With `delete`, advance WAL expiry by one step: mark, wait or delete.
    """

    expected: ExpectedStore
    wal: bool = False
    window_days: int = 0
    delete: bool = False
    sweep: bool = False  # also remove the leftovers of aborted backups
    elsewhere: tuple[str, ...] = ()  # start LSNs of the backups in other stores


class BackupTask(Record, kw_only=True):
    # The file name, chosen in advance so that a retry finishes the same backup or reports its result. If None, the Job
    # generates a new name.
    name: str | None = None
    method: Literal["logical", "physical"] = "logical"
    # Physical only: the mount path of the first host's data directory. None reads the files through a connection.
    pgdata: str | None = None
    # Without `pgdata`: the first host's IP address, because kube-dns has no records for single instances.
    address: str | None = None
    max_increments: int | None = None  # physical only: incremental backups per chain; None takes a full backup
    incremental_only: bool = False  # fail instead of taking a full backup
    databases: tuple[str, ...] = ()  # empty: every database, but `postgres` only if it has users' tables
    form: Literal["plain", "directory"] = "plain"  # logical only: one object or many
    jobs: int = 2  # directory format only: parallel sessions that read rows
    compression: bool = True
    encryption: bool = True  # the resource must ask for False explicitly; the result then carries a warning
    scheduled_for: str | None = None  # the scheduled time (RFC 3339); only recorded
    resource: str | None = None  # name of the Backup, recorded in the manifest
    schedule: str | None = None  # name of the BackupSchedule, recorded in the manifest for retention
    sweep: bool = True  # remove the leftovers of aborted backups; False if these credentials cannot delete


class RestoreTask(Record, kw_only=True):
    backup: str  # any form of backupId; "latest" for the newest complete one
    mode: Literal["new", "in-place"]  # new: databases must be absent or empty; in-place: replaced in one step
    restore_id: str  # the Restore's uid; it names the temporary databases so that a retry finds them
    databases: tuple[str, ...] = ()  # empty: all databases in the backup
    renamed: dict[str, str] | None = None  # name in the backup → name on the target
    jobs: int | None = None  # directory format only; None: the backup's own value
    left_out: LeftOut | None = None  # schemas and extensions
    locale_fallback: bool = False  # the target's default replaces a missing locale
    keep_old: bool = False  # in-place: keep the replaced database as <name>_before_<id>
    manifest_sha256: str | None = None  # the manifest must match this checksum from the Backup's status
    allow_unencrypted: bool = False
    trust_source: bool = False  # accept a dump whose psql meta-commands are not restricted (CVE-2025-8714)
    amcheck: bool = True
    shipped: ShippedTarget | None = None  # SQLite: restore this instead of `backup`


class RecoveryTarget(Record, kw_only=True):
    """How far WAL is replayed onto a physical backup.

    The kinds are those of `decide.restore.pitr.Target`, plus `backup`, which replays only the backup's own WAL.
    """

    kind: Literal["backup", "latest", "immediate", "time", "lsn", "xid", "name"] = "backup"
    value: str = ""


class WalPoint(Record, kw_only=True):
    """A WAL position that the source's primary reported; see `decide.restore.pitr.CoveringPosition`."""

    timeline: int
    lsn: str


class RecoverTask(Record, kw_only=True):
    """Restore a physical backup as an instance's data directory, on a volume where no server is running.

    With `replaces`, the restore is in place and the volume already holds data. That data is only read, and the new data
    stays beside it until the Lease makes the new data current. Without `replaces`, the volume must be empty.
    """

    backup: str
    restore_id: str  # the Restore's uid, written into the data; an instance refuses data with another uid
    volume: str  # where the instance's volume is mounted
    moment: RecoveryTarget = RecoveryTarget()
    manifest_sha256: str | None = None
    allow_unencrypted: bool = False
    replaces: bool = False
    replaced: ClusterIdentity | None = None  # the cluster whose data is replaced
    written: WalPoint | None = None  # all commits up to the target time precede this


class TablesTask(Record, kw_only=True):
    """Restore tables beside the live ones."""

    backup: str  # any form of backupId
    names: tuple[str, ...]  # as the user typed them
    into_schema: str  # on SQLite, a prefix of the tables' names
    restore_id: str  # recorded on the copies, so that a retry recognizes them
    folder: str  # the directory for the temporary copy of the whole backup
    database: str = ""  # the database in the backup
    moment: RecoveryTarget = RecoveryTarget()
    written: WalPoint | None = None  # all commits up to the target precede this
    shipped: ShippedTarget | None = None  # SQLite: read this instead of `backup`
    manifest_sha256: str | None = None
    allow_unencrypted: bool = False
    trust_source: bool = False
    free_bytes: int | None = None  # on the live primary's volume, if known


class VerifyTask(Record, kw_only=True):
    backup: str = "latest"
    method: Literal["logical", "physical"] | None = None  # reject the other method; `latest` is the newest of this one
    allow_unencrypted: bool = False
    moment: RecoveryTarget | None = None  # physical only: check that this target is reachable, without a full read
    manifest_sha256: str | None = None  # with `moment`: the manifest must match this checksum
    written: WalPoint | None = None  # as in RecoverTask; wait until it is archived
    shipped: ShippedTarget | None = None  # SQLite: check this instead of `backup`


class ProgressTarget(Record, kw_only=True):
    """The resource whose status receives progress reports. An unavailable API server never fails the Job."""

    kind: Literal["Backup", "Restore"]
    namespace: str
    name: str
    uid: str


class JobSpec(Record, kw_only=True):
    """The complete input of a Job. The field with the name in `task` holds the payload."""

    task: Task
    cluster: ClusterIdentity
    store: StoreSpec | None = None
    keys: tuple[str, ...] = ()  # files in KEY_FOLDER; the first one encrypts, all can decrypt
    max_rate: int | None = None  # bytes per second, before compression
    server: ServerSpec | None = None  # required for backup and restore
    sqlite_file: str | None = None  # replaces `server`, and selects the engine
    report: ProgressTarget | None = None
    backup: BackupTask | None = None
    restore: RestoreTask | None = None
    recover: RecoverTask | None = None
    verify: VerifyTask | None = None
    retain: Retention | None = None
    drill: DrillTask | None = None
    tend: MaintenanceTask | None = None
    compare: CompareTask | None = None
    convert: ConvertTask | None = None
    tables: TablesTask | None = None
    undo: UndoTask | None = None
    migrate: MigrateTask | None = None
    rehearse: RehearseTask | None = None
    maintain: MaintainTask | None = None
    locate: LocateTask | None = None
    predecessor: PredecessorTask | None = None
    probe: ProbeTask | None = None
    upgrade: UpgradeTask | None = None

    def __post_init__(self) -> None:
        if self.payload is None:
            raise ValueError(f"task {self.task} needs the field {self.task}")
        if self.task in ("backup", "restore") and self.server is None and self.sqlite_file is None:
            raise ValueError(f"task {self.task} needs a server")
        if self.backup is not None and self.backup.method != "physical" and self.backup.pgdata is not None:
            raise ValueError("pgdata is only for a physical backup")

    @property
    def payload(self) -> object:
        return getattr(self, self.task)

    @property
    def required_store(self) -> StoreSpec:
        """The store, for a task that cannot run without one. Raises Refused if there is none."""
        if self.store is None:
            raise Refused(f"Task {self.task} needs a store.", reason=Reason.BAD_SPEC)
        return self.store

    def to_json(self) -> str:
        return json.dumps(without_defaults(self), sort_keys=True)

    @classmethod
    def from_json(cls, text: str) -> JobSpec:
        """Parse a JobSpec. Raises ValueError with the path of the first invalid or unknown field."""
        return msgspec.json.decode(text, type=cls)
