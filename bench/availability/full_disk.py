"""Fill the primary's volume from the host while a client writes WAL.

PostgreSQL preallocates WAL segments, so a full volume alone has no effect for minutes. In practice bulk loads fill
disks. Here one session writes WAL, 1 MiB at a time, until it is disconnected.
"""

from __future__ import annotations

import contextlib
import errno
import os
import threading
from typing import TYPE_CHECKING, Any

from bench.common.client import CLIENT_ERRORS
from dev.host import DevError

if TYPE_CHECKING:
    from dev.clients.product import Database

BALLAST = "bench-ballast"
LIMIT = 600  # MiB of WAL, after which the session gives up: more than a small cluster preallocates
_STEP = 1 << 30


def fill(folder: int, name: str = BALLAST) -> int:
    """Allocate all free space to one file in the open directory `folder`, and return its size in bytes.

    The allocation step is halved on ENOSPC, down to one block.
    """
    step = _STEP
    size = 0
    file = os.open(name, os.O_CREAT | os.O_WRONLY, 0o600, dir_fd=folder)
    try:
        while step >= 4096:
            try:
                os.posix_fallocate(file, size, step)
                size += step
            except OSError as e:
                if e.errno != errno.ENOSPC:
                    raise
                step //= 2
    finally:
        os.close(file)
    return size


class FullDisk:
    """The data volume of a container, reached through the host PID of its first process."""

    def __init__(self, pid: int, mount: str, database: Database) -> None:
        # Keep the directory open, because the container may have exited by the time the space is freed.
        try:
            self._folder = os.open(f"/proc/{pid}/root{mount}", os.O_RDONLY | os.O_DIRECTORY)
        except OSError as e:
            raise DevError(f"cannot open the volume {mount} of process {pid}: {e}") from e
        self._database = database
        self._writer = threading.Thread(target=self._write, daemon=True)

    def fill(self) -> None:
        fill(self._folder)
        self._writer.start()

    def free(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(BALLAST, dir_fd=self._folder)
        os.close(self._folder)
        if self._writer.ident is not None:
            self._writer.join(timeout=30)

    def _write(self) -> None:
        async def load(connection: Any) -> None:
            for _ in range(LIMIT):
                await connection.execute("SELECT pg_logical_emit_message(false, 'bench', repeat('x', 1048576))")

        with contextlib.suppress(OSError, TimeoutError, *CLIENT_ERRORS):
            self._database.run(load, timeout=25)
