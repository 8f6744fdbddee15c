"""Migrations on an fdw cluster."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace

import asyncpg
import pytest

from dev.codepal import schema as codepal
from matriarch.common.errors import Refused
from matriarch.jobs.topology_spec import Table
from matriarch.migrations.deploy import DeployFailed, deploy
from matriarch.migrations.source import read_migrations
from matriarch.topology.fdw.migration import open_database
from tests.postgres.pgbox import eventually
from tests.topology.fdw.cluster import TABLES, accounts_on, migrate, start
from tests.topology.servers import Servers

DEFINITIONS = """
SELECT replace(definition, $1 || '.', '') FROM (
    SELECT concat_ws(' ', relname, attname, format_type(atttypid, atttypmod), attnotnull, attgenerated)
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
    WHERE relnamespace::regnamespace::text = $1 AND relkind = 'r' AND attnum > 0 AND NOT attisdropped
    UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = $1
    UNION ALL SELECT conname || pg_get_constraintdef(oid) FROM pg_constraint
    WHERE connamespace::regnamespace::text = $1 AND conname <> 'shard_key_cannot_change'
) AS definitions(definition) ORDER BY 1
"""


async def definitions(servers: Servers, member: str, schema: str) -> list[str]:
    return [row[0] for row in await servers.sql(member, DEFINITIONS, schema)]


async def check_buckets_match_templates(servers: Servers) -> None:
    expected = await definitions(servers, "co", "matriarch_templates")
    assert expected
    for bucket, shard in await servers.sql("co", "TABLE matriarch_fdw.buckets"):
        assert await definitions(servers, shard, f"matriarch_b{bucket}") == expected


async def test_codepal(servers: Servers) -> None:
    keys = {"Project": "id", "ProjectMember": "projectId", "ProjectFile": "projectId"}
    await servers.start("fdw", "co", "s1", "s2", tables=tuple(Table(name=n, key=key) for n, key in keys.items()))
    await servers.settle()
    source = read_migrations(codepal.MIGRATIONS)
    async with open_database(servers.members, servers.url("co")) as database:
        with pytest.raises(Refused) as failed:
            await deploy(database, source)
    assert failed.value.reason == "UnsupportedMigration"
    assert await definitions(servers, "s1", "matriarch_b0") == []

    tables = tuple(replace(table, unenforced=True) for table in servers.topology.tables)
    servers.topology = replace(servers.topology, tables=tables)
    async with open_database(servers.members, servers.url("co")) as database:
        assert (await deploy(database, source)).applied == ()
    client = await servers.client("co")
    for number in range(20):
        await client.execute(f"""
            INSERT INTO "Project" (id, name, "ownerId", "updatedAt") VALUES ('p{number}', 'demo', 'u', now());
            INSERT INTO "ProjectFile" (id, "projectId", path, name, "updatedAt")
            VALUES ('f{number}', 'p{number}', '', '', now())
        """)
    async with open_database(servers.members, servers.url("co")) as database:
        await deploy(database, replace(source, files=source.files + read_migrations(codepal.NEXT_RELEASE).files))
        assert len(await database.read_tables()) == 8
    await client.execute("""DELETE FROM "Project" WHERE id = 'p0'""")
    joined = 'SELECT count(*), sum(stars) FROM "Project" p RIGHT JOIN "ProjectFile" f ON f."projectId" = p.id'
    assert tuple(await client.fetchrow(joined)) == (19, 0)
    await client.close()
    await servers.settle()


CHANGES = (
    """ALTER TABLE "public"."accounts" ADD COLUMN "Owner; name" text, ADD COLUMN level int NOT NULL DEFAULT 7;
       UPDATE accounts SET "Owner; name" = 'n' || id; ALTER TABLE accounts ALTER "Owner; name" SET NOT NULL;
       ALTER TABLE accounts ALTER level DROP DEFAULT; CREATE INDEX by_level ON accounts (level) WHERE level > 0""",
    """ALTER TABLE accounts RENAME "Owner; name" TO holder; ALTER INDEX by_level RENAME TO accounts_level;
       ALTER TABLE accounts ALTER level TYPE numeric(5, 1) USING level * 1.5 -- a comment
       ; ALTER TABLE accounts ADD CONSTRAINT positive CHECK (total >= 0) NOT VALID;
       ALTER TABLE accounts VALIDATE CONSTRAINT positive; ALTER TABLE accounts ALTER total TYPE bigint""",
    "ALTER TYPE kind ADD VALUE 'fee'; INSERT INTO entries SELECT id, id, 'fee' FROM accounts",
    # This is how Prisma removes a value from an enum.
    """BEGIN; CREATE TYPE kind_new AS ENUM ('fee', 'credit'); ALTER TABLE entries ALTER COLUMN kind DROP DEFAULT;
       ALTER TABLE entries ALTER COLUMN kind TYPE kind_new USING (kind::text::kind_new);
       ALTER TYPE kind RENAME TO kind_old; ALTER TYPE kind_new RENAME TO kind; DROP TYPE kind_old;
       ALTER TABLE entries ALTER COLUMN kind SET DEFAULT 'credit'; COMMIT""",
    """CREATE SCHEMA shop; CREATE TABLE shop.orders (
           id serial, position int GENERATED ALWAYS AS IDENTITY, account int REFERENCES accounts, price int,
           doubled int GENERATED ALWAYS AS (price * 2) STORED, PRIMARY KEY (account, id));
       INSERT INTO shop.orders (account, price) SELECT id, 2 FROM accounts;
       SELECT setval('shop.orders_id_seq', 100); CREATE VIEW totals AS SELECT sum(doubled) FROM shop.orders;
       CREATE TABLE archive AS SELECT id FROM accounts; ALTER TABLE accounts ENABLE ROW LEVEL SECURITY""",
    "CREATE UNIQUE INDEX CONCURRENTLY one_number ON entries (account, number); DROP INDEX CONCURRENTLY accounts_level",
    "CREATE INDEX CONCURRENTLY ON archive (id)",
    "ALTER TABLE entries ADD PRIMARY KEY USING INDEX one_number; ALTER TABLE shop.orders DROP COLUMN position",
)
UNSUPPORTED = (
    "CREATE UNIQUE INDEX ON entries (number)",
    "CREATE UNIQUE INDEX CONCURRENTLY ON entries (number) INCLUDE (account)",
    "ALTER TABLE entries ADD COLUMN currency text REFERENCES currencies",
    "ALTER TABLE archive ADD FOREIGN KEY (id) REFERENCES accounts",
    "ALTER TABLE entries RENAME TO lines",
    "ALTER TABLE entries RENAME account TO holder",
    "ALTER TABLE entries ALTER account TYPE bigint",
    "ALTER TABLE entries SET (fillfactor = 50)",
    "ALTER TABLE entries ADD note text DEFAULT 'a', ALTER note SET DEFAULT 'b'",
    "ALTER TABLE entries ADD note text, ALTER number TYPE int USING 1",
    "ALTER TABLE accounts ADD note text; DO $$BEGIN ALTER TABLE entries ADD note text; END$$",
    "CREATE FUNCTION twice(bigint) RETURNS bigint IMMUTABLE RETURN $1 * 2; CREATE INDEX ON entries (twice(number))",
    "DROP SCHEMA shop CASCADE",
)


async def test_ordinary_changes_reach_every_bucket_and_others_are_refused(servers: Servers) -> None:
    await start(servers, buckets=3)
    more = (Table(schema="shop", name="orders", key="account"),)
    servers.topology = replace(servers.topology, tables=TABLES + more)
    for sql in CHANGES:
        await migrate(servers, sql)
        await check_buckets_match_templates(servers)
    before = await definitions(servers, "co", "matriarch_templates")
    for sql in UNSUPPORTED:
        with pytest.raises(DeployFailed) as failed:
            await migrate(servers, sql)
        assert failed.value.reason == "UnsupportedMigration", sql
        await servers.sql("co", "DELETE FROM _matriarch_migrations WHERE finished_at IS NULL")
    assert await definitions(servers, "co", "matriarch_templates") == before

    await servers.add("s3")  # It needs the enum and the schema as they are now.
    await servers.settle()
    await check_buckets_match_templates(servers)
    query = """SELECT count(*), min(holder), min(level)::float, min(kind)::text, (TABLE totals),
               (SELECT count(*) FROM archive) FROM accounts JOIN entries ON account = id"""
    assert tuple((await servers.sql("co", query, as_owner=True))[0]) == (60, "n0", 10.5, "fee", 240, 60)
    assert await servers.value("co", "INSERT INTO shop.orders (account) VALUES (1) RETURNING id", as_owner=True) == 101
    with pytest.raises(asyncpg.FeatureNotSupportedError):
        await servers.sql("co", "UPDATE accounts SET total = 1", as_owner=True)

    servers.topology = replace(servers.topology, tables=(replace(TABLES[0], unenforced=True), TABLES[1], *more))
    await migrate(servers, "ALTER TABLE archive ADD CONSTRAINT known FOREIGN KEY (id) REFERENCES accounts NOT VALID")
    await servers.sql("co", "INSERT INTO archive VALUES (1)", as_owner=True)
    await migrate(servers, "ALTER TABLE archive DROP CONSTRAINT known; DROP TABLE shop.orders CASCADE")
    await check_buckets_match_templates(servers)

    servers.topology = replace(servers.topology, tables=(TABLES[0], Table(name="archive", key="id")))
    assert [problem.reason for problem in (await servers.reconcile()).problems] == [
        "ShardKeyChanged",
        "TableNotDistributed",
    ]


async def test_an_interrupted_migration_resumes(servers: Servers) -> None:
    await start(servers, buckets=2)
    sql = "ALTER TABLE accounts ADD note text; UPDATE accounts SET total = total + 1; SELECT pg_advisory_xact_lock(1)"
    async with servers.connect("co") as blocker:
        await blocker.execute("SELECT pg_advisory_lock(1)")
        job = asyncio.create_task(migrate(servers, sql))
        await eventually(lambda: servers.value("co", "SELECT count(*) FROM pg_locks WHERE NOT granted"), "it waits")
        job.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await job
    await migrate(servers, sql)
    assert await servers.value("co", "SELECT sum(total) FROM accounts", as_owner=True) == 60

    # One shard's data fails the migration after the other shard has run it.
    (account, *_) = await accounts_on(servers, "s2")
    with pytest.raises(DeployFailed) as failed:
        await migrate(servers, f"ALTER TABLE accounts ADD CHECK (id <> {account})")
    assert failed.value.reason == "MigrationFailed"
    await check_buckets_match_templates(servers)
    await servers.sql("co", "DELETE FROM _matriarch_migrations WHERE finished_at IS NULL")

    # The coordinator is killed while the shards commit. One of them waits for a standby that does not exist.
    quorum = servers.primaries["s1"].server.quorum
    await quorum.set_standby_names('ANY 1 ("absent")')
    sql = "ALTER TABLE accounts ADD stars int NOT NULL DEFAULT 0"
    job = asyncio.create_task(migrate(servers, sql))
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    await eventually(lambda: servers.value("s1", waiting), "s1 commits")
    servers.primaries["co"].kill()
    with pytest.raises(DeployFailed):
        await job
    await quorum.set_standby_names("")
    await servers.primaries["co"].server.lifecycle.start_primary()
    assert {problem.reason for problem in (await servers.reconcile()).problems} == {"ShardMismatch"}
    await migrate(servers, sql)
    await check_buckets_match_templates(servers)
    await servers.settle()
