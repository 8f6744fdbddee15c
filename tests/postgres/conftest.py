"""Fixtures for tests that run PostgreSQL from the shipped image's file system, without Kubernetes."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from dev.containers import rootfs
from dev.host import DevError
from tests.postgres.debian_server import server_rootfs
from tests.postgres.pgbox import POSTGRES_VERSION, Box, make_box


@pytest.fixture(scope="session")
def pg_rootfs() -> rootfs.Rootfs:
    """The postgres image's root file system, with the package of the working tree in it."""
    try:
        return server_rootfs(POSTGRES_VERSION)
    except DevError as e:
        pytest.fail(f"no PostgreSQL to test with: {e}", pytrace=False)


@pytest.fixture(scope="session")
def pg_template(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The path of a shared data directory, which the first test that needs it initialises."""
    return tmp_path_factory.mktemp("template") / "pgdata"


@pytest.fixture
async def box(pg_rootfs: rootfs.Rootfs, pg_template: Path) -> AsyncIterator[Box]:
    """Yield a box for local PostgreSQL members, and remove it with all its processes afterwards."""
    new_box = make_box(pg_rootfs.path, pg_template)
    try:
        yield new_box
    finally:
        await new_box.close()
