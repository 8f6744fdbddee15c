"""`matriarch init`: how it finds the database, and what it sets up for the other commands."""

from __future__ import annotations

import json
import shutil
import sys
from pathlib import Path

import pytest
import typer

from dev.host import run as run_program
from matriarch.cli.project.choice import choose_database
from matriarch.cli.project.setup import set_up
from matriarch.cli.serve.options import ServeOptions
from matriarch.cli.serve.settings import read_settings
from matriarch.cli.terminal import Exit
from matriarch.settings.project import Project
from matriarch.settings.sources.django import django_url
from matriarch.sql.url import parse_url
from tests.sqlite.support import NOTES, execute, query
from tests.unit.cli.project.support import URL, in_home, json_output, run


def test_after_init_the_commands_need_no_options(database, monkeypatch):
    Path(".gitignore").write_text(".env\ndev.db")
    run("init")
    saved = {path: path.read_bytes() for path in map(Path, ("matriarch.env", ".gitignore", in_home("backup.key")))}
    run("init")
    run("init", "--store", "other", code=2)
    run("init", "--url", "file:other.db", code=2)
    assert {path: path.read_bytes() for path in saved} == saved
    assert in_home("backup.key").stat().st_mode & 0o777 == 0o600

    monkeypatch.chdir("prisma")
    assert str(database) in run("backup").stderr
    assert [backup["encrypted"] for backup in json_output("backups")["backups"]] == [True] * 2
    assert json_output("status")["health"] == "healthy"
    assert json_output("doctor", "backups")["healthy"]
    execute(database, "DELETE FROM note")
    run("restore", code=2)
    run("restore", "--namespace", "shop", "--yes", code=2)
    run("migrate", "reset", "--yes", code=2)
    assert query(database, "SELECT count(*) FROM note") == [0]
    run("restore", "--yes")
    assert query(database, "SELECT count(*) FROM note") == [2]


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_git_ignores_the_key_the_backups_and_a_replaced_database():
    Path(".gitignore").write_text(".env\ndev.db")
    run("init")
    run("restore", "--yes")
    run_program("git", "init")
    visible = run_program("git", "ls-files", "--others", "--exclude-standard").split()
    assert visible == [".gitignore", "matriarch.env", "prisma/schema.prisma"]


def test_a_clone_gets_a_key_unless_the_store_needs_the_old_one():
    run("init", "--store", "my backups", "--yes")
    in_home("backup.key").unlink()
    assert "[KeyMissing]" in run("init", code=2).stderr
    shutil.rmtree("my backups")
    run("init")
    assert len(json_output("backups", "--store", "my backups")["backups"]) == 1


@pytest.mark.parametrize("schema", [None, NOTES + "; DELETE FROM note"], ids=["missing", "empty"])
def test_init_puts_no_backup_in_front_of_earlier_ones(database, schema):
    Path(".env").write_text(f"{URL}BACKUP_STORE=own,shared")
    run("init")
    shutil.rmtree("own")
    database.unlink()
    if schema:
        execute(database, schema)

    assert "matriarch restore" in run("init").stderr
    run("restore", "--yes")
    assert query(database, "SELECT count(*) FROM note") == [2]

    execute(database, "DELETE FROM note WHERE rowid = 1")
    run("backup")
    problems = json.loads(run("status", "-o", "json", code=1).stdout)["assessment"]["problems"]
    assert [problem["reason"] for problem in problems] == ["BackupsLost"]
    run("restore", "--yes")
    assert query(database, "SELECT count(*) FROM note") == [1]


def test_restore_names_the_backup_behind_an_empty_one(database):
    run("init")
    (full,) = json_output("backups")["backups"]
    assert "--backup" not in run("restore", "--dry-run").stderr
    execute(database, "DELETE FROM note")
    run("backup")
    assert full["id"] in run("restore", "--dry-run", code=Exit.USAGE).stderr


def test_sqlite_backups_do_not_count_after_a_move_to_postgresql(tmp_path):
    run("init")
    Path(".env").write_text(f"DATABASE_URL=postgresql://app@/app?host={tmp_path}")
    Path("prisma/migrations/0_init").mkdir(parents=True)
    Path("prisma/migrations/0_init/migration.sql").write_text("CREATE TABLE tag (id int);")

    assert json_output("status", code=Exit.DEGRADED)["conditions"][1]["status"] == "False"
    assert json_output("migrate", "check", code=2)["error"]["reason"] == "BadSpec"


def test_init_writes_nothing_without_a_database(database):
    database.unlink()
    run("init", code=3)
    assert sorted(map(str, Path().iterdir())) == [".env", "prisma"]


def test_a_copy_of_the_folder_has_its_own_database(tmp_path_factory, monkeypatch):
    execute(Path("db.sqlite3"), NOTES)
    run("init", "--url", f"file:{Path.cwd()}/db.sqlite3")
    monkeypatch.chdir(shutil.copytree(".", tmp_path_factory.mktemp("copy") / "shop"))
    assert Project.find().database(None).url == f"file:{Path.cwd()}/db.sqlite3"


@pytest.mark.parametrize(
    "files",
    [
        {"prisma/schema.prisma": 'datasource db {\n url = "file:a.db"\n}'},
        {
            "prisma/schema.prisma": 'datasource db {\n url = env("DATABASE_URL")\n directUrl = env("DIRECT")\n}',
            ".env": "DATABASE_URL=file:pooler.db\nDIRECT=file:a.db",
        },
        {"prisma.config.ts": 'datasource: { url: process.env["DB"] }', ".env.local": "DB=file:a.db"},
        {"alembic.ini": "[alembic]\nsqlalchemy.url = file:a.db", ".env": ""},
    ],
)
def test_the_database_is_found_in_the_settings_of_a_tool(files, tmp_path):
    for name, text in files.items():
        Path(name).write_text(text)
    assert choose_database(tmp_path, None).url.endswith("/a.db")


@pytest.mark.parametrize("host", ["db", "/run/postgresql", "::1", ""])
def test_the_url_of_a_django_database(host):
    entry = {"ENGINE": "django.db.backends.postgresql", "NAME": "my shop", "USER": "a@b", "PASSWORD": "p/?#%@"}
    found = parse_url(django_url(entry | {"HOST": host, "PORT": 5433, "OPTIONS": {"sslmode": "require", "pool": True}}))
    expected = {"user": "a@b", "dbname": "my shop", "port": "5433", "sslmode": "require"}
    assert (found.password, found.settings.pop("host", ""), found.settings) == ("p/?#%@", host, expected)


def test_a_script_learns_the_possible_loss_and_keeps_nightly_backups():
    Path(".env").write_text(URL + "BACKUP_SCHEDULE=0 */6 * * *\n")
    output = run("init").stderr
    assert ("6 hours" in output, "BACKUP_CONTINUOUS=true" in output) == (True, True)
    assert Project.find().get("BACKUP_CONTINUOUS") is None


@pytest.mark.parametrize(("accepts", "saved"), [(True, "true"), (False, None)])
def test_a_terminal_is_offered_continuous_backups_only_for_a_new_project(monkeypatch, accepts, saved):
    answers = iter([accepts, True, True])  # the offer, and the confirmation of each run
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr(typer, "confirm", lambda *_, **__: next(answers))
    for _ in range(2):
        set_up(None, None, None, yes=False)
        assert read_settings(ServeOptions()).backups.continuous == accepts
        assert Project.find().get("BACKUP_CONTINUOUS") == saved
    assert list(answers) == []
