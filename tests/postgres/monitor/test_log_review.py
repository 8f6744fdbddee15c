"""The log reviews on what a real PostgreSQL and a real PgBouncer write."""

import time
from collections import Counter

import asyncpg
import pytest

from matriarch.agent.pooler.output import parse_line
from matriarch.common.log_lines import format_line
from matriarch.decide.maintenance.log_entries import UNREADABLE, UNVERIFIED, LogParser
from matriarch.kube.client import MAX_LINE_BYTES
from tests.postgres.pgbox import eventually
from tests.postgres.pgpooler import pair, pooler, service

__all__ = ["pair", "pooler", "service"]

pytestmark = pytest.mark.timeout(240)

ROLE = 'Clerk "é"'
STATEMENTS = (
    "SELECT 'hunter2'::int",
    f"SELECT 'hunter2'::int -- {'x' * MAX_LINE_BYTES}",
    """DO $$ BEGIN RAISE E'hunter2", "user": "hunter2\\nERROR:  x' USING DETAIL = 'hunter2'; END $$""",
    "TABLE pg_authid",
    "SELECT repeat('hunter2', 20000)::int",
)


async def test_postgresql_entries_keep_only_the_sqlstate_an_existing_role_and_the_client(primary):
    async def connect(user=ROLE, password="right", database="app", ssl="require"):
        place = {"host": primary.address, "port": primary.box.port, "database": database}
        return await asyncpg.connect(
            user=user, password=password, ssl=ssl, server_settings={"application_name": "hunter2"}, **place
        )

    await primary.sql('''CREATE ROLE "Clerk ""é""" LOGIN PASSWORD 'right' ''')
    start = primary.log.stat().st_size
    for wrong in ({"password": "x"}, {"user": "hunter2"}, {"user": "hunter2", "ssl": False}, {"database": "hunter2"}):
        with pytest.raises(asyncpg.PostgresError):
            await connect(**wrong)
    session = await connect()
    address = await session.fetchval("SELECT host(inet_client_addr())")
    for statement in STATEMENTS:
        with pytest.raises(asyncpg.PostgresError):
            await session.execute(statement)
    await session.execute("""DO $$ BEGIN RAISE WARNING '"level": "error", "logger": "postgres"'; END $$""")
    await session.close()
    with pytest.raises(asyncpg.PostgresError):
        await primary.sql("SELECT 1 / 0")  # as the agent

    lines = (line[:MAX_LINE_BYTES].decode() for line in primary.log.read_bytes()[start:].split(b"\n"))
    assert Counter(source[:3] for source in map(LogParser(()).parse, lines) if source) == {
        ("28P01", ROLE, address): 1,
        ("28P01", UNVERIFIED, address): 1,
        ("28000", UNVERIFIED, address): 1,
        ("3D000", ROLE, address): 1,
        ("22P02", ROLE, address): 2,
        ("P0001", ROLE, address): 1,
        ("42501", ROLE, address): 1,
        UNREADABLE[:3]: 1,
    }


async def test_logins_that_the_pooler_refuses_are_counted(pooler):
    def sources():
        messages = (parse_line(line)[1] for line in (pooler.folder / "log").read_text().splitlines())
        lines = (format_line(time.time(), "warning", "pgbouncer", message) for message in messages)
        return [source[:3] for source in map(LogParser(["app"]).parse, lines) if source]

    for user in ("app", "hunter2/@10.0.0.1:1"):
        with pytest.raises(asyncpg.PostgresError):
            await pooler.connect(user, "wrong")
    await eventually(lambda: len(sources()) >= 2, "both entries")
    assert sources() == [("28P01", "app", "127.0.0.1"), ("28P01", UNVERIFIED, "127.0.0.1")]
