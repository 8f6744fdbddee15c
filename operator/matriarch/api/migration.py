"""The Migration resource: keeps a cluster's schema up to date with the migrations in an image or a ConfigMap.

Unlike a Backup or a Restore it is level-triggered. Every change starts a new run, which deploys what is pending.
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.backup.drill import DrillResources, DrillStorage
from matriarch.api.backup.stores import StoreName
from matriarch.api.cluster.spec import SecretName
from matriarch.api.database import Identifier
from matriarch.api.model import (
    LIST_ATOMIC,
    ClusterName,
    Column,
    Int64,
    Kind,
    Model,
    ObjectName,
    Resource,
    Rule,
    SecretKey,
    Time,
    list_map,
)
from matriarch.api.restore import ApplicationSelector
from matriarch.api.status import AGE, MESSAGE, READY, Failure, Status, StepStatus

MAX_DEPLOY_HISTORY = 50

MigrationName = Annotated[str, Field(min_length=1, max_length=255)]
Strings = Annotated[list[str], Field(max_length=100, json_schema_extra=LIST_ATOMIC)]


class ImageSource(Model):
    """An image that contains the migrations, usually the application's own. It needs `sh` and `cp`."""

    name: Annotated[str, Field(min_length=1, max_length=512, pattern=r"^\S+$")]
    """The image. Use a new tag or digest for each release: pushing to the same tag starts no run."""
    path: Annotated[str, Field(min_length=1, max_length=1024)] | None = None
    """The migrations folder, absolute or relative to the image's working directory. Defaults to `prisma/migrations`."""
    pull_secrets: Annotated[list[SecretName], Field(max_length=8, json_schema_extra=list_map("name"))] | None = None
    """Image pull Secrets, in addition to the cluster's."""


class ConfigMapSource(Model):
    """A ConfigMap with one key per migration, such as `20250709035454_init.sql`."""

    name: ObjectName
    """Name of the ConfigMap, in the same namespace."""


class MigrationSource(Model):
    """Where the migrations come from. Set exactly one of `image` and `configMap`."""

    image: ImageSource | None = None
    config_map: ConfigMapSource | None = None

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="has(self.image) != has(self.configMap)",
            message="set exactly one of image and configMap",
            broken=lambda s: (s.image is None) == (s.config_map is None),
        ),
    )


class SecretKeyRef(Model):
    """One key of a Secret in this namespace."""

    name: ObjectName
    """Name of the Secret."""
    key: SecretKey
    """The key that holds the value."""


class CommandVariable(Model):
    """An environment variable of `command`."""

    name: Annotated[str, Field(min_length=1, max_length=253, pattern=r"^[A-Za-z_][A-Za-z0-9_]*$")]
    """Name of the variable."""
    value: Annotated[str, Field(max_length=4096)] | None = None
    """The value. Together with `secretKeyRef`, it is used only in the rehearsal."""
    secret_key_ref: SecretKeyRef | None = None
    """The value for the deploy. A rehearsal never receives it."""


class MigrationBackup(Model):
    """The backup that is taken before each deploy."""

    store: StoreName | None = None
    """A store in the cluster's `spec.backup.stores`. Defaults to the first."""
    method: Literal["logical", "physical"] | None = None
    """`logical` (default) dumps all rows. `physical` copies the pages that changed since the last physical backup, and
    suits large databases. Its rollback restores the whole cluster.
    """
    enabled: bool | None = None
    """Set to false to deploy without a backup, as in development. Defaults to true."""


class RehearsalSettings(Model):
    """Resources of the temporary copy on which migrations are rehearsed."""

    resources: DrillResources | None = None
    storage: DrillStorage | None = None


