"""Query the source server of a replica cluster, using only the replication protocol.

A replication role needs no privileges on any database for these commands, and they work on any PostgreSQL server.
"""

from __future__ import annotations

from matriarch.agent.postgres import tools
from matriarch.agent.postgres.clone import Cloning
from matriarch.agent.postgres.handle import ServerHandle
from matriarch.common.errors import Unavailable
from matriarch.decide.replica_cluster.source import SourceStatus
from matriarch.postgres.conninfo import Upstream
from matriarch.postgres.source_conninfo import replication_conninfo
from matriarch.postgres.timeline import parse_history


class ExternalSource:
    """Query the source of a replica cluster."""

    def __init__(self, handle: ServerHandle, cloning: Cloning) -> None:
        self._handle = handle
        self._cloning = cloning

    async def identify(self, source: Upstream, *, timeout: float = 15.0) -> SourceStatus:
        """Return the source's system identifier, current timeline and timeline history.

        Raise Unavailable with the error message from the server or libpq.
        """
        key_files = await self._cloning.copy_source_keys()
        conninfo = replication_conninfo(
            source, purpose="look", folder=str(self._handle.paths.source_keys), present=key_files
        )
        columns = (await self._query(conninfo, "IDENTIFY_SYSTEM", source, timeout)).split("|")
        try:
            identifier = str(int(columns[0]))
            timeline = int(columns[1])
            if timeline == 1:
                return SourceStatus(identifier, timeline)
            history_row = await self._query(conninfo, f"TIMELINE_HISTORY {timeline}", source, timeout)
            _file_name, separator, text = history_row.partition("|")
            history = parse_history(timeline, text)
        except (IndexError, ValueError) as e:
            msg = f"{source.hostname} sent a response that is not valid for PostgreSQL: {e}"
            raise Unavailable(msg) from e
        if not separator or not history:
            msg = f"{source.hostname} has no history file for its timeline {timeline}"
            raise Unavailable(msg)
        return SourceStatus(identifier, timeline, history)

    async def _query(self, conninfo: str, command: str, source: Upstream, timeout: float) -> str:
        argv = [self._handle.tool("psql"), "-XAtq", "--no-password", "-c", command, conninfo]
        done = await tools.run(argv, timeout=timeout)
        if done.status != 0:
            msg = f"cannot query {source.hostname} port {source.port}: {done.error_line}"
            raise Unavailable(msg)
        return done.out
