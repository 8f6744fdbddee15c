"""A clean-up sees the rows of all tenants, in a Job and with the owner's URL, and the application never does."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from matriarch.maintenance import postgresql_cleanup
from matriarch.postgres.temporary_login import CLEANUP_LOGIN
from tests.maintenance.support import COUNT, create_sessions, kept_rows_by_finding, open_transaction, run_task, sql

pytestmark = pytest.mark.timeout(240)
both_ways = pytest.mark.parametrize("in_job", [True, False], ids=["job", "url"])


def protect(server, table):
    sql(
        server,
        f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
        f"CREATE POLICY own ON {table} USING (id::text = current_setting('app.tenant', true))",
    )


def on_delete(server, body):
    sql(
        server,
        f"CREATE FUNCTION react() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NULL; END $$",
        'CREATE TRIGGER react AFTER DELETE ON "Session" EXECUTE FUNCTION react()',
    )


@pytest.fixture(autouse=True)
def sessions(server, monkeypatch):
    monkeypatch.setattr(postgresql_cleanup, "ROWS_PER_SCAN", 200)
    create_sessions(server)
    protect(server, '"Session"')
    yield
    assert sql(server, COUNT) == [(0,)]
    assert server.sql("SELECT rolname FROM pg_roles WHERE rolbypassrls") == [("postgres",)]


@both_ways
def test_all_tenants_are_cleaned_up_while_the_application_sees_none(server, in_job):
    sql(
        server,
        'CREATE TABLE purchase (id int REFERENCES "Session" DEFERRABLE INITIALLY DEFERRED)',
        'CREATE TABLE device (id int REFERENCES "Session" ON DELETE CASCADE)',
        "INSERT INTO purchase VALUES (7)",
        "INSERT INTO device VALUES (8), (1005)",
    )
    protect(server, "device")
    dry_run = " ".join(run_task(server, "cleanup", in_job=in_job, dry_run=True).lines)
    assert "1,000 rows" in dry_run
    device_rows = 1 if in_job else "an unknown number of"
    assert f"{device_rows} rows from device" in dry_run
    with ThreadPoolExecutor() as pool:
        running = pool.submit(run_task, server, "cleanup", in_job=in_job, batch_size=100)
        while not running.done():
            assert sql(server, COUNT) == [(0,)]
    assert (running.result().gains, kept_rows_by_finding(running.result())) == (
        {"rowsDeleted": 999},
        {"cleanup-blocked": 1},
    )
    assert server.sql("SELECT id FROM device", database="app") == [(1005,)]


@both_ways
@pytest.mark.parametrize("statement", ["PERFORM FROM pg_authid", "SET ROLE postgres", "ALTER ROLE app BYPASSRLS"])
def test_a_trigger_gets_no_privilege_that_the_application_lacks(server, in_job, statement):
    on_delete(server, f"RESET SESSION AUTHORIZATION; RESET ROLE; {statement}")
    result = run_task(server, "cleanup", in_job=in_job)
    assert (result.outcome, result.gains) == ("failed", {"rowsDeleted": 0})
    assert "permission denied" in result.lines[-1]


@both_ways
def test_a_trigger_sees_all_rows_of_another_table_or_fails(server, in_job):
    sql(server, "CREATE TABLE tenant AS SELECT 1 AS id, false AS cleaned")
    protect(server, "tenant")
    on_delete(server, "UPDATE tenant SET cleaned = true")
    result = run_task(server, "cleanup", in_job=in_job)
    assert (result.outcome, result.gains["rowsDeleted"]) == (("done", 1000) if in_job else ("failed", 0))
    assert server.sql("SELECT cleaned FROM tenant", database="app") == [(in_job,)]


def test_the_job_has_the_settings_of_a_rotated_login_and_replaces_a_leftover_role(server):
    server.sql(
        "CREATE ROLE rotated LOGIN IN ROLE app",
        "ALTER ROLE rotated SET role = app",
        "ALTER ROLE rotated SET app.region = 'eu'",
        f"CREATE ROLE {CLEANUP_LOGIN} NOLOGIN",
    )
    sql(server, "CREATE SCHEMA app")
    on_delete(server, "CREATE TABLE IF NOT EXISTS archive AS SELECT current_setting('app.region')")
    assert run_task(server, "cleanup", login="rotated").gains == {"rowsDeleted": 1000}
    assert sql(server, "TABLE app.archive") == [("eu",)]


@both_ways
def test_a_long_reader_delays_only_the_clean_up_that_lifts_force(server, in_job):
    with open_transaction(server, COUNT):
        assert run_task(server, "cleanup", in_job=in_job).outcome == ("done" if in_job else "unfinished")


def test_the_url_of_a_role_that_cannot_see_all_rows_gives_a_finding(server):
    server.sql("CREATE ROLE guest LOGIN", 'GRANT SELECT, DELETE ON "Session" TO guest', database="app")
    assert list(kept_rows_by_finding(run_task(server, "cleanup", login="guest", in_job=False))) == ["cleanup-filtered"]
