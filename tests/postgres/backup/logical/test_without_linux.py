"""The real commands, in a Python that lacks Linux's own calls and /proc, as on macOS."""

from __future__ import annotations

import contextlib
import os
import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.insights.health.cli import ENVIRONMENT, matriarch
from tests.postgres.backup.bed import Postgres
from tests.support.without_linux import start_up_code

pytestmark = pytest.mark.timeout(600)

Command = Callable[..., str]
DEPLOY = ("migrate", "deploy", "--tool", "sql", "--migrations", "migrations", "--store", "store")
NOTES = "CREATE TABLE note (id integer PRIMARY KEY, body text); INSERT INTO note VALUES (1, 'a'), (2, 'b');"


@pytest.fixture
def command(tmp_path: Path) -> Iterator[Command]:
    (tmp_path / "python").mkdir()
    (tmp_path / "python/sitecustomize.py").write_text(start_up_code())
    (tmp_path / "migrations").mkdir()
    (tmp_path / "migrations/1_notes.sql").write_text(NOTES)
    with tempfile.TemporaryDirectory(dir="/tmp") as temporary:  # short, for sockets
        yield partial(
            matriarch,
            cwd=tmp_path,
            PYTHONPATH=f"{tmp_path / 'python'}{os.pathsep}{ENVIRONMENT['PYTHONPATH']}",
            BACKUP_ENCRYPTION_KEY=bytes(range(32)).hex(),
            TMPDIR=temporary,
        )
        assert list(Path(temporary).iterdir()) == []


def test_sqlite_is_migrated_backed_up_restored_and_moved(command: Command, tmp_path: Path, target: Postgres) -> None:
    source = ("--url", "file:app.db")
    command(*DEPLOY, *source)
    (tmp_path / "migrations/2_index.sql").write_text("CREATE INDEX by_body ON note (body)")
    command(*DEPLOY, *source, "--rehearse")
    command("backup", *source, "--store", "store")
    assert "Not checked" in command("audit", *source)
    restore = ("restore", "--store", "store", "--backup", "latest", "--to", "file:app.db", "--in-place", "--yes")
    with contextlib.closing(sqlite3.connect(tmp_path / "app.db", isolation_level=None)) as application:
        application.execute("DELETE FROM note")
        if shutil.which("lsof"):  # macOS always has it. Nothing else finds an idle connection, which holds no lock.
            assert f"process {os.getpid()}" in command(*restore, expect=1)
    command(*restore)
    target.sql("CREATE DATABASE moved")
    command("move", "--url", "file:app.db", "--to", target.url("moved"), "--create-schema")
    assert target.sql("SELECT * FROM note ORDER BY id", database="moved") == [(1, "a"), (2, "b")]


@pytest.mark.parametrize("layout", ["plain", "directory"])
def test_postgresql_is_migrated_backed_up_and_restored(command: Command, target: Postgres, layout: str) -> None:
    target.sql("CREATE DATABASE shop")
    source = ("--url", target.url("shop"))
    command(*DEPLOY, *source)
    target.sql("INSERT INTO note SELECT i, repeat('x', 1000) FROM generate_series(3, 10000) i", database="shop")
    expected = target.dump("shop")  # The table is large enough for the directory format to store it separately.
    command("backup", *source, "--store", "store", "--format", layout)
    target.sql("DROP DATABASE shop")
    command("restore", "--store", "store", "--backup", "latest", "--to", target.url())
    assert target.dump("shop") == expected
    assert "trust-authentication" in command("audit", *source)
