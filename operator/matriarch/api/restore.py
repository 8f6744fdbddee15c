"""The Restore resource: restores one backup, once, into a new cluster, in place, or beside the live tables.

It is a separate object and not part of the cluster's spec. A source left in the spec would roll the data back when a
pruned cluster is recreated from Git. (`spec.bootstrap.fromStore` is safe there, because it names no backup.)

An older CRD or controller drops the fields that narrow a Restore. What remains must never replace the whole cluster,
so `tables` and `undo` exclude `inPlace`, and `database` changes its confirmation.
"""

from __future__ import annotations

import re
from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.backup.drill import DrillStorage
from matriarch.api.backup.options import MAX_RATE
from matriarch.api.backup.stores import (
    ONE_KIND,
    AzureStore,
    BackupSettings,
    EncryptionKeyRef,
    GcsStore,
    LocalStore,
    S3Store,
)
from matriarch.api.cluster.containers import SeLinuxOptions
from matriarch.api.cluster.postgresql import Bootstrap, Parameters
from matriarch.api.cluster.postgresql_rules import PARAMETERS
from matriarch.api.cluster.rules import not_backup, not_pooler
from matriarch.api.cluster.scheduling import Scheduling
from matriarch.api.cluster.spec import Annotations, Resources, SecretName
from matriarch.api.cluster.topology import ConversionTarget
from matriarch.api.model import (
    LIST_ATOMIC,
    ClusterName,
    Column,
    Int64,
    Kind,
    Model,
    ObjectName,
    Quantity,
    Resource,
    Rule,
    Time,
    list_map,
)
from matriarch.api.quantities import SIZE
from matriarch.api.status import AGE, MESSAGE, Failure, OneShot, Progress, Status, StepStatus


class BackupRef(Model):
    """A Backup in the same namespace."""

    name: ObjectName
    """Name of a completed Backup."""


class ScheduleRef(Model):
    """A BackupSchedule in the same namespace."""

    name: ObjectName
    """Restores the latest data of its cluster. With a recovery target, uses its newest physical Backup that ended
    before it. For `xid`, `name` or a target older than every Backup object, the store is searched.
    """


MOMENT = r"^\d{4}-\d{2}-\d{2}[T ]\d{2}:\d{2}:\d{2}(\.\d{1,9})?(Z|[+-]\d{2}(:?\d{2})?)$"


class RestoreStore(Model):
    """A stored backup without a Backup object, such as one from a lost Kubernetes cluster."""

    s3: S3Store | None = None
    gcs: GcsStore | None = None
    azure: AzureStore | None = None
    local: LocalStore | None = None
    cluster: Annotated[str, Field(min_length=1, max_length=256, pattern=r"^[-_.a-zA-Z0-9/]+$")] | None = None
    """The source cluster's folder under the prefix. Required if the store holds several clusters."""
    parent: Annotated[str, Field(max_length=104, pattern=r"^([-a-z0-9]+/)?[-a-z0-9]+$")] | None = None
    """Restores a whole multi-primary or sharded cluster: its former `namespace/name`, or its name in this namespace.
    `recoveryTarget` then defaults to `latest`, and `cluster` is needed only if several clusters had that name.
    """
    backup_id: Annotated[str, Field(min_length=1, max_length=200, pattern=r"^[-_.:%a-zA-Z0-9]+$")] | None = None
    """Backup ID or file name (extensions optional). Defaults to the latest data, or to the newest good backup that
    ended before the recovery target. If that is unknown, as for `name`, the oldest with continuous WAL is used; an ID
    is then faster.
    """
    method: Literal["logical", "physical", "pages", "litestream"] | None = None
    """Defaults to `physical` with `recoveryTarget`, to `logical` with `backupId`, and otherwise to the one with the
    latest data. `pages` and `litestream` read the shipped changes of a SQLite cluster, and need `recoveryTarget`.
    """
    key_secret: EncryptionKeyRef | None = None
    """The backup's encryption key. Required unless it is unencrypted."""
    as_of: Annotated[str, Field(max_length=40, pattern=MOMENT)] | None = None
    """Reads a versioned bucket as of this time (with zone), to recover deleted or overwritten backups."""

    rules: ClassVar[tuple[Rule, ...]] = (
        ONE_KIND,
        Rule(
            cel="!has(self.asOf) || has(self.s3)",
            message="asOf requires s3: other kinds of store can be read only in their current state",
            field=".asOf",
            broken=lambda s: s.as_of is not None and s.s3 is None,
        ),
        Rule(
            cel="!has(self.local) || has(self.local.claimName)",
            message="a restore reads an existing volume: set local.claimName",
            broken=lambda s: s.local is not None and s.local.claim_name is None,
        ),
    )


