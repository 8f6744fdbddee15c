"""What a rehearsal reports as lost and as changed. The test's database serves as the copy."""

from __future__ import annotations

import asyncio

import pytest

from matriarch.cli.standalone.migration_report import format_rehearsal
from matriarch.common.errors import Refused
from matriarch.migrations.comparison.rows import ChangedRows
from matriarch.migrations.comparison.tables import open_comparison
from matriarch.migrations.database import open_database
from matriarch.migrations.rehearsal import Loss, check_rehearsal, rehearse
from tests.migrations.project import Project

START = """CREATE TABLE t (id integer PRIMARY KEY, e text, n integer); CREATE TABLE keyless (n integer);
INSERT INTO t VALUES (1, 'a', 1), (2, 'b', NULL), (3, 'c', 3); INSERT INTO keyless VALUES (1), (1), (2);"""
REBUILD = "CREATE TABLE n ({}); INSERT INTO n SELECT {} FROM t; DROP TABLE t; ALTER TABLE n RENAME TO t;"
TRIGGER = "CREATE TRIGGER stamp AFTER INSERT ON t BEGIN SELECT 1; END;"
COUNTED = "id integer PRIMARY KEY AUTOINCREMENT, price real"


def differences(project: Project) -> list[Loss | ChangedRows]:
    rehearsal = project.call(rehearse)
    assert rehearsal.failure is None
    assert not any(migration.not_compared for migration in rehearsal.migrations)
    return [
        found
        for migration in rehearsal.migrations
        for found in (*migration.losses, *migration.dropped, *migration.changed)
    ]


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (
            ["UPDATE t SET e = NULL; INSERT INTO t VALUES (4, 'd', 4)"],
            [Loss("Values", "t", "e", 3), ChangedRows("t", 3, ("e",))],
        ),
        (
            ["DELETE FROM t WHERE id > 1; INSERT INTO t (id) VALUES (2), (9)"],
            [Loss("Rows", "t", rows=1), ChangedRows("t", 1, ("e",))],
        ),
        (["DELETE FROM keyless WHERE n = 1; INSERT INTO keyless VALUES (1), (5)"], [Loss("Rows", "keyless", rows=1)]),
        (
            ["UPDATE t SET n = coalesce(n, 0); UPDATE keyless SET n = 2"],
            [Loss("Overwritten", "keyless", "n"), ChangedRows("keyless", 2, ("n",)), ChangedRows("t", 1, ("n",))],
        ),
        (["UPDATE t SET id = id + 10; INSERT INTO t (id) VALUES (1)"], [ChangedRows("t", 3, ("id",))]),
        (["INSERT INTO t VALUES (1, 'z', 1) ON CONFLICT (id) DO UPDATE SET e = 'z'"], [ChangedRows("t", 1, ("e",))]),
        (["ALTER TABLE t ADD x text; UPDATE t SET x = e", "ALTER TABLE t DROP x"], []),
        (
            ["INSERT INTO t (id) VALUES (4)", "DELETE FROM t WHERE id = 4; UPDATE t SET n = 1"],
            [Loss("Overwritten", "t", "n"), ChangedRows("t", 2, ("n",))],
        ),
        (
            ["INSERT INTO keyless SELECT id + 5 FROM t; DROP TABLE t", "DELETE FROM keyless WHERE n > 5"],
            [Loss("Table", "t", rows=3), Loss("Rows", "keyless", rows=3)],
        ),
        (["CREATE TABLE x AS SELECT * FROM t", "DROP TABLE x"], []),
        (["ALTER TABLE t RENAME e TO f; ALTER TABLE t RENAME TO u; CREATE TABLE t (id integer)"], []),
    ],
)
def test_lost_and_changed_rows(project: Project, files: list[str], expected: list[object]) -> None:
    project.prepare(START, *files)
    assert differences(project) == expected


def test_an_empty_database_has_nothing_to_lose(project: Project) -> None:
    project.add("1", START)
    project.add("2", "ALTER TABLE t DROP e; DELETE FROM t; DROP TABLE keyless;")
    assert differences(project) == []


def test_allowing_one_migration_does_not_allow_the_next_to_drop_the_moved_data(project: Project) -> None:
    project.prepare(
        START, "ALTER TABLE t ADD x text; UPDATE t SET x = upper(e); ALTER TABLE t DROP e;", "ALTER TABLE t DROP x"
    )
    rehearsal = project.call(rehearse)
    for allowed in ("2", "3"):
        with pytest.raises(Refused) as caught:
            check_rehearsal(rehearsal, [allowed])
        assert caught.value.reason == "DestructiveMigration"
    check_rehearsal(rehearsal, ["2", "3"])


