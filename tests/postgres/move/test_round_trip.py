"""Property: a value arrives as the application meant it, or the move refuses it and writes nothing.

Each example starts from a Python value and stores it in SQLite in one of the ways that applications do. The expected
result comes from sending the same Python value to PostgreSQL through the driver and casting it in plain SQL.
"""

import asyncio
import contextlib
import json
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone

import apsw
import asyncpg
import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from matriarch.common.progress import ProgressTracker
from matriarch.decide.epoch_units import Unit
from matriarch.move.findings import Findings
from matriarch.move.options import Options
from matriarch.move.run import Outcome, move_database
from matriarch.move.source import open_source
from matriarch.sql.server import Server

pytestmark = pytest.mark.core

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
JULIAN_DAY_OF_EPOCH = 2440587.5
MICROSECOND = timedelta(microseconds=1)
NEPAL = timezone(timedelta(hours=5, minutes=45))
TEXTS = st.text(st.characters(codec="utf-8", min_codepoint=1), max_size=30) | st.text('NUL{}, \\"\t\n🐘', max_size=30)
DECIMALS = st.integers(0, 4).flatmap(lambda places: st.decimals(-9999, 9999, places=places))
DURATIONS = st.timedeltas(timedelta(-999), timedelta(999)) | st.integers(-999, 999).map(lambda n: timedelta(seconds=n))
# PostgreSQL rounds ties away from the year 2000, and the move always rounds them up.
INSTANTS = st.integers(10**15, 4 * 10**15).map(lambda number: EPOCH + number * MICROSECOND)
WHOLE_SECONDS = st.integers(-(2 * 10**9), 4 * 10**9).map(lambda number: EPOCH + timedelta(seconds=number))
DOCUMENTS = st.dictionaries(TEXTS, st.none() | st.integers() | TEXTS | st.lists(st.booleans()), max_size=3)


def same(value):
    return value


def julian_day(instant):
    return instant.timestamp() / 86400 + JULIAN_DAY_OF_EPOCH


def json_array(items):
    return f"[{', '.join(map(str, items))}]"


@dataclass
class Case:
    wide_type: str  # holds every value
    column_types: list[str]
    values: st.SearchStrategy
    encodings: list
    unit: Unit | None = None


