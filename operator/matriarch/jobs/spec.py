"""What a backup Job is told: one half of the contract between the controller and the engine; result.py is the other.

The controller writes a JobSpec into the environment variable MATRIARCH_JOB; it holds no secret, only where secrets are
mounted. Standard library only, so that both sides can import it.

Mounts the Job expects:
  /etc/matriarch/tls          tls.crt, tls.key, ca.crt: client certificate (CN matriarch_backup, or postgres to restore)
  /etc/matriarch/key/<name>   one file per key: 32 bytes raw, as hex or as base64; <name> is listed in `keys`
  /etc/matriarch/store/       S3: access-key, secret-key and, where there is one, session-token, ca.crt
                              (no access-key file: the usual AWS chain of environment, web identity and instance role)
                              GCS: key.json, a service account's, and ca.crt where the endpoint is another
                              (no key.json: Google's default chain of environment, workload identity and instance)
  store.local.path            the volume of a local store
  backup.pgdata               a physical backup: in the volume of the member that is read, read-only
  recover.volume              the volume of the instance that is to start on what is recovered
"""

from __future__ import annotations

import enum
import json
from dataclasses import dataclass, field
from typing import Literal

from matriarch.common.errors import Refused
from matriarch.common.jsonclass import LEFT_OUT, decode, encode
from matriarch.common.reasons import Reason
from matriarch.jobs.drill_spec import DrillTask
from matriarch.repository.spec import ClusterIdentity, ExpectedStore, Retention, StoreSpec

ENVIRONMENT = "MATRIARCH_JOB"
TLS_FOLDER = "/etc/matriarch/tls"
KEY_FOLDER = "/etc/matriarch/key"

Task = Literal["backup", "restore", "recover", "verify", "retain", "drill", "tend"]


class Exit(enum.IntEnum):
    """Exit codes. 20 and 30 belong into podFailurePolicy as FailJob; all others count against backoffLimit."""

    OK = 0
    UNEXPECTED = 1
    RETRY = 10
    REFUSED = 20
    CORRUPT = 30
    CANCELLED = 143


