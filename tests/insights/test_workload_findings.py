"""The history, the query findings and the index advice on real PostgreSQL, with the roles of a cluster."""

from __future__ import annotations

import random
import signal
import time
from collections.abc import AsyncIterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from dev.codepal import data, schema
from matriarch.common.errors import Unavailable
from matriarch.insights.history import DAY, HOUR
from matriarch.insights.postgresql.planner import open_planner
from matriarch.insights.postgresql.source import ExtraMetrics, PostgresSource
from matriarch.reports.insights import Finding, Report
from tests.insights.workload_server import Postgres
from tests.postgres.debian_server import server_rootfs
from tests.postgres.pgbox import POSTGRES_VERSION, eventually

pytestmark = pytest.mark.asyncio(loop_scope="module")

OWNED_PROJECTS = 'SELECT id, name FROM "Project" WHERE "ownerId" = $1'


class Clock:
    def __init__(self) -> None:
        self.now = time.time()

    def __call__(self) -> float:
        return self.now

    async def sample_after(self, seconds: float, *sources: PostgresSource) -> None:
        self.now += seconds
        for source in sources:
            await source.sample()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Postgres]:
    postgres = Postgres(server_rootfs(POSTGRES_VERSION), tmp_path_factory.mktemp("primary"))
    try:
        await postgres.create()
        await postgres.execute("CREATE DATABASE codepal OWNER app", "postgres", "postgres")
        async with postgres.session("codepal") as connection:
            await schema.deploy(connection)
            await data.load(connection, scale=data.Scale(0.5))
            await connection.execute("VACUUM")
        await postgres.execute("ALTER DATABASE codepal ALLOW_CONNECTIONS false", "postgres", "postgres")
        yield postgres
    finally:
        postgres.stop()


@pytest_asyncio.fixture(loop_scope="module")
async def pg(server: Postgres) -> Postgres:
    """The server with a fresh copy of CodePal as the database `app`, and without statement statistics."""
    for sql in (
        "DROP DATABASE IF EXISTS app (FORCE)",
        "CREATE DATABASE app OWNER app TEMPLATE codepal STRATEGY file_copy",
    ):
        await server.execute(sql, "postgres", "postgres")
    await server.reset_statements()
    return server


def findings_of(report: Report, kind: str) -> list[Finding]:
    return [finding for finding in report.findings if finding.id == kind]


def calls(report: Report, query: str) -> int:
    return sum(stats.calls for stats in report.queries if stats.query == query)


async def repeat(pg: Postgres, times: int, query: str, *arguments: Any, user: str = "app") -> None:
    async with pg.session(user=user) as connection:
        for _ in range(times):
            await connection.fetch(query, *arguments)


async def codepal_requests(pg: Postgres) -> list[tuple[Any, ...]]:
    """Return ten requests for each of CodePal's eight indexes, written as Prisma writes them, and a join."""
    async with pg.session() as connection:
        users = await connection.fetch('SELECT id, email FROM "User" ORDER BY id LIMIT 500')
        files = await connection.fetch('SELECT "projectId", path FROM "ProjectFile" ORDER BY id LIMIT 500')

    def find(table: str, *columns: str) -> str:
        name = f'"public"."{table}"'
        conditions = " AND ".join(f'{name}."{column}" = ${number}' for number, column in enumerate(columns, 1))
        return f"SELECT {name}.* FROM {name} WHERE ({conditions} AND 1=1) OFFSET 0"

    join = 'SELECT p.name FROM "Project" p JOIN "ProjectMember" m ON m."projectId" = p.id WHERE m."userId" = $1'
    rng = random.Random(1)
    requests: list[tuple[Any, ...]] = []
    for (user, email), (project, path) in zip(rng.sample(users, 10), rng.sample(files, 10), strict=True):
        requests += [
            (find("User", "email"), email),
            (find("User", "role"), "admin"),
            (find("Project", "ownerId"), user),
            (find("Project", "status"), "draft"),
            (find("ProjectMember", "userId"), user),
            (find("ProjectMember", "projectId"), project),
            (find("ProjectFile", "projectId"), project),
            (find("ProjectFile", "projectId", "path"), project, path),
            (join, user),
        ]
    return requests


