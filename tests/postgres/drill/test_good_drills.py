"""Drills of good backups pass, report their results and have no side effects."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from dev.servers.s3 import S3Server
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.jobs.drill_spec import DrillQuery
from matriarch.jobs.result import Result
from matriarch.repository.spec import StoreSpec
from matriarch.repository.stores.factory import open_store
from tests.postgres.backup.bed import Postgres, job_environment, local_store, make_backup, restore_backup
from tests.postgres.backup.commands import matriarch
from tests.postgres.backup.physbed import building_unlogged_index, physical_backup
from tests.postgres.drill.drillbed import (
    ArchivingServer,
    drill_job_spec,
    find_leftovers,
    list_objects,
    run_checked_drill,
    wait_until_it_writes,
)

pytestmark = pytest.mark.timeout(240)


def drill_query(name: str, sql: str, database: str = "app", expect: str | None = None) -> DrillQuery:
    return DrillQuery(name=name, sql=sql, database=database, expect=expect)


@pytest.mark.core
def test_logical_backup_is_loaded_compared_and_queried(store: StoreSpec, source: Postgres, tmp_path: Path) -> None:
    backup = make_backup(open_store(store), source)
    rows = source.sql("SELECT count(*) FROM shop.everything", database="app")[0][0]
    queries = (
        drill_query("rows", "SELECT count(*) FROM shop.everything;", expect=str(rows)),
        drill_query("there", "SELECT true"),
    )
    result = run_checked_drill(store, tmp_path / "drill", backup, queries=queries)
    assert result.ok, result.message
    details = result.drill
    assert details is not None
    assert (details.backup_id, details.databases, details.queries) == (backup.body.id, 2, 2)
    assert details.tables == backup.body.tables
    assert details.replay > 0
    assert details.checks > 0
    assert datetime.fromisoformat(details.newest_transaction) == datetime.fromisoformat(backup.body.started)
    assert details.age < 120


def test_restored_database_settings_do_not_fail_the_drill(store: StoreSpec, place: Path, tmp_path: Path) -> None:
    server = Postgres(place / "p").create()
    try:
        server.sql("CREATE DATABASE app")
        server.sql("CREATE TABLE t AS SELECT generate_series(1, 100000) AS i", "CREATE INDEX ON t (i)", database="app")
        server.sql(
            "ALTER DATABASE app SET statement_timeout = '1ms'",
            "ALTER DATABASE app SET default_transaction_read_only = on",
        )
        backups = (
            physical_backup(open_store(store), server),
            make_backup(open_store(store), server, servers=[server.server()]),
        )
    finally:
        server.stop()
    for backup in backups:
        result = run_checked_drill(store, tmp_path / "drill", backup)
        assert result.ok, result.message


def test_drill_preloads_the_libraries_that_extensions_need(store: StoreSpec, place: Path, tmp_path: Path) -> None:
    server = Postgres(place / "p").create()
    settings = server.folder / "data" / "postgresql.conf"
    before = settings.read_text()
    try:
        server.stop()
        settings.write_text(f"{before}shared_preload_libraries = 'pgaudit'\n")
        server.start()
        server.sql("CREATE DATABASE app")
        server.sql(
            "CREATE EXTENSION pgaudit",
            "CREATE EXTENSION pg_qualstats",
            "CREATE TABLE t AS SELECT 1 AS i",
            "ALTER DATABASE app SET pgaudit.log = 'all'",
            database="app",
        )
        backup = make_backup(open_store(store), server, servers=[server.server()])
        result = run_checked_drill(store, tmp_path / "drill", backup)
        assert result.ok, result.message

        # A restore into a server without the library is refused before it changes anything.
        server.stop()
        settings.write_text(before)
        server.start()
        with pytest.raises(Refused, match="app has the extension pgaudit") as error:
            restore_backup(open_store(store), server, mode="in-place")
        assert error.value.reason == Reason.BAD_SPEC
    finally:
        server.stop()


@pytest.fixture
def archived(place: Path, s3server: S3Server, tmp_path: Path) -> Iterator[ArchivingServer]:
    """A source whose settings, catalog and clients would keep a naive copy from starting, or cause side effects."""
    archived = ArchivingServer(
        place,
        s3server,
        tmp_path / "credentials",
        tmp_path.name,
        "wal_level = logical",
        "max_connections = 150",
        "max_prepared_transactions = 90",
        "max_replication_slots = 20",
    )
    try:
        yield archived
    finally:
        archived.stop()


def test_physical_backup_is_restored_and_all_wal_is_replayed(archived: ArchivingServer, tmp_path: Path) -> None:
    server = archived.postgres
    server.sql(
        "CREATE TABLE marks (n int PRIMARY KEY)",
        "CREATE TABLE other (n int)",
        "CREATE PUBLICATION p FOR TABLE other",
        "SELECT pg_create_logical_replication_slot('of_the_source', 'pgoutput')",
        f"CREATE SUBSCRIPTION s CONNECTION 'host={server.folder} user=postgres dbname=postgres' PUBLICATION p "
        "WITH (connect = false, slot_name = 'of_the_source')",
        "CREATE FUNCTION no() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN "
        f"IF current_setting('data_directory') <> '{server.folder}/data' THEN RAISE 'not here'; END IF; END $$",
        "CREATE EVENT TRIGGER greeting ON login EXECUTE FUNCTION no()",
        "ALTER SYSTEM SET shared_preload_libraries = 'no_such_library'",  # the source is not restarted after this
    )
    server.sql("BEGIN", "INSERT INTO marks VALUES (-1)", "PREPARE TRANSACTION 'left over'")
    with building_unlogged_index(server, tmp_path / "built"):
        backup = archived.backup()
    server.sql("INSERT INTO marks SELECT generate_series(1, 5000)", "ALTER SUBSCRIPTION s ENABLE")
    server.sql("INSERT INTO marks VALUES (5001)")
    (commit,) = server.sql("SELECT pg_xact_commit_timestamp(xmin) FROM marks WHERE n = 5001")[0]
    end = archived.switch()
    queries = (
        drill_query("all", "SELECT count(*) FROM marks", "postgres", "5001"),
        drill_query(
            "alone",
            "SELECT current_setting('listen_addresses') = '' AND current_setting('archive_mode') = 'off'"
            " AND current_setting('shared_preload_libraries') = ''",
            "postgres",
        ),
        drill_query(
            "nothing-goes-out",
            "SELECT count(*) = 0 FROM pg_stat_activity WHERE backend_type LIKE 'logical repl%'",
            "postgres",
        ),
        drill_query("subscribed", "SELECT subenabled FROM pg_subscription", "postgres"),
    )
    result = run_checked_drill(
        archived.spec,
        tmp_path / "drill",
        backup,
        archive=True,
        archived_to=end,
        queries=queries,
        amcheck="heapallindexed",
    )
    assert result.ok, result.message
    details = result.drill
    assert details is not None
    assert datetime.fromisoformat(details.newest_transaction) >= commit - timedelta(milliseconds=1)
    assert details.tables == 3
    assert details.timeline == 2
    assert details.download > 0
    assert details.replay > 0
    # Without the archive, only the backup's own data is restored.
    result = run_checked_drill(
        archived.spec, tmp_path / "drill", backup, queries=(drill_query("none", queries[0].sql, "postgres", "0"),)
    )
    assert result.ok, result.message


def test_a_stop_at_any_moment_leaves_nothing(store: StoreSpec, source: Postgres, tmp_path: Path) -> None:
    backup = make_backup(open_store(store), source)
    before = list_objects(open_store(store))
    folder = tmp_path / "drill"
    folder.mkdir()
    environment = job_environment(drill_job_spec(store, folder, backup), tmp_path)
    for pause in (0.0, 0.5, 1.5, 3.0):
        process = subprocess.Popen([sys.executable, "-m", "matriarch.backup.job"], env=environment)
        wait_until_it_writes(folder)
        time.sleep(pause)
        process.send_signal(signal.SIGTERM)
        code = process.wait(60)
        result = Result.from_json((tmp_path / "termination-log").read_text())
        assert (code, result.reason) in ((143, Reason.CANCELLED), (0, Reason.COMPLETED)), result
        assert find_leftovers(folder) == []
    assert list_objects(open_store(store)) == before


def test_timeout_names_the_step_that_was_running(store: StoreSpec, source: Postgres, tmp_path: Path) -> None:
    backup = make_backup(open_store(store), source)
    result = run_checked_drill(store, tmp_path / "drill", backup, timeout=0.5)
    assert (result.ok, result.reason, result.retryable) == (False, Reason.TIMED_OUT, False)
    assert " s in step " in result.message


def test_cli_runs_a_drill_with_local_programs(source: Postgres, tmp_path: Path) -> None:
    place = tmp_path / "store"
    backup = make_backup(local_store(place), source)
    work_folder = tmp_path / "room"
    work_folder.mkdir()
    options = ("--store", str(place), "--scratch", str(work_folder))
    output = matriarch("drill", *options, "--query", "SELECT 'app' = current_database()")
    assert backup.body.file in output
    assert "1 query found no fault" in output
    output = matriarch("drill", *options, "--query", "SELECT false", code=1)
    assert "Query 1 failed" in output
    assert find_leftovers(work_folder) == []
    assert "SCHEDULE" in matriarch("drill", "nightly", "--store", str(place), code=2)
