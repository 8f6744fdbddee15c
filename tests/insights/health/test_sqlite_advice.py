"""Index advice on SQLite is followed, and the statements' steps are counted with another build of SQLite."""

from __future__ import annotations

import itertools
import sqlite3
import tempfile
from contextlib import closing

import pytest

from matriarch.common import scratch
from matriarch.insights.sqlite import data_copy
from matriarch.insights.sqlite.source import SqliteSource

JOBS = """
    CREATE TABLE Status (id INTEGER PRIMARY KEY);
    INSERT INTO Status VALUES (0), (1), (2);
    CREATE TABLE Job (id TEXT PRIMARY KEY, userId TEXT, applied BOOLEAN, status REFERENCES Status, createdAt, title);
    CREATE INDEX Job_userId_idx ON Job (userId);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 20000)
    INSERT INTO Job SELECT 'j' || i, 'u' || (i % 200), i / 200 % 2, i / 400 % 3, i, 'Job ' || i FROM n;
"""
LIST = "SELECT id, title FROM Job WHERE userId = ? AND applied = ? ORDER BY createdAt DESC LIMIT 10"


@pytest.fixture(params=["", "ANALYZE"])
def jobs(request, tmp_path, monkeypatch):
    (tmp_path / "scratch").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "scratch"))
    with closing(sqlite3.connect(tmp_path / "app.db", isolation_level=None)) as connection:
        connection.executescript(JOBS + request.param)
        yield connection
    assert list((tmp_path / "scratch").iterdir()) == []


async def report(connection, *queries):
    ((_, _, path),) = connection.execute("SELECT * FROM pragma_database_list WHERE name = 'main'")
    return await SqliteSource(path, queries=queries).report()


async def follow_advice(connection, *queries):
    findings = [finding for finding in (await report(connection, *queries)).findings if finding.sql]
    connection.executescript("".join(finding.sql for finding in findings))
    return [finding.subject for finding in findings]


def steps(connection, query, *values):
    counter = itertools.count()
    connection.set_progress_handler(lambda: next(counter) < 0, 1)
    connection.execute(query, values).fetchall()
    connection.set_progress_handler(None, 1)
    return next(counter)


async def test_a_list_with_two_equalities_and_an_order(jobs):
    before = steps(jobs, LIST, "u7", 1)
    assert await follow_advice(jobs, LIST) == ["Job(userId, applied, createdAt)"]
    assert steps(jobs, LIST, "u7", 1) < before / 2


async def test_advice_for_one_statement_does_not_slow_another_down(jobs):
    newest = "SELECT id FROM Job WHERE applied = ? ORDER BY createdAt DESC LIMIT 10"
    before = steps(jobs, LIST, "u7", 1)
    assert await follow_advice(jobs, newest, LIST)
    assert steps(jobs, LIST, "u7", 1) < before / 2


async def test_an_index_that_the_planner_would_misuse_is_not_advised(jobs):
    query = "SELECT id FROM Job WHERE userId IN (?, ?) AND applied = ? ORDER BY createdAt"
    before = steps(jobs, query, "u7", "u8", 1)
    await follow_advice(jobs, query)
    assert steps(jobs, query, "u7", "u8", 1) <= before


async def test_a_key_with_few_values_gets_no_hint(jobs):
    assert await follow_advice(jobs) == []


async def test_the_name_of_a_partial_index_is_not_used_again(jobs):
    jobs.execute("CREATE INDEX job_title_idx ON Job (title) WHERE applied")
    assert await follow_advice(jobs, "UPDATE Job SET applied = :applied WHERE title = :title") == ["Job(title)"]


async def test_an_endless_statement_is_stopped(jobs, monkeypatch):
    monkeypatch.setattr(data_copy, "_MAX_STEPS", 200_000)
    endless = (
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n, Job WHERE title = 'x' || i"
    )
    assert await follow_advice(jobs, endless, LIST) == ["Job(userId, applied, createdAt)"]


async def test_without_space_for_the_copy_the_advice_is_skipped(jobs, monkeypatch):
    monkeypatch.setenv(scratch.LIMIT_VARIABLE, "1000")
    result = await report(jobs, LIST)
    assert (result.findings, [check.area for check in result.skipped]) == ((), ["indexes"])
