"""What a manifest says, as values: the body, which anybody may read, and the details, which name the user's things.

The names of their fields are the format, see docs/reference/backup-format.md.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Literal

from matriarch.common.jsonclass import LEFT_OUT


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """`hash` is an order-independent digest over the rows the dump saw: with `columns`, of the lines of COPY's text
    with the columns in that order (backup.rowsum); without, the server's own (backup.fingerprint).
    """

    schema: str
    name: str
    rows: int
    hash: str  # 32 hex digits
    columns: tuple[str, ...] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Sequence:
    """A sequence goes on while it is dumped, so what is restored lies between two readings, first and last."""

    schema: str
    name: str
    increment: int
    first: int
    first_called: bool
    last: int
    last_called: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class LargeObjects:
    count: int
    hash: str | None  # of (oid, content); None when the role may not read them
    piece: int | None = field(default=None, metadata=LEFT_OUT)
    """Bytes. The hash is of (oid, offset, content) of pieces of this size: where an object was too big to be read
    whole."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """ALTER DATABASE … SET, for all roles or for one."""

    role: str | None
    name: str
    value: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Grant:
    grantee: str | None  # None: PUBLIC
    privilege: str
    grantable: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Properties:
    """What CREATE DATABASE and ALTER DATABASE need; pg_dump leaves it out of a single database's dump."""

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
    template: bool = field(default=False, metadata=LEFT_OUT)


@dataclass(frozen=True, slots=True, kw_only=True)
class Section:
    """A stretch of the SQL text: for plain psql all of it in order, for a restore each by itself."""

    kind: Literal["roles", "create", "database"]
    database: str | None
    offset: int
    size: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Database:
    """One application database as its own snapshot saw it."""

    name: str
    size: int  # bytes in the server
    properties: Properties
    snapshot_lsn: str
    source: Literal["primary", "standby"]
    tables: tuple[Table, ...]
    sequences: tuple[Sequence, ...]
    large_objects: LargeObjects
    unlogged_skipped: tuple[str, ...]  # read on a standby, which has none of their rows
    extensions: tuple[str, ...]
    restricted: bool  # the dump is wrapped in \restrict (CVE-2025-8714)


@dataclass(frozen=True, slots=True, kw_only=True)
class DataObject:
    """A data object. Sizes in bytes; `text` is the SQL before compression. Physical: the map of the packs."""

    path: str
    object_id: str | None  # of the header; None in the clear
    stored_size: int
    stored_sha256: str
    text_size: int
    text_sha256: str | None = None  # of a physical backup's map, and of dumps that have no root
    text_root: str | None = None  # pipeline.py
    codec: Literal["none", "gzip", "zstd"]
    chunk_log2: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Part:
    """An object beside the first one of a backup in a directory. `rows`: all or some of a table's, as COPY writes them
    with these columns. `after`: an archive of pg_dump with what comes after the rows of a database.
    """

    kind: Literal["rows", "after"]
    database: str
    object: DataObject
    schema: str | None = None
    table: str | None = None
    columns: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Details:
    """The part that names the user's things; sealed when the backup is encrypted."""

    sections: tuple[Section, ...]
    databases: tuple[Database, ...]
    role_passwords: bool
    parts: tuple[Part, ...] = field(default=(), metadata=LEFT_OUT)  # of a backup in a directory

    @property
    def tables(self) -> int:
        return sum(len(d.tables) for d in self.databases)

    @property
    def rows(self) -> int:
        return sum(t.rows for d in self.databases for t in d.tables)


@dataclass(frozen=True, slots=True, kw_only=True)
class Encryption:
    suite: int
    dek: str
    slots: tuple[dict[str, str], ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """The cluster and the server that was read."""

    namespace: str | None
    cluster: str | None
    cluster_uid: str | None
    instance: str | None
    system_identifier: str
    timeline: int
    source: Literal["primary", "standby"]
    server_version: str
    tool_version: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Lineage:
    """Where a backup that was asked for as an incremental one stands in its chain.

    A program that does not know this field takes the manifest for damaged, and so never deletes what it needs.
    """

    type: Literal["full", "incremental"]
    because: str | None = None  # why it is full all the same
    parent: str | None = None  # id
    parent_sha256: str | None = None  # of the parent's manifest file: nothing else can take its place
    full: str | None = None  # id of the full backup that the chain begins with
    increments: int = 0  # from there to this one
    whole_size: int = 0  # bytes of all files, what is inherited included


@dataclass(frozen=True, slots=True, kw_only=True)
class Physical:
    """What a physical backup is, beside its map. LSNs as PostgreSQL writes them, sizes in bytes."""

    start_lsn: str
    stop_lsn: str  # replay is consistent from here on
    timeline: int
    wal: tuple[str, ...]  # names of all that consistency needs; they are in the backup
    wal_segment_size: int
    files: int
    size: int  # of all files, the WAL's included
    packs: int
    stored_size: int  # of all packs, without the map
    pages: Literal["passed", "suspect", "off"]  # off: the server has no checksums
    pages_checked: int
    bad_pages: int
    zstd_level: int
    lineage: Lineage | None = field(default=None, metadata=LEFT_OUT)  # None: a full one was asked for


@dataclass(frozen=True, slots=True, kw_only=True)
class Directory:
    """A logical backup whose big tables lie beside its SQL, in the same folder: all objects but the first one."""

    parts: int
    text_size: int
    stored_size: int
    jobs: int  # sessions at a time that it was made with: a restore takes as many unless it is told otherwise


@dataclass(frozen=True, slots=True, kw_only=True)
class Body:
    """What is signed. `previous` is the SHA-256 of the manifest file before: a store that was rolled back shows."""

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
    details: Any  # base64 of a sealed gzip of canonical JSON; in the clear: the JSON itself
    physical: Physical | None = None
    directory: Directory | None = field(default=None, metadata=LEFT_OUT)  # a logical one of many objects

    @property
    def beside(self) -> tuple[int, int] | None:
        """How many objects lie in the folder of `object`, and their bytes; None where it has no folder of its own."""
        if self.physical is not None:
            return self.physical.packs, self.physical.stored_size
        return None if self.directory is None else (self.directory.parts, self.directory.stored_size)

    @property
    def suspect(self) -> bool:
        """Pages were bad when it was made: kept, never counted as good."""
        return self.physical is not None and self.physical.pages == "suspect"

    @property
    def size(self) -> int:
        """Bytes of what was backed up: SQL text or files."""
        if self.physical is not None:
            return self.physical.size
        return self.object.text_size + (self.directory.text_size if self.directory is not None else 0)

    @property
    def restored_size(self) -> int:
        """Bytes that a restore needs room for: of an incremental backup also what it inherits."""
        own = self.physical.lineage if self.physical is not None else None
        return self.size if own is None or own.parent is None else own.whole_size

    @property
    def stored_size(self) -> int:
        """Bytes in the store, all data objects together."""
        return self.object.stored_size + (self.beside[1] if self.beside is not None else 0)
