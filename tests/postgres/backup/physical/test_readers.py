"""The two ways to read a data directory, and the faults that only a connection can have."""

import os
import signal
import threading

import pytest

from matriarch.backup.postgresql.basebackup import backup as engine
from matriarch.backup.postgresql.basebackup.files import connection
from matriarch.backup.postgresql.basebackup.files.connection import ConnectionDirectory
from matriarch.common.architecture import process_architecture
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.sql.server import Server
from tests.compat.release import LATEST, Checkout
from tests.postgres.backup.bed import KEY, Postgres, keys_in
from tests.postgres.backup.physbed import physical_backup, physical_restore, start_restored_server
from tests.postgres.backup.timing import wait_for

ROWS = "SELECT count(*), sum(n) FROM t"
READERS = "SELECT pid FROM pg_stat_activity WHERE query ~ 'pg_(ls_dir|read_binary_file)' AND pid <> pg_backend_pid()"


@pytest.fixture
def server(tools, workdir):
    server = Postgres(workdir / "server").create()
    server.sql("ALTER SYSTEM SET summarize_wal = on", "SELECT pg_reload_conf()")
    server.sql(
        "CREATE TABLE t WITH (fillfactor = 10, autovacuum_enabled = off) AS "
        "SELECT id, 0 AS n, repeat('x', 500) FROM generate_series(1, 4000) id",  # one row in each page
        "VACUUM t",
    )
    yield server
    server.stop()


def after_the_walk(monkeypatch, action):
    walk = engine.walk

    def walk_and_act(*arguments):
        tree = walk(*arguments)
        action()
        return tree

    monkeypatch.setattr(engine, "walk", walk_and_act)


def restored_rows(folder):
    restored = start_restored_server(folder)
    try:
        return restored.sql(ROWS)
    finally:
        restored.stop()


def test_the_previous_release_restores_a_chain_from_both_readers(reader, server, store, workdir, tmp_path):
    pgdata = server.folder / "data"
    full = physical_backup(store, server)
    server.sql("UPDATE t SET n = 1 WHERE id % 100 = 0")
    increment = physical_backup(store, server, max_increments=6, pgdata=pgdata if reader == "connection" else None)
    assert increment.body.parent == full.body.id
    assert full.manifest.architecture == process_architecture()

    (tmp_path / "release").mkdir()
    release = Checkout(LATEST.check_out(tmp_path / "release"))
    key = {"BACKUP_ENCRYPTION_KEY": KEY.secret.hex()}
    release.output("restore", "--store", tmp_path / "store", "--to-directory", workdir / "new" / "data", env=key)

    assert restored_rows(workdir / "new") == [(4000, 40)]


def test_files_that_change_after_the_walk_are_restored_whole(reader, server, store, workdir, monkeypatch):
    server.sql("CREATE TABLE dropped AS TABLE t")

    def change_files():
        server.sql("ALTER SYSTEM SET work_mem = '77MB'", "DROP TABLE dropped", "DELETE FROM t WHERE id > 1000")
        server.sql("VACUUM t", "INSERT INTO t VALUES (0, 5)", "CHECKPOINT")

    after_the_walk(monkeypatch, change_files)
    physical_backup(store, server)
    physical_restore(store, workdir / "new" / "data")

    assert "work_mem = '77MB'" in (workdir / "new" / "data" / "postgresql.auto.conf").read_text()
    assert restored_rows(workdir / "new") == [(1001, 5)]


def test_fifo_lost_and_found_and_linked_pg_wal_do_not_disturb_a_backup(reader, server, store, workdir):
    pgdata = server.folder / "data"
    server.stop()
    (pgdata / "pg_wal").rename(workdir / "wal")
    (pgdata / "pg_wal").symlink_to(workdir / "wal")
    os.mkfifo(pgdata / "pipe")
    (pgdata / "lost+found").mkdir(mode=0o000)
    server.start()

    physical_backup(store, server)
    physical_restore(store, workdir / "new" / "data")

    assert restored_rows(workdir / "new") == [(4000, 0)]


