"""The result of one check, and of all."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Literal, NamedTuple

from matriarch.common.records import Document
from matriarch.reports.health import Assessment

Area = Literal["migrations", "backups", "replication", "performance"]
Result = Literal["pass", "warn", "fail", "skip"]


class Check(Document):
    name: str
    result: Result
    detail: str
    next_step: str | None = None


@dataclass(frozen=True, slots=True)
class Diagnosis:
    checks: Mapping[Area, list[Check]]
    assessment: Assessment | None
    """None for a URL or a store on the command line, which do not show what protects the database."""


class Fault(NamedTuple):
    """An error or a condition that reports a fault."""

    reason: str
    message: str

    @classmethod
    def of(cls, error: Exception) -> Fault:
        return cls(getattr(error, "reason", ""), str(error))


def or_pass(name: str, checks: Iterable[Check], detail: str) -> list[Check]:
    """Return the checks, or a passed one if there are none."""
    return list(checks) or [Check(name, "pass", detail)]


def listed(names: Iterable[str], limit: int = 5) -> str:
    names = list(names)
    return ", ".join(names[:limit]) + (f" and {len(names) - limit} more" if len(names) > limit else "")
