"""Local servers with Citus. The tests are skipped unless an image is named."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from dev.containers import rootfs
from tests.topology.citus.bank import citus_image
from tests.topology.citus.cluster import CitusServers
from tests.topology.servers import Servers


@pytest.fixture(scope="session")
def citus_root() -> Path:
    return rootfs.of_image(citus_image()).path


@pytest.fixture
async def servers(citus_root: Path, pg_template: Path) -> AsyncIterator[Servers]:
    made = CitusServers(citus_root, pg_template)
    try:
        yield made
    finally:
        await made.close()


@pytest.fixture(params=["reference", "coordinator"])
def layout(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Run a test with each value of `unlistedTables`."""
    monkeypatch.setattr(CitusServers, "unlisted_tables", request.param)
    return request.param


@pytest.fixture(scope="module")
def shared_layout() -> str:
    return "reference"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_servers(citus_root: Path, pg_template: Path, shared_layout: str) -> AsyncIterator[CitusServers]:
    made = CitusServers(citus_root, pg_template)
    try:
        await made.start("citus", "co", "s1", "s2", buckets=2, unlisted_tables=shared_layout)
        await made.settle()
        yield made
    finally:
        await made.close()


@pytest_asyncio.fixture(loop_scope="module")
async def empty(shared_servers: CitusServers) -> CitusServers:
    """The module's cluster with two shards, without tables."""
    await shared_servers.run("CREATE TYPE anchor AS ENUM ()")  # Citus drops only a schema that it has used.
    await shared_servers.run("DROP SCHEMA IF EXISTS public, other CASCADE; CREATE SCHEMA public")
    shared_servers.declare()
    await shared_servers.settle()
    return shared_servers


@pytest.fixture
async def restored(citus_root: Path, pg_template: Path) -> AsyncIterator[Servers]:
    """A second cluster, with a CA and passwords of its own."""
    made = CitusServers(citus_root, pg_template)
    made.superuser_password = "other\\super"
    made.owner_password = "other"
    try:
        yield made
    finally:
        await made.close()
