"""Two projects back up to one folder. Each sees, restores and expires only its own backups."""

from __future__ import annotations

import os
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from matriarch.repository import completion
from matriarch.repository.manifest import write
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import Postgres
from tests.project_recovery.support import assert_healthy, serve_backup, serve_restore, write_env_file
from tests.sqlite.support import execute, query
from tests.unit.cli.project.support import KEY, json_output, run


@dataclass
class Projects:
    """The databases are on `server`, or else in SQLite files."""

    root: Path
    store: Path
    server: Postgres | None

    def enter(self, name, key=KEY):
        (self.root / name).mkdir(parents=True, exist_ok=True)
        os.chdir(self.root / name)
        url = self.server.url(name) if self.server else "file:./app.db"
        write_env_file(url, f"BACKUP_STORE={self.store}\nBACKUP_ENCRYPTION_KEY={key}\nBACKUP_RETENTION_DAYS=1")

    def create(self, name, key=KEY, table=None):
        self.enter(name, key)
        statement = f"CREATE TABLE {table or name} AS SELECT '{name}' AS owner"
        if self.server:
            self.server.sql(f"CREATE DATABASE {name}")
            self.server.sql(statement, database=name)
        else:
            execute(Path("app.db"), statement)

    def drop(self, name):
        if self.server:
            self.server.sql(f"DROP DATABASE {name} WITH (FORCE)")
        else:
            (self.root / name / "app.db").unlink()

    def owner(self, name, table=None):
        statement = f"SELECT owner FROM {table or name}"
        if self.server:
            return self.server.sql(statement, database=name)[0][0]
        return query(self.root / name / "app.db", statement)[0]


@pytest.fixture(params=["sqlite", "postgresql"])
def projects(request, tmp_path):
    server = request.getfixturevalue("new_server")() if request.param == "postgresql" else None
    return Projects(tmp_path / "first", tmp_path / "store", server)


def stored_ids():
    return [backup["id"] for backup in json_output("backups")["backups"]]


@pytest.mark.parametrize("second_key", [KEY, ""], ids=["one key", "own key"])
def test_each_project_has_its_own_newest_backup(projects, second_key):
    projects.create("shop")
    run("init")
    projects.create("blog", second_key)
    if second_key or projects.server:
        run("init")
    else:  # Without the key, the tables of the other file are unknown.
        projects.enter("blog", KEY[::-1])
        run("backup", "--same-database")
    assert_healthy()
    _, of_shop = stored_ids()

    projects.enter("shop")
    assert_healthy()
    assert of_shop in run("drill", "-o", "json").stdout
    assert json_output("verify", "--quick")["id"] == of_shop
    assert of_shop in run("doctor", "backups").stdout
    assert "[LastGoodBackup]" in run("delete-backup", "latest", "--yes", code=1).output
    projects.drop("shop")
    run("restore", "--yes")
    assert projects.owner("shop") == "shop"
    assert serve_restore().manifest.body.id == of_shop
    run("backup")


def test_the_backup_of_another_project_proves_nothing(projects):
    projects.create("shop")
    run("init")
    run("backup")
    projects.create("blog")
    assert json_output("status", code=1)["lastBackupAt"] is None
    assert not json_output("doctor", "backups", code=1)["healthy"]
    assert "[BackupNotFound]" in run("drill", code=3).output
    run("restore", "--yes", code=3 if projects.server else 1)
    assert json_output("expire", "--keep-count", "1")["deleted"] == []
    assert projects.owner("blog") == "blog"


@pytest.mark.parametrize("has_tags", [True, False], ids=["new store", "store of 0.6"])
def test_retention_leaves_the_other_project_alone(projects, monkeypatch, has_tags):
    if not has_tags:
        monkeypatch.setattr(completion, "database_tags", lambda _: None)
    projects.create("shop")
    run("init")
    serve_backup()
    of_shop = stored_ids()
    projects.create("blog")
    run("init")
    expired = serve_backup().manifest.body.id
    projects.drop("shop")

    monkeypatch.setattr(LocalDirectory, "now", lambda _: datetime.now(UTC) + timedelta(days=2))
    for engine in ("sqlite", "postgresql.dump"):
        monkeypatch.setattr(f"matriarch.backup.{engine}.backup.clock_warnings", lambda _: [])
    newest = serve_backup().manifest.body.id
    assert expired not in stored_ids()
    run("expire")
    assert stored_ids() == [newest, *of_shop]


