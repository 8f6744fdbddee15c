"""--create-schema gives a database that holds the same rows and enforces the same rules as the SQLite file."""

import subprocess
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import apsw
import asyncpg
import pytest

from tests.postgres.move.databases import summarize_findings

LIBRARY = """
    CREATE TABLE [Reader] (
        [ReaderID]INTEGER NOT NULL, -- CHECK (a comment), REFERENCES nothing
        [FullName] NVARCHAR(20) NOT NULL DEFAULT "it's me", Mail TEXT COLLATE NOCASE UNIQUE, Born DATE,
        Active BOOLEAN DEFAULT 't', Photo BLOB, Mentor NUMERIC REFERENCES reader DEFERRABLE INITIALLY DEFERRED,
        CONSTRAINT [PK_Reader] PRIMARY KEY ([ReaderID] AUTOINCREMENT));
    CREATE TABLE `Loan Items` (
        ReaderID INT, Line SMALLINT, Fee DECIMAL(5,2) DEFAULT (-0.5), Lent DATETIME DEFAULT CURRENT_TIMESTAMP,
        Remark BLOB SUB_TYPE TEXT DEFAULT NULL, PRIMARY KEY ("ReaderID", Line), CONSTRAINT Cheap CHECK ([Fee]<(100)),
        FOREIGN KEY (readerid) REFERENCES [Reader] ([READERID]) ON DELETE CASCADE) WITHOUT ROWID;
    CREATE UNIQUE INDEX ActiveNames ON Reader (lower(FullName) DESC) WHERE Active = 1;
    CREATE INDEX reader_pkey ON `Loan Items` (Lent);
    INSERT INTO Reader VALUES (1, 'a', 'a@example.com', '1950-01-31', 1, x'ff00', 2), (2, 'b', NULL, NULL, 0, NULL, 1);
    INSERT INTO Reader (ReaderID) VALUES (9); DELETE FROM Reader WHERE ReaderID = 9;
    INSERT INTO `Loan Items` VALUES (1, 1, 1.99, '1996-07-04 00:00:00.000', 'late');
"""
TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = 'public' ORDER BY 1"


@pytest.mark.core
def test_tables_keys_indexes_and_defaults_are_created(databases):
    databases.sqlite(LIBRARY)

    assert databases.move("--create-schema", "--names", "snake_case", "--rename", "Reader.Mail=email")["verified"]

    sql = databases.postgres
    assert sql("TABLE reader LIMIT 1") == [(1, "a", "a@example.com", date(1950, 1, 31), True, b"\xff\0", 2)]
    assert sql("SELECT fee, lent::text, remark FROM loan_items") == [(Decimal("1.99"), "1996-07-04 00:00:00", "late")]
    assert sql("INSERT INTO reader DEFAULT VALUES RETURNING reader_id, full_name, active") == [(10, "it's me", True)]
    ((fee, lent),) = sql("INSERT INTO loan_items VALUES (10, 1) RETURNING fee, lent")
    assert fee == Decimal("-0.5")
    assert abs(lent.replace(tzinfo=UTC) - datetime.now(UTC)) < timedelta(minutes=5)
    for values in (
        "reader VALUES (20, NULL)",
        "reader VALUES (20, 'A')",
        "reader (full_name, email) VALUES ('c', 'A@example.com')",
        "reader (full_name, mentor) VALUES ('c', 99)",
        "loan_items VALUES (1, 1)",
        "loan_items VALUES (1, 2, 100)",
    ):
        with pytest.raises(asyncpg.IntegrityConstraintViolationError):
            sql(f"INSERT INTO {values}")
    sql("BEGIN", "UPDATE reader SET mentor = 20", "INSERT INTO reader VALUES (20, 'B')", "COMMIT")
    assert sql("DELETE FROM reader", "TABLE loan_items") == []
    assert sql("SELECT count(*) FROM pg_indexes WHERE tablename = 'loan_items'") == [(2,)]