async def run_requests(pg: Postgres, requests: list[tuple[Any, ...]]) -> tuple[int, float]:
    """Return the buffers that the requests touch, and their execution time in milliseconds."""
    await pg.reset_statements()
    async with pg.session() as connection:
        await connection.execute("SET plan_cache_mode = force_custom_plan")
        for request in requests:
            await connection.fetch(*request)
    async with pg.session("postgres", "postgres") as connection:
        totals = """SELECT sum(shared_blks_hit + shared_blks_read)::int, sum(total_exec_time)
                      FROM pg_stat_statements WHERE userid = 'app'::regrole"""
        return tuple(await connection.fetchrow(totals))


def dump_schema(pg: Postgres) -> list[str]:
    lines = pg.client("pg_dump", "-U", "postgres", "--schema-only", "app").splitlines()
    return [line for line in lines if "restrict " not in line]  # These lines hold a random key.


async def test_advice_recovers_the_speed_of_codepals_indexes(pg: Postgres) -> None:
    requests = await codepal_requests(pg)
    indexed = await run_requests(pg, requests)
    healthy = await PostgresSource(pg.server()).report()
    assert [finding for finding in healthy.findings if finding.severity != "info"] == []
    assert findings_of(healthy, "missing-index") == []
    assert {finding.subject for finding in findings_of(healthy, "duplicate-index")} == {
        "public.idx_user_email",
        "public.idx_project_member_project",
        "public.idx_project_file_project",
    }

    async with pg.session() as connection:
        names = await connection.fetch("SELECT indexname FROM pg_indexes WHERE starts_with(indexname, 'idx_')")
        assert len(names) == 8
        await connection.execute(f"DROP INDEX {', '.join(name for (name,) in names)}")
    dropped = await run_requests(pg, requests)
    before = dump_schema(pg)
    advice = findings_of(await PostgresSource(pg.server()).report(), "missing-index")
    assert dump_schema(pg) == before

    for finding in advice:
        assert finding.evidence["verified"]
        assert finding.evidence["costAfter"] < finding.evidence["costBefore"]
        assert finding.evidence["sizeBytes"] > 0
        assert "Seq Scan" in finding.plan
        await pg.execute(finding.sql)
    advised = await run_requests(pg, requests)
    print("buffers and ms:", indexed, dropped, advised, [finding.subject for finding in advice])
    assert dropped[0] > 5 * indexed[0]
    assert indexed[0] / advised[0] >= 0.9
    assert [finding.subject for finding in advice if "File" in finding.subject] == [
        'public.ProjectFile ("projectId", path)'
    ]
    assert len(advice) == 5
    assert findings_of(await PostgresSource(pg.server()).report(), "missing-index") == []


@pytest.mark.parametrize(
    ("query", "index"),
    [
        ("""SELECT * FROM {table} WHERE "Kind" = 3 ORDER BY "order" DESC LIMIT 10 OFFSET 0""", '"Kind", "order"'),
        ("""SELECT * FROM {table} ORDER BY "order" DESC NULLS LAST LIMIT 5""", '"order" NULLS FIRST'),
        ("""SELECT * FROM {table} WHERE "Kind" = 3 AND "a ""b" = 7""", '"Kind", "a ""b"'),
        ("""SELECT * FROM {table} WHERE lower(email) = 'u7'""", "lower(email)"),
        ("""SELECT * FROM {table} WHERE at > timestamp '2020-01-21 19:00'""", "at"),
        ("""SELECT sum(CASE WHEN "Kind" > 5 THEN 1 ELSE 0 END) FROM {table} WHERE email = 'U1'""", "email"),
        ("""UPDATE {table} SET at = now() - interval '1 day' WHERE email IN ('U1', 'U2')""", "email"),
    ],
    ids=["order-by-limit", "nulls-last", "composite", "expression", "range", "untyped-parameters", "update"],
)
async def test_advice_for_shapes_of_queries(pg: Postgres, query: str, index: str) -> None:
    table = '''"My Schema"."it's; a ""Table"""'''
    await pg.execute(f"""CREATE SCHEMA "My Schema"; CREATE TABLE {table} AS
        SELECT n % 100 AS "Kind", n / 100 % 31 AS "a ""b", hashint4(n) AS "order", ('U' || n)::varchar AS email,
               timestamp '2020-01-01' + n * interval '1 minute' AS at, repeat('x', 100) AS padding
          FROM generate_series(1, 30000) n ORDER BY md5(n::text); ANALYZE {table}""")
    await repeat(pg, 5, query.format(table=table))
    (finding,) = findings_of(await PostgresSource(pg.server()).report(), "missing-index")
    assert finding.sql == f"CREATE INDEX CONCURRENTLY ON {table} ({index});"
    await pg.execute(finding.sql)


