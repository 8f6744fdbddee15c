"""The shared readers and writers of `matriarch.sql`, as an ordinary owner."""

from __future__ import annotations

import asyncio
import json

import asyncpg
import pytest

from matriarch.postgres.sql import quote_list
from matriarch.sql import catalog, grants, keys, roles, sequences
from matriarch.sql.copy import copy_rows
from matriarch.sql.rows import hash_rows
from matriarch.sql.server import Server
from matriarch.sql.user_objects import USER_RELATION
from matriarch.topology.pglogical.roles import copy_roles, copy_settings


@pytest.fixture
async def connect(source):
    source.create_database()
    opened = []

    async def open_session(encoding="", user="app", server=source):
        name = f"shop{len(opened)}" if encoding else "shop"
        if encoding:
            server.sql(
                f"CREATE DATABASE {name} OWNER app TEMPLATE template0 LOCALE 'C' ENCODING {encoding}", "postgres"
            )
        opened.append(session := await Server.from_url(server.url(user, name)).connect())
        await session.execute("SET search_path = public; SET lock_timeout = '2s'")
        return session

    yield open_session
    for session in opened:
        session.terminate()


async def test_the_catalog_is_read_during_a_migration(connect):
    session = await connect()
    migration = await connect()
    await migration.execute("""
        CREATE EXTENSION citext; CREATE TABLE of_extension (); ALTER EXTENSION citext ADD TABLE of_extension;
        CREATE TEMP TABLE scratch ();
        CREATE TABLE parent (name citext, id serial, note text, twice int GENERATED ALWAYS AS (2 * id) STORED,
                             PRIMARY KEY (id, name) INCLUDE (note, twice)) PARTITION BY LIST (id);
        CREATE TABLE part PARTITION OF parent DEFAULT;
        CREATE TABLE child (a citext UNIQUE, b int, FOREIGN KEY (b, a) REFERENCES parent ON DELETE CASCADE)
    """)
    await migration.execute("BEGIN; LOCK parent, child")

    child, parent, part = await catalog.read_tables(session)
    assert (parent.partitioned, parent.copied_columns, part.root) == (True, ("name", "id", "note"), parent.oid)
    assert await catalog.read_trees(session, [parent.oid]) == [parent, part]
    (primary,), (nullable,) = (await keys.read_keys(session, [part.oid, child.oid])).values()
    assert (primary.columns, primary.built_in) == (["id", "name"], [True, False])
    assert (primary.can_be_replica_identity, nullable.identifies_rows) == (True, False)
    (key,) = await keys.read_foreign_keys(session)
    assert (key.child, key.columns, key.parent, key.on_delete) == (child, ["b", "a"], parent, "CASCADE")
    ((use,),) = (await sequences.read_sequence_uses(session, [parent.oid])).values()
    assert (use.column, use.is_owned) == ("id", True)


async def test_the_stored_hash_keeps_its_value_and_its_order_of_columns(connect):
    session = await connect("WIN1252")
    await session.execute("""CREATE TABLE t AS SELECT g AS "é", 'a b' AS "€" FROM generate_series(1, 3) g""")
    (table,) = await catalog.read_tables(session)
    assert table.sorted_columns == ("€", "é")
    sums = await session.fetchrow("""
        SELECT sum(hashtextextended(t, 0)), sum(hashtextextended(t, 7046029254386353131))
        FROM (VALUES ('("a b",1)'), ('("a b",2)'), ('("a b",3)')) released (t)""")
    stored = "".join(f"{int(half) % 2**64:016x}" for half in sums)
    assert await hash_rows(session, quote_list(table.sorted_columns), table.own_rows) == (3, stored)


@pytest.mark.parametrize(
    ("old", "new", "sent", "stored"),
    [("SQL_ASCII", "SQL_ASCII", "ff", "ff"), ("WIN1252", "WIN1252", "81", "81"), ("LATIN9", "WIN1252", "a4", "80")],
)
async def test_a_copy_keeps_the_text_in_any_encoding(connect, old, new, sent, stored):
    reader = await connect(old)
    writer = await connect(new)
    await reader.execute(rf"CREATE TABLE t AS SELECT E'\x{sent}' AS v")
    await writer.execute("CREATE TABLE t (v text)")
    for binary in (False, True):
        await copy_rows(reader, writer, ("public", "t"), ["v"], binary=binary)
    assert await writer.fetchval("SELECT array_agg(to_hex(ascii(v))) FROM t") == [stored, stored]


@pytest.mark.parametrize("value", ["1 / (50000 - g)", "nullif(g, 50000)"], ids=["source", "target"])
async def test_an_error_on_either_side_ends_the_copy_without_rows(connect, value):
    reader = await connect()
    writer = await connect()
    await writer.execute("CREATE TABLE t (v int NOT NULL)")
    query = f"SELECT {value} FROM (SELECT generate_series(1, 500000) g) numbers"
    async with asyncio.timeout(30):
        with pytest.raises((asyncpg.DivisionByZeroError, asyncpg.NotNullViolationError)):
            await copy_rows(reader, writer, ("public", "t"), ["v"], query=query)
        assert [await session.fetchval("SELECT count(*) FROM t") for session in (reader, writer)] == [0, 0]


