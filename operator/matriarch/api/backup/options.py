"""Fields and rules that several kinds share: the rate limit, directory format and incremental backups."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field

from matriarch.api.model import Model, Rule, at_least
from matriarch.common.units import quantity

MIN_BYTES_PER_SECOND = 1 << 20  # bytes per second

MAX_RATE = Rule(
    cel=at_least("maxRate", "1Mi"),
    message="maxRate is in bytes per second and must be at least 1Mi, such as 20Mi: at a lower rate, one GiB takes "
    "over 15 minutes",
    field=".maxRate",
    broken=lambda s: s.max_rate is not None and quantity(s.max_rate) < MIN_BYTES_PER_SECOND,
)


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
