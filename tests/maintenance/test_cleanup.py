"""What a clean-up deletes, keeps and reports, on both engines."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from zoneinfo import ZoneInfo

import apsw
import pytest

from matriarch.maintenance import pace, postgresql_cleanup, sqlite_cleanup
from tests.insights.health.cli import json_output
from tests.maintenance.support import clean_postgresql, clean_sqlite, kept_rows_by_finding, sql

pytestmark = pytest.mark.timeout(240)

PAST = "'2020-01-01 00:00:00+00:00'"
FUTURE = "'2999-01-01 00:00:00+00:00'"


@dataclass(frozen=True)
class Engine:
    is_sqlite: bool
    url: str
    sql: Callable
    clean: Callable

    def ids(self, table):
        return [number for (number,) in self.sql(f"SELECT id FROM {table} ORDER BY 1")]


@pytest.fixture(params=["sqlite", "postgresql"])
def engine(request, tmp_path, monkeypatch):
    monkeypatch.setattr(pace, "PAUSE_FACTOR", 0)
    for module in (postgresql_cleanup, sqlite_cleanup):
        monkeypatch.setattr(module, "ROWS_PER_SCAN", 300)
    if request.param == "postgresql":
        server = request.getfixturevalue("server")
        yield Engine(False, server.url("app", "app"), partial(sql, server), partial(clean_postgresql, server))
        return
    path = tmp_path / "app.db"
    with contextlib.closing(apsw.Connection(str(path))) as connection:
        yield Engine(
            True, f"file:{path}", lambda *s: list(connection.execute(";".join(s))), partial(clean_sqlite, path)
        )


def insert(table, rows):
    return f"INSERT INTO {table} VALUES " + ", ".join(f"({number}, {row})" for number, row in enumerate(rows, 1))


def create_carts(engine, expired):
    engine.sql("CREATE TABLE cart (id int PRIMARY KEY, expires timestamptz)", insert("cart", [PAST] * expired))


def test_a_rule_without_an_age_does_not_empty_a_log(engine):
    times = [f"'{datetime.now(UTC) - timedelta(days, 5):%Y-%m-%d %H:%M:%S}'" for days in (0, 1, 400)]
    engine.sql('CREATE TABLE audit_log (id int, "timestamp" timestamp)', insert("audit_log", times))
    report = json_output("maintain", "--url", engine.url, "-t", "cleanup", "--cleanup", "audit_log.timestamp", expect=1)
    assert (report["result"], report["tasks"][0]["findings"][0]["id"]) == ("Failed", "cleanup-no-age")
    assert engine.clean("audit_log.timestamp", dry_run=True).outcome == "failed"
    assert engine.ids("audit_log") == [1, 2, 3]
    assert (engine.clean("audit_log.timestamp:90d").findings, engine.ids("audit_log")) == ((), [1, 2])
    assert (engine.clean("audit_log.timestamp:0:zone=UTC").findings, engine.ids("audit_log")) == ((), [])


def test_a_rule_without_an_age_deletes_nothing_even_if_most_rows_would_stay(engine):
    engine.sql("CREATE TABLE offer (id int, ends timestamptz)", insert("offer", [PAST, FUTURE, FUTURE]))
    result = engine.clean("offer.ends")
    assert (result.outcome, list(kept_rows_by_finding(result))) == ("failed", ["cleanup-no-age"])
    assert engine.ids("offer") == [1, 2, 3]
    assert (engine.clean("offer.ends:0").findings, engine.ids("offer")) == ((), [2, 3])


@pytest.mark.parametrize("key", ["", "ON DELETE RESTRICT", "ON DELETE SET NULL", "DEFERRABLE INITIALLY DEFERRED"])
def test_a_referenced_row_does_not_stop_the_others(engine, key):
    create_carts(engine, 2000)
    engine.sql(f"CREATE TABLE purchase (id int, cart int NOT NULL REFERENCES cart {key})", insert("purchase", [7]))
    result = engine.clean("cart.expires")
    assert (result.outcome, result.gains, kept_rows_by_finding(result)) == (
        "done",
        {"rowsDeleted": 1999},
        {"cleanup-blocked": 1},
    )
    assert engine.ids("cart") == [7]


def test_rows_behind_a_whole_scan_of_referenced_rows_are_deleted(engine):
    create_carts(engine, 700)
    engine.sql("CREATE TABLE purchase (id int, cart int UNIQUE REFERENCES cart)", insert("purchase", range(1, 601)))
    result = engine.clean("cart.expires")
    assert (result.gains, kept_rows_by_finding(result)) == ({"rowsDeleted": 100}, {"cleanup-blocked": 600})


def test_rows_that_only_expired_rows_reference_are_deleted(engine):
    rows = [f"{PAST}, NULL", f"{PAST}, 1", f"{PAST}, 4", f"{PAST}, 2", f"{PAST}, NULL", f"{FUTURE}, 5"]
    engine.sql("CREATE TABLE target (id int PRIMARY KEY, total timestamptz, p int REFERENCES target)")
    engine.sql(insert("target", rows))
    assert kept_rows_by_finding(engine.clean("target.total:0", batch_size=1)) == {"cleanup-blocked": 1}
    assert engine.ids("target") == [5, 6]


def test_rows_that_a_trigger_keeps_are_reported(engine):
    create_carts(engine, 6)
    if engine.is_sqlite:
        body = "BEGIN SELECT CASE old.id WHEN 2 THEN RAISE(IGNORE) WHEN 4 THEN RAISE(FAIL, 'on hold') END; END"
    else:
        body = "EXECUTE FUNCTION keep()"
        engine.sql("""CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF old.id = 2 THEN RETURN NULL; ELSIF old.id = 4 THEN RAISE 'on hold'; END IF; RETURN old; END $$""")
    engine.sql(f"CREATE TRIGGER keep BEFORE DELETE ON cart FOR EACH ROW {body}")
    result = engine.clean("cart.expires")
    assert (result.gains, kept_rows_by_finding(result), engine.ids("cart")) == (
        {"rowsDeleted": 4},
        {"cleanup-blocked": 2},
        [2, 4],
    )


def test_a_dry_run_names_and_counts_cascades(engine):
    create_carts(engine, 2)
    engine.sql(
        f"INSERT INTO cart VALUES (3, {FUTURE})",
        "CREATE TABLE item (id int, cart int REFERENCES CART ON DELETE CASCADE, PRIMARY KEY (cart, id))",
        insert("item", [1] * 300 + [3]),
        """CREATE TABLE note (id int PRIMARY KEY, cart int, parent int REFERENCES note ON DELETE CASCADE,
           FOREIGN KEY (cart, id) REFERENCES item ON DELETE CASCADE)""",
        insert("note", ["1, NULL", "1, NULL", "NULL, 1"]),
        "CREATE TABLE purchase (id int, cart int REFERENCES cart)",
        insert("purchase", [2, 3]),
        "CREATE TABLE visit (id int, cart int REFERENCES cart ON DELETE SET NULL)",
        insert("visit", [1, 1, 1, 3]),
    )
    text = " ".join(engine.clean("cart.expires", dry_run=True).lines).replace('"', "")
    for effect in ("300 rows from item", "2 rows from note", "at least 1 rows from note", "update 3 rows of visit"):
        assert effect in text
    assert "1 rows of purchase reference" in text
    assert engine.ids("cart") == [1, 2, 3]
    engine.clean("cart.expires")
    assert (engine.ids("cart"), engine.ids("item"), engine.ids("note")) == ([2, 3], [301], [])


def test_seconds_in_a_prisma_int_are_not_read_as_milliseconds(engine):
    engine.sql("CREATE TABLE _prisma_migrations (id text)", "CREATE TABLE account (id int, expires_at BIGINT)")
    engine.sql(insert("account", [1_600_000_000, 4_000_000_000, 253402300799]))
    assert kept_rows_by_finding(engine.clean("account.expires_at")) == {"cleanup-unreadable": 3}
    assert (engine.clean("account.expires_at:unit=seconds").findings, engine.ids("account")) == ((), [2, 3])


@pytest.mark.parametrize("column", ["timestamp(6)", "timestamp(3) DEFAULT now()"])
def test_local_times_in_a_prisma_database_are_not_read_as_utc(server, column):
    sql(server, "ALTER DATABASE app SET timezone = 'America/Los_Angeles'", "CREATE TABLE _prisma_migrations ()")
    sql(server, f"CREATE TABLE session (id int, expire {column})", insert("session", ["now() + interval '2 h'", PAST]))
    assert kept_rows_by_finding(clean_postgresql(server, "session.expire")) == {"cleanup-time-zone": 1}
    assert sql(server, "SELECT expire > now() FROM session") == [(True,)]


def test_a_referenced_row_does_not_keep_the_rows_at_its_address_in_other_partitions(server):
    sql(
        server,
        "CREATE TABLE cart (id int PRIMARY KEY, expires timestamptz) PARTITION BY LIST (id)",
        *(f"CREATE TABLE cart{number} PARTITION OF cart FOR VALUES IN ({number})" for number in (1, 2, 3)),
        insert("cart", [PAST, PAST, FUTURE]),
        "CREATE TABLE purchase (id int, cart int REFERENCES cart)",
        insert("purchase", [1]),
    )
    assert sum("purchase" in line for line in clean_postgresql(server, "cart.expires", dry_run=True).lines) == 1
    assert kept_rows_by_finding(clean_postgresql(server, "cart.expires")) == {"cleanup-blocked": 1}
    assert sql(server, "SELECT id FROM cart ORDER BY 1") == [(1,), (3,)]


@pytest.mark.parametrize("engine", ["sqlite"], indirect=True)
def test_text_that_is_not_utf8_is_kept(engine):
    engine.sql("CREATE TABLE token (id, expires)", insert("token", ["CAST(x'ff80' AS text)", "date('now')", PAST]))
    assert (kept_rows_by_finding(engine.clean("token.expires"))["cleanup-unreadable"], engine.ids("token")) == (
        1,
        [1, 2],
    )


ZONES = ["UTC", "America/Los_Angeles", "Etc/GMT+12", "Pacific/Kiritimati", "Asia/Kathmandu", "Australia/Lord_Howe"]
# The PostgreSQL type (None for SQLite only), the option that the format needs, and the SQL for a local time.
FORMATS = [
    ("timestamptz", "", lambda t: f"'{t.isoformat()}'"),
    ("timestamptz", "", lambda t: f"'{t.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}Z'"),
    (None, "", lambda t: f"'{t:%Y-%m-%d %H:%M:%S.%f}123 {t:%z %Z} m=+0.5'"),
    ("timestamp", ":zone={}", lambda t: f"'{t:%Y-%m-%d %H:%M:%S.%f}'"),
    ("timestamp(3)", ":zone={}", lambda t: f"'{t:%Y-%m-%dT%H:%M}'"),
    ("date", ":zone={}", lambda t: f"'{t.date() - timedelta(days=1)}'"),  # the day that ends at this midnight
    ("bigint", ":unit=seconds", lambda t: int(t.timestamp())),
    ("double precision", ":unit=seconds", lambda t: t.timestamp()),
    ("bigint", "", lambda t: int(t.timestamp() * 10**3)),
    ("bigint", ":unit=microseconds", lambda t: int(t.timestamp() * 10**6)),
    ("numeric", ":unit=nanoseconds", lambda t: int(t.timestamp() * 10**9)),
]


@pytest.mark.parametrize("seed", range(len(ZONES)))
def test_no_live_row_is_deleted_and_every_kept_expired_row_is_reported(engine, seed):
    """Live and expired rows are in separate tables, so that a reported live row cannot stand in for an expired one."""
    generator = random.Random(seed)
    zone = ZoneInfo(ZONES[seed])
    if not engine.is_sqlite:
        engine.sql(f"ALTER DATABASE app SET timezone = '{generator.choice(ZONES)}'")
    for number, (column_type, option, render) in enumerate(FORMATS):
        if column_type is None and not engine.is_sqlite:
            continue
        days = generator.choice([0, 0, 1, 90])
        cutoff = datetime.now(UTC) - timedelta(days)
        margin = timedelta(minutes=5)
        distances = [timedelta(hours=generator.uniform(-1, 1) * scale) for scale in (1, 15, 50, 90_000) * 25]
        times = [(cutoff + distance).astimezone(zone) for distance in distances]
        times.append(datetime(9999, 12, 30, tzinfo=zone))
        if column_type == "date":
            times = [time.replace(hour=0, minute=0, second=0) for time in times]
        live = [t for t in times if t > cutoff + margin]
        expired = [t for t in times if t < cutoff - margin]
        for table, rows in ((f"live{number}", live), (f"expired{number}", expired)):
            engine.sql(f"CREATE TABLE {table} (id int, expires {column_type or ''})", insert(table, map(render, rows)))
        for stated in dict.fromkeys(("", option.format(zone))):
            assert engine.clean(f"live{number}.expires:{days}{stated}").outcome == "done"
            assert len(engine.ids(f"live{number}")) == len(live), (number, stated)
            result = engine.clean(f"expired{number}.expires:{days}{stated}")
            kept = engine.ids(f"expired{number}")
            assert sum(kept_rows_by_finding(result).values()) == len(kept), (number, stated)
        # With the option, only a clock change can delay a row.
        assert all(expired[row - 1] > cutoff - timedelta(hours=1) for row in kept), number


def test_rows_without_a_value_do_not_excuse_a_missing_age(engine):
    engine.sql("CREATE TABLE account (id int, last_login timestamptz, deleted_at timestamptz)")
    engine.sql(insert("account", [f"{PAST}, {PAST}", f"{PAST}, NULL"] + ["NULL, NULL"] * 8))
    assert engine.clean("account.last_login").outcome == "failed"
    assert len(engine.ids("account")) == 10
    assert engine.clean("account.deleted_at").gains == {"rowsDeleted": 1}
    assert engine.clean("account.last_login:0").gains == {"rowsDeleted": 1}


YEAR = 365 * 86400


@pytest.mark.parametrize("kind", ["bigint", "double precision"])
@pytest.mark.parametrize(
    ("rule", "durations", "time"),
    [
        # Ten and fifty years in milliseconds, two weeks in microseconds, and five minutes in nanoseconds.
        ("ttl", [10_000 * YEAR, 50_000 * YEAR, 14 * 86400 * 10**6, 300 * 10**9], 1_709_210_096_789),
        ("expires_in:0", [10_000 * YEAR, 20 * 60 * 10**9], 1_709_210_096_000),
        ("ttl:unit=seconds", [10 * YEAR, 1500 * 86400, 50 * YEAR], 1_709_164_800),
        ("expires", [10_000 * YEAR], 1_709_164_800_000),
    ],
)
def test_a_duration_is_not_read_as_a_time(engine, kind, rule, durations, time):
    engine.sql(f"CREATE TABLE cache (id int, {rule.partition(':')[0]} {kind})", insert("cache", [time, *durations]))
    result = engine.clean(f"cache.{rule}")
    assert engine.ids("cache") == list(range(2, len(durations) + 2))
    assert kept_rows_by_finding(result) == {"cleanup-duration": len(durations)}
