"""The PostgreSQL database of `matriarch serve`."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from dataclasses import replace
from typing import Any

import asyncpg

from matriarch.common.cache import Cached
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.spec import BackupTask
from matriarch.local.health.facts import DataCheck
from matriarch.local.health.replication import ReplicationState, read_replication
from matriarch.local.transfer import selected_databases
from matriarch.postgres.sql import quote
from matriarch.serve.database import Copy, Probe, node, refuse_options
from matriarch.sql.server import NoDatabase, Server, Session
from matriarch.sql.url import public_url, with_database
from matriarch.web import models

PROBE_TIMEOUT = 5.0  # seconds
REPLICATION_MAX_AGE = 1.0  # seconds
MAX_JOBS = 16

_SERVER = """
    SELECT split_part(current_setting('server_version'), ' ', 1) AS version, pg_is_in_recovery() AS standby,
           pg_database_size(current_database()) AS size, pg_last_xact_replay_timestamp() AS replayed_at,
           pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn() AS has_unreplayed_wal,
           (SELECT checksum_failures FROM pg_stat_database WHERE datname = current_database()) AS checksum_failures,
           EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active)
               OR current_setting('synchronous_standby_names') <> '' AS expects_replicas,
           ARRAY(SELECT spcname::text FROM pg_tablespace
                 WHERE pg_tablespace_location(oid) !~ '^(pg_tblspc/|$)' ORDER BY 1) AS tablespaces,
           EXISTS (SELECT FROM pg_sequences
                   WHERE schemaname = 'matriarch_import' AND sequencename = 'closed' AND last_value = 1) AS closed,
           (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END)::text AS lsn
"""
# Without pg_monitor, every column but the name is null.
_REPLICAS = """
    SELECT coalesce(nullif(nullif(application_name, ''), 'walreceiver'), host(client_addr), pid::text) AS name,
           state, sync_state IN ('sync', 'quorum') AS synchronous, replay_lsn::text AS lsn,
           ($1::text::pg_lsn - replay_lsn)::bigint AS lag_bytes, extract(epoch FROM replay_lag)::float8 AS lag_seconds
    FROM pg_stat_replication WHERE state IS DISTINCT FROM 'backup' ORDER BY 1
"""


class PostgresDatabase:
    engine: models.Engine = "postgresql"

    def __init__(self, url: str, databases: tuple[str, ...] = ()) -> None:
        server = Server.from_url(url)
        self._url = url
        self.name = server.database or "postgres"
        self.address = f"{server.address}/{self.name}"
        self._server = server
        self._replication = Cached(lambda: read_replication(server), REPLICATION_MAX_AGE)
        self._databases = databases or selected_databases(server)

    def reading(self) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    @asynccontextmanager
    async def _brief_session(self, database: str) -> AsyncIterator[Session]:
        try:
            async with (
                asyncio.timeout(PROBE_TIMEOUT),
                self._server.session(database, name="matriarch serve") as session,
            ):
                yield session
                await session.close()  # terminating it would log an error on the server
        except TimeoutError:
            raise Unavailable(f"PostgreSQL at {self.address} did not respond within {PROBE_TIMEOUT:g} s.") from None
        except (asyncpg.PostgresError, asyncpg.InterfaceError, OSError) as error:
            raise Unavailable(f"Cannot query PostgreSQL at {self.address}: {safe_error_text(error)}") from error

    async def probe(self) -> Probe:
        async with self._brief_session(self.name) as session:
            (server,) = await session.fetch(_SERVER)
            replicas = await session.fetch(_REPLICAS, server["lsn"])
        server_node = node(self._server.address, "master-1", "replica" if server["standby"] else "primary")
        server_node["lsn"] = server["lsn"]
        nodes = [server_node, *(_replica(row, number, server_node["name"]) for number, row in enumerate(replicas, 1))]
        mode = "async" if replicas else "alone"
        if any(instance["voter"] for instance in nodes):
            mode = "quorum"
        storage: models.Storage = {"volumeBytes": None, "databaseBytes": server["size"], "freeBytes": None}
        replication = ReplicationState()
        if replicas or server["standby"] or server["expects_replicas"]:
            replication = await self._replication.get()
        is_disconnected = any(fault.type == "FollowsSource" for fault in replication.faults)
        return Probe(
            version=server["version"],
            nodes=nodes,
            storage=storage,
            mode="follow" if server["standby"] else mode,
            closed_by_import=server["closed"],
            checksum_failures=server["checksum_failures"] or 0,
            tablespaces=tuple(server["tablespaces"]),
            is_behind=server["standby"] and (is_disconnected or bool(server["has_unreplayed_wal"])),
            replayed_at=server["replayed_at"],
            replication_faults=replication.faults,
            replication_nodes=replication.nodes,
        )

    async def check_data(self) -> DataCheck:
        """PostgreSQL checks each page that it reads, and `probe` reports the failures."""
        return DataCheck()

    def backup_task(self, task: BackupTask, options: Mapping[str, Any]) -> BackupTask:
        refuse_options(options, ("method", "format", "jobs"))
        form = options.get("format", task.form)
        jobs = options.get("jobs", task.jobs)
        if "jobs" in options and (form != "directory" or not 1 <= jobs <= MAX_JOBS):
            raise Refused(f"jobs must be from 1 to {MAX_JOBS}, and needs the directory format.", reason="BadRequest")
        return replace(task, databases=self._databases, form=form, jobs=jobs)

    def copy_named(self, target: str) -> Copy:
        if len(self._databases) != 1:
            raise Refused(
                "The backups have several databases. Copy one with `matriarch restore --database NAME --to URL`.",
                reason="Unsupported",
            )
        url = with_database(self._url, target)
        return Copy(
            url=url,
            address=f"{self._server.address}/{target}",
            source=self._databases[0],
            connect_command=shlex.join(["psql", public_url(url)]),
            remove_command=shlex.join(["psql", public_url(self._url), "-c", f"DROP DATABASE {quote(target)}"]),
        )

    async def has_copy(self, target: str) -> bool:
        with suppress(NoDatabase):  # The live database may be the one that was lost.
            return await self._has_database(target, connected_to=self.name)
        return await self._has_database(target, connected_to="postgres")

    async def _has_database(self, name: str, *, connected_to: str) -> bool:
        async with self._brief_session(connected_to) as session:
            return await session.fetchval("SELECT 1 FROM pg_database WHERE datname = $1", name) is not None


def _replica(row: asyncpg.Record, number: int, upstream: str) -> models.Node:
    replica = node(row["name"], f"slave-{number}", "replica")
    replica["upstream"] = upstream
    replica["voter"] = bool(row["synchronous"])
    replica["lsn"] = row["lsn"]
    if row["state"] not in (None, "streaming"):
        replica["state"] = row["state"]
        replica["ready"] = False
    if row["lag_bytes"] is not None:
        replica["lagBytes"] = max(0, row["lag_bytes"])
        replica["lagSeconds"] = row["lag_seconds"] or 0.0
    return replica
