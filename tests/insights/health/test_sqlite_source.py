"""SqliteSource on real files, also while an application writes to them."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import subprocess
import sys
import typing
from pathlib import Path

import apsw
import pytest

from dev.codepal import data, sqlite
from matriarch.common.errors import Corrupt, Refused
from matriarch.insights.sqlite import rules
from matriarch.insights.sqlite.reader import Reader
from matriarch.insights.sqlite.source import SqliteSource
from matriarch.local.insights import open_source
from matriarch.reports.insights import Topic

TOPICS = typing.get_args(Topic)
WORKLOAD = (
    "SELECT `main`.`Project`.`id`, `main`.`Project`.`name` FROM `main`.`Project` WHERE `main`.`Project`.`ownerId` = ?",
    "SELECT * FROM ProjectFile WHERE projectId = 'secret-id' AND path = :path",
    "SELECT p.* FROM Project p JOIN ProjectMember m ON m.projectId = p.id WHERE m.userId = $1",
)


@pytest.fixture(scope="module")
def template(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("codepal") / "dev.db"
    sqlite.create(path, scale=data.Scale(0.1))
    return path


@pytest.fixture
def codepal(template: Path, tmp_path: Path) -> Path:
    return Path(shutil.copy(template, tmp_path / "my app?.db"))


def execute(path: Path, sql: str) -> list:
    with contextlib.closing(apsw.Connection(str(path))) as connection:
        return connection.execute(sql).fetchall()


async def subjects(path: Path, kind: str, *queries: str) -> list[str]:
    return [
        finding.subject
        for finding in (await SqliteSource(path, queries=queries).report()).findings
        if finding.id == kind
    ]


@pytest.mark.parametrize("journal", ["delete", "wal"])
async def test_healthy_codepal_has_no_warning_and_stays_untouched(codepal, journal):
    execute(codepal, f"PRAGMA journal_mode = {journal}")
    before = codepal.read_bytes()
    source = SqliteSource(codepal, queries=WORKLOAD)
    await source.sample()
    report = await source.report()
    tables = {topic: await source.inspect(topic) for topic in TOPICS}

    assert {(finding.id, finding.severity, finding.subject) for finding in report.findings} == {
        ("unindexed-foreign-key", "info", f"{table}(userId)") for table in ("Account", "APIKey", "Session")
    }
    assert all(inspection.healthy for inspection in tables.values())
    assert [row[1] for row in tables["integrity"].rows] == ["ok", "ok"]
    assert tables["size"].rows[0][2] == len(before) == (await source.history(60)).points[0].database_bytes
    assert (tables["tables"].rows[0][0], tables["tables"].rows[0][3]) == ("ProjectFile", 9000)
    assert ("ProjectFile", "projectId, path", False) in [row[2:] for row in tables["indexes"].rows]
    assert (list(codepal.parent.iterdir()), codepal.read_bytes()) == ([codepal], before)


@pytest.mark.parametrize("analyze", ["", "ANALYZE"])
async def test_the_advice_replaces_dropped_indexes(codepal, analyze):
    for (name,) in execute(codepal, "SELECT name FROM sqlite_schema WHERE name GLOB 'idx_*'"):
        execute(codepal, f"DROP INDEX {name}")
    execute(codepal, analyze)
    report = await SqliteSource(codepal, queries=WORKLOAD).report()
    advice = [finding for finding in report.findings if finding.severity == "warning"]

    assert [finding.subject.partition("(")[0] for finding in advice] == ["Project", "ProjectFile", "ProjectMember"]
    assert "secret-id" not in repr(report)
    execute(codepal, "".join(finding.sql for finding in advice) + analyze)
    assert {finding.id for finding in (await SqliteSource(codepal, queries=WORKLOAD).report()).findings} == {
        "unindexed-foreign-key"
    }


@pytest.mark.parametrize(
    ("query", "kind", "expected"),
    [
        ("SELECT * FROM Session WHERE expires < ? AND userId = ?", "missing-index", ["Session(userId, expires)"]),
        (
            "SELECT * FROM Session WHERE expires < ? AND userId = ?",
            "unindexed-foreign-key",
            ["APIKey(userId)", "Account(userId)"],
        ),
        ("DELETE FROM Session WHERE expires < 5", "missing-index", ["Session(expires)"]),
        ("SELECT * FROM User ORDER BY createdAt DESC LIMIT 9", "missing-index", ["User(createdAt)"]),
        ("SELECT * FROM User ORDER BY createdAt DESC LIMIT 9", "full-scan", []),
        (
            "SELECT * FROM Project WHERE ownerId = ? ORDER BY updatedAt DESC, name",
            "index-not-advised",  # An owner has too few projects.
            ["Project(ownerId, updatedAt, name) in statement 1"],
        ),
        (
            "SELECT * FROM User WHERE role = ? ORDER BY updatedAt DESC, name LIMIT ? OFFSET ?",
            "missing-index",
            ["User(role, updatedAt, name)"],
        ),
        ("DELETE FROM Session WHERE expires < ?", "missing-index", ["Session(expires)"]),
        ("SELECT * FROM User WHERE 1=1 ORDER BY createdAt LIMIT 9", "missing-index", ["User(createdAt)"]),
        ("SELECT * FROM User WHERE name LIKE '%a%' ORDER BY createdAt LIMIT 9", "missing-index", []),
        ("SELECT * FROM User u WHERE u.name LIKE '%a%'", "full-scan", ["User in statement 1"]),
        ("SELECT * FROM User u WHERE u.name LIKE '%a%'", "missing-index", []),
        ("SELECT * FROM User WHERE role = ? ORDER BY length(name)", "temporary-sort", ["statement 1"]),
        ("SELECT * FROM Missing", "statement-not-planned", ["statement 1"]),
        ("BEGIN", "statement-not-planned", []),
    ],
)
async def test_plans(template, query, kind, expected):
    assert await subjects(template, kind, query) == expected


async def test_statements_change_no_file(codepal, tmp_path):
    before = codepal.read_bytes()
    await subjects(
        codepal,
        "",
        "DELETE FROM User WHERE name > ?",
        f"VACUUM INTO '{tmp_path}/a'",
        f"SELECT * FROM User WHERE name = ?; ATTACH '{tmp_path}/b' AS b",
    )
    assert (list(tmp_path.iterdir()), codepal.read_bytes()) == ([codepal], before)


async def test_violations_free_pages_and_a_large_wal(codepal, monkeypatch):
    monkeypatch.setattr(rules, "FREE_BYTES", 100_000)
    monkeypatch.setattr(rules, "WAL_BYTES", 10_000)
    with contextlib.closing(apsw.Connection(str(codepal))) as application:
        application.execute("PRAGMA journal_mode = WAL; DELETE FROM ProjectFile; DELETE FROM Project").fetchall()
        findings = {finding.id: finding for finding in (await SqliteSource(codepal).report()).findings}
        integrity = await SqliteSource(codepal).inspect("integrity")
    assert {"free-pages", "large-wal"} <= set(findings)
    assert findings["foreign-key-violation"].evidence == {"rows": 4800}
    assert not integrity.healthy


@pytest.mark.parametrize("journal", ["delete", "wal"])
def test_a_writer_commits_during_a_read_without_waiting(codepal, journal):
    with contextlib.closing(apsw.Connection(str(codepal))) as application:  # It has no busy timeout.
        application.execute(f"PRAGMA journal_mode = {journal}; SELECT count(*) FROM User").fetchall()

        def write_while_reading(connection: apsw.Connection) -> int:
            rows = connection.execute("SELECT id FROM User")
            next(rows)
            application.execute("DELETE FROM Session")
            return len(rows.fetchall())

        assert Reader(codepal, 10).read(write_while_reading) == 999
    assert execute(codepal, "SELECT count(*) FROM Session") == [(0,)]


async def test_a_half_written_file_is_not_called_damaged(codepal):
    with contextlib.closing(apsw.Connection(str(codepal))) as application:
        application.execute("PRAGMA cache_size = 5; BEGIN; DELETE FROM Project WHERE rowid % 2")
        inspection = await SqliteSource(codepal).inspect("integrity")
    assert inspection.healthy
    assert "skipped" in [row[1] for row in inspection.rows]


@pytest.mark.parametrize("journal", ["delete", "wal"])
async def test_the_writing_process_is_listed(codepal, journal):
    script = "import apsw, sys; c = apsw.Connection(sys.argv[1]); c.execute(sys.argv[2]).fetchall(); input('.\\n')"
    command = [sys.executable, "-c", script, str(codepal), f"PRAGMA journal_mode = {journal}; BEGIN IMMEDIATE"]
    writer = await asyncio.create_subprocess_exec(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        await writer.stdout.readline()
        rows = (await SqliteSource(codepal).inspect("connections")).rows
    finally:
        await writer.communicate(b"\n")
    assert [(pid, state) for pid, _, state, _ in rows] == [(writer.pid, "writing")]


async def test_damage_is_found(codepal):
    with codepal.open("r+b") as file:
        file.seek(200 * 4096)
        file.write(b"\xff" * 8192)
    assert not (await SqliteSource(codepal).inspect("integrity")).healthy


async def test_a_slow_check_is_reported_as_skipped(codepal):
    inspection = await SqliteSource(codepal, time_limit=0).inspect("integrity")
    assert [row[1] for row in inspection.rows] == ["skipped", "skipped"]


async def test_a_schema_with_the_applications_own_collation_and_virtual_tables(tmp_path):
    path = tmp_path / "app.db"
    with contextlib.closing(apsw.Connection(str(path))) as application:
        application.create_collation("mine", lambda a, b: (a > b) - (a < b))
        application.execute(
            """CREATE TABLE "a""b" (name TEXT COLLATE mine UNIQUE, n); CREATE VIRTUAL TABLE search USING fts5(body);
            CREATE TABLE child (id INTEGER PRIMARY KEY REFERENCES "a""b" (n)); INSERT INTO "a""b" VALUES ('x', 1);
            CREATE VIEW ones AS SELECT * FROM "a""b" WHERE n = 1"""
        )
    assert all([(await SqliteSource(path).inspect(topic)).healthy for topic in TOPICS])
    queries = ("SELECT * FROM ones", "SELECT * FROM search WHERE search MATCH 'x'")
    (finding,) = (await SqliteSource(path, queries=queries).report()).findings
    assert (finding.id, finding.subject) == ("index-not-advised", 'a"b(n) in statement 1')


async def test_a_missing_file_is_not_created_and_another_file_is_refused(tmp_path):
    source = open_source(f'"file:{tmp_path}/dev.db?connection_limit=1"')
    for call in (source.sample(), source.report(), *map(source.inspect, TOPICS)):
        with pytest.raises(Refused) as raised:
            await call
        assert raised.value.reason == "DatabaseNotFound"
    assert list(tmp_path.iterdir()) == []
    (tmp_path / "dev.db").write_text("not a database" * 100)
    with pytest.raises(Corrupt):
        await source.report()
