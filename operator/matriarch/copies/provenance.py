"""Record where a copy came from, and notice a refresh from the wrong source. Pure.

A database that began as a copy may have become production, so being a copy is not enough to be replaced.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import NamedTuple, Self

_MAX_SOURCES = 8


class DatabaseIdentity(NamedTuple):
    server: str  # PostgreSQL's system identifier, which a primary and its standbys share, or a SQLite file's folder
    name: str


class Ancestor(NamedTuple):
    identity: DatabaseIdentity
    generation: int


@dataclass(frozen=True, slots=True)
class Provenance:
    identity: DatabaseIdentity
    sources: tuple[Ancestor, ...] = ()  # its source, the source of that, and so on
    generation: int = 0
    """Rises when one of the database's own copies replaces it. That copy is then its source, and no longer its copy."""

    @classmethod
    def parse(cls, identity: DatabaseIdentity, record: str | bytes) -> Self:
        """A missing or unreadable record gives a database without sources, like a copy that 0.5 made."""
        try:
            fields = json.loads(record)
            sources = tuple(
                Ancestor(DatabaseIdentity(ancestor["server"], ancestor["name"]), int(ancestor["generation"]))
                for ancestor in fields["sources"]
            )
            return cls(identity, sources, int(fields["generation"]))
        except (ValueError, TypeError, KeyError):
            return cls(identity)

    def record(self) -> str:
        sources = [{**source.identity._asdict(), "generation": source.generation} for source in self.sources]
        return json.dumps({"sources": sources, "generation": self.generation})

    def objection_to(self, source: Provenance) -> str | None:
        """Return why a refresh from `source` needs a confirmation, as a clause that follows the destination's name."""
        new = source.identity
        if self.refreshed_from(source).generation > self.generation:
            return f"would be replaced by its own copy, {new.name}. The source and --to may be swapped"
        if self.sources:
            old = self.sources[0].identity
            if old.server != new.server and old.name != new.name:
                return f"is a copy of {old.name} ({old.server}), not of {new.name} ({new.server})"
        return None

    def refreshed_from(self, source: Provenance) -> Provenance:
        sources = (Ancestor(source.identity, source.generation), *source.sources)
        later = [ancestor.generation + 1 for ancestor in source.sources if ancestor.identity == self.identity]
        return Provenance(self.identity, sources[:_MAX_SOURCES], max([self.generation, *later]))
