"""Check the transitions that agents logged under faults against the protocol's rules."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from model.replay import Entry, entry_of, replay

MAX_FINDINGS = 3
"""Maximum findings per report. Later violations usually follow from the first."""


@dataclass(frozen=True, slots=True)
class ReplayResult:
    """The result of a replay. `broken` lists violations, and `missing` the checks prevented by lost log lines."""

    transitions: int
    broken: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()


def replay_logs(logs: Path, since: datetime) -> ReplayResult:
    """Check the transitions logged after `since`, in a folder of container logs in the kubelet's format.

    Earlier lines only give each member's initial state, because older logs are incomplete.
    """
    entries: list[tuple[datetime, Entry]] = []
    missing = []
    for path in sorted(logs.glob("*.log")):
        with path.open(errors="replace") as lines:
            for number, text in enumerate(lines, start=1):
                try:
                    if entry := entry_of(path.name, number, text):
                        entries.append((_time(text), entry))
                except ValueError as e:
                    missing.append(f"a line that can't be read: {e}")
    entries.sort(key=lambda pair: pair[0])  # a single host clock, so the order holds across containers
    fresh = {entry: None for time, entry in entries if time >= since}
    active = {entry.line.member for entry in fresh}
    before = {entry.line.member: entry for time, entry in entries if time < since}
    predecessors = [entry for member, entry in before.items() if member in active]
    findings = [finding for finding in replay([*predecessors, *fresh]) if finding.entry in fresh]
    missing += [str(f) for f in findings if f.missing]
    if not fresh:
        missing.append("no transition was logged at all")
    return ReplayResult(len(fresh), _truncated(str(f) for f in findings if not f.missing), _truncated(missing))


def _time(text: str) -> datetime:
    """Parse the timestamp that the container runtime puts before each line."""
    return datetime.fromisoformat(text.partition(" ")[0])


def _truncated(texts: Iterable[str]) -> tuple[str, ...]:
    everything = list(texts)
    more = (f"and {len(everything) - MAX_FINDINGS} more",) if len(everything) > MAX_FINDINGS else ()
    return (*everything[:MAX_FINDINGS], *more)
