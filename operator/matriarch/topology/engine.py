"""The interface between the controller and the engine of a multi-primary or sharded cluster.

The controller creates the members as ordinary clusters. The engine connects them by SQL, and knows nothing of
Kubernetes. It is called every few seconds, and does one short step each time: PostgreSQL itself copies the data in the
background. The controller can be killed at any point, so every step is idempotent.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol, cast

from matriarch.jobs.topology_spec import EngineName, Member, Role, Topology
from matriarch.sql.sessions import Connection


class Connector(Protocol):
    def __call__(self, member: Member, *, as_owner: bool = False) -> AbstractAsyncContextManager[Connection]:
        """Open a session in the application's database, as the superuser or the owner. See `open_session`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Members:
    """A topology with access to its members. Both passwords are the same on all members, and can change."""

    topology: Topology
    connect: Connector
    superuser_password: str = field(repr=False)
    owner_password: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class Operation:
    type: Literal["join", "leave", "rebalance", "migrate", "backup", "repair"]
    subject: str = ""  # a member, or a resource such as `Migration/shop`


class Journal(Protocol):
    """Durable state outside the databases. A restored copy starts with an empty journal.

    Every method raises if another writer changed the journal since it was read. The engine lets that pass.
    """

    data: dict[str, Any]
    """The engine's own notes: small, JSON, and without secrets."""

    @property
    def operation(self) -> Operation | None:
        """The operation in progress. During `migrate`, `backup` and `repair` an engine only reports."""

    async def begin(self, operation: Operation) -> bool:
        """Save `data` and start the operation. Return False if a different one is in progress."""

    async def save(self) -> None: ...

    async def end(self) -> None:
        """Save `data` and end the operation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberState:
    # Active writers and the Active coordinator get clients. A Removed member holds no data of its own any more, and is
    # deleted.
    state: Literal["Joining", "Active", "Leaving", "Removed"]
    buckets: int | None = None
    conflicts: int | None = None
    clock_skew_milliseconds: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    source: str
    target: str
    up: bool
    lag_bytes: int | None = None
    lag_milliseconds: int | None = None


@dataclass(frozen=True, slots=True)
class Problem:
    reason: str  # CamelCase, listed in docs/reference/conditions.md
    message: str
    needs_user: bool = False  # it does not resolve by itself


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    members: Mapping[str, MemberState]  # one that is left out keeps its last state, at first Joining
    links: tuple[Link, ...] = ()
    progress: str = ""  # what the operation in progress is doing
    problems: tuple[Problem, ...] = ()  # the most serious first
    warnings: tuple[Problem, ...] = ()  # shown in the condition Advice; the cluster stays Ready
    requeue: float = 5.0  # seconds until the next step
    home_writer: str | None = None  # where `Topology.home_writer` is in effect; None keeps the last report


class Engine(Protocol):
    """Implemented by the module `matriarch.topology.<name>.engine`."""

    def parameters(self, role: Role) -> Mapping[str, str]:
        """Return the PostgreSQL parameters of a member. The user's override them, except the preloaded libraries."""

    async def reconcile(self, members: Members, journal: Journal) -> Outcome:
        """Move one step towards the topology, within about 20 s. An unreachable member is a Problem, not an error.

        The databases may be restored copies, whose catalogs name the hosts and passwords of another cluster.
        """


class ShardingEngine(Engine, Protocol):
    async def create_restore_point(self, members: Members, name: str) -> None:
        """Create a restore point of this name on every member, such that together they are consistent."""


@dataclass(frozen=True, slots=True)
class Obstacle:
    """A reason why an existing database cannot be converted."""

    message: str  # names the object, the cause and the fix
    unenforced: tuple[str, str] | None = None  # the sharded table, by schema and name, whose `unenforced` accepts it
    parameter: str | None = None  # the PostgreSQL parameter that accepts it, when it is on
    foreign_key: tuple[tuple[str, str], str] | None = None  # the key that it concerns, by table and name
    key_name: str | None = None  # the entry of that sharded table's `unenforcedKeys` that accepts it


class Conversion(Protocol):
    """Implemented by the module `matriarch.topology.<name>.conversion`."""

    async def find_obstacles(self, session: Connection, topology: Topology) -> list[Obstacle]:
        """Return everything in an ordinary database that the engine would refuse with these table settings.

        The session is in a read-only transaction, and need not be a superuser's. The engine is not installed.
        """


class ShardingConversion(Conversion, Protocol):
    async def distribute_existing(self, members: Members, progress: Callable[[str], None]) -> None:
        """Shard the coordinator's existing tables with their rows, and check that all arrived. Raises Refused.

        It runs in a Job that holds the operation `migrate`, once all members are Active. It may be killed and repeated.
        """


def load_conversion(name: EngineName) -> Conversion:
    return cast("Conversion", importlib.import_module(f"matriarch.topology.{name}.conversion"))


def load_engine(name: EngineName) -> Engine:
    return cast("Engine", importlib.import_module(f"matriarch.topology.{name}.engine"))