async def test_advice_for_a_cascading_delete(pg: Postgres) -> None:
    await pg.execute("DROP INDEX idx_project_file_project, idx_project_file_path")
    async with pg.session() as connection:
        for (project,) in await connection.fetch('SELECT id FROM "Project" LIMIT 5'):
            await connection.execute('DELETE FROM "Project" WHERE id = $1', project)
    report = await PostgresSource(pg.server()).report()
    assert [finding.subject for finding in findings_of(report, "missing-index")] == ['public.ProjectFile ("projectId")']


async def test_advice_is_unverified_if_hypopg_cannot_be_created(pg: Postgres) -> None:
    await pg.execute("DROP INDEX idx_project_owner; ALTER DATABASE app SET default_transaction_read_only = on")
    await repeat(pg, 5, OWNED_PROJECTS, "nobody")
    report = await PostgresSource(pg.server()).report()
    (finding,) = findings_of(report, "missing-index")
    assert (finding.subject, finding.evidence["verified"]) == ('public.Project ("ownerId")', False)
    assert any("hypopg" in note for note in report.notes)


async def test_a_loop_and_an_unbounded_query_are_named(pg: Postgres) -> None:
    lookup = 'SELECT name FROM "User" WHERE id = $1'
    async with pg.session() as connection:
        for _ in range(5):
            for (owner,) in await connection.fetch('SELECT "ownerId" FROM "Project" ORDER BY id LIMIT 40'):
                await connection.fetch(lookup, owner)
    await repeat(pg, 300, 'SELECT * FROM "Session" WHERE "sessionToken" = $1', "frequent, but in no loop")
    await repeat(pg, 5, 'SELECT id FROM "Session"')
    report = await PostgresSource(pg.server()).report()

    (loop,) = findings_of(report, "n-plus-one")
    assert (loop.query, loop.severity, loop.evidence["callsPerParentCall"]) == (lookup, "warning", 40)
    (parent,) = (stats.query for stats in report.queries if stats.id == loop.evidence["parentQueryId"])
    assert loop.parent_query == parent == 'SELECT "ownerId" FROM "Project" ORDER BY id LIMIT $1'
    assert "SELECT" not in repr(report.without_query_text())
    (unbounded,) = findings_of(report, "unbounded-result")
    assert (unbounded.query, unbounded.evidence["rowsPerCall"]) == ('SELECT id FROM "Session"', 15000)


async def test_ddl_takes_no_place_of_the_applications_statements(pg: Postgres) -> None:
    await pg.execute(";".join(f"CREATE TABLE t{number} (id int PRIMARY KEY)" for number in range(60)))
    await repeat(pg, 1, "SELECT 1 + $1", 1)
    source = PostgresSource(pg.server())
    listed = (await source.queries(HOUR)).queries
    application = {"SELECT $2 + $1", "SELECT pg_stat_statements_reset()"}
    assert {query.query for query in listed if not query.is_ddl} == application
    assert sum(query.is_ddl for query in listed) == 50
    assert {query.query for query in (await source.report()).queries} == application


@pytest.mark.parametrize(("volume_mib", "is_reported"), [(2048, False), (900, True)])
async def test_growing_wal_predicts_a_full_disk_only_if_its_configured_size_does_not_fit(
    pg: Postgres, volume_mib: int, is_reported: bool
) -> None:
    clock = Clock()
    used = 0
    source = PostgresSource(pg.server(), None, lambda: ExtraMetrics(used, volume_mib << 20), clock=clock)
    async with pg.session("postgres", "postgres") as admin:
        sizes: list[int] = []
        while len(set(sizes)) < 8:  # At first, the server may reuse the segments of other tests.
            await admin.execute("SELECT pg_logical_emit_message(true, 'test', ''); SELECT pg_switch_wal()")
            sizes.append(await admin.fetchval("SELECT sum(size)::bigint FROM pg_ls_waldir()"))
            used = sizes[-1]
            await clock.sample_after(240, source)
    assert bool((await source.forecast()).findings) == is_reported


