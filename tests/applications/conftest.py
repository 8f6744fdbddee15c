"""An empty database on either engine, with a store for its backups."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.applications.backups import Backups
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.conftest import short_folder, target, target_server, tools
from tests.postgres.conftest import pg_rootfs

__all__ = ["pg_rootfs", "short_folder", "target", "target_server", "tools"]


@pytest.fixture(scope="session")
def server(tools: Path, short_folder: Path) -> Iterator[Postgres]:
    postgres = Postgres(short_folder / "applications")
    try:
        postgres.create().sql("CREATE ROLE app LOGIN")
        yield postgres
    finally:
        postgres.stop()


@pytest.fixture
def sqlite(tmp_path: Path) -> Backups:
    original = f"file:{tmp_path / 'original.db'}"
    copy = f"file:{tmp_path / 'copy.db'}"
    return Backups(tmp_path / "store", url=original, admin_url=original, copy_url=copy, copy_admin_url=copy)


@pytest.fixture
def postgresql(server: Postgres, target: Postgres, tmp_path: Path) -> Backups:
    """The application connects as an ordinary role, which the second server gets only from the restore."""
    name = f"app_{uuid.uuid4().hex[:8]}"
    server.sql(f"CREATE DATABASE {name} OWNER app")
    return Backups(
        tmp_path / "store",
        url=server.url(name, "app"),
        admin_url=server.url(name),
        copy_url=target.url(name, "app"),
        copy_admin_url=target.url(),
    )


@pytest.fixture(params=["sqlite", "postgresql"])
def backups(request: pytest.FixtureRequest) -> Backups:
    return request.getfixturevalue(request.param)
