"""Real PostgreSQL servers and a real S3 server for a project that loses its machine."""

from __future__ import annotations

import os
import uuid

import pytest

from dev.servers import s3
from tests.postgres.backup.bed import Postgres
from tests.postgres.backup.conftest import s3server, short_folder, tools
from tests.postgres.conftest import pg_rootfs

__all__ = ["pg_rootfs", "s3server", "short_folder", "tools"]


@pytest.fixture(autouse=True)
def clean_environment(tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.startswith(("BACKUP_", "DATABASE_"))]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def new_server(tools, short_folder):
    """Start an empty server, with a system identifier of its own."""
    servers = []

    def start():
        servers.append(Postgres(short_folder / uuid.uuid4().hex[:8]))
        return servers[-1].create()

    yield start
    for server in servers:
        server.stop()


@pytest.fixture
def bucket(s3server):
    """The lines of `.env` for a new bucket."""
    name = f"shop-{uuid.uuid4().hex[:8]}"
    s3server.make_bucket(name)
    return f"""
BACKUP_S3_BUCKET={name}
BACKUP_S3_REGION={s3.REGION}
BACKUP_S3_ENDPOINT={s3server.endpoint}
BACKUP_S3_ACCESS_KEY={s3server.access_key}
BACKUP_S3_SECRET_KEY={s3server.secret_key}
"""
