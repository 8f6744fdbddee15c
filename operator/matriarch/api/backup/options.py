"""Fields and rules that several kinds share: the options of a backup, and the rate limit."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.backup.stores import StoreName
from matriarch.api.model import ClusterName, Model, Quantity, Rule, at_least
from matriarch.common.units import quantity

MIN_BYTES_PER_SECOND = 1 << 20  # bytes per second

MAX_RATE = Rule(
    cel=at_least("maxRate", "1Mi"),
    message="maxRate is in bytes per second and must be at least 1Mi, such as 20Mi: at a lower rate, one GiB takes "
    "over 15 minutes",
    field=".maxRate",
    broken=lambda s: s.max_rate is not None and quantity(s.max_rate) < MIN_BYTES_PER_SECOND,
)


Method = Literal["logical", "physical"]
Format = Literal["plain", "directory"]
Jobs = Annotated[int, Field(ge=1, le=8)]  # the Job's memory limit is sized for this many sessions

DIRECTORY = (
    Rule(
        cel="!has(self.format) || !has(self.method) || self.method == 'logical'",
        message="format applies only to logical backups: remove it, or set method to logical",
        field=".format",
        broken=lambda s: s.format is not None and s.method == "physical",
    ),
    Rule(
        cel="!has(self.jobs) || (has(self.format) && self.format == 'directory')",
        message="jobs applies only to the directory format: set format to directory, or remove jobs",
        field=".jobs",
        broken=lambda s: s.jobs is not None and s.format != "directory",
    ),
)


class Incremental(Model):
    """An incremental backup holds the pages changed since its parent. Without a usable parent, a full backup is taken
    and the status gives the reason.
    """

    max_increments: Annotated[int, Field(ge=1, le=100)] | None = None
    """Incremental backups between full ones. A restore reads the whole chain. Defaults to 6."""


INCREMENTAL = Rule(
    cel="!has(self.incremental) || (has(self.method) && self.method == 'physical')",
    message="incremental applies only to physical backups: set method to physical, or remove incremental",
    field=".incremental",
    broken=lambda s: s.incremental is not None and s.method != "physical",
)


class BackupOptions(Model):
    """The fields of a Backup's spec. A BackupSchedule has them too, and passes them on to its Backups."""

    cluster: ClusterName
    """The DatabaseCluster, in the same namespace."""
    method: Method | None = None
    """`logical` (default) dumps SQL. `physical` copies data files and suits large databases. A multi-primary or sharded
    cluster has only `physical`.
    """
    format: Format | None = None
    """Logical format: `plain` (default) is one SQL file; `directory` dumps large tables in parallel."""
    jobs: Jobs | None = None
    """Parallel sessions for `directory` backup and restore. Defaults to 2."""
    incremental: Incremental | None = None
    """Makes a physical backup incremental; `{}` uses the defaults. If unset, the backup is full."""
    store: StoreName | None = None
    """A store in the cluster's `spec.backup.stores`. Defaults to the first."""
    target: Literal["prefer-replica", "primary"] | None = None
    """The instance to read from. Defaults to `prefer-replica`, but a logical backup of unlogged tables reads the
    primary.
    """
    max_rate: Quantity | None = None
    """Read limit in uncompressed bytes per second, such as `20Mi`. Unlimited by default."""

    rules: ClassVar[tuple[Rule, ...]] = (INCREMENTAL, *DIRECTORY, MAX_RATE)
