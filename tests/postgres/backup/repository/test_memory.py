"""A Job limited to 256 MiB can back up, verify and restore a database that is larger than its memory."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dev.servers.s3 import S3Server
from matriarch.jobs.result import Result
from matriarch.jobs.spec import BackupTask, JobSpec, RestoreTask, VerifyTask
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.backup.azurebed import azure_spec
from tests.postgres.backup.bed import CLUSTER, Postgres, job_environment, s3_spec
from tests.postgres.backup.gcsbed import gcs_spec
from tests.postgres.backup.memgroup import MemoryGroup, memory_group

LIMIT = 256 << 20
TEXT = 600 << 20  # bytes of SQL; it compresses poorly, so the stored backup also exceeds the limit
TABLES = 8
ROWS = TEXT // TABLES // 204_800  # per table


@pytest.fixture(scope="module")
def big(source: Postgres) -> Iterator[str]:
    source.sql("CREATE DATABASE big")
    source.sql(
        *(f"CREATE TABLE t{n} (i int, w bytea)" for n in range(TABLES)),
        # Each row has 100 KiB of random bytes, which take twice that space as SQL.
        *(
            f"""INSERT INTO t{n} SELECT i, (SELECT string_agg(uuid_send(gen_random_uuid()), ''::bytea)
                FROM generate_series(1, 6400) WHERE i > 0) FROM generate_series(1, {ROWS}) i"""
            for n in range(TABLES)
        ),
        database="big",
    )
    yield "big"
    source.sql("DROP DATABASE big WITH (FORCE)")


@pytest.fixture
def group() -> Iterator[MemoryGroup]:
    with memory_group(LIMIT) as cgroup:
        yield cgroup


def run(group: MemoryGroup, folder: Path, **spec: Any) -> tuple[Result, int]:
    """Run a Job, and return its result and its peak memory, including child processes."""
    folder.mkdir(exist_ok=True)
    environment = job_environment(JobSpec(cluster=CLUSTER, keys=("k",), **spec), folder)
    process = group.popen([sys.executable, "-m", "matriarch.backup.job"], environment)
    peak = 0
    while process.poll() is None:
        peak = max(peak, group.anonymous())
        time.sleep(0.05)
    assert process.returncode == 0, (folder / "termination-log").read_text()
    assert group.killed() == 0
    return Result.from_json((folder / "termination-log").read_text()), peak


@pytest.fixture(params=["s3", "gcs", "azure"])
def store(request: pytest.FixtureRequest, tmp_path: Path) -> StoreSpec:
    if request.param == "azure":
        return StoreSpec(azure=azure_spec(request.getfixturevalue("azure_server"), tmp_path / "c", tmp_path.name))
    if request.param == "gcs":
        return StoreSpec(gcs=gcs_spec(request.getfixturevalue("gcsserver"), "backups", tmp_path.name))
    s3server: S3Server = request.getfixturevalue("s3server")
    return StoreSpec(s3=s3_spec(s3server, "backups", tmp_path / "c", prefix=tmp_path.name))


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_job_fits_in_256_mib(
    big: str, source: Postgres, target: Postgres, store: StoreSpec, tmp_path: Path, group: MemoryGroup, form: Any
) -> None:
    server = ServerSpec(hosts=(str(source.folder),), tls=None)
    result, peak = run(
        group,
        tmp_path / "job",
        task="backup",
        store=store,
        server=server,
        backup=BackupTask(databases=(big,), form=form, jobs=TABLES),
    )
    assert result.backup is not None
    assert result.backup.size > 2 * LIMIT
    assert result.backup.stored_size > LIMIT
    assert peak < 200 << 20
    print(f"backup: {result.backup.size >> 20} MiB of SQL, peak {peak >> 20} MiB")

    _, peak = run(group, tmp_path / "job", task="verify", store=store, verify=VerifyTask())
    assert peak < 150 << 20
    print(f"verify: peak {peak >> 20} MiB")

    target_server = ServerSpec(hosts=(str(target.folder),), user="postgres", tls=None)
    task = RestoreTask(backup="latest", mode="new", restore_id="r", amcheck=False)
    result, peak = run(group, tmp_path / "job", task="restore", store=store, server=target_server, restore=task)
    assert result.restore is not None
    assert result.restore.rows == TABLES * ROWS
    assert peak < 200 << 20
    print(f"restore: peak {peak >> 20} MiB")


def test_very_wide_row_is_restored_and_compared_within_the_limit(
    source: Postgres, target: Postgres, tmp_path: Path, group: MemoryGroup
) -> None:
    """The row is one line of 100 MB in the dump, so the limit leaves no space for extra copies of it."""
    source.sql("CREATE DATABASE wide")
    source.sql(
        "CREATE TABLE t (w bytea)",
        "INSERT INTO t SELECT string_agg(uuid_send(gen_random_uuid()), ''::bytea) FROM generate_series(1, 3276800)",
        database="wide",
    )
    (tmp_path / "store").mkdir()
    store = StoreSpec(local=LocalStore(path=str(tmp_path / "store")))
    try:
        server = ServerSpec(hosts=(str(source.folder),), tls=None)
        run(group, tmp_path / "b", task="backup", store=store, server=server, backup=BackupTask(databases=("wide",)))
    finally:
        source.sql("DROP DATABASE wide WITH (FORCE)")
    target_server = ServerSpec(hosts=(str(target.folder),), tls=None, user="postgres", database="postgres")
    task = RestoreTask(backup="latest", mode="new", restore_id="wide")
    result, _ = run(group, tmp_path / "r", task="restore", store=store, server=target_server, restore=task)
    assert result.restore is not None
    assert result.restore.rows == 1


def test_memory_limit_is_enforced(group: MemoryGroup) -> None:
    """Control for the other tests: a program that allocates more than the limit is killed."""
    process = group.popen([sys.executable, "-c", "x = bytearray(400 << 20)"], os.environ, stderr=subprocess.DEVNULL)
    assert process.wait(60) != 0
    assert group.killed() == 1


FILES = 20_000
PEAK = """
import os, sys
from pathlib import Path
from tests.postgres.backup.azurebed import azure_spec
from tests.postgres.backup.bed import Postgres, local_store
from tests.postgres.backup.physbed import physical_backup, physical_restore
os.fsync = lambda _: None  # takes most of the time and no memory
server, store, directory = map(Path, sys.argv[1:])
if directory.name == "none":
    physical_backup(local_store(store), Postgres(server))
else:
    physical_restore(local_store(store), directory)
print(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0])
"""


def test_physical_backup_and_restore_use_bounded_memory_per_file(source: Postgres, tmp_path: Path) -> None:
    """`pytest -s` prints the measurements that docs/backup/backups.md quotes."""

    def peaks(name: str) -> list[int]:
        folders = [(tmp_path / name, tmp_path / end) for end in ("none", f"{name}-restored")]
        return [
            int(subprocess.check_output([sys.executable, "-c", PEAK, source.folder, *paths], text=True)) << 10
            for paths in folders
        ]

    few = peaks("few")
    files = [source.folder / f"data/base/1/{9_000_000 + n}" for n in range(FILES)]
    try:
        for file in files:
            file.touch()
            os.truncate(file, 8192)
        many = peaks("many")
    finally:
        for file in files:
            file.unlink(missing_ok=True)
    bytes_per_file = [(m - f) // FILES for m, f in zip(many, few, strict=True)]
    print("bytes for each file: backup, restore", bytes_per_file)
    assert max(bytes_per_file) < 1900
