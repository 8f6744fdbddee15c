"""Ordinary tables become sharded tables at the end of a deploy, and in a conversion."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import asyncpg
import pytest

from matriarch.common.errors import Refused, Unavailable
from matriarch.jobs.topology_spec import Table
from matriarch.topology.fdw.conversion import distribute_existing, find_obstacles
from tests.postgres.pgbox import eventually
from tests.topology.fdw.cluster import TABLES, migrate, start, start_empty
from tests.topology.servers import Servers

HISTORY = (
    """DO $$ BEGIN CREATE TYPE state AS ENUM ('new', 'done'); END $$;
       CREATE TABLE piece (id serial PRIMARY KEY, state state DEFAULT 'new', created timestamptz DEFAULT now());
       INSERT INTO piece (state) SELECT 'new' FROM generate_series(1, 30)""",
    "ALTER TYPE state ADD VALUE 'lost'; ALTER TABLE piece RENAME TO part",
    "DO $$ BEGIN ALTER TABLE part ADD folder int; UPDATE part SET folder = id % 7; COMMIT; END $$",
    "CREATE TABLE folder AS SELECT DISTINCT folder AS id, md5(folder::text) AS code FROM part",
    """ALTER TABLE folder ADD PRIMARY KEY (id), ADD UNIQUE (code);
       ALTER TABLE part ADD FOREIGN KEY (folder) REFERENCES folder ON DELETE CASCADE""",
)


async def rows_on_shards(servers: Servers, table: str) -> int:
    buckets = await servers.sql("co", "TABLE matriarch_fdw.buckets")
    return sum([await servers.value(shard, f"SELECT count(*) FROM matriarch_b{n}.{table}") for n, shard in buckets])


async def test_only_the_result_of_a_history_is_judged(servers: Servers) -> None:
    tables = (Table(name="part", key="folder"), Table(name="folder", key="id"))
    await start_empty(servers, tables)
    with pytest.raises(Refused, match=r"folder_code_key.*piece_pkey"):
        await migrate(servers, *HISTORY)
    assert [each.reason for each in (await servers.reconcile()).problems] == ["TableNotDistributed"]

    servers.topology = replace(servers.topology, tables=tuple(replace(each, unenforced=True) for each in tables))
    await migrate(servers)
    assert await rows_on_shards(servers, "part") == 30
    await servers.sql("co", "DELETE FROM folder WHERE id = 0", as_owner=True)
    assert await rows_on_shards(servers, "part") == 26

    await servers.sql("co", "CREATE TYPE public.color AS ENUM ('red')")
    await migrate(
        servers,
        """DO $$ BEGIN CREATE TYPE size AS ENUM ('s'); ALTER TYPE state ADD VALUE 'open' BEFORE 'done';
           ALTER TYPE state RENAME VALUE 'new' TO 'fresh'; END $$""",
        "CREATE DOMAIN amount AS int; DO $$ BEGIN ALTER DOMAIN amount ADD CONSTRAINT plus CHECK (VALUE > 0); END $$",
        "ALTER DOMAIN amount DROP CONSTRAINT plus",
        "ALTER TYPE size RENAME TO extent; ALTER TABLE part ADD size extent DEFAULT 's', ADD color color",
        "DO $$ BEGIN ASSERT current_setting('transaction_isolation') = 'read committed'; END $$",
    )
    await servers.add("s3")
    await servers.settle()
    for shard in ("s1", "s3"):
        assert await servers.value(shard, "SELECT enum_range(NULL::public.state)::text") == "{fresh,open,done,lost}"
    insert = "INSERT INTO part (folder, state) VALUES (1, 'open') RETURNING id"
    assert await servers.value("co", insert, as_owner=True) == 31


async def test_new_tables_keep_their_foreign_keys_with_sharded_tables(servers: Servers) -> None:
    await start(servers, buckets=2)
    new = (Table(name="cards", key="account"), Table(name="loans", key="account"))
    servers.topology = replace(servers.topology, tables=TABLES + new)
    await migrate(
        servers,
        "CREATE TABLE cards (number int); INSERT INTO cards SELECT generate_series(1, 9)",
        """ALTER TABLE cards ADD holder int; UPDATE cards SET holder = number;
           ALTER TABLE cards ADD FOREIGN KEY (holder) REFERENCES accounts ON DELETE CASCADE""",
        "ALTER TABLE cards RENAME holder TO account",
        "DELETE FROM accounts WHERE id = 1",
        """CREATE TABLE loans (account int REFERENCES accounts, id int, PRIMARY KEY (account, id));
           ALTER TABLE entries ADD loan int, ADD FOREIGN KEY (account, loan) REFERENCES loans""",
    )
    assert await rows_on_shards(servers, "cards") == 8
    for orphan in ("cards VALUES (1, 1)", "loans VALUES (1, 1)", "entries VALUES (2, 1, 'debit', 5)"):
        with pytest.raises(asyncpg.ForeignKeyViolationError):
            await servers.sql("co", f"INSERT INTO {orphan}", as_owner=True)
    assert await servers.value("s1", "SELECT bool_and(convalidated) FROM pg_constraint")


SHOP = """
CREATE SCHEMA "My shop"; SET search_path = "My shop", public; GRANT USAGE ON SCHEMA "My shop" TO clerk;
CREATE EXTENSION citext; CREATE COLLATION numbers (provider = icu, locale = 'en-u-kn');
CREATE DOMAIN price AS numeric(8, 2) CHECK (VALUE >= 0); CREATE TYPE address AS (city citext, fee price);
CREATE TYPE span AS RANGE (subtype = float8);
CREATE TABLE country (code text PRIMARY KEY);
CREATE TABLE purchase (
    id int GENERATED ALWAYS AS IDENTITY (START 10 INCREMENT 5), old int, tenant int, total price, t json,
    tax numeric GENERATED ALWAYS AS (total / 10) STORED, homes address[], code text COLLATE numbers, weight span,
    place earth, number serial, PRIMARY KEY (tenant, id));
