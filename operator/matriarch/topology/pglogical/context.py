"""What one reconcile knows and reports."""

from __future__ import annotations

from dataclasses import dataclass, field

from matriarch.jobs.topology_spec import Topology
from matriarch.sql.sessions import Connection
from matriarch.topology.engine import Journal, Members, Problem
from matriarch.topology.pglogical.facts import Writer


@dataclass(slots=True)
class Context:
    """The journal's data has these keys.

    - `writers`: the writers that are linked to each other. It is missing until the first one has been adopted.
    - `erasable`: other members whose data is a copy, so that a join may erase it.
    - `join`: the `source` of the join in progress and, once the copy is complete, the `positions` of its links.
    - `waiting`: since when the join or leave has made no progress, and the smallest lag of its links.
    - `stall`: see `topology.stalls`.
    """

    members: Members
    journal: Journal
    sessions: dict[str, Connection] = field(default_factory=dict)  # of the members that responded
    writers: dict[str, Writer] = field(default_factory=dict)  # as they were at the start
    problems: list[Problem] = field(default_factory=list)
    warnings: tuple[Problem, ...] = ()
    progress: str = ""

    @property
    def topology(self) -> Topology:
        return self.members.topology

    @property
    def active(self) -> list[str]:
        return list(self.journal.data.get("writers", ()))

    def mark_erasable(self, name: str, *, erasable: bool) -> None:
        others = set(self.journal.data.get("erasable", ())) - {name}
        self.journal.data["erasable"] = sorted(others | {name} if erasable else others)
