"""The move never guesses a unit, and alters a value only where the user allows it."""

import contextlib
from datetime import UTC, datetime, timedelta

import apsw
import pytest

from tests.postgres.move.databases import summarize_findings


def create_row(databases, cases):
    """Create a table with one column for each (type, value, ...)."""
    with contextlib.closing(apsw.Connection(str(databases.path))) as connection:
        columns = ", ".join(f"? AS c{number}" for number in range(len(cases)))
        connection.execute(f"CREATE TABLE t AS SELECT {columns}", [case[1] for case in cases])
    databases.postgres(
        "CREATE EXTENSION hstore",
        "CREATE TYPE pair AS (amount numeric(4,1), label text)",
        f"CREATE TABLE t ({', '.join(f'c{number} {case[0]}' for number, case in enumerate(cases))})",
    )


def assert_stored(databases, cases):
    columns = ", ".join(f"c{number}::text" for number in range(len(cases)))
    assert databases.postgres("SET timezone = 'UTC'", f"SELECT {columns} FROM t") == [tuple(case[2] for case in cases)]


@pytest.mark.core
def test_ambiguous_numbers_stop_the_check_until_their_unit_is_stated(databases):
    cases = [
        ("interval", 90000000, "00:01:30"),
        ("time", 34200, "09:30:00"),
        ("timestamp", 2460370.25, "2024-02-29 18:00:00"),
        ("timestamptz", 1735689600, "2025-01-01 00:00:00+00"),
        ("timestamp", 631152000, "1990-01-01 00:00:00"),
        ("timestamp", 253402300799, "9999-12-31 23:59:59"),
        ("timestamp", 86400, "1970-01-02 00:00:00"),
        ("timestamp", "1735689600.5", "2025-01-01 00:00:00.5"),
        ("date", 1728000000, "2024-10-04"),
    ]
    create_row(databases, cases)

    for options in ([], ["--round", "*", "--no-verify"]):
        problems = databases.move(*options, exit_code=1)["problems"]
        assert sorted((problem["reason"], problem["column"]) for problem in problems) == [
            ("AmbiguousUnit", f"c{n}") for n in range(len(cases))
        ]
        assert all(f"--unit t.{problem['column']}=" in problem["message"] for problem in problems)
    assert {problem["column"] for problem in databases.move("--unit=*=s", exit_code=1)["problems"]} == {"c0", "c1"}

    databases.move("--unit=t=seconds", "--unit=t.c0=microseconds", "--unit=t.c1=s", "--unit=t.c2=julian-days")
    assert_stored(databases, cases)


def test_milliseconds_need_no_option_but_seconds_among_them_are_named(databases):
    databases.sqlite("CREATE TABLE t (at); INSERT INTO t VALUES (1735689600), (864000000), (-5e10 | 0), (157766400000)")
    databases.postgres("CREATE TABLE t (at timestamp)")
    assert summarize_findings(databases.move(exit_code=1)["problems"]) == {("AmbiguousUnit", "t", "at", 1)}

    databases.sqlite("UPDATE t SET at = at * 1000 WHERE rowid = 1")
    databases.move()

    assert databases.postgres("SELECT at::text FROM t") == databases.sqlite(
        "SELECT datetime(at / 1000, 'unixepoch') FROM t"
    )


@pytest.mark.parametrize(
    ("schema", "kind", "expected"),
    [
        ("CREATE TABLE _prisma_migrations (id); CREATE TABLE t (v DATETIME)", "timestamp", "1970-01-02 01:00:00"),
        ('CREATE TABLE "t" (\n    "v" DATETIME NOT NULL\n)', "timestamp", "1970-01-02 01:00:00"),
        ("CREATE TABLE django_migrations (id); CREATE TABLE t (v bigint)", "interval", "00:01:30"),
    ],
    ids=["prisma migrate", "prisma db push", "django"],
)
def test_a_framework_determines_the_unit(databases, schema, kind, expected):
    databases.sqlite(f"{schema}; INSERT INTO t VALUES (90000000)")
    databases.postgres(f"CREATE TABLE t (v {kind})", "CREATE TABLE django_migrations (id int)")
    databases.move()
    assert databases.postgres("SELECT v::text FROM t") == [(expected,)]


