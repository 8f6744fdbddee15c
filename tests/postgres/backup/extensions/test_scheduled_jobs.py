"""Scheduled jobs survive a logical restore, and do not run in rehearsals or in copies that hold them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import asyncpg
import pytest

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.decide.restore.scheduled_jobs import HOLD_PARAMETERS
from matriarch.jobs.backup_result import describe
from matriarch.jobs.spec import RestoreTask
from matriarch.local.restore.postgresql import load
from matriarch.local.transfer import Transfer
from matriarch.migrations.restored_copy import CopyOptions, restored_copy
from matriarch.postgres.config.preload import CLOSED, PAUSE_JOBS
from matriarch.repository.names import new_id
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.archive.archivebed import wait_until
from tests.postgres.backup.bed import KEY, ROLES, Postgres, in_loop, make_backup, restore_backup

TICKS = "SELECT count(*) FROM ticks"


def value(server: Postgres, query: str) -> object:
    return server.sql(query, database="app")[0][0]


@pytest.fixture(scope="module")
def ticking(new_server: Callable[..., Postgres]) -> Postgres:
    """A server on which the owner's job inserts a row into a hypertable every second."""
    server = new_server()
    server.sql(*ROLES[:5], "CREATE DATABASE app OWNER app")
    server.sql(
        "CREATE EXTENSION timescaledb", "CREATE EXTENSION pg_cron", "GRANT USAGE ON SCHEMA cron TO app", database="app"
    )
    server.sql(
        "CREATE TABLE note (id int PRIMARY KEY, body text)",
        "INSERT INTO note VALUES (1, 'original')",
        "CREATE TABLE ticks (at timestamptz NOT NULL, note int REFERENCES note)",
        "SELECT create_hypertable('ticks', by_range('at'))",
        "SELECT cron.schedule('tick', '1 seconds', 'INSERT INTO ticks VALUES (now(), 1)')",
        database="app",
        user="app",
    )
    wait_until(lambda: value(server, TICKS), "the job runs")
    return server


@pytest.mark.core
def test_jobs_run_again_after_a_restore_in_place(ticking: Postgres, store: LocalDirectory) -> None:
    assert make_backup(store, ticking).body.warnings == ()
    ticking.sql("UPDATE note SET body = 'overwritten'", "SELECT cron.unschedule('tick')", database="app", user="app")
    (ticking.folder / "data" / CLOSED).write_text("closed")
    tracker = ProgressTracker()
    result = restore_backup(store, ticking, mode="in-place", gate_closed=True, tracker=tracker)
    assert (result.kept, tracker.warnings, ticking.databases()) == ((), [], ["app", "postgres"])
    assert value(ticking, "SELECT body FROM note") == "original"
    restored = value(ticking, TICKS)
    wait_until(lambda: value(ticking, TICKS) != restored, "the restored job runs")
    assert value(ticking, "SELECT count(*) FROM ONLY ticks") == 0
    scheduler = "SELECT 1 FROM pg_stat_activity WHERE datname = 'app' AND backend_type ~ 'TimescaleDB.*Scheduler'"
    wait_until(lambda: ticking.sql(scheduler), "TimescaleDB's scheduler runs")


def test_no_job_writes_while_a_restore_in_place_pauses_them(ticking: Postgres, store: LocalDirectory) -> None:
    def configure(statement: str) -> None:
        ticking.sql(*(statement.format(*item) for item in PAUSE_JOBS.items()), "SELECT pg_reload_conf()")

    make_backup(store, ticking)
    slow = "SELECT cron.schedule('slow', '1 seconds', 'INSERT INTO ticks SELECT now(), 1 FROM pg_sleep(600)')"
    ticking.sql(slow, database="app", user="app")
    sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    wait_until(lambda: value(ticking, sleeping), "the slow job runs")
    configure("ALTER SYSTEM SET {} = '{}'")
    wait_until(lambda: not value(ticking, sleeping), "the slow job is cancelled")
    assert ticking.sql("SELECT name FROM pg_settings WHERE pending_restart") == []

    (ticking.folder / "data" / CLOSED).write_text("closed")
    tracker = ProgressTracker()
    restore_backup(store, ticking, restore_id="paused", mode="in-place", gate_closed=True, tracker=tracker)
    restored = value(ticking, TICKS)
    time.sleep(3)
    assert (value(ticking, TICKS), tracker.warnings) == (restored, [])
    configure("ALTER SYSTEM RESET {}")
    wait_until(lambda: value(ticking, TICKS) != restored, "the released job runs")


def test_a_rehearsal_can_schedule_jobs_but_runs_none(ticking: Postgres, store: LocalDirectory) -> None:
    async def rehearse() -> None:
        async with restored_copy(store, (KEY,), "latest", CopyOptions(database="app", role="app")) as copy:
            session = await asyncpg.connect(copy.url)
            before = await session.fetchval(TICKS)
            await session.execute("SELECT cron.schedule('purge', '1 seconds', 'DELETE FROM ticks')")
            await asyncio.sleep(3)
            assert await session.fetchval("SELECT count(*) FROM cron.job WHERE active") == 2
            assert await session.fetchval(TICKS) == before
            await session.close()

    make_backup(store, ticking)
    in_loop(rehearse())


