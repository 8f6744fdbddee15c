"""The image of PostgreSQL 18, and what differs from 17. `TEST_POSTGRES=18` runs the other files here on 18 too."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.containers import images, rootfs, start_check
from dev.generate import catalogue as generator
from dev.host import PROJECT
from matriarch.backup.postgresql.dump import large_tables
from matriarch.common.errors import Refused
from matriarch.jobs.result import Result
from matriarch.jobs.spec import JobSpec, RecoverTask, RecoveryTarget
from matriarch.postgres.minimum_versions import find_outdated
from matriarch.postgres.version import IMAGE_EXTENSIONS, MAJOR_VERSIONS, MajorVersion
from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.agent.test_lifecycle import test_a_stop_is_final_before_the_archiver_ends as stop_is_final
from tests.postgres.backup.bed import CLUSTER, KEY, Postgres, install_tools, local_store, make_backup, restore_backup
from tests.postgres.backup.conftest import short_folder, source, tools
from tests.postgres.backup.physbed import physical_backup, physical_restore, start_restored_server
from tests.postgres.drill.drillbed import drill_job_spec
from tests.postgres.pgbox import make_box

__all__ = ["short_folder", "source", "tools"]
pytestmark = pytest.mark.timeout(600)  # The first test may build the image.

_START = """
set -eu
export PATH={bin_dir}:$PATH PGDATA=/var/lib/matriarch/pgdata PGHOST=/tmp
initdb --no-sync --auth=trust >/dev/null
pg_ctl --wait --log=/tmp/log start -o "-k /tmp -h '' -c wal_level=logical \
  -c shared_preload_libraries=matriarch_syncwait,matriarch_door,matriarch_log,matriarch_space,pglogical" >/dev/null
