"""The contents of a manifest: the unencrypted body, and the details that name the user's objects.

The field names are part of the stored format; see docs/reference/backup-format.md.
"""

from __future__ import annotations

import re
from datetime import timedelta
from typing import Any, Literal

from matriarch.common.bookkeeping_tables import is_bookkeeping
from matriarch.common.records import Record, always_written
from matriarch.postgres.kept_schemas import is_kept_schema

MAX_CLOCK_ERROR = timedelta(minutes=15)
"""A backup that is dated further in the future was taken with a wrong clock."""
OMITS_SCHEMAS = "It omits these schemas of other roles"
"""Part of a warning. Without the key, nothing else shows that a backup is partial, so the text must not change."""


class Table(Record, kw_only=True):
    """A dumped table. `hash` is an order-independent digest of its rows.

    With `columns`, it covers the COPY text lines in that column order (`logical/row_checksum.py` of the PostgreSQL
    engine). Without, the server computed it (`logical/fingerprint.py`).
    """

    schema: str
    name: str
    rows: int
    hash: str  # 32 hex digits
    columns: tuple[str, ...] | None = None


class Sequence(Record, kw_only=True):
    """A sequence can advance during the dump, so the restored value lies between the readings `first` and `last`."""

    schema: str
    name: str
    increment: int
    first: int
    first_called: bool
    last: int
    last_called: bool


class LargeObjects(Record, kw_only=True, omit_defaults=True):
    count: int
    hash: str | None  # over (oid, content); None if the role may not read them
    piece: int | None = None
    """Piece size in bytes, set if an object was too large to read whole. The hash then covers (oid, offset,
    content).
    """


class Setting(Record, kw_only=True):
    """ALTER DATABASE … SET, for all roles or for one."""

    role: str | None
    name: str
    value: str


class Grant(Record, kw_only=True):
    grantee: str | None  # None: PUBLIC
    privilege: str
    grantable: bool


class Properties(Record, kw_only=True, omit_defaults=True):
    """Input for CREATE DATABASE and ALTER DATABASE, which pg_dump omits from a single-database dump."""

    owner: str
    encoding: str
    provider: str  # c, i, b as in pg_database.datlocprovider
    collate: str
    ctype: str
    locale: str | None
    icu_rules: str | None
    connection_limit: int
    comment: str | None
    grants: tuple[Grant, ...] | None  # None: the defaults
    settings: tuple[Setting, ...]
    template: bool = False


class Section(Record, kw_only=True):
    """A range of the SQL text. psql runs all sections in order; a restore runs each separately."""

    kind: Literal["roles", "create", "database"]
    database: str | None
    offset: int
    size: int


class Database(Record, kw_only=True, omit_defaults=True):
    """One application database as of its own snapshot."""

    name: str
    size: int  # bytes on the server
    properties: Properties
    snapshot_lsn: str
    source: Literal["primary", "standby"]
    tables: tuple[Table, ...]
    sequences: tuple[Sequence, ...]
    large_objects: LargeObjects
    unlogged_skipped: tuple[str, ...]  # unlogged tables, whose rows a standby does not have
    extensions: tuple[str, ...]
    restricted: bool  # the dump is wrapped in \restrict (CVE-2025-8714)
    omitted_schemas: tuple[str, ...] = ()  # other roles' unreadable schemas


class DataObject(Record, kw_only=True):
    """A stored data object: for a physical backup, the map of its packs.

    Sizes are in bytes. The `text_` fields describe the uncompressed content.
    """

    path: str
    object_id: str | None  # from the encryption header; None if unencrypted
    stored_size: int
    stored_sha256: str
    text_size: int
    text_sha256: str | None = None  # for a physical backup's map, and for dumps without `text_root`
    text_root: str | None = None  # see `pipeline.TextDigest`
    codec: Literal["none", "gzip", "zstd"]
    chunk_log2: int | None


class Part(Record, kw_only=True):
    """An additional object of a directory-format backup.

    A `rows` part holds some or all rows of a table as COPY output with `columns`. An `after` part is a pg_dump archive
    with what is restored after a database's rows.
    """

    kind: Literal["rows", "after"]
    database: str
    object: DataObject
    schema: str | None = None
    table: str | None = None
    columns: tuple[str, ...] = ()


class SqliteTable(Record, kw_only=True):
    name: str
    rows: int


class Details(Record, kw_only=True, omit_defaults=True):
    """The part of a manifest that names the user's objects. It is encrypted if the backup is."""

    sections: tuple[Section, ...]
    databases: tuple[Database, ...]
    role_passwords: bool
    parts: tuple[Part, ...] = ()  # directory format only
    sqlite_tables: tuple[SqliteTable, ...] = ()

    @property
    def application_tables(self) -> list[Table]:
        """PostgreSQL's tables, without those that a restore replaced. They would make an emptied database look full."""
        return [table for database in self.databases for table in database.tables if not is_kept_schema(table.schema)]

    @property
    def bookkeeping_rows(self) -> int:
        """The rows that migration tools and frameworks also put in a new database."""
        tables: list[Table | SqliteTable] = [*self.application_tables, *self.sqlite_tables]
        return sum(table.rows for table in tables if is_bookkeeping(table.name))

    @property
    def tables(self) -> int:
        return sum(len(d.tables) for d in self.databases) + len(self.sqlite_tables)

    @property
    def rows(self) -> int:
        return sum(t.rows for d in self.databases for t in d.tables) + sum(t.rows for t in self.sqlite_tables)


