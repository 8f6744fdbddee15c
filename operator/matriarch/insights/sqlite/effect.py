"""Decide from measured steps whether an index helps or harms. Pure.

A step is an instruction of SQLite's virtual machine. Unlike a time, it does not depend on the load or the cache.
"""

from __future__ import annotations

from dataclasses import dataclass
from statistics import geometric_mean

Steps = tuple[int, ...]  # of one statement, with each set of sampled values

REQUIRED_RATIO = 0.5  # A smaller gain does not pay for the index's writes and space.
_TOLERATED_RATIO = 1.5  # for one set of values; a wide range, for example, gains nothing from an index
_OVERHEAD = 50  # steps; this keeps a few steps more or less from counting as a large ratio


@dataclass(frozen=True, slots=True)
class Change:
    """How the work of one statement changes."""

    number: int  # of the statement
    before: Steps
    after: Steps

    @property
    def ratio(self) -> float:
        return geometric_mean(self._ratios)

    @property
    def is_harmful(self) -> bool:
        return max(self._ratios) > _TOLERATED_RATIO

    @property
    def typical(self) -> tuple[int, int]:
        """Return the steps before and after. For a harmful change, they are those of the worst values."""
        if self.is_harmful:
            worst = self._ratios.index(max(self._ratios))
            return self.before[worst], self.after[worst]
        return round(geometric_mean(self.before)), round(geometric_mean(self.after))

    @property
    def _ratios(self) -> list[float]:
        pairs = zip(self.before, self.after, strict=True)
        return [(after + _OVERHEAD) / (before + _OVERHEAD) for before, after in pairs]


@dataclass(frozen=True, slots=True)
class Effect:
    """What some indexes do to the statements that could be run."""

    changes: tuple[Change, ...]

    def on(self, number: int) -> Change | None:
        return next((change for change in self.changes if change.number == number), None)

    @property
    def harm(self) -> Change | None:
        return next((change for change in self.changes if change.is_harmful), None)
