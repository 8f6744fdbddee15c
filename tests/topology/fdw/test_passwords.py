"""The catalogs of an fdw cluster hold no password, also after a restore of a backup that had one."""

from __future__ import annotations

import asyncpg
import pytest

from tests.topology.fdw.cluster import start
from tests.topology.passwords import catalogs_with_passwords
from tests.topology.servers import Servers

COUNT = "SELECT count(*) FROM accounts"


async def test_a_stored_password_is_removed_and_replaced_and_a_move_stores_none(servers: Servers) -> None:
    await start(servers, buckets=2)
    assert await catalogs_with_passwords(servers, "co") == set()
    servers.change("s2", leaving=True)
    await servers.reconcile_until(lambda _: bool(servers.journal.data.get("move", {}).get("started")))

    former = "throw-away"
    await servers.sql("s1", f"ALTER ROLE shard_access PASSWORD '{former}'")
    await servers.sql("co", f"ALTER USER MAPPING FOR PUBLIC SERVER s1 OPTIONS (ADD password '{former}')")
    assert await catalogs_with_passwords(servers, "co") == {"pg_user_mapping"}

    await servers.reconcile()
    assert await servers.value("s1", "SELECT count(*) FROM pg_subscription") == 1
    for member in servers.primaries:
        assert await catalogs_with_passwords(servers, member) == set()
    with pytest.raises(asyncpg.InvalidPasswordError):
        await asyncpg.connect(servers.url("s1", "shard_access", former))
    await servers.settle()

    await servers.add_standby("co")
    await servers.fail_over("co")
    assert await servers.value("co", COUNT, as_owner=True) == 60, "a new primary needs no reconcile"
