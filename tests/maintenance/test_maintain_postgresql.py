"""The maintenance tasks on a real PostgreSQL server, wired as in a Job, and `matriarch maintain --url`."""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from dev.clients.kubectl import wait
from matriarch.decide.maintenance.cleanup import Cleanup
from matriarch.insights.postgresql import health_rules
from matriarch.maintenance import postgresql, postgresql_cleanup
from matriarch.postgres.sql import quote
from tests.insights.health.cli import json_output, matriarch
from tests.maintenance.support import COUNT, SESSIONS, create_sessions, make_runner, open_transaction, run_task, sql

pytestmark = pytest.mark.timeout(240)


@pytest.mark.parametrize("zone", ["Pacific/Kiritimati", "Pacific/Honolulu"])
@pytest.mark.parametrize("column_type", ["timestamp(3)", "timestamptz"])
@pytest.mark.core
def test_only_expired_rows_are_deleted_whatever_the_time_zone_and_the_names(server, zone, column_type):
    table = 'a"; DROP TABLE x; --\n$1'
    column = "ex'pires $2"
    sql(
        server,
        "SET TimeZone = UTC",
        "CREATE TABLE _prisma_migrations ()",
        f"CREATE TABLE {quote(table)} (id int, {quote(column)} {column_type})",
        f"INSERT INTO {quote(table)} VALUES (1, now() - interval '49 h'), (2, now() - interval '47 h'), (3, NULL)",
        f"ALTER DATABASE app SET TimeZone = '{zone}'",
    )
    result = run_task(server, "cleanup", cleanups=(Cleanup(table=table, column=column, older_than_days=2),))
    assert (result.outcome, result.gains) == ("done", {"rowsDeleted": 1})
    assert sql(server, f"SELECT id FROM {quote(table)} ORDER BY 1") == [(2,), (3,)]


@pytest.mark.core
def test_batches_are_separate_transactions_and_triggers_cannot_become_superuser(server, monkeypatch):
    monkeypatch.setattr(postgresql_cleanup, "ROWS_PER_SCAN", 300)
    create_sessions(server)
    sql(
        server,
        "CREATE TABLE seen (role text, transaction xid8)",
        """CREATE FUNCTION remember() RETURNS trigger LANGUAGE plpgsql AS
           'BEGIN RESET ROLE; INSERT INTO seen VALUES (current_user, pg_current_xact_id()); RETURN NULL; END'""",
        """CREATE CONSTRAINT TRIGGER remember AFTER DELETE ON "Session" INITIALLY DEFERRED
           FOR EACH ROW EXECUTE FUNCTION remember()""",
    )
    assert run_task(server, "cleanup", dry_run=True).gains == {}
    assert run_task(server, "cleanup", batch_size=100).gains == {"rowsDeleted": 1000}
    batches = sql(server, "SELECT role, count(*) FROM seen GROUP BY role, transaction")
    assert ({role for role, _ in batches}, max(rows for _, rows in batches)) == ({"app"}, 100)
    assert sql(server, COUNT) == [(10,)]


@pytest.mark.core
def test_a_partition_keeps_its_current_rows_at_the_same_addresses(server):
    sql(
        server,
        'CREATE TABLE "Session" (expires date) PARTITION BY RANGE (expires)',
        """CREATE TABLE past PARTITION OF "Session" FOR VALUES FROM (MINVALUE) TO ('2020-01-01')""",
        'CREATE TABLE rest PARTITION OF "Session" DEFAULT',
        """INSERT INTO "Session" VALUES ('2019-01-01'), ((now() AT TIME ZONE 'UTC')::date + 1)""",
    )
    assert run_task(server, "cleanup").gains == {"rowsDeleted": 1}
    assert sql(server, "SELECT count(*) FROM rest") == [(1,)]


@pytest.mark.core
def test_a_locked_batch_is_skipped_and_a_renewed_row_survives(server):
    create_sessions(server)
    with open_transaction(server, """UPDATE "Session" SET expires = '2100-01-01' WHERE id = 1"""):
        result = run_task(server, "cleanup", batch_size=100)
    assert (result.outcome, result.gains) == ("unfinished", {"rowsDeleted": 900})
    assert run_task(server, "cleanup").gains == {"rowsDeleted": 99}
    assert sql(server, 'SELECT min(id) FROM "Session"') == [(1,)]


@pytest.mark.core
def test_a_wrong_rule_fails_without_stopping_the_others(server):
    create_sessions(server)
    wrong = [("session", "expires"), ("Session", "nope"), ("Session", "id")]
    rules = [Cleanup(table=table, column=column, older_than_days=0) for table, column in wrong]
    result = run_task(server, "cleanup", cleanups=(*rules, *SESSIONS))
    assert (result.outcome, result.gains, len(result.lines)) == ("failed", {"rowsDeleted": 1000}, 4)


def test_nothing_heavy_starts_after_the_window(server):
    create_sessions(server)
    results = asyncio.run(make_runner(server, "cleanup", "analyze", "integrity", "security-review", seconds=-1).run())
    assert [result.outcome for result in results] == ["unfinished", "unfinished", "unfinished", "done"]
    assert sql(server, COUNT) == [(1010,)]


