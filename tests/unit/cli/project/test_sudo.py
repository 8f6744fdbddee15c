"""Commands that root runs in another user's project leave nothing that this user cannot use."""

import os
from pathlib import Path

import pytest

from tests.sqlite.support import query
from tests.unit.cli.project.support import run

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files to another user")
USER = (1234, 2345)


@pytest.fixture(autouse=True)
def users_project(database, tmp_path):
    Path("prisma/migrations/001_tags").mkdir(parents=True)
    Path("prisma/migrations/001_tags/migration.sql").write_text("CREATE TABLE tag (name TEXT);")
    for path in (tmp_path, *tmp_path.rglob("*")):
        os.chown(path, *USER)


def files_of_others():
    return [str(path) for path in Path().rglob("*") if (path.lstat().st_uid, path.lstat().st_gid) != USER]


def test_the_store_the_settings_and_a_restored_file_are_the_users(database):
    run("init")
    run("backup")
    database.unlink()
    run("restore", "--yes")
    assert query(database, "SELECT count(*) FROM note") == [2]
    run("restore", "--to", "file:new/folder/notes.db")
    run("copy", "--to", "file:copies/copy.db")
    assert files_of_others() == []


def test_a_database_that_a_migration_creates_is_the_users():
    run("migrate", "deploy", "--url", "file:data/new.db", "--no-backup")
    assert query(Path("data/new.db"), "SELECT count(*) FROM tag") == [0]
    assert files_of_others() == []


def test_a_replaced_file_keeps_its_owner(database):
    run("init")
    os.chown(database, 4321, 5432)
    run("restore", "--yes")
    assert (database.stat().st_uid, database.stat().st_gid) == (4321, 5432)
