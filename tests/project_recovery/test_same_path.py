"""Machines with one path and one store: each restores and expires only the backups of its own SQLite database."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from matriarch.backup.sqlite import identity, identity_record
from matriarch.backup.sqlite.pages.chain_writer import find_base
from matriarch.repository.spec import LocalStore
from matriarch.repository.stores.local import LocalDirectory
from tests.project_recovery.support import assert_healthy, serve_backup, serve_restore, write_env_file
from tests.sqlite.support import execute, query
from tests.unit.cli.project.support import KEY, json_output, run

FILE = Path("data/shop.db")


class Machines:
    """Each machine has its own data folder and state directory. One of them at a time is at the project's path."""

    def __init__(self, root, monkeypatch):
        self._root = root
        self._monkeypatch = monkeypatch
        self._current = None

    def enter(self, name):
        if self._current is not None:
            FILE.parent.rename(self._root / self._current)
        (self._root / name).mkdir(exist_ok=True)
        (self._root / name).rename(FILE.parent)
        self._current = name
        self._monkeypatch.setenv("XDG_STATE_HOME", str(self._root / f"state-of-{name}"))

    def create(self, name):
        self.enter(name)
        execute(FILE, f"CREATE TABLE item AS SELECT '{name}' AS owner")

    def back_up_without_identity(self):
        """As 0.7 did."""
        with self._monkeypatch.context() as patch:
            patch.setattr(identity, "identity_for_backup", lambda *_: None)
            return back_up()


@pytest.fixture
def machines(tmp_path, monkeypatch):
    write_env_file(f"file:./{FILE}", f"BACKUP_STORE={tmp_path / 'store'}\nBACKUP_ENCRYPTION_KEY={KEY}")
    return Machines(tmp_path, monkeypatch)


def back_up():
    return json_output("backup")["id"]


def stored_ids():
    return [backup["id"] for backup in json_output("backups")["backups"]]


def after_expiry():
    run("expire", "--keep-count", "1")
    return stored_ids()


def restored_owner(*options):
    FILE.unlink(missing_ok=True)
    run("restore", *options)
    return query(FILE, "SELECT owner FROM item")[0]


def test_each_machine_restores_and_expires_its_own(machines):
    machines.create("production")
    of_production = back_up()
    machines.create("staging")
    assert after_expiry() == [of_production]
    assert of_production in run("backup").stderr
    of_staging = serve_backup().manifest.body.id
    assert after_expiry() == [of_staging, of_production]

    machines.enter("production")
    assert_healthy()
    assert serve_restore().manifest.body.id == of_production
    assert restored_owner() == "production"
    newest = back_up()
    assert after_expiry() == [newest, of_staging]

    machines.enter("staging")
    assert restored_owner() == "staging"
    assert restored_owner("--backup", newest) == "production"
    refreshed = back_up()
    assert after_expiry() == [refreshed, newest]


def test_a_new_machine_adopts_the_only_identity(machines):
    machines.create("lost")
    back_up()
    machines.enter("new")
    assert restored_owner() == "lost"
    newest = back_up()
    assert_healthy()
    assert after_expiry() == [newest]


def write(owner):
    execute(FILE, f"UPDATE item SET owner = '{owner}'")


def test_an_adoption_takes_nothing_from_a_machine_that_is_still_in_use(machines):
    machines.create("production")
    first = back_up()
    machines.enter("staging")
    assert restored_owner("--backup", first) == "production"
    machines.enter("production")
    write("later")
    second = back_up()
    machines.enter("staging")
    write("staging")
    of_staging = back_up()
    assert after_expiry() == [of_staging, second, first]

    machines.enter("production")
    assert restored_owner() == "later"
    assert after_expiry() == [of_staging, second]
    machines.enter("third")
    assert "[BackupAmbiguous]" in run("restore", code=2).stderr


def test_a_move_that_was_rehearsed_gets_the_later_data_or_asks(machines):
    machines.create("old")
    back_up()
    for step in ("first", "second"):
        machines.enter("new")
        restored_owner()
        machines.enter("old")
        write(step)
        back_up()
    machines.enter("new")
    assert restored_owner() == "second"

    of_new = back_up()
    machines.enter("old")
    assert of_new in run("restore", "--yes", code=2).stderr  # The new machine may have replaced it.
    of_old = back_up()
    assert restored_owner() == "second"
    machines.enter("new")
    assert of_old in run("restore", "--yes", code=2).stderr


def test_each_machine_continues_all_before_it(machines):
    machines.create("first")
    back_up()
    for name in ("second", "third"):
        machines.enter(name)
        restored_owner()
        write(name)
        newest = back_up()
    assert restored_owner() == "third"
    assert after_expiry() == [newest]


def test_a_backup_before_the_restore_names_the_way_to_the_earlier_data(machines):
    machines.create("lost")
    execute(FILE, "INSERT INTO item VALUES ('lost'), ('lost')")
    full = back_up()
    target = datetime.now(UTC).isoformat()
    time.sleep(1)  # The start of a backup has whole seconds.
    machines.create("new")
    back_up()
    assert full in run("restore", "--dry-run").stderr
    assert full in run("restore", "--yes", "--target-time", target, code=1).stderr
    assert restored_owner("--backup", full, "--target-time", target) == "lost"


