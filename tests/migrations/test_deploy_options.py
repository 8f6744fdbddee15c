"""The options of `matriarch migrate` that allow a loss, protect the backup or limit a wait."""

from __future__ import annotations

import asyncio
import json
import shutil
from dataclasses import replace
from typing import Any

import asyncpg
import pytest

from tests.insights.health.cli import matriarch
from tests.migrations.project import Project

START = """CREATE TABLE guest (id integer PRIMARY KEY, mail text, note text);
INSERT INTO guest VALUES (1, 'a', 'x'), (2, 'b', 'y'), (3, 'c', 'z');
"""
GUESTS = "SELECT * FROM guest ORDER BY id"
ALL_GUESTS = [(1, "a", "x"), (2, "b", "y"), (3, "c", "z")]
ADD_COLUMN = "ALTER TABLE guest ADD COLUMN phone text;"


def start(project: Project) -> None:
    project.add("1_start", START)
    project.deploy()


def deploy_error(project: Project, *options: str) -> dict[str, Any]:
    return json.loads(project.run("deploy", *options, "-o", "json", expect=1).stdout)["error"]


@pytest.mark.parametrize("project", [pytest.param("sqlite", marks=pytest.mark.core), "postgresql"], indirect=True)
def test_a_rehearsal_refuses_each_partial_loss_that_is_not_allowed_by_name(project: Project) -> None:
    start(project)
    project.add("2_first", "DELETE FROM guest WHERE id = 1;")
    project.add("3_second", "DELETE FROM guest WHERE id = 2;")
    rehearse = ("--store", "store", "--rehearse")
    for allowed, refused in (("2_first", "3_second"), ("3_second", "2_first")):
        error = deploy_error(project, *rehearse, "--allow-destructive", allowed)
        assert error["reason"] == "DestructiveMigration"
        assert refused in error["message"]
        assert project.sql(GUESTS) == ALL_GUESTS
    project.run("deploy", *rehearse, "--allow-destructive", "2_first", "--allow-destructive", "3_second")
    assert project.sql(GUESTS) == [(3, "c", "z")]


@pytest.mark.core
def test_allowing_one_destructive_migration_allows_no_other(project: Project) -> None:
    start(project)
    project.add("2_note", "ALTER TABLE guest DROP COLUMN note;")
    project.add("3_mail", "ALTER TABLE guest DROP COLUMN mail;")
    options = ("--no-backup", "--allow-destructive", "2_note")
    assert deploy_error(project, *options)["reason"] == "DestructiveMigration"
    assert project.sql(GUESTS) == [row[:2] for row in ALL_GUESTS]
    project.run("deploy", *options, "--allow-destructive", "prisma/migrations/3_mail/")
    assert project.sql(GUESTS) == [(1,), (2,), (3,)]


def test_allow_missing_allows_a_missing_file_and_no_loss(project: Project) -> None:
    start(project)
    shutil.rmtree(project.migrations / "1_start")
    project.add("2_change", "DROP TABLE guest;")
    assert deploy_error(project, "--no-backup", "--allow-missing")["reason"] == "DestructiveMigration"
    project.add("2_change", ADD_COLUMN)
    assert deploy_error(project, "--no-backup")["reason"] == "MigrationMissing"
    assert project.sql(GUESTS) == ALL_GUESTS
    project.run("deploy", "--no-backup", "--allow-missing")
    assert project.sql("SELECT count(*), count(phone) FROM guest") == [(3, 0)]


@pytest.mark.parametrize("encrypted", [True, False])
def test_the_backup_restores_what_the_deploy_dropped(sqlite: Project, encrypted: bool) -> None:
    start(sqlite)
    sqlite.add("2_drop", "DROP TABLE guest;")
    (sqlite.root / "key").touch(0o600)
    (sqlite.root / "key").write_text(bytes(range(32, 64)).hex())
    key = ("--key-file", "key") if encrypted else ()
    options = ("--store", "store", "--rehearse", "--allow-destructive", "2_drop", *(key or ["--unencrypted"]))
    sqlite.run("deploy", *options, BACKUP_ENCRYPTION_KEY="")
    assert sqlite.sql("SELECT name FROM sqlite_schema WHERE name = 'guest'") == []

    copy = replace(sqlite, url=f"file:{sqlite.root / 'copy.db'}")
    # With a key, the restore accepts only a backup that was encrypted with it.
    matriarch("restore", "--store", "store", "--to", copy.url, *key, cwd=sqlite.root)
    assert copy.sql(GUESTS) == ALL_GUESTS


def test_every_command_uses_the_given_directory_and_tool(project: Project) -> None:
    project.add("1_default_directory", "CREATE TABLE unexpected (id integer);")
    (project.root / "db").mkdir()
    (project.root / "db" / "1_start.sql").write_text(START)
    (project.root / "db" / "2_phone.sql").write_text(ADD_COLUMN)
    options = ("--url", project.url, "--migrations", "db", "--tool", "sql")
    project.sql("CREATE TABLE guest (id integer PRIMARY KEY, mail text, note text)")
    project.sql("INSERT INTO guest VALUES (9, 'm', 'n')")

    project.run("resolve", *options, "--applied", "1_start")
    status = json.loads(project.run("status", *options, "-o", "json", expect=1).stdout)
    assert {item["name"]: item["state"] for item in status["migrations"]} == {
        "1_start": "Applied",
        "2_phone": "Pending",
    }
    project.run("deploy", *options, "--no-backup")
    assert project.sql(GUESTS) == [(9, "m", "n", None)]

    project.run("mark-development", "--url", project.url)
    project.run("reset", *options, "--yes")
    assert project.sql(GUESTS) == [(*guest, None) for guest in ALL_GUESTS]
    assert project.columns("unexpected") == []


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (("--lock-timeout", "0.5", "--statement-timeout", "5"), "LockTimeout"),
        (("--lock-timeout", "20", "--statement-timeout", "2"), "StatementTimeout"),
    ],
)
def test_the_shorter_timeout_ends_a_wait_for_a_reader(
    postgresql: Project, options: tuple[str, ...], reason: str
) -> None:
    start(postgresql)
    postgresql.add("2_phone", ADD_COLUMN)
    with asyncio.Runner() as loop:
        reader = loop.run(asyncpg.connect(postgresql.url))
        try:
            loop.run(reader.execute("BEGIN; SELECT FROM guest"))
            assert deploy_error(postgresql, "--no-backup", *options)["reason"] == reason
        finally:
            loop.run(reader.close())
    assert postgresql.sql(GUESTS) == ALL_GUESTS
