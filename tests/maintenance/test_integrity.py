"""The integrity check on damaged files of a real PostgreSQL server, through each of its callers."""

from __future__ import annotations

import asyncio
import subprocess
from dataclasses import replace

import asyncpg
import pytest

from matriarch.cli.recover.context import StepFailed
from matriarch.cli.recover.restore import check_database
from matriarch.common.errors import Unavailable
from matriarch.insights.postgresql.integrity import inspect_integrity
from matriarch.insights.postgresql.relation_check import check_relations
from matriarch.local.insights import postgresql_server
from tests.maintenance.support import make_runner, open_transaction, run_task, sql

pytestmark = pytest.mark.timeout(240)

TOAST = "(SELECT reltoastrelid FROM pg_class WHERE relname = '{}')"


@pytest.fixture
def documents(server):
    sql(
        server,
        "CREATE TABLE docs (id serial PRIMARY KEY, t text STORAGE EXTERNAL) PARTITION BY RANGE (id)",
        "CREATE TABLE doc PARTITION OF docs DEFAULT",
        "INSERT INTO docs (t) SELECT string_agg(md5(i::text), '') FROM generate_series(1, 6000) i GROUP BY i % 20",
        'CREATE MATERIALIZED VIEW "a {copy}" AS TABLE doc',
        "CREATE MATERIALIZED VIEW unpopulated AS TABLE doc WITH NO DATA",
        "SELECT lo_from_bytea(0, 'content')",
    )
    return server


def inspect(server, user, seconds=60):
    inspection = asyncio.run(inspect_integrity(postgresql_server(server.url("app", user)), seconds))
    return {(check, result, name) for check, _, result, name, _ in inspection.rows}


def as_superuser(server, work):
    async def connect_and_work():
        session = await server.server().connect("app")
        try:
            return await work(session)
        finally:
            await session.close()

    return asyncio.run(connect_and_work())


def maintain_as_owner(server):
    runner = make_runner(server, "integrity")
    runner.database = replace(runner.database, server=postgresql_server(server.url("app", "app")))
    return asyncio.run(runner.run())[0]


def overwrite(file):
    file.write_bytes(file.read_bytes()[:-200] + b"x" * 200)


def truncate(file):
    file.write_bytes(b"")


def delete(file):
    file.unlink()


@pytest.mark.parametrize(
    ("relation", "damage", "name", "scan_finds_it"),
    [
        pytest.param(TOAST.format("doc"), overwrite, "public.doc", True, marks=pytest.mark.core),
        (TOAST.format("doc"), truncate, "public.doc", True),
        (TOAST.format("a {copy}"), delete, 'public."a {copy}"', True),
        (f"(SELECT indexrelid FROM pg_index WHERE indrelid = {TOAST.format('doc')})", overwrite, "public.doc", True),
        ("'doc'", overwrite, "public.doc", True),
        ("'doc_pkey'", overwrite, "public.doc_pkey", True),
        ("'docs_id_seq'", overwrite, "public.docs_id_seq", False),
        ("'pg_largeobject'", overwrite, "pg_largeobject", False),
    ],
    ids=["toast", "empty toast", "missing toast", "toast index", "table", "index", "sequence", "large object"],
)
def test_every_caller_names_the_damaged_relation(documents, relation, damage, name, scan_finds_it):
    ((file,),) = sql(documents, f"SELECT pg_relation_filepath({relation})")
    documents.stop()
    damage(documents.folder / "data" / file)
    documents.start()

    assert (("table scan", "failed", name) in inspect(documents, "app")) == scan_finds_it
    assert (f"amcheck {name}", "critical") in {
        (f.subject, f.severity) for f in run_task(documents, "integrity").findings
    }
    with pytest.raises(StepFailed) as failure:
        as_superuser(documents, lambda session: check_database(session, "app", 60))
    assert str(failure.value).startswith(f"{name} ")
    documents.sql("CREATE EXTENSION amcheck", database="app")
    assert {row for row in inspect(documents, "postgres") if row[0] == "amcheck"} == {("amcheck", "failed", name)}


