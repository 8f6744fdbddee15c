"""The task and the result of the Job that compares or repairs writers. The field names are JSON keys."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from matriarch.jobs.topology_spec import Topology

MAX_FINDINGS = 10  # A result must fit in a termination message.


@dataclass(frozen=True, slots=True, kw_only=True)
class CompareTask:
    topology: Topology
    repair_from: str | None = None  # first give all writers the rows of this one


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """A count of rows. It has no keys or values, because those can be secrets."""

    table: str
    type: Literal["Different", "Missing", "Orphaned", "Definition"]
    rows: int = 0
    writer: str | None = None  # the writer that lacks the rows, or has the orphans
    constraint: str | None = None  # the foreign key that the orphans violate


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    tables: int
    divergent_tables: int = 0
    divergent_rows: int = 0
    orphaned_rows: int = 0  # for each foreign key, on the writer that has the most
    findings: tuple[Finding, ...] = ()
