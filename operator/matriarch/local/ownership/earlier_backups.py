"""Find the backups that a project's stores already have, as on a new machine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from matriarch.common.cancellation import in_thread
from matriarch.common.errors import MatriarchError
from matriarch.local.ownership.backups import own_backups, subject_of
from matriarch.local.ownership.folder import identify
from matriarch.local.stores import STORE_OUTAGE
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.history import History
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_index import NEIGHBORS
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from matriarch.settings import stores
from matriarch.settings.project import DatabaseChoice


@dataclass(frozen=True, slots=True)
class EarlierBackups:
    store: str
    manifests: Sequence[Manifest]  # newest first
    is_own: bool  # Otherwise, the store has only backups of other databases.
    is_shared: bool  # Those are other applications', beside which this database can be backed up.

    @property
    def is_encrypted(self) -> bool:
        return any(manifest.body.encryption for manifest in self.manifests[:NEIGHBORS])


async def read_earlier_backups(
    specs: Sequence[StoreSpec], database: DatabaseChoice, keys: tuple[Kek, ...], *, must_respond: bool
) -> list[EarlierBackups]:
    """Return the stores that have backups. Unless a store `must_respond`, its failure is left to later steps."""
    earlier = []
    for spec in specs:
        if spec.local is not None and not await in_thread(Path(spec.local.path).exists):
            continue
        try:
            earlier.append(await _read_store(spec, database, keys))
        except MatriarchError:
            if must_respond:
                raise
    return [backups for backups in earlier if backups.manifests]


async def _read_store(spec: StoreSpec, database: DatabaseChoice, keys: tuple[Kek, ...]) -> EarlierBackups:
    history = await in_thread(lambda: list(History([spec], cache(partial(open_store, outage=STORE_OUTAGE)))))
    own = own_backups(subject_of(database.url, database.names), keys)
    await in_thread(lambda: own.learn(history))
    if manifests := [manifest for store, manifest in history if own.includes(store, manifest)]:
        return EarlierBackups(stores.address(spec), manifests, is_own=True, is_shared=False)
    manifests = [manifest for _, manifest in history]
    is_shared = False
    if history and all(own.is_unrelated(*located) for located in history):
        # On another server, this may be the same application under a new name.
        system = (await identify(database.url)).system_identifier
        is_shared = any(manifest.body.origin.system_identifier == system for manifest in manifests)
    return EarlierBackups(stores.address(spec), manifests, is_own=False, is_shared=is_shared)
