"""The answer to "is my database all right, and what would I lose?", which every surface shows."""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

from matriarch.common.records import Document

Severity: TypeAlias = Literal["critical", "warning", "info"]
Area: TypeAlias = Literal[
    "database", "data", "replication", "backups", "storage", "migrations", "maintenance", "search", "security"
]


class Problem(Document, kw_only=True):
    severity: Severity
    area: Area
    type: Annotated[str, "The type of the condition that reports it, such as `BackupHealthy`."]
    reason: Annotated[str, "A machine-readable code."]
    message: str
    next_step: str


class Assessment(Document, kw_only=True):
    summary: Annotated[str, "How much would be lost now, and when a restore was last proved."]
    recoverable_until: Annotated[
        str | None, "A restore with today's settings and key returns every write before this RFC 3339 time."
    ]
    loss_seconds: Annotated[
        int | None, "The age of `recoverableUntil`, now or at hibernation. Null if no restore is known to work."
    ]
    restore_proved_at: Annotated[str | None, "When a drill last passed."]
    problems: Annotated[tuple[Problem, ...], "Critical ones first."]
    advice: Annotated[tuple[Problem, ...], "Choices and settings to review, which are no problems."]

    def has_critical(self, *areas: Area) -> bool:
        return any(problem.severity == "critical" and problem.area in areas for problem in self.problems)

    @property
    def is_data_at_risk(self) -> bool:
        return self.has_critical("backups", "data")
