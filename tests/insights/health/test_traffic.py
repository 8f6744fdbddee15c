"""The history counts the application's work only, although Matriarch shares its role."""

from __future__ import annotations

import pytest

from matriarch.insights.history import DAY, HOUR
from matriarch.insights.postgresql.source import PostgresSource
from matriarch.local.insights import postgresql_server
from matriarch.serve.postgresql import PostgresDatabase
from matriarch.sql.server import Server
from tests.insights.health.cli import matriarch
from tests.insights.workload_server import Postgres


class Sampled:
    def __init__(self, postgres: Postgres) -> None:
        self.postgres = postgres
        self.url = f"postgresql://app@127.0.0.1:{postgres.port}/app?sslmode=disable"
        self.now = 50_000.0 * DAY
        self.source = PostgresSource(postgresql_server(self.url), clock=lambda: self.now)

    async def sample(self, after: float = 100):
        self.now += after
        await self.source.sample()
        return (await self.source.history(10)).points[-1]

    async def queries(self, seconds: int) -> set[str]:
        return {query.summary for query in (await self.source.queries(seconds)).queries}


@pytest.fixture
async def app(pg_rootfs, tmp_path_factory):
    postgres = Postgres(pg_rootfs, tmp_path_factory.mktemp("traffic"))
    try:
        await postgres.create()
        await postgres.execute("CREATE DATABASE app OWNER app", "postgres", "postgres")
        await postgres.execute("CREATE EXTENSION pg_stat_statements", user="postgres")
        await postgres.execute(
            """CREATE TYPE mood AS ENUM ('ok'); CREATE DOMAIN positive AS int CHECK (VALUE > 0);
            CREATE TABLE t (id serial PRIMARY KEY, n int, p positive, m mood, price money); CREATE VIEW v AS TABLE t;
            CREATE FUNCTION f() RETURNS int RETURN 1; CREATE TABLE "Odd name" (a int);
            INSERT INTO t (n) SELECT generate_series(1, 50000); ANALYZE t"""
        )
        sampled = Sampled(postgres)
        await sampled.sample()
        yield sampled
    finally:
        postgres.stop()


async def test_backups_reports_and_probes_are_not_traffic(app, tools, tmp_path):
    async with app.postgres.session() as client:
        for number in range(150):
            await client.execute(f"SELECT id FROM t WHERE n = {number}")
    await app.sample(700)
    await app.sample()
    for form in ("plain", "directory"):
        matriarch("backup", "--url", app.url, "--store", tmp_path, "--unencrypted", "--format", form)
    await PostgresDatabase(app.url).probe()
    assert (await app.source.report()).queries
    await app.source.activity()
    for topic in ("size", "connections", "tables", "indexes"):
        await app.source.inspect(topic)
    async with Server.from_url(app.url).session("app", name="matriarch serve"):
        idle = await app.sample()
    assert await app.queries(HOUR) == {"SELECT id FROM t WHERE n = $1"}
    assert (idle.connections, idle.transactions_per_second, idle.mean_query_ms) == (0, 0, None)

    async with app.postgres.session() as client:
        for _ in range(3):
            await client.execute("BEGIN; SELECT pg_sleep(0.5); COMMIT")
        busy = await app.sample()
    assert (busy.connections, busy.transactions_per_second) == (1, 0.03)
    assert busy.mean_query_ms >= 500


async def test_a_role_without_statement_tracking_still_counts(app):
    await app.postgres.execute("ALTER ROLE app SET pg_stat_statements.track = none", "postgres", "postgres")
    async with app.postgres.session() as client:
        for _ in range(100):
            await client.execute("SELECT pg_stat_force_next_flush() FROM t LIMIT 1")
        assert (await app.sample()).transactions_per_second >= 1


async def test_queries_cover_the_chosen_period(app):
    statements = [f"SELECT {function}(id) FROM t" for function in ("min", "max", "sum", "avg")]
    for statement, pause in zip(statements, (4 * DAY, 10 * HOUR, 1800, 100), strict=True):
        await app.postgres.execute(statement)
        await app.sample()
        await app.sample(pause)
    for first, seconds in enumerate((7 * DAY, DAY, HOUR, 900)):
        assert await app.queries(seconds) == set(statements[first:])
    assert 4 * DAY < (await app.source.queries(7 * DAY)).window_seconds < 5 * DAY