ALTER TABLE purchase DROP old; ALTER TABLE purchase RENAME TO "Order's";
INSERT INTO "Order's" (tenant, total, t, homes, weight, place)
SELECT n % 9, n, '{"a":  1}', ARRAY[('Ulm', 1)::address], span(0, n / 7.0), ll_to_earth(1, 2)
FROM generate_series(1, 500) n;
ALTER TABLE "Order's" ADD CHECK (total < 100) NOT VALID;
CREATE VIEW large WITH (security_invoker) AS SELECT id, total FROM "Order's" WHERE total > 400 WITH CHECK OPTION;
CREATE MATERIALIZED VIEW revenue AS SELECT sum(total) FROM large; CREATE UNIQUE INDEX ON revenue (sum);
CREATE RULE keep AS ON DELETE TO large DO INSTEAD NOTHING;
CREATE FUNCTION of_tenant(int) RETURNS SETOF "Order's" SECURITY DEFINER
BEGIN ATOMIC SELECT * FROM "Order's" WHERE tenant = $1; END;
REVOKE ALL ON FUNCTION of_tenant FROM PUBLIC;
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.code := TG_NAME; RETURN NEW; END $$;
CREATE TRIGGER stamp BEFORE INSERT ON "Order's" FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE TRIGGER unused BEFORE INSERT ON "Order's" FOR EACH ROW EXECUTE FUNCTION stamp();
ALTER TABLE "Order's" DISABLE TRIGGER unused, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON "Order's" USING (tenant = 1);
CREATE POLICY cheap ON "Order's" AS RESTRICTIVE FOR SELECT TO clerk USING (total < 20);
CREATE POLICY used ON country USING (EXISTS (SELECT FROM "Order's"));
REFRESH MATERIALIZED VIEW revenue;
GRANT SELECT (id, total), INSERT ON "Order's" TO clerk; GRANT SELECT ON large TO clerk WITH GRANT OPTION;
GRANT USAGE ON ALL SEQUENCES IN SCHEMA "My shop" TO clerk;
COMMENT ON TABLE "Order's" IS 'it''s'; COMMENT ON COLUMN "Order's".total IS 'net'; COMMENT ON VIEW large IS 'view';
SELECT setval('purchase_id_seq', 2505), setval('purchase_number_seq', 500);  -- Otherwise the crash skips values.
ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO clerk;
"""
ORDERS = '''"My shop"."Order's"'''
UNCHANGED = (
    f"SELECT o::text FROM {ORDERS} o",
    'TABLE "My shop".revenue',
    "TABLE pg_policies",
    "SELECT indexdef FROM pg_indexes WHERE tablename = 'revenue'",
    *(f"SELECT * FROM pg_{kind} WHERE schemaname = 'My shop'" for kind in ("views", "matviews", "rules", "sequences")),
    "SELECT * FROM information_schema.column_privileges WHERE table_schema = 'My shop'",
    "SELECT * FROM information_schema.usage_privileges WHERE object_schema = 'My shop'",
    "SELECT reloptions FROM pg_class WHERE relname = 'large'",
    "SELECT proacl::text, prosecdef FROM pg_proc WHERE proname = 'of_tenant'",
    """SELECT pg_describe_object(classoid, objoid, objsubid), description FROM pg_description
       JOIN pg_class c ON c.oid = objoid WHERE relnamespace = '"My shop"'::regnamespace""",
)


async def test_a_conversion_keeps_rows_and_dependents_and_survives_a_crash(servers: Servers) -> None:
    async def snapshot() -> list[list[str]]:
        return [sorted(map(repr, await servers.sql("co", query))) for query in UNCHANGED]

    tables = (Table(schema="My shop", name="Order's", key="tenant"),)
    await servers.start("fdw", "co", "s1", "s2", tables=tables, buckets=3, converting=True)
    await servers.sql("co", "CREATE ROLE clerk LOGIN PASSWORD 'clerk'")
    await servers.sql("co", "CREATE EXTENSION earthdistance SCHEMA public CASCADE")
    client = await servers.client("co")
    await client.execute(SHOP)
    async with client.transaction(readonly=True):
        assert await find_obstacles(client, servers.topology) == []
    await client.close()
    before = await snapshot()
    assert all(before)
    await servers.settle()

    # The coordinator is killed while the shards commit. One of them waits for a standby that does not exist.
    quorum = servers.primaries["s1"].server.quorum
    copying = asyncio.Event()
    async with servers.connect("co") as blocker:
        await blocker.execute("BEGIN; LOCK matriarch_fdw.state IN SHARE MODE")
        job = asyncio.create_task(distribute_existing(servers.members, lambda _: copying.set()))
        await eventually(lambda: copying.is_set() or (job.done() and job.result()), "the copy")
        await quorum.set_standby_names('ANY 1 ("absent")')
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    await eventually(lambda: job.result() if job.done() else servers.value("s1", waiting), "s1 commits")
    servers.primaries["co"].kill()
    with pytest.raises(Unavailable):
        await job
    await quorum.set_standby_names("")
    await servers.primaries["co"].server.lifecycle.start_primary()
    for _ in range(2):
        await distribute_existing(servers.members, print)

    servers.topology = replace(servers.topology, converting=False)
    await servers.settle()
    assert await snapshot() == before
    assert await rows_on_shards(servers, '"Order\'s"') == 500
    insert = f"INSERT INTO {ORDERS} (tenant, total) VALUES (1, 50) RETURNING id, number, code"
    assert tuple((await servers.sql("co", insert, as_owner=True))[0]) == (2510, 501, "stamp")
    assert await servers.value("co", f"SELECT count(*) FROM {ORDERS}", as_owner=True) == 57
    clerk = await asyncpg.connect(servers.url("co", "clerk", "clerk"))
    assert await clerk.fetchval(f"SELECT sum(total) FROM {ORDERS}") == 1 + 10 + 19
    await clerk.close()


OBSTACLES = {
    "no_key": "CREATE TABLE no_key (other int)",
    "no_hash": "CREATE TABLE no_hash (id point)",
    "ranged": "CREATE TABLE ranged (id int) PARTITION BY RANGE (id)",
    "second_key": "CREATE TABLE second_key (id int, email text UNIQUE)",
    "referenced": "CREATE TABLE referenced (id int PRIMARY KEY); CREATE TABLE note (id int REFERENCES referenced)",
    "indexed": """CREATE FUNCTION twice(int) RETURNS int IMMUTABLE RETURN $1 * 2;
                  CREATE TABLE indexed (id int); CREATE INDEX ON indexed (twice(id))""",
    "checked": "CREATE DOMAIN small AS int CHECK (twice(VALUE) < 9); CREATE TABLE checked (id int, n small[])",
    "grouped": "CREATE TABLE grouped (id int PRIMARY KEY, n int); CREATE VIEW v AS SELECT n FROM grouped GROUP BY id",
    "embedded": "CREATE TABLE embedded (id int); CREATE TABLE archive (old embedded)",
    "published": "CREATE TABLE published (id int); CREATE PUBLICATION p FOR TABLE published",
}


async def test_all_obstacles_are_reported_at_once(servers: Servers) -> None:
    await servers.start("fdw", "co", tables=tuple(Table(name=name, key="id") for name in OBSTACLES))
    async with servers.connect("co", as_owner=True) as session:
        await session.execute(";".join(["SET search_path = public", *OBSTACLES.values()]))
        async with session.transaction(readonly=True):
            obstacles = await find_obstacles(session, servers.topology)
    assert sorted(name for each in obstacles for name in OBSTACLES if f"table {name}" in each.message) == sorted(
        OBSTACLES
    )
    assert {each.unenforced for each in obstacles} == {None, ("public", "second_key"), ("public", "referenced")}
