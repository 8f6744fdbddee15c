"""Members of a multi-primary or sharded cluster as local PostgreSQL servers."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from dev.containers.rootfs import Rootfs
from tests.postgres.conftest import pg_rootfs, pg_template
from tests.topology.servers import Servers

__all__ = ["pg_rootfs", "pg_template"]


@pytest.fixture
async def servers(pg_rootfs: Rootfs, pg_template: Path) -> AsyncIterator[Servers]:
    """No member runs until the test calls `start`."""
    servers = Servers(pg_rootfs.path, pg_template)
    try:
        yield servers
    finally:
        await servers.close()
