"""Which rows `matriarch maintain --cleanup` deletes, on both engines. The results are read with plain SQL."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest

from tests.insights.health.cli import json_output

pytestmark = pytest.mark.timeout(240)

AGES = [-745, -25, -1, 1, 23, 25, 719, 721]  # in hours: on both sides of 0, 1 and 30 days, and in the future


@dataclass
class Application:
    url: str
    sql: Callable[[str], list[tuple]]

    def create(self, *tables: str) -> None:
        now = datetime.now(UTC)
        rows = ", ".join(f"({age}, '{(now - timedelta(hours=age)).isoformat(timespec='seconds')}')" for age in AGES)
        for table in tables:
            self.sql(f"CREATE TABLE {table} (age integer PRIMARY KEY, expires timestamp with time zone)")
            self.sql(f"INSERT INTO {table} VALUES {rows}")

    def ages(self, table: str) -> list[int]:
        return [age for (age,) in self.sql(f"SELECT age FROM {table} ORDER BY age")]

    def clean_up(self, *options: str) -> int:
        """Return the number of deleted rows that the command reports."""
        return json_output("maintain", "--url", self.url, "--task", "cleanup", *options)["gains"].get("rowsDeleted", 0)


@pytest.fixture
def sqlite(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "app.db", isolation_level=None)) as connection:
        yield Application(f"file:{tmp_path / 'app.db'}", lambda sql: connection.execute(sql).fetchall())


@pytest.fixture
def postgresql(server):
    return Application(server.url("app", "app"), lambda sql: server.sql(sql, database="app", user="app"))


@pytest.mark.parametrize("engine", ["sqlite", "postgresql"])
def test_each_rule_keeps_its_own_number_of_days(request, engine):
    application = request.getfixturevalue(engine)
    tables = ("token", "cart", "invite", "unlisted")
    application.create(*tables)
    rules = ("--cleanup", "token.expires", "--cleanup", "cart.expires:1", "--cleanup", "invite.expires:30d")

    assert application.clean_up(*rules, "--dry-run") == 0
    assert [application.ages(table) for table in tables] == [AGES] * 4

    deleted = application.clean_up(*rules)
    assert {table: application.ages(table) for table in tables} == {
        "token": [-745, -25, -1],
        "cart": [-745, -25, -1, 1, 23],
        "invite": [-745, -25, -1, 1, 23, 25, 719],
        "unlisted": AGES,
    }
    assert deleted == 5 + 3 + 1


def test_a_rule_with_a_schema_keeps_the_table_of_the_same_name_on_the_search_path(postgresql):
    postgresql.sql("CREATE SCHEMA archive")
    postgresql.create("public.token", "archive.token")
    assert postgresql.clean_up("--cleanup", "archive.token.expires:30d") == 1
    assert (postgresql.ages("public.token"), postgresql.ages("archive.token")) == (AGES, AGES[:-1])


@pytest.mark.parametrize("engine", ["sqlite", "postgresql"])
def test_the_units_of_the_move_are_read(request, engine):
    application = request.getfixturevalue(engine)
    now = datetime.now(UTC).timestamp()
    forms = {
        "julian-days": ("double precision", lambda time: time / 86400 + 2440587.5),
        "days": ("integer", lambda time: int(time // 86400)),
        "minutes": ("integer", lambda time: int(time // 60)),
        "seconds": ("text" if engine == "sqlite" else "bigint", int),
    }
    for number, (unit, (column, stored)) in enumerate(forms.items()):
        expired_hours = 25 if unit == "days" else 1
        rows = ", ".join(f"({age}, {stored(now - age * 3600)})" for age in (-1, expired_hours))
        application.sql(f"CREATE TABLE t{number} (age integer PRIMARY KEY, expires_at {column})")
        application.sql(f"INSERT INTO t{number} VALUES {rows}")
    application.clean_up(*(f"--cleanup=t{number}.expires_at:unit={unit}" for number, unit in enumerate(forms)))
    assert [application.ages(f"t{number}") for number in range(len(forms))] == [[-1]] * len(forms)
