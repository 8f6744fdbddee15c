"""Restore drills of a BackupSchedule: their settings and results."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.backup.options import MAX_RATE
from matriarch.api.backup.rules import CRON
from matriarch.api.model import Int64, Model, ObjectName, Quantity, Rule, Time, list_map, resource_amount

Amount = Annotated[str, *resource_amount()]

Timing = Annotated[str, Field(max_length=256)]

ANNOTATION = "matriarch.dev/drill"
"""Changing this annotation on a BackupSchedule starts one drill."""


class DrillQuery(Model):
    """A query that checks the restored data. It runs read-only, as a role that can read all data."""

    name: Annotated[str, Field(min_length=1, max_length=63, pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")]
    """Name used in failure messages."""
    sql: Annotated[str, Field(min_length=1, max_length=2000)]
    """One statement, with qualified names, such as `SELECT count(*) > 0 FROM shop.orders`."""
    database: Annotated[str, Field(min_length=1, max_length=63)] | None = None
    """Defaults to the cluster's `spec.bootstrap.database`."""
    expect: Annotated[str, Field(max_length=256)] | None = None
    """Expected single value, as text. If unset, the query must succeed, and a single boolean column must have at least
    one row and be true in all.
    """
    timeout_seconds: Annotated[int, Field(ge=1, le=3600)] | None = None
    """Defaults to 60."""


class DrillStorage(Model):
    """Ephemeral volume of the drill's instance."""

    size: Quantity | None = None
    """Defaults to 2 times a physical (3 for a Migration) or 4 times a logical backup, plus 2Gi for WAL."""
    storage_class_name: ObjectName | None = None
    """StorageClass of the volume created for each drill. If unset, an emptyDir is used."""


class DrillResources(Model):
    """Compute resources of the drill's container."""

    requests: Annotated[dict[str, Amount], Field(max_length=16)] | None = None
    """Defaults to `cpu: 100m` and `memory: 512Mi`."""
    limits: Annotated[dict[str, Amount], Field(max_length=16)] | None = None
    """Memory defaults to 1Gi, or to the cluster's `spec.backup.jobMemory` if larger."""


class Drill(Model):
    """When to test-restore the schedule's newest good backup, and what to check."""

    cron: Annotated[str, Field(min_length=1, max_length=120)]
    """Cron expression in the schedule's time zone, such as `0 5 * * 0` (Sundays, 05:00)."""
    queries: Annotated[list[DrillQuery], Field(max_length=16, json_schema_extra=list_map("name"))] | None = None
    """Queries to run in addition to pg_amcheck."""
    amcheck: Literal["structure", "heapallindexed"] | None = None
    """`structure` (default) checks all tables and indexes. `heapallindexed` also checks that every row is indexed."""
    timeout_seconds: Annotated[int, Field(ge=60, le=604_800)] | None = None
    """Time after which a drill fails. By default, it fails after four hours without progress."""
    max_rate: Quantity | None = None
    """As in a Restore. Unlimited by default. Throttling counts toward `rtoSeconds` and `timeoutSeconds`."""
    resources: DrillResources | None = None
    storage: DrillStorage | None = None

    rules: ClassVar[tuple[Rule, ...]] = (*CRON, MAX_RATE)


class ActiveDrill(Model):
    """The running drill, recorded before its Job is created."""

    backup: str
    """The Backup being tested."""
    job: str
    job_seen: bool | None = None
    started_at: Time
    scheduled_for: Time | None = None
    """Unset for a manual drill."""
    archive_behind_seconds: Int64 | None = None
    """WAL archiving lag at the start; unset if unknown."""


class DrillStatus(Model):
    """State of the drill schedule."""

    since: Time | None = None
    """Drills due before this are skipped."""
    timing: Timing | None = None
    """The cron expression and time zone in effect."""
    next_run: Time | None = None
    last_run: Time | None = None
    """Scheduled time of the last drill that started."""
    handled: Annotated[str, Field(max_length=256)] | None = None
    """Last handled value of the annotation `matriarch.dev/drill`."""
    active: ActiveDrill | None = None


class DrillRecord(Model):
    """A finished drill. Durations are in seconds."""

    backup: str | None = None
    """The tested Backup, if any."""
    backup_id: str | None = None
    result: Annotated[str, Field(max_length=16)]
    """Passed or Failed."""
    reason: Annotated[str, Field(max_length=128)]
    message: Annotated[str, Field(max_length=1024)] = ""
    started_at: Time
    finished_at: Time
    scheduled_for: Time | None = None
    download_seconds: float | None = None
    """Time to fetch, decrypt and check the backup."""
    replay_seconds: float | None = None
    """Time to replay WAL or load SQL."""
    check_seconds: float | None = None
    """Time for the comparison, pg_amcheck and the queries."""
    rto_seconds: float | None = None
    """Time until the server accepted writes: `downloadSeconds` + `replaySeconds`."""
    rpo_seconds: float | None = None
    """Upper bound on data loss at the drill's start: the age of the newest restored transaction, or the archiving lag
    if smaller.
    """
    newest_transaction_at: Time | None = None
    size_bytes: Int64 | None = None
    tables: Int64 | None = None
    queries: int | None = None
    lsn: str | None = None
    """Where replay ended."""
    timeline: Int64 | None = None
