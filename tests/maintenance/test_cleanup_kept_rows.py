"""Rows that only look expired, or that a trigger protects, are kept while the others are deleted."""

import apsw
import pytest

from tests.maintenance.support import clean_postgresql, clean_sqlite, kept_rows_by_finding, sql

TIMES = "(1, '0001-01-01 00:00:00+00:00'), (2, '1970-01-01 00:00Z'), (3, '1900-01-01'), (4, '1965-05-05 00:00Z')"


@pytest.mark.parametrize("kind", ["timestamptz", "timestamp", "date"])
def test_postgresql_keeps_dates_that_mean_not_set(server, kind):
    sql(server, "ALTER DATABASE app SET timezone = 'America/Los_Angeles'")
    sql(server, f"CREATE TABLE t (id int, deleted_at {kind})", f"INSERT INTO t VALUES {TIMES}, (5, '-infinity')")
    assert kept_rows_by_finding(clean_postgresql(server, "t.deleted_at:30d")) == {"cleanup-placeholder": 4}
    assert sql(server, "SELECT id FROM t ORDER BY id") == [(1,), (2,), (3,), (5,)]


def test_sqlite_keeps_dates_that_mean_not_set_or_never(tmp_path):
    database = apsw.Connection(str(tmp_path / "app.db"))
    database.execute("CREATE TABLE _prisma_migrations (id); CREATE TABLE t (id, deleted_at DATETIME)")
    database.execute(f"INSERT INTO t VALUES {TIMES}, (5, 253402300799)")
    result = clean_sqlite(tmp_path / "app.db", "t.deleted_at:30d")
    assert kept_rows_by_finding(result) == {"cleanup-placeholder": 3, "cleanup-unreadable": 1}
    assert database.execute("SELECT id FROM t").get == [1, 2, 3, 5]


def test_prisma_in_an_unrelated_schema_does_not_imply_utc(server):
    sql(
        server,
        "CREATE SCHEMA other",
        "CREATE TABLE other._prisma_migrations ()",
        "CREATE TABLE t (expires timestamp(3))",
    )
    sql(server, "INSERT INTO t VALUES ((now() + '2 hours') AT TIME ZONE 'America/Los_Angeles')")
    assert kept_rows_by_finding(clean_postgresql(server, "t.expires")) == {"cleanup-time-zone": 1}
    assert sql(server, "SELECT count(*) FROM t") == [(1,)]


def test_a_trigger_can_protect_rows_with_any_sqlstate(server):
    sql(
        server,
        "CREATE TABLE t AS SELECT id, now() - interval '1 day' AS expires FROM generate_series(1, 6) id",
        """CREATE FUNCTION protect() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               IF old.id = 2 THEN RAISE insufficient_privilege; END IF;
               IF old.id = 3 THEN RAISE SQLSTATE 'AB001'; END IF;
               ASSERT old.id <> 4;
               RETURN old;
           END $$""",
        "CREATE TRIGGER protect BEFORE DELETE ON t FOR EACH ROW EXECUTE FUNCTION protect()",
    )
    assert kept_rows_by_finding(clean_postgresql(server, "t.expires")) == {"cleanup-blocked": 3}
    assert sql(server, "SELECT id FROM t ORDER BY id") == [(2,), (3,), (4,)]
