"""After `init`, commands need no database and no store, and a stray word gets advice."""

import contextlib
import json
import sqlite3

import pytest

from tests.support.project import Project


def query(project, statement):
    with contextlib.closing(sqlite3.connect(project.folder / "shop.db", isolation_level=None)) as connection:
        return connection.execute(statement).fetchall()


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path / "shop")
    stores = f"{tmp_path / 'first'},{tmp_path / 'second'}"
    project.write_settings(".env", {"DATABASE_URL": "file:./shop.db", "BACKUP_STORE": stores})
    query(project, "CREATE TABLE item AS SELECT 'tea' AS name")
    assert project.attempt("init", "--yes").returncode == 0
    return project


def test_restore_takes_a_backup_as_its_argument(project):
    first = project.run("backups")["backups"][0]["name"]
    query(project, "UPDATE item SET name = 'coffee'")
    project.run("backup")
    project.run("restore", first, "--yes")
    assert query(project, "SELECT name FROM item") == [("tea",)]


def test_maintain_and_move_use_the_projects_database(project):
    report = project.run("maintain")
    assert report["result"] == "Clean"
    assert str(project.folder.parent / "second") in json.dumps(report)

    assert "item" in project.attempt("move", "--print-schema").stdout
    project.variables["DATABASE_URL"] = "postgresql://app@localhost:1/target"
    assert project.refusal("move") == "Usage"


def test_keys_cover_every_store(project, tmp_path):
    new_key = tmp_path / "new.key"
    new_key.write_text(bytes(range(32)).hex())
    assert project.attempt("keys", "rotate", "--new-key", new_key, "--dry-run").returncode == 1

    project.run("keys", "rotate", "--new-key", new_key)

    assert [len(entry["keys"]) for entry in project.run("keys", "list")] == [2, 2]
    project.run("verify", "--store", tmp_path / "second", "--key-file", new_key)
    project.variables["MATRIARCH_PASSPHRASE"] = "a long enough passphrase"
    assert project.attempt("keys", "bundle", tmp_path / "bundle").returncode == 0


@pytest.mark.parametrize(
    ("words", "advice"),
    [("backup list", "backups"), ("doctor backup", "doctor backups"), ("status orders", "status --help")],
)
def test_a_stray_word_gets_advice(tmp_path, words, advice):
    assert f"`matriarch {advice}`" in Project(tmp_path).attempt(*words.split()).stderr


def test_a_scrub_script_with_a_nul_is_refused(project):
    (project.folder / "scrub.sql").write_bytes(b"UPDATE item SET name = 'x\0';")
    assert project.refusal("copy", "--to", "file:copy.db", "--scrub", "scrub.sql") == "Usage"
