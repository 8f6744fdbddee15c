"""Servers and stores for the backup tests. Those that tests only read are created once and shared."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.containers.rootfs import Rootfs
from dev.servers import azurite
from dev.servers import gcs as gcs_server
from dev.servers import s3 as s3_server
from matriarch.backup.postgresql.dump import large_tables
from matriarch.postgres.sql import quote
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import Postgres, create_sample_databases, install_tools, local_store, make_backup


@pytest.fixture(scope="session")
def short_folder() -> Iterator[Path]:
    """A folder whose path is short enough for Unix sockets."""
    with tempfile.TemporaryDirectory(prefix="bed", dir="/tmp", ignore_cleanup_errors=True) as folder:
        yield Path(folder)


@pytest.fixture(scope="session")
def tools(pg_rootfs: Rootfs, short_folder: Path) -> Iterator[Path]:
    """The image's programs, first on PATH."""
    folder = short_folder / "bin"
    folder.mkdir()
    install_tools(pg_rootfs.path, folder)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", str(folder), prepend=os.pathsep)
        patch.setattr(Postgres, "flushes", False)
        yield folder


@pytest.fixture(scope="session")
def source(tools: Path, short_folder: Path) -> Iterator[Postgres]:
    """A filled server. Tests that change it change it back."""
    server = Postgres(short_folder / "source")
    try:
        create_sample_databases(server.create())
        yield server
    finally:
        server.stop()


@pytest.fixture(scope="session")
def target_server(tools: Path, short_folder: Path) -> Iterator[Postgres]:
    server = Postgres(short_folder / "target")
    try:
        yield server.create()
    finally:
        server.stop()


@pytest.fixture
def all_tables_large(monkeypatch: pytest.MonkeyPatch) -> None:
    """Treat every table as large, so that the engine reads its rows instead of pg_dump."""
    monkeypatch.setattr(large_tables, "LEAST", 0)


@pytest.fixture
def target(target_server: Postgres) -> Postgres:
    """An empty server."""
    for name in target_server.databases():
        if name != "postgres":
            target_server.sql('DROP DATABASE "{}" WITH (FORCE)'.format(name.replace('"', '""')))
    for (name,) in target_server.sql("SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_' AND rolname <> 'postgres'"):
        target_server.sql(f"DROP OWNED BY {quote(name)}", f"DROP ROLE {quote(name)}")
    target_server.sql("DROP SCHEMA IF EXISTS matriarch CASCADE", "ALTER ROLE ALL RESET ALL")
    return target_server


@pytest.fixture
def store(tmp_path: Path) -> LocalDirectory:
    return local_store(tmp_path / "store")


@pytest.fixture
def shop(target: Postgres, store: LocalDirectory) -> Postgres:
    """A server whose database `shop` was backed up with 1000 rows, and changed afterwards."""
    target.sql("CREATE ROLE keeper LOGIN PASSWORD 'old'", "CREATE DATABASE shop OWNER keeper")
    target.sql("CREATE TABLE t AS SELECT i, md5(i::text) AS w FROM generate_series(1, 1000) i", database="shop")
    target.sql("CREATE SEQUENCE s", "SELECT nextval('s')", database="shop")
    make_backup(store, target, servers=[target.server()])
    target.sql("DELETE FROM t WHERE i > 500", "CREATE TABLE later (i int)", database="shop")
    target.sql("ALTER ROLE keeper PASSWORD 'new'")
    return target


@pytest.fixture(scope="session")
def s3server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[s3_server.S3Server]:
    """A real S3 server with a bucket `backups`."""
    with s3_server.temporary(tmp_path_factory.mktemp("s3") / "s3") as server:
        server.make_bucket("backups")
        yield server


@pytest.fixture(scope="session")
def azure_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[azurite.AzuriteServer]:
    """An emulator of Azure Blob Storage with a container `backups`."""
    with azurite.temporary(tmp_path_factory.mktemp("azurite") / "azurite") as server:
        server.make_container("backups")
        yield server


@pytest.fixture(scope="session")
def gcsserver(tmp_path_factory: pytest.TempPathFactory) -> Iterator[gcs_server.GcsServer]:
    """An emulator of Google Cloud Storage with a bucket `backups`."""
    with gcs_server.temporary(tmp_path_factory.mktemp("gcs") / "gcs") as server:
        server.make_bucket("backups")
        yield server
