"""Session settings behind proxies, and servers that limit what a session can do."""

import contextlib
import re
import sqlite3

import pytest

from dev.host import PROJECT
from matriarch.postgres.temporary_login import create_login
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
    matriarch("move", "--url", f"file:{tmp_path}/app.db", "--to", target.url())
    assert target.sql("TABLE t") == ["1"]


@pytest.mark.parametrize("path", ["''", """'$user', 'a, "b', 'It''s', public"""])
def test_a_temporary_login_has_the_settings_of_the_application(source, path):
    source.create_database()
    source.sql(f"ALTER ROLE app SET search_path = {path}; ALTER ROLE app IN DATABASE shop SET DateStyle = SQL, DMY")
    source.sql(rf"ALTER ROLE app SET app.{'x' * 63} = 'a=''b\, c'", "postgres")
    source.sql(create_login("other", "", member_of="app", settings_of="app"), "postgres")
    stored = "SELECT setdatabase, unnest(setconfig) FROM pg_db_role_setting WHERE setrole = user::regrole ORDER BY 2"
    assert source.sql(stored, "other") == source.sql(stored)


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_a_writers_older_calls_of_setval_restore_on_any_server(source, target, tmp_path, form):
    source.create_database()
    source.sql("""
        CREATE SEQUENCE s; CREATE VIEW v AS SELECT setval('s', 5), 'matriarch_builtin_setval' AS label;
        CREATE TABLE t (id bigint DEFAULT setval('s', 6)); CREATE RULE r AS ON DELETE TO t DO SELECT setval('s', 7)
    """)
    before = source.contents()["definitions"]
    script = (PROJECT / "operator/matriarch/topology/pglogical/sql/sequences.sql").read_text()
    source.sql(re.search(r"DO \$\$.*?\$\$", script, re.DOTALL)[0], "postgres")
    assert source.contents()["definitions"] != before
    matriarch("backup", "--url", source.url("postgres"), "--store", tmp_path, "--format", form)
    matriarch("restore", "--store", tmp_path, "--to", target.url("postgres", "postgres"))
    assert target.contents()["definitions"] == before
    for arguments in ("(regclass, bigint)", "(regclass, bigint, boolean)"):  # The manual's way to remove the wrapper
        rename = f"ALTER FUNCTION matriarch_builtin_setval{arguments} RENAME TO setval"
        source.sql(f"DROP FUNCTION pg_catalog.setval{arguments}; {rename}", "postgres")
    assert source.contents()["definitions"] == before


def test_a_rollback_keeps_null_elements_and_the_settings_of_the_login(source, target):
    for server in (source, target):
        server.create_database()
    source.sql("CREATE TABLE t (tags text[] PRIMARY KEY)")
    source.sql("ALTER ROLE postgres IN DATABASE shop SET array_nulls = off", "postgres")
    sides = ("--url", source.url("postgres"), "--to", target.url("postgres"), "--yes")
    matriarch("import", "start", *sides)
    matriarch("import", "cutover", *sides)
    target.sql("INSERT INTO t VALUES (ARRAY[NULL])")
    matriarch("import", "rollback", *sides)
    assert source.sql("SELECT tags[1] IS NULL FROM t; SHOW array_nulls", "postgres") == ["t", "off"]


def test_an_index_that_deadlocks_in_a_parallel_restore_is_built_afterwards(source, target, tmp_path):
    source.create_database()
    source.sql("""
        CREATE FUNCTION fails_once(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF current_database() <> 'shop' AND current_query() ~ '^CREATE' THEN RAISE 'deadlock detected'; END IF;
            RETURN $1;
        END $$;
        CREATE TABLE t AS SELECT 1 AS n; CREATE INDEX i ON t (fails_once(n)); COMMENT ON INDEX i IS 'depends on it'
    """)
    matriarch("backup", "--url", source.url("postgres"), "--store", tmp_path, "--format", "directory")
    matriarch("restore", "--store", tmp_path, "--to", target.url("postgres", "postgres"))
    assert "ERROR:  deadlock detected" in (target.folder / "log").read_text()
    assert target.contents() == source.contents()
