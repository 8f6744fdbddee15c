"""Parallel backups in the directory format either restore exactly or fail as a whole."""

from __future__ import annotations

import contextlib
import itertools
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from asyncpg.types import ServerVersion

from matriarch.backup.postgresql.dump import copy_reader, directory_objects, parallel
from matriarch.backup.postgresql.load import loader, restore
from matriarch.backup.postgresql.logical.native import NATIVE
from matriarch.backup.postgresql.logical.row_checksum import RowChecksum
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, MatriarchError, Refused, Unavailable
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.spec import BackupTask, JobSpec
from matriarch.postgres.server_spec import ServerSpec
from matriarch.repository import catalog, manifest_reader, names
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.manifest_body import Part
from matriarch.repository.names import BackupName
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.local import LocalDirectory
from matriarch.sql.server import Session
from tests.postgres.backup.bed import (
    CLUSTER,
    KEY,
    ODD,
    Postgres,
    job_environment,
    keys_in,
    local_store,
    make_backup,
    restore_backup,
)
from tests.postgres.backup.commands import run_decryptor
from tests.postgres.backup.timing import at_first_rows

pytestmark = [
    pytest.mark.skipif(NATIVE is None, reason="needs a C compiler"),
    pytest.mark.usefixtures("all_tables_large", "small_ranges"),
]

BIG = (
    "CREATE TABLE a AS SELECT i, repeat('x', 900) AS w FROM generate_series(1, 20000) i",
    "ALTER TABLE a ADD PRIMARY KEY (i)",
    "CREATE TABLE b (i int PRIMARY KEY REFERENCES a, w text, gone int, two int GENERATED ALWAYS AS (i * 2) STORED)",
    "ALTER TABLE b DROP gone",
    "INSERT INTO b VALUES (1, repeat(E'\\\\.\\n\\t', 1000000)), (2, NULL)",
    "ALTER TABLE b ADD last int DEFAULT 7",
    "CREATE INDEX ON a (w, i)",
    "CREATE MATERIALIZED VIEW sums AS SELECT count(*) FROM a",
    "CREATE FUNCTION forbid() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END'",
    "CREATE TRIGGER never BEFORE INSERT ON a FOR EACH ROW EXECUTE FUNCTION forbid()",
    "ALTER DATABASE big SET xmloption = document",
    "ALTER DATABASE big SET DateStyle = 'German'",
    "ALTER DATABASE big SET default_transaction_read_only = on",
)


@pytest.fixture
def small_ranges(monkeypatch: pytest.MonkeyPatch) -> None:
    """Split even small tables into several ranges."""
    monkeypatch.setattr(parallel, "RANGE_BYTES", 2 << 20)


@pytest.fixture(scope="module")
def big(source: Postgres) -> Iterator[str]:
    """A database with a table of many ranges, a row of several MiB, and post-data objects."""
    source.sql("CREATE DATABASE big")
    source.sql(*BIG, database="big")
    yield "big"
    source.sql("DROP DATABASE big WITH (FORCE)")


def directory_backup(store: Store, source: Postgres, *databases: str, **options: Any) -> OpenedManifest:
    return make_backup(store, source, task={"form": "directory", "jobs": 3, "databases": databases}, **options)


def dump_lines(server: Postgres, database: str) -> list[str]:
    """Return the dump's lines sorted, because the order of rows depends on which range was loaded first."""
    return sorted(server.dump(database).splitlines())


@pytest.mark.core
def test_restored_server_matches_the_source(source: Postgres, target: Postgres, tmp_path: Path, big: str) -> None:
    store = local_store(tmp_path / "store")
    opened = directory_backup(store, source)
    assert {d.name for d in opened.details.databases} == {"app", ODD, big}
    assert sum(p.table == "a" for p in opened.details.parts) > 5
    assert len(keys_in(store, "logical")) == 1 + len(opened.details.parts)
    assert catalog.is_complete(store, opened.manifest)

    result = restore_backup(store, target)

    assert (result.tables, result.rows) == (opened.body.tables, opened.body.rows)
    assert target.databases() == source.databases()
    for name in ("app", ODD, big):
        assert dump_lines(target, name) == dump_lines(source, name)


