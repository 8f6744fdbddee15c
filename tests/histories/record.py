"""What the database held when. Pure, and independent of the product."""

from __future__ import annotations

import math
from dataclasses import dataclass
from datetime import UTC, datetime

State = dict[str, str]
"""A digest of each of the application's tables."""
NO_DATABASE: State = {}
_ROUNDING = 0.002  # seconds; the product states times in milliseconds


@dataclass(frozen=True, slots=True)
class Change:
    """A commit happened at some time from `earliest` to `latest`."""

    earliest: float
    latest: float
    state: State


class Record:
    def __init__(self) -> None:
        self.changes = [Change(-math.inf, -math.inf, NO_DATABASE)]

    def held(self, first: float, last: float) -> list[State]:
        """Return every state that the database may have had at some time from `first` to `last`."""
        ends = [change.latest for change in self.changes[1:]] + [math.inf]
        return [
            change.state
            for change, end in zip(self.changes, ends, strict=True)
            if change.earliest <= last + _ROUNDING and end >= first - _ROUNDING
        ]

    def describe(self, state: State) -> str:
        times = [as_text(change.latest) for change in self.changes[1:] if is_part_of(state, change.state)]
        return f"the state of {' or '.join(times[-3:])}" if times else "a state that the database never had"


def is_part_of(restored: State, held: State) -> bool:
    """A restore of one table has only that. Every whole database has several."""
    return restored.items() <= held.items() if len(restored) == 1 else restored == held


def as_text(time: float) -> str:
    return datetime.fromtimestamp(time, UTC).isoformat(timespec="microseconds").replace("+00:00", "Z")


def from_text(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
