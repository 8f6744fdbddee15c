"""Histories and clients that were written for a single server, on one shared cluster."""

from __future__ import annotations

import asyncio
import os
import shutil
from pathlib import Path

import pytest

from dev.applications.packages import npm_packages
from dev.applications.prisma_shop import PrismaShop, _ensure_client
from dev.host import run
from matriarch.common.errors import Refused
from matriarch.jobs.topology_spec import Table
from matriarch.migrations.database import open_database
from matriarch.migrations.deploy import DeployFailed, deploy
from matriarch.migrations.source import read_migrations
from matriarch.topology.citus.engine import repair_restored_shard
from tests.topology.citus.cluster import CitusServers

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.timeout(600)]

WRITES = Path(__file__).with_name("shop_writes.mjs").read_text()


async def test_only_the_result_of_a_history_is_judged(empty: CitusServers, tmp_path: Path) -> None:
    empty.declare(Table(name="document", key="team"), Table(schema="other", name="page", key="tema"))
    assert [warning.reason for warning in (await empty.reconcile()).warnings] == ["TableMissing"]
    with pytest.raises(DeployFailed):
        await empty.migrate(
            tmp_path,
            """CREATE TABLE team (id serial PRIMARY KEY, at timestamptz DEFAULT now(), token uuid);
               CREATE TABLE document (id serial PRIMARY KEY);
               DO $$ BEGIN INSERT INTO team DEFAULT VALUES; INSERT INTO document DEFAULT VALUES; END $$""",
            "SET statement_timeout = 500; SELECT pg_sleep(5)",
        )
    assert [problem.reason for problem in (await empty.reconcile()).problems] == ["TableNotDistributed"]
    shutil.rmtree(tmp_path / "002_change")
    with pytest.raises(Refused, match=r"other\.page .* document "):
        await empty.migrate(
            tmp_path,
            """UPDATE team SET token = gen_random_uuid(); ALTER TABLE document ADD team int DEFAULT 1 REFERENCES team;
               CREATE SCHEMA other; CREATE TABLE other.page (id serial, team int)""",
        )
    assert await empty.kinds() == {}

    empty.declare(Table(name="document", key="team", unenforced=True), Table(schema="other", name="page", key="team"))
    await empty.migrate(tmp_path)
    assert await empty.kinds() == {"team": "reference", "document": "sharded", "page": "sharded"}
    assert await empty.unequal_copies() == []
    assert await empty.value("co", "SELECT count(token) FROM document JOIN team t ON t.id = team") == 1
    assert [warning.reason for warning in (await empty.settle()).warnings] == ["UniqueKeysNotEnforced"]


async def test_a_later_table_gets_its_key_in_another_migration(empty: CitusServers, tmp_path: Path) -> None:
    empty.declare(Table(name="project", key="id"), Table(name="note", key="project"))
    await empty.migrate(
        tmp_path,
        """CREATE TABLE author (id int PRIMARY KEY); CREATE TABLE project (id int PRIMARY KEY);
           INSERT INTO author VALUES (1), (2); INSERT INTO project VALUES (1), (2)""",
    )
    await empty.migrate(
        tmp_path,
        """CREATE TABLE note (id int PRIMARY KEY, author int);
           ALTER TABLE note ADD CONSTRAINT author FOREIGN KEY (author) REFERENCES author (id) ON DELETE CASCADE;
           INSERT INTO note SELECT id, id FROM author""",
        """ALTER TABLE note ADD project int; UPDATE note SET project = id;
           ALTER TABLE note ADD FOREIGN KEY (project) REFERENCES project (id) ON DELETE CASCADE ON UPDATE CASCADE""",
        "ALTER TABLE note DROP CONSTRAINT note_pkey, ADD PRIMARY KEY (project, id)",
        """CREATE TABLE plan (id int PRIMARY KEY); ALTER TABLE author ADD plan int;
           DO $$ BEGIN ALTER TABLE author ADD CONSTRAINT plan FOREIGN KEY (plan) REFERENCES plan (id);
           EXCEPTION WHEN duplicate_object THEN NULL; END $$""",
    )
    assert (await empty.kinds())["note"] == "sharded"
    for parent, number in (("author", 2), ("project", 1)):
        await empty.run(f"DELETE FROM {parent} WHERE id = {number}")
        assert await empty.value("co", "SELECT count(*) FROM note") == number - 1