psql -XAtq -v ON_ERROR_STOP=1
"""


@pytest.fixture(scope="module")
def image() -> rootfs.Rootfs:
    return rootfs.ensure("18")


def query(image: rootfs.Rootfs, major: MajorVersion, sql: str) -> list[str]:
    return image.run(["bash", "-c", _START.format(bin_dir=major.bin_dir)], stdin=sql).splitlines()


@pytest.mark.parametrize("major", MAJOR_VERSIONS, ids=str)
def test_the_image_runs_each_version_as_its_record_describes(image: rootfs.Rootfs, major: MajorVersion) -> None:
    sql = """
        SELECT current_setting('server_version_num')::int / 10000;
        SELECT encode(pg_read_binary_file('pg_wal/' || pg_walfile_name(pg_current_wal_lsn()), 0, 2), 'hex');
        SELECT timestamptz '2026-07-01 12:00Z' AT TIME ZONE 'Europe/Berlin', 'ä' < 'b' COLLATE "de-x-icu";
        SET wal_compression = lz4; SET wal_compression = zstd;
        CREATE EXTENSION vector; CREATE EXTENSION pgcrypto; CREATE EXTENSION "uuid-ossp"; CREATE EXTENSION xml2;
        SELECT name FROM pg_available_extensions;
    """
    number, magic, local, *extensions = query(image, major, sql)
    assert int(number) == major.number
    assert int.from_bytes(bytes.fromhex(magic), "little") == major.wal_magic
    assert local == "2026-07-01 14:00:00|t"
    assert set(extensions) >= IMAGE_EXTENSIONS


@pytest.mark.parametrize("major", MAJOR_VERSIONS, ids=str)
def test_the_version_check_agrees_with_the_running_server(image: rootfs.Rootfs, major: MajorVersion) -> None:
    server, *rows = query(
        image, major, "SHOW server_version; SELECT name, default_version FROM pg_available_extensions"
    )
    outdated = find_outdated(server, dict(row.split("|") for row in rows))
    report = image.run(["/usr/local/bin/check-versions"])
    assert re.findall(rf"version {major}: (.*)", report) == list(map(str, outdated))
    assert major.number == 17 or {component.name for component in outdated} <= {"PostgreSQL"}


@pytest.mark.parametrize("major", MAJOR_VERSIONS, ids=str)
def test_the_extension_versions_of_earlier_images_still_work(image: rootfs.Rootfs, major: MajorVersion) -> None:
    vector_version = "0.8.0" if major.number == 17 else "0.8.1"
    sql = f"""
        CREATE EXTENSION vector VERSION '{vector_version}';
        CREATE TABLE t AS SELECT n, ARRAY[n, 1]::vector(2) AS v FROM generate_series(1, 99) n;
        CREATE INDEX ON t USING hnsw (v vector_l2_ops);
        SET enable_seqscan = off; SELECT n FROM t ORDER BY v <-> '[7,1]' LIMIT 1;
        CREATE EXTENSION pglogical VERSION '2.4.5';
        SELECT pglogical.create_node('a', 'dbname=postgres') > 0;
    """
    assert query(image, major, sql) == ["7", "t"]


def test_the_extensions_load_the_libpq_of_18(image: rootfs.Rootfs) -> None:
    (library,) = re.findall(r"libpq\S* => (\S+)", image.run(["ldd", "/usr/lib/postgresql/18/lib/pg_cron.so"]))
    assert image.run(["realpath", library]).startswith("/usr/lib/postgresql/18/")


def test_both_versions_create_every_extension() -> None:
    report = start_check.check("postgres-18", images.build(images.postgres_recipe("18")).name)
    assert re.findall(r"PostgreSQL (\d+)", report) == ["17", "18"]


def test_the_catalogue_is_that_of_the_image() -> None:
    assert generator.text("18") == (generator.FOLDER / "catalogue_18.py").read_text()


@pytest.fixture
def postgres_18(image: rootfs.Rootfs, source: Postgres, short_folder: Path, monkeypatch) -> Iterator[Postgres]:
    """An empty server of 18, with its programs first on PATH. The server `source` runs 17."""
    folder = short_folder / uuid.uuid4().hex[:6]
    folder.mkdir()
    install_tools(image.path, folder, "18")
    monkeypatch.setenv("PATH", str(folder), prepend=":")
    server = Postgres(folder / "server").create()
    yield server
    server.stop()


def run_job(image: rootfs.Rootfs, module: str, spec: JobSpec, folder: Path) -> Result:
    """Run a Job inside the image, where `folder` is /tmp/job."""
    (folder / "k").write_bytes(KEY.secret)
    for path in (folder, *folder.rglob("*")):
        shutil.chown(path, rootfs.UID, rootfs.GID)
    env = {
        "MATRIARCH_JOB": spec.to_json(),
        "MATRIARCH_KEY_FOLDER": "/tmp/job",
        "MATRIARCH_TERMINATION_LOG": "/tmp/job/result",
    }
    image.run(["python", "-m", module], binds={"/tmp/job": folder}, env=env, timeout=240)
    return Result.from_json((folder / "result").read_text())


def test_the_image_drills_and_recovers_backups_of_17(image: rootfs.Rootfs, source: Postgres, tmp_path: Path) -> None:
    store = local_store(tmp_path / "store")
    mounted_store = StoreSpec(local=LocalStore(path="/tmp/job/store"))
    physical = physical_backup(store, source)
    logical = make_backup(store, source)
    for name in ("drill", "volume"):
        (tmp_path / name).mkdir()
    for backup in (physical, logical):
        result = run_job(
            image, "matriarch.backup.job", drill_job_spec(mounted_store, Path("/tmp/job/drill"), backup), tmp_path
        )
        assert result.drill.backup_id == backup.body.id
    task = RecoverTask(
        backup=physical.body.file, restore_id=str(uuid.uuid4()), volume="/tmp/job/volume", moment=RecoveryTarget()
    )
    spec = JobSpec(task="recover", cluster=CLUSTER, store=mounted_store, keys=("k",), recover=task)
    result = run_job(image, "matriarch.backup.job", spec, tmp_path)
    assert result.recover.system_identifier != physical.body.origin.system_identifier
    assert (tmp_path / "volume/pgdata/PG_VERSION").read_text() == f"{physical.body.origin.major}\n"


def test_a_logical_backup_of_17_loads_into_18(source: Postgres, tmp_path: Path, request) -> None:
    store = local_store(tmp_path)
    make_backup(store, source)
    target = request.getfixturevalue("postgres_18")
    restore_backup(store, target)
    rows = "SELECT e::text FROM shop.everything e ORDER BY id"
    assert target.sql(rows, database="app") == source.sql(rows, database="app") != []


def test_a_backup_of_another_timescaledb_is_refused_and_not_called_damaged(
    tools: Path, short_folder: Path, tmp_path: Path, request
) -> None:
    def preload(server: Postgres) -> Postgres:
        server.sql("ALTER SYSTEM SET shared_preload_libraries = timescaledb")
        server.stop()
        return server.start()

    store = local_store(tmp_path)
    old = preload(Postgres(short_folder / "timescaledb").create())
    try:
        old.sql("CREATE DATABASE app")
        hypertable = "SELECT create_hypertable('t', by_range('n', 10))"
        old.sql("CREATE EXTENSION timescaledb", "CREATE TABLE t (n int)", hypertable, database="app")
        make_backup(store, old, servers=[old.server()])
    finally:
        old.stop()
    target = preload(request.getfixturevalue("postgres_18"))
    with pytest.raises(Refused, match="extension"):
        restore_backup(store, target)
    assert target.databases() == ["postgres"]


def test_the_main_extension_tests_pass_on_18(image: rootfs.Rootfs) -> None:
    """Their version is fixed when they are imported, so they need a process of their own."""
    extension_tests = "tests/postgres/backup/extensions/test_every_extension.py"
    databases = "tests/postgres/databases"
    tests = (
        f"{extension_tests}::test_every_extension_in_the_image_has_data",
        f"{extension_tests}::test_logical_restore[plain]",
        f"{extension_tests}::test_drill[physical]",
        f"{databases}/test_contents.py::test_the_owner_can_use_the_extensions_that_need_a_library",
    )
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *tests]
    result = subprocess.run(
        command, cwd=PROJECT, env=environment | {"TEST_POSTGRES": "18"}, capture_output=True, text=True, check=False
    )
    assert f"{len(tests)} passed" in result.stdout, result.stdout[-4000:] + result.stderr


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_the_new_kinds_of_columns_and_constraints_survive_a_logical_backup(
    postgres_18: Postgres, tmp_path: Path, monkeypatch, form: str
) -> None:
    monkeypatch.setattr(large_tables, "LEAST", 0)
    postgres_18.sql("CREATE DATABASE shop")
    postgres_18.sql(
        "CREATE TABLE t (id uuid DEFAULT uuidv7() PRIMARY KEY, twice int GENERATED ALWAYS AS (n * 2) VIRTUAL, n int)",
        "INSERT INTO t (n) SELECT nullif(g, 5) FROM generate_series(1, 1000) g",
        "ALTER TABLE t ADD CONSTRAINT later NOT NULL n NOT VALID",
        "ALTER TABLE t ADD CONSTRAINT small CHECK (n < 10) NOT ENFORCED",
        "ANALYZE",
        database="shop",
    )
    store = local_store(tmp_path)
    before = postgres_18.dump("shop")
    make_backup(store, postgres_18, servers=[postgres_18.server()], task={"form": form})
    postgres_18.sql("DROP DATABASE shop")
    restore_backup(store, postgres_18)
    assert postgres_18.dump("shop") == before


def test_a_copy_starts_with_more_replication_origins_than_the_default(postgres_18: Postgres, tmp_path: Path) -> None:
    postgres_18.stop()
    settings = postgres_18.folder / "data/postgresql.conf"
    before = settings.read_text()
    settings.write_text(f"{before}max_active_replication_origins = 20\n")
    postgres_18.start().sql(
        "SELECT pg_replication_origin_create('o' || g) FROM generate_series(1, 12) g",
        "SELECT pg_replication_origin_advance('o' || g, '1/0') FROM generate_series(1, 12) g",
    )
    settings.write_text(before)
    store = local_store(tmp_path)
    copy = postgres_18.folder.with_name("copy")
    physical_backup(store, postgres_18)
    copy.mkdir()
    physical_restore(store, copy / "data", alone=True)
    server = start_restored_server(copy)
    try:
        assert server.sql("SELECT count(*) FROM pg_replication_origin_status") == [(12,)]
    finally:
        server.stop()


async def test_a_slow_archiver_does_not_delay_a_switchover(image: rootfs.Rootfs, tmp_path: Path, monkeypatch) -> None:
    """Unlike on 17, the checkpointer and the I/O workers keep running until the archiver has exited."""
    box = make_box(image.path, tmp_path / "template", "18")
    try:
        await stop_is_final(box, monkeypatch, tmp_path)
    finally:
        await box.close()