def test_values_that_postgresql_would_alter_need_round(databases):
    cases = [
        ("money", 1.2345, "$1.23"),
        ("money", "1,50", "$150.00"),
        ("timestamp", "2024-05-01 10:00:00.123456789", "2024-05-01 10:00:00.123457"),
        ("timestamp", "9999-12-31 23:59:59.9999999", "9999-12-31 23:59:59.999999"),
        ("date", "2024-05-01 00:30:00+02:00", "2024-05-01"),
        ("real", 0.123456789, "0.12345679"),
        ("interval year", "14 months", "1 year"),
        ("interval", "00:00:01.1234567", "00:00:01.123457"),
        ("timetz", "2024-05-01 10:00+02", "10:00:00+02"),
        ('"char"', "abc", "a"),
        ("name", "n" * 64, "n" * 63),
        ("timetz", 1230, "12:30:00+00"),
        ("oid", -1, "4294967295"),
        ("jsonb", r'{"a": 1, "a": "\u0022\u0022"}', r'{"a": "\"\""}'),
        ("hstore", "a=>1, a=>2", '"a"=>"1"'),
        ("pair", "(1.25,x)", "(1.3,x)"),
        ("real[]", "{0.123456789}", "{0.12345679}"),
        ("date[]", '{"2024-05-01 10:00"}', "{2024-05-01}"),
        ("tsrange", "[2024-05-01 10:00+02,)", '["2024-05-01 10:00:00",)'),
    ]
    create_row(databases, cases)
    columns = {f"c{number}" for number in range(len(cases))}

    problems = databases.move("--no-verify", "--round", "t.c1", exit_code=1)["problems"]

    assert {
        problem["column"] for problem in problems if f"--round t.{problem['column']}" in problem["message"]
    } == columns - {"c1"}
    assert summarize_findings(databases.move("--round", "t")["notices"]) == {
        ("Rounded", "t", name, 1) for name in columns
    }
    assert_stored(databases, cases)


def test_other_spellings_of_the_same_value_need_no_option(databases):
    cases = [
        ("boolean", "t", "true"),
        ("jsonb", b"{}", "{}"),
        ("jsonb", '{"a":1,"a":1}', '{"a": 1}'),
        ("uuid", b"\x11" * 16, "11111111-1111-1111-1111-111111111111"),
        ("timestamp", "2024-05-01 10:00:00.1234560 +0200 CEST", "2024-05-01 08:00:00.123456"),
        ("timestamptz", "0001-01-01 00:00:00 +0000 UTC", "0001-01-01 00:00:00+00"),
        ("money", "($1,200.5)", "-$1,200.50"),
        ("interval", 0, "00:00:00"),
        ("interval", "-1h30m0.5s", "-01:30:00.5"),
        ("interval", "P1Y2M1WT5M", "1 year 2 mons 7 days 00:05:00"),
        ("interval", "@ 1.5 hours ago", "-01:30:00"),
        ("interval", "1-2 3 4:05", "1 year 2 mons 3 days 04:05:00"),
        ("timetz", "9:30 +02", "09:30:00+02"),
        ("bit(4)", "xA", "1010"),
        ("point", "1.50, 2e1", "(1.5,20)"),
        ("pair", '(1,"x")', "(1.0,x)"),
        ("hstore", "b=>1, a=>2", '"a"=>"2", "b"=>"1"'),
        ("tsvector", "fat:1 cat:2", "'cat':2 'fat':1"),
        ("daterange", "[2024-05-01,2024-05-02]", "[2024-05-01,2024-05-03)"),
        ("tstzrange", "[2024-05-01T10:00+02,)", '["2024-05-01 08:00:00+00",)'),
        ("text[]", '[0:2]={ a b , "c", null}', '[0:2]={"a b",c,NULL}'),
        ("text[]", '["NULL", "", null]', '{"NULL","",NULL}'),
    ]
    create_row(databases, cases)
    assert databases.move()["verified"]
    assert_stored(databases, cases)


