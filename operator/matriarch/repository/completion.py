"""Steps that all backups share: the marker of a running backup, and the manifest that completes it."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import secrets
import threading
from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, datetime

from matriarch.common.cancellation import in_thread
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.repository import catalog, manifest_reader, names
from matriarch.repository.crypto.format import canonical
from matriarch.repository.crypto.keys import Dek, Kek
from matriarch.repository.manifest import FullManifest, OpenedManifest, database_tags, write
from matriarch.repository.manifest_body import Body, Details
from matriarch.repository.stores.base import ObjectExists, Store, delete_all

RENEW_INTERVAL = 60.0  # seconds between renewals of the marker


def complete(
    store: Store,
    body: Body,
    details: Details,
    dek: Dek | None,
    marker: Marker,
    keys: Iterable[Kek],
    is_whole: Callable[[Body], bool],
    *,
    next_xid: int | None = None,
    architecture: str | None = None,
    summaries: Mapping[str, str] | None = None,
    of_server: bool | None = None,
    identity: str | None = None,
) -> OpenedManifest:
    """Write the manifest as the last step, then verify that it and its objects exist and that it can be opened."""
    keys = tuple(keys)
    if not is_whole(body):
        raise Unavailable(
            f"{body.object.path} in the store does not match what was uploaded; the backup must be retried.",
            reason=Reason.STORE_UNAVAILABLE,
        )
    databases = None
    if body.origin.cluster is None and body.kind == "logical" and body.sqlite is None:  # Clusters share no folder.
        databases = database_tags(database.name for database in details.databases)
    for _ in range(5):
        marker.check()
        sequence, previous = catalog.newest(store)
        body = dataclasses.replace(
            body,
            sequence=sequence + 1,
            previous=previous,
            finished=names.timestamp(datetime.now(UTC)),
        )
        manifest = write(
            body,
            details,
            dek,
            next_xid=next_xid,
            summaries=summaries,
            architecture=architecture,
            databases=databases,
            of_server=of_server,
            identity=identity,
        )
        try:
            store.put(manifest.key, manifest.raw, if_absent=True)
        except ObjectExists:
            continue
        if store.get(manifest.key) == manifest.raw and is_whole(body):
            reparsed = FullManifest.parse(manifest.raw, where=manifest.key)
            if dek is not None and not any(key.opens for key in keys):
                return reparsed.open_with(dek)  # the last chance to open it without the private key
            return manifest_reader.open_manifest(store, reparsed, keys)
        # Another attempt took over, so this attempt's manifest must not count as a backup. If these credentials cannot
        # delete it, its digests will not match the data.
        with contextlib.suppress(Refused):
            store.delete(manifest.key)
        break
    raise Unavailable(
        "The backup could not be completed: another attempt with the same name interfered.",
        reason=Reason.STORE_UNAVAILABLE,
    )


def discard(store: Store, backup_id: str, folder: str) -> None:
    """Delete the objects that a failed attempt left in its own folder."""
    # If the failure came after the manifest was written, the backup is complete and a retry will find it.
    if any(entry.key.endswith(f"-{backup_id}.json") for entry in store.list("manifests")):
        return
    delete_all(store, [entry.key for entry in store.list(folder)])


class Marker:
    """The marker `running/<id>.json`, which is renewed while a backup runs.

    It holds a token unique to this attempt. An attempt that finds another token stops. Use `async with` in a
    coroutine and `with` in a thread.
    """

    def __init__(self, store: Store, backup_id: str, parent: str | None = None) -> None:
        """`parent` is the ID of a backup that must not be deleted while this one runs."""
        self._store = store
        self._key = catalog.marker_key(backup_id)
        self._token = canonical({"attempt": secrets.token_hex(16), **({"parent": parent} if parent else {})})
        self._task: asyncio.Task[None] | None = None
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._renew_until_ended, daemon=True)

    def __enter__(self) -> Marker:
        self._store.put(self._key, self._token)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()  # a late write would recreate the marker
        self._drop_quietly()

    async def __aenter__(self) -> Marker:
        await in_thread(lambda: self._store.put(self._key, self._token), undo=lambda _: self._drop_quietly())
        self._task = asyncio.create_task(self._renew())
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._task is not None
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(asyncio.to_thread(self._drop_quietly), timeout=20)

    def check(self) -> None:
        if self._store.get(self._key) != self._token:
            raise Unavailable(
                "Another attempt of this backup took over, or this attempt was considered abandoned.",
                reason=Reason.STORE_UNAVAILABLE,
            )

    def _drop_quietly(self) -> None:
        """Delete the marker if it is still ours. On failure, `catalog.sweep` removes it later."""
        with contextlib.suppress(Corrupt, Refused, Unavailable):
            if self._store.get(self._key) == self._token:
                self._store.delete(self._key)

    async def _renew(self) -> None:
        while True:
            await asyncio.sleep(RENEW_INTERVAL)
            with contextlib.suppress(Unavailable):
                await in_thread(self._renew_once)  # waits on cancellation: a late write would recreate the marker

    def _renew_until_ended(self) -> None:
        while not self._ended.wait(RENEW_INTERVAL):
            with contextlib.suppress(Refused, Unavailable):
                self._renew_once()

    def _renew_once(self) -> None:
        self.check()
        self._store.put(self._key, self._token)
