"""Promote a standby onto exactly the timeline number that its election claimed.

PostgreSQL chooses the first number that has no history file in pg_wal. Numbers below the claim belong to earlier
elections, which may have created a timeline on another instance, so the agent first writes tombstones for them (S8).
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from contextlib import suppress
from pathlib import Path

from matriarch.agent.postgres import files, processes, wal_files
from matriarch.agent.postgres.facts import Promotion
from matriarch.agent.postgres.handle import DISK_TIMEOUT, ServerHandle
from matriarch.agent.postgres.lifecycle import Lifecycle
from matriarch.agent.postgres.replication.following import Following
from matriarch.common.errors import Corrupt, Refused
from matriarch.postgres.config.settings import SERIALIZABLE_WRITES
from matriarch.postgres.lsn import format_lsn

log = logging.getLogger(__name__)

_POLL = 0.005  # seconds; pg_promote(true) would poll only every 100 ms
_SIGNAL_FILE_TIMEOUT = 0.5  # seconds to wait for standby.signal to disappear
_POLLS_PER_WAKE_UP = 10  # polls between two wake-ups of the WAL summarizer

_STATE = """
SELECT pg_is_in_recovery() AS in_recovery,
       CASE WHEN NOT pg_is_in_recovery() THEN pg_walfile_name(pg_current_wal_insert_lsn()) END AS file,
       CASE WHEN NOT pg_is_in_recovery() THEN (pg_current_wal_insert_lsn() - '0/0')::bigint END AS lsn
"""


class Promoter:
    """Promote a standby."""

    def __init__(self, handle: ServerHandle, following: Following, lifecycle: Lifecycle) -> None:
        self._handle = handle
        self._following = following
        self._lifecycle = lifecycle

    async def promote(self, claim: int, *, timeout: float = 10.0) -> Promotion:
        """Promote the standby onto timeline `claim`, and wait until it accepts writes.

        The call is idempotent and does not wait for a checkpoint. `synchronous_standby_names` must already be set (I5).

        Raises:
            Refused: The server cannot reach that timeline number. Nothing has changed.
            Unavailable: The promotion did not finish in time. It may still finish, so call again to find out.
            Corrupt: The server ended up on another timeline, and must be fenced.
        """
        self._handle.require_running("be promoted")
        async with files.ends_within(timeout, "PostgreSQL was not promoted"):
            state = await self._handle.sessions.fetchrow("promote", _STATE, timeout=timeout)
            # If standby.signal is gone, an earlier request is already promoting, and its files must not be touched.
            if state["in_recovery"] and self._standby_signal.exists():
                await self._reserve_timeline(claim, timeout)
                await self._handle.sessions.fetch("promote", "SELECT pg_promote(false)", timeout=timeout)
                await self._wait_for_end_of_recovery()
            polls = 0
            while state["in_recovery"]:
                # Skip the first poll, because the promotion has usually finished by then.
                if polls % _POLLS_PER_WAKE_UP == 1:
                    self._wake_summarizer()
                state = await self._handle.sessions.fetchrow("promote", _STATE, timeout=timeout)
                await asyncio.sleep(_POLL if state["in_recovery"] else 0)
                polls += 1
        self._handle.is_primary = True
        timeline = int(state["file"][:8], 16)
        self._handle.timeline = timeline
        if timeline != claim:
            msg = f"PostgreSQL was promoted to timeline {timeline} instead of {claim}; it must not accept writes"
            raise Corrupt(msg)
        line = await files.in_thread(DISK_TIMEOUT, wal_files.read_history, self._handle.pg_wal, claim)
        if not line:
            msg = f"PostgreSQL is on timeline {claim} but has no history file for it; it must not accept writes"
            raise Corrupt(msg)
        if (settings := self._handle.settings) is not None and settings.parameters.get(SERIALIZABLE_WRITES) == "on":
            await self._lifecycle.configure(settings, timeout=timeout)
        log.info(
            "promoted: timeline %s forked from timeline %s at %s", claim, line[-1].parent, format_lsn(line[-1].lsn)
        )
        return Promotion(timeline, line[-1].parent, line[-1].lsn, state["lsn"], line)

    @property
    def _standby_signal(self) -> Path:
        return self._handle.paths.pgdata / "standby.signal"

    def _wake_summarizer(self) -> None:
        """Wake the WAL summarizer with SIGHUP.

        The end of recovery waits until the summarizer has read the whole old timeline. On a quiet server it sleeps for
        up to 30 s (walsummarizer.c in PostgreSQL 17).
        """
        for pid in self._handle.children(processes.is_summarizer):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGHUP)

    async def _wait_for_end_of_recovery(self) -> None:
        """Wait briefly for PostgreSQL to remove standby.signal, which it does just before it becomes a primary.

        Polling a file is cheaper than polling by SQL, and the failover needs the CPU. The result is only a hint.
        """
        end = asyncio.get_running_loop().time() + _SIGNAL_FILE_TIMEOUT
        while self._standby_signal.exists() and asyncio.get_running_loop().time() < end:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(_POLL)

    async def _reserve_timeline(self, claim: int, timeout: float) -> None:
        """Make PostgreSQL choose `claim` as its next timeline. A switchover target keeps streaming meanwhile."""
        end = await self._following.wait_for_end_of_wal()
        if await self._following.drop_abandoned_timelines(end, (), timeout):
            end = await self._following.wait_for_end_of_wal()
        if claim <= end.timeline:
            msg = f"timeline {claim} cannot follow the local WAL's timeline {end.timeline}; claim a higher one"
            raise Refused(msg, reason="TimelineTaken")
        await files.in_thread(DISK_TIMEOUT, wal_files.write_tombstones, self._handle.pg_wal, end.timeline, claim)