CASES = [
    Case("text", ["text", "varchar", "name"], TEXTS, [same, str.encode]),
    Case("bytea", ["bytea"], st.binary(), [same]),
    Case("bool", ["bool"], st.booleans(), [int, str, lambda value: "ft"[value]]),
    Case("int8", ["int8", "numeric"], st.integers(-(2**63), 2**63 - 1), [same, str]),
    Case("float8", ["float8"], st.floats(allow_nan=False), [same]),
    Case("float4", ["float4"], st.floats(allow_nan=False, width=32), [same]),
    Case("numeric", ["numeric", "numeric(8,2)", "numeric(8,-1)", "money", "cents", "float8"], DECIMALS, [str, float]),
    Case("numeric", ["int4"], DECIMALS, [float]),
    Case("uuid", ["uuid"], st.uuids(), [str, lambda value: value.hex.upper(), lambda value: value.bytes]),
    Case("inet", ["inet"], st.ip_addresses(), [str]),
    Case("jsonb", ["jsonb"], DOCUMENTS.map(json.dumps), [same, str.encode]),
    Case("date", ["date"], st.dates(EPOCH.date(), EPOCH.date().replace(2200)), [str, "{} 00:00:00+02:00".format]),
    Case("time", ["time", "time(3)", "timetz(2)"], st.times().filter(lambda time: time.hour < 23), [str]),
    Case("time", ["time"], st.times(), ["2000-01-01 {}".format]),
    Case(
        "timestamptz",
        ["timestamptz", "timestamptz(0)", "timestamp(3)"],
        INSTANTS | WHOLE_SECONDS,
        [
            datetime.isoformat,
            "{:%Y-%m-%d %H:%M:%S.%f}".format,
            "{:%Y-%m-%d %H:%M:%S.%f}000 +0000 UTC m=+0.25".format,
            lambda value: f"{value.astimezone(NEPAL):%Y-%m-%d %H:%M:%S.%f %z %z}",
            lambda value: (value - EPOCH) // MICROSECOND * 1000,
        ],
        Unit.NANOSECONDS,
    ),
    Case("timestamptz", ["timestamptz", "date"], WHOLE_SECONDS, [datetime.timestamp], Unit.SECONDS),
    Case("timestamptz", ["timestamp"], WHOLE_SECONDS, [julian_day], Unit.JULIAN_DAYS),
    Case(
        "interval",
        ["interval", "interval(0)", "interval(3)"],
        DURATIONS.map(abs),
        [str, lambda value: f"P{value.days}DT{value.seconds}.{value.microseconds:06}S"],
    ),
    Case(
        "interval",
        ["interval"],
        DURATIONS,
        [lambda value: value // MICROSECOND, lambda value: f"{EPOCH + value:%Y-%m-%d %H:%M:%S.%f}"],
        Unit.MICROSECONDS,
    ),
    Case("text[]", ["text[]"], st.lists(st.none() | TEXTS, max_size=3), [json.dumps]),
    Case("bool[]", ["bool[]"], st.lists(st.lists(st.booleans(), min_size=2, max_size=2), max_size=2), [json.dumps]),
    Case("jsonb[]", ["jsonb[]"], st.lists((DOCUMENTS | TEXTS).map(json.dumps), max_size=2), [json_array]),
    Case(
        "numeric[]",
        ["numeric(8,2)[]", "money[]", "cents[]"],
        st.lists(DECIMALS, max_size=3),
        [json_array, lambda items: "{" + json_array(items)[1:-1] + "}"],
    ),
]
COLUMNS = {f"c{i}_{j}": (case, name) for i, case in enumerate(CASES) for j, name in enumerate(case.column_types)}
ROWS = st.tuples(*(st.tuples(case.values, st.sampled_from(case.encodings)) for case, _ in COLUMNS.values()))


async def move(databases, rounding):
    units = {f"t.{name}": case.unit for name, (case, _) in COLUMNS.items() if case.unit}
    options = Options(units=units, rounding=frozenset(rounding))
    findings = Findings()
    with open_source(databases.path) as source:
        result = await move_database(source, Server.from_url(databases.url), options, findings, ProgressTracker())
    return result.outcome, findings


async def compare(databases, session, row):
    await session.execute("SET timezone = 'UTC'; TRUNCATE t")
    with contextlib.closing(apsw.Connection(str(databases.path))) as connection, connection:
        stored = [encode(value) for value, encode in row]
        connection.execute(f"DELETE FROM t; INSERT INTO t VALUES ({', '.join('?' * len(row))})", stored)
        connection.execute("INSERT INTO t DEFAULT VALUES")
    values = [value for value, _ in row]
    casts = [
        (name, f"${n}::{case.wide_type}", kind, case.wide_type)
        for n, (name, (case, kind)) in enumerate(COLUMNS.items(), 1)
    ]
    fits = ", ".join(f"{value}::{kind}::{wide} = {value} AS {name}" for name, value, kind, wide in casts)
    fits_by_column = await session.fetchrow(f"SELECT {fits}", *values)
    lossy = {name for name, is_exact in fits_by_column.items() if not is_exact}

    outcome, findings = await move(databases, [])

    assert {problem.column for problem in findings.problems} == lossy
    if lossy:
        assert await session.fetchval("SELECT count(*) FROM t") == 0
        outcome, findings = await move(databases, [f"t.{name}" for name in lossy])
        assert {notice.column for notice in findings.notices if notice.reason == "Rounded"} == lossy
    assert outcome is Outcome.MOVED
    equal = ", ".join(f"{name} = {value}::{kind} AS {name}" for name, value, kind, _ in casts)
    filled, empty = await session.fetch(f"SELECT {equal} FROM t ORDER BY c0_0", *values)
    assert (dict(filled), dict(empty)) == (dict.fromkeys(COLUMNS, True), dict.fromkeys(COLUMNS))


def test_values_arrive_as_plain_sql_stores_them_or_are_refused(databases):
    databases.sqlite(f"CREATE TABLE t ({', '.join(COLUMNS)})")
    definitions = ", ".join(f"{name} {kind}" for name, (_, kind) in COLUMNS.items())
    databases.postgres("CREATE DOMAIN cents AS numeric(8,2)", f"CREATE TABLE t ({definitions})")

    @seed(1)
    @settings(max_examples=30, deadline=None, phases=[Phase.generate], suppress_health_check=list(HealthCheck))
    @given(ROWS)
    def run(row):
        runner.run(compare(databases, session, row))

    with asyncio.Runner() as runner:
        session = runner.run(asyncpg.connect(databases.url))
        try:
            run()
        finally:
            runner.run(session.close())
