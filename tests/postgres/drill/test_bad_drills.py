"""The drill of a faulty backup fails and reports the cause."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.drill import checks
from matriarch.backup.postgresql.drill.server import TemporaryServer
from matriarch.backup.postgresql.load.request import RestoreRequest
from matriarch.backup.postgresql.load.restore import restore
from matriarch.backup.postgresql.recovery.backup_choice import choose_backup
from matriarch.backup.postgresql.wal_archive.restorable import ArchiveReader
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import Depth
from matriarch.decide.restore.pitr import LATEST
from matriarch.jobs.drill_spec import ALLOW_EMPTY_VARIABLE, DrillQuery
from matriarch.jobs.result import Result
from matriarch.jobs.spec import RestoreTask
from matriarch.repository import catalog, failed_checks
from matriarch.repository.manifest import OpenedManifest
from matriarch.repository.spec import LocalStore, StoreSpec
from matriarch.repository.stores.base import Store
from matriarch.repository.stores.factory import open_store
from tests.postgres.backup.bed import KEY, Postgres, in_loop, local_store, make_backup
from tests.postgres.backup.physbed import physical_backup
from tests.postgres.drill.drillbed import ArchivingServer, run_checked_drill

pytestmark = pytest.mark.timeout(240)


def assert_refused(result: Result, reason: Reason, *texts: str) -> None:
    assert (result.ok, result.reason, result.retryable) == (False, reason, False), result.message
    for text in texts:
        assert text in result.message


def failed_depth(store: StoreSpec, backup: OpenedManifest) -> Depth | None:
    failure = failed_checks.read_failure(open_store(store), backup.manifest)
    return failure and failure.depth


def flip_bit(path: Path) -> None:
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 0x10
    path.write_bytes(data)


@pytest.fixture
def folder_store(tmp_path: Path) -> StoreSpec:
    (tmp_path / "store").mkdir()
    return StoreSpec(local=LocalStore(path=str(tmp_path / "store")))


def test_damaged_or_missing_dump_fails_the_drill(folder_store: StoreSpec, source: Postgres, tmp_path: Path) -> None:
    backup = make_backup(open_store(folder_store), source)
    path = tmp_path / "store" / backup.body.object.path
    flip_bit(path)
    assert_refused(run_checked_drill(folder_store, tmp_path / "drill", backup), Reason.OBJECT_CORRUPT, path.name)
    assert failed_depth(folder_store, backup) is Depth.READ
    path.unlink()
    assert_refused(run_checked_drill(folder_store, tmp_path / "drill", backup), Reason.OBJECT_MISSING, path.name)


def test_damaged_or_deleted_physical_backup_fails_the_drill(
    folder_store: StoreSpec, source: Postgres, tmp_path: Path
) -> None:
    store = open_store(folder_store)
    backup = physical_backup(store, source)
    pack = max((tmp_path / "store" / "physical" / backup.body.id).glob("*.pack.*"), key=lambda p: p.stat().st_size)
    flip_bit(pack)
    assert_refused(run_checked_drill(folder_store, tmp_path / "drill", backup), Reason.OBJECT_CORRUPT, pack.name)
    second_result = run_checked_drill(folder_store, tmp_path / "drill", backup, manifest_sha256="0" * 64)
    assert_refused(second_result, Reason.MANIFEST_CORRUPT, "altered or rolled back")
    catalog.delete_backup(store, backup.manifest)
    make_backup(store, source)  # the drill must not use this backup instead
    assert_refused(run_checked_drill(folder_store, tmp_path / "drill", backup), Reason.BACKUP_NOT_FOUND)


def test_empty_backup_fails_the_drill(
    folder_store: StoreSpec, place: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It restores without errors, but contains no data."""
    server = Postgres(place / "p").create()
    store = open_store(folder_store)
    try:
        server.sql("CREATE DATABASE app")
        empty_message = "the server was empty"
        backup = make_backup(store, server, servers=[server.server()])
        assert_refused(run_checked_drill(folder_store, tmp_path / "drill", backup), Reason.EMPTY_BACKUP, empty_message)
        backup = physical_backup(store, server)
        assert_refused(run_checked_drill(folder_store, tmp_path / "drill", backup), Reason.EMPTY_BACKUP, empty_message)
        with monkeypatch.context() as new_cluster:
            new_cluster.setenv(ALLOW_EMPTY_VARIABLE, "1")
            for empty in (backup, make_backup(store, server, servers=[server.server()])):
                drill_result = run_checked_drill(folder_store, tmp_path / "drill", empty)
                assert drill_result.ok, drill_result.message
        server.sql("CREATE TABLE t AS SELECT 1 AS i", database="app")
        for backup in (physical_backup(store, server), make_backup(store, server, servers=[server.server()])):
            drill_result = run_checked_drill(folder_store, tmp_path / "drill", backup)
            assert drill_result.ok, drill_result.message
    finally:
        server.stop()


