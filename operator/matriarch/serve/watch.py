"""Keep the health facts of `matriarch serve` current, whether or not anyone asks for them.

A provider charges for each request, and a monitor asks every few seconds. A bucket is therefore read at fixed
intervals, and health requests get the last reading. A directory costs nothing, and is read on demand.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial

from matriarch.local.configuration import Settings
from matriarch.local.health.settings_watch import SettingsWatch
from matriarch.local.health.store_reader import StoreReader
from matriarch.serve.backups import Backups

POLL_SECONDS = 1.0
BUCKET_SECONDS = 300.0
FAILING_BUCKET_SECONDS = 30.0  # so that a problem is not reported for long after its end

log = logging.getLogger(__name__)


@asynccontextmanager
async def watching(settings: Settings, backups: Backups, subject: str) -> AsyncIterator[None]:
    """`subject` is that of the events."""
    checks = [_BucketWatch(backups, store).check for store in backups.stores if store.spec.bucket is not None]
    if settings.settings_watch is not None:
        checks.append(partial(_check_settings, settings.settings_watch, backups, subject))
    tasks = [asyncio.create_task(_repeat(check)) for check in checks]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()


async def _repeat(check: Callable[[], Awaitable[None]]) -> None:
    while True:
        try:
            await check()
        except Exception:  # a bug must not freeze the facts for good
            log.exception("a background check failed")
            await asyncio.sleep(FAILING_BUCKET_SECONDS)
        await asyncio.sleep(POLL_SECONDS)


async def _check_settings(watch: SettingsWatch, backups: Backups, subject: str) -> None:
    earlier = watch.condition
    if await asyncio.to_thread(watch.check):
        backups.invalidate()  # The files may name another database, or have new credentials.
    if watch.condition is not None and watch.condition != earlier:
        backups.operations.record(subject, watch.condition.reason, watch.condition.message, warning=True)


class _BucketWatch:
    def __init__(self, backups: Backups, store: StoreReader) -> None:
        self._store = store
        self._preconditions = backups.preconditions[store]
        self._is_failing = False
        store.is_watched = True

    async def check(self) -> None:
        interval = FAILING_BUCKET_SECONDS if self._is_failing else BUCKET_SECONDS
        for facts in (self._store.contents, self._preconditions):
            if facts.age > interval:
                facts.invalidate()
        contents = await self._store.last_contents(wait=None)
        # A store that cannot be read would fail its preconditions too.
        obstacles = await self._preconditions.get(may_be_old=True) if contents.readable else []
        self._is_failing = not contents.readable or bool(contents.read_refusal or obstacles)
