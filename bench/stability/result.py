"""The result of one run, and whether the cluster held. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass(slots=True)
class Result:
    case: str
    allowed_epochs: int = 0
    new_epochs: int = 0
    idle_session_lost: bool = False
    workload_sessions_lost: int = 0
    acknowledged_writes: int = 0
    lost_writes: int | None = None  # None if the run ended before they were counted
    longest_commit: float = 0.0
    longest_write_gap: float = 0.0
    observations: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    @property
    def lost_sessions(self) -> int:
        return self.idle_session_lost + self.workload_sessions_lost

    @property
    def held(self) -> bool:
        """Sessions may be lost only to a failover that the case allows. Writes may never be lost."""
        if self.errors or self.lost_writes != 0 or self.new_epochs > self.allowed_epochs:
            return False
        return self.new_epochs > 0 or self.lost_sessions == 0

    def check(self, observation: str, *, ok: bool) -> None:
        """Record a measurement, such as the evidence that a fault took effect. The run fails unless it is `ok`."""
        (self.observations if ok else self.errors).append(observation)

    def describe(self) -> str:
        outcome = "held" if self.held else "FAILED"
        idle_session = "lost" if self.idle_session_lost else "kept"
        summary = (
            f"{outcome}: {self.new_epochs} new epochs, "
            f"idle session {idle_session}, "
            f"{self.workload_sessions_lost} workload sessions lost, "
            f"{self.lost_writes} of {self.acknowledged_writes} acknowledged writes lost, "
            f"longest commit {self.longest_commit:.2f} s, longest write gap {self.longest_write_gap:.2f} s"
        )
        first = "FAILED: the run did not finish" if self.lost_writes is None else summary
        return "\n    ".join([first, *self.observations, *(f"error: {error}" for error in self.errors)])


def table(results: Sequence[Result]) -> str:
    """Return a Markdown table with one row for each case."""
    lines = [
        "| Case | Held | New epochs | Lost sessions | Lost writes | Longest commit, s |",
        "|---|---:|---:|---:|---:|---:|",
    ]
    for case in dict.fromkeys(result.case for result in results):
        runs = [result for result in results if result.case == case]
        cells = (
            case,
            f"{sum(run.held for run in runs)} of {len(runs)}",
            sum(run.new_epochs for run in runs),
            sum(run.lost_sessions for run in runs),
            "unknown" if any(run.lost_writes is None for run in runs) else sum(run.lost_writes or 0 for run in runs),
            f"{max(run.longest_commit for run in runs):.2f}",
        )
        lines.append(f"| {' | '.join(map(str, cells))} |")
    return "\n".join(lines)
