"""Transactions, locks, sessions and lost connections on PostgreSQL."""

from __future__ import annotations

import asyncio
import signal
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import asyncpg
import pytest

from matriarch.common.errors import Unavailable
from matriarch.migrations.database import Timeouts
from matriarch.migrations.deploy import DeployFailed
from matriarch.migrations.reset import erase
from tests.migrations.project import Project, wait_until
from tests.postgres.backup.bed import Postgres

READINGS = """CREATE TABLE reading (id integer PRIMARY KEY, meter integer);
INSERT INTO reading SELECT g, g % 50 FROM generate_series(1, 1000) g;
"""
SHIRTS = """CREATE TYPE "Size" AS ENUM ('S', 'M');
CREATE TABLE "Shirt" ("id" integer PRIMARY KEY, "size" "Size" NOT NULL DEFAULT 'S');
"""
SLEEPING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"


def test_a_waiting_deploy_does_not_deadlock_with_a_concurrent_index_build(postgresql: Project) -> None:
    postgresql.add("001_start", READINGS + "SELECT pg_sleep(2);")
    postgresql.add("002_index", "CREATE INDEX CONCURRENTLY IF NOT EXISTS reading_meter ON reading (meter);")
    with ThreadPoolExecutor() as pool:
        first = pool.submit(postgresql.deploy)
        wait_until(lambda: postgresql.sql(SLEEPING))
        assert postgresql.sql("SELECT pg_try_advisory_lock(72707369)") == [(False,)]
        assert postgresql.deploy().applied == ()
        assert (len(first.result().applied), first.result().invalid_indexes) == (2, ())
    assert postgresql.sql("SELECT count(*) FROM _prisma_migrations") == [(2,)]
    assert postgresql.sql("SELECT indisvalid FROM pg_index WHERE indexrelid = 'reading_meter'::regclass") == [(True,)]


def test_an_invalid_index_is_reported_even_if_a_retry_skips_it(postgresql: Project) -> None:
    postgresql.add("001_start", READINGS)
    postgresql.add("002_index", "CREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS reading_meter ON reading (meter);")
    with pytest.raises(DeployFailed) as caught:
        postgresql.deploy()
    assert (caught.value.failure.outcome, caught.value.result.invalid_indexes) == ("Partial", ("reading_meter",))
    postgresql.resolve("002_index", "rolled-back")
    assert postgresql.deploy().invalid_indexes == ("reading_meter",)


@pytest.mark.parametrize(
    "build", ["CREATE INDEX CONCURRENTLY ON reading (meter)", "REINDEX TABLE CONCURRENTLY reading"]
)
def test_an_index_that_another_role_is_building_is_not_reported(postgresql: Project, build: str) -> None:
    async def plan_during_the_build() -> tuple[str, ...]:
        writer = await asyncpg.connect(postgresql.url)
        try:
            await writer.execute("BEGIN; DELETE FROM reading")  # The build waits for this transaction.
            building = asyncio.create_task(asyncio.to_thread(postgresql.as_superuser().sql, build))
            await asyncio.to_thread(wait_until, lambda: postgresql.sql("SELECT FROM pg_index WHERE NOT indisvalid"))
            plan = await asyncio.to_thread(postgresql.plan)
        finally:
            await writer.close()
        await building
        return plan.invalid_indexes

    postgresql.add("001_start", READINGS)
    postgresql.deploy()
    assert asyncio.run(plan_during_the_build()) == ()


@pytest.mark.parametrize(("value", "warnings"), [("'L'", ["NotAtomic"]), ("E'\\114'", [])])
def test_a_new_enum_value_can_be_used_in_the_same_file(postgresql: Project, value: str, warnings: list[str]) -> None:
    postgresql.add("001_start", SHIRTS)
    postgresql.add(
        "002_large", f"""ALTER TYPE "Size" ADD VALUE 'L';\nALTER TABLE "Shirt" ALTER "size" SET DEFAULT {value};"""
    )
    result = postgresql.deploy()
    assert [finding.kind for finding in result.plan.findings] == warnings
    assert [migration.atomic for migration in result.applied] == [True, False]
    assert postgresql.sql('INSERT INTO "Shirt" VALUES (1) RETURNING size::text') == [("L",)]


