"""The MaintenanceSchedule resource: the recurring checks and the upkeep of one cluster."""

from __future__ import annotations

import re
from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.model import (
    LIST_ATOMIC,
    LIST_SET,
    ClusterName,
    Column,
    Expected,
    Kind,
    Model,
    Resource,
    Rule,
    Time,
    list_map,
)
from matriarch.api.status import AGE, MESSAGE, READY, Status
from matriarch.common.time_columns import PAST_COLUMN

Identifier = Annotated[str, Field(min_length=1, max_length=63, pattern=r"^[^\x00]+$")]
TimeOfDay = Annotated[
    str,
    Field(max_length=5, pattern=r"^([01]?[0-9]|2[0-3]):[0-5][0-9]$"),
    Expected("must be a time of day from 00:00 to 23:59, such as 02:30"),
]
Weekday = Literal["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"]
TaskName = Literal[
    "health",
    "error-log",
    "performance",
    "analyze",
    "cleanup",
    "slow-queries",
    "statistics",
    "security-review",
    "restore-drill",
    "index-review",
    "reindex",
    "integrity",
    "old-data",
    "updates",
    "capacity",
    "security-audit",
    "performance-review",
    "recovery-test",
    "documentation",
]


class MaintenanceWindow(Model):
    """When scheduled maintenance runs. Defaults to every day from 02:00 to 05:00 UTC."""

    start: TimeOfDay | None = None
    """Local time at which the window opens, in quotes. Defaults to `"02:00"`."""
    hours: Annotated[int, Field(ge=1, le=24)] | None = None
    """How long it stays open. Defaults to 3."""
    time_zone: Annotated[str, Field(min_length=1, max_length=64)] | None = None
    """An IANA time zone, such as `Europe/Berlin`. Defaults to `UTC`."""
    days: Annotated[list[Weekday], Field(min_length=1, max_length=7, json_schema_extra=LIST_SET)] | None = None
    """The days on which it opens. Defaults to all."""


