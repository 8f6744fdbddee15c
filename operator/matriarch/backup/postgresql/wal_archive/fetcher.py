"""Fetch WAL for a recovery, and prefetch the segments that follow.

A file is complete, verified and synced in the spool directory before PostgreSQL's restore_command learns of it. That
command then moves it into place. The spool is outside pg_wal, so that pg_rewind and PostgreSQL never see a partial
file.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import secrets
import shutil
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, TypeVar

from matriarch.backup.postgresql.wal_archive.names import WalName, following, parse
from matriarch.backup.postgresql.wal_archive.open_segment import has_local_copy, padded, read_open_segment
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.backoff import backoffs
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.files import is_disk_full
from matriarch.common.reasons import Reason
from matriarch.decide.restore.slices import OpenSegment
from matriarch.postgres.lsn import SEGMENT_SIZE

log = logging.getLogger(__name__)

T = TypeVar("T")

OUTAGE_TIMEOUT = 300.0  # Seconds of store outage after which the recovery is stopped.
_FREE_BYTES_PER_PREFETCH = 16 * SEGMENT_SIZE  # The spool shares its disk with the recovering server.


@dataclass(frozen=True, slots=True)
class FetchResult:
    """The reply to a fetch request.

    `missing` is returned only if the store confirmed it. `reason` is set for a `no` that a retry would not change.
    """

    word: Literal["ok", "missing", "no"]
    text: str
    reason: str = ""
    file: str = ""  # set in the list of a recovery's failures


class Fetcher:
    """The WAL fetcher of one recovery. The spool holds at most `prefetch` bytes, and less on a nearly full disk.

    `open_repository` is called in a thread at the first request. `own_system` is called at every request, and raises if
    the archive no longer belongs to the local data directory. `pg_wal` is the WAL directory of the recovering server.
    """

    waits_for_free_space = True  # A running instance may free some.

    def __init__(
        self,
        open_repository: Callable[[], WalRepository],
        own_system: Callable[[], object],
        spool: Path,
        *,
        prefetch: int,
        parallel: int = 4,
        patience: float = OUTAGE_TIMEOUT,
        pg_wal: Path | None = None,
    ) -> None:
        self._pg_wal = pg_wal
        self._open_repository = open_repository
        self._own_system = own_system
        self._spool = spool
        self._prefetch_segments = max(0, prefetch // SEGMENT_SIZE)
        self._patience = patience
        self._repository: WalRepository | None = None
        self._downloads: dict[str, asyncio.Task[bool]] = {}  # those in progress, by file name
        self._slots = asyncio.Semaphore(parallel)
        self._threads = ThreadPoolExecutor(parallel + 1, thread_name_prefix="fetch")
        self._is_spool_prepared = False

    async def fetch(self, text: str) -> FetchResult:
        """Put the named file into the spool, and return its path. Retry for `patience` seconds during an outage."""
        name = parse(text)
        if name is None:
            return FetchResult("no", f"{text} is not a valid WAL archive file name")
        deadline = time.monotonic() + self._patience
        pauses = backoffs(0.5, 10.0)
        while True:
            try:
                is_spooled = await self._get(name) or await self._in_thread(lambda: self._place_slices(name))
            except Unavailable as error:
                log.warning("%s: %s", name, error)
                if error.reason == Reason.NO_ROOM and not self.waits_for_free_space:
                    return FetchResult("no", str(error), error.reason)
                if time.monotonic() + (pause := next(pauses)) > deadline:
                    return FetchResult("no", str(error))
                await asyncio.sleep(pause)
                continue
            except (Refused, Corrupt) as error:
                if error.reason == Reason.WRONG_KEY and await self._in_thread(lambda: self._is_local_history(name)):
                    return FetchResult("missing", f"{name} needs a key that was replaced, but pg_wal has a copy")
                log.error("%s: %s", name, error)
                return FetchResult("no", str(error), error.reason)
            if not is_spooled:
                return FetchResult("missing", f"{name} is not in the archive")
            if name.kind == "segment":
                await self._start_prefetch(name)
            return FetchResult("ok", str(self._spool / name.text))

    def _is_local_history(self, name: WalName) -> bool:
        """A backup contains its timeline's history file. PostgreSQL reads that copy if the archive has none."""
        return name.kind == "history" and self._pg_wal is not None and (self._pg_wal / name.text).is_file()

    async def _get(self, name: WalName) -> bool:
        """Ensure that the file is in the spool. Return False if the archive does not have it."""
        await self._prepare()
        await self._in_thread(self._own_system)
        if (self._spool / name.text).exists() and name.text not in self._downloads:
            return True
        return await asyncio.shield(self._begin(name))

    def _begin(self, name: WalName) -> asyncio.Task[bool]:
        """Return the file's download, which is started unless it is in progress."""
        task = self._downloads.get(name.text)
        if task is None:
            task = asyncio.create_task(self._download(name))
            self._downloads[name.text] = task
            task.add_done_callback(lambda download: self._on_download_done(name, download))
        return task

    def _on_download_done(self, name: WalName, download: asyncio.Task[bool]) -> None:
        self._downloads.pop(name.text, None)
        if not download.cancelled() and (error := download.exception()) is not None:
            # A waiting request gets the error too. A failed prefetch is retried on request.
            log.info("%s: %s", name, error)

    async def _download(self, name: WalName) -> bool:
        async with self._slots:
            return await self._in_thread(lambda: self._place(name))

    def _place(self, name: WalName) -> bool:
        """Download the file into the spool atomically. Return False if the archive does not have it."""
        assert self._repository is not None
        data = self._repository.get(name)
        if data is not None:
            self._write_to_spool(name, data)
        return data is not None

    def _find_slices(self, name: WalName) -> OpenSegment | None:
        """Return those that stand in for a missing segment. A cluster's replica needs none: it streams that WAL."""
        return None

    def _place_slices(self, name: WalName) -> bool:
        """Put a missing segment together from its slices. Return False if they add nothing to the local WAL."""
        assert self._repository is not None
        found = self._find_slices(name) if name.kind == "segment" else None
        if found is None or not found.slices:
            return False
        beginning = read_open_segment(self._repository, found)
        if self._pg_wal is not None and has_local_copy(self._pg_wal, name, beginning):
            return False
        self._write_to_spool(name, padded(beginning))
        return True

    def _write_to_spool(self, name: WalName, data: bytes) -> None:
        part = self._spool / f".{name.text}.{secrets.token_hex(4)}"
        try:
            with part.open("xb") as file:
                written = _without_padding(data) if hasattr(os, "posix_fallocate") else data
                if len(written) < len(data):
                    # Avoid a sparse file. PostgreSQL recycles it for new WAL, and must not hit a full disk then.
                    os.posix_fallocate(file.fileno(), 0, len(data))
                file.write(written)
                file.flush()
                os.fsync(file.fileno())
            part.chmod(0o600)
            part.replace(self._spool / name.text)
        except OSError as error:
            part.unlink(missing_ok=True)
            raise _spool_error(f"{name} cannot be written to {self._spool}", error) from None

    async def _start_prefetch(self, name: WalName) -> None:
        """Start prefetching the segments after `name`, and delete other spooled files, which are no longer needed."""
        upcoming = following(name, self._prefetch_segments)
        keep = {n.text for n in (name, *upcoming)}
        for file in await self._in_thread(lambda: sorted(self._spool.iterdir())):
            if file.name not in keep and not file.name.startswith("."):
                with contextlib.suppress(OSError):
                    file.unlink()
        free_bytes = (await self._in_thread(lambda: shutil.disk_usage(self._spool))).free
        for segment in upcoming[: free_bytes // _FREE_BYTES_PER_PREFETCH]:
            if segment.text not in self._downloads and not (self._spool / segment.text).exists():
                self._begin(segment)

    async def _prepare(self) -> None:
        if not self._is_spool_prepared:
            await self._in_thread(lambda: _empty(self._spool))
            self._is_spool_prepared = True
        if self._repository is None:
            self._repository = await self._in_thread(self._open_repository)

    async def _in_thread(self, call: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, call)


def _empty(folder: Path) -> None:
    """Create or empty the spool. Files from an earlier process may have changed since they were verified."""
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for file in folder.iterdir():
            file.unlink()
    except OSError as error:
        raise _spool_error(f"the spool directory {folder} cannot be used", error) from None


def _without_padding(data: bytes) -> bytes:
    """A segment that was switched on a timeout is almost all zeros. `rstrip` takes 0.1 s for those."""
    zeros = bytes(1 << 16)
    end = len(data)
    while data.endswith(zeros, 0, end):
        end -= len(zeros)
    return data[:end]


def _spool_error(failure: str, error: OSError) -> Unavailable:
    message = f"{failure}: {error.strerror}"
    return Unavailable(message, reason=Reason.NO_ROOM) if is_disk_full(error) else Unavailable(message)
