"""Running statements are listed, reported and cancelled on a real server."""

from __future__ import annotations

import asyncio
import contextlib
import json

import asyncpg
import pytest

from matriarch.cli.doctor.performance import PerformanceFacts, check_performance
from matriarch.common.errors import Refused
from matriarch.insights.postgresql import long_statements
from matriarch.insights.postgresql.health import health_findings
from matriarch.local.insights import open_source
from matriarch.sql.running_sessions import cancel_statement
from tests.insights.health.cli import json_output, matriarch
from tests.insights.health.database import SECRET

SLEEP = "SELECT pg_sleep(300)"


async def listed(database, pid, wait_event="Timeout:PgSleep"):
    source = open_source(database.postgres.url(database.name, "monitor"))
    async with asyncio.timeout(30):
        while True:
            for statement in (await source.activity()).statements:
                if (statement.pid, statement.wait_event) == (pid, wait_event):
                    return statement
            await asyncio.sleep(0.1)


@contextlib.asynccontextmanager
async def running(url, sql=SLEEP, **settings):
    connection = await asyncpg.connect(url, server_settings=settings)
    task = asyncio.create_task(connection.execute(sql))
    try:
        yield connection, task
    finally:
        connection.terminate()
        await asyncio.gather(task, return_exceptions=True)


async def refusal(database, statement_id):
    """Return why a superuser, such as the controller, does not cancel the statement."""
    connection = await asyncpg.connect(database.postgres.url(database.name, "postgres"))
    with pytest.raises(Refused) as refused:
        await cancel_statement(connection.fetch, "db-1", statement_id)
    await connection.close()
    return refused.value.reason


async def test_the_command_lists_a_blocking_chain_without_values(database):
    async with database.blocking_chain() as (idle, migration, query):
        listed = json.loads(matriarch("activity", "--url", database.url, "-o", "json"))
        found = {statement["pid"]: statement for statement in listed["statements"]}
        text = matriarch("activity", "--url", database.url)
    assert {pid: statement["blockedBy"] for pid, statement in found.items()} == {
        idle: [],
        migration: [idle],
        query: [migration],
    }
    assert found[query]["waitEvent"] == "Lock:relation"
    assert found[migration]["ageSeconds"] > found[query]["ageSeconds"] > 1
    assert found[query]["id"] in text
    assert SECRET not in text + str(found)


@pytest.mark.parametrize("hold", ["BEGIN; SELECT pg_advisory_xact_lock(7)", "SELECT pg_advisory_lock(7)"])
async def test_an_idle_session_is_ended_only_while_it_blocks_another(database, hold):
    async with running(database.url, hold) as (blocker, holding):
        await holding
        async with running(database.url, "SELECT pg_advisory_lock(7)") as (waiter, waiting):
            blocked = await listed(database, waiter.get_server_pid(), "Lock:advisory")
            shown = await listed(database, blocker.get_server_pid(), "Client:ClientRead")
            await open_source(database.url).cancel(blocked.id)
            await asyncio.gather(waiting, return_exceptions=True)
            assert await refusal(database, shown.id) == "NotCancellable"

        async with running(database.url, "SELECT pg_advisory_lock(7)") as (waiter, waiting):
            await listed(database, waiter.get_server_pid(), "Lock:advisory")
            assert json_output("activity", "--url", database.url, "--cancel", shown.id, "--yes")["ended"]
            await asyncio.wait_for(waiting, 30)
        with pytest.raises((asyncpg.InterfaceError, asyncpg.PostgresError)):
            await blocker.execute("SELECT 1")


async def test_a_late_request_to_cancel_a_statement_does_not_end_its_session(database):
    async with running(database.url, "SELECT pg_advisory_lock(7)") as (first, holding):
        await holding
        async with running(database.url, "BEGIN; SELECT pg_advisory_lock(7)") as (second, waiting):
            shown = await listed(database, second.get_server_pid(), "Lock:advisory")
            await first.close()
            await waiting
            async with running(database.url, "SELECT pg_advisory_lock(7)") as (third, _):
                await listed(database, third.get_server_pid(), "Lock:advisory")
                assert await refusal(database, shown.id) == "StatementEnded"
                assert await second.fetchval("SELECT 1") == 1