class MigrationSpec(Model):
    """What to deploy, and the safeguards."""

    cluster: ClusterName
    """The DatabaseCluster, in the same namespace."""
    database: Identifier | None = None
    """The name in PostgreSQL of a database that a Database resource declares. Migrations run in it as its owner.
    Defaults to the cluster's application database. Immutable.
    """
    source: MigrationSource
    tool: Literal["prisma", "sql", "command"] | None = None
    """`prisma` (default) runs Prisma migrations without Node.js, `sql` runs numbered files and the folders of tools
    such as Drizzle, goose and Flyway, and `command` runs the image's own tool.
    """
    command: (
        Annotated[
            list[Annotated[str, Field(max_length=4096)]],
            Field(min_length=1, max_length=64, json_schema_extra=LIST_ATOMIC),
        ]
        | None
    ) = None
    """For `tool: command`, such as `[alembic, upgrade, head]`. It finds the database in DATABASE_URL."""
    env: Annotated[list[CommandVariable], Field(max_length=64, json_schema_extra=list_map("name"))] | None = None
    """Further environment variables for `command`."""
    placeholders: Annotated[dict[str, Annotated[str, Field(max_length=4096)]], Field(max_length=64)] | None = None
    """Values for Flyway's placeholders and goose's `ENVSUB`, with `tool: sql`. They are not secret."""
    database_schema: Annotated[str, Field(min_length=1, max_length=63)] | None = None
    """The PostgreSQL schema, like Prisma's `?schema=`. Defaults to `public`."""
    rehearse: bool | None = None
    """Whether to run the pending migrations first on a copy restored from a backup. By default they are rehearsed
    unless they only add to the schema, the database is empty, or the cluster is multi-primary or sharded.
    """
    rehearsal: RehearsalSettings | None = None
    allow_destructive: Annotated[list[MigrationName], Field(max_length=200, json_schema_extra=LIST_ATOMIC)] | None = (
        None
    )
    """The losses to allow: `NAME:table`, `NAME:table.column`, or `NAME` for all of that migration. For
    `tool: command`, NAME is the image. A file can instead allow its own loss, with the comment
    `-- matriarch: allow-destructive table.column`.
    """
    allow_missing: bool | None = None
    """Deploys although the source lacks migrations that are applied, as after squashing them. Defaults to false."""
    on_failure: Literal["keep", "restore"] | None = None
    """`keep` (default) leaves a failed deploy as it is. `restore` returns the database to the backup."""
    application_selector: ApplicationSelector | None = None
    """Deployments and StatefulSets to keep stopped from before the backup until the run ends."""
    backup: MigrationBackup | None = None
    lock_timeout_seconds: Annotated[int, Field(ge=1, le=86_400)] | None = None
    """How long a statement may wait for a lock. Defaults to 10."""
    statement_timeout_seconds: Annotated[int, Field(ge=1, le=86_400)] | None = None
    """How long one statement may run. Defaults to 3600."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="self.cluster == oldSelf.cluster",
            message="cluster cannot change: create another Migration for the other cluster",
            field=".cluster",
        ),
        Rule(
            cel="has(self.database) == has(oldSelf.database) && "
            "(!has(self.database) || self.database == oldSelf.database)",
            message="database cannot change: create another Migration for the other database",
            field=".database",
        ),
        Rule(
            cel="(has(self.tool) && self.tool == 'command') == has(self.command)",
            message="tool: command and command belong together: set both or neither",
            broken=lambda s: (s.tool == "command") != (s.command is not None),
        ),
        Rule(
            cel="!has(self.command) || (has(self.source.image) && !has(self.source.image.path))",
            message="command runs in source.image and finds its own migrations: set source.image without path",
            field=".source",
            broken=lambda s: s.command is not None and (s.source.image is None or s.source.image.path is not None),
        ),
        Rule(
            cel="!has(self.env) || has(self.command)",
            message="env applies only to tool: command: remove it",
            field=".env",
            broken=lambda s: s.env is not None and s.command is None,
        ),
        Rule(
            cel="!has(self.onFailure) || self.onFailure != 'restore' || has(self.applicationSelector)",
            message="onFailure: restore needs applicationSelector, because a restore would discard what the running "
            "application wrote after the backup",
            field=".onFailure",
            broken=lambda s: s.on_failure == "restore" and s.application_selector is None,
        ),
        Rule(
            cel="!has(self.backup) || !has(self.backup.enabled) || self.backup.enabled || "
            "!((has(self.rehearse) && self.rehearse) || (has(self.onFailure) && self.onFailure == 'restore'))",
            message="rehearse and onFailure: restore need the backup: remove backup.enabled",
            field=".backup",
            broken=lambda s: not s.backs_up and (s.rehearse or s.on_failure == "restore"),
        ),
    )

    @property
    def backs_up(self) -> bool:
        return self.backup is None or self.backup.enabled is not False

    @property
    def backup_method(self) -> str | None:
        """The method that the spec asks for, if it takes a backup."""
        return self.backup.method if self.backup is not None and self.backs_up else None

    @property
    def restored_database(self) -> str | None:
        """The only database that `onFailure: restore` replaces, or None if it replaces all."""
        return self.database if self.backup_method != "physical" else None


class MigrationHistory(Model):
    """The database's history compared with the source. Long lists are cut; the Job's log has them in full."""

    applied_count: int | None = None
    latest: str | None = None
    """The newest applied migration."""
    pending_count: int | None = None
    pending: Strings | None = None
    failed: Strings | None = None
    """Migrations that started and did not finish. They block every deploy until they are resolved."""
    rolled_back: Strings | None = None
    """Those of `failed` that left nothing behind. Correcting or removing such a file resolves it."""
    changed: Strings | None = None
    """Applied migrations whose file has been edited since."""
    missing: Strings | None = None
    """Applied migrations that the source lacks."""
    out_of_order: Strings | None = None
    """Pending migrations that sort before an applied one."""
    warnings: Strings | None = None
    """Warnings, such as files that are not run, or a table that the deploy emptied. The Job's log has all of them."""


