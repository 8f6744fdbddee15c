"""The backups and the WAL archive that a recovery reads."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.common.throttle import Throttle
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.spec import ClusterIdentity, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store

if TYPE_CHECKING:
    from matriarch.jobs.runner import Job


@dataclass(frozen=True, slots=True)
class RecoverySource:
    """One cluster's backups and WAL archive, and the `folder` for temporary files."""

    store: StoreSpec
    keys: tuple[Kek, ...]
    folder: Path
    allow_unencrypted: bool = False
    max_rate: int | None = None
    tracker: ProgressTracker = field(default_factory=ProgressTracker)
    stop: StopFlag = field(default_factory=StopFlag)
    read_keys: Callable[[], tuple[Kek, ...]] | None = None  # again, if they are rotated during a recovery
    archive_now: Callable[[], Awaitable[object]] | None = None  # for a server without an archive_command of ours

    @classmethod
    def of_job(cls, job: Job, folder: str, *, allow_unencrypted: bool) -> RecoverySource:
        return cls(
            store=job.spec.required_store,
            keys=job.keys,
            folder=Path(folder),
            allow_unencrypted=allow_unencrypted,
            max_rate=job.spec.max_rate,
            tracker=job.tracker,
            stop=job.stop,
            read_keys=job.read_keys,
        )

    def open(self) -> Store:
        return open_store(self.store, self.stop)

    def open_wal(self, system: int, **store_options: Any) -> WalRepository:
        store = open_store(self.store, self.stop, **store_options)
        store.check()
        return WalRepository(
            store,
            Keyring(self.keys, time.time, self.read_keys),
            system=system,
            cluster=ClusterIdentity(namespace="", name="", uid=""),  # Unused, because nothing is archived.
            after_get=Throttle(self.max_rate, self.stop.sleep) if self.max_rate else lambda _: None,
        )
