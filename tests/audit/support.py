"""Prepare and audit a PostgreSQL server."""

from __future__ import annotations

import asyncio

from matriarch.insights.security.postgresql import audit_postgresql

STRONG = "vN3x-kq81-Zr7w"
DEFINER = "RETURNS int LANGUAGE sql SECURITY DEFINER"


async def execute_script(server, script, **settings):
    session = await server.connect(**settings)
    try:
        await session.execute(script)
    finally:
        await session.close()


async def run_audit(server):
    session = await server.connect(database="postgres")
    try:
        return await audit_postgresql(session, lambda name: server.connect(database=name))
    finally:
        await session.close()


async def set_hba(server, text):
    with open(await server.value("SHOW hba_file"), "w") as file:  # noqa: ASYNC230, PTH123
        file.write(f"local all postgres peer map=agent\n{text}")
    await server.value("SELECT pg_reload_conf()")
    await asyncio.sleep(0.5)
