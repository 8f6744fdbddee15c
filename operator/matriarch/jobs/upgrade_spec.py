"""The payload of the Jobs of a major upgrade. The field names are JSON keys."""

from __future__ import annotations

from typing import Literal

from matriarch.common.records import Record
from matriarch.jobs.drill_spec import DrillTask


class UpgradeTask(Record, kw_only=True):
    action: Literal["check", "rehearse", "upgrade"]
    upgrade_id: str  # written into the new data; an instance starts only on the data that the Lease names
    source: int  # major versions
    target: int
    volume: str = ""  # upgrade: where the primary's volume is mounted
    copy: DrillTask | None = None  # rehearse: the physical backup to restore, and where
