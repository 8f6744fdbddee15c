"""One PostgreSQL server with the roles of a cluster, and a new database for each test."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.insights.health.database import Database
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.conftest import short_folder, tools
from tests.postgres.conftest import pg_rootfs

__all__ = ["pg_rootfs", "short_folder", "tools"]


@pytest.fixture(scope="session")
def health_server(tools: Path, short_folder: Path) -> Iterator[Postgres]:
    postgres = Postgres(short_folder / "health")
    try:
        postgres.create().sql("CREATE ROLE app LOGIN", "CREATE ROLE monitor LOGIN IN ROLE pg_monitor")
        yield postgres
    finally:
        postgres.stop()


@pytest.fixture
def database(health_server: Postgres) -> Iterator[Database]:
    name = f"app_{uuid.uuid4().hex[:8]}"
    health_server.sql(f"CREATE DATABASE {name} OWNER app")
    yield Database(health_server, name)
    health_server.sql(f"DROP DATABASE {name} WITH (FORCE)")
