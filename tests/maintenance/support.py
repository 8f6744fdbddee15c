"""Run maintenance tasks in the test's process, wired as in a Job."""

from __future__ import annotations

import asyncio
import contextlib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import asyncpg

from matriarch.decide.maintenance.cleanup import Cleanup, parse_cleanup
from matriarch.insights.postgresql.server import Server
from matriarch.jobs.maintenance_spec import MaintainTask
from matriarch.maintenance.postgresql import PostgresDatabase
from matriarch.maintenance.runner import Runner
from matriarch.maintenance.sqlite import SqliteDatabase
from matriarch.postgres.temporary_login import CLEANUP_LOGIN

SESSIONS = (Cleanup(table="Session", column="expires"),)
COUNT = 'SELECT count(*) FROM "Session"'


def sql(server, *statements):
    return server.sql(*statements, database="app", user="app")


def create_sessions(server, expired=1000):
    sql(
        server,
        'CREATE TABLE "Session" (id int PRIMARY KEY, expires timestamp(3))',
        f"""INSERT INTO "Session" SELECT i, now() + (i - {expired}.5) * interval '1 hour'
            FROM generate_series(1, {expired + 10}) i""",
    )


def make_runner(server, *tasks, seconds=120, login="app", in_job=True, **options):
    """Without `in_job`, a clean-up has only the application's login, as with `matriarch maintain --url`."""

    async def connect(database):
        return await server.server().connect(database)

    async def connect_as_application(database):
        return await server.server(login).connect_as_application(database, name="maintain", schema=None)

    async def connect_as_cleanup(database):
        return await server.server(CLEANUP_LOGIN).connect_as_application(database, name="maintain", schema=None)

    deadline = (datetime.now(UTC) + timedelta(seconds=seconds)).isoformat()
    task = MaintainTask(tasks=tasks, deadline=deadline, **{"cleanups": SESSIONS, **options})
    database = PostgresDatabase(
        Server("test", connect, connect, "postgres"),
        connect_as_application,
        "app",
        task,
        connect_as_cleanup if in_job else None,
    )
    return Runner(database, task, retry_delays=(0.1,))


def run_task(server, task, **options):
    return asyncio.run(make_runner(server, task, **options).run())[0]


@contextlib.contextmanager
def open_transaction(server, statement):
    """Keep another session's transaction open, and commit it at the end."""
    with asyncio.Runner() as loop:
        session = loop.run(asyncpg.connect(server.url("app", "app")))
        loop.run(session.execute(f"BEGIN; {statement}"))
        yield
        loop.run(session.execute("COMMIT"))
        loop.run(session.close())


def clean_postgresql(server, rule, **options):
    return run_task(server, "cleanup", cleanups=(parse_cleanup(rule),), **options)


def clean_sqlite(path, rule, **options):
    deadline = (datetime.now(UTC) + timedelta(seconds=60)).isoformat()
    task = MaintainTask(tasks=("cleanup",), deadline=deadline, cleanups=(parse_cleanup(rule),), **options)
    return asyncio.run(Runner(SqliteDatabase(Path(path), task), task, ()).run())[0]


def kept_rows_by_finding(result):
    """Return the number of kept rows by finding."""
    return {finding.id: finding.evidence.get("rows") for finding in result.findings}
