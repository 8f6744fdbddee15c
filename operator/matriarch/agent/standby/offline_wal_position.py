"""Find the end of WAL of a standby that accepts no connections, in the background, once its replay is idle.

The usual rules then apply (`decide/ha/attach.py`). They matter because the standby may hold WAL past the fork, and a
WAL receiver starts by reporting everything replayed as flushed.
"""

from __future__ import annotations

import asyncio
import logging

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.common.errors import MatriarchError
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)

IDLE_AFTER = 2 * SECOND
"""Replay counts as idle after this long. Active replay is seen working or requesting another file sooner."""
OBSERVATION_TTL = 10 * SECOND
"""Earlier observations are discarded after this long without a poll."""
RETRY_INTERVAL = 10 * SECOND
"""The delay between attempts, each of which reads two or more WAL files."""


class OfflineWalPosition:
    """The state of the search between polls."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._awaited: tuple[int, str] | None = None  # the startup process's PID, and the WAL file that it waits for
        self._idle_since = self._polled_at = self._tried_at = 0
        self._request_task: asyncio.Task[WalPosition | None] | None = None

    def reset(self) -> None:
        """Discard the observations, because PostgreSQL now responds or new WAL may arrive."""
        self._awaited = self._request_task = None

    async def poll(self) -> WalPosition | None:
        """Poll once, and return the end of WAL or None if it is not known yet. Streaming is stopped before a result."""
        instance = self._instance
        now = boottime()
        awaited = instance.server.waldump.awaited_segment()
        is_fresh = self._awaited is not None and now - self._polled_at < OBSERVATION_TTL
        self._polled_at = now
        if not is_fresh or awaited != self._awaited:
            self.reset()
            self._awaited = awaited
            self._idle_since = now
        if awaited is None or now - self._idle_since < IDLE_AFTER:
            return None
        if self._request_task is None:
            if now - self._tried_at < RETRY_INTERVAL:
                return None
            self._tried_at = now
            async with instance.control:
                await instance.server.following.cut_stream()
                instance.standby.following = None
            _, segment = awaited
            self._request_task = asyncio.create_task(instance.server.waldump.find_end_of_wal(segment))
        if not self._request_task.done():
            return None
        try:
            result = self._request_task.result()
        except (MatriarchError, OSError) as e:
            log.warning("cannot find the end of the local WAL: %s", e)
            result = None
        if result is None:
            self._request_task = None
        return result
