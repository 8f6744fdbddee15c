"""What the catalogs report about a server and one of its databases."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from matriarch.decide.database.desired import TableName


@dataclass(frozen=True, slots=True)
class Role:
    login: bool
    superuser: bool  # it is one, or can become one with SET ROLE
    member_of: tuple[str, ...] = ()
    controls_server: bool = False  # it is, or belongs to, a role that `is_superuser_equivalent`


@dataclass(frozen=True, slots=True)
class ExistingDatabase:
    owner: str
    locale: str
    icu: bool


@dataclass(frozen=True, slots=True)
class ServerFacts:
    roles: Mapping[str, Role]
    database: ExistingDatabase | None
    marked_by: str = ""  # see `existence_mark`


@dataclass(frozen=True, slots=True)
class AvailableExtension:
    """An extension in the image. Its properties are those of the default version."""

    versions: tuple[str, ...]
    requires: tuple[str, ...] = ()
    schema: str | None = None  # the only schema in which it can be created
    relocatable: bool = False
    installed_version: str | None = None
    installed_schema: str | None = None
    trusted: bool = False  # the database's owner may run its scripts


@dataclass(frozen=True, slots=True)
class ExistingPolicy:
    comment: str
    definition: str  # see `row_security.DEFINITION`


@dataclass(frozen=True, slots=True)
class Table:
    """An existing table that the spec names."""

    row_security: bool
    forced: bool
    policies: Mapping[str, ExistingPolicy]
    columns: tuple[str, ...]
    primary_key: tuple[str, ...]
    logged_columns: frozenset[str] = frozenset()  # see `redaction.py`
    redacted_columns: frozenset[str] = frozenset()
    watched_columns: frozenset[str] = frozenset()
    is_hypertable: bool = False
    has_partitions: bool = False  # or child tables
    has_outdated_partitions: bool = False  # see `partitions.py`
    unprotectable_partitions: tuple[str, ...] = ()  # foreign tables, and those of another owner


@dataclass(frozen=True, slots=True)
class AuditTrigger:
    table: TableName
    name: str
    function_schema: str
    events: int  # pg_trigger.tgtype
    arguments: tuple[str, ...]
    unconditional: bool  # enabled, without WHEN and without a column list
    inherited: bool  # a copy on a partition or a TimescaleDB chunk


@dataclass(frozen=True, slots=True)
class AuditLog:
    """The existing table `audit_log` and its trigger function."""

    function_source: str | None  # None if a function is missing, or its owner or settings were changed
    has_grants: bool  # the trigger can insert, and the database's owner can read
    other_writers: tuple[str, ...]  # quoted names of roles that can change the log
    has_expired_entries: bool
    expected_columns: Mapping[str, list[str]] = field(default_factory=dict)  # by table; see `redaction.py`


@dataclass(frozen=True, slots=True)
class DatabaseFacts:
    schemas: Mapping[str, str]  # the owner of each
    extensions: Mapping[str, AvailableExtension]
    libraries: tuple[str, ...]  # loaded at server start
    session_libraries: tuple[str, ...]  # loaded by each session of this database
    cron_database: str | None
    pgaudit_log: str | None  # the database's own setting
    tables: Mapping[TableName, Table]
    audit_triggers: tuple[AuditTrigger, ...]
    audit_log: AuditLog | None
    private_schemas: frozenset[str] = frozenset()  # only superusers can create objects in them, or own any
    extension_schemas: frozenset[str] = frozenset()  # see `EXTENSION_SCHEMAS`
    cron_database_is_open: bool = False  # it exists, and allows connections
    # The source of each function of `partitions.py`. Empty unless its event triggers are enabled.
    partition_functions: Mapping[str, str] = field(default_factory=dict)
