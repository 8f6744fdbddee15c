"""A restored writer never connects to the other writers of its original."""

from tests.topology.pglogical.helpers import EVENTS, rows, start
from tests.topology.restored import isolated_copy


async def test_a_restored_copy_contacts_no_original(servers):
    await start(servers, EVENTS)
    await servers.sql("w1", "INSERT INTO events (token) VALUES ('old')", as_owner=True)
    async with isolated_copy(servers, "w1") as copy:
        await copy.add("w2")
        await copy.settle()
        await copy.sql("w2", "INSERT INTO events (token) VALUES ('new')", as_owner=True)
        assert await rows(copy, "SELECT token FROM events ORDER BY 1") == [("new",), ("old",)]
