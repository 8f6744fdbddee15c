"""The guards read only the tables that a statement touches, including those that its text does not name."""

from __future__ import annotations

import pytest

from matriarch.migrations.deploy import DeployFailed
from tests.migrations.allowances import advised_allowances

START = """
    CREATE TABLE t (id int PRIMARY KEY, a text, blank text, g int GENERATED ALWAYS AS (id) STORED);
    INSERT INTO t VALUES (1, 'a'), (2, 'b');
    CREATE TABLE other (id int); INSERT INTO other VALUES (1);
    CREATE SCHEMA old; CREATE TABLE old."Cache" (id int); INSERT INTO old."Cache" VALUES (1); DELETE FROM old."Cache";
    CREATE TABLE event (day int, a text, blank text) PARTITION BY LIST (day);
    CREATE TABLE part (blank text, a text, day int); ALTER TABLE event ATTACH PARTITION part DEFAULT;
    INSERT INTO event VALUES (1, 'a');
    CREATE FUNCTION wipe() RETURNS int LANGUAGE sql AS 'DELETE FROM t; SELECT 1';
    CREATE FUNCTION "Clear"() RETURNS void LANGUAGE sql AS 'TRUNCATE old."Cache"';
"""
REWRITE = "ALTER TABLE t ALTER a TYPE varchar(9);"
REFILL = "INSERT INTO t VALUES (7), (8), (9);"


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        (f"ALTER TABLE other ADD n int DEFAULT wipe(); {REFILL}", ["2:t"]),
        (f"LOCK t; UPDATE t SET a = a; SELECT wipe(); {REFILL}", ["2:t"]),
        (f"{REWRITE} SELECT 1; TRUNCATE t; {REFILL}", ["2:t"]),
        (f"{REWRITE} {REFILL} DO $$ BEGIN TRUNCATE t; {REFILL} END $$", ["2:t"]),
        ("ALTER TABLE t ALTER g DROP EXPRESSION; ALTER TABLE t DROP g", ["2:t.g"]),
        ("ALTER TABLE t DROP a; SAVEPOINT s; UPDATE t SET id = id; ROLLBACK TO s", ["2:t.a"]),
        ("ALTER TABLE t DROP a; DELETE FROM t WHERE id < 9", ["2:t.a"]),
        ("ALTER TABLE t DROP blank; ALTER TABLE t RENAME a TO blank; ALTER TABLE t DROP blank", ["2:t.a"]),
        ("ALTER TABLE event DROP a, DROP blank", ["2:event.a"]),
        ("DROP TABLE event", ["2:event"]),
        ("SAVEPOINT s; ALTER TABLE t DROP a; DROP TABLE event; ROLLBACK TO s; ALTER TABLE t DROP g", []),
        ('SELECT "Clear"()', []),
        ('SET search_path = old; DROP TABLE "Cache"', []),
        ('ALTER SCHEMA old RENAME TO older; DROP TABLE older."Cache"', []),
        ("DROP SCHEMA old CASCADE", []),
        ("""DO $$ BEGIN EXECUTE 'DROP TABLE old."Ca' || 'che"'; END $$""", []),
        (
            f"""DO $$ BEGIN {REFILL} DELETE FROM t WHERE id = 1; RAISE 'undo'; EXCEPTION WHEN others THEN NULL; END $$;
            UPDATE t SET a = a""",
            [],
        ),
    ],
)
def test_postgresql_asks_for_exactly_the_lost_objects(postgresql, sql, expected):
    postgresql.prepare(START, sql)
    assert advised_allowances(postgresql, []) == expected


def test_a_direct_change_of_the_catalog_is_noticed(postgresql):
    postgresql.prepare(START, "UPDATE pg_attribute SET attisdropped = true WHERE attrelid = 'other'::regclass")
    assert advised_allowances(postgresql.as_superuser(), []) == ["2:other.id"]


