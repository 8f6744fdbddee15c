"""How collectors reach one PostgreSQL server."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import asyncpg

Connect = Callable[[str], Awaitable["asyncpg.Connection[Any]"]]
"""Opens a connection to the named database. The caller sets its own timeouts and closes it."""


@dataclass(frozen=True, slots=True)
class Server:
    """One instance. Without Kubernetes, both functions log in as the user of the URL."""

    instance: str
    connect: Connect
    """Logs in with a role that reads statistics."""
    connect_as_owner: Connect
    """Logs in with a role that may plan the application's statements."""
    statistics_database: str
    """The database from which server-wide statistics, including `pg_stat_statements`, are read."""
    databases: tuple[str, ...] | None = None
    """The databases to analyze. None means all that accept connections."""
    report_seconds: float = math.inf
    """After this time, a report skips the remaining databases, so that a busy server still gets a partial one."""
