import pytest

from tests.postgres.pgbox import make_box


@pytest.fixture
async def source(pg_rootfs, pg_template):
    """A second server, with a port and a CA of its own."""
    box = make_box(pg_rootfs.path, pg_template)
    try:
        yield await box.primary()
    finally:
        await box.close()


@pytest.fixture
async def target(box):
    return await box.primary()