def test_the_printed_schema_equals_the_created_one(databases):
    databases.sqlite(LIBRARY + """CREATE TABLE "a""; --" ("b\n%s" DEFAULT '\\'');'); CREATE VIEW "v\nw" AS SELECT 1""")
    target = ("--to", f"{databases.url}&schema=Lib")
    script = databases.run("--print-schema", *target)[0]
    subprocess.run(["psql", "-qv", "ON_ERROR_STOP=1", databases.url], input=script, text=True, check=True, timeout=60)
    databases.move(*target)
    from_script = databases.server.dump("app")
    databases.postgres('DROP SCHEMA "Lib" CASCADE')

    databases.move("--create-schema", *target)

    assert databases.server.dump("app") == from_script
    assert databases.move("--create-schema", *target)["outcome"] == "AlreadyMoved"


def test_only_missing_tables_are_created(databases):
    databases.sqlite("CREATE TABLE Kept AS SELECT 1 AS Id; CREATE TABLE NewOne (MyId INT, UNIQUE (MyId, MyId))")
    databases.postgres("CREATE TABLE kept (id text)")

    assert summarize_findings(databases.move("--create-schema", "--names", "lower")["notices"]) == {
        ("TableExists", "Kept", None)
    }

    assert databases.postgres("SELECT id, myid FROM kept LEFT JOIN newone ON true") == [("1", None)]


def test_a_check_or_a_failed_move_creates_nothing(databases):
    databases.sqlite(LIBRARY)
    assert databases.move("--create-schema", "--dry-run")["outcome"] == "CheckPassed"
    databases.sqlite("UPDATE Reader SET Mentor = 7, Born = 631152000 WHERE ReaderID = 2")
    problems = databases.move("--create-schema", exit_code=1)["problems"]
    assert summarize_findings(problems) == {("Orphan", "Reader", "Mentor", 2), ("AmbiguousUnit", "Reader", "Born", 2)}
    databases.sqlite("CREATE TABLE box (xmin)")
    assert "--rename box.xmin=" in databases.run("--create-schema", exit_code=2)[1]
    assert databases.postgres(TABLES) == []


def test_a_column_gets_the_closest_type_that_holds_its_values(databases):
    cases = [
        ("INT", "1 << 40", "bigint"),
        ("INT", "1.5", "numeric"),
        ("INT", "''", "text"),
        ("CHAR(2)", "'a'", "character varying"),
        ("VARCHAR(2)", "'abc'", "text"),
        ("TEXT", "x'ff'", "bytea"),
        ("DECIMAL(4,2)", "1.005", "numeric"),
        ("BOOLEAN", "2", "bigint"),
        ("DATE", "'2024-05-01 10:00:00'", "timestamp without time zone"),
        ("DATETIME", "'2024-05-01 10:00:00+02:00'", "timestamp with time zone"),
        ("DATETIME", "'soon'", "text"),
        ("JSON", "'[1]'", "jsonb"),
        ("JSON", "'[NaN]'", "text"),
        ("UUID", "zeroblob(16)", "uuid"),
        ("", "'1.50'", "text"),
        ("", "1.5", "double precision"),
        ("", "NULL", "text"),
    ]
    declared_types, values, expected_types = zip(*cases, strict=True)
    columns = ", ".join(f"c{n} {declared}" for n, declared in enumerate(declared_types))
    row = ", ".join(values)
    databases.sqlite(f"CREATE TABLE t ({columns}); INSERT INTO t VALUES ({row})")

    notices = databases.move("--create-schema")["notices"]

    type_of_each_column = ", ".join(f"pg_typeof(c{n})::text" for n in range(len(cases)))
    assert databases.postgres(f"SELECT {type_of_each_column} FROM t") == [expected_types]
    assert summarize_findings(notices) == {("TypeChanged", "t", f"c{n}") for n in (1, 2, 4, 5, 6, 7, 8, 10, 12)}


