"""When a cluster on fdw needs another restore point."""

from tests.topology.fdw.cluster import migrate, start
from tests.topology.point_digests import check_digests


async def test_writes_migrations_and_moves_are_noticed(servers):
    await start(servers)
    write = "UPDATE accounts SET total = 1 WHERE id = 1"
    await check_digests(servers, write, lambda: migrate(servers, "ALTER TABLE accounts ADD note text"))
