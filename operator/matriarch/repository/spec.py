"""Describe a backup store: its location, its owner, what it must contain and its retention rules.

These classes are part of a Job's payload (`jobs/spec.py`), so their field names are JSON keys that older images read.
"""

from __future__ import annotations

from matriarch.common.records import Record
from matriarch.common.store_kinds import (
    STORE_FOLDER,
    AzureStore,
    GcsStore,
    LocalStore,
    ObjectLock,
    S3Store,
    ServerSideEncryption,
    StoreSpec,
)

__all__ = [
    "STORE_FOLDER",
    "AzureStore",
    "ClusterIdentity",
    "ExpectedStore",
    "GcsStore",
    "KnownManifest",
    "LocalStore",
    "ObjectLock",
    "Retention",
    "S3Store",
    "ServerSideEncryption",
    "StoreSpec",
]


class ClusterIdentity(Record, kw_only=True):
    """The cluster that owns the backups.

    The controller may not know `system_identifier`; the engine reads it from the server.
    """

    namespace: str
    name: str
    uid: str
    system_identifier: str | None = None


class KnownManifest(Record, kw_only=True):
    """A manifest that was seen in a store earlier."""

    id: str
    sha256: str
    sequence: int = 0  # 0 if unknown


class ExpectedStore(Record, kw_only=True):
    """What a store should contain according to the statuses. See `decide.backup.integrity`."""

    head: KnownManifest | None = None
    wal: str | None = None
    backups: tuple[KnownManifest, ...] = ()
    accepted: int = 0


class Retention(Record, kw_only=True):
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
    store_days: int | None = None  # maximum age of the backups without a schedule
    schedules: tuple[str, ...] = ()  # with store_days: the schedules that exist
    pinned: tuple[str, ...] = ()  # backup IDs or Backup names that are always kept
    verified: tuple[str, ...] = ()  # IDs of backups that a restore has verified
    unrestorable: tuple[str, ...] = ()  # IDs of backups that failed to restore
    window_days: int | None = None  # recovery window of this store's WAL archive; its base backup is kept
    expected: ExpectedStore | None = None  # nothing is deleted while any of this is missing
    grace_hours: int = 0  # delay between marking a backup as expired and deleting it
    dry_run: bool = False  # only report what would be deleted
    asked: str | None = None  # time of the request by the operator's clock; RFC 3339

    @property
    def has_rule(self) -> bool:
        return any(
            rule is not None for rule in (self.days, self.count, self.daily, self.weekly, self.monthly, self.yearly)
        )
