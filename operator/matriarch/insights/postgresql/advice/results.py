"""What the advisor concludes about an index."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from matriarch.insights.postgresql.advice.candidates import Candidate
from matriarch.insights.postgresql.plans import TableKind
from matriarch.insights.postgresql.statements import Statement


@dataclass(frozen=True, slots=True)
class Gain:
    statement: Statement
    cost_before: float
    cost_after: float | None = None
    """With all advised indexes. None means that the planner has not checked the advice."""

    @property
    def share(self) -> float:
        """Return the part of the statement's work that the index saves, or at most saves if it is unchecked."""
        return 1 if self.cost_after is None else 1 - self.cost_after / self.cost_before

    @property
    def saved_ms(self) -> float:
        return 0 if self.cost_after is None else self.statement.day.total_ms * self.share


@dataclass(frozen=True, slots=True)
class Advice:
    index: Candidate
    gains: Sequence[Gain]
    size_bytes: int | None = None
    caveats: tuple[str, ...] = ()
    objection: str = ""
    """Why the index is not advised despite its gains."""
    requires: tuple[Candidate, ...] = ()
    """Other advised indexes, without which this one can slow a statement down."""
    extension: str = ""
    """An extension that must be created first."""
    table_kind: TableKind = "table"
    index_writes: int = 0
