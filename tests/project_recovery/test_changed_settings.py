"""A project whose settings no longer lead to the application's database, or would be missing from a clone."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from matriarch.local.ownership.stale_database import OTHER_DATABASES
from matriarch.settings.project import Project
from tests.project_recovery.support import assert_healthy, assert_refused, write_env_file
from tests.sqlite.support import NOTES, execute
from tests.unit.cli.project.support import json_output, run

PIECES = "DB_ENGINE=django.db.backends.postgresql\nDB_HOST=localhost\nDB_PORT=1\nDB_NAME=shop\nDB_USER=app\n"


@pytest.fixture(autouse=True)
def database(clean_environment):
    execute(Path("app.db"), NOTES)


@pytest.mark.parametrize("is_clone", [False, True])
def test_a_saved_path_is_stale_once_the_application_names_a_server(is_clone):
    run("init")
    if is_clone:
        OTHER_DATABASES.unlink()
    Path(".env").write_text(PIECES)
    assert_refused("StaleDatabase")
    assert len(json_output("backups")["backups"]) == 2
    assert "DATABASE_FROM=.env:DB_NAME" in run("restore", "--yes", code=1).output
    run("restore", "--to", "file:./app.db", "--yes")

    OTHER_DATABASES.write_text("localhost:1/shop\n")
    assert_healthy()


def test_a_database_that_init_passed_over_is_no_change():
    Path(".env").write_text(PIECES)
    run("init", "--url", "file:./app.db")
    assert_healthy()
    write_env_file("file:./new.db")
    assert_refused("StaleDatabase")


def test_init_refers_to_django_for_a_sqlite_file():
    databases = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "app.db"}}
    Path("manage.py").write_text("import django\n")
    python = Path(".venv/bin/python")
    python.parent.mkdir(parents=True)
    python.write_text(f"#!/bin/sh\necho 'matriarch-databases={json.dumps(databases)}'\n")
    python.chmod(0o755)
    run("init")
    assert Project.find().get("DATABASE_FROM") == "manage.py"


def test_init_warns_while_git_ignores_its_settings():
    subprocess.run(["git", "init", "--quiet"], check=True)
    Path(".gitignore").write_text("*.env\n")
    command = "git add --force matriarch.env"
    assert command in run("init").output
    subprocess.run(command.split(), check=True)
    assert command not in run("init").output


def test_a_restore_without_settings_names_init():
    assert "`matriarch init`" in run("restore", "--store", "backups", code=2).output
