"""A local store with the folders of earlier clusters named `orders`, and the Job that searches it."""

from __future__ import annotations

import os
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from matriarch.backup import predecessors
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec
from matriarch.repository import ownership
from matriarch.repository.crypto.keys import Kek
from matriarch.repository.manifest import Manifest
from matriarch.repository.manifest_body import Physical
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.stored_backups import KEY, ORIGIN, add_backup

SYSTEM_BASE = 7 * 10**18  # gives a small number the 19 digits of a real system identifier
PHYSICAL = Physical(
    start_lsn="0/2000028",
    stop_lsn="0/2000100",
    timeline=1,
    wal=(),
    wal_segment_size=16 << 20,
    files=1,
    size=30 << 20,
    packs=0,
    stored_size=0,
    pages="passed",
    pages_checked=1,
    bad_pages=0,
    zstd_level=1,
)


@dataclass
class History:
    """A store with one folder per database system. `system` numbers the folder, and `uid` is its cluster's UID."""

    root: Path
    namespace: str = "prod"
    cluster: str = "orders"

    def name(self, system: int) -> str:
        return f"{self.namespace}/{self.cluster}-{SYSTEM_BASE + system}"

    def folder(self, system: int, uid: str) -> LocalDirectory:
        self.root.mkdir(exist_ok=True)
        store = LocalDirectory(LocalStore(path=str(self.root), prefix=self.name(system)))
        ownership.claim(store, ClusterIdentity(namespace=self.namespace, name=self.cluster, uid=uid), str(system), "")
        return store

    def back_up(self, system: int, uid: str, method: str = "physical", age_days: float = 0, **body: Any) -> Manifest:
        body = {"kind": method, "physical": PHYSICAL if method == "physical" else None, **body}
        return add_backup(self.folder(system, uid), age_days, origin=replace(ORIGIN, cluster_uid=uid), **body)

    def archive(self, system: int, uid: str, segment: int, age_hours: float = 0) -> None:
        """Add a placeholder for a WAL segment that was archived `age_hours` ago."""
        key = f"wal/00000001/00000001{segment:016X}.zst.enc"
        self.folder(system, uid).put(key, b"wal")
        archived_at = time.time() - age_hours * 3600
        os.utime(self.root / self.name(system) / key, (archived_at, archived_at))

    def run(self, task: PredecessorTask, uid: str, keys: tuple[Kek, ...] = (KEY,), system: str | None = None) -> Result:
        """Run the Job for the cluster `uid`, and pass its result through JSON as the controller receives it."""
        cluster = ClusterIdentity(namespace=self.namespace, name=self.cluster, uid=uid, system_identifier=system)
        store = StoreSpec(local=LocalStore(path=str(self.root)))
        job = Job(JobSpec(task="predecessor", cluster=cluster, store=store, predecessor=task))
        job.keys = keys
        return Result.from_json(predecessors.run(job, task).to_json())