class RestoreSource(Model):
    """What to restore. Set exactly one of `backup`, `schedule` and `store`."""

    backup: BackupRef | None = None
    schedule: ScheduleRef | None = None
    store: RestoreStore | None = None

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="[has(self.backup), has(self.schedule), has(self.store)].filter(x, x).size() == 1",
            message="set exactly one of backup (a Backup in this namespace), schedule (the newest good Backup of a "
            "BackupSchedule) and store (a backup in a store)",
            broken=lambda s: sum(x is not None for x in (s.backup, s.schedule, s.store)) != 1,
        ),
    )


_LABEL = re.compile(r"([a-z0-9.-]{1,253}/)?[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?")
_TARGETS = ("to", "time", "lsn", "xid", "name")


class RecoveryTarget(Model):
    """Where point-in-time recovery (PITR) stops. Set exactly one field."""

    to: Literal["latest", "immediate"] | None = None
    """`latest` replays all archived WAL. `immediate` stops once the backup is consistent."""
    time: (
        Annotated[
            str,
            Field(
                max_length=40,
                pattern=r"^\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d([.]\d{1,6})?(Z|[+-]\d\d(:?\d\d)?)$",
            ),
        ]
        | None
    ) = None
    """Includes commits up to and at this time, such as `2026-03-01T14:05:00Z` or psql's `2026-03-01 14:05:00+00`. The
    zone is required.
    """
    lsn: Annotated[str, Field(max_length=17, pattern=r"^[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}$")] | None = None
    """Includes commits before this LSN, such as `0/3000148`. A record that starts at the LSN is not replayed."""
    xid: Annotated[str, Field(max_length=20, pattern=r"^[0-9]{1,20}$")] | None = None
    """ID of the last transaction to include."""
    name: Annotated[str, Field(min_length=1, max_length=63)] | None = None
    """A restore point from `pg_create_restore_point`."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="[" + ", ".join(f"has(self.{f})" for f in _TARGETS) + "].filter(x, x).size() == 1",
            message="set exactly one of to (latest or immediate), time, lsn, xid and name",
            broken=lambda s: sum(getattr(s, f) is not None for f in _TARGETS) != 1,
        ),
    )


class StorageOverride(Model):
    """The volumes of the new cluster."""

    size: Quantity | None = None
    """Must fit the restored data."""
    storage_class_name: ObjectName | None = None
    """Defaults to the default StorageClass."""

    rules: ClassVar[tuple[Rule, ...]] = (SIZE,)


class Overrides(Model):
    """Settings of the new cluster. Unset fields come from the source cluster's spec."""

    instances: Annotated[int, Field(ge=1, le=9)] | None = None
    """Defaults to the source cluster's count."""
    replication: ConversionTarget | None = None
    storage: StorageOverride | None = None
    resources: Resources | None = None
    scheduling: Scheduling | None = None
    parameters: Parameters | None = None
    """Merged by name over the source cluster's parameters."""
    backup: BackupSettings | None = None
    """Replaces the source cluster's stores."""
    image: Annotated[str, Field(min_length=1, max_length=512)] | None = None
    """Defaults to the source cluster's image."""
    image_pull_secrets: Annotated[list[SecretName], Field(max_length=8, json_schema_extra=list_map("name"))] | None = (
        None
    )
    """Image pull Secrets. Defaults to those of the source cluster, if it still exists."""
    service_account_annotations: Annotations | None = None
    """Defaults to those of the source cluster."""
    se_linux_options: SeLinuxOptions | None = None
    """Defaults to those of the source cluster."""
    bootstrap: Bootstrap | None = None
    """Database and owner for the Secret `<cluster>-app`. Defaults to the source cluster's spec, then to the names in
    the backup, then to `app`.
    """

    rules: ClassVar[tuple[Rule, ...]] = PARAMETERS


