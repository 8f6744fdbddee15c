"""Every caller of the integrity check gives the same verdict on the same file."""

import asyncio
import contextlib
import sqlite3

import pytest
from typer.testing import CliRunner

from matriarch.backup.sqlite import backup
from matriarch.cli.main import build_app
from matriarch.common.errors import Corrupt
from matriarch.insights.sqlite.inspections import inspect
from matriarch.insights.sqlite.reader import Reader
from matriarch.insights.sqlite.source import SqliteSource
from matriarch.local.configuration import BackupPolicy, Settings
from matriarch.move.source import open_source
from matriarch.serve.backend import LocalBackend
from matriarch.serve.sqlite import SqliteDatabase
from matriarch.sql.sqlite.integrity import Integrity
from matriarch.web.backend import Selection
from tests.sqlite.support import execute

PAGE = 4096
NOTE = "CREATE TABLE note (id integer PRIMARY KEY, body text)"
REDEFINE_INDEX = """PRAGMA writable_schema = ON;
    UPDATE sqlite_master SET sql = 'CREATE INDEX i ON note (body)' WHERE name = 'i'"""
SCHEMAS = {
    "plain": NOTE,
    "collation of another table": f"{NOTE}; CREATE TABLE tag (name text COLLATE backwards UNIQUE)",
    "collation": f"{NOTE}; CREATE UNIQUE INDEX i ON note (body COLLATE backwards)",
    "collation of the key": "CREATE TABLE note (body text COLLATE backwards PRIMARY KEY) WITHOUT ROWID",
    "function in an index": f"{NOTE}; CREATE INDEX i ON note (shout(body)) WHERE shout(body) > 'NOTE 5'",
    "function in a check": "CREATE TABLE note (body text CHECK (shout(body) IS NOT NULL))",
    "function in a column": "CREATE TABLE note (body text, loud text NOT NULL AS (shout(body)))",
    "extension": f"""{NOTE}; PRAGMA writable_schema = ON;
        INSERT INTO sqlite_master VALUES ('table', 'v', 'v', 0, 'CREATE VIRTUAL TABLE v USING vec0(e float[2])')""",
}


def leaf_page(data):
    return next(at for at in range(10 * PAGE, len(data), PAGE) if data[at] in (10, 13))


def lose_rows(data):
    data[leaf_page(data) + 4] -= 3  # the page's number of cells


def zero_page(data):
    start = leaf_page(data)
    data[start : start + PAGE] = bytes(PAGE)


def truncate(data):
    del data[-2000:]


def create(path, schema):
    with contextlib.closing(sqlite3.connect(path)) as application, application:
        application.create_collation("backwards", lambda a, b: (a < b) - (a > b))
        application.create_function("shout", 1, str.upper, deterministic=True)
        application.executescript(f"PRAGMA synchronous = OFF; {schema}")
        application.executemany("INSERT INTO note (body) VALUES (?)", [(f"note {n:<80}",) for n in range(1000)])
        application.execute("CREATE TABLE file AS SELECT randomblob(50000) AS content")


def damage_file(path, damage):
    data = bytearray(path.read_bytes())
    damage(data)
    path.write_bytes(data)


def check_for_move(path):
    with open_source(path) as source:
        source.check_pages(source.read_tables())


@pytest.mark.parametrize("damage", [lose_rows, zero_page, truncate])
@pytest.mark.parametrize("schema", SCHEMAS)
def test_backup_move_and_inspect_agree(project, schema, damage):
    path = project.database
    create(path, SCHEMAS[schema])
    good = project.backup().body
    assert (good.sqlite.checked, good.warnings) == (True, ())
    assert inspect(Reader(path, 60), "integrity").healthy
    check_for_move(path)

    damage_file(path, damage)
    with pytest.raises(Corrupt):
        project.backup()
    with pytest.raises(Corrupt):
        check_for_move(path)
    assert not inspect(Reader(path, 60), "integrity").healthy
    assert project.restore(project.folder / "copy.db").rows == good.rows


@pytest.mark.parametrize("damage", [None, lose_rows, zero_page, truncate])
def test_the_commands_and_serve_agree(project, damage):
    path = project.database
    url = f"file:{project.database}"
    store = project.store.address
    create(path, SCHEMAS["collation of another table"])
    if damage:
        damage_file(path, damage)
    commands = {
        "backup": ["--store", store, "--unencrypted"],
        "inspect": ["integrity"],
        "maintain": ["--task", "integrity"],
    }
    for command, options in commands.items():
        result = CliRunner().invoke(build_app(), [command, *options, "--url", url], catch_exceptions=False)
        assert result.exit_code == (1 if damage else 0), (command, result.output)
    settings = Settings(url, (), BackupPolicy(cron=None))
    backend = LocalBackend(settings, SqliteDatabase(path), SqliteSource(path))
    assert asyncio.run(backend.inspect(Selection(), "integrity")).healthy == (damage is None)


def test_indexes_are_compared_in_the_tables_that_need_no_collation(project):
    create(project.database, SCHEMAS["collation of another table"] + "; CREATE INDEX i ON note (body)")
    project.database.write_bytes(project.database.read_bytes().replace(b"note 999", b"nose 999", 1))
    assert not inspect(Reader(project.database, 60), "integrity").healthy


def test_a_drill_query_does_not_use_a_placeholder(project):
    create(project.database, SCHEMAS["function in an index"])
    project.backup()
    assert "shout" in project.run("drill", "--query", "SELECT shout('a') IS NULL").stderr


def test_a_damaged_backup_that_was_stored_unchecked_restores_with_a_warning(project, monkeypatch):
    create(project.database, SCHEMAS["collation of another table"])
    damage_file(project.database, lose_rows)
    monkeypatch.setattr(backup, "require_intact", lambda *_, **__: Integrity(pages_checked=False))
    project.backup()
    result = project.run("restore", "--to", "file:copy.db")
    assert result.returncode == 0
    assert "is damaged" in result.stderr


def test_a_file_truncated_to_nothing_does_not_displace_the_last_good_backup(project):
    execute(project.database, NOTE)
    project.backup()
    project.database.write_bytes(b"")
    project.run("backup", "--url", "file:dev.db")
    assert project.json("expire", "--keep-count", "1")["deleted"] == []


def test_the_move_accepts_an_intact_table_with_a_stale_index(project):
    create(project.database, f"{NOTE}; CREATE INDEX i ON note (body) WHERE id > 5")
    execute(project.database, REDEFINE_INDEX)
    check_for_move(project.database)
    assert not inspect(Reader(project.database, 60), "integrity").healthy


def test_a_damaged_index_does_not_displace_the_last_good_backup(project):
    create(project.database, f"{NOTE}; CREATE INDEX i ON note (body)")
    good = project.backup().body.id
    project.database.write_bytes(project.database.read_bytes().replace(b"note 999", b"nose 999", 1))
    older = project.backup().body.file
    project.backup()
    assert project.json("expire", "--keep-count", "1")["deleted"] == [older]
    assert "LastGoodBackup" in project.run("delete-backup", good, "--yes").stderr
    execute(project.database, "REINDEX")
    project.backup()
    assert len(project.json("expire", "--keep-count", "1")["deleted"]) == 2


def test_backups_that_all_have_a_stale_index_can_be_deleted(project):
    create(project.database, f"{NOTE}; CREATE INDEX i ON note (upper(body))")
    execute(project.database, REDEFINE_INDEX)
    first, second, _ = (project.backup().body.file for _ in range(3))
    assert project.json("delete-backup", first, "--yes")["deleted"] == [first]
    assert project.json("expire", "--keep-count", "1")["deleted"] == [second]
