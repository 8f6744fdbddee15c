"""When a cluster on Citus needs another restore point."""

from tests.topology.citus.support import run, start_bank
from tests.topology.point_digests import check_digests


async def test_writes_migrations_and_moves_are_noticed(servers):
    await start_bank(servers)
    write = "UPDATE account SET balance = 1 WHERE id = 1"
    await check_digests(servers, write, lambda: run(servers, "CREATE INDEX by_balance ON account (balance)"))
