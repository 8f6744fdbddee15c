"""A history, and its form as one line of text, which replays it."""

from __future__ import annotations

from dataclasses import dataclass

SQLITE = "sqlite"
POSTGRESQL = "postgresql"
CLUSTER = "cluster"  # PostgreSQL on Kubernetes, with the events in cluster/
ENGINES = (SQLITE, POSTGRESQL, CLUSTER)


@dataclass(frozen=True, slots=True)
class History:
    """Such as `sqlite folder+bucket 7d: write 50; days 1; expire policy`."""

    engine: str
    stores: tuple[str, ...]  # "folder", "bucket", or both
    retention_days: int
    events: tuple[str, ...]  # each is the name of a function in events.py, and its arguments

    @classmethod
    def parse(cls, text: str) -> History:
        setup, _, events = text.partition(":")
        engine, stores, days = setup.split()
        named = tuple(event.strip() for event in events.split(";") if event.strip())
        return cls(engine, tuple(stores.split("+")), int(days.removesuffix("d")), named)

    def __str__(self) -> str:
        return f"{self.engine} {'+'.join(self.stores)} {self.retention_days}d: {'; '.join(self.events)}"
