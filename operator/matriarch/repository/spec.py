"""Describe a backup store: its location, its owner, what it must contain and its retention rules.

These classes are part of a Job's payload (`jobs/spec.py`), so their field names are JSON keys that older images read.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Literal

from matriarch.common.jsonclass import LEFT_OUT

STORE_FOLDER = "/etc/matriarch/store"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterIdentity:
    """The cluster that owns the backups.

    The controller may not know `system_identifier`; the engine reads it from the server.
    """

    namespace: str
    name: str
    uid: str
    system_identifier: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectLock:
    """S3 Object Lock: for `days` days, not even the writer can delete or replace an object."""

    mode: Literal["GOVERNANCE", "COMPLIANCE"]
    days: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerSideEncryption:
    """The encryption that S3 is asked to apply to each new object, in addition to Matriarch's own."""

    algorithm: Literal["aws:kms", "AES256"]
    kms_key_id: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class S3Store:
    bucket: str
    prefix: str = ""
    region: str | None = None
    endpoint: str | None = None  # URL of a store that is not AWS
    path_style: bool | None = None  # None: path-style if an endpoint is set
    credentials: str = STORE_FOLDER  # folder with access-key, secret-key, session-token, ca.crt; "" = AWS chain only
    lock: ObjectLock | None = None  # a bucket without Object Lock is rejected
    as_of: str | None = None  # RFC 3339: read a versioned bucket as of this time, read-only
    encryption: ServerSideEncryption | None = field(default=None, metadata=LEFT_OUT)


@dataclass(frozen=True, slots=True, kw_only=True)
class GcsStore:
    """A bucket of Google Cloud Storage."""

    bucket: str
    prefix: str = ""
    project: str | None = None  # only for the client library; bucket names are globally unique
    endpoint: str | None = None  # URL of a server other than Google's; credentials are sent only over TLS
    credentials: str = STORE_FOLDER  # folder with key.json, ca.crt; "" = Google's default chain only


@dataclass(frozen=True, slots=True, kw_only=True)
class AzureStore:
    """A container of Azure Blob Storage."""

    account: str
    container: str
    prefix: str = ""
    endpoint: str | None = None  # URL of the account, if it is not in Azure's public cloud
    credentials: str = STORE_FOLDER  # folder with azure-credential, ca.crt; "" = the environment only


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalStore:
    path: str
    prefix: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreSpec:
    """Exactly one member is set."""

    s3: S3Store | None = None
    local: LocalStore | None = None
    gcs: GcsStore | None = field(default=None, metadata=LEFT_OUT)
    azure: AzureStore | None = field(default=None, metadata=LEFT_OUT)

    def __post_init__(self) -> None:
        if sum(kind is not None for kind in (self.s3, self.gcs, self.azure, self.local)) != 1:
            raise ValueError("a store must have exactly one of s3, gcs, azure and local")

    def below(self, folder: str) -> StoreSpec:
        """Return the same store with `folder` appended to its prefix."""
        if self.s3 is not None:
            return StoreSpec(s3=replace(self.s3, prefix=_joined(self.s3.prefix, folder)))
        if self.gcs is not None:
            return StoreSpec(gcs=replace(self.gcs, prefix=_joined(self.gcs.prefix, folder)))
        if self.azure is not None:
            return StoreSpec(azure=replace(self.azure, prefix=_joined(self.azure.prefix, folder)))
        assert self.local is not None
        return StoreSpec(local=replace(self.local, prefix=_joined(self.local.prefix, folder)))


def _joined(prefix: str, folder: str) -> str:
    return "/".join(part for part in (prefix.strip("/"), folder) if part)


@dataclass(frozen=True, slots=True, kw_only=True)
class KnownManifest:
    """A manifest that was seen in a store earlier."""

    id: str
    sha256: str
    sequence: int = 0  # 0 if unknown


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectedStore:
    """What a store should contain according to the statuses. See `decide.backup.integrity`."""

    head: KnownManifest | None = None
    wal: str | None = None
    backups: tuple[KnownManifest, ...] = ()
    accepted: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Retention:
    """Retention rules; see `decide.backup.retention`.

    A rule that is None keeps nothing. The newest good backup is always kept.
    """

    days: int | None = None
    count: int | None = None
    daily: int | None = None
    weekly: int | None = None
    monthly: int | None = None
    yearly: int | None = None
    schedule: str | None = None  # apply only to this schedule's backups; None means all in the store
    store_days: int | None = field(default=None, metadata=LEFT_OUT)  # maximum age of the backups without a schedule
    schedules: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)  # with store_days: the schedules that exist
    pinned: tuple[str, ...] = ()  # backup IDs or Backup names that are always kept
    verified: tuple[str, ...] = ()  # IDs of backups that a restore has verified
    unrestorable: tuple[str, ...] = field(default=(), metadata=LEFT_OUT)  # IDs of backups that failed to restore
    window_days: int | None = None  # recovery window of this store's WAL archive; its base backup is kept
    expected: ExpectedStore | None = None  # nothing is deleted while any of this is missing
    grace_hours: int = 0  # delay between marking a backup as expired and deleting it
    dry_run: bool = False  # only report what would be deleted
    asked: str | None = field(default=None, metadata=LEFT_OUT)  # time of the request by the operator's clock; RFC 3339
