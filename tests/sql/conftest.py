"""Two servers for all SQL tests. Each test gets them empty."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

import pytest

from matriarch.repository.spec import LocalStore, StoreSpec
from tests.postgres.archive.archivebed import Archiver
from tests.sql.programs import find_programs
from tests.sql.server import SqlServer

pytest.register_assert_rewrite("tests.sql.paths")


def scratch_parent() -> str:
    """Prefer memory, because these tests mostly create and delete small files. Both paths are short, for sockets."""
    memory = "/dev/shm"
    return memory if os.access(memory, os.W_OK) and shutil.disk_usage(memory).free > 2 << 30 else "/tmp"


@pytest.fixture(scope="session")
def sql_servers():
    """The first server archives its WAL to the store `archive` in its folder."""
    with (
        tempfile.TemporaryDirectory(prefix="sql", dir=scratch_parent()) as name,
        tempfile.TemporaryDirectory(prefix="bin", dir="/tmp") as extras,  # /dev/shm may forbid programs
    ):
        folder = Path(name)
        for directory in (folder, Path(extras)):
            directory.chmod(0o755)
        programs = find_programs(Path(extras))
        source = SqlServer(programs, folder / "source")
        target = SqlServer(programs, folder / "target")
        (store := source.folder / "archive").mkdir()
        archiver = Archiver.create(folder / "archiver", StoreSpec(local=LocalStore(path=str(store))), source.data)
        socket = archiver.config.socket
        archiving = f"archive_mode = on\narchive_command = 'matriarch-wal --socket {socket} push %p %f'"
        try:
            archiver.start()
            programs.give_to_server(Path(socket))
            with source.running(archiving), target.running():
                yield source, target
        finally:
            archiver.stop()


@pytest.fixture
def route():
    """How the product reaches the servers. Parametrize it with the proxy's modes."""
    return "direct"


@pytest.fixture
def source(sql_servers, route, monkeypatch):
    monkeypatch.setenv("PATH", sql_servers[0].programs.path)
    monkeypatch.setattr(tempfile, "tempdir", scratch_parent())  # for temporary servers
    for server in sql_servers:
        server.clear()
        server.route = route
    return sql_servers[0]


@pytest.fixture
def target(sql_servers, source):
    return sql_servers[1]
