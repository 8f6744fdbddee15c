"""The Jobs of a SQLite cluster, on a real file and a local store."""

from __future__ import annotations

import contextlib
import shutil
from pathlib import Path
from typing import Any

import apsw
import pytest

from matriarch.backup.sqlite.pod_volume import create_database
from matriarch.common.reasons import Reason
from matriarch.jobs.drill_spec import DrillTask
from matriarch.jobs.result import Result
from matriarch.jobs.runner import Job
from matriarch.jobs.spec import BackupTask, JobSpec, RestoreTask, VerifyTask
from matriarch.repository.spec import ClusterIdentity, LocalStore, StoreSpec

CLUSTER = ClusterIdentity(namespace="prod", name="notes", uid="u", system_identifier="1000000000000000001")
IN_PLACE = RestoreTask(backup="latest", mode="in-place", restore_id="r", allow_unencrypted=True)


def sql(path: Path | str, statement: str) -> Any:
    with contextlib.closing(apsw.Connection(str(path))) as connection:
        return connection.execute(statement).fetchall()


async def run(path: Path, **task: Any) -> Result:
    store = StoreSpec(local=LocalStore(path=str(path.parent.parent / "store")))
    fields: dict[str, Any] = {"task": next(iter(task)), **task}
    spec = JobSpec(cluster=CLUSTER, store=store, sqlite_file=str(path), **fields)
    return await Job(JobSpec.from_json(spec.to_json())).run()


@pytest.fixture
async def path(tmp_path: Path) -> Path:
    """A database with one row, backed up with a rollback journal as on a laptop."""
    path = tmp_path / "sqlite/app.db"
    create_database(path)
    (tmp_path / "store").mkdir()
    sql(path, "PRAGMA journal_mode = DELETE; CREATE TABLE t (n); INSERT INTO t VALUES (1)")
    assert (await run(path, backup=BackupTask(encryption=False))).ok
    return path


async def test_a_restore_in_place_keeps_the_writes_that_no_backup_has(path: Path) -> None:
    sql(path, "INSERT INTO t VALUES (2)")
    result = (await run(path, restore=IN_PLACE)).restore
    assert result is not None
    assert sql(path, "SELECT n FROM t; PRAGMA journal_mode") == [(1,), ("wal",)]
    assert sql(result.kept[0], "SELECT n FROM t") == [(1,), (2,)]


async def test_a_restore_onto_an_emptied_volume_is_writable_for_every_user(path: Path) -> None:
    shutil.rmtree(path.parent)
    assert (await run(path, restore=IN_PLACE)).ok
    assert [entry.stat().st_mode & 0o777 for entry in (path.parent, path)] == [0o777, 0o666]


async def test_a_restore_refuses_an_open_file(path: Path) -> None:
    with contextlib.closing(apsw.Connection(str(path))):
        assert (await run(path, restore=IN_PLACE)).reason == Reason.DATABASE_IN_USE


async def test_the_backup_passes_verification_and_a_drill(path: Path, tmp_path: Path) -> None:
    verified = (await run(path, verify=VerifyTask(method="logical", allow_unencrypted=True))).backup
    assert verified is not None
    task = DrillTask(backup=verified.name, method="logical", folder=str(tmp_path), allow_unencrypted=True)
    drilled = (await run(path, drill=task)).drill
    assert drilled is not None
    assert drilled.tables == 1
