"""A restored copy accepts none of the passwords that the owner's login roles had in the backup."""

import asyncpg
import pytest

from matriarch.common.progress import ProgressTracker
from tests.postgres.backup.bed import Postgres, local_store, make_backup, restore_backup
from tests.postgres.backup.conftest import short_folder, target, target_server, tools

__all__ = ["short_folder", "target", "target_server", "tools"]

pytestmark = pytest.mark.timeout(240)


async def test_only_the_first_start_of_a_physical_copy_revokes_the_other_logins(box):
    server = await box.primary()

    async def start(login, password, **state):
        """Start with this Secret, and return the logins that accept the password `old`."""
        await server.server.bootstrap.bootstrap_sql("app", "app", password, None, username=login, **state)
        accepted = []
        for user in ("app_login_a", "app_login_b"):
            try:
                session = await asyncpg.connect(
                    host=server.address, port=box.port, user=user, password="old", database="app", ssl="require"
                )
            except asyncpg.InvalidPasswordError:
                continue
            await session.close()
            accepted.append(user[-1])
        return accepted

    assert await start("app_login_a", "old", opened=True) == ["a"]
    assert await start("app_login_b", "old", opened=True) == ["a", "b"]  # an overlap
    assert await start("app_login_b", "old") == ["a", "b"]  # a forced takeover
    assert await start("app", "of the second site", promoted=True) == ["a", "b"]
    assert await start("app", "of the copy") == []


@pytest.fixture
def source(tools, short_folder):
    server = Postgres(short_folder / "rotated")
    try:
        server.create().sql("CREATE ROLE matriarch_backup LOGIN SUPERUSER")
        yield server
    finally:
        server.stop()


def test_a_logical_restore_adds_no_password_to_an_existing_role(source, target, tmp_path):
    for role in ("shop", "report"):
        source.sql(f"CREATE ROLE {role} LOGIN", f"CREATE ROLE {role}_login_a LOGIN PASSWORD 'old' IN ROLE {role}")
    source.sql("CREATE ROLE shop_login_b LOGIN PASSWORD 'unrelated'", "CREATE DATABASE shop OWNER shop")
    target.sql("CREATE ROLE shop LOGIN PASSWORD 'new'")
    store = local_store(tmp_path / "store")
    make_backup(store, source)
    tracker = ProgressTracker()
    restore_backup(store, target, tracker=tracker)

    query = "SELECT rolname FROM pg_authid WHERE rolpassword IS NOT NULL AND rolname ~ '^(shop|report)' ORDER BY 1"
    assert target.sql(query) == [("report_login_a",), ("shop",), ("shop_login_b",)]
    assert any("shop_login_a" in warning for warning in tracker.warnings)