class RestoreTarget(Model):
    """The cluster to restore into, in the same namespace."""

    cluster: ClusterName
    """A new name creates a DatabaseCluster. An existing one requires `inPlace`, `tables` or `undo`."""
    overrides: Overrides | None = None
    """For a new cluster only."""
    hold_scheduled_jobs: bool | None = None
    """Keeps pg_cron, pg_partman and TimescaleDB from running jobs in a new cluster, by adding to its `parameters`.
    Defaults to true, unless the source cluster is lost and its latest data is restored.
    """
    postgres_tables_into: Annotated[str, Field(min_length=1, max_length=63)] | None = None
    """The database that receives the tables that a logical backup has from the database `postgres`. Defaults to
    `postgres_restored`.
    """

    rules: ClassVar[tuple[Rule, ...]] = (
        not_backup("self.cluster", ".cluster", lambda t: t.cluster),
        not_pooler("self.cluster", ".cluster", lambda t: t.cluster),
    )


LabelValue = Annotated[str, Field(max_length=63, pattern=r"^([A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9])?)?$")]


class ApplicationSelector(Model):
    """Selects the application's workloads in this namespace."""

    match_labels: Annotated[dict[str, LabelValue], Field(min_length=1, max_length=16)]
    """Labels that a Deployment or StatefulSet must all have."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="self.matchLabels.all(k, k.matches('^([a-z0-9.-]{1,253}/)?"
            "[A-Za-z0-9]([A-Za-z0-9_.-]{0,61}[A-Za-z0-9])?$'))",
            message="matchLabels has an invalid label name: write labels as `kubectl get deploy --show-labels` shows "
            "them",
            field=".matchLabels",
            broken=lambda s: any(not _LABEL.fullmatch(name) for name in s.match_labels),
        ),
    )


class InPlace(Model):
    """Replaces a cluster's data after a safety backup.

    Clients are rejected from before the safety backup until the data is replaced. A logical restore replaces one
    database at a time. A physical restore stops the instances, replaces everything, and keeps the old data on the
    primary's volume until its removal is confirmed.
    """

    confirm: Annotated[str, Field(max_length=127)]
    """Must equal `target.cluster`, or `<cluster>/<database>` if `database` is set."""
    skip_safety_backup: bool | None = None
    """Lets a physical or SQLite restore replace data that can no longer be backed up. The old data is still kept."""
    accept_data_loss: bool | None = None
    """Lets a lost shard be restored alone, although its archive may lack its last commits."""
    application_selector: ApplicationSelector | None = None
    """Deployments and StatefulSets to scale to zero before the safety backup. They are scaled back when the Restore
    ends, even on failure.
    """


TableNames = Annotated[
    list[Annotated[str, Field(min_length=1, max_length=300)]],
    Field(min_length=1, max_length=200, json_schema_extra=LIST_ATOMIC),
]


class RestoreTables(Model):
    """Puts tables of the backup beside the live ones, while the application runs. Only a copy's owner gets access."""

    names: TableNames
    """Such as `User` or `billing.invoice`. Quotes are optional."""
    into_schema: Annotated[str, Field(min_length=1, max_length=63)]
    """A schema without live tables, which is created if needed. For SQLite, a prefix of the tables' names."""
    storage: DrillStorage | None = None
    """Volume of the temporary PostgreSQL server."""


