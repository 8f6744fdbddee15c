"""A standby's part in an election: change its upstream, stop streaming, and find the end of its WAL.

A promise means that the standby receives, and therefore acknowledges, no more WAL from an older epoch. Tests show that
neither `primary_conninfo` nor `pg_stat_wal_receiver` can guarantee this (S4). The agent instead removes the receiver's
credentials and checks the processes.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from matriarch.agent.postgres import files, processes, wal_files
from matriarch.agent.postgres.datadir import DataDirectory
from matriarch.agent.postgres.handle import DISK_TIMEOUT, ServerHandle
from matriarch.agent.postgres.lifecycle import Lifecycle
from matriarch.agent.postgres.session import AGENT_APPLICATION
from matriarch.common.errors import Unavailable
from matriarch.postgres.conninfo import Upstream
from matriarch.postgres.source_conninfo import receiver_conninfo
from matriarch.postgres.timeline import Switch, WalPosition, dead_branches

log = logging.getLogger(__name__)

_POLL = 0.005
_RELOAD_WAIT = 0.05  # seconds allowed for the postmaster to reload its configuration

# Wait events of a startup process that has replayed all local WAL, without and with a WAL receiver.
WAITS_FOR_WAL = ("RecoveryRetrieveRetryInterval", "RecoveryWalStream")

_POSITION = """
SELECT pg_is_in_recovery() AS in_recovery,
       CASE WHEN NOT pg_is_in_recovery() THEN (pg_current_wal_flush_lsn() - '0/0')::bigint END AS flushed,
       (pg_last_wal_receive_lsn() - '0/0')::bigint AS received,
       (pg_last_wal_replay_lsn() - '0/0')::bigint AS replayed,
       (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup') AS startup
"""

_END_SESSIONS = f"""
SELECT count(pg_terminate_backend(pid)) AS ended
  FROM pg_stat_activity
 WHERE backend_type = 'client backend' AND NOT (application_name = '{AGENT_APPLICATION}' AND client_addr IS NULL
       AND usename = 'postgres')
"""  # noqa: S608 - only a constant is interpolated


_DISCONNECT_CLIENTS = """
SELECT pid, CASE WHEN backend_type IN ('client backend', 'walsender') AND datid IS NOT NULL
                  AND coalesce(usename, '') <> 'postgres' AND coalesce(usename, '') !~ '^matriarch_'
                 THEN pg_terminate_backend(pid) END AS ended
  FROM pg_stat_activity
"""  # A WAL sender that is connected to a database can run SQL, so it counts as a client. A physical one cannot.


@dataclass(frozen=True, slots=True)
class _Position:
    in_recovery: bool
    lsn: int
    replayed: int
    received: bool
    at_end: bool


class Following:
    """Change a standby's upstream, and find the end of its WAL."""

    def __init__(self, handle: ServerHandle, datadir: DataDirectory, lifecycle: Lifecycle) -> None:
        self._handle = handle
        self._datadir = datadir
        self._lifecycle = lifecycle

    async def attach(self, upstream: Upstream, *, line: Sequence[Switch] = (), timeout: float = 30.0) -> None:
        """Start following `upstream`, normally without a restart.

        `line` is the history of the timeline to follow, if known. History files that belong neither to it nor to any
        local WAL are removed, which does restart the standby.
        """
        self._handle.require_running("follow an upstream")
        async with files.ends_within(timeout, f"PostgreSQL was not configured to follow {upstream.instance}"):
            await self._handle.stop_wal_spool()
            if line and (end := await self._end_of_wal()) is not None:
                await self.drop_abandoned_timelines(end, line, timeout)
            await self._handle.change_stream(
                lambda s: replace(
                    s,
                    primary_conninfo=receiver_conninfo(upstream),
                    primary_slot_name=upstream.slot,
                    restore_command=upstream.restore_command,
                ),
                key=True,
            )
            await self._handle.reload()

    async def cut_stream(self, *, timeout: float = 2.0) -> None:
        """Stop streaming. On return, no WAL receiver is running and no new one can connect.

        Raise Unavailable if this cannot be ensured. After a restart, the stored promise determines which upstream the
        standby may follow.
        """
        await self._handle.change_stream(
            lambda s: replace(s, primary_conninfo="", primary_slot_name="", restore_command=""), key=False
        )
        if (postmaster := self._handle.postmaster()) is None:
            return
        await self._handle.reload()
        # A child forked before the key was removed may already have read it, even if it has not set its title yet.
        # Receivers forked later cannot connect, but they are terminated too, so that the final check finds none.
        unnamed = processes.title(postmaster)
        suspects = [p for p in processes.children(postmaster) if processes.title(p.pid) in (unnamed, "")]
        end = asyncio.get_running_loop().time() + timeout
        while True:
            suspects = [p for p in suspects if processes.alive(p) and processes.title(p.pid) in (unnamed, "")]
            titles = {p.pid: processes.title(p.pid) for p in processes.children(postmaster)}
            receivers = [pid for pid, title in titles.items() if processes.is_walreceiver(title)]
            # The slot sync worker acknowledges nothing, but it would delay a promotion while it waits for a dead
            # primary.
            workers = [pid for pid, title in titles.items() if processes.is_slot_worker(title)]
            for pid in (*receivers, *workers):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGTERM)
            if not suspects and not receivers:
                return
            if asyncio.get_running_loop().time() >= end:
                msg = f"a WAL receiver did not exit within {timeout:g} s, so this instance may still acknowledge writes"
                raise Unavailable(msg)
            await asyncio.sleep(_POLL)

    async def vote_position(self, *, timeout: float = 10.0) -> WalPosition:
        """Return the end of this instance's WAL, whether received or replayed, on its canonical timeline.

        After a start without an upstream PostgreSQL reports no received LSN, so this waits until all local WAL has been
        replayed. A vote must call `cut_stream()` first. If a timeline has a history file here but no WAL, the file is
        removed and the standby restarts without an upstream.

        Raise Unavailable if the position is not known in time, for example because the standby is not yet consistent.
        """
        self._handle.require_running("report its WAL position")
        async with files.ends_within(timeout, "the local WAL was not replayed"):
            end = await self.wait_for_end_of_wal()
            if not self._handle.is_primary and await self.drop_abandoned_timelines(end, (), timeout):
                end = await self.wait_for_end_of_wal()
            return end

    async def contains_lsn(self, lsn: int) -> bool:
        """Return whether the local WAL contains the byte before `lsn`. Raise Unavailable if the disk times out."""
        return await files.in_thread(DISK_TIMEOUT, wal_files.contains_lsn, self._handle.pg_wal, lsn)

    async def wait_until_replayed(self, *, timeout: float = 10.0) -> None:
        """Wait until all WAL fetched from the source's archive has been replayed.

        The archive must already have stopped delivering WAL. Raise Unavailable on a timeout.
        """
        self._handle.require_running("replay the fetched WAL")
        async with files.ends_within(timeout, "the WAL from the source's archive was not replayed"):
            before = None
            while (row := await self._position()).in_recovery and not (row.at_end and before == row.replayed):
                before = row.replayed if row.at_end else None
                await asyncio.sleep(_POLL)

    async def end_client_sessions(self, *, timeout: float = 2.0) -> int:
        """Terminate all client sessions except the agent's, and return their number.

        A query on a standby can block replay, and therefore a promotion.
        """
        row = await self._handle.sessions.fetchrow("terminate client sessions", _END_SESSIONS, timeout=timeout)
        return int(row["ended"])

    async def disconnect_clients(self, *, timeout: float = 2.0) -> None:
        """Terminate client sessions until only Matriarch's own and the superuser's remain.

        The connection gate must already be closed. A backend appears in `pg_stat_activity` only after it has passed the
        gate, so this also waits for backends that were forked earlier and are not listed yet. Do nothing if the server
        is not running. Raise Unavailable if a session does not end in time.
        """
        if (postmaster := self._handle.postmaster()) is None:
            return
        await asyncio.sleep(_RELOAD_WAIT)
        unlisted = processes.children(postmaster)
        async with files.ends_within(timeout, "a client session did not terminate"):
            while True:
                rows = await self._handle.sessions.fetch("disconnect clients", _DISCONNECT_CLIENTS, timeout=timeout)
                known = {row["pid"] for row in rows}
                unlisted = [p for p in unlisted if p.pid not in known and processes.alive(p)]
                # The logger and background workers without a database, such as pg_partman's, are never listed.
                unlisted = [p for p in unlisted if processes.may_have_client(p.pid)]
                if not unlisted and not any(row["ended"] is not None for row in rows):
                    return
                await asyncio.sleep(_POLL)

    async def wait_for_end_of_wal(self) -> WalPosition:
        while True:
            if (end := await self._end_of_wal()) is not None:
                return end
            await asyncio.sleep(_POLL)

    async def _end_of_wal(self) -> WalPosition | None:
        """Return the end of the local WAL, or None while it is unknown.

        It is unknown if nothing has been received since the start and replay has not yet reached the end.
        """
        row = await self._position()
        if not row.in_recovery:
            return await self.locate_lsn(row.lsn)
        if not row.received:
            # Require two equal readings, because the startup process also enters this wait between retries.
            await asyncio.sleep(_POLL)
            again = await self._position()
            if not (row.at_end and again.at_end and row.lsn == again.lsn):
                return None
        end = await self.locate_lsn(row.lsn)
        if row.replayed == row.lsn:
            return end
        return await files.in_thread(DISK_TIMEOUT, wal_files.without_gap, self._handle.pg_wal, end, row.replayed)

    async def locate_lsn(self, lsn: int) -> WalPosition:
        return await files.in_thread(DISK_TIMEOUT, wal_files.end_of_wal, self._handle.pg_wal, lsn)

    async def _position(self) -> _Position:
        row = await self._handle.sessions.fetchrow("position", _POSITION, timeout=2.0)
        if not row["in_recovery"]:
            flushed = row["flushed"] or 0
            return _Position(in_recovery=False, lsn=flushed, replayed=flushed, received=True, at_end=True)
        received = row["received"]
        replayed = row["replayed"]
        return _Position(
            in_recovery=True,
            lsn=max(received or 0, replayed or 0),
            replayed=replayed or 0,
            received=received is not None,
            at_end=row["startup"] in WAITS_FOR_WAL,
        )

    async def drop_abandoned_timelines(self, here: WalPosition, line: Sequence[Switch], timeout: float) -> bool:
        """Remove history files that belong neither to the local WAL, which ends at `here`, nor to `line`.

        Return True if there were any. The standby then has no upstream, and its WAL may end later than `here`.

        Removing them restarts the standby. PostgreSQL may already have chosen such a timeline as its recovery target,
        and only a restart resets that.
        """
        if not await self._abandoned_timelines(here, line):
            return False
        # A timeline's WAL arrives just after its history file, and the standby then cannot start without that file.
        await self.cut_stream()
        async with files.ends_within(timeout, "the local WAL was not replayed"):
            end = await self.wait_for_end_of_wal()
        if not (dead := await self._abandoned_timelines(end, line)):
            return True
        log.info("timelines %s are abandoned; restarting without their history files", ", ".join(map(str, dead)))
        if not await self._lifecycle.stop("fast", timeout):
            msg = "PostgreSQL did not stop, and it may still follow an abandoned timeline"
            raise Unavailable(msg)
        # A `restore_command` that was still running may have delivered one more segment.
        control = await self._datadir.control_data()
        assert control is not None
        dead = tuple(timeline for timeline in dead if timeline > control.minimum_recovery_timeline)
        await files.in_thread(DISK_TIMEOUT, wal_files.remove_histories, self._handle.pg_wal, dead)
        await self._lifecycle.start_standby(None, line=line, timeout=timeout)
        return True

    async def _abandoned_timelines(self, end: WalPosition, line: Sequence[Switch]) -> tuple[int, ...]:
        return dead_branches(await files.in_thread(DISK_TIMEOUT, wal_files.histories, self._handle.pg_wal), end, line)

    @property
    def has_no_upstream(self) -> bool:
        """Whether the standby is known to get WAL from neither a server nor an archive."""
        stream = self._handle.stream
        return stream is not None and not stream.primary_conninfo and not stream.restore_command
