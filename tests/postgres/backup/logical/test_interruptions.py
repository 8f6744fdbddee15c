"""A backup killed at any step is either absent or intact. The next attempt completes it, and leftovers are swept."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from dev.servers import s3 as s3_server
from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.dump import backup as engine
from matriarch.backup.postgresql.load import loader
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.jobs import spec as job_spec
from matriarch.jobs.result import Result
from matriarch.jobs.spec import BackupTask, JobSpec
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository import catalog, manifest_reader
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup import faultproxy
from tests.postgres.backup.bed import (
    CLUSTER,
    KEY,
    Postgres,
    job_environment,
    keys_in,
    local_store,
    make_backup,
    s3_spec,
    s3_store,
)

NAME = "backup-2024-01-15T02:00:00.000Z-k3vq7m2xw4.sql.gz.enc"


@pytest.fixture(scope="module")
def small(source: Postgres) -> Iterator[str]:
    """A database that is quick to dump."""
    source.sql("CREATE DATABASE small")
    source.sql("CREATE TABLE t AS SELECT generate_series(1, 100) AS i", database="small")
    yield "small"
    source.sql("DROP DATABASE small WITH (FORCE)")


class Crash(BaseException):
    """Simulates the death of the process, after which nothing else runs."""


class CrashingStore(LocalDirectory):
    """A store that raises `Crash` on every call after the `last`-th, as if the process had died."""

    last = 10**9
    calls = 0

    def _before_call(self) -> None:
        self.calls += 1
        if self.calls > self.last:
            raise Crash

    def __getattribute__(self, name: str) -> Any:
        value = super().__getattribute__(name)
        if name not in ("get", "put", "size", "delete", "upload", "read", "list"):
            return value

        def call(*args: Any, **more: Any) -> Any:
            self._before_call()
            return value(*args, **more)

        return call


def test_crash_between_any_two_store_calls_is_recoverable(tmp_path: Path, source: Postgres, small: str) -> None:
    last = 0
    finished = False
    while not finished:
        folder = tmp_path / str(last)
        folder.mkdir()
        dying = CrashingStore(LocalStore(path=str(folder)))
        dying.last = last
        try:
            make_backup(dying, source, task={"name": NAME, "databases": (small,)})
            finished = True
        except Crash:
            pass
        store = local_store(folder)
        store_catalog = catalog.read_catalog(store)
        assert store_catalog.broken == ()
        for manifest in store_catalog.manifests:  # every listed backup must be intact
            assert_backup_intact(store)
            assert manifest.body.file == NAME
        retried = make_backup(store, source, task={"name": NAME, "databases": (small,)})
        assert_backup_intact(store)
        assert keys_in(store, "logical") == [f"logical/{NAME}"]
        assert keys_in(store, "manifests") == [retried.manifest.key]
        if store_catalog.manifests:
            assert retried.manifest.sha256 == store_catalog.manifests[0].sha256
        last += 1
    assert last > 10


class StoppingStore(CrashingStore):
    """A store that requests a stop of the Job during its `last`-th call. The call itself succeeds."""

    request_stop: Callable[[], object] = staticmethod(lambda: None)

    def _before_call(self) -> None:
        self.calls += 1
        if self.calls == self.last:
            self.request_stop()
            time.sleep(0.05)  # let the event loop see the stop before the call completes


def stopped_at(store: StoppingStore, source: Postgres, database: str) -> bool:
    """Run a backup, and return whether the stop request interrupted it."""
    stop = StopFlag()
    request = engine.BackupRequest(
        store=store,
        servers=[source.server("matriarch_backup")],
        prefer="any",
        key=KEY,
        task=BackupTask(name=NAME, databases=(database,), encryption=True),
        cluster=CLUSTER,
        stop=stop,
    )

    async def run() -> bool:
        work = asyncio.ensure_future(engine.backup(request))
        loop = asyncio.get_running_loop()

        def request_stop() -> None:
            stop.set()
            loop.call_soon_threadsafe(work.cancel)

        store.request_stop = request_stop
        await asyncio.wait([work])
        if work.cancelled():
            return True
        error = work.exception()
        assert error is None or getattr(error, "reason", None) == Reason.CANCELLED, error
        return error is not None

    return asyncio.run(run())


def test_stop_during_any_store_call_leaves_nothing(tmp_path: Path, source: Postgres, small: str) -> None:
    last = 1
    while True:
        folder = tmp_path / str(last)
        folder.mkdir()
        store = StoppingStore(LocalStore(path=str(folder)))
        store.last = last
        under_way = stopped_at(store, source, small)
        if store.calls < last:
            break
        after = local_store(folder)
        if not keys_in(after, "manifests"):  # once the manifest is written, the backup is complete
            assert under_way
            assert list(after.unfinished()) == [], last
            assert [k for k in keys_in(after) if not k.startswith("keys/")] == [], last
        last += 1
    assert last > 10


def assert_backup_intact(store: LocalDirectory) -> None:
    opened = manifest_reader.find_trusted(store, NAME, (KEY,), False)
    loader.check_object(store, opened, ProgressTracker(), StopFlag())


def test_the_manifest_of_an_attempt_that_lost_its_object_does_not_count(
    tmp_path: Path, source: Postgres, small: str
) -> None:
    """A zombie wrote its manifest after the next attempt had replaced the data."""
    store = local_store(tmp_path / "store")
    first = make_backup(store, source, task={"name": NAME, "databases": (small,)})
    path = tmp_path / "store" / first.body.object.path
    path.write_bytes(path.read_bytes()[:-1])
    second = make_backup(store, source, task={"name": NAME, "databases": (small,)})
    assert second.manifest.raw != first.manifest.raw
    assert_backup_intact(store)


def start_job(
    spec: JobSpec, folder: Path, program: tuple[str, ...] = ("-m", "matriarch.backup.job")
) -> subprocess.Popen[bytes]:
    folder.mkdir(exist_ok=True)
    (folder / "termination-log").unlink(missing_ok=True)
    with (folder / "stderr").open("wb") as errors:
        return subprocess.Popen(
            [sys.executable, *program],
            env=dict(job_environment(spec, folder)),
            stdout=subprocess.DEVNULL,
            stderr=errors,
        )


def read_result(folder: Path) -> Result:
    return Result.from_json((folder / "termination-log").read_text())


def backup_spec(source: Postgres, store: StoreSpec, **task: Any) -> JobSpec:
    return JobSpec(
        task="backup",
        cluster=CLUSTER,
        store=store,
        keys=("k",),
        server=ServerSpec(hosts=(str(source.folder),), tls=None),
        backup=BackupTask(name=NAME, **task),
    )


@contextmanager
def locked_table(source: Postgres, database: str) -> Iterator[None]:
    """Lock a table in another session, so that the dump blocks partway through."""
    holder = subprocess.Popen(
        ["psql", "-X", "-q", "-d", f"host={source.folder} user=postgres dbname={database}"],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
    )
    assert holder.stdin is not None
    holder.stdin.write(b"BEGIN; LOCK TABLE t; SELECT 1;\n")
    holder.stdin.flush()
    eventually(lambda: source.sql("SELECT count(*) FROM pg_locks WHERE mode = 'AccessExclusiveLock'")[0][0] > 0)
    try:
        yield
    finally:
        holder.stdin.close()
        holder.wait(30)


def eventually(condition: Callable[[], object], within: float = 60.0) -> None:
    end = time.monotonic() + within
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.05)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_killed_job_leaves_no_backup_and_its_retry_succeeds(
    tmp_path: Path, source: Postgres, small: str, number: signal.Signals
) -> None:
    folder = tmp_path / "store"
    store = local_store(folder)
    spec = backup_spec(source, StoreSpec(local=LocalStore(path=str(folder))), databases=(small,))
    with locked_table(source, small):
        process = start_job(spec, tmp_path / "job")
        eventually(lambda: any(u.key.startswith("logical/") for u in store.unfinished()))
        process.send_signal(number)
        code = process.wait(30)
    if number == signal.SIGTERM:
        assert code == job_spec.Exit.CANCELLED
        found = read_result(tmp_path / "job")
        assert (found.ok, found.reason, found.retryable) == (False, "Cancelled", True)
        assert list(store.unfinished()) == []
        assert keys_in(store) == []
    assert keys_in(store, "manifests", "logical") == []
    # No pg_dump, session or lock outlives the Job.
    eventually(
        lambda: (
            source.sql("SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'matriarch backup%'")
            == [(0,)]
        )
    )
    process = start_job(spec, tmp_path / "job")
    assert process.wait(60) == 0
    assert read_result(tmp_path / "job").ok
    assert_backup_intact(store)


def test_job_with_a_hanging_store_reports_cancellation_before_it_is_killed(
    tmp_path: Path, source: Postgres, small: str, s3server: S3Server
) -> None:
    short_shutdown = ("-c", "from matriarch.jobs import main; main.SHUTDOWN_TIMEOUT = 2; main.main()")
    with faultproxy.in_front_of(s3server) as proxy:
        proxy.inject(
            1,
            faultproxy.Fault.STALLED,
            persistent=True,
            matching=lambda r: r.method == "PUT" and "/logical/" in r.target,
        )
        store = StoreSpec(s3=s3_spec(proxy.server, "backups", tmp_path / "credentials", prefix="never-answers"))
        with start_job(backup_spec(source, store, databases=(small,)), tmp_path / "job", short_shutdown) as process:
            try:
                eventually(lambda: proxy.faulted)
                process.terminate()
                assert process.wait(faultproxy.HELD - 5) == job_spec.Exit.CANCELLED
            finally:
                process.kill()
    found = read_result(tmp_path / "job")
    assert (found.ok, found.reason, found.retryable) == (False, "Cancelled", True)
    assert "was not responding" in found.message


def test_second_run_of_a_finished_job_reports_the_first_result(tmp_path: Path, source: Postgres, small: str) -> None:
    spec = backup_spec(source, StoreSpec(local=LocalStore(path=str(tmp_path / "store"))), databases=(small,))
    (tmp_path / "store").mkdir()
    assert start_job(spec, tmp_path / "job").wait(60) == 0
    first = read_result(tmp_path / "job")
    assert start_job(spec, tmp_path / "job").wait(60) == 0
    assert read_result(tmp_path / "job") == first
    assert first.backup is not None
    assert first.backup.name == NAME
    assert [(d.name, d.owner) for d in first.backup.databases] == [(small, "postgres")]


def test_store_outage_fails_the_backup(
    tmp_path: Path, source: Postgres, small: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error has a reason, no manifest is written, and the next attempt succeeds."""
    monkeypatch.setattr("matriarch.repository.stores.remote.OUTAGE", 2.0)
    with s3_server.temporary(tmp_path / "s3") as server:
        server.make_bucket("backups")
        store = s3_store(server, "backups", tmp_path / "c")

        async def dying(*args: Any, **more: Any) -> Any:
            server.stop()
            return await dump(*args, **more)

        dump = engine.dump_database
        monkeypatch.setattr(engine, "dump_database", dying)
        with pytest.raises(Unavailable) as error:
            make_backup(store, source, task={"name": NAME, "databases": (small,)})
        assert error.value.reason == "StoreUnavailable"
        monkeypatch.setattr(engine, "dump_database", dump)
        server.start()
        assert keys_in(store, "logical", "manifests") == []
        make_backup(store, source, task={"name": NAME, "databases": (small,)})
        assert_backup_intact(store)  # type: ignore[arg-type]  # any store