def test_small_files_and_scattered_pages_share_queries(server, store, monkeypatch):
    queries = []
    submit = ConnectionDirectory._submit_read

    def counting(self, batch):
        queries.append(batch)
        return submit(self, batch)

    def count_queries(**options):
        queries.clear()
        physical_backup(store, server, **options)
        return len(queries)

    monkeypatch.setattr(ConnectionDirectory, "_submit_read", counting)
    assert count_queries() < 80  # about 1,000 files and 70 MiB
    server.sql("UPDATE t SET n = 1 WHERE id % 20 = 0")
    for_200_pages = count_queries(max_increments=6)
    server.sql("UPDATE t SET n = 2 WHERE id % 2 = 0")
    for_2000_pages = count_queries(max_increments=6)

    assert sum(map(len, queries)) > 2000
    assert for_2000_pages - for_200_pages < 20


def test_refusal_prints_the_sql_for_a_login_that_can_back_up_a_standby(server, store, workdir):
    server.sql("CREATE ROLE shop LOGIN")
    with pytest.raises(Refused) as refusal:
        physical_backup(store, server, server=server.server("shop"))
    assert refusal.value.reason == Reason.PERMISSION_DENIED
    assert keys_in(store) == []

    server.sql(*(line for line in str(refusal.value).splitlines() if line.endswith(";")))
    standby = server.clone(workdir / "standby")
    try:
        full = physical_backup(store, server, server=server.server("physical_backup"))
        server.sql("CHECKPOINT")
        wait_for(standby, server)
        increment = physical_backup(store, standby, server=standby.server("physical_backup"), max_increments=6)
    finally:
        standby.stop()
    assert increment.body.parent == full.body.id


def test_address_that_leads_to_a_second_server_fails_the_backup(server, store, workdir, monkeypatch):
    standby = server.clone(workdir / "standby")
    address = workdir / "balancer"
    address.symlink_to(server.folder)

    def redirect():
        address.unlink()
        address.symlink_to(standby.folder)
        server.sql(f"SELECT pg_terminate_backend(pid, 10000) FROM ({READERS}) readers")

    after_the_walk(monkeypatch, redirect)
    try:
        with pytest.raises(Unavailable, match="several servers") as error:
            physical_backup(store, server, server=Server.from_url(f"postgresql://postgres@/postgres?host={address}"))
    finally:
        standby.stop()
    assert error.value.reason == Reason.SOURCE_CHANGED
    assert keys_in(store, "physical", "manifests") == []


def test_terminated_reader_is_replaced(server, store, workdir, monkeypatch):
    def terminate():
        assert server.sql(f"SELECT pg_terminate_backend(pid, 10000) FROM ({READERS}) readers")

    after_the_walk(monkeypatch, terminate)
    physical_backup(store, server)
    physical_restore(store, workdir / "new" / "data")

    assert restored_rows(workdir / "new") == [(4000, 0)]


def test_stopped_server_fails_the_backup(server, store, monkeypatch):
    after_the_walk(monkeypatch, server.stop)
    with pytest.raises(Unavailable):
        physical_backup(store, server)
    assert keys_in(store, "physical", "manifests") == []


@pytest.mark.parametrize("reason", [Reason.CANCELLED, Reason.SOURCE_CHANGED, Reason.SOURCE_UNAVAILABLE])
def test_read_that_hangs_ends_on_a_stop_a_lost_session_or_a_timeout(server, store, monkeypatch, reason):
    stop = StopFlag()
    frozen = []

    def freeze():
        for (pid,) in server.sql(READERS):
            os.kill(pid, signal.SIGSTOP)
            frozen.append(pid)
        if reason == Reason.CANCELLED:
            threading.Timer(1, stop.set).start()
        elif reason == Reason.SOURCE_CHANGED:
            terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name ~ 'backup'"
            threading.Timer(1, server.sql, [terminate]).start()
        else:
            monkeypatch.setattr(connection, "QUERY_SECONDS", 1)

    after_the_walk(monkeypatch, freeze)
    try:
        with pytest.raises(Unavailable) as error:
            physical_backup(store, server, stop=stop)
    finally:
        for pid in frozen:
            os.kill(pid, signal.SIGCONT)
    assert error.value.reason == reason
    assert keys_in(store, "physical", "manifests") == []


def test_file_name_that_is_not_utf8_is_named(server, store):
    (server.folder / "data" / os.fsdecode(b"caf\xe9")).touch()
    with pytest.raises(Unavailable, match=r"caf.*UTF-8"):
        physical_backup(store, server)
