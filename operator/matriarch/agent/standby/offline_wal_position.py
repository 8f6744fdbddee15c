"""How far the WAL of a standby reaches that takes no connections: looked up beside the loop when its replay is at rest.

From there on it is treated like any other (`decide/ha/attach.py`): it may hold WAL past the fork, and a WAL receiver
begins by saying that all that was replayed is flushed.
"""

from __future__ import annotations

import asyncio
import logging

from matriarch.agent.clock import SECOND, boottime
from matriarch.agent.instance import Instance
from matriarch.common.errors import MatriarchError
from matriarch.postgres.timeline import WalPosition

log = logging.getLogger(__name__)

STILL_FOR = 2 * SECOND
"""Replay that goes on is seen to work, or to want another file, within less."""
UNSEEN_FOR = 10 * SECOND
"""After so long without a look, what was seen before counts for nothing."""
AGAIN_AFTER = 10 * SECOND
"""Each try reads two WAL files or more."""


class OfflineWalPosition:
    """What is known from one look to the next."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._over: tuple[int, str] | None = None  # the startup process, and the WAL file that it sleeps over
        self._since = self._looked_at = self._tried_at = 0
        self._asking: asyncio.Task[WalPosition | None] | None = None

    def forget(self) -> None:
        """It answers, or WAL may come from now on."""
        self._over = self._asking = None

    async def end(self) -> WalPosition | None:
        """One look; None while it is not known. Nothing is streamed any more when this has an answer."""
        instance, now = self._instance, boottime()
        over = instance.server.sleeps_over()
        known = self._over is not None and now - self._looked_at < UNSEEN_FOR
        self._looked_at = now
        if not known or over != self._over:
            self.forget()
            self._over, self._since = over, now
        if over is None or now - self._since < STILL_FOR:
            return None
        if self._asking is None:
            if now - self._tried_at < AGAIN_AFTER:
                return None
            self._tried_at = now
            async with instance.control:
                await instance.server.cut_stream()
                instance.following = None
            self._asking = asyncio.create_task(instance.server.unasked_end(over[1]))
        if not self._asking.done():
            return None
        try:
            found = self._asking.result()
        except (MatriarchError, OSError) as e:
            log.warning("how far the WAL here reaches is not known: %s", e)
            found = None
        if found is None:
            self._asking = None
        return found
