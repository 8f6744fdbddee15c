"""Policies accept and refuse the same new rows in a sharded table as in an ordinary one."""

from __future__ import annotations

import asyncpg

from matriarch.jobs.topology_spec import Table
from tests.topology.fdw.cluster import migrate, start_empty
from tests.topology.servers import Servers

COMMON = """
CREATE TABLE member (tenant int, login name); INSERT INTO member VALUES (1, 'clerk'), (2, 'other');
CREATE TABLE banned AS SELECT 'spam' AS word; GRANT SELECT ON member, banned TO staff;
CREATE FUNCTION allowed(text) RETURNS boolean LANGUAGE sql AS 'SELECT $1 NOT IN (TABLE banned)';
CREATE FUNCTION tidy() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.body := lower(NEW.body); RETURN NEW; END'
"""
TABLE = """
CREATE TABLE {0} (id int, tenant int, body text); GRANT ALL ON {0} TO staff;
ALTER TABLE {0} ENABLE ROW LEVEL SECURITY;
CREATE TRIGGER tidy BEFORE INSERT ON {0} FOR EACH ROW EXECUTE FUNCTION tidy();
CREATE POLICY own ON {0} TO staff
    USING (EXISTS (SELECT FROM member WHERE member.tenant = {0}.tenant AND login = current_user));
CREATE POLICY inbox ON {0} FOR INSERT TO staff WITH CHECK (tenant = 0 AND to_jsonb({0}) ? 'body');
CREATE POLICY monitors ON {0} TO pg_monitor USING (true);
CREATE POLICY clean ON {0} AS RESTRICTIVE FOR INSERT WITH CHECK (allowed(body))
"""
NAMES = ("ordinary", '"My Note"')
WRITES = {
    "INSERT INTO {} VALUES (1, 1, 'own')": True,
    "INSERT INTO {} VALUES (1, 0, 'inbox')": True,
    "INSERT INTO {} VALUES (1, 2, 'foreign')": False,
    "INSERT INTO {} VALUES (1, NULL, 'none')": False,
    "INSERT INTO {} VALUES (1, 1, 'SPAM')": False,
    "UPDATE {} SET body = 'spam'": True,
    "UPDATE {} SET tenant = 0": False,
    "CREATE TEMP TABLE member AS SELECT 2 tenant, current_user login; UPDATE {} SET tenant = 2": False,
}


async def check_writes(url: str, expected: dict[str, bool]) -> None:
    session = await asyncpg.connect(url)
    try:
        for name in NAMES:
            accepted = dict.fromkeys(expected, True)
            for statement in expected:
                try:
                    await session.execute(statement.format(name))
                except asyncpg.InsufficientPrivilegeError:
                    accepted[statement] = False
            assert accepted == expected, name
    finally:
        await session.close()


async def test_new_rows_must_pass_the_policies(servers: Servers) -> None:
    await start_empty(servers, (Table(name="My Note", key="id"),), buckets=2)
    await servers.sql("co", "CREATE ROLE staff")
    await servers.sql("co", "CREATE ROLE clerk LOGIN PASSWORD 'clerk' IN ROLE staff")
    await migrate(servers, COMMON, *map(TABLE.format, NAMES))
    clerk = servers.url("co", "clerk", "clerk")
    insert = "INSERT INTO {} VALUES (1, 2, 'owner')"
    await check_writes(clerk, WRITES)
    await check_writes(servers.url("co"), {insert: True})
    await migrate(servers, ";".join(f"ALTER TABLE {name} FORCE ROW LEVEL SECURITY" for name in NAMES))
    await check_writes(servers.url("co"), {insert: False})

    await servers.sql("co", 'DROP TRIGGER "~matriarch_policies" ON public."My Note"')  # as before 0.4.0
    servers.change("s1", leaving=True)
    await servers.settle()
    await check_writes(clerk, WRITES)
