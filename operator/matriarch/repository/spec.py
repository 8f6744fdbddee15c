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
    """Whose backups these are. `system_identifier` may be unknown to the controller; the engine reads the server's."""

    namespace: str
    name: str
    uid: str
    system_identifier: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectLock:
    """What is written can't be deleted or replaced for so many days, not even by who wrote it."""

    mode: Literal["GOVERNANCE", "COMPLIANCE"]
    days: int


@dataclass(frozen=True, slots=True, kw_only=True)
class S3Store:
    bucket: str
    prefix: str = ""
    region: str | None = None
    endpoint: str | None = None  # URL of a store that is not AWS
    path_style: bool | None = None  # None: by path when an endpoint is given
    credentials: str = STORE_FOLDER  # folder with access-key, secret-key, session-token, ca.crt; "" = AWS chain only
    lock: ObjectLock | None = None  # refused by a bucket that has no object lock
    as_of: str | None = None  # RFC 3339: read what a versioned bucket held then; nothing can be written


@dataclass(frozen=True, slots=True, kw_only=True)
class GcsStore:
    """A bucket of Google Cloud Storage."""

    bucket: str
    prefix: str = ""
    project: str | None = None  # for the client library alone: a bucket's name is unique among all projects
    endpoint: str | None = None  # URL of a server that is not Google's; one without TLS is sent no credentials
    credentials: str = STORE_FOLDER  # folder with key.json, ca.crt; "" = Google's default chain only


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

    def __post_init__(self) -> None:
        if sum(kind is not None for kind in (self.s3, self.gcs, self.local)) != 1:
            raise ValueError("a store is exactly one of s3, gcs and local")

    def below(self, folder: str) -> StoreSpec:
        """The same store with `folder` appended to its prefix."""
        if self.s3 is not None:
            return StoreSpec(s3=replace(self.s3, prefix=_joined(self.s3.prefix, folder)))
        if self.gcs is not None:
            return StoreSpec(gcs=replace(self.gcs, prefix=_joined(self.gcs.prefix, folder)))
        assert self.local is not None
        return StoreSpec(local=replace(self.local, prefix=_joined(self.local.prefix, folder)))


def _joined(prefix: str, folder: str) -> str:
    return "/".join(part for part in (prefix.strip("/"), folder) if part)


@dataclass(frozen=True, slots=True, kw_only=True)
class KnownManifest:
    """A manifest that was in a store."""

    id: str
    sha256: str
    sequence: int = 0  # 0: not known


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectedStore:
    """What a store had, as statuses remember it: see decide.backup.integrity."""

    head: KnownManifest | None = None
    wal: str | None = None
    backups: tuple[KnownManifest, ...] = ()
    accepted: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Retention:
    """What stays: see decide.backup.retention. A rule that is None keeps nothing; the newest good one always stays."""

    days: int | None = None
    count: int | None = None
    daily: int | None = None
    weekly: int | None = None
    monthly: int | None = None
    yearly: int | None = None
    schedule: str | None = None  # only backups whose manifest carries this schedule's name; None: all of the store
    pinned: tuple[str, ...] = ()  # backup ids, or names of Backups, that stay whatever the rules say
    verified: tuple[str, ...] = ()  # backup ids that a restore has proven
    window_days: int | None = None  # of the WAL archive in this store: the backup that it begins with stays
    expected: ExpectedStore | None = None  # nothing is deleted while the store lacks any of it
    grace_hours: int = 0  # between the announcement that a backup goes and its deletion
    dry_run: bool = False  # only say what would go
    asked: str | None = field(default=None, metadata=LEFT_OUT)  # when, by the operator's clock; RFC 3339