async def test_counts_that_are_similar_by_chance_are_no_warning(pg: Postgres) -> None:
    await repeat(pg, 2, 'SELECT id FROM "User" LIMIT 100')
    await repeat(pg, 228, 'SELECT name FROM "User" WHERE id = $1', "nobody")
    report = await PostgresSource(pg.server()).report()
    assert [finding.severity for finding in findings_of(report, "n-plus-one")] == ["info"]


async def test_pgbench_yields_no_warning_and_own_statements_are_left_out(pg: Postgres) -> None:
    pg.client("pgbench", "-U", "app", "-i", "-q", "app")
    source = PostgresSource(pg.server(user="postgres"))
    await source.sample()
    pg.client("pgbench", "-U", "app", "-c", "4", "-t", "100", "app")
    await source.report()
    report = await source.report()
    assert [finding for finding in report.findings if finding.severity != "info" or finding.id == "missing-index"] == []
    assert calls(report, "SELECT abalance FROM pgbench_accounts WHERE aid = $1") == 400
    others = {stats.query for stats in report.queries if "pgbench" not in stats.query}
    assert others - {"SELECT pg_stat_statements_reset()"} == set()


async def test_no_value_reaches_a_report_or_the_history(pg: Postgres, tmp_path: Path) -> None:
    source = PostgresSource(pg.server(), tmp_path / "history.db")
    await pg.execute(
        """CREATE VIEW staff AS SELECT * FROM "User" WHERE name <> 'hunter1'; ALTER ROLE app PASSWORD 'hunter2'"""
    )
    await pg.execute("""SELECT /* hunter3 */ pg_sleep(0.15), (SELECT count(*) FROM staff WHERE email > 'hunter4')""")
    await source.sample()
    report = await source.report()

    slow = next(finding for finding in findings_of(report, "slow-query") if "staff" in finding.query)
    assert "name <> ?" in slow.plan
    listed = await source.queries(HOUR)
    assert "ALTER ROLE app PASSWORD $1" in [query.query for query in listed.queries]
    assert "hunter" not in str(asdict(report)) + str(asdict(listed))
    assert "staff" not in str(asdict(report.without_query_text()))
    source.store.close()
    assert b"staff" in (tmp_path / "history.db").read_bytes()
    assert b"hunter" not in (tmp_path / "history.db").read_bytes()


async def test_planning_runs_nothing(pg: Postgres) -> None:
    await pg.execute("CREATE SEQUENCE runs")
    async with open_planner(pg.server(), "app") as planner:
        assert await planner.explain("""DELETE FROM "Session" WHERE nextval('runs') > $1""", "public")
        assert await planner.explain("SELECT 1; SELECT nextval('runs')", "public") is None
    async with pg.session() as connection:
        assert await connection.fetchval("SELECT is_called FROM runs") is False


async def test_functions_of_weaker_roles_are_not_planned(pg: Postgres) -> None:
    await pg.execute("""CREATE FUNCTION me() RETURNS text IMMUTABLE LANGUAGE plpgsql
                        AS 'BEGIN RETURN current_user; END';
                        DROP INDEX idx_project_owner""")
    await repeat(pg, 5, 'SELECT id FROM "Project" WHERE "ownerId" = me()')
    assert len(findings_of(await PostgresSource(pg.server()).report(), "missing-index")) == 1
    as_superuser = await PostgresSource(pg.server(user="postgres")).report()
    assert findings_of(as_superuser, "missing-index") == []
    assert any("public.me" in note for note in as_superuser.notes)


async def test_a_locked_table_does_not_hold_up_a_report(pg: Postgres) -> None:
    await repeat(pg, 1, OWNED_PROJECTS, "nobody")
    async with pg.session() as connection, connection.transaction():
        await connection.execute('LOCK "Project"')
        report = await PostgresSource(pg.server()).report()
    assert calls(report, OWNED_PROJECTS) == 1
    assert any("locked" in note for note in report.notes)
    assert len(findings_of(report, "duplicate-index")) == 3


async def test_missing_statistics_and_privileges_give_notes(pg: Postgres) -> None:
    await repeat(pg, 1, OWNED_PROJECTS, "nobody")
    without_extension = PostgresSource(replace(pg.server(), statistics_database="app"))
    await without_extension.sample()
    report = await without_extension.report()
    assert any("CREATE EXTENSION pg_stat_statements" in note for note in report.notes)
    assert len(findings_of(report, "duplicate-index")) == 3

    report = await PostgresSource(pg.server(user="app")).report()
    assert calls(report, OWNED_PROJECTS) == 1
    assert any("pg_monitor" in note for note in report.notes)


