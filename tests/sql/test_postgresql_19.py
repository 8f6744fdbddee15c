"""Statements and objects that are new in PostgreSQL 19. README.md explains how to run these tests."""

import pytest

from tests.postgres.pgbox import POSTGRES_VERSION
from tests.sql.command import CommandError, matriarch
from tests.sql.paths import assert_same, write_migrations

pytestmark = pytest.mark.skipif(int(POSTGRES_VERSION) < 19, reason="needs TEST_POSTGRES=19")

PUBLICATION = "CREATE PUBLICATION feed FOR ALL TABLES EXCEPT (TABLE secret), ALL SEQUENCES"


@pytest.fixture(autouse=True)
def tables(source):
    source.create_database()
    source.sql("CREATE TABLE note (id serial PRIMARY KEY); CREATE TABLE secret (); INSERT INTO note DEFAULT VALUES")


@pytest.mark.parametrize("form", ["plain", "directory"])
def test_restore_keeps_new_kinds_of_publications_and_subscriptions(source, target, tmp_path, form):
    script = f"""
        {PUBLICATION};
        CREATE EXTENSION postgres_fdw;
        CREATE SERVER upstream FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{source.port}');
        CREATE USER MAPPING FOR postgres SERVER upstream;
        CREATE SUBSCRIPTION follower SERVER upstream PUBLICATION feed
            WITH (connect = false, slot_name = NONE, wal_receiver_timeout = '5s')"""
    source.sql(script, "postgres")
    matriarch("backup", "--url", source.url("postgres"), "--store", tmp_path, "--format", form)
    matriarch("restore", "--store", tmp_path, "--to", target.url("postgres", "postgres"))
    assert_same(target.contents(), source.contents())


def test_owner_restore_does_not_publish_an_excluded_table(source, tmp_path):
    # Providers let an ordinary role own such a publication.
    source.sql(f"ALTER ROLE app SUPERUSER; SET ROLE app; {PUBLICATION}; ALTER ROLE app NOSUPERUSER", "postgres")
    matriarch("backup", "--url", source.url(), "--store", tmp_path)
    try:
        with pytest.raises(CommandError, match="TargetNotEmpty"):
            matriarch("restore", "--store", tmp_path, "--to", source.url(), "--in-place", "--drop-old", "--yes")
    finally:
        assert source.sql("SELECT tablename FROM pg_publication_tables") == ["note"]


@pytest.mark.parametrize("subject", ["ROLE app", "ROLE ALL", "DATABASE shop"])
def test_logins_work_after_restoring_an_empty_list_of_libraries(source, target, tmp_path, subject):
    source.sql(f"ALTER {subject} SET session_preload_libraries TO NULL", "postgres")
    matriarch("backup", "--url", source.url("postgres"), "--store", tmp_path)
    matriarch("restore", "--store", tmp_path, "--to", target.url("postgres", "postgres"))
    assert target.sql("SELECT unnest(setconfig) FROM pg_db_role_setting") == ["session_preload_libraries="]


@pytest.mark.parametrize("statement", ["REPACK", "REPACK (ANALYZE) note", "REPACK (CONCURRENTLY) note"])
def test_migration_with_repack_is_rehearsed_and_deployed(source, tmp_path, statement):
    file_number = "SELECT pg_relation_filenode('note')"
    before = source.sql(file_number)
    project = ("--url", source.url(), "--migrations", write_migrations(tmp_path, "SELECT 1;", f"{statement};"))
    matriarch("migrate", "resolve", *project, "--applied", "0_step")
    matriarch("migrate", "deploy", *project, "--store", tmp_path / "store", "--rehearse")
    assert source.sql(file_number) != before
    assert source.sql("TABLE note") == ["1"]
