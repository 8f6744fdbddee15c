"""Test that cancelling a wait for replication closes the connection, so the client cannot mistake it for success."""

from __future__ import annotations

import asyncio
import subprocess

import asyncpg
import pytest

from matriarch.postgres.config.preload import SYNC_WAIT
from matriarch.postgres.standby_names import UNSATISFIABLE, render_names
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming

pytestmark = pytest.mark.timeout(240)

LIBRARIES = (SYNC_WAIT, "pg_stat_statements")
WAITING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
# what asyncpg raises for a connection that ended in the middle of a query
LOST = (asyncpg.ConnectionDoesNotExistError, ConnectionError)


@pytest.fixture
async def one(box: Box) -> Member:
    """A primary whose commits wait for a standby that does not exist yet."""
    member = await box.primary(preload=LIBRARIES)
    await member.sql("CREATE TABLE t (i int PRIMARY KEY, j text)", synchronous_commit="local")
    await member.server.quorum.set_standby_names(UNSATISFIABLE)
    assert await member.server.quorum.probe_sync_rep()
    return member


async def _rows(member: Member) -> list[int]:
    return [r["i"] for r in await member.sql("SELECT i FROM t ORDER BY i")]


async def _waiting_pid(member: Member) -> int:
    await eventually(lambda: _has_waiting_session(member), "a commit waits")
    return int((await member.sql(WAITING))[0]["pid"])


async def _has_waiting_session(member: Member) -> bool:
    return bool(await member.sql(WAITING))


async def _wait_session_ended(member: Member, pid: int) -> None:
    async def has_ended() -> bool:
        return not await member.sql("SELECT 1 FROM pg_stat_activity WHERE pid = $1", pid)

    await eventually(has_ended, f"session {pid} ended")


async def _cancel_in_the_wait(member: Member, session: asyncpg.Connection[asyncpg.Record], sql: str) -> None:
    """Runs `sql` and cancels it while it waits: the connection must be lost, and the session gone."""
    work = asyncio.create_task(session.fetch(sql) if "RETURNING" in sql else session.execute(sql))
    pid = await _waiting_pid(member)
    await member.sql("SELECT pg_cancel_backend($1)", pid)
    with pytest.raises(LOST):
        await work
    assert session.is_closed()
    await _wait_session_ended(member, pid)


@pytest.mark.core
async def test_a_cancel_in_the_wait_loses_the_connection(one: Member) -> None:
    await _cancel_in_the_wait(one, await one.connect(), "INSERT INTO t VALUES (1)")
    session = await one.connect()
    await session.execute("BEGIN")
    await session.execute("INSERT INTO t VALUES (2)")
    await _cancel_in_the_wait(one, session, "COMMIT")
    assert await _rows(one) == [1, 2]  # committed locally, which is consistent with an unknown outcome


async def test_statement_timeout_in_the_wait_loses_the_connection(one: Member) -> None:
    """PostgreSQL stops the timer before a client's commit, but not before a COMMIT inside a DO block."""
    session = await one.connect(statement_timeout="300ms")
    with pytest.raises(LOST):
        await session.execute("DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; END $$")
    assert await _rows(one) == [1]


async def test_buffered_results_do_not_reveal_the_commit(one: Member) -> None:
    """Cover the extended protocol, and earlier results of a multi-statement query."""
    returning = "INSERT INTO t SELECT g, repeat('x', 100) FROM generate_series(1, 200) g RETURNING *"
    await _cancel_in_the_wait(one, await one.connect(), returning)
    await _cancel_in_the_wait(one, await one.connect(), "SELECT 1; BEGIN; INSERT INTO t VALUES (900); COMMIT; SELECT 1")
    assert len(await _rows(one)) == 201


def _psql(member: Member, *commands: str) -> subprocess.CompletedProcess[str]:
    arguments = [w for c in commands for w in ("-c", c)]
    target = f"host={member.paths.socket_dir} port={member.box.port} user=postgres dbname=app"
    return subprocess.run(
        [member.paths.bin / "psql", "-XAt", target, *arguments], capture_output=True, text=True, timeout=30, check=False
    )


async def _psql_cancelled(member: Member) -> subprocess.CompletedProcess[str]:
    work = asyncio.create_task(asyncio.to_thread(_psql, member, "INSERT INTO t VALUES (1)"))
    await member.sql("SELECT pg_cancel_backend($1)", await _waiting_pid(member))
    return await work


