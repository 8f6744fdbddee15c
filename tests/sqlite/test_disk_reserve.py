"""No command takes the last free space of the disk that the application uses."""

from __future__ import annotations

import tempfile

import pytest

from matriarch.common.errors import Refused
from tests.sqlite.pages import change_sets, new_shipper, write_and_ship
from tests.sqlite.support import NOTES, Project, execute, query
from tests.support.small_disk import leave_free, small_disk, staying_free

LARGE = "CREATE TABLE large AS SELECT randomblob(30000000) AS b;"
URL = "file:./dev.db"
RESERVE = 20  # MiB, of 200
LEFT = RESERVE - 2  # A file is checked once per MiB.


@pytest.fixture
def project(tmp_path):
    with small_disk(tmp_path / "disk", 200) as disk:
        yield Project(disk)


def refusal(project: Project, *arguments: str) -> str:
    with staying_free(project.folder, LEFT):
        result = project.run(*arguments)
    assert result.returncode != 0
    return result.stderr + result.stdout


@pytest.mark.parametrize(("free", "reason"), [(40, "NoRoom"), (55, "StoreFull")])
def test_backup_stops_at_the_reserve(project, free, reason):
    """Either the snapshot does not fit, or the stored object does not fit beside it."""
    execute(project.database, NOTES + LARGE)
    leave_free(project.folder, free)
    assert reason in refusal(project, "backup", "--url", URL)
    assert not list(project.store.unfinished())

    leave_free(project.folder, 2 * 29 + RESERVE + 3)
    project.json("backup", "--url", URL)
    assert project.json("verify")["whole"]


@pytest.mark.parametrize(
    "command",
    [
        ("drill",),
        ("verify", "--url", URL),
        ("restore", "--to", "file:./copy.db"),
        ("restore", "--to", URL, "--table", "note", "--into-schema", "old"),
    ],
)
def test_copy_stops_at_the_reserve_and_condemns_no_backup(project, command):
    execute(project.database, NOTES + LARGE)
    project.backup()
    filler = leave_free(project.folder, 25)
    assert "NoRoom" in refusal(project, *command)
    assert not list(project.store.list("checks"))
    filler.unlink()
    project.json(*command)


def test_change_sets_cannot_grow_a_copy_into_the_reserve(project):
    execute(project.database, NOTES)
    project.backup()
    write_and_ship(project, new_shipper(project), LARGE)
    leave_free(project.folder, 25)
    assert "NoRoom" in refusal(project, "restore", "--to", "file:./copy.db")


def test_changed_pages_wait_only_above_the_reserve(project, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(project.temporary))
    execute(project.database, NOTES)
    project.backup()
    shipper = new_shipper(project)
    execute(project.database, LARGE)
    filler = leave_free(project.folder, 25)
    with staying_free(project.folder, LEFT), pytest.raises(Refused) as refused:
        shipper.ship()
    assert refused.value.reason == "NoRoom"
    filler.unlink()
    shipper.ship()
    assert len(change_sets(project)) == 1


def test_lost_database_is_restored_into_the_reserve(project):
    execute(project.database, NOTES + LARGE)
    project.backup()
    project.database.unlink()
    leave_free(project.folder, 32)
    project.json("restore", "--to", URL)
    assert query(project.database, "SELECT count(*) FROM note") == [2]


def test_small_database_on_a_nearly_full_disk_reaches_another_store(project, tmp_path):
    execute(project.database, NOTES)
    leave_free(project.folder, 5)
    (tmp_path / "elsewhere").mkdir()
    project.store_options = ["--store", str(tmp_path / "elsewhere")]
    project.json("backup", "--url", URL)
    assert project.json("drill")["tables"] == 1