LOSSY = [
    ("numeric(10,2)", "(19.99)", "integer"),
    ("numeric", "(19.999)", "integer USING v * 100"),
    ("numeric", "(19.99)", "numeric(10,2) USING round(v)"),
    ("numeric", "(0.5)", "integer"),
    ("timestamp(3)", "('2024-03-01 17:45')", "date"),
    ("timestamp(3)", "('2024-03-01 17:45')", "time"),
    ("timestamptz", "('2024-03-01 17:45:00.7')", "timestamptz(0)"),
    ("time", "('17:45:00.7')", "time(0)"),
    ("float8", "(0.123456789012)", "real"),
    ("bigint", "(9007199254740993)", "float8"),
    ("text", "('abcdef')", "varchar(3) USING v::varchar(3)"),
    ("text", "(repeat('x', 900))", "varchar(500) USING v::varchar(500)"),
    ("text", "('007')", "integer USING v::integer"),
    ("text", "('1'), ('x')", "integer USING nullif(v, 'x')::integer"),
    ("text", "('ab'), ('cd')", "integer USING 0"),
    ("text", "('ab'), ('cde')", "integer USING length(v)"),
    ("text[]", "('{a,b}')", "text USING v[1]"),
    ("integer", "(5)", "boolean USING v::boolean"),
]
LOSSLESS = [
    ("numeric(10,2)", "(20), (3)", "integer"),
    ("numeric(10,2)", "(19.99), (NULL)", "numeric(65,30)"),
    ("numeric", "(19.99), (0)", "integer USING v * 100"),
    ("numeric", "(1219.99)", "money"),
    ("real", "(0.1)", "float8"),
    ("integer", "(0), (1)", "boolean USING v::boolean"),
    ("timestamp", "('2024-03-01')", "date"),
    ("timestamp", "('2024-03-01 17:45')", "timestamptz USING v AT TIME ZONE 'Asia/Kolkata'"),
    ("bigint", "(1735689600)", "timestamptz USING to_timestamp(v)"),
    ("text", """('{"b":1,  "a":2}'), ('{"a":2,"b":1}')""", "jsonb USING v::jsonb"),
    ("text", "('a b'), ('c')", "text[] USING ARRAY[v]"),
    ("text", "('a')", "jsonb USING jsonb_build_object('text', v)"),
    ("text", "('a')", "bytea USING v::bytea"),
    ("text", "('1'), ('')", "integer USING nullif(v, '')::integer"),
    ("text", "('low'), ('high'), ('low')", "integer USING (v = 'high')::integer"),
    ("text", "(upper(md5('a')))", "uuid USING v::uuid"),
    ("char(5)", "('a')", "text"),
]


def test_changes_of_type(postgresql: Project) -> None:
    cases = {f"t{number}": case for number, case in enumerate(LOSSY + LOSSLESS)}
    postgresql.prepare(
        "".join(f"CREATE TABLE {t} (v {old}); INSERT INTO {t} VALUES {rows};" for t, (old, rows, _) in cases.items()),
        "".join(f"ALTER TABLE {name} ALTER v TYPE {new};" for name, (_, _, new) in cases.items()),
    )
    lost = {cases[found.table]: found.kind for found in differences(postgresql) if isinstance(found, Loss)}
    assert lost == dict.fromkeys(LOSSY, "Precision")


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ([REBUILD.format(COUNTED, "*")], [Loss("Trigger", "t", "stamp"), Loss("Counter", "t")]),
        ([REBUILD.format(COUNTED, "*") + "UPDATE sqlite_sequence SET seq = 3;", TRIGGER], []),
        (["DROP TRIGGER stamp;" + REBUILD.format("id integer PRIMARY KEY, cost real", "*")], [Loss("Counter", "t")]),
        ([REBUILD.format("id text PRIMARY KEY, price text", "*") + TRIGGER], []),
        (
            [REBUILD.format("id PRIMARY KEY, price integer", "id, round(price)") + TRIGGER],
            [Loss("Precision", "t", "price", 1)],
        ),
        (
            [REBUILD.format("id PRIMARY KEY, price, token", '*, "token"') + TRIGGER],
            [Loss("QuotedName", "t", "token", target="token")],
        ),
        (
            ['UPDATE t SET price = "cost"'],
            [Loss("QuotedName", "t", "cost", target="price"), ChangedRows("t", 2, ("price",))],
        ),
        (['INSERT INTO t (price) VALUES ("free"); UPDATE t SET price = 1 WHERE price = "none"'], []),
        (["INSERT INTO t VALUES (9, 9)", 'UPDATE t SET price = "free" WHERE id = 9'], []),
        (["INSERT OR REPLACE INTO t VALUES (1, 2)"], [ChangedRows("t", 1, ("price",))]),
    ],
)
def test_sqlite_rebuilds_and_quoted_names(sqlite: Project, files: list[str], expected: list[object]) -> None:
    rows = "INSERT INTO t (price) VALUES (19.99), (5), (1); DELETE FROM t WHERE id = 3;"
    sqlite.prepare(f"CREATE TABLE t ({COUNTED}); {rows} {TRIGGER}", *files)
    assert differences(sqlite) == expected