def test_large_database_read_by_one_session_gets_a_warning(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    monkeypatch.setattr(directory_objects, "LARGE_DATABASE_BYTES", 0)
    warnings = directory_backup(local_store(tmp_path / "store"), source, ODD, big).body.warnings
    assert [w for w in warnings if "one session" in w] == [
        (
            f"All rows of {ODD} were read by one session; for the possible causes, see Large databases in "
            "docs/backup/backups.md."
        )
    ]


def test_documented_commands_restore_without_matriarch(
    source: Postgres, target: Postgres, tmp_path: Path, big: str
) -> None:
    """Run the commands of docs/recovery/README.md."""
    directory_backup(local_store(tmp_path / "store"), source)
    (tmp_path / "key").write_bytes(KEY.secret)
    out = tmp_path / "sql"
    run_decryptor("backup", tmp_path / "key", tmp_path / "store", out)
    assert ", well" in run_decryptor("verify", tmp_path / "key", tmp_path / "store")

    def run(command: str) -> None:
        subprocess.run(["bash", "-euo", "pipefail", "-c", command], check=True, env=environment)

    options = "-c default_transaction_read_only=off -c role=none -c lc_monetary=C"
    environment = {**os.environ, "PGHOST": str(target.folder), "PGUSER": "postgres", "PGOPTIONS": options}
    run(f"psql -X -q -v ON_ERROR_STOP=1 -d postgres -f {out}/before.sql")
    for name in ("app", "big"):
        run(f"ls {out}/{name}/*.sql | xargs -P 4 -n 1 psql -X -q -v ON_ERROR_STOP=1 -d {name} -f")
        run(f"pg_restore --exit-on-error -j 4 -d {name} {out}/{name}/after.dump")
        assert dump_lines(target, name) == dump_lines(source, name)


@pytest.fixture(scope="module")
def backup_folder(source: Postgres, big: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A store with one backup of `big`."""
    folder = tmp_path_factory.mktemp("directory") / "store"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(parallel, "RANGE_BYTES", 2 << 20)
        patch.setattr("matriarch.backup.postgresql.dump.large_tables.LEAST", 0)
        directory_backup(local_store(folder), source, big)
    return folder


@pytest.fixture
def store(backup_folder: Path, tmp_path: Path) -> LocalDirectory:
    subprocess.run(["cp", "-a", backup_folder, tmp_path / "store"], check=True)
    return local_store(tmp_path / "store")


def part_files(store: LocalDirectory, kind: str) -> list[Path]:
    found: tuple[Part, ...] = manifest_reader.open_manifest(store, catalog.find(store, "latest"), [KEY]).details.parts
    return [Path(store.address) / p.object.path for p in found if p.kind == kind]


def flip_bit(path: Path, _: Path) -> None:
    data = bytearray(path.read_bytes())
    data[-20] ^= 4
    path.write_bytes(data)


DAMAGE = [
    pytest.param(flip_bit, "ObjectCorrupt", id="a changed bit"),
    pytest.param(lambda p, _: p.write_bytes(p.read_bytes()[:-1]), "ObjectCorrupt", id="cut"),
    pytest.param(lambda p, other: p.write_bytes(other.read_bytes()), "ObjectCorrupt", id="another part"),
    pytest.param(lambda p, _: p.unlink(), "ObjectMissing", id="gone"),
]


@pytest.mark.parametrize("kind", ["rows", "after"])
@pytest.mark.parametrize(("damage", "reason"), DAMAGE)
def test_altered_or_missing_part_is_refused(
    store: LocalDirectory, target: Postgres, kind: str, damage: Callable[[Path, Path], object], reason: str
) -> None:
    """Both a restore and a verification detect the damage, before the target is changed."""
    path = part_files(store, kind)[0]
    damage(path, part_files(store, "rows")[1])
    before = target.state()
    with pytest.raises(Corrupt, match=path.name) as error:
        restore_backup(store, target)
    assert error.value.reason == reason
    assert target.state() == before
    opened = manifest_reader.find_trusted(store, "latest", (KEY,), allow_unencrypted=False)
    with pytest.raises(Corrupt, match=path.name):
        loader.check_object(store, opened, ProgressTracker(), StopFlag())
    assert catalog.is_complete(store, opened.manifest) == (damage is flip_bit)


@pytest.mark.parametrize("kind", ["rows", "after"])
def test_damage_between_the_check_and_the_load_is_detected(
    store: LocalDirectory, target: Postgres, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    monkeypatch.setattr(restore, "check_object", lambda *_: {})
    flip_bit(part_files(store, kind)[-1], Path())
    before = target.state()
    with pytest.raises(Corrupt) as error:
        restore_backup(store, target)
    assert error.value.reason == "ObjectCorrupt"
    assert target.state() == before


def test_in_place_restore_replaces_the_existing_database(store: LocalDirectory, target: Postgres) -> None:
    target.sql("CREATE DATABASE big")
    target.sql("CREATE TABLE old (i int)", database="big")
    with pytest.raises(Refused, match="not empty"):
        restore_backup(store, target)
    result = restore_backup(store, target, mode="in-place", keep_old=True, restore_id="2")
    assert target.sql("SELECT count(*), sum(i) FROM a", database="big") == [(20000, 200010000)]
    assert target.sql("SELECT count(*) FROM old", database=result.kept[0]) == [(0,)]
    assert restore_backup(store, target, mode="in-place", keep_old=True, restore_id="2").already_done


def test_server_too_old_for_pg_restore_is_loaded_with_psql(
    store: LocalDirectory, target: Postgres, source: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PostgreSQL 14 to 16 reject a setting that pg_restore sends."""
    original = loader.ParallelLoad._pg_restore

    def reject_direct_connection(load: Any, part: Part, archive: int, *options: str, **more: Any) -> bytes:
        assert "--dbname" not in options, 'unrecognized configuration parameter "transaction_timeout"'
        return original(load, part, archive, *options, **more)

    monkeypatch.setattr(loader.ParallelLoad, "_pg_restore", reject_direct_connection)
    monkeypatch.setattr(Session, "get_server_version", lambda _: ServerVersion(14, 0, 0, "final", 0))
    restore_backup(store, target)
    assert dump_lines(target, "big") == dump_lines(source, "big")


def test_post_data_failure_leaves_the_target_unchanged(
    store: LocalDirectory, target: Postgres, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The error includes the message of pg_restore."""
    original = loader.ParallelLoad._restore_post_data

    def break_foreign_key(load: Any, part: Part, place: str) -> None:
        target.sql("INSERT INTO b VALUES (-1, 'of no a')", database=place)
        original(load, part, place)

    monkeypatch.setattr(loader.ParallelLoad, "_restore_post_data", break_foreign_key)
    before = target.state()
    with pytest.raises(Corrupt, match="violates foreign key") as error:
        restore_backup(store, target)
    assert error.value.reason == "RestoreFailed"
    assert target.state() == before


def failed_backup(source: Postgres, folder: Path, name: str, **options: Any) -> MatriarchError:
    """Assert that a backup fails and leaves no objects or sessions. Return its error."""
    store = local_store(folder)
    sessions = "SELECT pid, backend_start FROM pg_stat_activity WHERE application_name ~ '^matriarch backup'"
    before = set(source.sql(sessions))  # other tests share the server
    with pytest.raises(MatriarchError) as error:
        directory_backup(store, source, name, **options)
    assert keys_in(store) == []
    assert [u.key for u in store.unfinished()] == []
    for _ in range(1200):
        if not set(source.sql(sessions)) - before:
            return error.value
        StopFlag().wait(0.05)
    raise AssertionError("a backup session is still open")


@pytest.mark.parametrize("failing_copy", [1, 4])
def test_terminated_session_fails_the_backup(source, tmp_path, monkeypatch, big, failing_copy):
    """The session is chosen by its work, because a worker that connects late may get no rows to read."""
    original = copy_reader.copy_batch
    copy_numbers = itertools.count(1)

    async def terminate_then_copy(session, *arguments):
        if next(copy_numbers) == failing_copy:
            # Block this event loop, so that the driver does not notice the loss before the COPY starts.
            with ThreadPoolExecutor(1) as pool:
                pool.submit(source.sql, f"SELECT pg_terminate_backend({session.get_server_pid()}, 5000)").result()
        return await original(session, *arguments)

    monkeypatch.setattr(copy_reader, "copy_batch", terminate_then_copy)
    error = failed_backup(source, tmp_path / "store", big)
    assert isinstance(error, Unavailable)
    assert error.reason == "SourceChanged"


def test_stop_while_reading_rows_cancels_the_backup(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    stop = StopFlag()
    at_first_rows(monkeypatch, stop.set)
    assert failed_backup(source, tmp_path / "store", big, stop=stop).reason == "Cancelled"  # type: ignore[attr-defined]


def test_rows_that_get_lost_on_the_way_fail_the_backup(
    source: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, big: str
) -> None:
    original = copy_reader._Reader.__init__

    def lossy(reader: Any, rows: RowChecksum, take: Callable[[memoryview], None]) -> None:
        original(reader, rows, lambda text: take(text[:-910]))  # a row

    monkeypatch.setattr(copy_reader._Reader, "__init__", lossy)
    assert "were passed to the store" in str(failed_backup(source, tmp_path / "store", big))


def test_killed_job_leaves_only_intact_backups(source: Postgres, target: Postgres, tmp_path: Path, big: str) -> None:
    """The Job's next attempt results in exactly one backup, and the sweeper removes the leftovers."""
    job_store = local_store(tmp_path / "store")
    server = ServerSpec(hosts=(str(source.folder),), tls=None)
    duration = 0.0
    for kill in (1.5, 0.3, 0.5, 0.7, 0.9, 1.0):  # fractions of the first run's duration
        name = BackupName(datetime.now(UTC).replace(microsecond=0), names.new_id())
        task = BackupTask(name=str(name), databases=(big,), form="directory", jobs=3)
        spec = JobSpec(
            task="backup",
            cluster=CLUSTER,
            store=StoreSpec(local=LocalStore(path=job_store.address)),
            keys=("k",),
            server=server,
            backup=task,
        )
        for limit in (kill * duration or None, None):
            began = time.monotonic()
            process = subprocess.Popen(
                [sys.executable, "-m", "matriarch.backup.job"], env=job_environment(spec, tmp_path)
            )
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(limit)
            process.kill()
            process.wait()
            duration = duration or time.monotonic() - began
            for manifest in catalog.read_catalog(job_store).manifests:
                assert catalog.is_complete(job_store, manifest)
        assert process.returncode == 0
        assert [names.is_attempt_of(m.name, name) for m in catalog.read_catalog(job_store).manifests].count(True) == 1
    complete_names = {m.body.name for m in catalog.read_catalog(job_store).manifests}
    hour_ago = time.time() - 3600
    for path in Path(job_store.address).rglob("*"):
        os.utime(path, (hour_ago, hour_ago))
    catalog.sweep(job_store)
    assert {key.split("/")[1] for key in keys_in(job_store, "logical")} == complete_names
    assert [u.key for u in job_store.unfinished()] == keys_in(job_store, "running") == []
    assert restore_backup(job_store, target).rows == 20002


def test_delete_removes_all_parts_and_the_manifest(store: LocalDirectory) -> None:
    catalog.delete_backup(store, catalog.find(store, "latest"))
    assert keys_in(store, "logical", "manifests") == []
