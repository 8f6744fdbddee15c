"""A project loses its machine twice. Each time, only Git, the bucket and the saved key remain."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.project_recovery.support import (
    acknowledge_saved_key,
    assert_healthy,
    assert_refused,
    run_suggested_command,
    write_env_file,
)
from tests.sqlite.support import execute, query
from tests.unit.cli.project.support import json_output, run


class SqliteMachine:
    url = "file:./shop.db"

    def execute(self, sql):
        execute(Path("prisma/shop.db"), sql)

    def items(self):
        return query(Path("prisma/shop.db"), "SELECT id FROM item ORDER BY id")

    def create_database(self):
        Path("prisma").mkdir()
        self.execute("VACUUM")

    def lose(self):
        shutil.rmtree(Path.cwd())


class PostgresMachine:
    def __init__(self, server):
        self.server = server
        self.url = server.url("shop")

    def execute(self, sql):
        self.server.sql(sql, database="shop")

    def items(self):
        return [row[0] for row in self.server.sql("SELECT id FROM item ORDER BY id", database="shop")]

    def create_database(self):
        self.server.sql("CREATE DATABASE shop")

    def lose(self):
        self.server.stop()
        shutil.rmtree(self.server.folder)
        shutil.rmtree(Path.cwd())


def git(*arguments):
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.com")
    subprocess.run(["git", *identity, *arguments], check=True, capture_output=True, timeout=60)


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


@pytest.mark.parametrize("engine", ["sqlite", "postgresql"])
def test_a_project_survives_two_lost_machines(engine, bucket, tmp_path, request, monkeypatch):
    def new_machine(name):
        os.chdir(tmp_path)
        git("clone", "origin.git", name)
        os.chdir(name)
        monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / f"{name}-data"))
        machine = SqliteMachine() if engine == "sqlite" else PostgresMachine(request.getfixturevalue("new_server")())
        write_env_file(machine.url, bucket)
        return machine

    def recover(key):
        write(re.search(r"create (\S+) with it", run("init", code=2).output)[1], key)
        restored = run_suggested_command(run("init"), "--yes")
        assert_refused("PrefixOwnedByAnother")  # The restore alone does not take over the bucket.
        run_suggested_command(restored)
        assert_healthy()

    git("init", "--bare", "origin.git")
    first = new_machine("first")
    first.create_database()
    write(".gitignore", ".env\n*.db*\n")
    write("prisma/schema.prisma", f'datasource db {{\n provider = "{engine}"\n url = env("DATABASE_URL")\n}}')
    write("prisma/migrations/1_item/migration.sql", "CREATE TABLE item (id integer PRIMARY KEY);")
    acknowledge_saved_key(run("init", code=1))
    saved_key = Path(re.search(r"Keep a copy of (\S+)", run("init").output)[1]).read_text()
    run("migrate", "deploy")
    first.execute("INSERT INTO item VALUES (1)")
    oldest = json_output("backup")["stores"][1]["name"]
    write("prisma/migrations/2_price/migration.sql", "ALTER TABLE item ADD COLUMN price integer;")
    git("add", ".")
    git("commit", "-m", "The only commit")
    git("push", "origin", "HEAD")
    first.lose()

    second = new_machine("second")
    recover(saved_key)
    assert second.items() == [1]
    second.execute("INSERT INTO item VALUES (2)")
    newest = json_output("backup")["stores"][1]["id"]
    checked = json_output("migrate", "check", "--backup", "latest")
    assert checked["safe"]
    assert checked["backup"].endswith(newest)
    run("migrate", "deploy")
    second.execute("INSERT INTO item VALUES (3, 30)")
    run("backup")
    second.lose()

    third = new_machine("third")
    recover(saved_key)
    assert third.items() == [1, 2, 3]
    third.execute("INSERT INTO item VALUES (4, 40)")
    run("backup")
    run("expire", "--keep-count", "1")
    run("verify")
    run("restore", "--yes")
    assert third.items() == [1, 2, 3, 4]
    run("restore", "--backup", oldest, "--yes")
    assert third.items() == [1]
    run("restore", "--yes")  # The rollback was backed up.
    assert third.items() == [1]
    assert_healthy()
