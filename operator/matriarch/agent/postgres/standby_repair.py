"""What a replica doctor looks at and the light remedies: the receiver's and the startup process, replay, kept WAL."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from contextlib import suppress
from dataclasses import dataclass, replace

import asyncpg

from matriarch.agent.postgres import files, processes, wal_files
from matriarch.agent.postgres.base import DISK
from matriarch.agent.postgres.following import WAITS_FOR_WAL
from matriarch.agent.postgres.logical_slots import Logical
from matriarch.common.errors import Unavailable
from matriarch.postgres.config.settings import SHARED_DEFAULTS, lacking
from matriarch.postgres.lsn import parse_lsn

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

_KEPT_FROM = "SELECT min(restart_lsn)::text AS kept FROM pg_replication_slots"
_SHARED = "SELECT name, setting::int AS value FROM pg_settings WHERE name = ANY($1)"


@dataclass(frozen=True, slots=True)
class ReplayStatus:
    """`patience_ms`: how long a reader may hold up replay; None for ever. `works`: a record is replayed at this moment,
    and nothing is waited for but the disk. `at_end`: every whole record is replayed, and more WAL is waited for."""

    paused: bool
    patience_ms: int | None
    works: bool
    at_end: bool


log = logging.getLogger(__name__)


class StandbyRepair(Logical):
    async def replay(self, *, timeout: float = 2.0) -> ReplayStatus:
        """How replay goes on. Only on a standby."""
        row = await self._sessions.fetchrow("replay", _REPLAY, timeout=timeout)
        patience = None if row["patience"] < 0 else row["patience"]
        return ReplayStatus(row["paused"], patience, row["works"], at_end=row["startup"] in WAITS_FOR_WAL)

    async def lacking(self, *, timeout: float = 2.0) -> tuple[str, ...]:
        """The settings that keep a paused replay so, as the primary has more; none where the pause is somebody's wish.

        The control file says what the primary has as soon as the change is replayed, and the next start goes by it.
        """
        control = await self.control_data()
        rows = await self._sessions.fetch("shared settings", _SHARED, list(SHARED_DEFAULTS), timeout=timeout)
        return () if control is None else lacking({r["name"]: r["value"] for r in rows}, control.critical)

    def knock(self) -> bool:
        """See Sessions."""
        return self._sessions.knock()

    def turns(self) -> tuple[int, int] | None:
        """The postmaster's pid and how often it has run; None where `processes.turns` says nothing."""
        pid = self.postmaster()
        found = None if pid is None else processes.turns(pid)
        return None if pid is None or found is None else (pid, found)

    def carry_on(self) -> None:
        """Wakes a postmaster that a signal stopped. Raises Unavailable when there is none."""
        os.kill(self._running("go on"), signal.SIGCONT)

    async def resume_replay(self, *, timeout: float = 5.0) -> None:
        """Ends a pause; nothing happens where there is none."""
        await self._sessions.fetch("resume replay", "SELECT pg_wal_replay_resume()", timeout=timeout)

    async def restart_receiver(self, *, timeout: float = 2.0) -> bool:
        """Ends the WAL receiver, which PostgreSQL starts again; False when it is left after `timeout` seconds."""
        found = [processes.look(pid) for pid in self._children(processes.is_walreceiver)]
        for process in found:
            if process is not None:
                with suppress(ProcessLookupError):
                    os.kill(process.pid, signal.SIGTERM)
        end = asyncio.get_running_loop().time() + timeout
        while any(processes.alive(p) for p in found):
            if asyncio.get_running_loop().time() >= end:
                return False
            await asyncio.sleep(0.02)
        return True

    def receives(self) -> bool:
        """Whether a WAL receiver runs. Asks no server, which may not take connections."""
        return bool(self._children(processes.is_walreceiver))

    def startup(self) -> tuple[str, float]:
        """What the startup process works on, and seconds that it has computed. Asks no server, which may not answer.

        Empty and 0 when there is none.
        """
        found = self._children(processes.is_startup)
        return (processes.title(found[0]), processes.computed(found[0])) if found else ("", 0.0)

    async def free_kept_wal(self, *, timeout: float = 60.0) -> None:
        """On a standby: gives up WAL that is kept for members and summaries, and recycles it by a restartpoint.

        While `summarize_wal` is on, PostgreSQL removes no WAL that is not summarized yet (its manual on that setting).
        """
        for slot in await self.slots():
            if not slot.active:
                async with self._sessions.new("drop a slot", timeout) as session:
                    with suppress(asyncpg.ObjectInUseError, asyncpg.UndefinedObjectError):
                        await session.fetch("SELECT pg_drop_replication_slot($1)", slot.name)
        settings = self._settings
        if settings is not None:
            await self.configure(replace(settings, summarize=False))  # the next increment is a full backup then
        try:
            await self._await_no_summaries()
            await self.checkpoint(timeout=timeout)
            await self._remove_stored_wal()
        finally:
            if settings is not None:
                await self.configure(settings)

    async def _remove_stored_wal(self) -> None:
        """What PostgreSQL would remove at its next restartpoint, which needs a newer checkpoint of the primary's: none
        comes to a standby that has no room for it."""
        control = await self.control_data()
        if control is None:
            return
        # Of every slot: also copies of logical ones, and that of a backup under way.
        row = await self._sessions.fetchrow("see what slots keep", _KEPT_FROM, timeout=5.0)
        kept = parse_lsn(row["kept"]) if row["kept"] else control.redo
        removed = await files.in_thread(DISK, wal_files.remove_stored, self._pg_wal, min(control.redo, kept))
        if removed:
            log.warning("removed %d WAL files that are archived and that nobody needs", removed)

    async def _await_no_summaries(self) -> None:
        """A new session shows what the checkpointer was told before it. What takes longer is no reason to wait."""
        for _ in range(50):
            async with self._sessions.new("whether WAL is kept for summaries", 5.0) as session:
                if await session.fetchval("SELECT current_setting('summarize_wal')") == "off":
                    return
            await asyncio.sleep(0.1)

    async def summarizer_failed(self, *, timeout: float = 2.0, or_off: bool = False) -> bool:
        """Whether the WAL summarizer sleeps after an error; with `or_off` also whether it is switched off."""
        row = await self._sessions.fetchrow("WAL summarizer", _FAILED, timeout=timeout)
        return bool(row["failed"] or (or_off and row["off"]))

    async def summarizer_gone(self, *, timeout: float = 12.0) -> None:
        """Once configure() switched it off. It may sleep for ten seconds first. Unavailable when it stays."""
        end = asyncio.get_running_loop().time() + timeout
        while self._children(processes.is_summarizer):
            if asyncio.get_running_loop().time() >= end:
                msg = f"the WAL summarizer did not end within {timeout:g} s"
                raise Unavailable(msg)
            await asyncio.sleep(0.05)

    async def oldest_wal(self) -> int:
        """The LSN of the first byte of WAL here; what came before is gone."""
        return await files.in_thread(DISK, wal_files.oldest_lsn, self._pg_wal)
