"""The BackupSchedule resource: backup times and retention."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.backup.drill import Drill, DrillRecord, DrillStatus, Timing
from matriarch.api.backup.options import BackupOptions, Incremental, Method
from matriarch.api.backup.rules import CRON
from matriarch.api.model import LIST_ATOMIC, ClusterName, Column, Kind, Model, Quantity, Resource, Rule, Time
from matriarch.api.status import AGE, MESSAGE, READY, Status

TimeZone = Annotated[str, Field(min_length=1, max_length=64, pattern=r"^[A-Za-z][A-Za-z0-9_+-]*(/[A-Za-z0-9_+-]+)*$")]


class Retention(Model):
    """Retention policy. A backup is kept while any rule matches. Always kept: the newest good backup, the newest one
    verified by a restore or drill, parents of incremental backups, sources of unfinished Restores, and Backups labelled
    `matriarch.dev/pinned: "true"`.
    """

    days: Annotated[int, Field(ge=1, le=36_500)] | None = None
    """Maximum age. The newest good backup of each of the last 3 days that have one (at most `days`) is kept at any age.
    Defaults to 30 if no rule is set.
    """
    count: Annotated[int, Field(ge=1, le=10_000)] | None = None
    """Number of newest good backups to keep."""
    daily: Annotated[int, Field(ge=1, le=3660)] | None = None
    """Keeps the newest good backup of each of the last N UTC days that have one."""
    weekly: Annotated[int, Field(ge=1, le=1040)] | None = None
    """Like `daily`, by ISO week."""
    monthly: Annotated[int, Field(ge=1, le=1200)] | None = None
    """Like `daily`, by month."""
    yearly: Annotated[int, Field(ge=1, le=100)] | None = None
    """Like `daily`, by year."""
    store_days: Annotated[int, Field(ge=1, le=36_500)] | None = None
    """Maximum age of the cluster's other backups in this store: manual ones, those before deploys and restores, those
    of deleted schedules, and the newest verified one. If unset, they never expire.
    """
    grace_hours: Annotated[int, Field(ge=0, le=8760)] | None = None
    """Hours that an expired backup is listed in the status before a retention run deletes it. Defaults to 0."""
    dry_run: bool | None = None
    """Lists expired backups in the status without deleting them."""


class History(Model):
    """How many finished Backup objects to keep. This does not affect stored backups."""

    successful: Annotated[int, Field(ge=1, le=1000)] | None = None
    """Completed Backups. Defaults to 7."""
    failed: Annotated[int, Field(ge=0, le=1000)] | None = None
    """Failed Backups. Defaults to 3."""


class _BackupTimes(Model):
    """The fields that the reference lists before the options."""

    cluster: ClusterName
    """The DatabaseCluster, in the same namespace."""
    cron: Annotated[str, Field(min_length=1, max_length=120)]
    """Cron expression (minute, hour, day of month, month, day of week), such as `0 2 * * *`, or a macro such as
    `@daily`.
    """
    time_zone: TimeZone | None = None
    """Time zone, such as `Europe/Berlin`. Defaults to `UTC`."""
    suspend: bool | None = None
    """Suspends new backups. Running ones continue."""
    immediate: bool | None = None
    """Takes the first backup at once if the cluster has none. Defaults to true."""


class BackupScheduleSpec(BackupOptions, _BackupTimes):
    """Backup times, options and retention."""

    # Three options are repeated only because their descriptions differ for a schedule.
    method: Method | None = None
    """`logical` (default) dumps SQL. `physical` copies data files and suits large databases."""
    incremental: Incremental | None = None
    """Makes physical backups incremental; `{}` uses the defaults. If unset, backups are full."""
    max_rate: Quantity | None = None
    """Read limit in uncompressed bytes per second, such as `20Mi`. Unlimited by default. Drills have their own
    limit.
    """
    retention: Retention | None = None
    """Retention policy. Defaults to 30 days."""
    history: History | None = None
    concurrency: Literal["Forbid", "Allow"] | None = None
    """`Forbid` (default) skips a run while the previous one is active."""

    starting_deadline_seconds: Annotated[int, Field(ge=10, le=86_400)] | None = None
    """A run that is later than this is skipped. Defaults to half the time until the next run."""

    drill: Drill | None = None
    """Test-restores the newest good backup into a temporary instance. If unset, only the annotation
    `matriarch.dev/drill` starts a drill.
    """

    rules: ClassVar[tuple[Rule, ...]] = (*CRON, *BackupOptions.rules)


class Expiring(Model):
    """A backup that no retention rule keeps."""

    backup: Annotated[str, Field(max_length=256)]
    """Its name in the store."""
    after: Time
    """Earliest time of deletion, unless `dryRun` is set."""


class RetentionStatus(Model):
    """Result of the last retention run."""

    after: str | None = None
    """The Backup that triggered the run."""
    finished_at: Time | None = None
    kept: int | None = None
    deleted: int | None = None
    frozen: Annotated[str, Field(max_length=1024)] | None = None
    """Why deletion is on hold, if it is."""
    frozen_reason: Annotated[str, Field(max_length=64)] | None = None
    """`DrillFailed` while a failed drill keeps retention on hold."""
    expiring: Annotated[list[Expiring], Field(max_length=20, json_schema_extra=LIST_ATOMIC)] | None = None
    """Up to 20 backups due for deletion, soonest first."""
    expiring_total: int | None = None


class BackupScheduleStatus(Status):
    """Observed state of the schedule."""

    since: Time | None = None
    """When `cron` or `timeZone` last changed. Earlier runs are neither started nor counted as missed."""
    timing: Timing | None = None
    """The cron expression and time zone in effect."""
    next_run: Time | None = None
    last_run: Time | None = None
    """Scheduled time of the last backup that started."""
    last_backup: str | None = None
    last_success: Time | None = None
    last_failure: Time | None = None
    active: Annotated[list[str], Field(max_length=100, json_schema_extra=LIST_ATOMIC)] | None = None
    """Running Backups."""
    retention: RetentionStatus | None = None
    drill: DrillStatus | None = None
    last_drill: DrillRecord | None = None
    drills: Annotated[list[DrillRecord], Field(max_length=10, json_schema_extra=LIST_ATOMIC)] | None = None
    """The latest drills, newest first."""


class BackupSchedule(Resource):
    """Backs up a DatabaseCluster on a schedule and deletes expired backups."""

    about: ClassVar[Kind] = Kind(
        kind="BackupSchedule",
        plural="backupschedules",
        short="bks",
        longest_name=48,  # its Backups are named `<schedule>-<14 digits>`
        columns=(
            READY,
            Column("Cluster", ".spec.cluster"),
            Column("Cron", ".spec.cron"),
            Column("Next", ".status.nextRun"),
            Column("Last Success", ".status.lastSuccess", "date"),
            AGE,
            Column("Restorable", ".status.conditions[?(@.type=='Restorable')].status", priority=1),
            Column("Suspended", ".spec.suspend", "boolean", 1),
            Column("Time Zone", ".spec.timeZone", priority=1),
            MESSAGE,
        ),
    )

    spec: BackupScheduleSpec
    status: BackupScheduleStatus = Field(default_factory=BackupScheduleStatus)
