"""Local servers with Citus."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

from matriarch.jobs.topology_spec import EngineName, Table
from matriarch.migrations.deploy import DeployResult, deploy
from matriarch.migrations.source import read_migrations
from matriarch.postgres.config.preload import SYNC_WAIT
from matriarch.topology.citus.engine import coordinator_defaults, node_conninfo
from matriarch.topology.citus.migration import open_database
from tests.postgres import pgbox
from tests.topology.servers import HOST, Servers


class CitusServers(Servers):
    unlisted_tables = "reference"

    async def start(self, engine: EngineName, *names: str, **options: Any) -> None:
        options.setdefault("unlisted_tables", self.unlisted_tables)
        await super().start(engine, *names, **options)

    async def add(self, name: str, *, standby: bool = False, **settings: Any) -> pgbox.Member:
        local = {"citus.node_conninfo": node_conninfo(self.ca_file), "citus.local_hostname": HOST}
        if name == "co":
            local |= coordinator_defaults(self.topology.unlisted_tables)
        return await super().add(name, standby=standby, parameters=local, preload=(SYNC_WAIT,), **settings)

    def declare(self, *tables: Table) -> None:
        self.topology = replace(self.topology, tables=tables)

    async def run(self, script: str) -> None:
        """Run statements on the coordinator, as the application."""
        session = await self.client("co")
        try:
            await session.execute(script)
        finally:
            await session.close()

    async def run_each(self, script: str) -> None:
        """Run statements one by one in a transaction. Citus refuses DDL in a query with several statements."""
        session = await self.client("co")
        try:
            async with session.transaction():
                for statement in script.split(";"):
                    await session.execute(statement)
        finally:
            await session.close()

    async def migrate(self, folder: Path, *scripts: str) -> DeployResult:
        """Append the scripts to the folder's migrations, and deploy it."""
        append_migrations(folder, scripts)
        async with open_database(self.members, self.url("co")) as database:
            return await deploy(database, read_migrations(folder))

    async def kinds(self) -> dict[str, str]:
        """Return the kind of each of the application's tables that Citus knows."""
        query = """
            SELECT relname,
                   CASE WHEN repmodel = 't' THEN 'reference' WHEN partmethod = 'h' THEN 'sharded' ELSE 'managed' END
            FROM pg_dist_partition JOIN pg_class c ON c.oid = logicalrelid WHERE relname !~ '_migrations$'
        """
        return {row[0]: row[1] for row in await self.sql("co", query)}

    async def unequal_copies(self) -> list[str]:
        """Return the reference tables whose rows differ between shards."""
        query = """
            SELECT logicalrelid::text FROM (SELECT * FROM pg_dist_partition WHERE repmodel = 't' OFFSET 0) p,
                run_command_on_placements(logicalrelid, 'SELECT array_agg(t::text ORDER BY t::text) FROM %s t')
            GROUP BY 1 HAVING count(DISTINCT result) > 1 OR NOT bool_and(success) OR count(*) < 2 ORDER BY 1
        """
        return [row[0] for row in await self.sql("co", query)]


def append_migrations(folder: Path, scripts: tuple[str, ...]) -> None:
    for number, script in enumerate(scripts, len(list(folder.iterdir())) + 1):
        (migration := folder / f"{number:03}_change").mkdir()
        (migration / "migration.sql").write_text(script)
