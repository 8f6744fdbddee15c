"""Every kind of backup and restore obeys its rate limit, stays correct, and still stops promptly on request."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.dump import copy_reader
from matriarch.common.cancellation import StopFlag
from matriarch.common.progress import ProgressTracker
from matriarch.common.throttle import Throttle
from matriarch.jobs.result import Result
from matriarch.jobs.spec import BackupTask, Exit, JobSpec, RestoreTask
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository import names
from matriarch.repository.names import BackupName
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from tests.postgres.backup.bed import CLUSTER, Postgres, job_environment, keys_in, local_store, make_backup, s3_spec
from tests.postgres.backup.physbed import physical_restore, start_restored_server

pytestmark = pytest.mark.timeout(300)
MIB = 1 << 20
FORMS = ("plain", "directory", "physical")


@pytest.fixture(scope="module")
def paced(source: Postgres) -> Iterator[str]:
    """A database of 46 MiB, mostly in large tables that are read without pg_dump."""
    source.sql("CREATE DATABASE paced")
    source.sql(
        "CREATE TABLE one AS SELECT i, repeat(md5(i::text), 28) AS w FROM generate_series(1, 27000) i",
        "CREATE TABLE two AS SELECT i, repeat(md5(i::text), 28) AS w FROM generate_series(1, 27000) i",
        "ALTER TABLE one ADD PRIMARY KEY (i)",
        database="paced",
    )
    yield "paced"
    source.sql("DROP DATABASE paced WITH (FORCE)")


@pytest.fixture
def store_spec(s3server: S3Server, tmp_path: Path) -> StoreSpec:
    return StoreSpec(s3=s3_spec(s3server, "backups", tmp_path / "credentials", prefix=tmp_path.name))


def backup_spec(form: str, source: Postgres, store_spec: StoreSpec, max_rate: int | None) -> JobSpec:
    name = BackupName(datetime.now(UTC), names.new_id())
    task = BackupTask(name=f"{name}.sql.gz.enc", databases=("paced",))
    if form == "directory":
        task = BackupTask(name=str(name), databases=("paced",), form="directory", jobs=2)
    elif form == "physical":
        task = BackupTask(name=str(name), method="physical", pgdata=str(source.folder / "data"))
    server = ServerSpec(hosts=(str(source.folder),), tls=None, user="postgres")
    return JobSpec(
        task="backup", cluster=CLUSTER, store=store_spec, keys=("k",), server=server, backup=task, max_rate=max_rate
    )


def start_job(spec: JobSpec, folder: Path) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-m", "matriarch.backup.job"], env=job_environment(spec, folder), stdout=subprocess.DEVNULL
    )


def run(spec: JobSpec, folder: Path) -> tuple[Result, float]:
    """Run the Job, and return its result and duration."""
    began = time.monotonic()
    code = start_job(spec, folder).wait(200)
    result = Result.from_json((folder / "termination-log").read_text())
    assert code == Exit.OK, result.message
    return result, time.monotonic() - began


@pytest.mark.parametrize("form", FORMS)
def test_backup_and_restore_obey_the_rate_limit(
    source: Postgres, target: Postgres, short_folder: Path, tmp_path: Path, store_spec: StoreSpec, paced: str, form: str
) -> None:
    rate = (24 if form == "physical" else 8) * MIB
    _, unlimited = run(backup_spec(form, source, store_spec, None), tmp_path)
    limited, took = run(backup_spec(form, source, store_spec, rate), tmp_path)
    assert limited.backup is not None
    size = limited.backup.size
    backup_id = limited.backup.id
    assert size > 45 * MIB
    wal = 16 * MIB if form == "physical" else 0  # not limited
    assert (size - wal) / rate - 1.5 < took < size / rate + unlimited + 3.0, f"{unlimited:.1f} s without a limit"

    if form == "physical":
        began = time.monotonic()
        server = restore_and_start(store_spec, short_folder / "paced", backup_id, rate)
        assert time.monotonic() - began > size / rate - 1.5
        try:
            assert server.dump(paced) == source.dump(paced)
        finally:
            server.stop()
        return
    _, took = run(restore_spec(target, store_spec, backup_id, rate), tmp_path)
    assert took > 2 * (size / rate - 1.5), "it is read twice: to check it, and to load it"
    assert sorted(target.dump(paced).splitlines()) == sorted(source.dump(paced).splitlines())


def restore_and_start(store_spec: StoreSpec, folder: Path, backup: str, rate: int) -> Postgres:
    tracker = ProgressTracker(throttle=Throttle(rate, StopFlag().sleep))
    physical_restore(open_store(store_spec), folder / "data", backup=backup, tracker=tracker)
    return start_restored_server(folder)


def restore_spec(target: Postgres, store_spec: StoreSpec, backup: str, max_rate: int) -> JobSpec:
    return JobSpec(
        task="restore",
        cluster=CLUSTER,
        store=store_spec,
        keys=("k",),
        server=ServerSpec(hosts=(str(target.folder),), tls=None, user="postgres"),
        restore=RestoreTask(backup=backup, mode="new", restore_id="r"),
        max_rate=max_rate,
    )


STOP_LIMIT = 15.0  # seconds, on any machine; the uninterrupted wait for one piece takes 30


def time_to_stop(child: subprocess.Popen[bytes], until: Callable[[], bool]) -> float:
    """Send SIGTERM after `until` returns true, and return how long the Job takes to exit."""
    end = time.monotonic() + 60
    while not until():
        assert child.poll() is None, "the Job ended before the signal"
        assert time.monotonic() < end, "the Job did not reach the point to stop it at"
        time.sleep(0.1)
    time.sleep(1.0)
    child.send_signal(signal.SIGTERM)
    began = time.monotonic()
    assert child.wait(60) == Exit.CANCELLED
    return time.monotonic() - began


@pytest.mark.parametrize("form", FORMS)
def test_throttled_backup_stops_promptly(
    source: Postgres, tmp_path: Path, store_spec: StoreSpec, paced: str, form: str
) -> None:
    store = open_store(store_spec)
    child = start_job(backup_spec(form, source, store_spec, MIB // 32), tmp_path)  # half a minute for each piece
    assert time_to_stop(child, lambda: any(store.list("running"))) < STOP_LIMIT
    assert keys_in(store, "manifests", "logical", "physical", "running") == []
    held = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'matriarch%'"
    assert source.sql(held) == [(0,)]


def test_throttled_restore_stops_promptly(
    source: Postgres, target: Postgres, tmp_path: Path, store_spec: StoreSpec, paced: str
) -> None:
    backup_result, _ = run(backup_spec("plain", source, store_spec, None), tmp_path)
    assert backup_result.backup is not None
    before = target.state()
    child = start_job(restore_spec(target, store_spec, backup_result.backup.id, 8 * MIB), tmp_path)
    assert time_to_stop(child, lambda: len(target.databases()) > 1) < STOP_LIMIT, "the load stopped too slowly"
    assert target.state() == before


def test_throttled_restore_survives_idle_session_timeout(
    source: Postgres, target: Postgres, tmp_path: Path, store_spec: StoreSpec, paced: str
) -> None:
    """The session that holds the target's lock is idle while the backup is checked and loaded."""
    backup_result, _ = run(backup_spec("plain", source, store_spec, None), tmp_path)
    assert backup_result.backup is not None
    target.sql("ALTER SYSTEM SET idle_session_timeout = '1s'", "SELECT pg_reload_conf()")
    try:
        run(restore_spec(target, store_spec, backup_result.backup.id, 24 * MIB), tmp_path)
    finally:
        target.sql("ALTER SYSTEM RESET idle_session_timeout", "SELECT pg_reload_conf()")


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_throttling_is_not_mistaken_for_a_stalled_server(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, all_tables_large: None, form: str
) -> None:
    """The pause for each piece is longer than the stall timeout."""
    monkeypatch.setattr(copy_reader, "STALL_TIMEOUT", 1.5)
    monkeypatch.setattr(copy_reader, "_FLUSH_BYTES", 1)  # so that every stall check follows such a pause
    source.sql("CREATE DATABASE slow")
    try:
        for table in ("a", "b"):
            source.sql(
                f"CREATE TABLE {table} AS SELECT repeat(md5(i::text), 28) AS w FROM generate_series(1, 1000) i",
                database="slow",
            )
        tracker = ProgressTracker(throttle=Throttle(MIB // 12, StopFlag().sleep))
        task = {"databases": ("slow",), "form": form}
        opened = make_backup(local_store(tmp_path / "store"), source, task=task, tracker=tracker)
        assert opened.body.rows == 2000
    finally:
        source.sql("DROP DATABASE slow WITH (FORCE)")