def test_everything_without_a_translation_is_listed(databases):
    databases.sqlite("""
        CREATE TABLE a (v TEXT DEFAULT (hex(randomblob(4))));  CREATE TABLE b (v TEXT CHECK (v GLOB 'x*'));
        CREATE TABLE c (v TEXT); CREATE UNIQUE INDEX i ON c (v ->> 'x');  CREATE TABLE d (v REFERENCES a (v));
        CREATE TABLE e (v INT, w INT AS (v * 2)); INSERT INTO e VALUES (2);  CREATE VIEW f AS SELECT 1;
        CREATE TABLE g (v); CREATE TRIGGER g AFTER INSERT ON g BEGIN SELECT 1; END;
        CREATE TABLE h (v UNIQUE ON CONFLICT REPLACE);  CREATE TABLE j (v REFERENCES missing);
        CREATE TABLE k (v PRIMARY KEY, w);  CREATE TABLE l (v DATETIME DEFAULT '0000-00-00');
        CREATE VIRTUAL TABLE m USING fts5(body); INSERT INTO m (rowid, body) VALUES (7, 'text');
    """)

    notices = databases.move("--create-schema", "--skip", "k.v")["notices"]

    assert sorted(notice["table"] for notice in notices if notice["reason"] == "NotTranslated") == list("abcdefghjklm")
    assert databases.postgres("SELECT * FROM e, m") == [(2, 4, "text", 7)]


def test_translated_checks_accept_the_same_rows_as_sqlite(databases):
    conditions = [
        "s LIKE 'a%' OR s NOT LIKE '%é\\'",
        "s LIKE 'é_'",
        "s < 'B' AND NOT n == 3",
        "lower(s) = s",
        "length(trim(s) || 'x') BETWEEN 2 AND 2 + b",
        "n / 2 * 2 - -1 != n AND n % 2 >= 0",
        "b IN (0, 1) AND n NOT IN (3, '4')",
        "(s IS NULL) + (n IS NOT NULL) = 1",
        "n IS TRUE",
        "n IS NOT 3 AND coalesce(b, TRUE)",
        "abs(n) > 2.5 = b",
    ]
    rows = [
        "('Ab', 3, true)",
        "('É\\', -3, false)",
        "('a', 4, true)",
        "('é\\', 0, false)",
        "(NULL, 2, NULL)",
        "(' ', NULL, true)",
    ]
    databases.sqlite(
        "".join(f"CREATE TABLE t{n} (s TEXT, n INT, b BOOL, CHECK ({check}));" for n, check in enumerate(conditions))
    )
    assert databases.move("--create-schema")["notices"] == []

    def accepts(execute, statement):
        try:
            execute(statement)
        except (apsw.ConstraintError, asyncpg.CheckViolationError):
            return False
        return True

    for number, condition in enumerate(conditions):
        inserts = [f"INSERT INTO t{number} VALUES {row}" for row in rows]
        expected = [accepts(databases.sqlite, insert) for insert in inserts]
        assert set(expected) == {True, False}, condition
        assert [accepts(databases.postgres, insert) for insert in inserts] == expected, condition


def test_defaults_give_the_same_values_as_in_sqlite(databases):
    databases.sqlite("""CREATE TABLE t (a TEXT DEFAULT CURRENT_TIMESTAMP, b TEXT DEFAULT (date('now')),
        c TEXT DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ', 'now')), d INT DEFAULT (strftime('%s', 'now')),
        e INT DEFAULT '5', f TEXT DEFAULT 0, g BLOB DEFAULT x'00', h TEXT DEFAULT draft, i INT DEFAULT (2 * 3))""")
    assert databases.move("--create-schema")["notices"] == []
    insert = "INSERT INTO t DEFAULT VALUES RETURNING *"

    (before,) = databases.sqlite(insert)
    (in_postgres,) = databases.postgres(insert)
    (after,) = databases.sqlite(insert)

    assert all(low <= value <= high for low, value, high in zip(before, in_postgres, after, strict=True))
