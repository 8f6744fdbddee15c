"""Scratch space, locks and deadlines of temporary servers, with the limits scaled down."""

import pytest

from matriarch.common.errors import Refused
from matriarch.jobs.drill_spec import DrillQuery
from matriarch.repository.stores.factory import open_store
from tests.postgres.backup.bed import Postgres, make_backup
from tests.postgres.backup.physbed import physical_backup, physical_restore
from tests.postgres.drill.drillbed import run_checked_drill
from tests.support.small_disk import leave_free, small_disk, staying_free

pytestmark = [pytest.mark.timeout(400), pytest.mark.parametrize("store", ["local"], indirect=True)]
METHODS = pytest.mark.parametrize("back_up", [make_backup, physical_backup])


@pytest.fixture
def server(place):
    server = Postgres(place / "limits").create()
    try:
        server.sql("ALTER SYSTEM SET max_locks_per_transaction = 1000", "ALTER SYSTEM SET max_connections = 60")
        server.stop()
        server.start()
        server.sql("CREATE DATABASE app", "CREATE ROLE matriarch_backup LOGIN SUPERUSER")
        server.sql("CREATE TABLE t AS SELECT generate_series(1, 10000) AS i", database="app")
        yield server
    finally:
        server.stop()


@METHODS
def test_too_little_scratch_space_is_refused_with_the_field(store, server, tmp_path, monkeypatch, back_up):
    backup = back_up(open_store(store), server)
    monkeypatch.setenv("MATRIARCH_SCRATCH_BYTES", "1000")
    monkeypatch.setenv("MATRIARCH_SCRATCH_FIELD", "spec.drill.storage")
    result = run_checked_drill(store, tmp_path / "drill", backup)
    assert (result.reason, result.retryable) == ("NoRoom", False)
    assert "spec.drill.storage.size" in result.message


@METHODS
def test_drill_stops_while_the_reserve_is_left(store, server, tmp_path, back_up):
    """The size of a logical backup does not show how large its indexes become."""
    rows = "CREATE TABLE wide AS SELECT generate_series(1, 400000) AS i"
    server.sql(rows, *["CREATE INDEX ON wide (i)"] * 16, database="app")
    backup = back_up(open_store(store), server)
    with small_disk(tmp_path / "drill", 2000) as disk:  # Its reserve is 100 MiB.
        filler = leave_free(disk, 250)
        scratch = disk / "scratch"
        with staying_free(disk, 50):
            result = run_checked_drill(store, scratch, backup)
        assert (result.reason, result.retryable) == ("NoRoom", False)
        assert not list(open_store(store).list("checks"))
        filler.unlink()
        assert run_checked_drill(store, scratch, backup).ok


def test_restore_into_a_directory_may_fill_only_an_empty_disk(store, server, tmp_path):
    backup = physical_backup(open_store(store), server)
    megabytes = backup.body.restored_size // (1 << 20) + 4
    with small_disk(tmp_path / "shared", 2000) as disk:
        leave_free(disk, megabytes)
        with pytest.raises(Refused) as refused:
            physical_restore(open_store(store), disk / "new/data", alone=True)
    assert refused.value.reason == "NoRoom"
    with small_disk(tmp_path / "empty", megabytes) as disk:
        physical_restore(open_store(store), disk / "data", alone=True)
        assert (disk / "data/PG_VERSION").exists()


@METHODS
def test_the_copy_has_the_locks_and_connections_of_its_source(store, server, tmp_path, back_up):
    locks = "SELECT count(pg_advisory_xact_lock(n)) > 0 FROM generate_series(1, 60000) n"
    connections = "SELECT current_setting('max_connections')::int >= 60"
    queries = tuple(DrillQuery(name="limit", sql=sql, database="app") for sql in (locks, connections))
    result = run_checked_drill(store, tmp_path / "drill", back_up(open_store(store), server), queries=queries)
    assert result.ok, result.message


def test_a_job_that_stalls_ends_itself(store, server, tmp_path, monkeypatch):
    backup = physical_backup(open_store(store), server)
    monkeypatch.setenv("MATRIARCH_STALL_SECONDS", "3")
    query = DrillQuery(name="hangs", sql="SELECT pg_sleep(20)", database="app")
    result = run_checked_drill(store, tmp_path / "drill", backup, queries=(query,))
    assert (result.reason, result.retryable) == ("TimedOut", False)


def test_the_files_of_a_temporary_copy_are_not_downloaded_without_space(store, server, tmp_path, monkeypatch):
    physical_backup(open_store(store), server)
    monkeypatch.setenv("MATRIARCH_SCRATCH_BYTES", "1000")
    with pytest.raises(Refused, match="--scratch"):
        physical_restore(open_store(store), tmp_path / "copy", temporary=True)
    assert not (tmp_path / "copy").exists()
