"""Manage logical slots that survive a failover: their copies on standbys, and `synchronized_standby_slots`.

A standby's slot sync worker copies the slots that were created with `failover`. A copy becomes usable once the standby
has the WAL and the catalog rows that it needs. See sections 29.3 and 47.2.3 of the PostgreSQL manual.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import asyncpg

from matriarch.agent.postgres import files, processes
from matriarch.agent.postgres.datadir import DataDirectory
from matriarch.agent.postgres.facts import LogicalSlot
from matriarch.agent.postgres.handle import DISK_TIMEOUT, ServerHandle
from matriarch.common.errors import Unavailable

log = logging.getLogger(__name__)

_LOGICAL = """
SELECT slot_name AS name, active_pid AS pid, synced, temporary, invalidation_reason AS lost,
       (confirmed_flush_lsn - '0/0')::bigint AS confirmed
  FROM pg_replication_slots
 WHERE slot_type = 'logical' AND failover
"""

# A demotion restarts PostgreSQL, which resets inactive_since. A slot that was read since then has a consumer here, and
# one that polls with SQL functions leaves it inactive most of the time.
_UNUSED_ON_STANDBY = """
SELECT slot_name
  FROM pg_replication_slots
 WHERE pg_is_in_recovery() AND slot_type = 'logical' AND NOT (failover OR synced OR temporary OR active)
   AND inactive_since < greatest(pg_postmaster_start_time() + '5 s', now() - interval '30 min')
   AND inactive_since < now() - interval '5 s'
   AND invalidation_reason IS NULL  -- an invalid slot retains nothing
 ORDER BY 1
"""

_CONSUMERS = "SELECT active_pid AS pid FROM pg_replication_slots WHERE slot_type = 'logical' AND active_pid IS NOT NULL"


class LogicalSlots:
    """Manage the logical slots that survive a failover."""

    def __init__(self, handle: ServerHandle, datadir: DataDirectory) -> None:
        self._handle = handle
        self._datadir = datadir

    async def failover_slots(self, *, timeout: float = 2.0) -> list[LogicalSlot]:
        """Return the failover slots on a primary, or their copies on a standby."""
        rows = await self._handle.sessions.fetch("logical slots", _LOGICAL, timeout=timeout)
        return [
            LogicalSlot(
                name=r["name"],
                pid=r["pid"],
                synced=r["synced"],
                usable=not r["temporary"] and r["lost"] is None,
                confirmed_lsn=r["confirmed"] or 0,
            )
            for r in rows
        ]

    async def all_slot_names(self, *, timeout: float = 2.0) -> list[str]:
        """Return the names of all logical slots, including those that would not survive a failover."""
        query = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' ORDER BY 1"
        return [
            str(r["slot_name"]) for r in await self._handle.sessions.fetch("all logical slots", query, timeout=timeout)
        ]

    async def unused_on_standby(self, *, timeout: float = 2.0) -> tuple[str, ...]:
        """Return a standby's own logical slots that have had no consumer since its start, or for half an hour."""
        rows = await self._handle.sessions.fetch("unused logical slots", _UNUSED_ON_STANDBY, timeout=timeout)
        return tuple(row["slot_name"] for row in rows)

    async def set_standby_slots(self, names: Sequence[str], *, timeout: float = 5.0) -> None:
        """Set `synchronized_standby_slots`, and wait until a new session shows it.

        Logical consumers then wait for these physical slots, which must exist. The server is reloaded even if the file
        is unchanged, because it keeps its old list if a slot was missing when it last read the file.
        """
        await self._handle.change_stream(lambda s: replace(s, standby_slots=tuple(names)))
        if self._handle.postmaster() is None:
            return
        await self._handle.reload()
        end = asyncio.get_running_loop().time() + timeout
        while True:
            async with self._handle.sessions.new("check synchronized_standby_slots", timeout) as session:
                shown = await session.fetchval("SELECT current_setting('synchronized_standby_slots')")
            if shown == ",".join(names):
                return
            if asyncio.get_running_loop().time() >= end:
                msg = (
                    f"synchronized_standby_slots is still {shown!r} instead of {','.join(names)!r} after {timeout:g} s"
                )
                raise Unavailable(msg)
            await asyncio.sleep(0.02)

    async def terminate_consumers(self, *, timeout: float = 5.0) -> int:
        """Terminate the processes that are reading from logical slots, wait for them to exit, and return their number.

        The consumers are expected to reconnect.
        """
        users = [r["pid"] for r in await self._handle.sessions.fetch("consumers", _CONSUMERS, timeout=timeout)]
        async with files.ends_within(timeout, "a consumer of a logical slot did not exit"):
            await processes.terminate(users)
        return len(users)

    async def wake_slot_worker(self) -> None:
        """Reload a standby whose slot sync worker has exited, so that it starts a new one.

        The postmaster restarts the worker only when something wakes it, which was measured to take 60 s otherwise.
        """
        postmaster = self._handle.postmaster()
        if postmaster is None or not (await self._handle.stream_settings()).primary_conninfo:
            return
        if not any(processes.is_slot_worker(processes.title(p.pid)) for p in processes.children(postmaster)):
            await self._handle.reload()

    async def remove_copies(self, names: Sequence[str]) -> None:
        """Remove synchronized slots from a stopped standby, because PostgreSQL cannot drop them while it runs.

        Each slot directory is renamed to `*.tmp`. PostgreSQL deletes those at its next start, as it does after a crash
        during a slot drop.
        """
        await self._datadir.assert_stopped("remove copies of logical slots")
        for name in names:
            slot = self._handle.paths.pgdata / "pg_replslot" / name
            with suppress(FileNotFoundError):
                await files.in_thread(DISK_TIMEOUT, files.rename_durably, slot, slot.with_name(f"{name}.tmp"))

    async def drop_leftovers(self, *, timeout: float = 5.0) -> list[str]:
        """Drop the failover slots that a standby has left from its time as primary, and return their names.

        They keep the sync worker from copying slots with the same names. A failover slot can be created only on a
        primary, so on a standby any that is not a synchronized copy is a leftover.
        """
        left = [s.name for s in await self.failover_slots(timeout=timeout) if not s.synced and s.pid is None]
        dropped = []
        for name in left:
            async with self._handle.sessions.new("drop a slot", timeout) as session:
                with suppress(asyncpg.ObjectInUseError, asyncpg.UndefinedObjectError):
                    await session.fetch("SELECT pg_drop_replication_slot($1) WHERE pg_is_in_recovery()", name)
                    dropped.append(name)
        return dropped
