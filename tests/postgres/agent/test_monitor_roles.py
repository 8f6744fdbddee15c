"""The roles with which the monitor process reads a real PostgreSQL."""

from __future__ import annotations

import asyncio

import asyncpg
import pytest

from matriarch.agent.postgres.monitor_roles import create_monitor_roles, grant_monitor_privileges
from matriarch.postgres.monitoring import INSIGHTS_ROLE, MONITOR_ROLE
from tests.postgres.pgbox import eventually

pytestmark = pytest.mark.timeout(240)


async def run_as(member, role, database, statement):
    sessions = member.server.handle.sessions
    connection = await asyncpg.connect(
        host=str(member.paths.socket_dir), port=sessions.port, user=role, database=database
    )
    try:
        return await connection.fetchval(statement)
    finally:
        await connection.close()


async def test_the_monitor_reads_statistics_and_only_the_insights_role_reads_the_owners_tables(box):
    primary = await box.primary(parameters={"shared_preload_libraries": "pg_stat_statements"})
    sessions = primary.server.handle.sessions
    async with sessions.new("prepare", 30, database="app", search_path="public") as session:
        await session.execute("CREATE TABLE owned AS SELECT 7 AS n; ALTER TABLE owned OWNER TO app")
        await session.execute("CREATE TABLE foreign_table AS SELECT 8 AS n")
        await session.execute("REVOKE CONNECT ON DATABASE app FROM PUBLIC; ALTER ROLE app CREATEROLE")
    for _ in range(2):
        await create_monitor_roles(sessions)
        await grant_monitor_privileges(sessions, "app")

    assert await run_as(
        primary, MONITOR_ROLE, "postgres", "SELECT count(*) >= 0 FROM matriarch_monitor.pg_stat_statements"
    )
    assert await run_as(primary, INSIGHTS_ROLE, "app", "SELECT n FROM owned") == 7
    refused = [
        (MONITOR_ROLE, "SELECT n FROM owned"),
        (INSIGHTS_ROLE, "SELECT n FROM foreign_table"),
        (INSIGHTS_ROLE, "SET ROLE app"),
    ]
    for role, statement in refused:
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            await run_as(primary, role, "app", statement)


async def test_the_monitor_cannot_log_in_before_it_may_see_all_sessions(box):
    """Without pg_monitor, it would report a busy server as idle."""
    primary = await box.primary(parameters={"shared_preload_libraries": "pg_stat_statements"})
    blocker = await primary.connect()
    await blocker.execute("BEGIN; GRANT pg_monitor TO app")  # locks the granted role
    creation = asyncio.create_task(create_monitor_roles(primary.server.handle.sessions))
    await eventually(lambda: primary.children("GRANT ROLE waiting"), "the grant waits")
    existed = await primary.value("SELECT to_regrole($1) IS NOT NULL", MONITOR_ROLE)
    await blocker.close()
    await creation
    assert not existed
    assert await run_as(primary, MONITOR_ROLE, "postgres", "SELECT pg_has_role('pg_monitor', 'USAGE')")