async def test_sequences_advance_in_their_direction_and_never_back(connect):
    session = await connect()
    await session.execute("""
        CREATE SEQUENCE up MAXVALUE 100; CREATE SEQUENCE down INCREMENT -1; CREATE SEQUENCE unused;
        CREATE DOMAIN id AS bigint;
        CREATE TABLE t (a id DEFAULT nextval('up'), b int DEFAULT nextval('down'),
                        d int GENERATED BY DEFAULT AS IDENTITY (START 50));
        INSERT INTO t (a, b, d) VALUES (1, -7, 3), (999, -2, 4)
    """)
    (table,) = await catalog.read_tables(session)
    for use in (await sequences.read_sequence_uses(session, [table.oid]))[table.oid]:
        assert use.is_integer
        used = await sequences.read_furthest(session, use.sequence, use.column, "t")
        await sequences.advance(session, use.sequence, used)
    assert tuple(await session.fetchrow("INSERT INTO t DEFAULT VALUES RETURNING *")) == (2, -8, 50)
    positions = await sequences.read_positions(session, await sequences.read_sequences(session, USER_RELATION))
    assert {sequence.name: at for sequence, at in positions.items()}["unused"] == (1, False)


async def test_revoked_grants_can_be_put_back(connect, source):
    source.sql("""
        CREATE TABLE t (id serial, "A b" int); GRANT USAGE ON t_id_seq TO PUBLIC;
        GRANT SELECT ("A b"), DELETE ON t TO pg_monitor WITH GRANT OPTION;
        ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
        ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT USAGE ON SEQUENCES TO pg_monitor
    """)
    session = await connect()
    before = source.contents()
    granted = await grants.read_grants(session, grants.ON_RELATIONS, USER_RELATION)
    defaults = await grants.read_default_grants(session)

    await grants.revoke_grants(session, grants.ON_RELATIONS, USER_RELATION)
    await session.execute(";".join(default.reset_sql() for default in defaults))
    assert not [line for line in source.contents()["definitions"] if "GRANT" in line or "REVOKE" in line]

    await session.execute(
        ";".join([grant.grant_sql() for grant in granted] + [d.restore_sql() for d in defaults[::-1]])
    )
    assert source.contents() == before


async def test_roles_and_settings_reach_another_server(connect, target):
    target.create_database()
    old = await connect(user="postgres")
    new = await connect(user="postgres", server=target)
    await old.execute("""
        CREATE ROLE "A b" LOGIN NOINHERIT PASSWORD 'x' VALID UNTIL 'infinity' CONNECTION LIMIT 3 ADMIN app;
        GRANT pg_monitor TO "A b" WITH SET FALSE; COMMENT ON ROLE "A b" IS 'it''s';
        ALTER ROLE "A b" IN DATABASE shop SET search_path = "$user", "x,y"; ALTER ROLE ALL SET app.pair = 'a=b';
        ALTER DATABASE shop SET search_path = ''
    """)
    await new.execute("ALTER DATABASE shop SET work_mem = '5MB'")
    await copy_roles(old, new)
    await copy_settings(old, new)
    query = """
        SELECT (to_jsonb(r) - 'oid')::text, shobj_description(oid, 'pg_authid') FROM pg_authid r
        UNION SELECT (roleid::regrole, member::regrole, admin_option, inherit_option, set_option)::text, ''
        FROM pg_auth_members
        UNION SELECT (setrole::regrole, setdatabase = 0, setconfig)::text, '' FROM pg_db_role_setting ORDER BY 1"""
    assert await new.fetch(query) == await old.fetch(query)
    assert (await roles.read_roles(await connect(), passwords=False))["A b"].verifier is None


async def test_reading_keys_does_not_start_the_jit_compiler(connect):
    """Compiling one of these queries takes far longer than running it."""
    session = await connect()
    await session.execute("CREATE TABLE parent (id int PRIMARY KEY)")
    for number in range(30):
        await session.execute(f"CREATE TABLE child{number} (id int PRIMARY KEY REFERENCES parent, name text UNIQUE)")
    oids = await session.fetchval("SELECT array_agg(oid) FROM pg_class WHERE relname ~ '^child[0-9]+$'")
    costs = []

    class Explaining:
        async def fetch(self, query, *arguments):
            (plan,) = json.loads(await session.fetchval(f"EXPLAIN (FORMAT JSON) {query}", *arguments))
            costs.append(plan["Plan"]["Total Cost"])
            return await session.fetch(query, *arguments)

    assert all(len(found) == 2 for found in (await keys.read_keys(Explaining(), oids)).values())
    assert len(await keys.read_foreign_keys(Explaining())) == 30
    assert max(costs) < float(await session.fetchval("SHOW jit_above_cost"))
