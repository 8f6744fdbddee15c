"""The inputs of a logical restore."""

from __future__ import annotations

from dataclasses import dataclass, field

from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.spec import RestoreTask
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.stores.base import Store
from matriarch.sql.server import Server


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreRequest:
    store: Store
    servers: list[Server]
    keys: tuple[Kek, ...]
    task: RestoreTask
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)
    gate_closed: bool = False
    """Replace databases only while the connection gate keeps clients out."""
    is_managed: bool = False
    """The target is a cluster or a temporary server, so a failure to load is recorded as the backup's fault."""
    adopt_server_settings: bool = False
    """The target stands in for the source, so its databases get the source server's time zone and similar settings."""
    is_temporary: bool = False
    """The target is deleted after a check, so the names of its databases do not concern the user."""
    into_postgres: bool = False
    """Restore the database `postgres` under its own name, unless the operator runs the server."""
    holds_jobs: bool = False
    """Switch off the scheduled jobs of each database that does not return to its own server and name."""
