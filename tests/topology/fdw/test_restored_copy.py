"""A restored coordinator never connects to the shards of its original."""

import asyncpg
import pytest

from tests.topology.fdw.cluster import start
from tests.topology.restored import isolated_copy


async def test_a_restored_copy_contacts_no_original(servers):
    await start(servers)
    count = "SELECT count(*) FROM accounts"
    expected = await servers.value("co", count, as_owner=True)
    async with isolated_copy(servers, "co", "s1", "s2") as copy:
        with pytest.raises(asyncpg.ClientCannotConnectError):
            await copy.value("co", count, as_owner=True)
        await copy.settle()
        assert await copy.value("co", count, as_owner=True) == expected
