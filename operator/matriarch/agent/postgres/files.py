"""Atomic, durable file operations, and timeouts for them.

After a crash, a file has either its old content or its new content. The file functions block on the disk, so call them
through `in_thread`, which keeps them off the event loop and applies a timeout.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import ParamSpec, TypeVar

from matriarch.agent.volume.ballast import Ballast
from matriarch.common.errors import Unavailable
from matriarch.common.files import fsync

P = ParamSpec("P")
T = TypeVar("T")

RESERVE: Ballast | None = None
"""The ballast that reserves space on the volume, so that small files can still be written when the volume is full. None
until the agent sets it.
"""


@asynccontextmanager
async def ends_within(timeout: float, otherwise: str) -> AsyncIterator[None]:
    """Limit the block to `timeout` seconds, then raise Unavailable with `otherwise` as the message."""
    try:
        async with asyncio.timeout(timeout):
            yield
    except TimeoutError:
        msg = f"{otherwise} within {timeout:g} s"
        raise Unavailable(msg) from None


async def in_thread(timeout: float, call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `call` in a worker thread. Raise Unavailable after `timeout` seconds; the thread keeps running."""
    async with ends_within(timeout, "the disk did not respond"):
        return await asyncio.to_thread(call, *args, **kwargs)


def write_durably(path: Path, content: str | bytes, mode: int = 0o600, *, flush: bool = True) -> bool:
    """Write a file atomically and durably. Return False, without writing, if it already has this content and mode.

    With `flush=False` readers still see a complete file, but a machine crash may leave the old content or an empty
    file. Use that only for files that are rewritten before they are next used.
    """
    if RESERVE is None:
        return _write_once(path, content, mode, flush=flush)
    return RESERVE.retry_if_full(lambda: _write_once(path, content, mode, flush=flush))


def _write_once(path: Path, content: str | bytes, mode: int, *, flush: bool) -> bool:
    data = content.encode() if isinstance(content, str) else content
    try:
        if path.read_bytes() == data and path.stat().st_mode & 0o777 == mode:
            return False
    except FileNotFoundError:
        pass
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
    with os.fdopen(descriptor, "wb") as file:
        file.write(data)
        file.flush()
        os.fchmod(file.fileno(), mode)
        if flush:
            os.fsync(file.fileno())
    temporary.replace(path)
    if flush:
        fsync(path.parent)
    return True


def remove_durably(path: Path) -> bool:
    """Remove a file and fsync its directory. Return False if the file did not exist."""
    try:
        path.unlink()
    except FileNotFoundError:
        return False
    fsync(path.parent)
    return True


def rename_durably(old: Path, new: Path) -> None:
    old.rename(new)
    fsync(new.parent)


def remove_tree(path: Path) -> None:
    """Remove a directory tree if it exists. Safe to call again on a partly removed tree."""
    if path.exists():
        shutil.rmtree(path, onerror=_unless_gone)
        fsync(path.parent)


def _unless_gone(_call: object, _path: str, raised: tuple[type[BaseException], BaseException, object]) -> None:
    """Ignore missing files, because an exiting process may be removing its own files at the same time."""
    if not isinstance(raised[1], FileNotFoundError):
        raise raised[1]