class StatementFinding(Model):
    """A pending statement that deletes data, blocks a table or may fail."""

    migration: str
    kind: str
    """`Destructive`, `Locking`, `MayFail`, `NotAtomic` if a failure can leave the migration partly applied, or
    `SearchIndex` if it stops one or makes it inexact.
    """
    message: str


class MigrationTiming(Model):
    """What one migration did."""

    name: str
    milliseconds: Int64
    lock: str | None = None
    """The strongest lock held on an existing table, and that table. Measured in rehearsals."""
    lost: Strings | None = None
    """The tables, columns, rows, values, constraints, triggers and counters that were lost. Measured in rehearsals."""
    changed: Strings | None = None
    """The number of other existing rows whose values changed, with their table and columns. Measured in rehearsals."""
    not_compared: Strings | None = None
    """The tables that the rehearsal could not read."""


Timings = Annotated[list[MigrationTiming], Field(max_length=100, json_schema_extra=LIST_ATOMIC)]


class DeployedMigration(Model):
    """A migration that a run applied."""

    name: str
    """For `tool: command`, the image."""
    run: int
    """The number of the run."""
    deployed_at: Time | None = None
    """When the run began its deploy."""
    backup: str | None = None
    """The Backup taken before that deploy. Retention may have deleted it since."""


class MigrationRun(Model):
    """The operator's record of the current or latest run."""

    number: int
    revision: str
    """A hash of the inputs. A run starts when it changes."""
    started_at: Time
    finished_at: Time | None = None
    step: str | None = None
    """The current step; unset once the run has finished."""
    step_started_at: Time | None = None
    created: bool | None = None
    """The step's Job or Restore has been seen."""
    check_only: bool | None = None
    """The run follows a Restore, and deploys nothing."""
    harmless: bool | None = None
    """The check found that the pending migrations cannot change an existing value or rule."""
    resolve: str | None = None
    """The value of the annotation `matriarch.dev/resolve` that this run carries out."""
    selector: Annotated[dict[str, str], Field(max_length=16)] | None = None
    """The labels of the application that this run stops."""
    early_backups: int | None = None
    """The number of backups that the run has begun before it stops the application."""
    may_restore: bool | None = None
    """A failed deploy is followed by a Restore. Cleared if the application is started early."""
    restored: bool | None = None
    error: Failure | None = None


class MigrationStatus(Status):
    """Observed state of the migrations."""

    run: MigrationRun | None = None
    steps: Annotated[list[StepStatus], Field(max_length=16, json_schema_extra=list_map("name"))] = Field(
        default_factory=list
    )
    job: str | None = None
    """The newest Job. Its log has the full report."""
    backup: str | None = None
    """The Backup taken before the deploy, and after the application stopped."""
    restore: str | None = None
    """The Restore that followed a failed deploy."""
    source_digest: str | None = None
    """A hash of the migration files that were checked. Only these are rehearsed and deployed."""
    history: MigrationHistory | None = None
    findings: Annotated[list[StatementFinding], Field(max_length=100, json_schema_extra=LIST_ATOMIC)] | None = None
    rehearsal: Timings | None = None
    """The rehearsed migrations. Of many, those that lost data and the slowest are listed."""
    verified_lossless: Annotated[list[str], Field(max_length=1000, json_schema_extra=LIST_ATOMIC)] | None = None
    """The objects that the deploy may drop, because the rehearsal found that no data is lost with them."""
    deployed: Timings | None = None
    """The migrations that the run applied. Of many, the newest are listed."""
    deploy_history: (
        Annotated[list[DeployedMigration], Field(max_length=MAX_DEPLOY_HISTORY, json_schema_extra=LIST_ATOMIC)] | None
    ) = None
    """The latest entries of `deployed` from all runs, newest first. A restore does not remove any."""
    invalid_indexes: Strings | None = None
    """Indexes that an interrupted CREATE INDEX CONCURRENTLY left unusable."""
    resolved: str | None = None
    """The value of `matriarch.dev/resolve` that was carried out last."""


class Migration(Resource):
    """The schema migrations of one application."""

    about: ClassVar[Kind] = Kind(
        kind="Migration",
        plural="migrations",
        short="mig",
        columns=(
            Column("Cluster", ".spec.cluster"),
            READY,
            Column("Status", ".status.conditions[?(@.type=='Ready')].reason"),
            Column("Applied", ".status.history.appliedCount", "integer"),
            Column("Pending", ".status.history.pendingCount", "integer"),
            AGE,
            Column("Database", ".spec.database", priority=1),
            Column("Latest", ".status.history.latest", priority=1),
            Column("Backup", ".status.backup", priority=1),
            MESSAGE,
        ),
    )

    spec: MigrationSpec
    status: MigrationStatus = Field(default_factory=MigrationStatus)
