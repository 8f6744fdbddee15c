"""The interface between the agent's loop and this Pod's PostgreSQL server.

Every call is bounded. After its `timeout` (in seconds) it raises Unavailable, and the outcome is then unknown. Calls
are safe to retry. The agent writes with `synchronous_commit = local`, so it never waits for voters.

`Server` groups the operations into parts, such as `server.slots` and `server.quorum`. Each part has its own module and
receives the parts that it depends on. The state that they share is in `server.handle`.

The usual order of calls is `datadir.recover_interrupted()`, `lifecycle.configure()`, then `datadir.initdb()` or
`cloning.clone()`, then `lifecycle.start_primary()` or `lifecycle.start_standby()`.
"""

from __future__ import annotations

from matriarch.agent.postgres.bootstrap import Bootstrap
from matriarch.agent.postgres.clone import Cloning
from matriarch.agent.postgres.datadir import DataDirectory
from matriarch.agent.postgres.facts import (
    CloneProgress,
    Identity,
    Paths,
    PendingRestart,
    Promotion,
    ReceiverStatus,
    RewindResult,
    ServerStatus,
    Slot,
    WalSender,
)
from matriarch.agent.postgres.handle import ServerHandle
from matriarch.agent.postgres.lifecycle import Lifecycle
from matriarch.agent.postgres.replacing import RestoredData
from matriarch.agent.postgres.replication.external_source import ExternalSource
from matriarch.agent.postgres.replication.following import Following
from matriarch.agent.postgres.replication.logical_slots import LogicalSlots
from matriarch.agent.postgres.replication.promotion import Promoter
from matriarch.agent.postgres.replication.quorum import Quorum
from matriarch.agent.postgres.replication.slots import PhysicalSlots
from matriarch.agent.postgres.replication.standby_repair import StandbyRepair
from matriarch.agent.postgres.status import StatusQueries
from matriarch.agent.postgres.waldump import WalDump
from matriarch.agent.supervisor.client import SupervisorClient

__all__ = [
    "CloneProgress",
    "Identity",
    "Paths",
    "PendingRestart",
    "Promotion",
    "ReceiverStatus",
    "RewindResult",
    "Server",
    "ServerStatus",
    "Slot",
    "WalSender",
]


class Server:
    """This Pod's PostgreSQL server. Use an instance from one event loop only."""

    def __init__(self, paths: Paths, identity: Identity, supervisor: SupervisorClient) -> None:
        self.paths = paths
        self.handle = ServerHandle(paths, identity, supervisor)
        self.datadir = DataDirectory(self.handle)
        self.restored = RestoredData(self.handle, self.datadir)
        self.logical = LogicalSlots(self.handle, self.datadir)
        self.lifecycle = Lifecycle(self.handle, self.datadir, self.logical)
        self.following = Following(self.handle, self.datadir, self.lifecycle)
        self.promotion = Promoter(self.handle, self.following, self.lifecycle)
        self.queries = StatusQueries(self.handle, self.following)
        self.quorum = Quorum(self.handle, self.queries)
        self.slots = PhysicalSlots(self.handle, self.queries)
        self.repair = StandbyRepair(self.handle, self.datadir, self.lifecycle, self.quorum, self.slots)
        self.waldump = WalDump(self.handle, self.datadir, self.following)
        self.cloning = Cloning(self.handle, self.datadir, self.lifecycle, self.waldump)
        self.source = ExternalSource(self.handle, self.cloning)
        self.bootstrap = Bootstrap(self.handle)

    def postmaster(self) -> int | None:
        """Return the postmaster's PID, or None if it is not running."""
        return self.handle.postmaster()

    async def close(self) -> None:
        """Close the agent's own sessions and leave the server running."""
        await self.handle.close()