class Undo(Model):
    """Lists commits, or previews or reverts one or a span. `source` is any physical backup beside the WAL archive."""

    since: Annotated[str, Field(max_length=40, pattern=MOMENT)] | None = None
    """Lists the transactions since this time. Defaults to an hour before the Restore's creation."""
    until: Annotated[str, Field(max_length=40, pattern=MOMENT)] | None = None
    """The time of the last commit to include."""
    database: Annotated[str, Field(min_length=1, max_length=63)] | None = None
    """Lists only this database. With `all`, defaults to the application's."""
    tables: TableNames | None = None
    """Lists only the commits that changed these tables. With `all`, the tables to revert."""
    all: bool | None = None
    """Previews or reverts the span from `since` to `until`: reinserts vanished rows, and refills recreated columns."""
    columns: TableNames | None = None
    """With `all`, also reverts these columns, each as `COLUMN` or `TABLE.COLUMN`."""
    delete_inserted: bool | None = None
    """With `all`, also deletes the rows that the span inserted."""
    limit: Annotated[int, Field(ge=0, le=10_000)] | None = None
    """The number of transactions or rows in the report. Defaults to 20."""
    transaction: Annotated[str, Field(max_length=19, pattern=r"^[0-9]{1,19}$")] | None = None
    """The ID of the transaction to preview or revert."""
    confirm: Annotated[str, Field(max_length=63)] | None = None
    """Set this to `target.cluster` to revert. Otherwise nothing is changed."""
    skip_conflicts: bool | None = None
    """Reverts the other rows if some have conflicts."""
    skip_tables: TableNames | None = None
    """Tables to leave as they are."""
    report_token_sha256: Annotated[str, Field(max_length=64, pattern=r"^[0-9a-f]{64}$")] | None = None
    """Set by `matriarch undo`, which presents the token through a port-forward to receive row values."""
    storage: DrillStorage | None = None
    """Volume of the temporary PostgreSQL server."""


