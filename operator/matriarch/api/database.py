"""The Database resource: one PostgreSQL database with its schemas, extensions, row-level security and audit trail."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.model import (
    LIST_ATOMIC,
    LIST_SET,
    ClusterName,
    Column,
    Int64,
    Kind,
    Model,
    Resource,
    Rule,
    Time,
    list_map,
)
from matriarch.api.status import AGE, MESSAGE, READY, Status

Identifier = Annotated[str, Field(min_length=1, max_length=63)]
TableName = Annotated[str, Field(min_length=1, max_length=127)]
Expression = Annotated[str, Field(min_length=1, max_length=8192)]
Subjects = Annotated[list[str], Field(max_length=1000, json_schema_extra=LIST_ATOMIC)]
StatementClass = Literal["read", "write", "function", "role", "ddl", "misc", "all"]


class DatabaseSchema(Model):
    """A schema. It is never dropped."""

    name: Identifier
    """Name of the schema."""
    owner: Identifier | None = None
    """By default, a new schema belongs to the database's owner, and an existing one keeps its owner."""


class DatabaseExtension(Model):
    """An extension of the cluster's image. It is never dropped."""

    name: Identifier
    """The name for CREATE EXTENSION, such as `vector`. The extensions that it requires are created too."""
    version: Identifier | None = None
    """By default, a new extension gets the image's default version, and an existing one is not updated."""
    schema_name: Annotated[Identifier | None, Field(alias="schema")] = None
    """Where a new extension is created. Defaults to `public`, or to the schema that the extension needs."""


class RowPolicy(Model):
    """A policy, as in CREATE POLICY. Its expressions are SQL."""

    name: Identifier
    """Name of the policy."""
    command: Literal["ALL", "SELECT", "INSERT", "UPDATE", "DELETE"] | None = None
    """Defaults to `ALL`."""
    roles: Annotated[list[Identifier], Field(min_length=1, max_length=32, json_schema_extra=LIST_SET)] | None = None
    """The roles to which it applies. Defaults to all roles."""
    using: Expression | None = None
    """The condition on existing rows."""
    with_check: Expression | None = None
    """The condition on new rows. Defaults to `using`."""
    restrictive: bool | None = None
    """A row must pass all restrictive policies and at least one other policy. Defaults to false."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="has(self.using) || has(self.withCheck)",
            message="a policy needs a condition: set using, withCheck or both",
            broken=lambda p: p.using is None and p.with_check is None,
        ),
    )


class TableSecurity(Model):
    """The row-level security of one table. It also binds the table's owner."""

    table: TableName
    """`name` in the schema `public`, or `schema.name`, as PostgreSQL spells it and without quotes."""
    policies: Annotated[list[RowPolicy], Field(max_length=16, json_schema_extra=list_map("name"))] | None = None
    """All policies of the table; others are dropped. A role to which none applies sees no rows."""
    enabled: bool | None = None
    """Set to false to switch row-level security off. A table that is only removed from the list stays protected."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="(has(self.policies) && size(self.policies) > 0) || (has(self.enabled) && !self.enabled)",
            message="without a policy, no role could use the table: add one, or set enabled to false",
            broken=lambda t: not t.policies and t.enabled is not False,
        ),
    )


class AuditTrail(Model):
    """Triggers that record changed rows in `audit_log`, and statement logging with pgaudit."""

    tables: Annotated[list[TableName], Field(max_length=200, json_schema_extra=LIST_SET)] | None = None
    """Each is `name` in the schema `public`, or `schema.name`, as PostgreSQL spells it and without quotes."""
    redact: Annotated[list[Identifier], Field(max_length=200, json_schema_extra=LIST_SET)] | None = None
    """Columns of any of these tables whose values the log shows as `[redacted]`."""
    retention_days: Annotated[int, Field(ge=0, le=36_500)] | None = None
    """Older entries are deleted. 0 keeps them forever. Defaults to 365."""
    user_setting: Annotated[str, Field(max_length=127, pattern=r"^[A-Za-z_]\w*(\.[A-Za-z_]\w*)+$")] | None = None
    """The session setting that provides `user_id`; if it is empty, the role is logged. Defaults to `app.user_id`."""
    schema_name: Annotated[Identifier | None, Field(alias="schema")] = None
    """The schema of `audit_log`. The operator creates and owns it. Defaults to `audit`."""
    pgaudit: Annotated[list[StatementClass], Field(max_length=7, json_schema_extra=LIST_SET)] | None = None
    """Classes of statements that pgaudit writes to the server's log. Its first use restarts the cluster."""


