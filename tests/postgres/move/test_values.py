"""Values arrive as Prisma stored them, or the check names them."""

import json
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from tests.postgres.move.databases import summarize_findings


def test_virtual_tables_and_the_history_are_named_as_left_out(databases):
    databases.sqlite("""
        CREATE TABLE recipe (title TEXT PRIMARY KEY, steps TEXT);
        CREATE VIRTUAL TABLE words USING fts5(steps, content='recipe');
        CREATE VIRTUAL TABLE terms USING fts5vocab(words, 'row');
        CREATE TABLE _prisma_migrations (id TEXT); INSERT INTO _prisma_migrations VALUES ('sqlite');
        INSERT INTO recipe VALUES ('tea', 'boil the water'); INSERT INTO words(words) VALUES ('rebuild');
    """)
    databases.postgres(
        "CREATE TABLE recipe (title text PRIMARY KEY, steps text)", "CREATE TABLE _prisma_migrations (id text)"
    )

    result = databases.move()

    left_out = {"_prisma_migrations", "terms", "words", "words_config", "words_data", "words_docsize", "words_idx"}
    assert summarize_findings(result["notices"]) == {("LeftOut", table, None) for table in left_out}
    assert databases.postgres("TABLE recipe") == [("tea", "boil the water")]
    assert databases.postgres("TABLE _prisma_migrations") == []


def test_nul_and_invalid_utf8_stop_the_move_and_other_text_is_unchanged(databases):
    databases.sqlite(r"""
        CREATE TABLE memo (id INTEGER PRIMARY KEY, body TEXT NOT NULL);
        INSERT INTO memo VALUES (1, 'plain'), (2, CAST(x'610062' AS TEXT)), (3, CAST(x'636166e9' AS TEXT)),
            (4, 'tab' || char(9) || 'back\slash' || char(13, 10) || '\.'), (5, ''), (6, '\N'), (7, char(8, 11, 12, 1));
    """)
    databases.postgres("CREATE TABLE memo (id integer PRIMARY KEY, body text NOT NULL)")

    result = databases.move(exit_code=1)

    assert summarize_findings(result["problems"]) == {
        ("NulCharacter", "memo", "body", 2),
        ("InvalidUtf8", "memo", "body", 3),
    }
    assert result["rows"] == 7
    assert databases.postgres("TABLE memo") == []

    databases.sqlite("DELETE FROM memo WHERE id IN (2, 3)")
    assert databases.move()["verified"]
    assert databases.postgres("TABLE memo ORDER BY id") == databases.sqlite("SELECT * FROM memo")


@pytest.mark.core
def test_every_form_of_date_becomes_utc_and_the_mix_is_reported(databases):
    databases.sqlite("""
        CREATE TABLE "Visit" (id INTEGER PRIMARY KEY, at DATETIME, zoned DATETIME AS (at));
        INSERT INTO "Visit" VALUES (1, 1709210096789), (2, '2024-02-29T12:34:56.789+00:00'), (3, '2024-02-29 12:34:56'),
            (4, '2024-02-29 14:34:56 +02:00'), (5, -86400001), (6, 0), (7, NULL);
    """)
    databases.postgres('CREATE TABLE "Visit" (id integer PRIMARY KEY, at timestamp(3), zoned timestamptz)')

    result = databases.move()

    expected = ["2024-02-29 12:34:56.789"] * 2 + ["2024-02-29 12:34:56"] * 2 + ["1969-12-30 23:59:59.999", "1970-01-01"]
    instants = [datetime.fromisoformat(text) for text in expected]
    rows = databases.postgres('SELECT at, zoned FROM "Visit" ORDER BY id')
    assert rows == [(instant, instant.replace(tzinfo=UTC)) for instant in instants] + [(None, None)]
    assert ("MixedDateFormats", "Visit", "at") in summarize_findings(result["notices"])


@pytest.mark.core
def test_sequences_continue_after_every_id_that_was_given_out(databases):
    databases.sqlite("""
        CREATE TABLE "Order" (id INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT, "isPaid" BOOLEAN NOT NULL DEFAULT false);
        CREATE TABLE "Refund" (id INTEGER PRIMARY KEY AUTOINCREMENT, "orderId" INTEGER REFERENCES "Order" (id));
        CREATE TABLE "Note" (id INTEGER PRIMARY KEY AUTOINCREMENT); CREATE TABLE "Tag" (id INTEGER PRIMARY KEY);
        INSERT INTO "Order" VALUES (1, 1), (2, 0), (70, 0); DELETE FROM "Order" WHERE id = 70;
        INSERT INTO "Note" VALUES (5); DELETE FROM "Note"; INSERT INTO "Tag" VALUES (1);
    """)
    databases.postgres(
        'CREATE TABLE "Order" (id serial PRIMARY KEY, "isPaid" boolean NOT NULL DEFAULT false)',
        'CREATE TABLE "Refund" (id serial PRIMARY KEY, "orderId" integer REFERENCES "Order" (id))',
        'CREATE SEQUENCE "Notes"',
        """CREATE TABLE "Note" (id bigint DEFAULT nextval('"Notes"'))""",
        'CREATE TABLE "Tag" (id integer GENERATED ALWAYS AS IDENTITY)',
    )

    databases.move()

    assert databases.postgres('TABLE "Order" ORDER BY id') == [(1, True), (2, False)]
    for table, next_id in {"Order": 71, "Refund": 1, "Note": 6, "Tag": 2}.items():
        assert databases.postgres(f'INSERT INTO "{table}" DEFAULT VALUES RETURNING id') == [(next_id,)]


