"""A SQLite project in which the command and the application have different users."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.machine.privileges import need_privileges
from tests.compat import sqlite
from tests.compat.postgres import workspace
from tests.reading.databases import OWNER
from tests.reading.host import Host, User, new_host
from tests.reading.project import PATIENCE, PRODUCT, ROOT

DEPLOYER = User("daemon", member_of=OWNER.name)
APPLICATION = """
import sqlite3, sys
connection = sqlite3.connect("app.db", isolation_level=None)
for statement in sys.stdin:
    print(connection.execute(statement).fetchall(), flush=True)
"""
READ = "SELECT body FROM note"


@pytest.fixture
def file() -> Iterator[Path]:
    """The owner's group may write to it."""
    need_privileges("running commands as other users")
    with workspace() as folder:
        folder.chmod(0o755)
        file = folder / "shop" / "app.db"
        for created, mode in ((file.parent, 0o2775), (folder / "data", 0o777)):
            created.mkdir()
            created.chmod(mode)
        (file.parent / ".env").write_text("DATABASE_URL=file:./app.db")
        sqlite.execute(file, "CREATE TABLE note (body); INSERT INTO note VALUES ('good')")
        file.chmod(0o664)
        for path in (file, file.parent):
            os.chown(path, *OWNER.ids)
        yield file


@pytest.fixture
def host(file: Path) -> Iterator[Host]:
    with new_host(file.parents[1], file.parents[1] / "data") as host:
        yield host


def run(host: Host, user: User, file: Path, *arguments: str, has_variable: bool = True) -> None:
    environment = PRODUCT.environment({"XDG_DATA_HOME": str(file.parents[1] / "data") if has_variable else ""})
    command = host.command(user, file.parent, *PRODUCT.command(*arguments))
    subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, timeout=PATIENCE, check=True)


@pytest.mark.parametrize("damage", ["rows", "header"])
def test_an_idle_connection_of_another_user_gets_the_restored_rows(host: Host, file: Path, damage: str) -> None:
    run(host, DEPLOYER, file, "init")
    sqlite.execute(file, "UPDATE note SET body = 'damaged'")
    command = host.command(OWNER, file.parent, sys.executable, "-P", "-c", APPLICATION)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as application:
        print(READ, file=application.stdin, flush=True)
        assert application.stdout.readline() == "[('damaged',)]\n"
        if damage == "header":
            with file.open("r+b") as opened:
                opened.write(b"not a database")
        replaced = file.read_bytes()
        run(host, DEPLOYER, file, "restore", "--yes")
        output, _ = application.communicate(f"{READ}\nINSERT INTO note VALUES ('new')\n", timeout=PATIENCE)
    assert output == "[('good',)]\n[]\n"
    assert [kept.read_bytes() for kept in file.parent.glob("*.before-restore-*")] == [replaced]

    run(host, DEPLOYER, file, "backup")
    sqlite.execute(file, "DELETE FROM note")
    run(host, DEPLOYER, file, "restore", "--yes")
    assert sqlite.rows(file, READ) == ["good", "new"]
    assert (file.stat().st_uid, file.stat().st_gid) == OWNER.ids


def test_another_user_restores_a_closed_file_in_wal_mode(host: Host, file: Path) -> None:
    sqlite.execute(file, "PRAGMA journal_mode = WAL")
    run(host, ROOT, file, "backup", "--store", "../data/store", "--unencrypted")
    subprocess.run(["chmod", "-R", "a+rwX", file.parents[1] / "data"], check=True, timeout=PATIENCE)
    sqlite.execute(file, "PRAGMA journal_mode = DELETE; PRAGMA page_size = 8192; VACUUM; PRAGMA journal_mode = WAL")
    sqlite.execute(file, "DELETE FROM note")
    run(host, DEPLOYER, file, "restore", "--store", "../data/store", "--allow-unencrypted", "--yes")
    assert not list(file.parent.glob("app.db-*"))
    assert (sqlite.rows(file, READ), sqlite.rows(file, "PRAGMA journal_mode")) == (["good"], ["wal"])


def test_the_owners_cron_job_uses_the_home_that_root_has_made(host: Host, file: Path) -> None:
    run(host, ROOT, file, "init")
    sqlite.execute(file, "INSERT INTO note VALUES ('new')")
    run(host, OWNER, file, "backup", has_variable=False)
    file.unlink()
    run(host, ROOT, file, "restore", "--yes", has_variable=False)
    assert sqlite.rows(file, READ) == ["good", "new"]
