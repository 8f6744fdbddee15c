"""Stop a temporary copy before it fills its disk, which is often that of the application.

A copy whose size is known is refused before any data is downloaded. Every copy is also checked while it grows.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import IO, Any, cast

from matriarch.common.disk_reserve import disk_space
from matriarch.common.errors import Refused
from matriarch.common.progress import size
from matriarch.common.reasons import Reason
from matriarch.common.volume_usage import file_system_type

FIELD_VARIABLE = "MATRIARCH_SCRATCH_FIELD"  # the field that configures a Job's scratch volume
LIMIT_VARIABLE = "MATRIARCH_SCRATCH_BYTES"  # an emptyDir's size limit, which its file system does not show
_COMPRESSING = ("zfs", "btrfs", "bcachefs")
_UNCHECKED_BYTES = 1 << 20  # written to a file between two checks
_POLL_SECONDS = 0.02
_STOPPING_BYTES = 32 << 20  # what another process may write before a poll has stopped it
_ADVICE = "Free some space, or choose a directory on another disk (--scratch, TMPDIR, or the copy's destination)."


def require_scratch(folder: Path, min_bytes: int) -> None:
    """Raise Refused (NoRoom) if `min_bytes` do not fit into the existing `folder`."""
    if (space := disk_space(folder)) is None:
        return
    floor = _floor(folder)
    usable = min(space.free - floor, int(os.environ.get(LIMIT_VARIABLE) or space.free))
    if min_bytes <= usable or file_system_type(folder) in _COMPRESSING:
        return
    available = f"{folder} has {size(usable)} free"
    if floor:
        available = f"{folder} has {size(space.free)} free, of which {size(floor)} are left for other programs"
    advice = _ADVICE
    if field := os.environ.get(FIELD_VARIABLE):
        advice = f"Raise {field}.size, or set {field}.storageClassName if the node's disk is too small."
    raise Refused(f"The copy needs at least {size(min_bytes)}, but {available}. {advice}", reason=Reason.NO_ROOM)


def require_destination(folder: Path, min_bytes: int) -> None:
    """Like `require_scratch`, for data that stays. It may fill an empty disk, which has no application to harm."""
    folder = next(path for path in (folder, *folder.parents) if os.path.exists(path))  # noqa: PTH110 - never raises
    usage = shutil.disk_usage(folder)
    if usage.used > usage.total // 10:
        require_scratch(folder, min_bytes)


def keeping_reserve(file: IO[bytes], folder: Path) -> IO[bytes]:
    """Wrap a file in `folder`, so that a write raises Refused (NoRoom) rather than use up the disk's reserve."""
    return cast("IO[bytes]", _CheckedFile(file, folder))


@contextlib.asynccontextmanager
async def watching_reserve(folder: Path, stop_writer: Callable[[], object] | None = None) -> AsyncIterator[None]:
    """Cancel the block and raise Refused (NoRoom) when the disk of `folder` is down to its reserve.

    `stop_writer` then runs in a thread, because the block may take a while to end. The cancellation comes first, so
    that the block does not take the stopped writer for a fault of the backup.
    """
    floor = _floor(folder)

    async def watch(block: asyncio.Timeout) -> None:
        while _fits(folder, _STOPPING_BYTES, floor):  # noqa: ASYNC110 - a disk has no event for this
            await asyncio.sleep(_POLL_SECONDS)
        block.reschedule(0)
        if stop_writer is not None:
            await asyncio.to_thread(stop_writer)

    block = asyncio.timeout(None)
    try:
        async with block:
            watcher = asyncio.create_task(watch(block))
            try:
                yield
            finally:
                watcher.cancel()
    except Exception as error:
        if block.expired():
            raise _stopped(folder, floor) from error
        raise


class _CheckedFile:
    def __init__(self, file: IO[bytes], folder: Path) -> None:
        self._file = file
        self._folder = folder
        self._floor = _floor(folder)
        self._unchecked = 0

    def write(self, data: bytes) -> int:
        self._unchecked += len(data)
        if self._unchecked >= _UNCHECKED_BYTES:
            self._unchecked = 0
            self._require_space(len(data))
        return self._file.write(data)

    def _require_space(self, needed: int) -> None:
        if _fits(self._folder, needed, self._floor):
            return
        # XFS sets space aside behind a growing file, and counts it as used.
        status = os.fstat(self._file.fileno())
        preallocated = max(0, status.st_blocks * 512 - status.st_size)
        if not _fits(self._folder, needed - preallocated, self._floor):
            raise _stopped(self._folder, self._floor)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)


def _floor(folder: Path) -> int:
    """Return the bytes that a copy which begins now must leave free.

    It may always take a tenth of the free space, so that a small database on a nearly full disk still reaches its
    bucket. A Job's scratch volume holds nothing else.
    """
    space = disk_space(folder)
    if space is None or FIELD_VARIABLE in os.environ:
        return 0
    return min(space.reserve, space.free - space.free // 10)


def _fits(folder: Path, needed: int, floor: int) -> bool:
    space = disk_space(folder) if floor else None
    return space is None or space.free - needed >= floor


def _stopped(folder: Path, floor: int) -> Refused:
    return Refused(
        f"The copy in {folder} was stopped, to leave the last {size(floor)} of that disk for other programs. {_ADVICE}",
        reason=Reason.NO_ROOM,
    )
