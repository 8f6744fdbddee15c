"""A local store with the members of a cluster `orders`, and the Job that searches it. Only the records are real."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec

from matriarch.backup.postgresql.recovery import locate
from matriarch.backup.postgresql.wal_archive.keyring import Keyring
from matriarch.backup.postgresql.wal_archive.point_records import name_of
from matriarch.backup.postgresql.wal_archive.wal_repository import WalRepository
from matriarch.jobs.locate_spec import LocateTask, MemberPosition, PointRecord
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec
from matriarch.repository import ownership
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from tests.unit.support.predecessors import PHYSICAL
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup

SHARDS = ("co", "s1", "s2")  # the coordinator and two shards


def minutes_ago(minutes: float) -> str:
    return (datetime.now(UTC) - timedelta(minutes=minutes)).isoformat()


def position(member: str, segment: int) -> MemberPosition:
    """Return a restore point's position in `segment`, just after the end of a backup in that segment."""
    return MemberPosition(
        name=member, system=SYSTEM, timeline=1, start=f"0/{segment:X}000200", end=f"0/{segment:X}000300"
    )


@dataclass
class MemberFolders:
    root: Path
    namespace: str = "prod"

    @property
    def parent(self) -> ClusterIdentity:
        return ClusterIdentity(namespace=self.namespace, name="orders", uid="")

    def folder(self, member: str, system: str = SYSTEM) -> LocalDirectory:
        """Return the member's folder in the store, claimed for the given system identifier."""
        store = LocalDirectory(LocalStore(path=str(self.root), prefix=f"{self.namespace}/orders-{member}-{system}"))
        ownership.claim(store, self.parent, system, "")
        return store

    def back_up(self, member: str, segment: int = 2, system: str = SYSTEM, resource: str | None = None) -> str:
        """Add a physical backup that lies within `segment`, and return its ID."""
        physical = replace(PHYSICAL, start_lsn=f"0/{segment:X}000028", stop_lsn=f"0/{segment:X}000100")
        age_days = 1 / segment  # a later segment gives a newer backup
        manifest = add_backup(
            self.folder(member, system), age_days, kind="physical", physical=physical, resource=resource
        )
        return manifest.body.id

    def archive(self, member: str, *segments: int) -> None:
        for segment in segments:
            self.folder(member).put(f"wal/00000001/00000001{segment:016X}.zst.enc", b"wal")

    def record(self, name: str, minutes: float, segment: int, members=SHARDS, spec=None, keys=(KEY,)) -> None:
        """Record a restore point that is `minutes` old, in the first member's archive."""
        positions = tuple(position(member, segment) for member in members)
        record = PointRecord(name=name, created=minutes_ago(minutes), members=positions, spec=json.dumps(spec or {}))
        repository = WalRepository(
            self.folder(members[0]), Keyring(keys, time.time), system=int(SYSTEM), cluster=self.parent
        )
        repository.put(name_of(record), json.dumps(msgspec.to_builtins(record)).encode())

    def run(self, task: LocateTask, keys=(KEY,)) -> Result:
        """Run the Job, and pass its result through JSON as the controller receives it."""
        store = StoreSpec(local=LocalStore(path=str(self.root)))
        job = Job(JobSpec(task="locate", cluster=self.parent, store=store, locate=task))
        job.keys = keys
        return Result.from_json(locate.run(job, task).to_json())
