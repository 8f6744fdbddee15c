"""The Import resource: bring a live database into a cluster by logical replication."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.model import (
    LIST_ATOMIC,
    LIST_SET,
    ClusterName,
    Column,
    Expected,
    Int64,
    Kind,
    Model,
    ObjectName,
    Quantity,
    Resource,
    Rule,
    SecretKey,
    Time,
    at_least,
)
from matriarch.api.role import SqlName
from matriarch.api.status import AGE, MESSAGE, READY, Status
from matriarch.common.units import quantity

DEFAULT_WAL_CAP = "10Gi"
_MIN_WAL_CAP = "64Mi"

# The name becomes a key in pgbouncer.ini.
DatabaseName = Annotated[str, Field(max_length=63, pattern=r"^[_a-zA-Z0-9][-._a-zA-Z0-9]*$")]
Lines = Annotated[list[str], Field(json_schema_extra=LIST_ATOMIC)]
ExcludedNames = Annotated[
    list[Annotated[str, Field(min_length=1, max_length=255)]], Field(max_length=1000, json_schema_extra=LIST_SET)
]


class ImportSource(Model):
    """The database to import. Set `secretName` or `cluster`."""

    secret_name: ObjectName | None = None
    """A Secret with the database's URL, and optionally with `ca.crt`, which verifies the server."""
    key: SecretKey | None = None
    """The URL's key in the Secret. Defaults to `uri`."""
    cluster: ClusterName | None = None
    """A DatabaseCluster in the same namespace. Its application database is imported."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="has(self.secretName) != has(self.cluster)",
            message="an import has one source: set either secretName or cluster",
            broken=lambda s: (s.secret_name is None) == (s.cluster is None),
        ),
    )


class ImportPasswords(Model):
    """The passwords of further roles of the source. Their clients need them to go through a pooler."""

    secret_name: ObjectName
    """A Secret in which each key is a role's name."""


class ImportRollback(Model):
    """Replication back to the source after the cut-over."""

    enabled: bool | None = None
    """Defaults to true. While it is true, a cut-over without a way back is refused."""
    host: (
        Annotated[
            str,
            Field(max_length=253, pattern=r"^[-.:a-zA-Z0-9]+$"),
            Expected("must be a host name or an address without a scheme, such as db.example.com"),
        ]
        | None
    ) = None
    """The address at which an outside source reaches the target's primary. Defaults to the name of its Service."""
    port: Annotated[int, Field(ge=1, le=65535)] | None = None
    """Defaults to 5432."""


class ImportExclusions(Model):
    """What the import leaves out. `status.findings` proposes entries. They cannot change once the copy has begun."""

    schemas: ExcludedNames | None = None
    """Schemas, with everything in them."""
    tables: ExcludedNames | None = None
    """Each is `schema.table`, or the name of a table in `public`."""
    extensions: ExcludedNames | None = None
    """Extensions, with their tables."""


