"""Search a member's catalogs for passwords, with the privileges of the `backup` preset."""

from __future__ import annotations

from matriarch.postgres.member_passwords import derived_password
from tests.topology.servers import Servers

_CATALOGS = """
SELECT oid::regclass::text FROM pg_class
WHERE relkind = 'r' AND relnamespace::regnamespace::text IN ('pg_catalog', 'pglogical', 'matriarch_fdw')
"""


async def catalogs_with_passwords(servers: Servers, member: str) -> set[str]:
    pattern = f"password=|super.{{1,3}}secret|{derived_password(servers.superuser_password)}"
    async with servers.connect(member) as session:
        await session.execute(
            "BEGIN; SET LOCAL citus.enable_ddl_propagation = off;"
            "CREATE ROLE dumper BYPASSRLS IN ROLE pg_read_all_data; SET LOCAL ROLE dumper"
        )
        return {
            table
            for (table,) in await session.fetch(_CATALOGS)
            if await session.fetchval(f"SELECT count(*) FROM {table} t WHERE t::text ~ $1", pattern)
        }