Prefer = Literal["standby", "primary", "any", "primary-only"]
"""`primary-only`: for who needs all that was acknowledged, which a standby may not have replayed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerSpec:
    """Where PostgreSQL is. Hosts are tried in order; `prefer` orders by role, and only `primary-only` refuses one.

    For a backup: hosts ("orders-ro", "orders-rw"), prefer "standby". To restore: ("orders-rw",), user postgres.
    """

    hosts: tuple[str, ...]
    port: int = 5432
    user: str = "matriarch_backup"
    database: str = "postgres"  # for the first connection
    prefer: Prefer = "any"
    tls: str | None = TLS_FOLDER  # None: no TLS (only by hand)


@dataclass(frozen=True, slots=True, kw_only=True)
class MaintenanceTask:
    """Compare a store with what it had; with `wal`, look at its archive too, and with `delete`, take one step of its
    expiry: mark, wait, delete."""

    expected: ExpectedStore
    wal: bool = False
    window_days: int = 0
    delete: bool = False
    sweep: bool = False  # also remove what dead backups left
    elsewhere: tuple[str, ...] = ()  # LSNs where backups in other stores begin


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupTask:
    name: str | None = None  # file name chosen before; another run of it finishes it or tells its result. None: new
    method: Literal["logical", "physical"] = "logical"
    pgdata: str | None = None  # physical: where the data directory of the first of the server's hosts is mounted
    max_increments: int | None = None  # physical: so many in a chain after a full one; None: a full one
    databases: tuple[str, ...] = ()  # empty: every database that is not a template and not `postgres`
    form: Literal["plain", "directory"] = field(default="plain", metadata=LEFT_OUT)  # logical: one object, or many
    jobs: int = field(default=2, metadata=LEFT_OUT)  # directory: sessions at a time that read rows
    compression: bool = True
    encryption: bool = True  # False has to be asked for in the resource; the result carries a warning
    scheduled_for: str | None = None  # the schedule's time (RFC 3339); only recorded
    resource: str | None = None  # name of the Backup, recorded in the manifest
    schedule: str | None = None  # name of the BackupSchedule, recorded in the manifest: retention goes by it
    retention: None = None  # unused; payloads of 0.3.0 have this key
    sweep: bool = True  # remove what dead backups left; False where these credentials may not delete


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreTask:
    backup: str  # any form of backupId; "latest" for the newest complete one
    mode: Literal["new", "in-place"]  # new: databases have to be absent or empty; in-place: replaced in one step
    restore_id: str  # the Restore's uid: names the temporary databases, so that another try finds them
    databases: tuple[str, ...] = ()  # empty: all of the backup
    jobs: int | None = field(default=None, metadata=LEFT_OUT)  # of one in a directory; None: as it was made
    keep_old: bool = False  # in-place: keep the replaced database as <name>_before_<id>
    manifest_sha256: str | None = None  # refuses a manifest that is not the one the Backup's status names
    allow_unencrypted: bool = False
    trust_source: bool = False  # also a dump whose psql commands are not restricted (CVE-2025-8714)
    amcheck: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryTarget:
    """How far a physical backup is replayed: as decide.restore.pitr.Target, and `backup` for its own WAL and nothing
    else.
    """

    kind: Literal["backup", "latest", "immediate", "time", "lsn", "xid", "name"] = "backup"
    value: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class WalPoint:
    """As decide.restore.pitr.Written."""

    timeline: int
    lsn: str


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoverTask:
    """A physical backup becomes the data of an instance, on a volume where nothing runs.

    `replaces`: in place, so that there is data already. It is only read, and the new lies beside it until the Lease
    says that it counts. Else the volume has to be empty.
    """

    backup: str
    restore_id: str  # the Restore's uid, written into the data: an instance starts on no other
    volume: str  # where the instance's volume is mounted
    moment: RecoveryTarget = RecoveryTarget()
    manifest_sha256: str | None = None
    allow_unencrypted: bool = False
    replaces: bool = False
    replaced: ClusterIdentity | None = field(default=None, metadata=LEFT_OUT)  # whose data that is
    written: WalPoint | None = field(default=None, metadata=LEFT_OUT)  # all up to the moment, a time, is before it


@dataclass(frozen=True, slots=True, kw_only=True)
class VerifyTask:
    backup: str = "latest"
    method: Literal["logical", "physical"] | None = None  # refuses one of the other; `latest` is the newest of it
    allow_unencrypted: bool = False
    moment: RecoveryTarget | None = None  # physical: does not read every byte, but says whether this can be reached
    manifest_sha256: str | None = None  # with `moment`: refuses another manifest
    written: WalPoint | None = field(default=None, metadata=LEFT_OUT)  # as a RecoverTask's; waits until it is archived


@dataclass(frozen=True, slots=True, kw_only=True)
class ProgressTarget:
    """Whose status gets the progress. Best effort: a missing API server never fails a backup."""

    kind: Literal["Backup", "Restore"]
    namespace: str
    name: str
    uid: str


@dataclass(frozen=True, slots=True, kw_only=True)
class JobSpec:
    """The whole task. The member named like `task` holds the payload."""

    task: Task
    cluster: ClusterIdentity
    store: StoreSpec | None = None
    keys: tuple[str, ...] = ()  # files in KEY_FOLDER; the first one encrypts, all can decrypt
    max_rate: int | None = field(default=None, metadata=LEFT_OUT)  # bytes a second, before compression: see progress
    server: ServerSpec | None = None  # backup, restore
    report: ProgressTarget | None = None
    backup: BackupTask | None = None
    restore: RestoreTask | None = None
    recover: RecoverTask | None = None
    verify: VerifyTask | None = None
    delete: None = None  # unused; payloads of 0.3.0 have this key
    retain: Retention | None = None
    drill: DrillTask | None = None
    tend: MaintenanceTask | None = None

    def __post_init__(self) -> None:
        if self.payload is None:
            raise ValueError(f"task {self.task} needs the member {self.task}")
        if self.task in ("backup", "restore") and self.server is None:
            raise ValueError(f"task {self.task} needs a server")
        if self.backup is not None and (self.backup.method == "physical") != (self.backup.pgdata is not None):
            raise ValueError("a physical backup, and no other, needs pgdata")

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
        return json.dumps(encode(self), sort_keys=True)

    @classmethod
    def from_json(cls, text: str) -> JobSpec:
        """Raises ValueError with the path of the first field that is wrong or unknown."""
        return decode(cls, json.loads(text))