class Encryption(Record, kw_only=True):
    suite: int
    dek: str
    slots: tuple[dict[str, str], ...]


class Origin(Record, kw_only=True):
    """The cluster and server that were backed up."""

    namespace: str | None
    cluster: str | None
    cluster_uid: str | None
    instance: str | None
    system_identifier: str
    timeline: int
    source: Literal["primary", "standby"]
    server_version: str
    tool_version: str

    @property
    def major(self) -> int:
        return int(re.split(r"\D", self.server_version)[0])  # 17.6, or 19rc1


class Lineage(Record, kw_only=True):
    """The position in its chain of a backup that was requested as incremental.

    A release that does not know this field treats the manifest as damaged, and so never deletes its parent.
    """

    type: Literal["full", "incremental"]
    because: str | None = None  # why a full backup was taken instead
    parent: str | None = None  # backup ID
    parent_sha256: str | None = None  # digest of the parent's manifest, so that the parent cannot be substituted
    full: str | None = None  # ID of the full backup that starts the chain
    increments: int = 0  # incremental backups in the chain up to this one
    whole_size: int = 0  # bytes of all files, including inherited data


class Physical(Record, kw_only=True, omit_defaults=True):
    """Summary of a physical backup. LSNs are in PostgreSQL's notation and sizes in bytes."""

    start_lsn: str
    stop_lsn: str  # the consistent recovery point
    timeline: int
    wal: tuple[str, ...]  # the WAL files needed for consistency, which the backup includes
    wal_segment_size: int
    files: int
    size: int  # all files, including WAL
    packs: int
    stored_size: int  # all packs, excluding the map
    pages: Literal["passed", "suspect", "off"]  # off: the server has no checksums
    pages_checked: int
    bad_pages: int
    zstd_level: int
    lineage: Lineage | None = None  # None if a full backup was requested


class Directory(Record, kw_only=True):
    """Totals of a directory-format backup's additional objects, which are in the same folder as its SQL."""

    parts: int
    text_size: int
    stored_size: int
    jobs: int  # parallel sessions of the backup, and the default for its restore


class SqliteFile(Record, kw_only=True):
    """Marks a backup whose object is a SQLite database file. Its kind is `logical`."""

    path: str  # absolute, where the database was when it was backed up
    checked: bool  # False if PRAGMA quick_check could not run without the application's functions or collations


class Body(Record, kw_only=True, omit_defaults=True):
    """The signed part of a manifest. `previous` is the SHA-256 of the preceding manifest and reveals a rollback."""

    format: int
    kind: Literal["logical", "physical"]
    sequence: int
    previous: str | None
    id: str
    name: str
    file: str
    started: str
    finished: str
    resource: str | None
    schedule: str | None
    scheduled_for: str | None
    origin: Origin
    snapshot_lsn: str
    encryption: Encryption | None
    object: DataObject
    tables: int
    rows: int
    warnings: tuple[str, ...]
    details: Any  # canonical JSON, gzipped, encrypted and in base64; plain JSON if unencrypted
    physical: Physical | None = always_written(default=None)
    directory: Directory | None = None  # directory format only
    sqlite: SqliteFile | None = None

    @property
    def beside(self) -> tuple[int, int] | None:
        """The count and total bytes of the other objects in the folder of `object`; None for a single-object backup."""
        if self.physical is not None:
            return self.physical.packs, self.physical.stored_size
        return None if self.directory is None else (self.directory.parts, self.directory.stored_size)

    @property
    def parent(self) -> str | None:
        """The ID of the parent backup, or None for a full or logical backup."""
        return self.physical.lineage.parent if self.physical and self.physical.lineage else None

    @property
    def suspect(self) -> bool:
        """Whether pages failed their checksum. Such a backup is kept but never counts as good."""
        return self.physical is not None and self.physical.pages == "suspect"

    @property
    def size(self) -> int:
        """Uncompressed bytes of SQL text or files."""
        if self.physical is not None:
            return self.physical.size
        return self.object.text_size + (self.directory.text_size if self.directory is not None else 0)

    @property
    def restored_size(self) -> int:
        """Bytes that a restore writes, including data that an incremental backup inherits."""
        lineage = self.physical.lineage if self.physical is not None else None
        return self.size if lineage is None or lineage.parent is None else lineage.whole_size

    @property
    def stored_size(self) -> int:
        """Stored bytes of all data objects."""
        return self.object.stored_size + (self.beside[1] if self.beside is not None else 0)
