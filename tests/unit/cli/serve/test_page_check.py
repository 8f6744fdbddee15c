"""The check of a SQLite file's pages, as `status` and `serve` report it."""

import asyncio

import pytest

from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.serve import backend, sqlite
from matriarch.serve.server import local_backend
from tests.sqlite.support import execute

# A time limit is noticed only after some thousand steps.
ROWS = """
    CREATE TABLE note (id INTEGER PRIMARY KEY, body NOT NULL);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50000) INSERT INTO note SELECT i, i FROM n;
"""
UNCHECKED = ("DataChecked", "TimedOut")
DAMAGED = ("Available", "DatabaseCorrupt")


@pytest.fixture
def findings(tmp_path, monkeypatch):
    """Return a function that runs a check for each pair of a change and a time limit, and returns their findings."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(backend, "STATE_MAX_AGE", 0)
    monkeypatch.setattr(backend, "CHECK_PAUSES", 0)
    path = tmp_path / "app.db"
    execute(path, ROWS)
    settings = read_settings(ServeOptions(url="file:app.db", store="store", unencrypted=True))

    async def check(steps):
        results = []
        async with local_backend(settings, samples=False) as local:
            for change, time_limit in steps:
                change(path)
                monkeypatch.setattr(sqlite, "CHECK_TIMEOUT", time_limit)
                assessment = await local.assess()
                found = {(each.type, each.reason) for each in (*assessment.problems, *assessment.advice)}
                results.append(found & {UNCHECKED, DAMAGED})
        return results

    return lambda *steps: asyncio.run(check(steps))


def leave(path):
    """Change nothing."""


def write(path):
    execute(path, "INSERT INTO note (body) VALUES (zeroblob(10000))")


def test_check_that_timed_out_is_reported_until_one_finishes(findings):
    steps = [(leave, 0), (leave, 60), (write, 0), (leave, 60)]
    assert findings(*steps) == [{UNCHECKED}, set(), {UNCHECKED}, set()]


def test_timeout_does_not_clear_known_damage(findings):
    def damage(path):
        execute(
            path,
            """
            PRAGMA writable_schema = ON;
            CREATE TABLE other AS SELECT NULL AS body;
            UPDATE sqlite_schema SET sql = 'CREATE TABLE other (body NOT NULL)' WHERE name = 'other';
            """,
        )

    assert findings((damage, 60), (write, 0)) == [{DAMAGED}, {DAMAGED, UNCHECKED}]