def test_refusals_reach_the_result_and_the_exit_code(
    tmp_path: Path, source: Postgres, small: str, s3server: S3Server
) -> None:
    found = s3_spec(s3server, "no-such-bucket", tmp_path / "c")
    assert start_job(backup_spec(source, StoreSpec(s3=found), databases=(small,)), tmp_path / "job").wait(60) == 20
    assert read_result(tmp_path / "job").reason == "BucketMissing"
    spec = backup_spec(source, StoreSpec(local=LocalStore(path=str(tmp_path / "none"))), databases=(small,))
    environment = {**job_environment(spec, tmp_path / "job", None)}
    (tmp_path / "job" / "keys" / "k").unlink(missing_ok=True)
    code = subprocess.run([sys.executable, "-m", "matriarch.backup.job"], env=environment, check=False).returncode
    assert (code, read_result(tmp_path / "job").reason) == (20, "KeyMissing")
    environment["MATRIARCH_JOB"] = json.dumps({"task": "backup"})
    code = subprocess.run([sys.executable, "-m", "matriarch.backup.job"], env=environment, check=False).returncode
    assert (code, read_result(tmp_path / "job").reason) == (20, "BadSpec")


def backdate(path: Path, by: timedelta) -> None:
    then = time.time() - by.total_seconds()
    os.utime(path, (then, then))