@pytest.mark.parametrize("encoding", ["UTF-8", "UTF-16le"])
def test_sqlite_files_with_unusual_values_and_tables(sqlite: Project, encoding: str) -> None:
    sqlite.sql(f"PRAGMA encoding = '{encoding}'; CREATE TABLE x (x); DROP TABLE x")
    sqlite.prepare(
        """CREATE TABLE t ("Ä ""b" text PRIMARY KEY, v blob) WITHOUT ROWID; CREATE VIRTUAL TABLE f USING fts5(body);
        INSERT INTO t VALUES (CAST(x'ffd8' AS text), x'00ff'), ('é', 1e308); INSERT INTO f VALUES ('a'), ('b');""",
        REBUILD.format('"Ä ""b" varchar PRIMARY KEY, v', "*")
        + "ALTER TABLE f RENAME TO g; DELETE FROM g WHERE body = 'a';",
    )
    assert differences(sqlite) == [Loss("Rows", "f", rows=1)]


def test_an_unreadable_table_is_named_instead_of_claiming_that_nothing_was_lost(postgresql: Project) -> None:
    postgresql.prepare(START + "REVOKE SELECT ON t FROM app;", "UPDATE t SET e = NULL;")
    rehearsal = postgresql.call(rehearse)
    assert rehearsal.migrations[0].not_compared == ("t",)
    assert "nothing" not in format_rehearsal(rehearsal)


async def test_the_changes_of_another_program_are_compared(project: Project) -> None:
    await asyncio.to_thread(project.prepare, START)
    with open_comparison() as comparison:
        async with open_database(project.url) as copy:
            await comparison.start(copy)
        for sql in ("DELETE FROM t WHERE id = 1", "INSERT INTO t (id) VALUES (7)", "UPDATE keyless SET n = 2"):
            await asyncio.to_thread(project.sql, sql)
        async with open_database(project.url) as copy:
            found = await comparison.compare(copy)
    assert found.losses == [Loss("Overwritten", "keyless", "n"), Loss("Rows", "t", rows=1)]
    assert found.changed == [ChangedRows("keyless", 2, ("n",))]


@pytest.mark.parametrize(("added", "lost"), [(["n integer"], ["t.active"]), (["n integer", "enabled bool"], [])])
async def test_another_program_renames_a_constant_column_only_within_its_type(
    sqlite: Project, added: list[str], lost: list[str]
) -> None:
    sqlite.sql("CREATE TABLE t (id integer PRIMARY KEY, active bool); INSERT INTO t VALUES (1, true), (2, true)")
    with open_comparison() as comparison:
        async with open_database(sqlite.url) as copy:
            await comparison.start(copy)
        sqlite.sql("ALTER TABLE t DROP active;" + "".join(f"ALTER TABLE t ADD {column} DEFAULT 1;" for column in added))
        async with open_database(sqlite.url) as copy:
            found = await comparison.compare(copy)
    assert [loss.object_name for loss in found.losses] == lost


def test_dropped_objects_without_data_are_named(project: Project) -> None:
    project.prepare(
        START + "CREATE TABLE unused (n integer); ALTER TABLE t ADD blank text",
        "CREATE TABLE late (a text, b text); ALTER TABLE t ADD late text; ALTER TABLE t DROP blank; DROP TABLE unused",
        "ALTER TABLE late DROP b; ALTER TABLE late RENAME a TO c; ALTER TABLE late RENAME TO later",
        REBUILD.format("id integer PRIMARY KEY, f text", "id, e"),
        "DROP TABLE later; CREATE TABLE kept AS SELECT * FROM keyless; DROP TABLE keyless",
    )
    named = [{loss.object_name for loss in migration.dropped_empty} for migration in project.call(rehearse).migrations]
    assert named == [{"t.blank", "unused"}, {"late.b"}, {"t.late"}, {"later"}]