def test_the_check_covers_as_many_relations_as_pg_amcheck_and_names_the_rest(documents):
    sql(documents, "CREATE INDEX hashed ON doc USING hash (id)")
    report = as_superuser(documents, lambda session: check_relations(session, lambda: 60, may_install=True))
    command = ["pg_amcheck", "--install-missing", "--verbose", documents.url("app")]
    output = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60).stderr
    sequences = 0 if "docs_id_seq" in output else 1
    assert report.checked == output.count("checking heap table") + output.count("checking btree index") + sequences
    assert (report.damaged, report.unread, report.unsupported) == ([], {}, ["public.hashed (hash)"])


@pytest.mark.core
def test_the_check_installs_nothing_and_runs_no_trigger_or_cast(documents):
    fail = "LANGUAGE plpgsql AS 'BEGIN RAISE data_corrupted; END'"
    documents.sql(
        f"CREATE FUNCTION to_text(doc) RETURNS text {fail}",
        "CREATE CAST (doc AS text) WITH FUNCTION to_text",
        f"CREATE FUNCTION refuse() RETURNS event_trigger {fail}",
        "CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION refuse()",
        "ALTER EVENT TRIGGER refuse ENABLE ALWAYS",
        database="app",
    )
    for result in (run_task(documents, "integrity"), maintain_as_owner(documents)):
        assert (result.outcome, result.findings) == ("done", ())
    assert sql(documents, "SELECT FROM pg_extension WHERE extname = 'amcheck'") == []