def test_a_loss_through_a_second_connection_is_reported(postgresql):
    postgresql.prepare(START, f"CREATE EXTENSION dblink; SELECT dblink_exec('{postgresql.url}', 'TRUNCATE other')")
    assert advised_allowances(postgresql.as_superuser(), []) == ["2:other"]


def test_empty_tables_are_recognized_without_plpgsql(postgresql):
    postgresql.prepare(START, 'DROP TABLE old."Cache", other')
    postgresql.as_superuser().sql("REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC")
    assert advised_allowances(postgresql, []) == ["2:other"]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("DROP SCHEMA lib CASCADE", {"t.n", "t.known", "t.calm"}),
        ("DROP SEQUENCE lib.counter CASCADE", {"t.n"}),
        ('DROP TYPE lib."Mood" CASCADE', {"t.calm"}),
        ("SET search_path = lib; DROP TABLE kind CASCADE", {"t.known"}),
        ("ALTER VIEW v RENAME TO old; DROP VIEW old CASCADE", {"w"}),
        ("ALTER TABLE event DROP note CASCADE", {"v", "w"}),
    ],
)
def test_a_cascade_is_followed_into_other_schemas_and_partitions(postgresql, sql, expected):
    postgresql.prepare(
        """CREATE SCHEMA lib; CREATE SEQUENCE lib.counter; CREATE TYPE lib."Mood" AS ENUM ('calm');
        CREATE TABLE lib.kind (id int PRIMARY KEY);
        CREATE TABLE t (n int DEFAULT nextval('lib.counter') CONSTRAINT known REFERENCES lib.kind,
                        mood text CONSTRAINT calm CHECK (mood::lib."Mood" = 'calm'));
        CREATE TABLE event (day int, note text) PARTITION BY LIST (day); CREATE TABLE part PARTITION OF event DEFAULT;
        CREATE VIEW v AS TABLE part; CREATE VIEW w AS TABLE v""",
        sql,
    )
    (applied,) = postgresql.deploy(allow_destructive=["2:t.n"]).applied
    assert {loss.object_name for loss in applied.side_effects} == expected


@pytest.mark.parametrize(
    "sql",
    [
        "DELETE FROM team WHERE id = 1",
        "INSERT INTO log VALUES (1)",
        "ALTER TABLE team RENAME TO club; UPDATE club SET id = id + 10",
        "CREATE TABLE new (team REFERENCES team); INSERT INTO new VALUES (9); ALTER TABLE new RENAME TO coach",
        "ALTER TABLE team ADD rival DEFAULT 9 REFERENCES team",
        "CREATE UNIQUE INDEX once ON team (name)",
    ],
)
def test_sqlite_finds_new_orphans_in_every_affected_table(sqlite, sql):
    sqlite.prepare(
        """CREATE TABLE Team (id integer PRIMARY KEY, name); INSERT INTO team VALUES (1, 'red'), (2, 'blue');
        CREATE TABLE Player (team REFERENCES "TEAM"); INSERT INTO player VALUES (1);
        CREATE TABLE fan (team REFERENCES team (name)); CREATE TABLE log (team);
        CREATE TRIGGER leave AFTER INSERT ON log BEGIN DELETE FROM team WHERE id = new.team; END""",
        f"PRAGMA foreign_keys = OFF; SELECT 1; {sql}",
    )
    sqlite.sql("INSERT INTO fan VALUES ('green')")
    with pytest.raises(DeployFailed, match="violate a foreign key"):
        sqlite.deploy()


@pytest.mark.parametrize(("savepoint", "expected"), [("a", []), ("b", ["2:t.n"])])
def test_sqlite_follows_nested_savepoints(sqlite, savepoint, expected):
    sqlite.prepare(
        "CREATE TABLE t (id, n); INSERT INTO t VALUES (1, 1)",
        f"""SAVEPOINT a; ALTER TABLE t DROP n; SAVEPOINT b; DROP TABLE t; ROLLBACK TO b;
        DELETE FROM t; SAVEPOINT c; ROLLBACK TO {savepoint}""",
    )
    assert advised_allowances(sqlite, []) == expected
