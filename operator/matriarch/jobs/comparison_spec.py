"""The task and the result of the Job that compares or repairs writers. The field names are JSON keys."""

from __future__ import annotations

from typing import Literal

from matriarch.common.records import Record
from matriarch.jobs.topology_spec import Topology

MAX_FINDINGS = 10  # A result must fit in a termination message.


class CompareTask(Record, kw_only=True):
    topology: Topology
    repair_from: str | None = None  # first give all writers the rows of this one


class Finding(Record, kw_only=True):
    """A count of rows. It has no keys or values, because those can be secrets."""

    table: str
    type: Literal["Different", "Missing", "Orphaned", "Definition"]
    rows: int = 0
    writer: str | None = None  # the writer that lacks the rows, or has the orphans
    constraint: str | None = None  # the foreign key that the orphans violate


class Comparison(Record, kw_only=True):
    tables: int
    divergent_tables: int = 0
    divergent_rows: int = 0
    orphaned_rows: int = 0  # for each foreign key, on the writer that has the most
    findings: tuple[Finding, ...] = ()