def test_index_inconsistent_with_its_table_fails_heapallindexed(
    folder_store: StoreSpec, place: Path, tmp_path: Path
) -> None:
    """Checksums cannot detect this: the pages are intact, but their content is wrong."""
    server = Postgres(place / "p").create()
    try:
        server.sql(
            "CREATE FUNCTION f(i int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT i'",
            "CREATE TABLE t AS SELECT generate_series(1, 100) AS i",
            "CREATE INDEX ON t (f(i))",
            "CREATE OR REPLACE FUNCTION f(i int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT -i'",
        )
        backup = physical_backup(open_store(folder_store), server)
    finally:
        server.stop()
    result = run_checked_drill(folder_store, tmp_path / "drill", backup, amcheck="heapallindexed")
    assert_refused(result, Reason.VERIFICATION_FAILED, "pg_amcheck", "t_f_idx")
    assert run_checked_drill(folder_store, tmp_path / "drill", backup).ok
    assert failed_depth(folder_store, backup) is Depth.HEAPALLINDEXED


def test_a_dump_that_does_not_load_is_not_restored_as_the_newest(
    folder_store: StoreSpec, place: Path, tmp_path: Path
) -> None:
    server = Postgres(place / "p").create()
    store = open_store(folder_store)
    try:
        server.sql("CREATE DATABASE app")
        server.sql(
            "CREATE FUNCTION f(i int) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT true'",
            "CREATE TABLE t (i int CHECK (f(i)))",
            "INSERT INTO t VALUES (1)",
            "CREATE OR REPLACE FUNCTION f(i int) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT false'",
            database="app",
        )
        backup = make_backup(store, server, servers=[server.server()])
        assert_refused(run_checked_drill(folder_store, tmp_path / "drill", backup), Reason.RESTORE_FAILED)
        assert failed_depth(folder_store, backup) is Depth.RESTORE
        task = RestoreTask(backup="latest", mode="in-place", restore_id="r")
        with pytest.raises(Refused) as refusal:
            in_loop(restore(RestoreRequest(store=store, servers=[server.server()], keys=(KEY,), task=task)))
        assert refusal.value.reason == Reason.RESTORE_FAILED
    finally:
        server.stop()


@pytest.fixture
def archived(place: Path, s3server: S3Server, tmp_path: Path) -> Iterator[ArchivingServer]:
    archived = ArchivingServer(place, s3server, tmp_path / "credentials", tmp_path.name)
    try:
        yield archived
    finally:
        archived.stop()


def read_object(store: Store, key: str) -> bytes:
    with store.read(key) as pieces:
        return b"".join(bytes(p) for p in pieces)


