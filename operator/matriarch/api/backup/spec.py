"""The Backup resource: one manual or scheduled backup. Deleting the object never deletes the stored backup."""

from __future__ import annotations

from typing import Annotated, ClassVar

from pydantic import Field

from matriarch.api.backup.options import BackupOptions
from matriarch.api.backup.stores import BackupStore, EncryptionKeyRef
from matriarch.api.model import LIST_ATOMIC, Column, Int64, Kind, Model, Resource, Rule, Time
from matriarch.api.status import AGE, MESSAGE, Failure, OneShot, Progress, Status

MAX_WARNINGS = 10  # maximum number in the status
MAX_WARNING_LENGTH = 512


class BackupSpec(BackupOptions, OneShot):
    """What to back up, how and where."""

    rules: ClassVar[tuple[Rule, ...]] = (*OneShot.rules, *BackupOptions.rules)


class PhysicalBackup(Model):
    """Details of a physical backup, which is consistent from `status.lsn`."""

    start_lsn: str | None = None
    """Start of the included WAL."""
    files: int | None = None
    pages: Annotated[str, Field(max_length=16)] | None = None
    """Page checksums: `passed`, `suspect` (some failed) or `off` (disabled on the server)."""
    pages_checked: Int64 | None = None
    bad_pages: Int64 | None = None
    type: Annotated[str, Field(max_length=16)] | None = None
    """`full` or `incremental`."""
    parent: Annotated[str, Field(max_length=64)] | None = None
    """ID of the backup that this one depends on."""
    increments: int | None = None
    """Incremental backups in the chain, including this one."""
    full_because: Annotated[str, Field(max_length=512)] | None = None
    """Why a full backup was taken instead of an incremental one."""
    whole_bytes: Int64 | None = None
    """Total size of the restored files."""


class MemberBackup(Model):
    """A part of the backup of a multi-primary or sharded cluster."""

    name: Annotated[str, Field(max_length=8)]
    """The member, such as `w1` or `s2`."""
    backup: str
    """Its Backup."""


class PointPosition(Model):
    """A member's WAL has the restore point between the LSNs `start` and `end`."""

    name: str
    system: str
    """The member's system identifier."""
    timeline: Int64
    start: str
    end: str


class RestorePoint(Model):
    """The point in WAL at which the members of a sharded cluster are consistent."""

    name: str
    created_at: Time
    segments: Annotated[dict[str, str], Field(max_length=33)]
    """For each member, the WAL segment that must be archived."""
    positions: Annotated[list[PointPosition], Field(max_length=33, json_schema_extra=LIST_ATOMIC)] | None = None
    layout: str | None = None
    """Digest of the shards' schema and the placement of buckets."""


class BackupStatus(Status):
    """Observed state of the backup."""

    id: str | None = None
    """The backup's random ID."""
    backup_name: str | None = None
    """File name in the store, by which a restore selects it."""
    store: BackupStore | None = None
    """Copy of the store's settings, for restores after the cluster is deleted."""
    folder: Annotated[str, Field(max_length=256)] | None = None
    """The cluster's folder under the store's prefix, for a Restore's `source.store.cluster`."""
    key_secret: EncryptionKeyRef | None = None
    """The Secret with the encryption key."""
    starts_chain: bool | None = None
    """Whether the SQLite cluster shipped its changed pages to the same store, where they follow this backup."""
    location: Annotated[str, Field(max_length=1024)] | None = None
    """URL of the data object, such as `s3://bucket/prefix/…`: the file map of a physical backup, otherwise the SQL."""
    manifest_sha256: str | None = None
    """Hash of the manifest, which is written last and completes the backup."""
    lacks_since: Time | None = None
    """When the backup began waiting for a prerequisite, such as a Secret. It fails after an hour."""
    started_at: Time | None = None
    finished_at: Time | None = None
    size_bytes: Int64 | None = None
    """Uncompressed size."""
    stored_bytes: Int64 | None = None
    """Size after compression and encryption."""
    sha256: str | None = None
    """Hash of the stored data object."""
    encrypted: bool | None = None
    key_id: str | None = None
    """Identifies the encryption key; not secret."""
    compression: str | None = None
    instance: str | None = None
    """The instance that was backed up."""
    read_from: str | None = None
    """How a physical backup reads that instance: `connection` or `volume`."""
    lsn: str | None = None
    timeline: Int64 | None = None
    system_identifier: str | None = None
    postgres_version: str | None = None
    databases: int | None = None
    tables: int | None = None
    rows: Int64 | None = None
    bookkeeping_rows: Int64 | None = None
    """Those of `rows` that every new database has, such as the migration history."""
    physical: PhysicalBackup | None = None
    members: Annotated[list[MemberBackup], Field(max_length=33, json_schema_extra=LIST_ATOMIC)] | None = None
    restore_point: RestorePoint | None = None
    cluster_spec: str | None = None
    """The spec of a cluster with members, as JSON. A Restore creates the new cluster from it."""
    warnings: (
        Annotated[
            list[Annotated[str, Field(max_length=MAX_WARNING_LENGTH)]],
            Field(max_length=MAX_WARNINGS, json_schema_extra=LIST_ATOMIC),
        ]
        | None
    ) = None
    """Omissions and other warnings about a completed backup."""
    job: str | None = None
    attempt: int | None = None
    progress: Progress | None = None
    error: Failure | None = None


class Backup(Resource):
    """One backup of a DatabaseCluster."""

    about: ClassVar[Kind] = Kind(
        kind="Backup",
        plural="backups",
        short="bak",
        columns=(
            Column("Cluster", ".spec.cluster"),
            Column("Status", ".status.phase"),
            Column("Finished", ".status.finishedAt", "date"),
            Column("Size", ".status.storedBytes", "integer"),
            AGE,
            Column("Method", ".spec.method", priority=1),
            Column("Type", ".status.physical.type", priority=1),
            Column("Store", ".status.store.name", priority=1),
            Column("Backup", ".status.backupName", priority=1),
            MESSAGE,
        ),
        selectable=(".spec.cluster",),
    )

    spec: BackupSpec
    status: BackupStatus = Field(default_factory=BackupStatus)