def test_the_jobs_of_a_renamed_copy_do_not_name_the_original(ticking: Postgres, store: LocalDirectory) -> None:
    make_backup(store, ticking)
    tracker = ProgressTracker()
    restore_backup(store, ticking, restore_id="copy", renamed={"app": "copy"}, tracker=tracker, amcheck=False)
    assert ticking.sql("SELECT database FROM cron.job", database="copy") == [("copy",)]
    assert any("cron.database_name" in warning for warning in tracker.warnings)
    ticking.sql("DROP DATABASE copy WITH (FORCE)")


def test_a_target_without_the_library_is_left_unchanged(
    ticking: Postgres, target: Postgres, store: LocalDirectory
) -> None:
    make_backup(store, ticking)
    before = target.state()
    with pytest.raises(Refused, match="shared_preload_libraries"):
        restore_backup(store, target)
    assert target.state() == before


def test_a_held_copy_runs_no_job(ticking: Postgres, new_server: Callable[..., Postgres], store: LocalDirectory) -> None:
    assert describe(store, make_backup(store, ticking)).databases[0].preloads == ("pg_cron", "timescaledb")
    copy = new_server(**HOLD_PARAMETERS, **{"pg_partman_bgw.interval": "1", "log_min_messages": "debug1"})
    restore_backup(store, copy, amcheck=False)
    restored = value(copy, TICKS)
    time.sleep(3)
    assert value(copy, TICKS) == restored
    assert copy.sql("SELECT 1 FROM pg_stat_activity WHERE backend_type ~ 'Scheduler'") == []
    log = (copy.folder / "log").read_text()
    assert ("pg_partman master" in log, "pg_partman dynamic" in log) == (True, False)
    copy.sql("ALTER SYSTEM SET cron.launch_active_jobs = on", "SELECT pg_reload_conf()")
    wait_until(lambda: value(copy, TICKS) != restored, "the released job runs")


def test_five_jobs_run_at_once_beside_other_workers(ticking: Postgres) -> None:
    jobs = "SELECT cron.schedule('slow' || i, '1 seconds', 'SELECT pg_sleep(20)') FROM generate_series(1, 5) i"
    ticking.sql(jobs, database="app", user="app")
    try:
        sleeping = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        wait_until(lambda: value(ticking, sleeping) == 5, "five jobs run")
    finally:
        ticking.sql("DELETE FROM cron.job WHERE jobname ~ 'slow'", database="app")


def test_a_restore_to_another_server_holds_the_jobs_until_they_are_released(
    ticking: Postgres, new_server: Callable[..., Postgres], store: LocalDirectory
) -> None:
    ticking.sql(
        "CREATE SCHEMA partman",
        "CREATE EXTENSION pg_partman SCHEMA partman",
        "CREATE TABLE log (id int NOT NULL) PARTITION BY RANGE (id)",
        "SELECT partman.create_parent('public.log', 'id', '10')",
        "SELECT cron.alter_job(cron.schedule('off', '1 seconds', 'DELETE FROM ticks'), active := false)",
        # The Apache edition lacks add_job.
        "INSERT INTO _timescaledb_config.bgw_job (application_name, schedule_interval, max_runtime, max_retries, "
        "retry_period, proc_schema, proc_name) VALUES ('purge', '1 day', '0', -1, '1 day', 'public', 'purge')",
        database="app",
    )
    running = """SELECT ARRAY[(SELECT count(*) FROM cron.job WHERE active),
        (SELECT count(*) FROM partman.part_config WHERE automatic_maintenance = 'on'),
        (SELECT count(*) FROM timescaledb_information.jobs WHERE scheduled AND job_id >= 1000)]"""
    make_backup(store, ticking)

    def restore_to(server: Postgres, *, is_project: bool = False) -> list[str]:
        transfer = Transfer(store, (KEY,), ProgressTracker(), StopFlag())
        task = RestoreTask(backup="latest", mode="in-place", restore_id=new_id(), amcheck=False)
        in_loop(load(server.server(), transfer, task, is_project=is_project))
        return [warning.partition("To release them: ")[2] for warning in transfer.tracker.warnings if "held" in warning]

    copy = new_server()
    releases = restore_to(copy)
    restored = value(copy, TICKS)
    time.sleep(3)
    assert (value(copy, TICKS), value(copy, running)) == (restored, [0, 0, 0])
    copy.sql(*releases, database="app")
    assert value(copy, running) == [1, 1, 1]
    wait_until(lambda: value(copy, TICKS) != restored, "the released job runs")

    assert (restore_to(copy, is_project=True), value(copy, running)) == ([], [1, 1, 1])  # a rebuild
    assert (restore_to(ticking), value(ticking, running)) == ([], [1, 1, 1])