async def test_psql_sees_a_lost_connection(one: Member) -> None:
    result = await _psql_cancelled(one)
    assert result.returncode == 2  # psql's exit code for a lost connection
    assert "INSERT" not in result.stdout
    assert "closed the connection unexpectedly" in result.stderr
    assert "canceling wait" not in result.stderr
    assert "canceling wait for synchronous replication" in one.log.read_text()
    assert "so that the client takes the outcome as unknown" in one.log.read_text()


async def test_cancelled_two_phase_commit_loses_the_connection(box: Box) -> None:
    primary = await box.primary(
        preload=LIBRARIES,
        parameters={"shared_buffers": "16MB", "max_prepared_transactions": "5"},
    )
    await primary.sql("CREATE TABLE t (i int PRIMARY KEY)", synchronous_commit="local")
    await primary.server.quorum.set_standby_names(UNSATISFIABLE)
    assert await primary.server.quorum.probe_sync_rep()
    prepare = "BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'x'"
    await _cancel_in_the_wait(primary, await primary.connect(), prepare)
    assert await primary.value("SELECT gid FROM pg_prepared_xacts") == "x"
    session = await primary.connect(statement_timeout="300ms")
    with pytest.raises(LOST):
        await session.execute("COMMIT PREPARED 'x'")
    assert await _rows(primary) == [1]


async def test_cancelled_commit_reaches_a_later_standby(box: Box, one: Member) -> None:
    await _cancel_in_the_wait(one, await one.connect(), "INSERT INTO t VALUES (7)")
    two = await box.standby(2, one, preload=LIBRARIES)
    await one.server.quorum.set_standby_names(render_names(1, [two.name]))
    await wait_streaming(one, two)
    await one.sql("INSERT INTO t VALUES (8)", synchronous_commit="remote_apply")
    assert await _rows(two) == [7, 8]


async def test_ordinary_cancels_and_commits_are_unaffected(one: Member) -> None:
    session = await one.connect(statement_timeout="100ms")
    with pytest.raises(asyncpg.QueryCanceledError):
        await session.execute("SELECT pg_sleep(10)")
    with pytest.raises(asyncpg.RaiseError):
        await session.execute("DO $$ BEGIN RAISE WARNING 'mine'; RAISE EXCEPTION 'mine too'; END $$")
    assert await session.fetchval("SELECT 1") == 1
    assert await session.execute("SET synchronous_commit = local; INSERT INTO t VALUES (1)") == "INSERT 0 1"
    await session.close()


async def test_terminating_a_waiting_session_works_as_usual(one: Member) -> None:
    session = await one.connect()
    commit = asyncio.create_task(session.execute("INSERT INTO t VALUES (1)"))
    await one.sql("SELECT pg_terminate_backend($1)", await _waiting_pid(one))
    with pytest.raises((*LOST, asyncpg.AdminShutdownError)):
        await commit


async def test_log_level_cannot_hide_the_warning(one: Member) -> None:
    """This also applies to superusers, because the library sees only messages that are logged."""
    session = await one.connect()
    for level in ("error", "log", "fatal", "panic"):
        await session.execute(f"SET log_min_messages = {level}")
        assert await session.fetchval("SHOW log_min_messages") == "warning"
    for level in ("debug1", "warning"):
        await session.execute(f"SET log_min_messages = {level}")
        assert await session.fetchval("SHOW log_min_messages") == level
    await session.close()


async def test_a_function_may_ask_for_a_level_that_hides_warnings(box: Box) -> None:
    primary = await box.primary(preload=LIBRARIES)
    await primary.sql(
        "CREATE FUNCTION quiet() RETURNS text SET log_min_messages = fatal RETURN current_setting('log_min_messages')"
    )
    assert await primary.value("SELECT quiet()") == "warning"


async def test_a_start_with_hidden_warnings_overrides_them(box: Box) -> None:
    primary = await box.primary(preload=LIBRARIES, parameters={"shared_buffers": "16MB", "log_min_messages": "fatal"})
    assert await primary.value("SHOW log_min_messages") == "warning"


async def test_without_the_library_the_answer_is_a_success_with_a_warning(box: Box) -> None:
    """This shows why the library is needed, and that the tests above can fail."""
    primary = await box.primary()
    await primary.sql("CREATE TABLE t (i int PRIMARY KEY)", synchronous_commit="local")
    await primary.server.quorum.set_standby_names(UNSATISFIABLE)
    assert await primary.server.quorum.probe_sync_rep()
    result = await _psql_cancelled(primary)
    assert (result.returncode, "INSERT 0 1" in result.stdout) == (0, True)
    assert "canceling wait for synchronous replication" in result.stderr