class ImportSpec(Model):
    """The two databases, and how far the import should go."""

    cluster: ClusterName
    """The target DatabaseCluster, in the same namespace."""
    database: DatabaseName | None = None
    """The empty database to fill. Defaults to the application database. Any other needs a Database resource."""
    source: ImportSource
    stage: Literal["Checked", "Following", "CutOver", "RolledBack", "Finished"] | None = None
    """`Checked` only lists obstacles. `Following` (default) copies the data and applies later changes. Then set
    `CutOver`, if necessary `RolledBack`, and at last `Finished`."""
    consent: bool | None = None
    """Accepts what the check reports as needing consent, and definitions that two versions print differently."""
    offline: bool | None = None
    """For a source without logical replication. Writes stop for as long as the cut-over copies the data."""
    leave_behind: Annotated[list[SqlName], Field(max_length=100, json_schema_extra=LIST_SET)] | None = None
    """The other databases of a source cluster. They are not imported, and each must be listed to confirm that."""
    exclude: ImportExclusions | None = None
    passwords: ImportPasswords | None = None
    rollback: ImportRollback | None = None
    max_retained_wal: Quantity | None = None
    """When the import's slot retains more WAL than this, it is dropped. Defaults to the server's
    `max_slot_wal_keep_size` or else a fifth of the database, and at least 10Gi."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="self.cluster == oldSelf.cluster && self.source == oldSelf.source",
            message="cluster and source cannot change: delete this Import and create another",
        ),
        Rule(
            cel="!has(self.source.cluster) || self.source.cluster != self.cluster",
            message="a cluster cannot import itself: create a new DatabaseCluster as the target",
            field=".source.cluster",
            broken=lambda s: s.source.cluster == s.cluster,
        ),
        Rule(
            cel=at_least("maxRetainedWal", _MIN_WAL_CAP),
            message=f"maxRetainedWal must be {_MIN_WAL_CAP} or more, because the slot retains WAL during the whole "
            "copy: include a unit, as in 10Gi",
            field=".maxRetainedWal",
            broken=lambda s: s.max_retained_wal and quantity(s.max_retained_wal) < quantity(_MIN_WAL_CAP),
        ),
        Rule(
            cel="has(self.database) == has(oldSelf.database) && "
            "(!has(self.database) || self.database == oldSelf.database)",
            message="database cannot change: delete this Import and create another",
        ),
        Rule(
            cel="!has(self.database) || !has(self.source.cluster)",
            message="source.cluster imports the application database: with database, set source.secretName instead",
            field=".database",
            broken=lambda s: s.database is not None and s.source.cluster is not None,
        ),
    )


class TableCopy(Model):
    """A table that is being copied."""

    name: str
    percent: int


class ImportProgress(Model):
    """The initial copy."""

    percent: int
    """Of the tables' size."""
    tables_done: int
    tables_total: int
    seconds_left: Int64 | None = None
    """For the rows, without the indexes."""
    copying: Annotated[list[TableCopy], Field(json_schema_extra=LIST_ATOMIC)] | None = None


class ImportFinding(Model):
    """A result of the check."""

    severity: str
    """obstacle, consent or warning."""
    reason: str
    message: str


class ImportVerification(Model):
    """The comparison that the annotation `matriarch.dev/verify` requested."""

    request: str
    """The annotation's value."""
    tables: int | None = None
    rows: Int64 | None = None
    differences: Lines | None = None
    """What differs, or why nothing could be compared. Unset if both sides are equal."""


class ImportStatus(Status):
    """Observed state of the import. Lists have at most 50 entries."""

    writable: str | None = None
    """The side that accepts writes: source or target. Unset while neither does."""
    progress: ImportProgress | None = None
    lag_bytes: Int64 | None = None
    """WAL of the writable side that the other has not confirmed."""
    retained_wal_bytes: Int64 | None = None
    retained_wal_limit_bytes: Int64 | None = None
    """The effective `maxRetainedWal`."""
    rollback_available: bool | None = None
    verified_at: Time | None = None
    """When both sides were last found equal."""
    verification: ImportVerification | None = None
    pause_milliseconds: Int64 | None = None
    """How long the last cut-over or rollback stopped writes."""
    closing: str | None = None
    """How the cut-over closes the source."""
    findings: Annotated[list[ImportFinding], Field(json_schema_extra=LIST_ATOMIC)] | None = None
    roles_without_password: Lines | None = None
    """Roles that cannot log in to the target yet."""
    warnings: Lines | None = None
    """How the logins' privileges and settings differ on the target, and what was left out."""
    observed_retry: str | None = None
    """The value of the annotation `matriarch.dev/retry` that the conditions refer to."""


class Import(Resource):
    """Brings a live database into a cluster, with a short pause and a way back."""

    about: ClassVar[Kind] = Kind(
        kind="Import",
        plural="imports",
        short="dbimport",
        longest_name=56,
        columns=(
            Column("Cluster", ".spec.cluster"),
            Column("Phase", ".status.phase", priority=1),
            Column("Writable", ".status.writable"),
            READY,
            Column("Status", ".status.conditions[?(@.type=='Ready')].reason"),
            Column("Percent", ".status.progress.percent", "integer", priority=1),
            Column("Lag", ".status.lagBytes", "integer"),
            AGE,
            MESSAGE,
        ),
    )

    spec: ImportSpec
    status: ImportStatus = Field(default_factory=ImportStatus)
