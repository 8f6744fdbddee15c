"""PgBouncer settings: `spec.pooler` of a DatabaseCluster."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.cluster.postgresql import Parameters
from matriarch.api.cluster.scheduling import Scheduling
from matriarch.api.model import Model, Rule
from matriarch.api.quantities import RESOURCES, Amount
from matriarch.postgres.config.pgbouncer_parameters import ALIASES, SETTABLE

Milliseconds = Annotated[int, Field(ge=100, le=86_400_000)]

POOLER: tuple[Rule, ...] = (
    Rule(
        cel="(has(self.minConnections) ? self.minConnections : 2) <="
        " (has(self.maxConnections) ? self.maxConnections : 10)",
        message="minConnections (default 2) must not exceed maxConnections (default 10)",
        broken=lambda p: _or(p.min_connections, 2) > _or(p.max_connections, 10),
    ),
)


def _or(value: int | None, default: int) -> int:
    return default if value is None else value


class PoolerResources(Model):
    """Compute resources of each pooler container."""

    requests: Annotated[dict[str, Amount], Field(max_length=16)] | None = None
    """Defaults to `cpu: 50m` and `memory: 64Mi`."""
    limits: Annotated[dict[str, Amount], Field(max_length=16)] | None = None
    """No limits by default."""

    rules: ClassVar[tuple[Rule, ...]] = RESOURCES


class Pooler(Model):
    """PgBouncer Pods behind the Services `<cluster>-pooler-rw` and `<cluster>-pooler-ro`.

    Each Pod has one pool per database and user.
    """

    mode: Literal["rw", "ro", "both"] | None = None
    """`rw` (default) routes to the primary and `ro` to the replicas. `both` creates both."""
    instances: Annotated[int, Field(ge=1, le=9)] | None = None
    """Pods per pooler. Defaults to 2."""
    pool_mode: Literal["transaction", "session"] | None = None
    """When a server connection returns to its pool. Defaults to `transaction`, the only mode in which a switchover
    causes no client errors.
    """
    reset_sessions: bool | None = None
    """In `transaction` mode, discards the session's state after every transaction, so that no client inherits another's
    settings, role or temporary tables. Defaults to true.
    """
    min_connections: Annotated[int, Field(ge=0, le=1000)] | None = None
    """Minimum connections of an active pool. Defaults to 2."""
    max_connections: Annotated[int, Field(ge=1, le=1000)] | None = None
    """Maximum connections per pool. Defaults to 10."""
    max_clients: Annotated[int, Field(ge=1, le=50_000)] | None = None
    """Maximum clients per Pod. Defaults to 1000."""
    acquire_timeout_milliseconds: Milliseconds | None = None
    """How long a client waits for a connection, including during a pause. Defaults to 30000, or
    `pauseTimeoutMilliseconds` + 10000 if larger.
    """
    connect_timeout_milliseconds: Milliseconds | None = None
    """Timeout for connecting to the server. Defaults to 30000."""
    idle_timeout_milliseconds: Milliseconds | None = None
    """Idle time after which connections above the minimum are closed. Defaults to 30000."""
    lifetime_milliseconds: Milliseconds | None = None
    """Age after which an unused connection is closed. Defaults to 3600000."""
    pause_timeout_milliseconds: Annotated[int, Field(ge=100, le=30_000)] | None = None
    """How long a switchover queues new transactions and waits for open ones. Any still open then fail. Defaults to
    3000. Of no benefit in `session` mode.
    """
    parameters: Parameters | None = Field(
        default=None,
        description=f"PgBouncer settings: {', '.join(f'`{name}`' for name in sorted(SETTABLE | ALIASES))}.",
    )
    resources: PoolerResources | None = None
    scheduling: Scheduling | None = None
    """Replaces `spec.scheduling` for poolers. By default they inherit it, except for `spread` and Pod affinity."""

    rules: ClassVar[tuple[Rule, ...]] = POOLER