class DatabaseSpec(Model):
    """The desired state of the database."""

    cluster: ClusterName
    """The DatabaseCluster, in the same namespace. Immutable."""
    name: Identifier | None = None
    """The name in PostgreSQL. An existing database is adopted. Defaults to the resource's name. Immutable."""
    owner: Identifier | None = None
    """A role that is not a superuser. By default, a new database belongs to the owner of the cluster's application
    database, and an existing one keeps its owner.
    """
    locale: Annotated[str, Field(min_length=1, max_length=63, pattern=r"^[a-zA-Z][-a-zA-Z0-9_.@=;]*$")] | None = None
    """Sort order of a new database, such as `de_DE.UTF-8`, or `de-DE` with ICU. Defaults to the cluster's."""
    locale_provider: Literal["libc", "icu"] | None = None
    """The library that implements `locale`. Defaults to `libc`."""
    schemas: Annotated[list[DatabaseSchema], Field(max_length=100, json_schema_extra=list_map("name"))] | None = None
    """Schemas to create."""
    extensions: Annotated[list[DatabaseExtension], Field(max_length=50, json_schema_extra=list_map("name"))] | None = (
        None
    )
    """Extensions to create. One that needs a preloaded library causes a rolling restart."""
    init_sql: Annotated[str, Field(min_length=1, max_length=131_072)] | None = None
    """Runs once per database, after the extensions: as the owner, in one transaction, for at most 20 seconds."""
    row_security: Annotated[list[TableSecurity], Field(max_length=200, json_schema_extra=list_map("table"))] | None = (
        None
    )
    """Policies by table. They are applied as soon as the table exists."""
    audit: AuditTrail | None = None
    deletion_policy: Literal["Retain", "Delete"] | None = None
    """`Delete` drops the database with this resource, unless it is the cluster's application database. Defaults to
    `Retain`.
    """

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="self.cluster == oldSelf.cluster",
            message="cluster cannot change: create another Database for the other cluster",
            field=".cluster",
        ),
        Rule(
            cel="has(self.name) == has(oldSelf.name) && (!has(self.name) || self.name == oldSelf.name)",
            message="name cannot change: create another Database for the other name",
            field=".name",
        ),
        Rule(
            cel="!has(self.localeProvider) || has(self.locale)",
            message="localeProvider needs a locale: set locale too",
            field=".localeProvider",
            broken=lambda s: s.locale_provider is not None and s.locale is None,
        ),
    )


class DriftRecord(Model):
    """The latest changes that were made outside this resource and then corrected."""

    corrected_at: Time
    objects: Subjects
    """The objects that differed from the spec."""
    count: Int64
    """How often drift has been corrected."""


class DatabaseStatus(Status):
    """Observed state of the database."""

    name: str | None = None
    """The name in PostgreSQL."""
    owner: str | None = None
    """The role that owns the database."""
    marked: bool | None = None
    """Whether the server has recorded that the database existed, so that it is never replaced by an empty one."""
    extensions: Annotated[dict[str, str], Field(max_length=500)] | None = None
    """The installed version of each extension."""
    applied_generation: Int64 | None = None
    """The generation that was last compared with the database."""
    pending: Subjects | None = None
    """The objects of that generation that are not in place yet."""
    waiting_for_restart: Subjects | None = None
    """The extensions that will be installed once the cluster has restarted with their libraries."""
    drift: DriftRecord | None = None


class Database(Resource):
    """A database in a PostgreSQL cluster."""

    about: ClassVar[Kind] = Kind(
        kind="Database",
        plural="databases",
        short="mdb",
        columns=(
            Column("Cluster", ".spec.cluster"),
            Column("Database", ".status.name"),
            Column("Owner", ".status.owner"),
            READY,
            Column("Status", ".status.conditions[?(@.type=='Ready')].reason"),
            AGE,
            Column("Drift", ".status.drift.correctedAt", "date", priority=1),
            MESSAGE,
        ),
    )

    spec: DatabaseSpec
    status: DatabaseStatus = Field(default_factory=DatabaseStatus)

    @property
    def database_name(self) -> str:
        return self.spec.name or self.metadata.name
