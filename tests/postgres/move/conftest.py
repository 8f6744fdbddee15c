"""One PostgreSQL server for all move tests, and a new database for each."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.containers.rootfs import Rootfs
from tests.postgres.backup.bed import Postgres, install_tools
from tests.postgres.move.databases import Databases


@pytest.fixture(scope="package")
def server(pg_rootfs: Rootfs) -> Iterator[Postgres]:
    with tempfile.TemporaryDirectory(prefix="move", dir="/tmp") as folder, pytest.MonkeyPatch.context() as patch:
        install_tools(pg_rootfs.path, Path(folder))
        patch.setenv("PATH", folder, prepend=os.pathsep)
        patch.setattr(Postgres, "flushes", False)
        postgres = Postgres(Path(folder) / "server")
        try:
            # Like the owner of a cluster's database, the role is no superuser.
            postgres.create().sql("CREATE ROLE app LOGIN", "ALTER ROLE app SET timezone = 'Asia/Kathmandu'")
            yield postgres
        finally:
            postgres.stop()


@pytest.fixture
def databases(server: Postgres, tmp_path: Path) -> Databases:
    server.sql("DROP DATABASE IF EXISTS app WITH (FORCE)", "CREATE DATABASE app OWNER app")
    return Databases(server, tmp_path / "dev.db")
