"""The continuous backup of a SQLite file in `matriarch serve`: one shipper for each store."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from functools import cache, partial
from pathlib import Path

from matriarch.backup.continuous import ALREADY_RUNNING, ContinuousState, Failure, require_decrypting_key
from matriarch.backup.sqlite.pages.shipper import (
    FINAL_ROUND_SECONDS,
    STORE_OUTAGE,
    Destination,
    Shipper,
)
from matriarch.common.backoff import backoff
from matriarch.common.cancellation import StopFlag
from matriarch.common.database_url import sqlite_path
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.folder_owner import open_descriptor
from matriarch.common.reasons import Reason
from matriarch.local.configuration import Settings
from matriarch.local.health.store_reader import StoreReader
from matriarch.local.ownership.folder import folder_for_backup
from matriarch.repository.generations import OpenStore
from matriarch.repository.stores.factory import open_store
from matriarch.serve.backups import Backups
from matriarch.serve.operations import Operation

POLL_SECONDS = 0.5
_JOIN_SECONDS = 0.05
BASE_DELAY = 3.0  # seconds; the schedule may be about to take a backup, or the shipper to find one
FIRST_RETRY_DELAY = 10.0  # seconds
MAX_RETRY_DELAY = 600.0  # seconds


class PagesWorker:
    def __init__(self, settings: Settings, backups: Backups) -> None:
        """Raises Refused for a key that cannot decrypt."""
        policy = settings.backups
        self._key = policy.keys[0] if policy.encrypt else None
        require_decrypting_key(self._key)
        self._settings = settings
        self._backups = backups
        self._path = sqlite_path(settings.url)
        self._shippers: dict[StoreReader, Shipper] = {}
        self._threads: list[threading.Thread] = []
        self._base_failures: dict[StoreReader, Failure] = {}

    @property
    def state(self) -> ContinuousState:
        """With several stores, that of the one which is furthest behind."""
        points = []
        failure = None
        for store, shipper in self._shippers.items():
            points.append(shipper.state.recovery_point)
            own_failure = shipper.state.failure or (None if shipper.has_chain else self._base_failures.get(store))
            if failure is None and own_failure is not None:
                failure = replace(own_failure, message=self._backups.labelled(store, own_failure.message))
        known = [point for point in points if point is not None]
        return ContinuousState(min(known) if known and known == points else None, failure)

    async def run(self) -> None:
        with _only_writer(self._path):
            stop = StopFlag()
            stores = self._backups.stores
            interval = self._settings.backups.sync_interval
            open_folder = cache(partial(open_store, stop=stop, outage=STORE_OUTAGE))
            self._shippers = {
                store: Shipper(
                    self._path, partial(self._connect, store, open_folder), interval, stop, scanners=len(stores)
                )
                for store in stores
            }
            # These run for good, so they must not occupy the event loop's few threads.
            self._threads = [threading.Thread(target=shipper.run, daemon=True) for shipper in self._shippers.values()]
            for thread in self._threads:
                thread.start()
            try:
                await asyncio.gather(*(self._provide_bases(*pair) for pair in self._shippers.items()))
            finally:
                stop.set()  # so that there is no further round
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self._end_shippers(), FINAL_ROUND_SECONDS)

    async def finish(self) -> None:
        requested = datetime.now(UTC)
        await self._end_shippers()
        state = self.state
        if state.recovery_point is None or state.recovery_point < requested:
            raise Unavailable(state.failure.message if state.failure else "A store has no backup to build on yet.")

    async def _end_shippers(self) -> None:
        for shipper in self._shippers.values():
            shipper.finish()
        while any(thread.is_alive() for thread in self._threads):  # noqa: ASYNC110 - joining could not be cancelled
            await asyncio.sleep(_JOIN_SECONDS)

    def _connect(self, store: StoreReader, open_folder: OpenStore) -> Destination:
        keys = self._settings.backups.archive_keys
        folder = asyncio.run(folder_for_backup(store.spec, open_folder, self._settings.url, keys=keys))
        return Destination(open_folder(folder), self._key)

    async def _provide_bases(self, store: StoreReader, shipper: Shipper) -> None:
        """Take a backup whenever the shipper has none to build on, even without a schedule."""
        operations = self._backups.operations
        attempts = 0
        not_before = time.monotonic() + BASE_DELAY
        while True:
            await asyncio.sleep(POLL_SECONDS)
            if not shipper.needs_base:
                attempts = 0
                self._base_failures.pop(store, None)
            if not shipper.needs_base or operations.running is not None:
                not_before = max(not_before, time.monotonic() + BASE_DELAY)
            elif time.monotonic() >= not_before:
                # It counts as scheduled, so that retention deletes it.
                name = f"continuous-base-{datetime.now(UTC):%Y%m%d-%H%M%S}"
                operation = Operation("Backup", name, is_scheduled=True)
                self._backups.start_backup(operation, {}, [store.address])
                await operation.ended.wait()
                attempts += 1
                delay = backoff(attempts, FIRST_RETRY_DELAY, MAX_RETRY_DELAY)
                if operation.pending_stores:
                    message = f"Changes cannot be stored before a backup has succeeded. {operation.message}"
                    self._base_failures[store] = Failure(Reason.FULL_BACKUP_NEEDED, message)
                else:  # The shipper of a large database may notice it only after minutes.
                    delay += 2 * shipper.effective_interval if shipper.has_chain else 0
                not_before = time.monotonic() + delay


@contextlib.contextmanager
def _only_writer(database: Path) -> Iterator[None]:
    """Keep a second `serve` from storing the same changes. Raises Refused (AlreadyRunning).

    The lock file stays, because deleting it could give two processes a lock each. Where it cannot be used, a second
    writer is still safe: it has chains of its own.
    """
    with contextlib.ExitStack() as cleanup:
        try:
            descriptor = open_descriptor(Path(f"{database.resolve()}-continuous"), os.O_RDONLY, 0o644)
            cleanup.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Refused(
                f"Another `matriarch serve --continuous` stores the changes of {database}. This one takes over when "
                "that one stops.",
                reason=ALREADY_RUNNING,
            ) from None
        except OSError:
            pass
        yield
