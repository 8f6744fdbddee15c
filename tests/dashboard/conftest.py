"""A real Chromium, and the fixtures of the real API server and the real PostgreSQL."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
from playwright.async_api import Browser

from dev.clients.browser import chromium
from dev.containers.rootfs import Rootfs
from dev.host import DevError
from tests.apiserver.conftest import api_server, definitions, kubectl, world
from tests.insights.workload_server import Postgres
from tests.postgres.conftest import pg_rootfs

__all__ = ["api_server", "definitions", "kubectl", "pg_rootfs", "world"]


@pytest.fixture
async def browser() -> AsyncIterator[Browser]:
    try:
        async with chromium() as running:
            yield running
    except DevError as error:
        pytest.fail(f"no Chromium to test with: {error}", pytrace=False)


@pytest.fixture
async def postgres(pg_rootfs: Rootfs, tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Postgres]:
    server = Postgres(pg_rootfs, tmp_path_factory.mktemp("postgres"))
    try:
        await server.create()
        yield server
    finally:
        server.stop()
