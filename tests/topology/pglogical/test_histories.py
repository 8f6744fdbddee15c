"""Migrations that were written for an ordinary database deploy unchanged, and leave the writers equal."""

from __future__ import annotations

from dataclasses import replace

import asyncpg
import pytest

from matriarch.common.errors import Refused
from matriarch.migrations.deploy import DeployFailed
from matriarch.topology.pglogical.migration import open_database
from matriarch.topology.pglogical.pause import ORIGIN
from tests.topology.pglogical.helpers import EVENTS, migrate, rows, run, start, writing
from tests.topology.pglogical.migration_history import HISTORY
from tests.topology.servers import Servers


async def is_unfinished(servers: Servers) -> bool:
    async with open_database(servers.members, servers.url("w1")) as database:
        return await database.is_deploy_unfinished()


async def test_a_history_runs_first_and_one_edit_opens_its_tables(servers: Servers) -> None:
    await start(servers)
    with pytest.raises(Refused, match="Tables member, team: "):
        await migrate(servers, *HISTORY)
    assert await is_unfinished(servers)
    assert [problem.reason for problem in (await servers.reconcile()).problems] == ["TableRefused"]
    for name in ("w1", "w2"):
        with pytest.raises(asyncpg.ReadOnlySQLTransactionError):
            await run(servers, name, "INSERT INTO member VALUES ('ann')")
    with pytest.raises(Refused):
        await migrate(servers, *HISTORY)

    servers.topology = replace(servers.topology, home_writer="w2")
    assert (await migrate(servers, *HISTORY)).applied == ()
    assert not await is_unfinished(servers)
    assert (await servers.settle()).home_writer == "w2"
    await run(servers, "w2", "INSERT INTO member VALUES ('ann')")
    await run(servers, "w1", "UPDATE quota SET n = n + 1")
    for table, count in {"member": 2, "quota": 2, "team": 1, "seat": 1}.items():
        assert len(await rows(servers, f"TABLE {table} ORDER BY 1")) == count

    add = "INSERT INTO plan (name) VALUES ('more')"
    await migrate(servers, *HISTORY, add)
    await run(servers, "w2", add)
    await migrate(servers, *HISTORY, add, f"{add}, ('most'); ALTER TABLE plan ADD note text")
    assert await rows(servers, "SELECT array_agg(id ORDER BY id) FROM plan WHERE id % 4 <> 1") == [([2, 3, 6],)]
    assert len(await rows(servers, "TABLE plan ORDER BY 1")) == 6


async def test_later_migrations_give_all_writers_the_first_writers_values(servers: Servers) -> None:
    scripts = [
        EVENTS,
        """CREATE TABLE child (id int PRIMARY KEY, event int REFERENCES events ON DELETE CASCADE)
               PARTITION BY HASH (id);
           CREATE TABLE "child's" PARTITION OF child FOR VALUES WITH (MODULUS 1, REMAINDER 0);
           INSERT INTO events (token) VALUES ('seed'); INSERT INTO child VALUES (1, 1);
           ALTER TABLE "child's" ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY""",
    ]
    await start(servers, *scripts)
    scripts += [
        "ALTER TABLE events ADD secret uuid DEFAULT gen_random_uuid(), ADD number serial",
        "SET extra_float_digits = -10; ALTER TABLE child ADD n float DEFAULT random()",
        "ALTER TABLE events DROP CONSTRAINT events_pkey CASCADE",
        "ALTER TABLE events ADD PRIMARY KEY (id)",
        "ALTER TABLE events ADD created timestamp(3) NOT NULL DEFAULT now(); CREATE INDEX ON events (created)",
    ]
    async with writing(servers, "w1", "w2") as load:
        await migrate(servers, *scripts)
        await load.grow()
    assert set(load.errors) <= {"40001", "25006"}
    assert not await load.missing(servers)
    events = await rows(servers, "SELECT number, created, * FROM events ORDER BY id")
    assert len({row[0] for row in events}) == len(events)
    assert len(await rows(servers, "TABLE child")) == 1
    async with servers.connect("w2") as session:
        await session.execute("SET enable_seqscan = off")
        assert await session.fetchval("SELECT count(*) FROM public.events WHERE created = $1", events[0][1]) > 20

        await session.execute("SELECT pg_replication_origin_session_setup($1)", ORIGIN)
        await session.execute("INSERT INTO public.events (token) VALUES ('only on w2')")
        await session.execute("SELECT pg_replication_origin_session_reset()")
    with pytest.raises(DeployFailed, match="repair"):
        await migrate(servers, *scripts, "ALTER TABLE events ADD n float DEFAULT random()")
    assert await servers.value("w2", "SELECT count(*) FROM events") == len(events) + 1
