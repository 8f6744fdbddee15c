"""One archiving server for all tests that leave its archive intact, with an empty schema for each."""

from __future__ import annotations

import pytest

from tests.postgres.archive.conftest import place
from tests.postgres.backup.conftest import s3server, short_folder, tools
from tests.postgres.undo.archived_site import Site

__all__ = ["place", "s3server", "short_folder", "tools"]


@pytest.fixture(scope="session")
def shared_site(tools, short_folder):
    with Site(short_folder / "undo", "shared_preload_libraries = matriarch_syncwait").running() as site:
        yield site


@pytest.fixture
def site(shared_site):
    shared_site.commit(
        """DROP OWNED BY app CASCADE; DROP SCHEMA IF EXISTS public, audit CASCADE;
           CREATE SCHEMA public AUTHORIZATION app;
           GRANT ALL ON DATABASE app TO app; ALTER DATABASE app RESET ALL""",
        user="postgres",
    )
    return shared_site
