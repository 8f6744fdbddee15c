"""Which of several stores a command reads when a backup is bad."""

from pathlib import Path

import pytest

from matriarch.cli.terminal import Exit
from tests.sqlite.support import query
from tests.unit.cli.project import support
from tests.unit.cli.project.support import URL, run

database = support.database


@pytest.fixture(autouse=True)
def two_stores(database):
    Path(".env").write_text(f"{URL}BACKUP_STORE=one,two\n")
    run("init")


def newest_data(store):
    return max(Path(store).rglob("*.enc"))


@pytest.mark.parametrize("store", ["one", "two"])
@pytest.mark.parametrize("damage", ["changed", "deleted"])
def test_restore_uses_the_store_with_the_good_backup(database, store, damage):
    file = newest_data(store)
    if damage == "deleted":
        file.unlink()
    else:
        file.write_bytes(file.read_bytes()[:-4] + b"XXXX")
        run("verify", code=Exit.DEGRADED)
    database.unlink()
    output = run("restore").output
    assert query(database, "SELECT count(*) FROM note") == [2]
    assert (file.name.partition(".db")[0] in output) == (store == "two"), "a skipped newer backup is named"


def test_delete_addresses_the_newest_backup_even_if_it_is_bad():
    file = newest_data("two")
    file.write_bytes(b"cut off")
    run("delete-backup", "latest", "--yes")
    assert not file.exists()
    assert newest_data("one").exists()
