"""Free archived WAL on a volume that is short of space, as soon as the archive has it.

After a store outage, PostgreSQL would take minutes. It asks again for a file that failed only after a minute, and it
removes WAL only at the end of a checkpoint, of which an instance without writes has few or none.

This reacts to the files in pg_wal and not to the end of an outage, so a restart or a change of role loses nothing.
"""

from __future__ import annotations

import logging
import time

from matriarch.agent.instance import Instance
from matriarch.agent.ticks import sleep_aligned
from matriarch.common.errors import MatriarchError
from matriarch.decide.instance import disk_space as rules

log = logging.getLogger(__name__)

POLL_INTERVAL = 1.0  # seconds
MARKING_TIME = 5.0  # seconds for PostgreSQL to mark the last files of a backlog as archived


class ArchivedWalCleanup:
    """The clean-up. `run` runs as a separate task, because a checkpoint can take long."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._has_backlog = False  # writes were stopped, and the archive has not caught up since
        self._urgent_until = 0.0
        self._stored_files: int | None = None  # the archiver's count when PostgreSQL was last woken
        self._archived_lsn = 0  # the end of the removable WAL at the last attempt
        self._attempts = 0  # attempts since that LSN changed
        self._next_attempt = 0.0

    async def run(self) -> None:
        """Poll until cancelled."""
        while True:
            try:
                await self.poll(time.monotonic())
            except (MatriarchError, OSError) as e:
                log.info("cannot free archived WAL: %s", e)
            await sleep_aligned(POLL_INTERVAL)

    async def poll(self, now: float) -> None:
        instance = self._instance
        archive = instance.volume.archive
        is_primary = instance.server_role == "primary"
        is_running = instance.server_role in ("primary", "standby") and not instance.postgres.stopping
        if archive is None or not is_running:
            self._forget_attempts()
            return
        is_urgent = self._is_urgent(now, pending=archive.get("pending") or 0)
        # Frequent checkpoints would make a primary's clients write more WAL. A restartpoint costs them nothing.
        if not is_urgent and (is_primary or instance.volume.space.state == "ok"):
            self._forget_attempts()
            return

        if archive.get("stored") != self._stored_files:
            self._stored_files = archive.get("stored")
            await instance.server.handle.reload()  # This wakes PostgreSQL's archiver, which marks the stored files.

        archived_lsn = await instance.server.repair.end_of_removable_wal()
        if archived_lsn != self._archived_lsn:
            self._archived_lsn = archived_lsn
            self._attempts = 0
            self._next_attempt = now
        if not archived_lsn or now < self._next_attempt:
            return
        self._attempts += 1
        self._next_attempt = now + rules.pause_between_checkpoints(self._attempts, is_primary=is_primary)
        if is_urgent and not is_primary:
            await instance.server.repair.remove_archived_wal()
        await instance.server.quorum.checkpoint()

    def _is_urgent(self, now: float, *, pending: int) -> bool:
        """Return whether writes are stopped, or the backlog that stopped them has just been archived.

        Writes resume after the first few segments. The rest would otherwise stay, and leave the volume nearly full.
        """
        if self._instance.volume.space.writes_stopped:
            self._has_backlog = True
            return True
        if self._has_backlog and not pending:
            self._has_backlog = False
            self._urgent_until = now + MARKING_TIME
        return now < self._urgent_until

    def _forget_attempts(self) -> None:
        self._stored_files = None
        self._archived_lsn = 0
