"""A project's key and default store outlast `git clean` and a new checkout."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest
import typer

from dev.host import run as run_program
from matriarch.cli.project.setup import set_up
from matriarch.settings.project import Project
from tests.sqlite.support import NOTES, execute, query
from tests.unit.cli.project.support import KEY, in_home, json_output, run

pytestmark = pytest.mark.skipif(not shutil.which("git"), reason="needs git")
DATABASE = Path("app.db")
MIGRATIONS = ("--migrations", "../migrations", "--tool", "sql")
ENV = "DATABASE_URL=file:./app.db\n"


@pytest.fixture(autouse=True)
def shop(database, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "data"))
    return new_repository(tmp_path / "first" / "shop", monkeypatch)


def new_repository(folder, monkeypatch):
    folder.mkdir(parents=True)
    monkeypatch.chdir(folder)
    run_program("git", "init")
    Path(".env").write_text(ENV)
    Path(".gitignore").write_text("app.db\n")
    commit()
    execute(DATABASE, NOTES)
    return folder


def commit():
    run_program("git", "add", "--all")
    run_program("git", "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--message=files")


def clone(source, target, monkeypatch):
    run_program("git", "clone", str(source), str(target))
    monkeypatch.chdir(target)


def notes():
    return query(DATABASE, "SELECT count(*) FROM note")[0]


def problems():
    return [problem["reason"] for problem in json_output("status")["assessment"]["problems"]]


def restore_and_go_on():
    run("restore", "--yes")
    assert notes() == 2
    execute(DATABASE, "DELETE FROM note WHERE rowid = 1")
    run("backup")
    assert problems() == []
    DATABASE.unlink()
    run("restore", "--yes")
    assert notes() == 1


def keys(tmp_path):
    return list(tmp_path.rglob("backup.key*"))


@pytest.mark.parametrize("is_committed", [True, False])
@pytest.mark.parametrize("options", [(), ("--store", "../disk"), ("--url", "file:app.db")], ids=str)
def test_git_clean_loses_nothing(tmp_path, options, is_committed):
    run("init", *options)
    if is_committed:
        commit()
    run_program("git", "clean", "-xfd")
    if not is_committed:
        run("init")
    restore_and_go_on()
    assert len(keys(tmp_path)) == 1


def test_a_new_checkout_at_another_path_takes_over(shop, tmp_path, monkeypatch):
    run("init")
    commit()
    clone(shop, tmp_path / "store", monkeypatch)
    shutil.rmtree(shop)
    run("init")
    restore_and_go_on()
    assert len(keys(tmp_path)) == 1


def test_a_new_checkout_without_settings_is_told_of_the_earlier_home(shop, tmp_path, monkeypatch):
    run("init")
    name = Project.find().home.path.name
    clone(shop, tmp_path / "shop", monkeypatch)
    shutil.rmtree(shop)
    assert f"MATRIARCH_HOME={name}" in run("init", code=3).stderr
    run("init", MATRIARCH_HOME=name)
    restore_and_go_on()


def test_a_moved_project_keeps_its_home_and_leaves_its_path_to_another(shop, tmp_path, monkeypatch):
    run("init")
    home = Project.find().home.path
    monkeypatch.chdir(shop.rename(tmp_path / "moved"))
    run("backup")
    run_program("git", "clean", "-xfd")
    run("init")
    restore_and_go_on()
    new_repository(shop, monkeypatch)
    run("init")
    assert Project.find().home.path != home


@pytest.mark.parametrize("is_clone", [True, False])
def test_another_database_in_a_folder_of_the_same_name_has_its_own_home(shop, tmp_path, monkeypatch, is_clone):
    run("init")
    commit()
    key = in_home("backup.key").read_text()
    if is_clone:
        clone(shop, tmp_path / "shop", monkeypatch)
        execute(DATABASE, NOTES)
    else:
        new_repository(tmp_path / "shop", monkeypatch)
    execute(DATABASE, "DELETE FROM note WHERE rowid = 1")
    run("init")
    assert in_home("backup.key").read_text() != key
    DATABASE.unlink()
    run("restore", "--yes")
    assert notes() == 1
    monkeypatch.chdir(shop)
    DATABASE.unlink()
    restore_and_go_on()


def test_a_teammate_gets_a_home_from_the_committed_settings(shop, tmp_path, monkeypatch):
    run("init")
    commit()
    clone(shop, tmp_path / "shop", monkeypatch)
    (tmp_path / "teammate").mkdir()
    monkeypatch.delenv("XDG_DATA_HOME")
    monkeypatch.setenv("HOME", str(tmp_path / "teammate"))
    execute(DATABASE, NOTES)
    run("init")
    assert in_home("backup.key").is_relative_to(tmp_path / "teammate/.local/share")
    assert run_program("git", "status", "--porcelain").strip() == ""
    restore_and_go_on()


def test_cron_and_systemd_find_the_home_without_the_users_variables(tmp_path, monkeypatch):
    run("init")
    commit()
    home = Project.find().home.path
    assert f'"MATRIARCH_HOME={home}"' in run("serve", "--systemd").stdout
    monkeypatch.delenv("XDG_DATA_HOME")
    monkeypatch.setenv("HOME", str(tmp_path / "missing"))
    run("backup")
    run_program("git", "clean", "-xfd")
    monkeypatch.setenv("MATRIARCH_HOME", str(home))
    restore_and_go_on()


@pytest.mark.parametrize("home", ["/nonexistent", "/tmp", "."])
def test_without_a_lasting_home_nothing_is_created(monkeypatch, home):
    monkeypatch.delenv("XDG_DATA_HOME")
    monkeypatch.setenv("HOME", str(Path(home).absolute()))
    assert "--store" in run("init", code=2).stderr
    run("init", "--store", "../disk", code=2)
    Path(".env").write_text(f"{ENV}BACKUP_ENCRYPTION_KEY={KEY}")
    run("backup", code=2)
    assert sorted(map(str, Path().iterdir())) == [".env", ".git", ".gitignore", "app.db"]
    run("init", "--store", "../disk")
    restore_and_go_on()


def test_without_a_lasting_home_a_terminal_is_asked_for_a_place(tmp_path, monkeypatch):
    monkeypatch.delenv("XDG_DATA_HOME")
    monkeypatch.setenv("HOME", "/nonexistent")
    with monkeypatch.context() as terminal:
        terminal.setattr(sys.stdin, "isatty", lambda: True)
        terminal.setattr(typer, "prompt", lambda *_, **__: str(tmp_path / "my volume"))
        set_up(None, None, None, yes=True)
    commit()
    run_program("git", "clean", "-xfd")
    restore_and_go_on()
    assert keys(tmp_path) == [tmp_path / "my volume/backup.key"]


@pytest.mark.parametrize("command", [("backup",), ("migrate", "deploy", *MIGRATIONS)], ids=["backup", "deploy"])
def test_the_default_store_of_a_folder_without_init_is_outside_too(shop, command):
    (shop.parent / "migrations").mkdir()
    (shop.parent / "migrations/001_notes.sql").write_text(NOTES)
    run("migrate", "adopt", "--up-to", "001_notes", *MIGRATIONS)
    (shop.parent / "migrations/002_tags.sql").write_text("CREATE TABLE tag (name TEXT);")
    Path(".env").write_text(f"{ENV}BACKUP_ENCRYPTION_KEY={KEY}")
    commit()
    run(*command)
    run_program("git", "clean", "-xfd")
    restore_and_go_on()


def test_backups_from_before_the_user_named_a_key_still_open():
    run("init")
    Path(".env").write_text(f"{ENV}BACKUP_ENCRYPTION_KEY={KEY}")
    restore_and_go_on()
    assert len({backup["keyId"] for backup in json_output("backups")["backups"]}) == 2


def test_a_chosen_store_in_the_work_tree_is_listed():
    run("init", "--store", "backups")
    assert problems() == ["StoreInWorkTree"]


def test_a_replaced_key_in_the_work_tree_does_not_displace_its_copy(tmp_path):
    run("init")
    first = in_home("backup.key").read_text()
    Path(".matriarch/backup.key").write_text(KEY)
    run("backup")
    assert {path.read_text() for path in keys(tmp_path / "data")} == {first, KEY}