@pytest.mark.core
def test_one_check_names_every_value_that_postgresql_would_refuse(databases):
    databases.sqlite(r"""
        CREATE TABLE "Team" (id INTEGER NOT NULL PRIMARY KEY); INSERT INTO "Team" VALUES (1);
        CREATE TABLE "Player" (id INTEGER PRIMARY KEY, "teamId" INTEGER, score INTEGER, role TEXT, extra JSONB);
        INSERT INTO "Player" VALUES (1, 1, 7, 'KEEPER', '12'), (2, 9, 7, 'KEEPER', '{}'),
            (3, 1, 3000000000, 'KEEPER', '{}'), (4, 1, 'seven', 'KEEPER', '{}'), (5, 1, 7, 'COACH', '{}'),
            (6, 1, 7, 'KEEPER', '{"k":"\u0000"}'), (7, NULL, 7, 'KEEPER', '{"k":'), (8, 1, NULL, 'KEEPER', 'null');
    """)
    databases.postgres(
        """CREATE TYPE "Role" AS ENUM ('KEEPER', 'STRIKER')""",
        'CREATE TABLE "Team" (id integer PRIMARY KEY)',
        """CREATE TABLE "Player" (id integer PRIMARY KEY, "teamId" integer REFERENCES "Team" (id),
            score integer NOT NULL, role "Role", extra jsonb)""",
    )

    result = databases.move(exit_code=1)

    assert summarize_findings(result["problems"]) == {
        ("Orphan", "Player", "teamId", 2),
        ("OutOfRange", "Player", "score", 3),
        ("WrongType", "Player", "score", 4),
        ("NotInEnum", "Player", "role", 5),
        ("NulCharacter", "Player", "extra", 6),
        ("InvalidValue", "Player", "extra", 7),
        ("NullNotAllowed", "Player", "score", 8),
    }
    assert databases.postgres('TABLE "Team"') == []

    databases.sqlite('DELETE FROM "Player" WHERE id > 1')
    databases.move()
    assert databases.postgres('SELECT jsonb_typeof(extra), extra FROM "Player"') == [("number", "12")]


def test_types_that_postgresql_normalizes_are_verified(databases):
    databases.sqlite(r"""
        CREATE TABLE t (price DECIMAL, ratio REAL, single REAL, doc JSONB, uid TEXT, ip TEXT, code TEXT, raw BLOB,
            big BIGINT, day DATETIME, clock TEXT, positive INTEGER);
        INSERT INTO t VALUES (19.99, 1e23, 0.1, '{"bb":1.0e2, "a":"\u00e9\n"}', 'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11',
            '2001:DB8:0::1', 'ab', x'005c0a', 9223372036854775807, 1709164800000, '12:30', 1);
    """)
    databases.postgres(
        "CREATE DOMAIN positive AS integer CHECK (VALUE > 0)",
        """CREATE TABLE t (price numeric(65,30), ratio float8, single real, doc jsonb, uid uuid, ip inet, code char(4),
            raw bytea, big bigint, day date, clock time(3), positive positive)""",
    )

    assert databases.move()["verified"]

    assert databases.postgres("SELECT price, ratio, doc, code, raw, big, day::text, clock::text FROM t") == [
        (Decimal("19.99"), 1e23, '{"a": "é\\n", "bb": 100}', "ab  ", b"\0\\\n", 2**63 - 1, "2024-02-29", "12:30:00")
    ]
    databases.sqlite("INSERT INTO t (uid, ip, positive) VALUES ('cuid', '10.0.0.256', 0)")
    problems = databases.move("--replace", "t", exit_code=1)["problems"]
    assert summarize_findings(problems) == {("InvalidValue", "t", column, 2) for column in ("uid", "ip", "positive")}


def test_keys_are_compared_as_postgresql_will_compare_them(databases):
    databases.sqlite("""
        CREATE TABLE parent (a TEXT COLLATE NOCASE, b INTEGER, mail TEXT, PRIMARY KEY (a, b)) WITHOUT ROWID;
        CREATE TABLE child (a TEXT, b INTEGER, FOREIGN KEY (a, b) REFERENCES parent);
        INSERT INTO parent VALUES ('x', 1, 'same'), ('y', 2, 'same'), ('z', 3, NULL), ('z', 4, NULL);
        INSERT INTO child VALUES ('x', 1), ('X', 1), ('x', 2), ('gone', NULL);
    """)
    databases.postgres(
        "CREATE TABLE parent (a text, b integer, mail text UNIQUE, PRIMARY KEY (a, b))",
        "CREATE TABLE child (a text, b integer, FOREIGN KEY (a, b) REFERENCES parent)",
    )

    assert summarize_findings(databases.move(exit_code=1)["problems"]) == {
        ("Orphan", "child", "a,b", 2, 3),
        ("Duplicate", "parent", "mail", "x", 1, "y", 2),
    }


def test_the_terminal_is_bounded_the_report_is_complete_and_neither_shows_a_value(databases, tmp_path):
    databases.sqlite("""
        CREATE TABLE t (id INTEGER PRIMARY KEY, token TEXT);
        WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 30000)
        INSERT INTO t SELECT i, iif(i = 20000, CAST(x'ff' AS TEXT), 'hunter2') FROM n;
    """)
    databases.postgres("CREATE TABLE t (id integer PRIMARY KEY, token varchar(3))")
    report = tmp_path / "report.jsonl"

    output, errors = databases.run("--dry-run", "--report", report, exit_code=1)

    assert len(output.splitlines()) < 20
    assert "id=20000" in output
    assert [json.loads(line)["key"]["id"] for line in report.read_text().splitlines()] == list(range(1, 30001))
    assert "hunter2" not in output + errors + report.read_text()