async def test_history_survives_a_restart_a_crash_and_a_reset(pg: Postgres, tmp_path: Path) -> None:
    clock = Clock()
    errors = iter(range(0, 10**6, 120))
    source = PostgresSource(
        pg.server(), tmp_path / "history.db", lambda: ExtraMetrics(errors=next(errors)), clock=clock
    )
    await source.sample()
    for event in (signal.SIGINT, signal.SIGQUIT, None):
        await repeat(pg, 10, OWNED_PROJECTS, "nobody")
        await clock.sample_after(60, source)
        if event:
            pg.stop(event)
            with pytest.raises(Unavailable):
                await source.sample()
            await pg.start()
        else:
            await pg.reset_statements()
    await repeat(pg, 3, OWNED_PROJECTS, "nobody")

    reader = PostgresSource(pg.server(), tmp_path / "history.db", clock=clock)
    assert calls(await reader.report(), OWNED_PROJECTS) == 33
    points = (await reader.history(HOUR)).points
    assert [point.errors_per_second for point in points] == [None, 2, 2, 2]
    assert [point.errors for point in points] == [None, 120, 120, 120]
    assert all(point.database_bytes and point.max_connections == 100 for point in points)
    assert points[-1].mean_query_ms > 0


async def test_a_dropped_index_shows_as_a_regression(pg: Postgres) -> None:
    query = 'SELECT count(*) FROM "ProjectFile" WHERE "projectId" = lower($1) OR "projectId" = ANY ($2)'
    arguments = ("none", [f"project {number}" for number in range(8)])
    clock = Clock()
    source = PostgresSource(pg.server(), clock=clock)
    await repeat(pg, 200, query, *arguments)
    await source.sample()
    await clock.sample_after(2 * HOUR, source)
    await pg.execute("DROP INDEX idx_project_file_project, idx_project_file_path")
    await repeat(pg, 20, query, *arguments)
    report = await source.report()

    (finding,) = findings_of(report, "query-regression")
    assert (finding.query, finding.severity, finding.evidence["calls"]) == (query, "warning", 20)
    assert "projectId" in finding.title
    assert report.queries[0].previous_mean_ms < report.queries[0].mean_ms


async def test_the_standbys_workload_counts(pg: Postgres, tmp_path: Path) -> None:
    await pg.execute("DROP INDEX idx_project_owner")
    standby = Postgres(server_rootfs(POSTGRES_VERSION), tmp_path / "standby")
    try:
        await standby.follow(pg, "orders-2-0123456789ab")

        async def is_streaming() -> bool:
            async with pg.session("postgres", "postgres") as connection:
                return bool(await connection.fetch("SELECT FROM pg_stat_replication WHERE state = 'streaming'"))

        await eventually(is_streaming, "the standby streams")
        clock = Clock()
        primary = PostgresSource(pg.server(), clock=clock)
        replica = PostgresSource(standby.server("orders-2"), clock=clock)
        await clock.sample_after(0, primary, replica)
        assert findings_of(await primary.report(), "unused-index") == []
        await clock.sample_after(15 * DAY, primary, replica)
        await repeat(standby, 5, OWNED_PROJECTS, "nobody")
        async with standby.session() as connection:
            await connection.fetch("""SELECT * FROM "User" WHERE role = 'admin'""")
            await connection.execute("SELECT pg_stat_force_next_flush()")
        await clock.sample_after(900, primary, replica)
        assert findings_of(await primary.report(), "unused-index") == []  # The standby's history has not arrived.

        assert primary.store.import_rows(replica.store.export_rows()["rows"])
        report = await primary.report()
        unused = {finding.subject for finding in findings_of(report, "unused-index")}
        assert unused == {"public.idx_project_status", "public.idx_project_member_user"}
        (finding,) = findings_of(report, "missing-index")
        assert (finding.query, finding.evidence["verified"]) == (OWNED_PROJECTS, True)
        assert [entry.evidence["verified"] for entry in findings_of(await replica.report(), "missing-index")] == [False]
    finally:
        standby.stop()
