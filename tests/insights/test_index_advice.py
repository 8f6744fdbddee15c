"""Index advice on real PostgreSQL. The owner applies it, and the buffers of the real query show whether it helped."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from dataclasses import asdict

import pytest
import pytest_asyncio

from dev.containers import rootfs
from matriarch.cli.doctor.performance import PerformanceFacts, check_performance
from matriarch.cli.insights_output import format_report
from matriarch.insights.postgresql.source import PostgresSource
from matriarch.reports.insights import Finding, Report
from tests.insights.workload_server import Postgres
from tests.postgres.pgbox import POSTGRES_VERSION

pytestmark = pytest.mark.asyncio(loop_scope="module")

# The queued jobs are the newest, and the heap is in no order.
JOBS = """
CREATE TABLE jobs AS
SELECT n AS id, CASE WHEN n > 19600 THEN 'queued' WHEN n % 20 = 0 THEN 'failed' ELSE 'done' END AS state,
       timestamp '2020-01-01' + n * interval '1 hour' AS at, n % 2000 AS customer, n > 19980 AS flagged,
       CASE WHEN n < 15000 THEN now() END AS deleted, md5(n::text)::varchar(40) AS "Name", ARRAY[n] AS tags,
       jsonb_build_object('secret', 'secret' || n % 5000, 'k' || n, 1) AS attrs
  FROM generate_series(1, 20000) n ORDER BY hashint4(n);