def test_an_earlier_base_backup_replaces_a_damaged_one_if_wal_connects_them(
    archived: ArchivingServer, tmp_path: Path
) -> None:
    store = archived.store
    archived.postgres.sql("CREATE TABLE marks (n int)")
    first = archived.backup()
    second = archived.backup()
    archived.postgres.sql("INSERT INTO marks VALUES (1)")
    archived.switch()
    archived.stop()

    def chosen() -> str:
        return choose_backup(store, (KEY,), LATEST, ArchiveReader(store, (KEY,)).since)[0].body.id

    key = next(e.key for e in store.list(f"physical/{second.body.id}") if ".pack." in e.key)
    intact = read_object(store, key)
    store.put(key, intact[:-1] + bytes([intact[-1] ^ 1]))
    assert chosen() == second.body.id
    assert_refused(run_checked_drill(archived.spec, tmp_path / "drill", second), Reason.OBJECT_CORRUPT)
    assert chosen() == first.body.id
    for segment in archived.segments():
        store.delete(archived.key(segment))
    assert chosen() == second.body.id  # the first one alone would lose writes
    store.put(key, intact)
    assert run_checked_drill(archived.spec, tmp_path / "drill", second).ok
    assert failed_depth(archived.spec, second) is None


def test_missing_or_damaged_wal_fails_the_drill(archived: ArchivingServer, tmp_path: Path) -> None:
    server = archived.postgres
    store = archived.store
    folder = tmp_path / "drill"
    server.sql("CREATE TABLE marks (n int)")
    backup: OpenedManifest = archived.backup()
    ends = []
    for n in range(4):
        server.sql(f"INSERT INTO marks VALUES ({n})")
        ends.append(archived.switch())
    archived.stop()
    queries = (DrillQuery(name="all", sql="SELECT count(*) FROM marks", database="postgres", expect="4"),)
    good = run_checked_drill(archived.spec, folder, backup, archive=True, archived_to=ends[-1], queries=queries)
    assert good.ok, good.message

    middle = archived.key(archived.segments()[-2])
    last = archived.key(archived.segments()[-1])
    original = read_object(store, middle)
    store.delete(middle)
    name = middle.rpartition("/")[2].partition(".")[0]
    assert_refused(run_checked_drill(archived.spec, folder, backup, archive=True), Reason.WAL_MISSING, name)

    damaged = bytearray(original)
    damaged[len(damaged) // 2] ^= 0x10
    store.put(middle, bytes(damaged), if_absent=True)
    assert_refused(run_checked_drill(archived.spec, folder, backup, archive=True), Reason.OBJECT_CORRUPT, name)
    assert failed_depth(archived.spec, backup) is None
    store.delete(middle)
    store.put(middle, original, if_absent=True)

    # No later file reveals that the last segment is missing, but the cluster knows how far it has archived.
    store.delete(last)
    name = last.rpartition("/")[2].partition(".")[0]
    assert_refused(
        run_checked_drill(archived.spec, folder, backup, archive=True, archived_to=ends[-1]),
        Reason.WAL_MISSING,
        name,
        ends[-1],
    )
    short = (DrillQuery(name="all", sql="SELECT count(*) FROM marks", database="postgres", expect="3"),)
    good = run_checked_drill(archived.spec, folder, backup, archive=True, archived_to=ends[-2], queries=short)
    assert good.ok, good.message


@pytest.fixture(scope="module")
def instance(tools: Path, short_folder: Path) -> Iterator[TemporaryServer]:
    place = TemporaryServer(short_folder / "throwaway", short_folder / "sockets", short_folder / "throwaway" / "data")
    place.folder.mkdir()
    place.sockets.mkdir(exist_ok=True)
    in_loop(place.create())
    in_loop(place.start())
    try:
        server = Postgres(place.sockets)
        server.sql(
            "CREATE DATABASE app",
            "REVOKE CONNECT ON DATABASE app FROM PUBLIC",
            "ALTER DATABASE app SET search_path = shop",
            "ALTER DATABASE app SET statement_timeout = 0",
            "ALTER DATABASE app CONNECTION LIMIT 0",
        )
        server.sql(
            "CREATE SCHEMA shop",
            "CREATE TABLE shop.t AS SELECT generate_series(1, 3) AS i",
            "ALTER TABLE shop.t ENABLE ROW LEVEL SECURITY",
            database="app",
        )
        yield place
    finally:
        place.stop()
        shutil.rmtree(place.folder)


@pytest.mark.parametrize(
    ("sql", "expect"),
    [
        ("SELECT true", None),
        ("SELECT i > 0 FROM t", None),
        ("SELECT * FROM shop.t WHERE i > 5", None),
        ("SHOW server_version", None),
        ("SELECT generate_series(1, 100000)", None),
        ("SELECT count(*) FROM t -- all of them", "3"),
        ("WITH a AS (SELECT max(i) AS m FROM t) SELECT m FROM a;", "3"),
        ("VALUES ('a;b')", "a;b"),
        ("SELECT i = 3 FROM t ORDER BY i DESC LIMIT 1", "true"),
    ],
)
def test_query_with_the_expected_result_passes(instance: TemporaryServer, sql: str, expect: str | None) -> None:
    in_loop(checks.run_queries(instance, [DrillQuery(name="it", sql=sql, database="app", expect=expect)]))


@pytest.mark.parametrize(
    ("sql", "expect", "expected_error"),
    [
        ("SELECT false", None, "it returned false instead of true"),
        ("SELECT null::bool", None, "it returned nothing instead of true"),
        ("SELECT i < 3 FROM t", None, "it returned false instead of true"),
        ("SELECT true FROM t WHERE i > 5", None, "it returned no row instead of true"),
        ("SELECT count(*) FROM t", "4", "it returned '3' instead of '4'"),
        ("SELECT i FROM t WHERE i > 5", "4", "it returned nothing instead of '4'"),
        ("SELECT i FROM t", "1", "more than one row"),
        ("SELECT * FROM gone", None, "gone"),
        ("SELECT 1/0", None, "division by zero"),
        ("SELECT pg_sleep(20)", None, "statement timeout"),
        ("SELECT true; DROP TABLE t", None, "cannot insert multiple commands"),
        ("SELECT true) FROM t; COMMIT; DROP TABLE t; SELECT (true", "true", "cannot insert multiple commands"),
        ("COMMIT", None, None),
        ("SET statement_timeout = 0", None, None),
        ("DELETE FROM t", None, "read-only"),
        ("CREATE TABLE shop.u (i int)", None, "read-only"),
        ("CREATE TEMP TABLE u AS SELECT 1", None, "read-only"),
        ("COPY t TO PROGRAM 'touch /tmp/drilled'", None, "permission denied"),
        ("SELECT pg_read_file('postgresql.conf')", None, "permission denied"),
        ("SET ROLE postgres", None, "permission denied"),
        ("SELECT rolpassword FROM pg_authid", None, None),
    ],
)
def test_failing_or_forbidden_query_is_reported(
    instance: TemporaryServer, sql: str, expect: str | None, expected_error: str | None
) -> None:
    query = DrillQuery(name="it", sql=sql, database="app", expect=expect, timeout=1.0)
    if expected_error is None:  # harmless: effects end with the session, and pg_read_all_data covers the catalog
        in_loop(checks.run_queries(instance, [query]))
        return
    with pytest.raises(Refused) as error:
        in_loop(checks.run_queries(instance, [query]))
    assert error.value.reason == Reason.QUERY_FAILED
    assert "Query it failed" in str(error.value)
    assert expected_error in str(error.value)
    assert Postgres(instance.sockets).sql("SELECT count(*) FROM shop.t", database="app") == [(3,)]


def test_query_on_a_missing_database_is_refused(instance: TemporaryServer) -> None:
    query = DrillQuery(name="it", sql="SELECT 1", database="ap")
    with pytest.raises(Refused, match="has no database ap"):
        in_loop(checks.run_queries(instance, [query]))


def test_drill_refuses_an_unencrypted_backup_without_showing_the_key(
    folder_store: StoreSpec, source: Postgres, tmp_path: Path
) -> None:
    backup = make_backup(local_store(tmp_path / "store"), source, key=None)
    result = run_checked_drill(folder_store, tmp_path / "drill", backup)
    assert_refused(result, Reason.UNENCRYPTED)
    assert KEY.secret.hex() not in result.to_json()
