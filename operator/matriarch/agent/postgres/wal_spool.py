"""Receive WAL for a new clone from the end of its base backup until PostgreSQL streams by itself.

A clone is verified, and then replays all of its local WAL before it connects. On a large, busy database that takes
longer than a slot can retain WAL. `pg_receivewal` therefore writes into a spool directory, from which complete segments
are moved into the clone's pg_wal. It has the clone's role and name, so it never counts towards a quorum (S7).
"""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from matriarch.agent.postgres import files, tools
from matriarch.common.errors import Unavailable
from matriarch.postgres.lsn import SEGMENT_SIZE, segment_name, segment_start

log = logging.getLogger(__name__)

WAL_REMOVED = "has already been removed"  # from the WAL sender's error message

_POLL = 0.1
_RETRY_INTERVAL = 0.5
_DISK_TIMEOUT = 120.0  # seconds for a file operation, which competes with the clone's own writes
_SLOT_ATTEMPTS = 3  # the slot may be held for a moment by the previous connection
_QUIET_BACKLOG = 2 * SEGMENT_SIZE


def reserved_space(volume: int) -> int:
    """Return the free bytes that the spool leaves, because replay extends tables before it can remove any WAL."""
    return max(volume // 10, 8 * SEGMENT_SIZE)


class WalSpool:
    """One run of the receiver, which ends when replay reaches the newest segment.

    `argv` runs pg_receivewal against the source. `replay_lsn` returns the start of the segment that PostgreSQL is
    replaying, or 0. While less than `reserve` bytes are free, nothing is received and the slot retains the WAL.
    """

    def __init__(
        self, folder: Path, argv: Sequence[str], *, slot: str, reserve: int, replay_lsn: Callable[[], int]
    ) -> None:
        self._folder = folder
        self._argv = [*argv, f"--directory={folder}", "--status-interval=1", "--no-loop", "--no-password"]
        self._slot = slot
        self._reserve = reserve
        self._replay_lsn = replay_lsn
        self._timeline = 0
        self._first_lsn = 0
        self._next_lsn = 0  # the start of the first segment that is not known to be complete in pg_wal
        self._caught_up = False
        self._stopping = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self.lost = asyncio.Event()  # set if the source has removed the WAL that comes next

    async def start(self, pg_wal: Path) -> None:
        """Continue the WAL that pg_basebackup left in `pg_wal`, whose last segment may be incomplete."""
        segments = await files.in_thread(
            _DISK_TIMEOUT, lambda: sorted(path.name for path in pg_wal.glob("[0-9A-F]" * 24))
        )
        self._timeline = int(segments[-1][:8], 16)
        self._first_lsn = segment_start(segments[0])
        self._next_lsn = segment_start(segments[-1])
        # A descriptor follows the clone when it is renamed, and never leads to a directory that replaces it.
        descriptor = await files.in_thread(_DISK_TIMEOUT, os.open, pg_wal, os.O_RDONLY | os.O_DIRECTORY)
        self._task = asyncio.create_task(self._run(descriptor))

    async def stop(self) -> None:
        """End the receiver. On return, no more WAL arrives. Raise Unavailable if the disk does not respond."""
        self._stopping.set()
        if self._task is not None:
            async with files.ends_within(_DISK_TIMEOUT, "the clone's WAL receiver did not end"):
                await asyncio.wait([self._task])

    @property
    def is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    @property
    def has_backlog(self) -> bool:
        """Whether the clone has enough WAL for its replay to delay streaming."""
        return self._next_lsn - self._first_lsn > _QUIET_BACKLOG

    async def _run(self, pg_wal: int) -> None:
        try:
            await self._receive_with_retries(pg_wal)
        except (Unavailable, OSError) as error:
            log.warning("the clone receives no more WAL until it streams: %s", error)
        finally:
            os.close(pg_wal)
            with suppress(Unavailable, OSError):
                await files.in_thread(_DISK_TIMEOUT, files.remove_tree, self._folder)

    async def _receive_with_retries(self, pg_wal: int) -> None:
        slot_failures = 0
        last_problem = ""
        while not self._is_finished():
            # Resume with a margin, so that the receiver does not restart for every segment.
            if await self._free_bytes() < self._reserve + 2 * SEGMENT_SIZE:
                problem = "its volume is short of space, so the source must retain the WAL; raise spec.storage.size"
            else:
                problem = await self._receive(pg_wal, use_slot=slot_failures < _SLOT_ATTEMPTS)
            if WAL_REMOVED in problem:
                self.lost.set()
                raise Unavailable(f"it fell behind by more than the source's max_slot_wal_keep_size: {problem}")
            slot_failures = slot_failures + 1 if "replication slot" in problem else 0
            if problem and problem != last_problem:
                log.warning("the clone is not receiving WAL: %s", problem)
            last_problem = problem
            await self._pause(_RETRY_INTERVAL)

    async def _receive(self, pg_wal: int, *, use_slot: bool) -> str:
        """Run pg_receivewal once. Return its error, or "" if it was stopped."""
        await files.in_thread(_DISK_TIMEOUT, self._reset_folder)
        slot = [f"--slot={self._slot}"] if self._slot and use_slot else []
        receiver = asyncio.create_task(tools.run([*self._argv, *slot]))
        try:
            while not receiver.done() and not self._is_finished() and await self._free_bytes() >= self._reserve:
                await files.in_thread(_DISK_TIMEOUT, self._move_segments, pg_wal)
                await self._pause(_POLL)
        finally:
            receiver.cancel()
            await asyncio.wait([receiver])
        # The slot has passed every complete segment. But the caller of `stop` may already have read the end of WAL.
        if not self._stopping.is_set():
            await files.in_thread(_DISK_TIMEOUT, self._move_segments, pg_wal)
        return "" if receiver.cancelled() else " ".join(receiver.result().err.split())

    def _is_finished(self) -> bool:
        if self._stopping.is_set():
            return True
        # Once is enough: the last segments are still moved afterwards, and must not start the receiver again.
        replaying = self._replay_lsn()
        self._caught_up |= replaying > 0 and replaying >= self._next_lsn - SEGMENT_SIZE
        return self._caught_up

    def _reset_folder(self) -> None:
        """Leave only an empty partial segment, which makes pg_receivewal start there."""
        files.remove_tree(self._folder)
        self._folder.mkdir(0o700)
        (self._folder / f"{segment_name(self._timeline, self._next_lsn)}.partial").touch(0o600)

    def _move_segments(self, pg_wal: int) -> None:
        """Move the complete segments, which pg_receivewal has synced, and mark them as not yet archived."""
        before = self._next_lsn
        while (segment := self._folder / segment_name(self._timeline, self._next_lsn)).exists():
            os.rename(segment, segment.name, dst_dir_fd=pg_wal)
            os.close(os.open(f"archive_status/{segment.name}.ready", os.O_CREAT | os.O_WRONLY, 0o600, dir_fd=pg_wal))
            self._next_lsn += SEGMENT_SIZE
        if self._next_lsn > before:
            os.fsync(pg_wal)
        # Only the agent's comparison with the Lease may lead a standby onto another timeline.
        if any(int(path.name[:8], 16) != self._timeline for path in self._folder.glob("*.partial")):
            raise Unavailable("the source has switched to another timeline")

    async def _free_bytes(self) -> int:
        return (await files.in_thread(_DISK_TIMEOUT, shutil.disk_usage, self._folder.parent)).free

    async def _pause(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._stopping.wait()
