"""The interface between the agent's loop and this Pod's PostgreSQL server.

Every call is bounded. After its `timeout` (in seconds) it raises Unavailable, and the outcome is then unknown. Calls
are safe to retry. The agent writes with `synchronous_commit = local`, so it never waits for voters.

`Server` is built from a chain of classes, each of which extends the previous one:

- `base`: shared state
- `datadir`: create, repair and inspect the data directory
- `replacing`: swap in the data of an in-place Restore
- `lifecycle`: configure, start and stop the server
- `following`: change the upstream and find the end of WAL
- `promotion`: promote a standby
- `status`: query the running server
- `quorum`: change and verify synchronous replication
- `slots`: physical slots and WAL senders
- `logical_slots`: logical slots that survive a failover
- `standby_repair`: diagnose and repair a standby
- `waldump`: find the end of WAL when the standby does not accept connections
- `clone`: clone and rewind
- `external_source`: query the source of a replica cluster
- `bootstrap`: create the roles and the application database

The usual order of calls is `Server(...)`, `settle()`, `configure()`, then `initdb()` or `clone()`, then
`start_primary()` or `start_standby()`.
"""

from __future__ import annotations

from matriarch.agent.postgres.bootstrap import Bootstrap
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


class Server(Bootstrap):
    """This Pod's PostgreSQL server. Use an instance from one event loop only."""