@pytest.mark.parametrize("is_marked", [True, False], ids=["new store", "store of 0.7"])
def test_a_project_without_a_database_name_expires_only_its_own_backups(new_server, tmp_path, monkeypatch, is_marked):
    projects = Projects(tmp_path, tmp_path / "store", new_server())
    with monkeypatch.context() as earlier:
        if not is_marked:
            earlier.setattr(completion, "write", lambda *parts, **more: write(*parts, **more | {"of_server": None}))
        projects.create("blog")
        projects.create("shop")
        run("backup")
        run("backup")  # Retention always keeps the newest backup of each database.
        of_shop = stored_ids()
        projects.enter("")
        run("backup")
    run("backup", "--database", "blog")
    of_one_database = json_output("backup", "--database", "blog")["id"]
    newest = json_output("backup")["id"]
    run("expire", "--keep-count", "1")
    assert stored_ids() == [newest, of_one_database, *of_shop]


def test_both_projects_recover_on_a_new_machine(projects, request, tmp_path):
    for name in ("shop", "blog"):
        projects.create(name)
        run("init")
    projects.root.rename(tmp_path / "lost")
    projects.root = tmp_path / "second"
    projects.server = projects.server and request.getfixturevalue("new_server")()
    for name in ("shop", "blog"):
        projects.enter(name)
        run("init")
        run("restore", "--yes")
        assert projects.owner(name) == name
        run("backup", "--same-database")
    for name in ("shop", "blog"):
        projects.enter(name)
        assert_healthy()
        run("restore", "--yes")
        assert projects.owner(name) == name


def test_two_instances_of_one_application_are_told_apart(projects):
    for name in ("shop", "staging"):
        projects.create(name, table="item")
        run("backup", "--same-database")
    for name in ("shop", "staging"):
        projects.enter(name)
        run("backup")
        projects.drop(name)
    for name in ("shop", "staging"):
        projects.enter(name)
        run("restore", "--yes")
        assert projects.owner(name, "item") == name


def test_a_moved_folder_keeps_its_backups(projects, tmp_path):
    for name in ("shop", "blog"):
        projects.create(name)
        run("init")
    of_blog, of_shop = stored_ids()
    os.chdir((projects.root / "shop").rename(tmp_path / "renamed"))
    assert_healthy()
    assert of_shop in run("restore", "--dry-run").output
    newest = json_output("backup")["id"]
    run("expire", "--keep-count", "1")
    assert stored_ids() == [newest, of_blog]


def test_a_missing_file_is_filled_from_another_project_only_by_name(tmp_path):
    projects = Projects(tmp_path / "first", tmp_path / "store", None)
    projects.create("shop")
    of_shop = json_output("backup")["id"]
    projects.enter("blog")
    for flag in ("--yes", "--dry-run"):
        assert "[BackupAmbiguous]" in run("restore", flag, code=2).output
    assert of_shop in serve_restore(state="Failed").message
    assert not Path("app.db").exists()
    run("restore", "--backup", of_shop)
    assert projects.owner("blog", "shop") == "shop"


def test_a_restore_from_a_vacant_path_names_that_path(tmp_path):
    projects = Projects(tmp_path / "first", tmp_path / "store", None)
    projects.create("shop")
    run("backup")
    projects.drop("shop")
    projects.enter("renamed")
    assert str(tmp_path / "first/shop/app.db") in run("restore").stderr
    assert projects.owner("renamed", "shop") == "shop"


def test_an_old_key_does_not_select_an_old_backup(projects):
    projects.create("shop")
    run("init")
    run("backup", BACKUP_ENCRYPTION_KEY=KEY[::-1])
    assert "[WrongKey]" in run("restore", "--yes", code=1).output


def test_a_container_and_its_host_share_the_backups_of_one_file(tmp_path):
    Projects(tmp_path, Path(".matriarch/backups"), None).create("shop")
    run("init")
    for mount in ("data", "shop", "data"):
        os.chdir(Path.cwd().rename(tmp_path / mount))
        newest = json_output("backup")["id"]
    os.chdir(Path.cwd().rename(tmp_path / "shop"))
    assert newest in run("restore", "--dry-run").stdout
    run("expire", "--keep-count", "1")
    assert stored_ids() == [newest]
