"""Diagnose a standby and apply the repairs that need no re-clone.

This covers the WAL receiver, the startup process, paused replay and retained WAL.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from contextlib import suppress
from dataclasses import dataclass, replace

import asyncpg

from matriarch.agent.postgres import files, processes, wal_files
from matriarch.agent.postgres.datadir import DataDirectory
from matriarch.agent.postgres.handle import DISK_TIMEOUT, ServerHandle
from matriarch.agent.postgres.lifecycle import Lifecycle
from matriarch.agent.postgres.replication.following import WAITS_FOR_WAL
from matriarch.agent.postgres.replication.quorum import Quorum
from matriarch.agent.postgres.replication.slots import PhysicalSlots
from matriarch.agent.supervisor.processes import is_busy
from matriarch.common.errors import Unavailable
from matriarch.postgres.config.settings import SHARED_DEFAULTS, lower_than_primary
from matriarch.postgres.lsn import SEGMENT_SIZE, parse_lsn, segment_start

_FAILED = """
SELECT EXISTS (SELECT FROM pg_stat_activity
                WHERE backend_type = 'walsummarizer' AND wait_event = 'WalSummarizerError') AS failed,
       current_setting('summarize_wal') = 'off' AS off
"""

_REPLAY = """
SELECT pg_get_wal_replay_pause_state() <> 'not paused' AS paused,
       EXISTS (SELECT FROM pg_stat_activity
                WHERE backend_type = 'startup' AND coalesce(wait_event_type, 'IO') = 'IO') AS works,
       (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup') AS startup,
       (SELECT setting::bigint FROM pg_settings WHERE name = 'max_standby_streaming_delay') AS patience
"""

_KEPT_FROM = "SELECT coalesce(min(restart_lsn), 'FFFFFFFF/FFFFFFFF')::text AS kept FROM pg_replication_slots"
_SHARED = "SELECT name, setting::int AS value FROM pg_settings WHERE name = ANY($1)"


@dataclass(frozen=True, slots=True)
class ReplayStatus:
    """The state of WAL replay on a standby.

    - `max_delay_ms` is how long a query may block replay (`max_standby_streaming_delay`), or None for no limit.
    - `replaying` means that the startup process is replaying a record and waiting for nothing but disk I/O.
    - `at_end` means that every complete record has been replayed and the startup process is waiting for more WAL.
    """

    paused: bool
    max_delay_ms: int | None
    replaying: bool
    at_end: bool


log = logging.getLogger(__name__)


class StandbyRepair:
    """Diagnose and repair a standby."""

    def __init__(
        self, handle: ServerHandle, datadir: DataDirectory, lifecycle: Lifecycle, quorum: Quorum, slots: PhysicalSlots
    ) -> None:
        self._handle = handle
        self._datadir = datadir
        self._lifecycle = lifecycle
        self._quorum = quorum
        self._slots = slots

    async def replay_status(self, *, timeout: float = 2.0) -> ReplayStatus:
        """Return the state of WAL replay. Valid only on a standby."""
        row = await self._handle.sessions.fetchrow("replay", _REPLAY, timeout=timeout)
        max_delay_ms = None if row["patience"] < 0 else row["patience"]
        return ReplayStatus(row["paused"], max_delay_ms, row["works"], at_end=row["startup"] in WAITS_FOR_WAL)

    async def settings_below_primary(self, *, timeout: float = 2.0) -> tuple[str, ...]:
        """Return the settings that keep replay paused because they are lower than on the primary.

        The result is empty if a user paused replay. The control file has the primary's values as soon as their change
        is replayed, and the next start uses them.
        """
        control = await self._datadir.control_data()
        rows = await self._handle.sessions.fetch("shared settings", _SHARED, list(SHARED_DEFAULTS), timeout=timeout)
        return () if control is None else lower_than_primary({r["name"]: r["value"] for r in rows}, control.critical)

    def probe_postmaster(self) -> bool:
        """Probe the postmaster with an empty connection. See `Sessions.probe_postmaster`."""
        return self._handle.sessions.probe_postmaster()

    def context_switches(self) -> tuple[int, int] | None:
        """Return the postmaster's PID and context switch count, or None if the count is unavailable."""
        pid = self._handle.postmaster()
        switches = None if pid is None else processes.context_switches(pid)
        return None if pid is None or switches is None else (pid, switches)

    def resume_postmaster(self) -> None:
        """Send SIGCONT to a postmaster that a signal has stopped. Raise Unavailable if there is no postmaster."""
        os.kill(self._handle.require_running("be resumed"), signal.SIGCONT)

    async def resume_replay(self, *, timeout: float = 5.0) -> None:
        """Resume WAL replay. Do nothing if it is not paused."""
        await self._handle.sessions.fetch("resume replay", "SELECT pg_wal_replay_resume()", timeout=timeout)

    async def restart_receiver(self, *, timeout: float = 2.0) -> bool:
        """Terminate the WAL receiver, so that PostgreSQL starts a new one.

        Return False if the old one is still running after `timeout` seconds.
        """
        receivers = [processes.read_process(pid) for pid in self._handle.children(processes.is_walreceiver)]
        for process in receivers:
            if process is not None:
                with suppress(ProcessLookupError):
                    os.kill(process.pid, signal.SIGTERM)
        end = asyncio.get_running_loop().time() + timeout
        while any(processes.alive(p) for p in receivers):
            if asyncio.get_running_loop().time() >= end:
                return False
            await asyncio.sleep(0.02)
        return True

    def has_wal_receiver(self) -> bool:
        """Return whether a WAL receiver is running. This works even if the server does not accept connections."""
        return bool(self._handle.children(processes.is_walreceiver))

    def is_busy(self) -> bool:
        """Return whether the postmaster or the WAL receiver is running, or is waiting for a CPU or the disk."""
        pids = (self._handle.postmaster(), *self._handle.children(processes.is_walreceiver))
        return any(is_busy(pid) for pid in pids if pid is not None)

    def startup_process(self) -> tuple[str, float]:
        """Return the title of the startup process and its CPU time in seconds, or `("", 0.0)` if there is none.

        This works even if the server does not respond.
        """
        pids = self._handle.children(processes.is_startup)
        return (processes.title(pids[0]), processes.cpu_seconds(pids[0])) if pids else ("", 0.0)

    async def release_retained_wal(self, *, timeout: float = 60.0) -> None:
        """On a standby, release the WAL retained for other members and for summaries, then force a restartpoint.

        While `summarize_wal` is on, PostgreSQL removes no WAL that has not been summarized (see its manual on that
        setting).
        """
        for slot in await self._slots.member_slots():
            if not slot.active:
                async with self._handle.sessions.new("drop a slot", timeout) as session:
                    with suppress(asyncpg.ObjectInUseError, asyncpg.UndefinedObjectError):
                        await session.fetch("SELECT pg_drop_replication_slot($1)", slot.name)
        settings = self._handle.settings
        if settings is not None:
            # The next incremental backup becomes a full backup as a result.
            await self._lifecycle.configure(replace(settings, summarize=False))
        try:
            await self._await_no_summaries()
            await self._quorum.checkpoint(timeout=timeout)
            await self.remove_archived_wal()
        finally:
            if settings is not None:
                await self._lifecycle.configure(settings)

    async def end_of_removable_wal(self) -> int:
        """Return the end of the newest archived segment in pg_wal that no slot retains, or 0 if there is none."""
        kept = await self._kept_by_slots()
        names = await files.in_thread(DISK_TIMEOUT, wal_files.archived_segments, self._handle.pg_wal, kept)
        return max((segment_start(name) + SEGMENT_SIZE for name in names), default=0)

    async def remove_archived_wal(self) -> None:
        """On a standby, remove the archived WAL that PostgreSQL would remove at its next restartpoint.

        A restartpoint needs a newer checkpoint record from the primary, which a standby with a full volume cannot
        receive.
        """
        control = await self._datadir.control_data()
        if control is None:
            return
        needed = min(control.redo, await self._kept_by_slots())
        removed = await files.in_thread(DISK_TIMEOUT, wal_files.remove_archived, self._handle.pg_wal, needed)
        if removed:
            log.warning("removed %d archived WAL files that are no longer needed", removed)

    async def _kept_by_slots(self) -> int:
        """Return the oldest LSN that any slot retains, also a synchronized logical slot or that of a running backup."""
        row = await self._handle.sessions.fetchrow("WAL retained by slots", _KEPT_FROM, timeout=5.0)
        return parse_lsn(row["kept"])

    async def _await_no_summaries(self) -> None:
        """Wait about 5 s at most for `summarize_wal = off` to take effect, then continue regardless.

        Once a new session shows the value, the checkpointer has been signalled too.
        """
        for _ in range(50):
            async with self._handle.sessions.new("check summarize_wal", 5.0) as session:
                if await session.fetchval("SELECT current_setting('summarize_wal')") == "off":
                    return
            await asyncio.sleep(0.1)

    async def summarizer_failed(self, *, timeout: float = 2.0, or_off: bool = False) -> bool:
        """Return whether the WAL summarizer is sleeping after an error or, with `or_off`, is disabled."""
        row = await self._handle.sessions.fetchrow("WAL summarizer", _FAILED, timeout=timeout)
        return bool(row["failed"] or (or_off and row["off"]))

    async def restart_summarizer(self) -> None:
        """Remove stranded WAL, and terminate the WAL summarizer so that PostgreSQL starts a new one.

        Its own retry is not enough: it goes back to an older timeline, but keeps the end of the one on which it failed,
        and so reads past the older one's end. It exits when its sleep after the error ends, within ten seconds.
        """
        if (control := await self._datadir.control_data()) is not None:
            await self._datadir.remove_stranded_wal(control)
        for pid in self._handle.children(processes.is_summarizer):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)

    async def wait_for_summarizer_exit(self, *, timeout: float = 12.0) -> None:
        """Wait for the WAL summarizer to exit after `configure()` has disabled it.

        It may sleep for ten seconds first. Raise Unavailable if it is still running after `timeout` seconds.
        """
        end = asyncio.get_running_loop().time() + timeout
        while self._handle.children(processes.is_summarizer):
            if asyncio.get_running_loop().time() >= end:
                msg = f"the WAL summarizer did not exit within {timeout:g} s"
                raise Unavailable(msg)
            await asyncio.sleep(0.05)

    async def oldest_wal_lsn(self) -> int:
        """Return the LSN at which the oldest segment in pg_wal begins. Earlier WAL has been removed."""
        return await files.in_thread(DISK_TIMEOUT, wal_files.oldest_lsn, self._handle.pg_wal)
