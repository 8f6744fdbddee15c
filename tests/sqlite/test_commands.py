"""The commands as a developer runs them, with no PostgreSQL program."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from matriarch.cli.terminal import Exit
from matriarch.repository import catalog, ownership
from tests.sqlite.support import NOTES, Project, execute, exercise_every_command, query
from tests.unit.support.stored_backups import KEY, SYSTEM, add_backup

URL = "file:./dev.db"


@pytest.fixture
def notes(project: Project) -> Project:
    execute(project.database, NOTES)
    project.backup()
    return project


@pytest.mark.core
def test_every_command(project: Project) -> None:
    exercise_every_command(project)


def test_first_run_shows_a_command_that_makes_a_key(project: Project) -> None:
    execute(project.database, NOTES)
    project.store_options = ["--store", "./backups"]
    refused = project.run("backup", "--url", URL, key=False)
    assert (refused.returncode, (project.folder / "backups").exists()) == (Exit.USAGE, False)
    (command,) = (line for line in refused.stderr.splitlines() if line.startswith("    "))
    shell = {**project.environment, "HOME": str(project.folder)}
    subprocess.run(["sh", "-c", command], env=shell, check=True)
    assert subprocess.run(["sh", "-c", command], env=shell, check=False).returncode != 0  # it never replaces a key
    project.key_file = project.folder / "matriarch.key"
    assert project.json("backup", "--url", URL)["rows"] == 2


def test_unencrypted_uncompressed_backup_is_the_database(project: Project) -> None:
    execute(project.database, NOTES)
    name = project.run("backup", "--url", URL, "--unencrypted", "--no-compress", key=False).stdout.strip()
    assert name.endswith(".db")
    assert query(project.folder / "store" / "logical" / name, "SELECT count(*) FROM note") == [2]


def test_missing_file_is_not_created_and_prismas_file_is_named(project: Project) -> None:
    (project.folder / "prisma").mkdir()
    execute(project.folder / "prisma" / "dev.db", NOTES)
    result = project.run("backup", "--url", URL)
    assert "[DatabaseNotFound]" in result.stderr
    assert "file:./prisma/dev.db" in result.stderr
    assert project.files() == []


@pytest.mark.parametrize(
    "arguments",
    [
        ("backup", "--url", URL, "--method", "physical"),
        ("backup", "--url", URL, "--jobs", "4"),
        ("restore", "--to", URL, "--target-lsn", "0/3000148"),
        ("restore", "--to", URL, "--database", "app"),
        ("drill", "--wal-archive"),
        ("verify", "--recovery"),
    ],
    ids=" ".join,
)
def test_postgresql_flags_are_refused_by_name(notes: Project, arguments: tuple[str, ...]) -> None:
    result = notes.run(*arguments)
    assert result.returncode == Exit.USAGE
    assert [word for word in arguments if word.startswith("--")][-1] in result.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ("restore", "--to", "postgresql://postgres@%2Fnonexistent/app"),
        ("restore", "--to-directory", "data"),
        ("verify", "--url", "postgresql://postgres@%2Fnonexistent/app"),
    ],
    ids=" ".join,
)
def test_sqlite_backup_is_not_for_postgresql(notes: Project, arguments: tuple[str, ...]) -> None:
    result = notes.run(*arguments)
    assert "[WrongEngine]" in result.stderr
    assert "matriarch move" in result.stderr


def test_postgresql_backup_is_not_for_sqlite(project: Project) -> None:
    ownership.claim(project.store, None, SYSTEM, "now")
    add_backup(project.store, 1)
    project.key_file.write_text(KEY.secret.hex())
    assert "[WrongEngine]" in project.run("restore", "--to", URL).stderr
    assert project.files() == []


def test_restore_asks_before_it_replaces_data(notes: Project) -> None:
    execute(notes.database, "DELETE FROM note")
    assert notes.run("restore", "--to", URL).returncode == Exit.USAGE
    assert query(notes.database, "SELECT count(*) FROM note") == [0]
    assert notes.json("restore", "--to", "file:new/copy.db")["kept"] == []
    assert (notes.folder / "new" / "copy.db").stat().st_mode & 0o777 == 0o600


def test_restore_over_another_database_needs_in_place(notes: Project) -> None:
    execute(blog := notes.folder / "blog.db", "CREATE TABLE post (a)")
    assert "[TargetNotEmpty]" in notes.run("restore", "--to", "file:blog.db", "--yes").stderr
    notes.json("restore", "--to", "file:blog.db", "--yes", "--in-place")
    assert query(blog, "SELECT count(*) FROM note") == [2]


@pytest.mark.parametrize(
    "change", ["UPDATE note SET body = 'First' WHERE id = 1", "DELETE FROM note", "CREATE INDEX i ON note (body)"]
)
def test_verify_against_finds_a_change(notes: Project, change: str) -> None:
    execute(notes.database, change)
    result = notes.run("verify", "--url", URL, "-o", "json")
    assert (result.returncode, len(json.loads(result.stdout)["differences"]["dev.db"])) == (Exit.DEGRADED, 1)


def test_expire_keeps_what_it_cannot_judge_and_the_last_backup_with_data(notes: Project) -> None:
    good = notes.backup().body
    execute(notes.database, "DROP TABLE note")
    notes.backup()
    assert len(notes.json("expire", "--keep-count", "1", "--dry-run")["deleted"]) == 1
    assert notes.run("expire", "--keep-count", "1", key=False).returncode == Exit.DEGRADED
    assert notes.json("expire", "--keep-days", "1")["deleted"] == []
    assert len(catalog.read_catalog(notes.store).manifests) == 3
    assert len(notes.json("expire", "--keep-count", "1")["deleted"]) == 1
    assert good.id in [m.body.id for m in catalog.read_catalog(notes.store).manifests]


@pytest.mark.parametrize("command", ["expire", "delete-backup"])
def test_a_deletion_reads_the_backup_that_remains(notes: Project, command: str) -> None:
    (older,) = catalog.read_catalog(notes.store).manifests
    newest = Path(notes.store.address) / notes.backup().body.object.path
    data = bytearray(newest.read_bytes())
    data[len(data) // 2] ^= 1
    newest.write_bytes(data)
    arguments = ("--keep-count", "1") if command == "expire" else (older.body.id, "--yes")
    assert notes.run(command, *arguments).returncode != Exit.OK
    assert older.body.id in [m.body.id for m in catalog.read_catalog(notes.store).manifests]
