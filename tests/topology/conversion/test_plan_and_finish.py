"""`matriarch topology plan --url`, and the Job that finishes a conversion, on local servers."""

from __future__ import annotations

import importlib
from dataclasses import replace

from matriarch.controller.topology.home import disconnect_and_drain
from matriarch.jobs.topology_spec import Table
from matriarch.migrations.deploy import deploy
from matriarch.migrations.resolve import adopt
from matriarch.migrations.source import read_migrations
from matriarch.topology.conversion.job_handlers import finish_conversion
from matriarch.topology.conversion.obstacles import read_obstacles
from matriarch.topology.conversion.shard_keys import read_proposal
from tests.topology.conversion.plan_command import read_plan
from tests.topology.conversion.shop import ORDERS, SHOP


async def execute(servers, name, script):
    session = await servers.client(name)
    try:
        await session.execute(script)
    finally:
        await session.close()


async def plan(servers, *options):
    result = await read_plan(servers.url("co"), *options)
    return result["cluster"]["spec"]["replication"], result["obstacles"]


async def adopt_and_migrate(servers, folder):
    """Start a history on the converted database, as a Django application must."""
    (folder / "0001_baseline.sql").write_text("SELECT 1;")
    (folder / "0002_paid.sql").write_text("BEGIN; ALTER TABLE orders ADD paid boolean DEFAULT true NOT NULL; COMMIT;")
    servers.topology = topology = replace(servers.topology, converting=False)
    driver = importlib.import_module(f"matriarch.topology.{topology.engine}.migration")
    source = read_migrations(folder, "sql")
    async with driver.open_database(servers.members, servers.url(topology.members[0].name)) as database:
        await adopt(database, source, up_to="0001_baseline")
        await deploy(database, source)
    await servers.settle()


async def test_all_obstacles_are_listed_at_once(servers):
    await servers.start("fdw", "co")
    await execute(servers, "co", "CREATE TABLE account (id int PRIMARY KEY, email text UNIQUE)")
    replication, obstacles = await plan(servers, "--mode", "multi-primary", "--writers", "3", "--backup", "nightly")
    assert (replication["multiPrimary"], obstacles) == ({"writers": 3, "homeWriter": "w1"}, [])
    await execute(servers, "co", 'CREATE TABLE "No Key" (n int); SELECT lo_create(0)')
    for statement in (
        "CREATE SCHEMA private",  # The application's role cannot use it.
        "CREATE UNLOGGED TABLE private.scratch (id int PRIMARY KEY)",
        "CREATE ROLE matriarch_audit",
        "CREATE SCHEMA trail AUTHORIZATION matriarch_audit",
        "CREATE SCHEMA matriarch_row_security",
        "CREATE EXTENSION pg_partman",
        "CREATE DATABASE reports",
        "ALTER ROLE app SET default_transaction_read_only = on",
    ):
        await servers.sql("co", statement)
    _, obstacles = await plan(servers, "--mode", "multi-primary")
    subjects = ["trail", "rowSecurity", "pg_partman", "lo_unlink", "No Key", "scratch"]
    assert [sum(subject in each for each in obstacles) for subject in subjects] == [1] * len(obstacles), obstacles
    async with servers.connect("co") as session:
        assert any("reports" in each.message for each in await read_obstacles(session, servers.topology))


async def test_shard_keys_are_proposed_and_lost_constraints_need_consent(servers):
    await servers.start("fdw", "co")
    skewed = """
        CREATE TABLE region (id int PRIMARY KEY);
        INSERT INTO region SELECT generate_series(1, 1000);
        ALTER TABLE orders ADD region int NOT NULL DEFAULT 1 REFERENCES region;
        ANALYZE region, orders;
    """
    await execute(servers, "co", SHOP + skewed)
    async with servers.connect("co") as session:
        assert [table.key for table in await read_proposal(session, 12)] == ["id", "customer"]
    await execute(servers, "co", "DROP TABLE region CASCADE; ALTER TABLE customer ADD UNIQUE (name)")
    tables = [{"name": "customer", "key": "id"}, {"name": "orders", "key": "customer"}]
    citus = ("--engine=citus", "--image=example.com/citus", "--table=customer=id", "--table=orders=customer")
    accepted_by = {("--engine=fdw",): {"unenforced": True}, citus: {"unenforcedKeys": ["customer_name_key"]}}
    for options, accepted in accepted_by.items():
        replication, obstacles = await plan(servers, "--mode", "sharded", *options)
        assert (replication["sharded"]["tables"], len(obstacles)) == (tables, 1)
        replication, obstacles = await plan(servers, "--mode", "sharded", "--unenforced", *options)
        assert (replication["sharded"]["tables"], obstacles) == ([tables[0] | accepted, tables[1]], [])
    _, obstacles = await plan(servers, "--mode", "sharded", "--table", "Orders=id", "--table", "public.country=iso")
    assert all(any(subject in each for each in obstacles) for subject in ("Orders", "iso"))


async def test_every_writer_gets_the_rows_views_and_settings(servers, tmp_path):
    await servers.start("pglogical", "w1", "w2", home_writer="w1", converting=True)
    extras = """
        CREATE SCHEMA "My, App";
        ALTER DATABASE app SET search_path = public, "My, App";
        ALTER ROLE app SET timezone = 'Asia/Tokyo';
        CREATE MATERIALIZED VIEW "My, App".total AS SELECT count(*) FROM orders;
    """
    await execute(servers, "w1", SHOP + extras)
    await servers.settle()
    result = await finish_conversion(servers.members)
    assert result.ok, result
    seen = await servers.sql("w2", "SELECT count, current_setting('timezone') FROM total", as_owner=True)
    assert tuple(seen[0]) == (2000, "Asia/Tokyo")
    await adopt_and_migrate(servers, tmp_path)
    assert await servers.value("w2", "SELECT count(*) FROM orders WHERE paid", as_owner=True) == 2000
    pooled = await servers.client("w1")
    await pooled.execute("UPDATE orders SET paid = false")
    await disconnect_and_drain(servers.members, "w1")
    assert pooled.is_closed()
    assert await servers.value("w2", "SELECT count(*) FROM orders WHERE paid", as_owner=True) == 0
    async with servers.connect("w2") as session:
        await session.execute("SELECT pg_replication_origin_session_setup('matriarch_local')")
        await session.execute("DELETE FROM public.orders WHERE id = 7")
    assert (await finish_conversion(servers.members)).reason == "ConversionIncomplete"


async def test_rows_are_sharded_only_between_members_that_sort_alike(servers, tmp_path):
    tables = (Table(name="customer", key="id"), Table(name="orders", key="customer"))
    await servers.start("fdw", "co", "s1", tables=tables, buckets=2, converting=True)
    await execute(servers, "co", SHOP)
    before = await servers.sql("co", ORDERS, as_owner=True)
    await servers.settle()
    result = await finish_conversion(servers.members)
    assert result.ok, result
    assert await servers.sql("co", ORDERS, as_owner=True) == before
    await adopt_and_migrate(servers, tmp_path)
    assert await servers.value("co", "SELECT count(*) FROM orders WHERE paid", as_owner=True) == 2000
    await servers.sql("s1", "UPDATE pg_database SET datcollate = 'POSIX' WHERE datname = 'app'")
    assert (await finish_conversion(servers.members)).reason == "ConversionBlocked"
