"""The workloads of index_advice.py. Each fills a database, and sends the same calls to any copy of it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Protocol

from dev.applications.prisma_shop import SHOP, PrismaShop
from dev.applications.wagtail import Wagtail
from dev.host import PROJECT, run
from dev.machine.cache import cached_environment
from tests.insights.workload_server import Postgres

ROUNDS = 5
TPCH_SCALE = 0.02
_TPCH_KEYS = {
    "region": "r_regionkey",
    "nation": "n_nationkey",
    "supplier": "s_suppkey",
    "customer": "c_custkey",
    "part": "p_partkey",
    "partsupp": "ps_partkey, ps_suppkey",
    "orders": "o_orderkey",
    "lineitem": "l_orderkey, l_linenumber",
}
_TPCH_TEXTS = """
import duckdb, json
db = duckdb.connect(config={"autoinstall_known_extensions": False})
db.execute("CALL dbgen(sf = 0)")
print(json.dumps(db.sql("SELECT (SELECT list(sql) FROM duckdb_tables()), list(query) FROM tpch_queries()").fetchone()))
"""


def url(server: Postgres, database: str) -> str:
    return f"postgresql://app@127.0.0.1:{server.port}/{database}?sslmode=disable"


class Workload(Protocol):
    def __init__(self, server: Postgres, folder: Path) -> None: ...
    async def fill(self, database: str) -> None: ...
    async def send(self, database: str) -> None: ...


class Tpch:
    """The 22 queries with their validation parameters, on tables that have only primary keys."""

    def __init__(self, server: Postgres, folder: Path) -> None:
        self._server = server
        self._folder = folder
        self._programs = cached_environment("tpch", PROJECT / "requirements" / "tpch.txt")
        self._tables, self._queries = json.loads(run(self._programs / "python", "-c", _TPCH_TEXTS))

    async def fill(self, database: str) -> None:
        run(self._programs / "tpchgen-cli", "csv", "--scale-factor", TPCH_SCALE, "--output-dir", self._folder)
        async with self._server.session(database) as connection:
            await connection.execute("".join(self._tables))
            for table, key in _TPCH_KEYS.items():
                await connection.copy_to_table(table, source=self._folder / f"{table}.csv", format="csv", header=True)
                await connection.execute(f"ALTER TABLE {table} ADD PRIMARY KEY ({key})")

    async def send(self, database: str) -> None:
        async with self._server.session(database) as connection:
            for query in self._queries * ROUNDS:
                await connection.execute(query, timeout=300)


class WagtailSite:
    """Visitors, an editor and periodic jobs on a site with 5,000 articles."""

    def __init__(self, server: Postgres, folder: Path) -> None:
        self._server = server
        self._media = folder

    async def fill(self, database: str) -> None:
        Wagtail(url(self._server, database), self._media).create().manage("grow", "100")

    async def send(self, database: str) -> None:
        Wagtail(url(self._server, database), self._media).manage("traffic", str(ROUNDS))


class Shop:
    """Customers, the back office and periodic jobs of the Prisma shop, with 60,000 orders."""

    def __init__(self, server: Postgres, folder: Path) -> None:
        self._server = server

    async def fill(self, database: str) -> None:
        for script in (*sorted(SHOP.glob("postgresql/migrations/*/migration.sql")), SHOP / "grow.sql"):
            await self._server.execute(script.read_text(), database)

    async def send(self, database: str) -> None:
        PrismaShop(url(self._server, database)).traffic(ROUNDS)


WORKLOADS: dict[str, type[Workload]] = {"tpch": Tpch, "wagtail": WagtailSite, "prisma": Shop}