async def test_cancelling_needs_confirmation_and_spares_the_next_statement(database):
    async with running(database.url) as (connection, first):
        shown = await listed(database, connection.get_server_pid())
        command = ("activity", "--url", database.url, "--cancel")
        matriarch(*command, shown.id, expect=2)
        matriarch(*command, shown.pid, "--yes", expect=2)
        with pytest.raises(Refused) as refused:
            await open_source(database.postgres.url(database.name, "monitor")).cancel(shown.id)
        assert (refused.value.reason, first.done()) == ("Forbidden", False)
        assert json_output(*command, shown.id, "--yes")["ended"]
        with pytest.raises(asyncpg.QueryCanceledError):
            await first

        second = asyncio.create_task(connection.execute(SLEEP))
        later = await listed(database, shown.pid)
        assert await refusal(database, shown.id) == "StatementEnded"
        assert (await open_source(database.url).cancel(later.id)).ended
        with pytest.raises(asyncpg.QueryCanceledError):
            await second


@pytest.mark.parametrize("settings", [{"application_name": "matriarch migrate"}, {"replication": "database"}])
async def test_own_and_replication_sessions_are_not_cancelled(database, settings):
    url = database.postgres.url(database.name, "postgres")
    async with running(url, f"SELECT pg_advisory_lock(1); {SLEEP}") as (holder, _):
        await listed(database, holder.get_server_pid())
        async with running(url, "SELECT pg_advisory_lock(1)", **settings) as (connection, task):
            shown = await listed(database, connection.get_server_pid(), "Lock:advisory")
            assert (shown.system, await refusal(database, shown.id), task.done()) == (True, "NotCancellable", False)


async def test_a_commit_that_waits_for_a_replica_is_not_cancelled(database):
    reload = "SELECT pg_reload_conf()"
    database.sql("ALTER SYSTEM SET synchronous_standby_names = absent", reload, user="postgres")
    try:
        database.sql("CHECKPOINT", user="postgres")  # The checkpointer puts the setting into effect.
        async with running(database.url, "SELECT pg_sleep(1); CREATE TABLE t ()", synchronous_commit="on") as (
            client,
            _,
        ):
            shown = await listed(database, client.get_server_pid(), "IPC:SyncRep")
            assert await refusal(database, shown.id) == "NotCancellable"
    finally:
        database.sql("ALTER SYSTEM RESET synchronous_standby_names", reload, user="postgres")


async def test_truncated_text_in_another_encoding_is_listed_without_values(database):
    database.sql("CREATE DATABASE latin TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'", user="postgres")
    try:
        async with running(database.postgres.url("latin", "app"), f"{SLEEP}, 'é\\x{SECRET * 200}'") as (connection, _):
            shown = await listed(database, connection.get_server_pid())
            assert (shown.query, shown.truncated) == ("SELECT pg_sleep($1), $2", True)
    finally:
        database.sql("DROP DATABASE latin WITH (FORCE)", user="postgres")


async def test_the_doctor_sees_a_long_statement_or_reports_that_it_is_hidden(database, monkeypatch):
    monkeypatch.setattr(long_statements, "LONG_SECONDS", 0)
    url = database.postgres.url(database.name, "postgres")
    async with running(url) as (connection, _):
        shown = await listed(database, connection.get_server_pid())
        report = await open_source(url).report()
        blind = await open_source(database.url).report()
        assert "pg_monitor" in matriarch("activity", "--url", database.url)
    assert [(finding.id, finding.evidence["statementId"]) for finding in report.findings] == [
        ("long-running-query", shown.id)
    ]
    assert "warn" in {check.result for check in check_performance(PerformanceFacts(report))}
    assert {note.area for note in blind.skipped} >= {"queries", "locks"}


async def test_a_check_that_cannot_run_takes_no_other_with_it(database):
    database.sql("CREATE SEQUENCE locked", "CREATE SEQUENCE spent MAXVALUE 10", "SELECT setval('spent', 10)")
    database.sql("REVOKE SELECT ON pg_stat_progress_create_index FROM PUBLIC", user="postgres")
    async with running(database.url, f"ALTER SEQUENCE locked RESTART; {SLEEP}") as (connection, _):
        await listed(database, connection.get_server_pid())
        findings, skipped = await health_findings(database.server)
    assert [finding.subject for finding in findings] == ["public.spent"]
    assert [(note.area, note.database) for note in skipped] == [
        ("indexes", database.name),
        ("resources", database.name),
    ]


async def test_a_failed_statement_has_no_text(database):
    async with running(database.url, "BEGIN") as (connection, begin):
        await begin
        with pytest.raises(asyncpg.PostgresSyntaxError):
            await connection.execute(f"SELECT 'O'Brien', '{SECRET}'")
        shown = await listed(database, connection.get_server_pid(), "Client:ClientRead")
    assert (shown.query, shown.summary) == (None, None)