@pytest.mark.core
def test_the_task_is_not_done_without_reading_a_table(server):
    assert maintain_as_owner(server).outcome == "skipped"
    sql(server, "CREATE TABLE t AS SELECT 1", "ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    assert maintain_as_owner(server).outcome == "unfinished"
    assert ("table scan", "ok", None) not in inspect(server, "app")


def test_a_locked_table_or_the_time_limit_leaves_the_check_unfinished(server):
    sql(server, "CREATE TABLE t AS SELECT 1")
    assert ("coverage", "skipped", None) in inspect(server, "app", seconds=0)
    with open_transaction(server, "LOCK t"):
        result = run_task(server, "integrity")
        with pytest.raises(Unavailable, match=r"public\.t"):
            as_superuser(server, lambda session: check_database(session, "app", 1))
    assert (result.outcome, result.findings) == ("unfinished", ())


def test_a_table_that_is_dropped_during_the_check_is_not_damaged(documents):
    def drop(done, _total):
        if done == 0:
            subprocess.run(["psql", documents.url("app"), "-c", "DROP TABLE docs CASCADE"], check=True, timeout=30)

    report = as_superuser(documents, lambda s: check_relations(s, lambda: 60, may_install=True, progress=drop))
    assert (report.damaged, report.unread) == ([], {})


def rewrite_file(server, relation, change):
    ((path,),) = sql(server, f"SELECT pg_relation_filepath('{relation}')")
    server.stop()
    file = server.folder / "data" / path
    file.write_bytes(change(file.read_bytes()))
    server.start()


NUMBERS = ("CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t SELECT generate_series(1, 1000)")


@pytest.mark.parametrize(
    ("last", "change"),
    [
        ("VACUUM t", lambda data: data[:8192]),
        ("SELECT", lambda data: data[:8192]),
        ("VACUUM t", lambda data: bytes(8192) + data[8192:]),
    ],
    ids=["truncated", "truncated before a vacuum", "zeroed page"],
)
def test_lost_pages_are_found_through_an_index(server, last, change):
    sql(server, *NUMBERS, last)
    rewrite_file(server, "t", change)
    assert ("table scan", "failed", "public.t") in inspect(server, "app")
    assert ("table scan", "failed", "public.t") in inspect(server, "postgres")
    assert_maintenance_and_recover_fail(server)
    server.sql("CREATE EXTENSION amcheck", database="app")
    assert ("amcheck", "failed", "public.t") in inspect(server, "postgres")


def assert_maintenance_and_recover_fail(server):
    assert ("amcheck public.t", "critical") in {(f.subject, f.severity) for f in run_task(server, "integrity").findings}
    with pytest.raises(StepFailed, match=r"^public\.t "):
        as_superuser(server, lambda session: check_database(session, "app", 60))


def test_lost_pages_are_found_behind_row_security_and_expression_indexes(server):
    sql(
        server,
        *NUMBERS,
        "CREATE INDEX ON t ((id + 1)) WHERE id > 5",
        "ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
        "REVOKE ALL ON t FROM app",
    )
    rewrite_file(server, "t", lambda data: data[:8192])
    assert_maintenance_and_recover_fail(server)


# Reports damage if it is a superuser or can become one.
PROBE = """
    CREATE FUNCTION f() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        BEGIN PERFORM set_config('role', 'none', true); EXCEPTION WHEN insufficient_privilege THEN NULL; END;
        IF current_user = 'postgres' THEN RAISE data_corrupted; END IF;
        RETURN 1;
    END $$
"""


@pytest.mark.parametrize(
    "use",
    [
        pytest.param("CREATE INDEX ON t ((id + f()))", marks=pytest.mark.core),
        "CREATE INDEX ON t (id) WHERE id > f()",
        "CREATE STATISTICS s ON (id + f()) FROM t",
    ],
    ids=["index expression", "index predicate", "statistics"],
)
def test_no_caller_runs_an_owners_function_as_the_superuser(server, use):
    sql(server, *NUMBERS, PROBE, use)
    assert ("table scan", "ok", None) in inspect(server, "postgres")
    report = as_superuser(server, lambda session: check_relations(session, lambda: 60, may_install=True))
    assert (report.damaged, report.unread, report.recounted) == ([], {}, 1)
    assert sql(server, "SELECT FROM pg_class WHERE relpersistence = 't'") == []


def test_an_owners_function_leaves_no_prepared_statement_in_the_session(server):
    sql(
        server,
        *NUMBERS,
        "CREATE FUNCTION g() RETURNS int LANGUAGE plpgsql AS "
        "$$ BEGIN EXECUTE format('PREPARE %I AS SELECT 1', 'own' || random()); RETURN 1; END $$",
        "CREATE FUNCTION f() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN public.g(); END $$",
        "CREATE STATISTICS s ON (id + f()) FROM t",
    )

    async def check():
        session = await asyncpg.connect(server.url("app"))  # with a statement cache, as in `recover`
        try:
            report = await check_relations(session, lambda: 60, may_install=False)
            return report, await session.fetch("SELECT FROM pg_prepared_statements WHERE from_sql")
        finally:
            await session.close()

    report, leftovers = asyncio.run(check())
    assert (report.checked, report.recounted, leftovers) == (1, 1, [])


def test_a_superuser_queries_no_table_on_a_standby(server):
    sql(server, *NUMBERS, PROBE, "CREATE INDEX ON t ((id + f()))")
    signal = server.folder / "data" / "standby.signal"
    server.stop()
    signal.touch()
    server.start()
    try:
        assert ("table scan", "ok", None) in inspect(server, "app")
        rows = inspect(server, "postgres")
        assert {result for check, result, _ in rows if check in ("table scan", "coverage")} == {"skipped"}
    finally:
        server.sql("SELECT pg_promote()")


def test_a_scan_does_not_blame_the_table_for_its_index(server):
    sql(server, *NUMBERS)
    rewrite_file(server, "t_pkey", lambda data: b"x" * 100 + data[100:])
    assert {name for check, result, name in inspect(server, "app") if (check, result) == ("table scan", "failed")} == {
        "public.t_pkey"
    }
