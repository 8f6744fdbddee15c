"""Tables of a SQLite backup, restored beside the live ones."""

from __future__ import annotations

import contextlib
import sqlite3

import pytest

from matriarch.backup.sqlite import tables
from matriarch.cli.terminal import Exit
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.spec import TablesTask
from tests.sqlite.support import NOTES, Project, execute, query

VALUES = "(1), (1.0), ('1'), (x'31'), (NULL), (CAST(x'ff00fe' AS TEXT)), (0.1 + 0.2), (9e999), (''), (x'')"
SCHEMA = "SELECT name || coalesce(sql, '') FROM sqlite_schema"


def restore(project: Project, *names: str, restore_id: str = "first", tracker: ProgressTracker | None = None):
    task = TablesTask(
        backup="latest", names=names, into_schema="old", restore_id=restore_id, folder=str(project.temporary)
    )
    tracker = tracker or ProgressTracker()
    return tables.restore_tables(project.store, (project.key,), project.database, task, tracker, StopFlag())


@pytest.mark.core
def test_the_command_restores_a_dropped_table_once(project: Project) -> None:
    execute(project.database, f"{NOTES} CREATE VIEW recent AS SELECT * FROM note")
    project.backup()
    execute(project.database, "DROP TABLE note")
    command = ("restore", "--to", "file:./dev.db", "--into-schema", "old", "--scratch", "scratch", "--table")

    mistyped = project.run(*command, "notes")
    assert (mistyped.returncode, '"note"' in mistyped.stderr) == (Exit.NOT_FOUND, True)
    assert project.json(*command, "Note")["tables"] == [{"source": '"note"', "copy": '"old_note"', "rows": 2}]
    assert "[TargetNotEmpty]" in project.run(*command, "note").stderr
    assert query(project.database, "SELECT body FROM old_note") == ["first", "second"]
    assert list((project.folder / "scratch").iterdir()) == []


@pytest.mark.parametrize(
    ("definition", "key"),
    [
        ("TABLE t (v)", "rowid"),
        ("TABLE t (v ANY) STRICT", "rowid"),
        ("TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, v DECIMAL(10, 2))", "rowid || id"),
        ("TABLE t (id INTEGER PRIMARY KEY DESC DEFAULT (random()), v UNSIGNED BIG INT)", "rowid || id"),
        ("TABLE t (id INTEGER PRIMARY KEY DEFAULT (random()), v REAL) WITHOUT ROWID", "id"),
        ('TABLE t (rowid DEFAULT 7, v TEXT, "a "".b" AS (typeof(v)))', 'oid || rowid || "a "".b"'),
        ("VIRTUAL TABLE t USING fts5(v)", "rowid"),
    ],
)
def test_values_and_rowids_are_exact(project: Project, monkeypatch, definition: str, key: str) -> None:
    monkeypatch.setattr(tables, "BATCH_BYTES", 40)
    fill = f"INSERT INTO t (v) VALUES ('gap'), {VALUES}; DELETE FROM t WHERE v = 'gap'"
    execute(project.database, f"CREATE {definition}; {fill}")
    project.backup()
    restore(project, "t")
    rows = f"SELECT {key} || typeof(v) || iif(typeof(v) = 'text', hex(v), quote(v)) FROM {{}} ORDER BY 1"
    assert query(project.database, rows.format("old_t")) == query(project.database, rows.format("t"))
    assert query(project.database, "SELECT count(*) FROM old_t") == [10]


def test_a_schema_with_the_applications_own_functions(project: Project) -> None:
    with contextlib.closing(sqlite3.connect(project.database)) as connection:
        connection.create_function("slug", 1, str.lower, deterministic=True)
        connection.create_collation("natural_order", lambda a, b: (a > b) - (a < b))
        connection.executescript("""
            CREATE TABLE t (v TEXT COLLATE natural_order UNIQUE CHECK (slug(v) <> '')); INSERT INTO t VALUES ('A');
            CREATE INDEX by_slug ON t (slug(v)); CREATE TRIGGER check_t AFTER INSERT ON t BEGIN SELECT slug(1); END
        """)
    project.backup()
    restore(project, "t")
    assert query(project.database, "SELECT v FROM old_t") == ["A"]


@pytest.mark.parametrize("journal_mode", ["wal", "delete"])
def test_others_write_between_batches_and_see_no_partial_copy(project: Project, monkeypatch, journal_mode: str) -> None:
    class Writer(ProgressTracker):
        def add(self, size: int) -> None:
            if self.current == "Copying":
                copies = "SELECT count(*) FROM sqlite_schema WHERE name GLOB 'old_*'"
                execute(project.database, f"PRAGMA busy_timeout = 0; INSERT INTO note (body) {copies}")

    monkeypatch.setattr(tables, "BATCH_BYTES", 1)
    execute(project.database, f"PRAGMA journal_mode = {journal_mode}; {NOTES} CREATE TABLE other AS SELECT 1")
    project.backup()
    result = restore(project, "note", "other", tracker=Writer())
    assert query(project.database, "SELECT body FROM note") == ["first", "second", "0", "0", "0"]
    assert restore(project, "note", "other") == result  # a retried Job


@pytest.mark.parametrize(
    ("name", "reason"), [("a_view", "UnsupportedTable"), ("no_text", "UnsupportedTable"), ("note", "NoRoom")]
)
def test_a_refusal_leaves_nothing(project: Project, monkeypatch, name: str, reason: str) -> None:
    others = "CREATE VIEW a_view AS SELECT 1; CREATE VIRTUAL TABLE no_text USING fts5(v, content='')"
    execute(project.database, NOTES + others)
    project.backup()
    before = query(project.database, SCHEMA)
    execute(project.database, f"CREATE TABLE {tables.STAGING}killed (v)")
    monkeypatch.setattr(tables, "RESERVE_BYTES", 1 << 60)
    with pytest.raises(Refused) as caught:
        restore(project, "note", name)
    assert (caught.value.reason, query(project.database, SCHEMA)) == (reason, before)