class RestoreSpec(OneShot):
    """What to restore and where."""

    source: RestoreSource
    target: RestoreTarget
    recovery_target: RecoveryTarget | None = None
    """Target for point-in-time recovery (PITR) of a physical backup. If unset, a named backup is restored to its end,
    and any other source to its latest data. For SQLite, `time` and `to: latest` restore the shipped changes.
    """
    in_place: InPlace | None = None
    database: Annotated[str, Field(min_length=1, max_length=63)] | None = None
    """Restores only this database of a logical backup. With `tables`, the database that has them, which defaults to
    the application's.
    """
    tables: RestoreTables | None = None
    undo: Undo | None = None
    max_rate: Quantity | None = None
    """Limit for backup data and WAL in uncompressed bytes per second, such as `50Mi`. Unlimited by default."""

    @property
    def is_live(self) -> bool:
        """Whether the Restore works inside a cluster that keeps serving clients."""
        return self.tables is not None or self.undo is not None

    @property
    def is_whole(self) -> bool:
        """Whether all of the cluster's data is restored."""
        return not self.is_live and self.database is None

    rules: ClassVar[tuple[Rule, ...]] = (
        *OneShot.rules,
        MAX_RATE,
        Rule(
            cel="!has(self.inPlace) || !has(self.database) ||"
            " self.inPlace.confirm == self.target.cluster + '/' + self.database",
            message="inPlace.confirm must be <cluster>/<database> to replace one database",
            field=".inPlace.confirm",
            broken=lambda s: bool(
                s.in_place and s.database and s.in_place.confirm != f"{s.target.cluster}/{s.database}"
            ),
        ),
        Rule(
            cel="[has(self.inPlace), has(self.tables), has(self.undo)].filter(x, x).size() <= 1",
            message="set at most one of inPlace, tables and undo",
            broken=lambda s: sum(x is not None for x in (s.in_place, s.tables, s.undo)) > 1,
        ),
        Rule(
            cel="!(has(self.tables) || has(self.undo)) || !(has(self.target.overrides) ||"
            " has(self.target.holdScheduledJobs) || has(self.target.postgresTablesInto))",
            message="tables and undo work in an existing cluster: set only target.cluster",
            field=".target",
            broken=lambda s: s.is_live and len(s.target.model_dump(exclude_none=True)) > 1,
        ),
        Rule(
            cel="!has(self.undo) || !(has(self.recoveryTarget) || has(self.database))",
            message="undo finds its time and database from the transaction: remove recoveryTarget and database",
            field=".undo",
            broken=lambda s: bool(s.undo and (s.recovery_target or s.database)),
        ),
        Rule(
            cel="!has(self.undo) || !has(self.undo.confirm) ||"
            " ((has(self.undo.transaction) || (has(self.undo.all) && self.undo.all)) &&"
            " self.undo.confirm == self.target.cluster)",
            message="undo.confirm must equal target.cluster, and needs undo.transaction or undo.all",
            field=".undo.confirm",
            broken=lambda s: (
                s.undo is not None
                and s.undo.confirm is not None
                and ((s.undo.transaction is None and not s.undo.all) or s.undo.confirm != s.target.cluster)
            ),
        ),
        Rule(
            cel="!has(self.inPlace) || has(self.database) || self.inPlace.confirm == self.target.cluster",
            message="inPlace.confirm must equal target.cluster: this replaces the data of that cluster",
            message_cel="'inPlace.confirm must be ' + self.target.cluster + ', the cluster whose data is replaced'",
            field=".inPlace.confirm",
            broken=lambda s: (
                f"inPlace.confirm must be {s.target.cluster}, the cluster whose data is replaced"
                if s.in_place is not None and s.database is None and s.in_place.confirm != s.target.cluster
                else None
            ),
        ),
        Rule(
            cel="!has(self.inPlace) || !has(self.target.holdScheduledJobs) || !self.target.holdScheduledJobs",
            message="holdScheduledJobs is for a new cluster: with inPlace, set the DatabaseCluster's parameters",
            field=".target.holdScheduledJobs",
            broken=lambda s: s.in_place is not None and bool(s.target.hold_scheduled_jobs),
        ),
        Rule(
            cel="!has(self.inPlace) || !has(self.target.overrides)",
            message="overrides are for a new cluster: with inPlace, edit the DatabaseCluster instead",
            field=".target",
            broken=lambda s: s.in_place is not None and s.target.overrides is not None,
        ),
        Rule(
            cel="!has(self.recoveryTarget) || !has(self.source.store) || !has(self.source.store.method) ||"
            " self.source.store.method != 'logical'",
            message="point-in-time recovery needs a physical backup: set source.store.method to physical, or remove "
            "recoveryTarget",
            field=".source.store.method",
            broken=lambda s: (
                s.recovery_target is not None and s.source.store is not None and s.source.store.method == "logical"
            ),
        ),
        Rule(
            cel="has(self.recoveryTarget) || !has(self.source.store) || !has(self.source.store.method) ||"
            " self.source.store.method != 'litestream'",
            message="method litestream restores a point in time: set recoveryTarget.time, or recoveryTarget.to: latest",
            field=".source.store.method",
            broken=lambda s: (
                s.recovery_target is None and s.source.store is not None and s.source.store.method == "litestream"
            ),
        ),
        Rule(
            cel="has(self.recoveryTarget) || !has(self.source.store) || !has(self.source.store.method) ||"
            " self.source.store.method != 'pages'",
            message="method pages restores a point in time: set recoveryTarget.time, or recoveryTarget.to: latest",
            field=".source.store.method",
            broken=lambda s: (
                s.recovery_target is None and s.source.store is not None and s.source.store.method == "pages"
            ),
        ),
    )


class Verification(Model):
    """Comparison of the restored data with the manifest."""

    tables: int | None = None
    """Tables whose row count and hash match."""
    rows: Int64 | None = None
    differing: Annotated[list[str], Field(max_length=100, json_schema_extra=LIST_ATOMIC)] | None = None
    """Tables that do not match. Any entry fails the restore."""
    amcheck: Annotated[str, Field(max_length=1024)] | None = None
    """`ok`, or what pg_amcheck found."""


class CheckedBackup(Model):
    """The backup that was checked. The restore uses only this backup."""

    folder: Annotated[str, Field(max_length=1024)] | None = None
    """The source cluster's folder under `source.store`; unset if that is already the full path."""
    manifest_sha256: str | None = None
    taken_at: Time | None = None
    """Time of the data: the start of a logical backup or the end of a physical one."""
    shipped_state: Annotated[str, Field(max_length=40)] | None = None
    """Identifies the state among a SQLite cluster's shipped changes."""
    postgres_version: str | None = None
    size_bytes: Int64 | None = None
    """Uncompressed size."""
    database: str | None = None
    """The backup's largest database."""
    owner: str | None = None
    preloaded_for: str | None = None
    """A logical backup's extensions that need a preloaded library, as JSON."""