def test_a_lost_session_is_replaced(server):
    create_sessions(server)
    end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE '%WITH deleted%' AND usename = 'app'"
    with ThreadPoolExecutor() as pool:
        with open_transaction(server, 'SELECT FROM "Session" WHERE id BETWEEN 400 AND 900 FOR UPDATE'):
            running = pool.submit(run_task, server, "cleanup", batch_size=100)
            wait("a delete", lambda: server.sql(end) or None, timeout=30)
        running.result()
    assert len(running.result().lines) >= 2
    assert sql(server, COUNT)[0][0] < 600


def test_heavy_work_pauses_while_a_replica_lags(server):
    standby = server.clone(server.folder.parent / "standby")
    try:
        standby.sql(
            "ALTER SYSTEM SET wal_receiver_status_interval = 1", "SELECT pg_reload_conf(), pg_wal_replay_pause()"
        )
        create_sessions(server)
        lag = "SELECT 1 FROM pg_stat_replication WHERE replay_lag > '1 s'"
        wait("the lag", lambda: server.sql(lag) or None, timeout=60)
        assert run_task(server, "analyze", max_lag_seconds=1, delayed=("walreceiver",)).outcome == "done"
        assert run_task(server, "cleanup", max_lag_seconds=1, seconds=1).outcome == "unfinished"
        with ThreadPoolExecutor() as pool:
            running = pool.submit(run_task, server, "cleanup", max_lag_seconds=1)
            time.sleep(1.5)
            assert sql(server, COUNT) == [(1010,)]
            standby.sql("SELECT pg_wal_replay_resume()")
            assert running.result().gains == {"rowsDeleted": 1000}
        assert run_task(standby, "cleanup").outcome == "failed"
    finally:
        standby.stop()


def test_only_stale_tables_are_analyzed_and_a_locked_one_is_left(server, monkeypatch):
    monkeypatch.setattr(postgresql, "ANALYZE_LOCK_TIMEOUT", 0.1)
    sql(server, *(f"CREATE TABLE {name} AS SELECT generate_series(1, 1000) n" for name in ("fresh", "stale", "busy")))
    sql(server, "ANALYZE fresh", "CREATE TABLE parent (n int) PARTITION BY RANGE (n)")
    with open_transaction(server, "LOCK busy"):
        result = run_task(server, "analyze")
    assert (result.outcome, result.gains) == ("unfinished", {"tablesAnalyzed": 1})
    assert run_task(server, "statistics").gains == {"tablesAnalyzed": 2}  # busy, and parent, which autovacuum ignores
    assert run_task(server, "analyze").gains == {}


def test_a_bloated_index_is_rebuilt_and_a_failed_rebuild_leaves_no_copy(server, monkeypatch):
    monkeypatch.setattr(health_rules, "BLOAT_BYTES", 1 << 20)
    monkeypatch.setattr(postgresql, "REINDEX_LOCK_TIMEOUT", 0.2)
    monkeypatch.setattr(postgresql, "CLEAN_UP_TIMEOUT", 0.2)
    indexes = """SELECT indexrelid::regclass::text, indisvalid FROM pg_index WHERE indrelid = '"Big"'::regclass"""
    sql(
        server,
        'CREATE TABLE "Big" (id int PRIMARY KEY)',
        'INSERT INTO "Big" SELECT generate_series(1, 100000)',
        'DELETE FROM "Big" WHERE id % 20 > 0',
        'VACUUM ANALYZE "Big"',
    )
    assert run_task(server, "reindex", dry_run=True).gains == {}
    assert run_task(server, "reindex", free_bytes=1000).outcome == "unfinished"
    with open_transaction(server, 'INSERT INTO "Big" VALUES (-1)'):
        assert run_task(server, "reindex").outcome == "unfinished"
    result = run_task(server, "reindex")
    assert (result.outcome, result.gains["indexesRebuilt"]) == ("done", 1)
    assert result.gains["bytesFreed"] > 1 << 20
    assert sql(server, indexes) == [('"Big_pkey"', True)]
    assert run_task(server, "reindex").gains == {}


def test_a_superusers_url_does_not_clean_up_another_roles_table(server):
    create_sessions(server)
    arguments = ("--url", server.url("app"), "--task", "cleanup", "--cleanup", "Session.expires")
    assert json_output("maintain", *arguments, expect=1)["result"] == "Failed"
    assert sql(server, COUNT) == [(1010,)]


def test_the_command_runs_every_task_with_the_role_of_the_url(server):
    create_sessions(server)
    sql(server, 'GRANT ALL ON "Session" TO PUBLIC')
    arguments = ("maintain", "--url", server.url("app", "app"), "--cleanup", "public.Session.expires")
    assert "Would delete 1,000 rows" in matriarch(*arguments, "--dry-run")
    report = json_output(*arguments, "--task", "all", expect=1)
    tasks = {task["name"]: task for task in report["tasks"]}
    assert (report["result"], report["gains"]["rowsDeleted"], len(tasks)) == ("NeedsAttention", 1000, 19)
    assert any("Session" in finding["subject"] for finding in tasks["security-audit"]["findings"])