def test_function_bodies_and_procedures_that_commit(postgresql: Project) -> None:
    postgresql.add(
        "001_start",
        """CREATE TABLE log (note text); /* a /* nested; */ comment */
        CREATE FUNCTION one() RETURNS integer LANGUAGE sql BEGIN ATOMIC SELECT 0; SELECT CASE WHEN true THEN 1 END; END;
        DO $body$ BEGIN INSERT INTO log VALUES (E'a\\';' || one()); COMMIT; END $body$;""",
    )
    postgresql.deploy()
    assert postgresql.sql("SELECT note FROM log") == [("a';1",)]


def test_a_syntax_error_is_reported_with_its_line(postgresql: Project) -> None:
    postgresql.add("001_start", f"-- é\n{READINGS}\n-- comment\nALTER TABLE reading\n  ADD COLUMN;\nSELECT 1;")
    with pytest.raises(DeployFailed) as caught:
        postgresql.deploy()
    assert caught.value.failure.line == 7


def test_each_migration_sees_a_fresh_application_session(postgresql: Project) -> None:
    postgresql.sql("ALTER ROLE app SET TimeZone = 'Asia/Tokyo'")
    try:
        postgresql.add("001_dump", "SELECT set_config('search_path', '', false); SET statement_timeout = 0;")
        postgresql.add(
            "002_settings",
            """CREATE VIEW settings AS SELECT name, setting FROM pg_settings;
            CREATE TABLE seen AS SELECT * FROM settings
            WHERE name IN ('TimeZone', 'row_security', 'statement_timeout')""",
        )
        postgresql.deploy(timeouts=Timeouts(statement=99))
    finally:
        postgresql.sql("ALTER ROLE app RESET TimeZone")
    seen = dict(postgresql.sql("SELECT * FROM seen"))
    assert seen == {"TimeZone": "Asia/Tokyo", "row_security": "off", "statement_timeout": "99000"}


def test_the_schema_parameter_selects_the_schema_of_tables_and_history(postgresql: Project) -> None:
    postgresql.sql("CREATE TABLE unrelated (id integer)")
    postgresql.add("001_start", READINGS)
    replace(postgresql, url=f"{postgresql.url}&schema=My%20Shop&connection_limit=5").deploy()
    tables = postgresql.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'My Shop' ORDER BY 1")
    assert tables == [("_prisma_migrations",), ("reading",)]


def test_a_lock_timeout_leaves_the_migration_pending(postgresql: Project) -> None:
    async def deploy_beside_a_reader() -> None:
        session = await asyncpg.connect(postgresql.url)
        try:
            await session.execute("BEGIN; SELECT FROM reading")
            await asyncio.to_thread(postgresql.deploy, timeouts=Timeouts(lock=0.3))
        finally:
            await session.close()

    postgresql.add("001_start", READINGS)
    postgresql.deploy()
    postgresql.add("002_unit", "ALTER TABLE reading ADD COLUMN unit text;")
    with pytest.raises(DeployFailed) as caught:
        asyncio.run(deploy_beside_a_reader())
    assert caught.value.reason == "LockTimeout"
    assert len(postgresql.deploy().applied) == 1


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_a_killed_client_leaves_an_atomic_migration_pending(postgresql: Project, number: signal.Signals) -> None:
    postgresql.add("001_start", f"BEGIN; {READINGS} SELECT pg_sleep(600); COMMIT;")
    with postgresql.start("deploy", "--no-backup") as process:
        wait_until(lambda: postgresql.sql(SLEEPING))
        process.send_signal(number)
        process.wait(30)
    assert postgresql.states() == {"001_start": "Pending"}
    postgresql.add("001_start", READINGS)
    assert len(postgresql.deploy(timeouts=Timeouts(deploy_lock=30)).applied) == 1


