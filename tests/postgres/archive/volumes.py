"""Recover a volume from an archive, and inspect it."""

from __future__ import annotations

import asyncio
import random
import uuid
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import JobSpec, RecoverTask, RecoveryTarget, VerifyTask, WalPoint
from matriarch.repository.manifest import OpenedManifest
from tests.postgres.archive.archivebed import CLUSTER, Archiver
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.physbed import amcheck

UID = str(uuid.uuid4())


@dataclass
class World:
    """A backup, marks 0 to 11 on timeline 1, a restore point, a failover, marks 12 to 23; all of it archived."""

    place: Path
    archiver: Archiver
    opened: OpenedManifest
    commits: dict[int, datetime]
    ended: WalPoint
    """A WAL position after all of these changes."""

    def spec(self, moment: RecoveryTarget, volume: Path | None, **more: Any) -> JobSpec:
        task: dict[str, Any]
        if volume is None:
            task = {"task": "verify", "verify": VerifyTask(method="physical", moment=moment, **more)}
        else:
            fields = {"backup": self.opened.body.file, "restore_id": UID, **more}
            task = {"task": "recover", "recover": RecoverTask(volume=str(volume), moment=moment, **fields)}
        return JobSpec(cluster=CLUSTER, store=self.archiver.config.store, keys=("k",), **task)

    def run(self, moment: RecoveryTarget, volume: Path | None, **more: Any) -> Result:
        job = Job(JobSpec.from_json(self.spec(moment, volume, **more).to_json()), self.archiver.config.key_folder)
        return asyncio.run(job.run())

    def until(self, moment: datetime) -> list[int]:
        return sorted(n for n, at in self.commits.items() if at <= moment)


def volume_in(place: Path) -> Path:
    folder = place / f"v{random.randrange(10**9)}"
    folder.mkdir()
    return folder


def inspect_volume(volume: Path) -> tuple[list[int], dict[str, Any]]:
    """Start a server on the recovered volume. Return the rows of `marks` and the server's state."""
    folder = volume / "s"
    folder.mkdir(exist_ok=True)
    with (volume / "pgdata" / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{folder}'\n")
    data = folder / "data"
    if not data.exists():
        data.symlink_to(volume / "pgdata")
    server = Postgres(folder).start()
    try:
        marks = [row[0] for row in server.sql("SELECT n FROM marks ORDER BY n")]
        ((system, timeline, recovering),) = server.sql(
            "SELECT s.system_identifier::text, c.timeline_id, pg_is_in_recovery() FROM pg_control_system() s, "
            "pg_control_checkpoint() c"
        )
        server.sql("CREATE TABLE IF NOT EXISTS more AS SELECT g FROM generate_series(1, 1000) g")
        stamps = server.sql("SELECT count(pg_xact_commit_timestamp(xmin)) FROM marks")[0][0]
        amcheck(server)
    finally:
        server.stop()
    return marks, {"system": system, "timeline": timeline, "recovering": recovering, "stamps": stamps}
