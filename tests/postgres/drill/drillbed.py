"""Run a drill as its Job does, and check that it has no side effects."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Any

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.wal_archive.listing import GAP_NOTICE, SegmentFault
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec
from matriarch.repository.catalog import CHECKS
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from tests.postgres.archive.archivebed import Archiver, configure_archiving, pending_wal_files, wait_until
from tests.postgres.backup.bed import CLUSTER, KEY, Postgres, in_loop, s3_spec
from tests.postgres.backup.physbed import physical_backup


def drill_job_spec(store: StoreSpec, folder: Path, backup: OpenedManifest, **more: Any) -> JobSpec:
    """Return the spec that the controller would give the Job for this backup."""
    task: dict[str, Any] = {
        "backup": backup.body.file,
        "method": backup.body.kind,
        "folder": str(folder),
        "manifest_sha256": backup.manifest.sha256,
        "gap_patience": 0.2,
        **more,
    }
    return JobSpec(task="drill", cluster=CLUSTER, store=store, keys=("k",), drill=DrillTask(**task))


def run_checked_drill(store: StoreSpec, folder: Path, backup: OpenedManifest, **more: Any) -> Result:
    """Run a drill in this process, and fail the test if it changes the store or leaves anything behind."""
    folder.mkdir(exist_ok=True)
    keys = folder.with_name(f"{folder.name}-keys")
    keys.mkdir(exist_ok=True)
    (keys / "k").write_bytes(KEY.secret)
    spec = JobSpec.from_json(drill_job_spec(store, folder, backup, **more).to_json())
    before = list_objects(open_store(store))
    result = in_loop(Job(spec, str(keys)).run())
    assert list_objects(open_store(store)) == before, "a drill changed the store"
    assert find_leftovers(folder) == [], "a drill left files or processes behind"
    return Result.from_json(result.to_json())


def list_objects(store: Store) -> list[tuple[str, int, Any]]:
    """Leave out the records of what a check has found."""
    entries = (e for e in store.list("") if not e.key.startswith((f"{CHECKS}/", GAP_NOTICE)))
    return sorted((e.key, e.size, e.modified) for e in entries if not e.key.endswith(tuple(SegmentFault)))


def find_leftovers(folder: Path) -> list[str]:
    """Return the files that remain in the folder, and the processes that still use it."""
    found = [p.name for p in folder.iterdir()]
    for process in Path("/proc").glob("[0-9]*"):
        try:
            line = (process / "cmdline").read_bytes().decode(errors="replace")
        except OSError:
            continue
        if str(folder / "matriarch-") in line and str(os.getpid()) != process.name:
            found.append(line.replace("\0", " ")[:200])
    return found


class ArchivingServer:
    """A server whose WAL goes to an S3 store, and a physical backup of it there."""

    def __init__(self, place: Path, server: S3Server, credentials: Path, prefix: str, *settings: str) -> None:
        self.spec = StoreSpec(s3=s3_spec(server, "backups", credentials, prefix=prefix))
        self.postgres = Postgres(place / "p").create()
        self.postgres.stop()
        self.archiver = Archiver.create(place / "a", self.spec, self.postgres.folder / "data")
        configure_archiving(self.postgres, self.archiver, "track_commit_timestamp = on", *settings)
        self.archiver.start()
        self.postgres.start()

    @property
    def store(self) -> Store:
        return open_store(self.spec)

    def backup(self) -> OpenedManifest:
        return physical_backup(self.store, self.postgres)

    def switch(self) -> str:
        """Switch to a new segment, wait until the old one is archived, and return the LSN at which it ends."""
        (row,) = self.postgres.sql("SELECT pg_walfile_name(pg_switch_wal())")
        end = self.postgres.sql("SELECT pg_current_wal_lsn()::text")[0][0]
        wait_until(lambda: not pending_wal_files(self.postgres) and self.key(row[0]), "all is archived")
        return str(end)

    def key(self, segment: str) -> str:
        """Return the object key of a segment, or an empty string if it is not archived yet."""
        return next((e.key for e in self.store.list("wal") if f"/{segment}" in e.key), "")

    def segments(self) -> list[str]:
        keys = (e.key.rpartition("/")[2].partition(".")[0] for e in self.store.list("wal"))
        return sorted(k for k in keys if len(k) == 24)

    def stop(self) -> None:
        self.postgres.stop()
        self.archiver.stop()


def wait_until_it_writes(folder: Path, seconds: float = 30.0) -> None:
    end = time.monotonic() + seconds
    while not any(folder.glob("matriarch-*")):
        assert time.monotonic() < end, "the drill never began"
        time.sleep(0.02)