class SourceWal(Model):
    """WAL position reported by the source's primary. It follows all commits up to `recoveryTarget.time` or the
    Restore's creation.
    """

    timeline: int
    lsn: Annotated[str, Field(max_length=32)]


class Recovered(Model):
    """Recovery result. The restored cluster has a new system identifier, so stores never mix it with its source."""

    lsn: str | None = None
    """Where replay ended."""
    timeline: int | None = None
    """The timeline started at `lsn`."""
    time: Time | None = None
    """SQLite only: the database has every commit before this time, and none after the target."""
    last_commit: Time | None = None
    """Commit time of the last replayed transaction, if any."""
    archived_until: Time | None = None
    """When the newest WAL reachable from the backup was archived."""
    system_identifier: str | None = None
    size_bytes: Int64 | None = None
    """Size of the backup's files."""
    wal_bytes: Int64 | None = None
    """Amount of WAL replayed."""
    reused_bytes: Int64 | None = None
    """Existing data that an in-place restore reused instead of downloading."""


class RestoredPoint(Model):
    """The restore point to which the members of a sharded cluster are recovered."""

    name: str
    created_at: Time


class ResolvedSource(Model):
    """Where the latest data was found, for a Restore that names neither a backup nor a recovery target."""

    backup: str | None = None
    """The Backup, for `source.schedule`. Unset if only the store still has the backups."""
    method: str | None = None
    """The method, for `source.store`."""
    replays: bool
    """Whether the archived changes are replayed, as with `recoveryTarget.to: latest`."""


class RestoreStatus(Status):
    """Observed state of the restore."""

    resolved: ResolvedSource | None = None
    backup_name: str | None = None
    """File name of the backup being restored."""
    checked: CheckedBackup | None = None
    restore_point: RestoredPoint | None = None
    source_wal: SourceWal | None = None
    """WAL position that the archive must reach; unset if the source could not be queried."""
    location: Annotated[str, Field(max_length=1024)] | None = None
    target_uid: str | None = None
    """UID of the target DatabaseCluster."""
    safety_backup: str | None = None
    """The Backup taken before data was replaced."""
    started_at: Time | None = None
    finished_at: Time | None = None
    step: Annotated[str, Field(max_length=64)] | None = None
    """The current step."""
    steps: Annotated[list[StepStatus], Field(max_length=24, json_schema_extra=list_map("name"))] = Field(
        default_factory=list
    )
    progress: Progress | None = None
    verification: Verification | None = None
    recovered: Recovered | None = None
    """Result of a physical restore."""
    not_restored: str | None = None
    """Later writes that the store shows. Never set for a backup or recovery target that you chose."""
    scheduled_jobs: str | None = None
    """Whether scheduled jobs run in the new cluster, and how to change that."""
    rto_seconds: Int64 | None = None
    """Time from the Restore's creation until the cluster accepted writes."""
    rpo_seconds: Int64 | None = None
    """Upper bound on data loss: 0 for an exact target. Otherwise the time until the Restore's creation from the last
    replayed commit (`latest`) or from `checked.takenAt` (`immediate` or no target).
    """
    job: str | None = None
    attempt: int | None = None
    error: Failure | None = None


class Restore(Resource):
    """One restore of one backup."""

    about: ClassVar[Kind] = Kind(
        kind="Restore",
        plural="restores",
        short="rst",
        columns=(
            Column("Cluster", ".spec.target.cluster"),
            Column("Status", ".status.phase"),
            Column("Step", ".status.step"),
            Column("Percent", ".status.progress.percent", "integer"),
            Column("Finished", ".status.finishedAt", "date"),
            AGE,
            Column("Backup", ".status.backupName", priority=1),
            MESSAGE,
        ),
    )

    spec: RestoreSpec
    status: RestoreStatus = Field(default_factory=RestoreStatus)