class CleanupRule(Model):
    """Deletes the rows whose time in `column` has passed. Rows with NULL are kept."""

    table: Identifier
    """The table's exact name, without quotes."""
    column: Identifier
    """A column of type timestamp or date, such as Prisma's DateTime, or a Unix time."""
    older_than_days: Annotated[int, Field(ge=0, le=36_500)] | None = None
    """Keeps rows for this many days after their time. Defaults to 0 if the column's name means expiry. Otherwise the
    rule fails without it."""
    unit: (
        Literal["seconds", "milliseconds", "microseconds", "nanoseconds", "minutes", "hours", "days", "julian-days"]
        | None
    ) = None
    """The unit of numbers. By default, they are kept and reported unless they can only be milliseconds."""
    time_zone: Annotated[str, Field(min_length=1, max_length=64)] | None = None
    """The IANA zone of times without an offset. By default, a row is kept until it has expired in every zone."""
    task: Literal["cleanup", "old-data"] | None = None
    """The task that applies the rule: `cleanup` (default, daily) or `old-data` (monthly)."""
    table_schema: Annotated[Identifier | None, Field(alias="schema")] = None
    """PostgreSQL only. Defaults to the application's search path."""
    database: Identifier | None = None
    """PostgreSQL only. Defaults to the application's database."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel=f"has(self.olderThanDays) || !self.column.matches('{PAST_COLUMN}')",
            message="this column is in the past for every row, so all would be deleted: set olderThanDays",
            field=".column",
            broken=lambda s: s.older_than_days is None and re.search(PAST_COLUMN, s.column) is not None,
        ),
    )


class TaskPeriod(Model):
    """Changes how often one task runs."""

    name: TaskName
    """The task."""
    every: Literal["daily", "weekly", "monthly", "quarterly", "never"]
    """It runs in the first window of each such period."""


class MaintenanceScheduleSpec(Model):
    """What to maintain, and when."""

    cluster: ClusterName
    """The DatabaseCluster, in the same namespace. For a multi-primary or sharded cluster, name a member."""
    window: MaintenanceWindow | None = None
    cleanup: Annotated[list[CleanupRule], Field(max_length=50, json_schema_extra=LIST_ATOMIC)] | None = None
    """Rows to delete, in this order. The application's privileges, triggers and foreign keys apply, but no policies."""
    tasks: Annotated[list[TaskPeriod], Field(max_length=32, json_schema_extra=list_map("name"))] | None = None
    """Tasks that should not run at their default period."""
    hold_restarts: bool | None = None
    """Rolling updates of PostgreSQL wait for the window. Failovers and repairs never wait. Defaults to false."""
    batch_size: Annotated[int, Field(ge=1, le=100_000)] | None = None
    """Rows that a clean-up deletes per transaction. Defaults to 500."""
    max_lag_seconds: Annotated[int, Field(ge=1, le=3600)] | None = None
    """Heavy work pauses while a replica is further behind. Defaults to 10."""
    keep_reports: Annotated[int, Field(ge=1, le=100)] | None = None
    """How many reports are kept, in addition to the latest of each task. Defaults to 14."""
    suspend: bool | None = None
    """Stops a scheduled run and starts no other. Requested runs still start. Defaults to false."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="self.cluster == oldSelf.cluster",
            message="cluster cannot change: create another MaintenanceSchedule for the other cluster",
            field=".cluster",
        ),
    )


class MaintenanceRun(Model):
    """The run that is in progress."""

    number: int
    tasks: Annotated[list[str], Field(max_length=64, json_schema_extra=LIST_ATOMIC)]
    started_at: Time
    deadline: Time
    """When heavy work stops."""
    window: str | None = None
    """The date of the window, for a scheduled run."""
    request: str | None = None
    """The value of the annotation `matriarch.dev/maintain`, for a requested run."""
    dry_run: bool | None = None
    job: str | None = None
    """The Job that works in the database, until it has ended."""
    job_seen: bool | None = None
    """The Job has been created."""
    job_failure: str | None = None
    """Why tasks have no result, if the Job left none."""
    stopped: str | None = None
    """Why the run ends early."""
    progress: str | None = None
    """What the run is doing."""


class MaintenanceReport(Model):
    """A finished run."""

    config_map: str
    """The ConfigMap with the keys `report.txt` and `report.json`."""
    started_at: Time
    finished_at: Time
    result: str
    """`Clean`, `NeedsAttention`, `Unfinished` or `Failed`."""
    summary: str
    request: str | None = None
    dry_run: bool | None = None


class TaskStatus(Model):
    """The latest run of one task. Dry runs do not count."""

    name: Annotated[str, Field(max_length=64)]
    outcome: str
    """`done`, `skipped`, `unfinished` or `failed`."""
    findings: int = 0
    """Its warnings and critical findings."""
    damage: bool | None = None
    """Whether the task `integrity` found damage."""
    config_map: str
    """Its report."""
    completed_on: str | None = None
    """The date of the last window in which it was completed."""


class MaintenanceScheduleStatus(Status):
    """Observed state of the maintenance."""

    next_window: Time | None = None
    last_window: str | None = None
    """The date of the last window that had its run."""
    runs: int = 0
    """How many runs have started."""
    handled: str | None = None
    """The last value of the annotation `matriarch.dev/maintain` that started a run."""
    active: MaintenanceRun | None = None
    reports: Annotated[list[MaintenanceReport], Field(max_length=200, json_schema_extra=LIST_ATOMIC)] = Field(
        default_factory=list
    )
    """Newest first."""
    tasks: Annotated[list[TaskStatus], Field(max_length=64, json_schema_extra=list_map("name"))] = Field(
        default_factory=list
    )


class MaintenanceSchedule(Resource):
    """The daily, weekly, monthly and quarterly maintenance of one cluster."""

    about: ClassVar[Kind] = Kind(
        kind="MaintenanceSchedule",
        plural="maintenanceschedules",
        short="maint",
        columns=(
            Column("Cluster", ".spec.cluster"),
            READY,
            Column("Status", ".status.conditions[?(@.type=='Ready')].reason"),
            Column("Result", ".status.reports[0].result"),
            Column("Last run", ".status.reports[0].finishedAt", "date"),
            Column("Next window", ".status.nextWindow", priority=1),
            AGE,
            Column("Report", ".status.reports[0].configMap", priority=1),
            MESSAGE,
        ),
    )

    spec: MaintenanceScheduleSpec
    status: MaintenanceScheduleStatus = Field(default_factory=MaintenanceScheduleStatus)