ALTER TABLE jobs ADD PRIMARY KEY (id)"""
BY_CUSTOMER = "SELECT * FROM jobs WHERE customer = 5"
NEXT_JOB = "SELECT id FROM jobs WHERE state = 'queued' ORDER BY at LIMIT 1 FOR UPDATE SKIP LOCKED"
BY_ATTRIBUTE = "SELECT * FROM jobs WHERE attrs->>'secret' = 'secret5' ORDER BY at LIMIT 20"
LATEST = "SELECT max(at) FROM jobs"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Postgres]:
    folder = tmp_path_factory.mktemp("advice")
    postgres = Postgres(rootfs.ensure(POSTGRES_VERSION), folder, "pg_stat_statements,timescaledb")
    try:
        await postgres.create()
        await postgres.execute("CREATE DATABASE jobs OWNER app", "postgres", "postgres")
        await postgres.execute(JOBS, "jobs")
        await postgres.execute("VACUUM ANALYZE jobs", "jobs")
        await postgres.execute("ALTER DATABASE jobs ALLOW_CONNECTIONS false", "postgres", "postgres")
        yield postgres
    finally:
        postgres.stop()


@pytest_asyncio.fixture(loop_scope="module")
async def pg(server: Postgres) -> Postgres:
    for sql in (
        "DROP DATABASE IF EXISTS app (FORCE)",
        "CREATE DATABASE app OWNER app TEMPLATE jobs STRATEGY file_copy",
    ):
        await server.execute(sql, "postgres", "postgres")
    await server.reset_statements()
    return server


async def report_on(pg: Postgres, *queries: str, session: str = "SELECT") -> Report:
    async with pg.session() as connection:
        for query in (session, *queries * 6, "SELECT pg_stat_force_next_flush()"):
            await connection.execute(query)
    return await PostgresSource(pg.server()).report()


def found(report: Report, kind: str = "missing-index") -> list[Finding]:
    return [finding for finding in report.findings if finding.id == kind]


def doctor(report: Report, name: str) -> set[str]:
    return {check.result for check in check_performance(PerformanceFacts(report)) if check.name == name}


async def buffers(pg: Postgres, query: str, session: str) -> int:
    async with pg.session() as connection:
        await connection.execute(f"{session}; {query}")  # This loads the catalog caches.
        plan = json.loads(await connection.fetchval(f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {query}"))[0]["Plan"]
    return int(plan["Shared Hit Blocks"] + plan["Shared Read Blocks"])


async def helpful_advice(pg: Postgres, query: str, session: str = "SELECT") -> Finding:
    """Return the only advice, after checking that it runs, saves most buffers, holds no value and is not repeated."""
    report = await report_on(pg, query, session=session)
    assert len(found(report)) == 1, format_report(report)
    (finding,) = found(report)
    assert "secret" not in str(asdict(report))
    before = await buffers(pg, query, session)
    for sql in finding.sql.split(";")[:-1]:
        await pg.execute(sql)
    assert await buffers(pg, query, session) < before / 3
    assert [one for one in (await report_on(pg)).findings if "index" in one.id] == []
    return finding


@pytest.mark.parametrize(
    ("query", "index"),
    [
        (NEXT_JOB, "(state, at)"),
        (f"UPDATE jobs SET state = 'done' WHERE id = ({NEXT_JOB})", "(state, at)"),
        ("SELECT * FROM jobs WHERE state = 'absent' ORDER BY at DESC LIMIT 10", "(state, at)"),
        ("SELECT * FROM jobs WHERE deleted IS NULL ORDER BY at LIMIT 10", "(at) WHERE deleted IS NULL"),
        ("SELECT min(at) FROM jobs WHERE state = 'queued'", "(state, at)"),
        ("SELECT * FROM jobs WHERE state = 'queued' AND customer < 1700 ORDER BY at LIMIT 1", "(state, at, customer)"),
        (LATEST, "(at)"),
        ("SELECT * FROM jobs WHERE flagged", "(flagged)"),
        ("SELECT * FROM jobs WHERE flagged = true AND 1 = 1", "(flagged)"),
        ("DELETE FROM jobs WHERE at < '2020-01-02'", "(at)"),
        ("UPDATE jobs SET state = 'late' WHERE at < '2020-01-01 03:00'", "(at)"),
        ("SELECT * FROM jobs WHERE at::date = '2020-02-02'", "(((at)::date))"),
        ("SELECT date_trunc('day', at) FROM jobs WHERE customer = 5 GROUP BY date_trunc('day', at)", "(customer)"),
        ("SELECT DISTINCT id / 10 FROM jobs WHERE customer = 5 ORDER BY (id / 10) DESC", "(customer)"),
    ],
)
async def test_estimated_advice(pg: Postgres, query: str, index: str) -> None:
    finding = await helpful_advice(pg, query)
    assert (finding.subject, finding.basis) == (f"public.jobs {index}", "estimated")


@pytest.mark.parametrize(
    "condition",
    [
        """"Name" ILIKE ('%' || 'secret' || '%') ORDER BY at LIMIT 20""",
        """upper("Name"::text) LIKE upper('secret%')""",
        """attrs @> '{"secret": "secret5"}'""",
        "attrs ? 'k7'",
        "tags && ARRAY[7]",
        """to_tsvector('english', "Name") @@ plainto_tsquery('english', 'secret')""",
    ],
)
async def test_searches_get_unchecked_advice(pg: Postgres, condition: str) -> None:
    finding = await helpful_advice(pg, f"SELECT * FROM jobs WHERE {condition}")
    assert (finding.basis, finding.evidence["verified"], finding.severity) == ("unchecked", False, "info")


async def test_a_vector_search_gets_the_operator_class_of_its_distance(pg: Postgres) -> None:
    await pg.execute('CREATE SCHEMA "Ext" AUTHORIZATION app; CREATE EXTENSION vector SCHEMA "Ext"', user="postgres")
    await pg.execute("""CREATE TABLE items WITH (fillfactor = 10) AS
        SELECT repeat('x', 900), ARRAY[sin(n), cos(n), n % 7]::"Ext".vector(3) AS v FROM generate_series(1, 2500) n;
        ANALYZE items""")
    finding = await helpful_advice(pg, """SELECT * FROM items ORDER BY v OPERATOR("Ext".<=>) '[1,2,3]' LIMIT 3""")
    assert (finding.subject, finding.basis) == ('public.items USING hnsw (v "Ext".vector_cosine_ops)', "unchecked")


@pytest.mark.parametrize("query", [BY_ATTRIBUTE, "SELECT * FROM recent WHERE model = 'secret5' ORDER BY at LIMIT 20"])
async def test_an_expression_with_a_constant_gets_a_template(pg: Postgres, query: str) -> None:
    await pg.execute("CREATE VIEW recent AS SELECT at, attrs->>'secret' AS model FROM jobs")
    report = await report_on(pg, query)
    (finding,) = found(report, "unindexed-expression")
    assert (found(report), finding.sql) == ([], None)
    assert "secret" not in str(asdict(report))
    await pg.execute(
        finding.fix[finding.fix.index("CREATE") : finding.fix.index(";")].replace("<constant>", "'secret'")
    )
    assert await buffers(pg, query, "SELECT") < 20
    assert found(await report_on(pg), "unindexed-expression") == []


@pytest.mark.parametrize(
    "query",
    [
        BY_ATTRIBUTE,
        "SELECT * FROM jobs WHERE state NOT IN ('done', 'failed') ORDER BY at LIMIT 1",
        "SELECT j.* FROM jobs j JOIN states s USING (state) WHERE s.is_open ORDER BY j.at LIMIT 1",
        "SELECT * FROM jobs j WHERE NOT EXISTS (SELECT FROM closed WHERE state = j.state) ORDER BY at LIMIT 1",
    ],
    ids=["expression", "negation", "join", "anti-join"],
)
async def test_an_index_for_one_query_must_not_slow_another_down(pg: Postgres, query: str) -> None:
    await pg.execute("CREATE TABLE states AS SELECT DISTINCT state, state = 'queued' is_open FROM jobs; ANALYZE states")
    await pg.execute("CREATE VIEW closed AS SELECT state FROM states WHERE NOT is_open")
    report = await report_on(pg, query, LATEST)
    before = await buffers(pg, query, "SELECT")
    for finding in found(report):
        await pg.execute(finding.sql)
    assert await buffers(pg, query, "SELECT") <= before
    assert [(one.subject, one.sql) for one in found(report, "index-not-advised")] == [("public.jobs (at)", None)]


async def test_an_index_that_is_safe_only_with_another_names_it(pg: Postgres) -> None:
    advice = {one.subject: one.evidence.get("requires") for one in found(await report_on(pg, NEXT_JOB, LATEST))}
    assert advice == {"public.jobs (state, at)": None, "public.jobs (at)": "public.jobs (state, at)"}


@pytest.mark.parametrize(("column", "kind"), [("customer", "index-not-advised"), ("at", "missing-index")])
async def test_writes_can_outweigh_an_index(pg: Postgres, column: str, kind: str) -> None:
    report = await report_on(pg, BY_CUSTOMER, *[f"UPDATE jobs SET {column} = {column} WHERE id < 200"] * 5)
    assert [finding.id for finding in report.findings if finding.subject == "public.jobs (customer)"] == [kind]


@pytest.mark.parametrize("kind", ["partitioned", "hypertable"])
@pytest.mark.parametrize(
    ("clauses", "index"),
    [("WHERE customer = 5", "(customer)"), ("l WHERE state = 'queued' ORDER BY l.id LIMIT 1", "(state, id)")],
)
async def test_advice_names_the_parent(pg: Postgres, kind: str, clauses: str, index: str) -> None:
    if kind == "hypertable":
        await pg.execute("CREATE EXTENSION timescaledb", user="postgres")
        await pg.execute("""CREATE TABLE "Job Log" (LIKE jobs);
            SELECT create_hypertable('"Job Log"', 'at', chunk_time_interval => interval '100 days')""")
    else:
        await pg.execute("""CREATE TABLE "Job Log" (gone int, LIKE jobs) PARTITION BY RANGE (at);
            ALTER TABLE "Job Log" DROP gone; CREATE SCHEMA parts;
            CREATE TABLE parts.rest PARTITION OF "Job Log" DEFAULT PARTITION BY HASH (id)""")
        for n in range(12):
            await pg.execute(
                f"CREATE TABLE parts.p{n} PARTITION OF parts.rest FOR VALUES WITH (MODULUS 12, REMAINDER {n})"
            )
    await pg.execute('INSERT INTO "Job Log" TABLE jobs; ANALYZE "Job Log"')
    finding = await helpful_advice(pg, f'SELECT * FROM "Job Log" {clauses}')
    assert (finding.subject, finding.basis) == (f"public.Job Log {index}", "estimated")


async def test_a_column_of_a_domain_type(pg: Postgres) -> None:
    await pg.execute("CREATE DOMAIN reference AS int; ALTER TABLE jobs ALTER customer TYPE reference; ANALYZE jobs")
    assert (await helpful_advice(pg, BY_CUSTOMER)).subject == "public.jobs (customer)"


async def test_an_extensions_table_gets_no_advice(pg: Postgres) -> None:
    await pg.execute("CREATE EXTENSION citext; ALTER EXTENSION citext ADD TABLE jobs", user="postgres")
    assert found(await report_on(pg, BY_CUSTOMER)) == []


@pytest.mark.parametrize("twin", ["SELECT", "DROP TABLE public.jobs"])
async def test_the_sessions_search_path_is_recovered(pg: Postgres, twin: str) -> None:
    await pg.execute(f'CREATE SCHEMA "T 1"; CREATE TABLE "T 1".jobs AS TABLE jobs; ANALYZE "T 1".jobs; {twin}')
    assert (await helpful_advice(pg, BY_CUSTOMER, 'SET search_path = "T 1"')).subject == "T 1.jobs (customer)"


async def test_an_ambiguous_name_is_a_skipped_check(pg: Postgres) -> None:
    await pg.execute("CREATE SCHEMA tenant; CREATE TABLE tenant.jobs AS TABLE jobs; ANALYZE tenant.jobs")
    report = await report_on(pg, BY_CUSTOMER, "SELECT count(*) FROM public.jobs", session="SET search_path = tenant")
    (skipped,) = report.skipped
    assert (found(report), doctor(report, "indexes")) == ([], {"skip"})
    assert "public.jobs, tenant.jobs" in skipped.cause
    assert next(query.id for query in report.queries if "customer" in query.query) in skipped.check


@pytest.mark.parametrize("setting", ["current_setting('app.tenant')", "current_setting('app.tenant', true)"])
async def test_advice_under_a_forced_policy(pg: Postgres, setting: str) -> None:
    await pg.execute(f"""ALTER TABLE jobs ADD tenant int DEFAULT 7, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY own ON jobs USING (tenant = {setting}::int); ANALYZE jobs""")
    assert (await helpful_advice(pg, BY_CUSTOMER, "SET app.tenant = 7")).basis == "unchecked"


async def test_a_value_that_is_too_long_for_a_btree(pg: Postgres) -> None:
    await pg.execute("""ALTER TABLE jobs ALTER "Name" TYPE text;
        UPDATE jobs SET "Name" = (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 100) n) WHERE id = 1;
        ANALYZE jobs""")
    finding = await helpful_advice(pg, """SELECT * FROM jobs WHERE "Name" = 'secret'""")
    assert finding.subject == 'public.jobs USING hash ("Name")'


async def test_a_used_index_is_kept_if_its_cover_is_much_larger(pg: Postgres) -> None:
    await pg.execute('CREATE INDEX narrow ON jobs (state); CREATE INDEX wide ON jobs (state, "Name", attrs)')
    assert [one.subject for one in found(await report_on(pg), "duplicate-index")] == ["public.narrow"]
    assert found(await report_on(pg, "SELECT count(*) FROM jobs WHERE state = 'failed'"), "duplicate-index") == []


async def test_a_slow_query_names_its_table(pg: Postgres) -> None:
    await pg.execute("SELECT pg_sleep(0.11) FROM jobs WHERE id = 1")
    assert "public.jobs" in found(await report_on(pg), "slow-query")[0].title


async def test_unreadable_texts_are_a_skipped_check(pg: Postgres) -> None:
    await pg.execute("CREATE DATABASE legacy TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'", user="postgres")
    latin1 = r"""SET pg_stat_statements.track = 'all'; DO $$ BEGIN EXECUTE E'SELECT 1 AS "caf\xe9", 2'; END $$"""
    await pg.execute(latin1, "legacy", "postgres")
    report = await report_on(pg, BY_CUSTOMER)
    assert [doctor(report, name) for name in ("queries", "indexes", "locks")] == [{"skip"}, {"skip"}, {"pass"}]
    assert "legacy" in report.skipped[0].cause
    assert report.skipped[0].cause in format_report(report)

    await pg.execute(report.skipped[0].fix.partition("run ")[2].rstrip("."), "postgres", "postgres")
    report = await report_on(pg)
    assert (len(found(report)), report.skipped) == (1, ())


NO_MATCH = "lower(state) NOT IN ('done', 'failed', 'queued')"  # The planner expects most rows to match.
WIDE_RANGE = f"SELECT * FROM jobs WHERE at BETWEEN '2019-01-01' AND '2030-01-01' AND {NO_MATCH} ORDER BY at LIMIT 10"


@pytest.mark.parametrize(
    ("change", "query"),
    [
        pytest.param("", WIDE_RANGE, id="wide range"),
        pytest.param("", WIDE_RANGE.replace(NO_MATCH, "state NOT IN ('done', 'failed', 'lost')"), id="exclusion"),
        pytest.param(
            """ALTER TABLE jobs ADD tenant int DEFAULT 7, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
            CREATE POLICY own ON jobs USING (tenant = current_setting('app.tenant')::int)""",
            WIDE_RANGE,
            id="policy",
        ),
        pytest.param(
            "ALTER TABLE jobs ALTER customer TYPE int USING CASE WHEN id % 2 = 0 THEN 0 ELSE id % 1000 END",
            f"SELECT * FROM jobs WHERE customer = 0 AND {NO_MATCH} ORDER BY at LIMIT 10",
            id="largest customer",
        ),
        pytest.param(
            'ALTER TABLE jobs DROP attrs, DROP tags, DROP "Name", ALTER id TYPE bigint',
            f"WITH j AS MATERIALIZED (SELECT * FROM jobs ORDER BY at) SELECT * FROM j WHERE {NO_MATCH} LIMIT 3",
            id="CTE",
        ),
    ],
)
async def test_advice_holds_if_a_scan_is_longer_than_planned(pg: Postgres, change: str, query: str) -> None:
    await pg.execute(f"{change}; ANALYZE jobs")
    session = "SET app.tenant = 7"
    report = await report_on(pg, query, "SELECT max(at) FROM jobs WHERE customer = 5", session=session)
    before = await buffers(pg, query, session)
    for finding in found(report):
        await pg.execute(finding.sql)
    assert await buffers(pg, query, session) < before * 1.5


@pytest.mark.parametrize("condition", ["id / customer = 777", "code::int = 777"])
async def test_an_expression_that_can_fail_is_not_advised(pg: Postgres, condition: str) -> None:
    await pg.execute("""CREATE TABLE codes AS
        SELECT id, customer, CASE customer WHEN 0 THEN 'none' ELSE id::text END AS code FROM jobs; ANALYZE codes""")
    report = await report_on(pg, f"SELECT * FROM codes WHERE customer <> 0 AND {condition}")
    assert (found(report), len(found(report, "index-not-advised"))) == ([], 1)
