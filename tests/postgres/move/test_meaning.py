"""Inputs for which matching checksums would not show that the application still reads the same data."""

import pytest


def create_columns(databases, *columns):
    """Each column is a type in the target, followed by its values as SQL."""
    for number, (kind, *values) in enumerate(columns):
        databases.sqlite(f"CREATE TABLE t{number} (v); INSERT INTO t{number} VALUES ({'), ('.join(values)})")
        databases.postgres(f"CREATE TABLE t{number} (v {kind})")


def problems(databases, *arguments):
    return {problem["table"]: problem["reason"] for problem in databases.move(*arguments, exit_code=1)["problems"]}


def test_money_needs_a_currency_with_two_decimal_places(databases):
    create_columns(databases, ("money", "1200"), ("money[]", "'[1200]'"), ("money", "NULL", "0"))
    databases.postgres("ALTER DATABASE app SET lc_monetary = 'ja_JP.UTF-8'")
    assert problems(databases) == {"t0": "ValueChanged", "t1": "ValueChanged"}
    databases.postgres("ALTER DATABASE app SET lc_monetary = 'de_DE.UTF-8'")
    databases.move()
    assert databases.postgres("SELECT v::numeric FROM t0") == [(1200,)]


def test_calendar_digits_and_julian_days_are_not_milliseconds(databases):
    mixed = ("timestamp", "1735689600000")
    create_columns(databases, ("timestamp", "202402291234"), (*mixed, "20240229"), (*mixed, "2460000"), (*mixed, "0"))
    assert problems(databases) == dict.fromkeys(("t0", "t1", "t2"), "AmbiguousUnit")


def test_the_stated_zone_is_never_ignored(databases):
    create_columns(
        databases,
        ("tstzrange", "'[2024-01-01 10:00,)'"),
        ("timetz", "'10:00'"),
        ("timestamp", "'2024-01-01 10:00'", "'2024-01-01 10:00+09:00'"),
        ("date", "1709132400000"),
        ("timestamptz[]", """'["2024-01-01 10:00", null]'"""),
        ("tstzrange", "'[2024-01-01 10:00+09,)'"),
    )
    zone = "--time-zone=Asia/Tokyo"
    assert problems(databases, zone) == {"t0": "InvalidValue", "t1": "InvalidValue", "t2": "WrongType"}
    databases.move(zone, "--skip=t0", "--skip=t1", "--skip=t2")
    assert databases.postgres("SELECT t3.v::text, t4.v[1] = lower(t5.v) FROM t3, t4, t5") == [("2024-02-29", True)]


def test_another_spelling_is_no_change(databases):
    columns = [
        ("interval", "'01:30.5'"),
        ("int[]", "'{01,+2}'"),
        ("bytea[]", r"""'{"\\xAB"}'"""),
        ("float8[]", "'{1.0,nan,-inf}'"),
        ("tsvector", "'a fat cat a'"),
    ]
    create_columns(databases, *columns)
    databases.move()
    for number, (_, value) in enumerate(columns):
        assert databases.postgres(f"SELECT v = {value} FROM t{number}") == [(True,)]


@pytest.mark.core
def test_replace_keeps_the_rows_of_an_inheriting_table(databases):
    create_columns(databases, ("int", "1"))
    databases.postgres(
        "CREATE TABLE child () INHERITS (t0)", "INSERT INTO child VALUES (9)", "INSERT INTO t0 VALUES (5)"
    )
    databases.move("--replace", "t0")
    assert databases.postgres("SELECT v FROM t0 ORDER BY v") == [(1,), (9,)]


def test_the_rows_and_ids_of_virtual_tables_move(databases):
    databases.sqlite("""
        CREATE TABLE page_content (body); INSERT INTO page_content VALUES ('only copy');
        CREATE VIRTUAL TABLE page USING fts5(body, content=page_content);
        CREATE VIRTUAL TABLE note USING fts4(body, languageid="lang");
        INSERT INTO note (rowid, body, lang) VALUES (7, 'x', 3);
        CREATE VIRTUAL TABLE area USING rtree(id, low, high); INSERT INTO area VALUES (3, 1, 2);
        CREATE VIRTUAL TABLE custom USING fts4(body, tokenize=porter); INSERT INTO custom VALUES ('x');
        PRAGMA writable_schema = ON;
        UPDATE sqlite_schema SET sql = replace(sql, 'porter', 'missing') WHERE name = 'custom';
    """)
    assert problems(databases, "--create-schema") == {"custom": "Unreadable"}
    databases.move("--create-schema", "--skip", "custom")
    assert databases.postgres("SELECT page_content.body, lang FROM page_content, note") == [("only copy", 3)]
    assert databases.postgres("INSERT INTO note (body) VALUES ('y') RETURNING rowid") == [(8,)]
    assert databases.postgres("INSERT INTO area (low, high) VALUES (1, 2) RETURNING id") == [(4,)]


def test_derived_defaults_and_unique_indexes_keep_their_meaning(databases):
    databases.sqlite("""
        CREATE TABLE t (email text, seconds int DEFAULT (strftime('%S', 'now')), half int DEFAULT (3 * 0.5));
        CREATE UNIQUE INDEX by_email ON t (trim(email) COLLATE NOCASE);
    """)
    assert "".join(databases.run("--create-schema")).count("[NotTranslated]") == 2
    insert = "INSERT INTO t (email) VALUES ('a'), (' A') ON CONFLICT DO NOTHING RETURNING *"
    assert databases.postgres(insert) == [("a", None, None)]
