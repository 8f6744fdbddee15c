"""The SQL objects that 0.3.0-second installed in its writers are upgraded in place."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import asyncpg
import pytest

from matriarch.jobs.topology_spec import Table
from matriarch.topology.pglogical.table_rules import TableSettings
from tests.compat.recorded_members import resume, state
from tests.topology.conftest import pg_rootfs, pg_template, servers
from tests.topology.pglogical.helpers import converge, run
from tests.topology.servers import Servers

__all__ = ["pg_rootfs", "pg_template", "servers", "state"]

ADD = "INSERT INTO events (token) VALUES ('new') RETURNING id"


async def test_homes_are_kept_and_setval_is_safe_in_open_sessions(servers: Servers, state: Path) -> None:
    await resume(servers, state, "pglogical")
    servers.topology = replace(servers.topology, tables=(Table(name="events", home_writer="w1"),))
    for name in ("w1", "w2"):  # as that release applied the setting, with its own function
        await servers.sql(
            name, "UPDATE matriarch.writer SET tables = $1", TableSettings.of(servers.topology).arguments[0]
        )
        await servers.sql(name, "SELECT matriarch.prepare_tables(false)")
    client = await servers.client("w1")
    reset = await client.prepare("SELECT setval('events_id_seq', 102)")
    await reset.fetch()
    assert await client.fetchval("SELECT nextval('events_id_seq')") == 106, "that release drew a value of w2"

    await servers.settle()

    await reset.fetch()
    assert await client.fetchval(ADD) == 105
    await client.close()
    await converge(servers)
    with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
        await run(servers, "w2", ADD)
    servers.topology = replace(servers.topology, tables=(Table(name="events", home_writer="w2"),))
    await servers.settle()
    assert await servers.value("w2", ADD, as_owner=True) == 110