def test_a_new_machine_with_another_path_keeps_the_earlier_times(machines):
    machines.create("lost")
    earlier = json_output("backup")
    machines.enter("new")
    Path(".env").write_text(Path(".env").read_text().replace(str(FILE), "elsewhere.db"))
    run("restore")
    target = datetime.now(UTC).isoformat()
    run("backup", "--same-database")
    assert json_output("restore", "--yes", "--target-time", target)["backup_id"] == earlier["id"]


def test_a_new_machine_chooses_among_several_by_name(machines):
    earlier = []
    for name in ("production", "staging"):
        machines.create(name)
        earlier.insert(0, back_up())
    machines.enter("new")
    refusal = run("restore", code=2).stderr
    assert all(word in refusal for word in ("[BackupAmbiguous]", *earlier))
    assert restored_owner("--backup", earlier[1]) == "production"
    newest = back_up()
    assert_healthy()
    assert after_expiry() == [newest, *earlier]


def test_a_backup_before_the_restore_does_not_hide_the_lost_database(machines):
    machines.create("lost")
    full = back_up()
    machines.create("new")
    execute(FILE, "DELETE FROM item")
    back_up()
    assert json_output("status", code=1)["conditions"][1]["reason"] == "DatabaseEmptied"
    assert full in run("restore", "--yes", code=2).stderr
    assert full in after_expiry()
    assert restored_owner("--backup", full) == "lost"
    back_up()
    assert_healthy()


def test_a_machine_whose_backups_are_deleted_does_not_get_those_of_another(machines):
    machines.create("staging")
    back_up()
    shutil.rmtree("store")
    machines.create("production")
    back_up()
    machines.enter("staging")
    assert json_output("status", code=1)["lastBackupAt"] is None
    assert "[BackupAmbiguous]" in run("restore", "--yes", code=2).stderr


@pytest.mark.parametrize("is_shared", [False, True])
def test_backups_of_0_7_stay_its_own(machines, is_shared):
    machines.create("production")
    old = machines.back_up_without_identity()
    assert restored_owner() == "production"
    newest = back_up()
    if is_shared:
        machines.create("staging")
        of_staging = back_up()
        assert after_expiry() == [of_staging, newest, old]
    else:
        assert after_expiry() == [newest]


def test_changes_are_never_stored_on_the_backup_of_another_machine(machines):
    store = LocalDirectory(LocalStore(path="store"))
    for name in ("production", "staging"):
        machines.create(name)
        if name == "staging":
            assert find_base(store, FILE, None) is None
        own = json_output("backup", "--unencrypted")["id"]
    machines.enter("production")
    run("backup", "--unencrypted")
    machines.enter("staging")
    assert find_base(store, FILE, None).body.id == own


@pytest.mark.parametrize("loss", ["file", "folder", "state directory"])
def test_the_identity_outlasts(machines, loss):
    machines.create("production")
    back_up()
    FILE.unlink()
    if loss == "folder":
        shutil.rmtree(FILE.parent)
        FILE.parent.mkdir()
    elif loss == "state directory":
        shutil.rmtree(os.environ["XDG_STATE_HOME"])
    machines.create("production")
    newest = back_up()
    assert after_expiry() == [newest]


def test_a_file_that_is_moved_alone_keeps_its_identity(machines):
    machines.create("production")
    back_up()
    FILE.rename("moved.db")
    Path(".env").write_text(Path(".env").read_text().replace(str(FILE), "moved.db"))
    newest = back_up()
    assert after_expiry() == [newest]


def test_a_database_in_a_read_only_folder_is_backed_up_without_identity(machines):
    machines.create("production")
    (FILE.parent / identity_record.FOLDER).touch()  # Permissions would not stop root.
    back_up()
    newest = back_up()
    assert identity_record.read_identity(FILE) is None
    assert after_expiry() == [newest]


def test_the_record_changes_no_data_and_stays_out_of_git(machines):
    machines.create("production")
    content = FILE.read_bytes()
    umask = os.umask(0o077)
    try:
        back_up()
    finally:
        os.umask(umask)
    assert FILE.read_bytes() == content
    (record,) = FILE.parent.glob("*/*.id")
    assert record.stat().st_mode & 0o777 == 0o644
    assert record.parent.stat().st_mode == FILE.parent.stat().st_mode
    subprocess.run(["git", "init", "--quiet"], cwd=FILE.parent, check=True)
    status = subprocess.run(["git", "status", "--porcelain"], cwd=FILE.parent, check=True, capture_output=True)
    assert status.stdout == b"?? shop.db\n"


def test_an_earlier_backup_restored_on_another_machine_does_not_become_the_newest(machines):
    machines.create("production")
    earlier = back_up()
    newest = back_up()

    machines.enter("staging")
    assert restored_owner("--backup", earlier) == "production"

    assert stored_ids() == [newest, earlier]