async def test_defaults_leave_the_copies_of_reference_tables_equal(empty: CitusServers, tmp_path: Path) -> None:
    await empty.migrate(
        tmp_path,
        """CREATE TABLE "Us er" (id serial PRIMARY KEY, note text, data json); CREATE TABLE keyless (data json);
           CREATE TABLE child (id int PRIMARY KEY REFERENCES "Us er" ON DELETE CASCADE);
           INSERT INTO "Us er" (note) VALUES ('a'), ('b'); INSERT INTO keyless VALUES ('{}'), ('{}');
           INSERT INTO child VALUES (1); CREATE DOMAIN stamp AS timestamptz DEFAULT clock_timestamp();
           ALTER TABLE child ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY""",
    )
    for change in (
        'ALTER TABLE "Us er" ADD "createdAt" timestamp(6) NOT NULL DEFAULT CURRENT_TIMESTAMP',
        'ALTER TABLE "Us er" ADD token uuid DEFAULT gen_random_uuid(); UPDATE "Us er" SET note = token',
        "ALTER TABLE child ADD a stamp, ADD b timestamptz DEFAULT 'now'",
        "ALTER TABLE keyless ADD id uuid DEFAULT gen_random_uuid(); ALTER TABLE keyless ADD PRIMARY KEY (id)",
        'DO $$ BEGIN ALTER TABLE "Us er" ADD r float8 DEFAULT random(); UPDATE "Us er" SET note = r; END $$',
        'ALTER TABLE "Us er" ALTER note TYPE uuid USING gen_random_uuid()',
        'INSERT INTO "Us er" DEFAULT VALUES; INSERT INTO "Us er" (data) SELECT data FROM keyless',
        'UPDATE "Us er" SET "createdAt" = now(); INSERT INTO keyless SELECT to_json(now()), token FROM "Us er"',
    ):
        await empty.migrate(tmp_path, change)
        assert await empty.unequal_copies() == [], change
    assert await empty.value("co", 'SELECT count(DISTINCT token) FROM "Us er"') == 5
    assert await empty.value("co", "SELECT count(*) FROM keyless") == 7
    assert [await empty.value("co", "SELECT count(a) FROM child", as_owner=owner) for owner in (False, True)] == [1, 0]


async def test_a_backfill_can_call_any_function(empty: CitusServers, tmp_path: Path) -> None:
    empty.declare(Table(name="event", key="team", unenforced=True))
    await empty.migrate(
        tmp_path,
        """CREATE TABLE "Team" (id int PRIMARY KEY, token uuid, data json);
           CREATE TABLE event (id int PRIMARY KEY, team int REFERENCES "Team", label text);
           INSERT INTO "Team" SELECT generate_series(1, 4);
           ALTER TABLE event ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY""",
    )
    await empty.migrate(
        tmp_path,
        """INSERT INTO event VALUES (1, 1), (1, 2), (2, 3);  -- The first two are in different buckets.
           UPDATE public."Team" SET token = gen_random_uuid() WHERE "Team".id > 1;
           UPDATE event e SET label = concat(e.id, '/', e.team) WHERE team < 3 -- not the last""",
    )
    assert await empty.unequal_copies() == []
    assert await empty.value("co", 'SELECT count(DISTINCT token) FROM "Team"') == 3
    assert dict(await empty.sql("co", "SELECT team, label FROM event")) == {1: "1/1", 2: "1/2", 3: None}


async def test_a_restored_shard_gets_the_reference_rows_that_it_lacks(empty: CitusServers, tmp_path: Path) -> None:
    empty.declare(Table(name="item", key="id"))
    await empty.migrate(
        tmp_path,
        """CREATE TABLE "Kind" (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, data json,
                                twice bigint GENERATED ALWAYS AS (2 * id) STORED);
           CREATE TABLE item (id int, kind bigint REFERENCES "Kind" ON DELETE CASCADE);
           INSERT INTO "Kind" (data) VALUES ('{"a": "(,)"}'), (NULL);
           INSERT INTO item SELECT generate_series(1, 20), 1""",
    )
    copy = await empty.value("co", """SELECT shard_name('"Kind"', get_shard_id_for_distribution_column('"Kind"'))""")
    async with empty.connect("s2") as shard:
        await shard.execute("SET citus.enable_manual_changes_to_shards = on; SET search_path = public")
        await shard.execute(f"DELETE FROM {copy} WHERE id = 2; UPDATE {copy} SET data = NULL")
    assert await empty.unequal_copies() == ['"Kind"']
    await repair_restored_shard(empty.members, "s2")
    assert await empty.unequal_copies() == []
    assert await empty.value("co", 'SELECT count(data) FROM item JOIN "Kind" k ON k.id = kind') == 20
    await empty.run('DELETE FROM "Kind"')
    assert await empty.value("co", "SELECT count(*) FROM item") == 0


async def test_a_prisma_client_gets_the_same_rows_as_on_one_server(empty: CitusServers) -> None:
    empty.declare(
        Table(name="Order", key="id"), Table(name="order_items", key="orderId"), Table(name="Session", key="token")
    )
    await empty.primaries["co"].sql("CREATE DATABASE plain OWNER app", database="postgres")
    sharded = PrismaShop(empty.url("co"))
    plain = PrismaShop(empty.url("co").replace("/app?", "/plain?"))
    await empty.migrate(sharded.migrations)
    async with open_database(plain.url) as database:
        await deploy(database, read_migrations(plain.migrations))
    assert list((await empty.kinds()).values()).count("sharded") == 3

    def exercise(shop: PrismaShop) -> object:
        shop.populate(users=4)
        place = {"cwd": _ensure_client("postgresql"), "env": os.environ | {"DATABASE_URL": shop.url}}
        run(npm_packages().node, "--input-type=module", stdin=WRITES, **place)
        return shop.dumpdata(), shop.use()

    assert await asyncio.to_thread(exercise, sharded) == await asyncio.to_thread(exercise, plain)
    assert await empty.value("co", 'SELECT count(*) FROM "Session" WHERE "userId" = 2') == 0
    assert await empty.unequal_copies() == []
