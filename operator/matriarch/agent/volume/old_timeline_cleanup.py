"""Remove WAL of old timelines before it fills a small volume. See `should_drop_old_wal` in
`decide/instance/disk_space.py`.
"""

from __future__ import annotations

import asyncio
import logging

from matriarch.agent.instance import Instance
from matriarch.common.errors import MatriarchError
from matriarch.decide.instance.disk_space import should_drop_old_wal

log = logging.getLogger(__name__)

POLL_INTERVAL = 20.0
MAX_BACKOFF = 600.0
"""The longest back-off in seconds. If a slot or the archive retains the files, an early retry only writes more WAL."""
MAX_ARCHIVE_BACKLOG = 2
"""The most completed segments that may be waiting for the archiver when more are switched."""


class OldTimelineCleanup:
    """The clean-up. `run` runs as a separate task."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._pause = POLL_INTERVAL
        self._unremovable = 0

    async def run(self) -> None:
        """Poll until cancelled. Log failures and retry with exponential back-off."""
        while True:
            try:
                await self.poll()
            except (MatriarchError, OSError) as e:
                log.warning("cannot clean up the WAL of old timelines: %s", e)
                self._pause = min(2 * self._pause, MAX_BACKOFF)
            await asyncio.sleep(self._pause)

    async def poll(self) -> None:
        """Check the WAL of old timelines once, and run a checkpoint if there is too much.

        A checkpoint removes only segments that are so far behind it that nothing retains them, so a primary first
        switches several segments ahead. A standby follows with a restartpoint.
        """
        instance = self._instance
        role = instance.server_role
        total = instance.volume.space.size_bytes
        if role not in ("primary", "standby") or not total or instance.busy:
            return
        former = await instance.server.datadir.count_old_timeline_segments()
        if not should_drop_old_wal(former, total):
            self._pause = POLL_INTERVAL
            self._unremovable = 0
            return
        switched = role == "primary" and (former == self._unremovable or await self._switch_segments())
        await instance.server.quorum.checkpoint()
        left = await instance.server.datadir.count_old_timeline_segments()
        log.info("WAL of old timelines: %d segments before the checkpoint, %d after", former, left)
        # If switching segments did not help, repeat it only when the count changes. It writes WAL that others must
        # keep.
        self._unremovable = left if switched and left >= former else 0
        self._pause = POLL_INTERVAL if left < former else min(2 * self._pause, MAX_BACKOFF)

    async def _switch_segments(self) -> bool:
        """Switch segments if that helps and invalidates no slot, and return whether they were switched.

        Slot consumers and the archiver must be nearly caught up, and there must be enough free space.
        """
        instance = self._instance
        pending = int((instance.volume.archive or {}).get("pending") or 0)
        needed = await instance.server.quorum.retained_bytes()
        if (
            instance.gate.state != "open"
            or pending > MAX_ARCHIVE_BACKLOG
            or instance.volume.space.free_bytes < 3 * needed
        ):
            return False
        if not await instance.server.quorum.slots_are_caught_up():
            return False
        await instance.server.quorum.switch_past_retained_segments()
        return True
