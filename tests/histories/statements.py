"""Read what the product states: its recovery point, its problems, its ranges of time, and its backups."""

from __future__ import annotations

import json
import math
from dataclasses import dataclass, field
from typing import Any

from tests.histories.machine import Machine
from tests.histories.record import from_text
from tests.support.serve import BACKUPS

Range = tuple[float, float]


@dataclass(frozen=True, slots=True)
class Statement:
    until: float | None = None  # by `status`
    served_until: float | None = None  # by the REST API
    problems: list[dict[str, str]] = field(default_factory=list)
    ranges_by_store: list[list[Range]] = field(default_factory=list)

    @property
    def ranges(self) -> list[Range]:
        return sorted(span for ranges in self.ranges_by_store for span in ranges)

    @property
    def is_critical(self) -> bool:
        return any(problem["severity"] == "critical" for problem in self.problems)

    def covers(self, time: float) -> bool:
        return any(first <= time <= last for first, last in self.ranges)

    def protects(self, time: float) -> bool:
        """Whether `status` has passed the time, and so has a range in each store."""
        ends = [max((last for _, last in ranges), default=-math.inf) for ranges in self.ranges_by_store]
        return self.until is not None and min(self.until, *ends) >= time


@dataclass(frozen=True, slots=True)
class Backup:
    name: str
    started: float
    finished: float


def read_statement(machine: Machine) -> Statement:
    served_until = None
    if machine.serve is not None:
        _, health = machine.serve.call("GET", f"{BACKUPS}?action=health")
        served_until = _until(health["assessment"])
    assessment = _document(machine, "status")["assessment"]
    recovery = _document(machine, "verify", "--recovery")
    ranges = [_ranges(store) for store in recovery.get("stores", [recovery])]
    return Statement(_until(assessment), served_until, assessment["problems"], ranges)


def read_backups(machine: Machine, method: str = "logical") -> list[Backup]:
    """Return those of all stores, the newest first."""
    listing = _document(machine, "backups", *machine.store_options)
    entries = [entry for store in listing.get("stores", [listing]) for entry in store.get("backups", [])]
    backups = [
        Backup(entry["name"], from_text(entry["started"]), from_text(entry["finished"]))
        for entry in entries
        if entry["type"] == method
    ]
    return sorted(backups, key=lambda backup: backup.finished, reverse=True)


def _document(machine: Machine, *arguments: str) -> Any:
    """These commands also exit with 1 for what they report."""
    result = machine.project.attempt(*arguments, "-o", "json")
    assert "Traceback" not in result.stderr, result.stderr
    return json.loads(result.stdout or "{}")


def _until(assessment: dict[str, Any]) -> float | None:
    return assessment["recoverableUntil"] and from_text(assessment["recoverableUntil"])


def _ranges(store: dict[str, Any]) -> list[Range]:
    generations = [store, *store.get("otherGenerations", [])]
    spans = [span for generation in generations for span in generation.get("windows", generation.get("chains", []))]
    return [(from_text(span["from"]), from_text(span["to"])) for span in spans if span["from"] and span["to"]]
