"""`matriarch copy` on SQLite: what it replaces, and where an unscrubbed value could survive."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from pathlib import Path

import apsw
import pytest

from matriarch.copies import sqlite as engine
from tests.sql.command import CommandError, matriarch

SHOP = """
PRAGMA page_size = 8192; PRAGMA journal_mode = WAL; PRAGMA user_version = 7;
CREATE TABLE person (id INTEGER PRIMARY KEY, email TEXT UNIQUE);
CREATE TABLE visit (person REFERENCES person ON DELETE CASCADE, address);
CREATE TABLE changes (email);
CREATE TABLE admin_log (message);
CREATE VIRTUAL TABLE external USING fts5(email, content = person, content_rowid = id);
CREATE VIRTUAL TABLE stored USING fts5(email);
CREATE VIRTUAL TABLE contentless USING fts5(email, content = '');
CREATE TRIGGER record AFTER UPDATE ON person BEGIN INSERT INTO changes VALUES (old.email); END;
CREATE TRIGGER updated AFTER UPDATE ON person BEGIN UPDATE stored SET email = new.email WHERE rowid = old.id; END;
CREATE TRIGGER deleted AFTER DELETE ON person BEGIN DELETE FROM stored WHERE rowid = old.id; END;
INSERT INTO person VALUES (1, 'secret1'), (2, 'secret2');
INSERT INTO visit VALUES (2, 'secret'), (1, 'home');
INSERT INTO external SELECT email FROM person; INSERT INTO stored SELECT email FROM person;
INSERT INTO contentless SELECT email FROM person;
UPDATE person SET email = email;
ANALYZE;
CREATE TABLE dropped AS SELECT 'secret'; DROP TABLE dropped;
"""
SCRUB = "BEGIN; DELETE FROM person WHERE id = 2; UPDATE person SET email = 'user' || id; COMMIT"
COPY = "out/copy.db"


def sql(file: str, script: str):
    with contextlib.closing(apsw.Connection(file)) as connection:
        return [row[0] for row in connection.execute(script)]


@pytest.fixture(autouse=True)
def shop(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    sql("shop.db", SHOP)


def copy(*options: str, script: str = SCRUB):
    Path("scrub.sql").write_text(script)
    sides = ("--url", "file:shop.db", "--to", f"file:{COPY}")
    return matriarch("copy", *sides, "--scrub", "scrub.sql", "--scratch", "out", *options)


def outputs() -> list[Path]:
    return [file for file in Path("out").iterdir() if file.suffix != ".matriarch-copy"]


def traces() -> list[Path]:
    return [file for file in Path("out").rglob("*") if file.is_file() and b"secret" in file.read_bytes()]


def test_no_file_has_an_old_value_during_or_after_a_scrub(monkeypatch):
    def observed_scrub(*arguments):
        warnings = scrub(*arguments)
        seen.append(traces())
        return warnings

    scrub = engine.scrub
    seen = []
    monkeypatch.setattr(engine, "scrub", observed_scrub)
    matriarch("copy", "--url", "file:shop.db", "--to", f"file:{COPY}")
    assert "admin_log" in str(copy()["warnings"])
    assert (seen, traces(), outputs()) == ([[Path(COPY)]], [], [Path(COPY)])
    assert sql(COPY, "SELECT * FROM external('user1'); SELECT * FROM stored('user1')") == ["user1", "user1"]
    unchanged = """PRAGMA journal_mode; PRAGMA user_version; PRAGMA page_size; PRAGMA integrity_check;
        SELECT rowid FROM visit WHERE person = 1; SELECT sql FROM sqlite_schema ORDER BY name"""
    assert sql(COPY, unchanged) == sql("shop.db", unchanged)


@pytest.mark.parametrize(
    "script",
    [
        "SELECT missing",
        "SELECT json_extract('{}', email) FROM person",
        "UPDATE visit SET person = 9",
        "DELETE FROM person; ROLLBACK",
        "ATTACH 'shop.db' AS source",
        "-- nothing",
    ],
)
def test_a_failed_scrub_keeps_the_old_copy(script):
    copy()
    before = Path(COPY).read_bytes()
    with pytest.raises(CommandError, match=r"QueryFailed|BadSpec") as failure:
        copy(script=script)
    assert "secret" not in str(failure.value)
    assert [file.read_bytes() for file in outputs()] == [before]


@pytest.mark.parametrize("origin", [("--url", "file:shop.db"), ("--store", "store", "--allow-unencrypted")])
def test_the_source_is_recognized_under_any_name(origin):
    matriarch("backup", "--url", "file:shop.db", "--store", "store", "--unencrypted")
    Path("symbolic.db").symlink_to("shop.db")
    Path("hard.db").hardlink_to("shop.db")
    for url in ("file:store/../shop.db?mode=rw", "sqlite:///symbolic.db", "file:hard.db"):
        with pytest.raises(CommandError, match="is the source"):
            matriarch("copy", *origin, "--to", url, "--yes")
    assert matriarch("copy", *origin, "--to", f"file:{COPY}")["rows"] == 6


def test_moved_copy_is_replaced_only_after_confirmation():
    matriarch("copy", "--url", "file:shop.db", "--to", "file:out/other.db")
    shutil.move("out/other.db", COPY)
    with pytest.raises(CommandError, match="--yes"):
        copy()
    copy("--dry-run", "--yes")
    assert traces()
    copy("--yes")
    assert not traces()


def test_the_default_source_is_the_database_of_the_project(monkeypatch):
    monkeypatch.delenv("DATABASE_URL", raising=False)
    Path(".env").write_text("DATABASE_URL=file:./shop.db")
    assert matriarch("copy", "--to", f"file:{COPY}")["rows"] == 6


def test_real_data_replaces_a_scrubbed_copy_only_after_confirmation():
    copy()
    unscrubbed = ("copy", "--url", "file:shop.db", "--to", f"file:{COPY}")
    with pytest.raises(CommandError, match="--scrub"):
        matriarch(*unscrubbed)
    assert traces() == []
    matriarch(*unscrubbed, "--yes")
    matriarch(*unscrubbed)
    assert traces() == [Path(COPY)]


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_only_an_unscrubbed_copy_warns_that_git_does_not_ignore_it(capsys):
    subprocess.run(["git", "init", "--quiet"], check=True, timeout=60)
    copy()
    assert ".gitignore" not in capsys.readouterr().out
    matriarch("copy", "--url", "file:shop.db", "--to", f"file:{COPY}", "--yes")
    assert ".gitignore" in capsys.readouterr().out


def test_failed_scrub_keeps_the_old_copy_unless_the_column_is_allowed():
    copy()
    sql("shop.db", "INSERT INTO admin_log VALUES ('Changed secret1')")
    with pytest.raises(CommandError, match=r"admin_log\.message"):
        copy()
    assert traces() == []
    result = copy("--strict-scrub", "--allow-remaining", "admin_log.message")
    assert result["scrub_check"]["remaining_in"] == ["admin_log.message"]


@pytest.mark.parametrize("has_attributes", [True, False])
def test_swapped_arguments_need_a_confirmation(monkeypatch, has_attributes):
    if not has_attributes:
        monkeypatch.delattr("os.getxattr", raising=False)
        monkeypatch.delattr("os.setxattr", raising=False)
    matriarch("copy", "--url", "file:shop.db", "--to", "file:prod.db")
    matriarch("copy", "--url", "file:prod.db", "--to", "file:dev.db")
    sql("prod.db", "CREATE TABLE orders AS SELECT 500")
    with pytest.raises(CommandError, match="its own copy"):
        matriarch("copy", "--url", "file:dev.db", "--to", "file:prod.db")
    matriarch("copy", "--url", "file:prod.db", "--to", "file:dev.db")
    assert sql("dev.db", "SELECT * FROM orders") == [500]