def test_sweeper_removes_only_abandoned_objects(tmp_path: Path, source: Postgres, small: str) -> None:
    folder = tmp_path / "store"
    store = local_store(folder)
    complete = make_backup(store, source, task={"databases": (small,)})
    old = timedelta(hours=49)
    backdate(folder / complete.body.object.path, old)

    def leftover(backup_id: str, *, marker: timedelta | None, by: timedelta) -> list[Path]:
        name = NAME.replace("k3vq7m2xw4", backup_id)
        store.put(f"logical/{name}", b"x")
        upload = store.upload(f"logical/{name}", estimate=0)
        upload.write(b"x")
        paths = [folder / "logical" / name, Path(next(u.id for u in store.unfinished() if backup_id in u.key))]
        for path in paths:
            backdate(path, by)
        if marker is not None:
            store.put(catalog.marker_key(backup_id), b"{}")
            backdate(folder / catalog.marker_key(backup_id), marker)
        return paths

    running = leftover("aaaaaaaaaa", marker=timedelta(minutes=2), by=old)  # a very long backup that is still running
    dead = leftover("bbbbbbbbbb", marker=timedelta(minutes=20), by=timedelta(minutes=30))
    young = leftover("cccccccccc", marker=None, by=timedelta(hours=1))
    forgotten = leftover("dddddddddd", marker=None, by=old)
    foreign_file = folder / "logical" / "notes.txt"
    foreign_file.write_text("somebody else's")
    backdate(foreign_file, old)

    for lacks in (None, lambda _: True):  # the store may have lost manifests, or is known to have
        catalog.sweep(store, lacks)
        assert all(p.exists() for p in forgotten)
    catalog.sweep(store, lambda _: False)

    assert all(p.exists() for p in (*running, *young, foreign_file))
    assert not any(p.exists() for p in (*dead, *forgotten))
    assert (folder / complete.body.object.path).exists()
    assert keys_in(store, "running") == [catalog.marker_key("aaaaaaaaaa")]

    # An unreadable manifest might refer to any of these objects.
    (folder / "manifests" / "0000000009-eeeeeeeeee.json").write_text("{")
    backdate(running[0], old)
    (folder / catalog.marker_key("aaaaaaaaaa")).unlink()
    assert catalog.sweep(store) == []