@pytest.mark.parametrize(
    ("sql", "outcome", "state", "columns"),
    [
        (f"{READINGS} SELECT pg_sleep(600);", "RolledBack", "Pending", []),
        (f"{READINGS} COMMIT; SELECT pg_sleep(600);", "Partial", "Failed", ["id", "meter"]),
    ],
)
def test_a_lost_connection_leaves_a_true_history(
    postgresql: Project, sql: str, outcome: str, state: str, columns: list[str]
) -> None:
    postgresql.add("001_start", sql)
    with ThreadPoolExecutor() as pool:
        running = pool.submit(postgresql.deploy)
        wait_until(lambda: postgresql.sql(SLEEPING))
        postgresql.sql(f"SELECT pg_terminate_backend(pid) FROM ({SLEEPING}) sleeping")
        with pytest.raises(DeployFailed) as caught:
            running.result()
    assert (caught.value.reason, caught.value.failure.outcome) == ("ConnectionLost", outcome)
    assert (postgresql.states(), postgresql.columns("reading")) == ({"001_start": state}, columns)


def test_a_crash_during_the_commit_has_an_unknown_outcome_that_the_history_settles(
    tools: Path, short_folder: Path, tmp_path: Path
) -> None:
    def require_standby(required: str) -> None:
        server.sql(f"ALTER SYSTEM SET synchronous_standby_names = '{required}'", "SELECT pg_reload_conf()")
        wait_until(lambda: server.sql("SHOW synchronous_standby_names") == [(required,)])

    server = Postgres(short_folder / "crash").create()
    try:
        project = Project(tmp_path, "postgresql", server.url())
        project.add("001_start", READINGS)
        project.deploy()
        project.add("002_unit", "ALTER TABLE reading ADD COLUMN unit text;")
        require_standby("absent")
        with ThreadPoolExecutor() as pool:
            running = pool.submit(project.deploy)
            try:
                wait_until(lambda: server.sql("SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"))
            finally:
                server.stop(signal.SIGQUIT)
            with pytest.raises(DeployFailed) as caught:
                running.result()
        assert (caught.value.failure.outcome, caught.value.failure.needs_resolve) == ("Unknown", False)
        with pytest.raises(Unavailable):
            project.plan()
        server.start()
        assert (project.states()["002_unit"], project.columns("reading")) == ("Applied", ["id", "meter", "unit"])
    finally:
        server.stop()


@pytest.mark.core
def test_a_session_authorization_ends_with_its_file(postgresql: Project) -> None:
    postgresql.prepare(READINGS, "SET SESSION AUTHORIZATION app;", "CREATE TABLE seen AS SELECT current_user;")
    postgresql.as_superuser().deploy()
    assert postgresql.as_superuser().sql("TABLE seen") == [("postgres",)]


@pytest.mark.core
def test_a_reset_keeps_the_owner_the_grants_and_the_default_privileges(postgresql: Project) -> None:
    access = """SELECT nspowner, ARRAY(SELECT unnest(nspacl)::text ORDER BY 1), obj_description(oid, 'pg_namespace')
                FROM pg_namespace WHERE nspname = 'public'"""
    postgresql.prepare(READINGS)
    postgresql.sql("GRANT CREATE ON SCHEMA public TO pg_monitor WITH GRANT OPTION")
    postgresql.sql("ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO pg_monitor")
    before = postgresql.sql(access)
    postgresql.call(lambda database, _: database.set_development(marked=True))
    postgresql.call(erase)
    assert len(postgresql.deploy().applied) == 1
    assert postgresql.sql(access) == before
    assert postgresql.sql("SELECT has_table_privilege('pg_monitor', 'reading', 'SELECT')") == [(True,)]
