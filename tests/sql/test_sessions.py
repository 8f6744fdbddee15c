"""Session settings behind proxies, and servers that limit what a session can do."""

import contextlib
import sqlite3

import pytest

from tests.sql.command import matriarch
from tests.sql.proxy import FORWARDED


@pytest.mark.parametrize("route", FORWARDED)
def test_a_migration_stays_in_the_schema_of_its_url(source, tmp_path):
    source.create_database()
    source.sql("CREATE SCHEMA staging")
    (tmp_path / "1_tables").mkdir()
    (tmp_path / "1_tables/migration.sql").write_text("CREATE TABLE a (); RESET ALL; CREATE TABLE b ();")
    matriarch("migrate", "deploy", "--url", f"{source.url()}?schema=staging", "--migrations", tmp_path, "--no-backup")
    assert source.names("relkind = 'r'") == ["staging.a", "staging.b"]


def test_a_backup_needs_no_wal_position(source, tmp_path):
    source.create_database()
    source.sql("REVOKE ALL ON FUNCTION pg_current_wal_insert_lsn FROM PUBLIC", "postgres")
    assert matriarch("backup", "--url", source.url(), "--store", tmp_path)["snapshotLsn"] == "0/0"


def test_a_move_outlasts_the_transaction_timeout(target, tmp_path):
    target.create_database()
    target.sql("CREATE TABLE t (id int PRIMARY KEY CHECK (pg_sleep(1.2) IS NOT NULL))")
    target.sql("ALTER DATABASE shop SET transaction_timeout = '1s'")
    with contextlib.closing(sqlite3.connect(tmp_path / "app.db")) as file:
        file.executescript("CREATE TABLE t (id integer PRIMARY KEY); INSERT INTO t VALUES (1)")
    matriarch("move", "--from", f"file:{tmp_path}/app.db", "--to", target.url())
    assert target.sql("TABLE t") == ["1"]