def test_a_running_backup_survives_a_sweep_at_any_moment(tmp_path: Path, source: Postgres, small: str) -> None:
    store = local_store(tmp_path / "store")
    with locked_table(source, small):
        spec = backup_spec(source, StoreSpec(local=LocalStore(path=str(tmp_path / "store"))), databases=(small,))
        process = start_job(spec, tmp_path / "job")
        eventually(lambda: any(u.key.startswith("logical/") for u in store.unfinished()))
        assert catalog.sweep(store) == []
    assert process.wait(60) == 0
    assert_backup_intact(store)


def test_deleting_a_backup_is_atomic(tmp_path: Path, source: Postgres, small: str) -> None:
    for last in range(8):
        folder = tmp_path / str(last)
        store = local_store(folder)
        opened = make_backup(store, source, task={"databases": (small,)})
        dying = CrashingStore(LocalStore(path=str(folder)))
        dying.last = last
        with suppress(Crash):
            catalog.delete_backup(dying, opened.manifest)
        store_catalog = catalog.read_catalog(store)
        if store_catalog.manifests:
            loader.check_object(store, opened, ProgressTracker(), StopFlag())
            catalog.delete_backup(store, store_catalog.manifests[0])
        for path in (folder / "logical").iterdir():
            backdate(path, timedelta(minutes=20))
        catalog.sweep(store)
        assert keys_in(store, "logical", "manifests") == []
        with pytest.raises(MatriarchError):
            catalog.find(store, opened.body.id)