def test_local_times_are_read_in_the_stated_zone(databases):
    databases.sqlite("""CREATE TABLE t (at);
        INSERT INTO t VALUES ('2024-10-27 01:30'), ('2024-10-27 02:30'), ('2024-10-27 01:30Z'), ('2024-10-27 03:30')""")
    databases.postgres("CREATE TABLE t (at timestamptz)")
    assert summarize_findings(databases.move("--dry-run")["notices"]) == {("AssumedUtc", "t", "at")}
    problems = databases.move("--time-zone", "Europe/Berlin", exit_code=1)["problems"]
    assert summarize_findings(problems) == {("LostPrecision", "t", "at", 2)}

    databases.move("--time-zone", "Europe/Berlin", "--round", "t.at")

    first = datetime(2024, 10, 26, 23, 30, tzinfo=UTC)
    assert databases.postgres("TABLE t") == [(first + timedelta(hours=hours),) for hours in range(4)]


def test_times_whose_default_is_local_need_a_zone(databases):
    now = "DEFAULT (datetime('now', 'LocalTime'))"
    databases.sqlite(f"""CREATE TABLE t (at {now}, wall_clock {now}, with_offset {now});
        INSERT INTO t VALUES ('2024-01-01 12:00Z', '2024-01-01 12:00', '2024-01-01 12:00Z'),
                             ('2024-01-01 14:00', NULL, NULL)""")
    databases.postgres("CREATE TABLE t (at timestamptz, wall_clock timestamp, with_offset timestamptz)")
    assert summarize_findings(databases.move(exit_code=1)["problems"]) == {("UnknownTimeZone", "t", "at")}
    assert databases.postgres("TABLE t") == []

    databases.move("--dry-run", "--time-zone", "UTC")
    databases.move("--time-zone", "Europe/Berlin")

    assert databases.postgres("SELECT at FROM t") == [(datetime(2024, 1, 1, hour, tzinfo=UTC),) for hour in (12, 13)]


def test_bad_options_are_refused(databases):
    create_row(databases, [("integer", 1), ("integer", 2)])
    for option in ("unit=t.c0", "unit=t.c0=weeks", "unit=t.c0=s", "round=t.x", "rename=t.c0=c1", "time-zone=Mars"):
        databases.run(f"--{option}", exit_code=2)
    assert databases.postgres("TABLE t") == []


PRISMA_TABLE = "CREATE TABLE _prisma_migrations (id); CREATE TABLE t (v DATETIME); INSERT INTO t VALUES "


@pytest.mark.parametrize(
    "values", ["(1735689600), (1709210096789)", "(631152000), (-86400)", "(1735689600.5)", "(20240229)"]
)
def test_other_units_in_a_prisma_column_stop_the_check(databases, values):
    databases.sqlite(PRISMA_TABLE + values)
    databases.postgres("CREATE TABLE t (v timestamp(3))")
    (problem,) = databases.move("--round", "*", exit_code=1)["problems"]
    assert (problem["reason"], problem["column"]) == ("AmbiguousUnit", "v")
    assert databases.postgres("SELECT count(*) FROM t") == [(0,)]


@pytest.mark.parametrize(
    ("other", "options", "expected"),
    [
        ("NULL", ["--unit", "t.v=seconds"], "2025-01-01 00:00:00"),
        ("NULL", ["--unit", "t.v=milliseconds"], "1970-01-21 02:08:09.6"),
        ("500000000123", [], "1970-01-21 02:08:09.6"),  # A birthday in 1985 makes one in 1970 plausible.
    ],
)
def test_a_stated_unit_or_other_old_dates_settle_a_prisma_column(databases, other, options, expected):
    databases.sqlite(f"{PRISMA_TABLE} (1735689600), ({other})")
    databases.postgres("CREATE TABLE t (v timestamp(3))")
    databases.move(*options)
    assert databases.postgres("SELECT min(v)::text FROM t") == [(expected,)]
