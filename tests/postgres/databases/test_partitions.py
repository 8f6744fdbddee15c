"""Partitions and TimescaleDB's chunks, together with row security, roles and index advice."""

from __future__ import annotations

import time

import asyncpg
import pytest

from matriarch.insights.postgresql.catalog import read_catalog
from tests.postgres.backup.bed import in_loop
from tests.postgres.databases.tenants import AS_ANN, LAYOUTS, NOTES, PARTITIONED, ROWS, apply_role, row_security_spec

pytestmark = pytest.mark.timeout(180)

HYPERTABLE = f"{NOTES}; SELECT create_hypertable('notes', by_range('id', 10))"
FILLED = "CREATE TABLE later (tenant text, id int NOT NULL); INSERT INTO later VALUES ('ann', 11), ('bob', 12)"
ADDITIONS = {
    "created": (PARTITIONED, "CREATE TABLE later PARTITION OF notes DEFAULT"),
    "attached": (PARTITIONED, f"{FILLED}; ALTER TABLE notes ATTACH PARTITION later DEFAULT"),
    "attached without FORCE": (
        PARTITIONED,
        f"{FILLED}; ALTER TABLE later ENABLE ROW LEVEL SECURITY; ALTER TABLE notes ATTACH PARTITION later DEFAULT",
    ),
    "first child": (NOTES, "CREATE TABLE later () INHERITS (notes)"),
    "adopted child": (NOTES, f"{FILLED}; ALTER TABLE later INHERIT notes"),
}


def visible_tenants(database, table, user="app"):
    return {row[0] for row in database.sql(AS_ANN, f"SELECT tenant FROM {table}", user=user)}


def assert_isolated(database, table, user="app"):
    """The user sees only Ann's rows in the table, which also has Bob's, and can write no others."""
    assert (visible_tenants(database, table, "postgres"), visible_tenants(database, table, user)) == (
        {"ann", "bob"},
        {"ann"},
    )
    assert database.sql(AS_ANN, f"DELETE FROM {table} WHERE tenant = 'bob' RETURNING id", user=user) == []
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        database.sql(AS_ANN, f"UPDATE {table} SET tenant = 'bob'", user=user)


def warnings(outcome):
    return [(warning.type, warning.status) for warning in outcome.warnings]


@pytest.mark.core
@pytest.mark.parametrize("layout", LAYOUTS)
def test_existing_partitions_get_and_lose_the_policies_of_their_table(database, layout):
    database.sql(LAYOUTS[layout], "SELECT")
    database.apply(**row_security_spec())
    apply_role(database, "clerk", preset="read-write")
    for table in ("notes", "early", '"Leaf"'):
        for user in ("app", "clerk"):
            assert_isolated(database, table, user)
    database.apply(**row_security_spec("tenant = 'bob'"))
    assert visible_tenants(database, '"Leaf"') == {"bob"}
    database.apply(rowSecurity=[{"table": "notes", "enabled": False}])
    assert (visible_tenants(database, '"Leaf"'), database.sql("TABLE pg_policy")) == ({"ann", "bob"}, [])


@pytest.mark.parametrize("addition", ADDITIONS)
def test_a_new_partition_is_protected_without_the_operator(database, addition):
    tables, statement = ADDITIONS[addition]
    database.sql(tables, "SELECT")
    database.apply(**row_security_spec())
    apply_role(database, "clerk", preset="read-write")
    database.sql("SET TimeZone = 'Asia/Tokyo'; SET quote_all_identifiers = on", statement, "SELECT")
    database.sql("INSERT INTO later (id, tenant) VALUES (21, 'ann'), (22, 'bob')", user="postgres")
    for user in ("app", "clerk"):
        assert_isolated(database, "later", user)
    assert database.apply(**row_security_spec()) == []


@pytest.mark.parametrize(
    "drift",
    [
        'ALTER TABLE "Leaf" NO FORCE ROW LEVEL SECURITY',
        'ALTER TABLE "Leaf" DISABLE ROW LEVEL SECURITY',
        'DROP EVENT TRIGGER matriarch_partitions; ALTER TABLE "Leaf" DISABLE ROW LEVEL SECURITY',
        "DROP SCHEMA matriarch_row_security CASCADE; DROP POLICY own ON notes",
    ],
)
def test_drift_of_a_partition_is_corrected(database, drift):
    database.sql(PARTITIONED, ROWS)
    database.apply(**row_security_spec())
    database.sql(drift, "SELECT", user="postgres")
    database.apply(**row_security_spec())
    assert_isolated(database, '"Leaf"')
    assert database.sql("CREATE TABLE later PARTITION OF notes DEFAULT", "SELECT row_security_active('later')")[0][0]


def test_the_operator_protects_partitions_where_event_triggers_are_off(database):
    database.sql(f"ALTER DATABASE {database.name} SET event_triggers = off", user="postgres")
    database.sql(PARTITIONED, ROWS)
    database.apply(**row_security_spec())
    assert_isolated(database, '"Leaf"')


def test_each_kind_of_policy_is_copied(database):
    database.sql(PARTITIONED, ROWS, "CREATE TABLE members AS SELECT 'ann' AS tenant", "GRANT SELECT ON early TO reader")
    policies = [
        {"name": "member", "using": "EXISTS (SELECT FROM members WHERE tenant = notes.tenant)", "roles": ["app"]},
        {"name": "read", "using": "true", "command": "SELECT", "roles": ["reader"]},
        {"name": "small", "withCheck": "id < 5", "command": "INSERT", "restrictive": True},
    ]
    database.apply(rowSecurity=[{"table": "notes", "policies": policies}])
    assert_isolated(database, "early")
    assert visible_tenants(database, "early", "reader") == {"ann", "bob"}
    database.sql("INSERT INTO early VALUES (4, 'ann')")
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        database.sql("INSERT INTO early VALUES (5, 'ann')")
    ((copy,), *_) = database.sql("SELECT polname FROM pg_policy WHERE polrelid = 'early'::regclass")
    with pytest.raises(asyncpg.RaiseError):
        database.sql(f"ALTER POLICY {copy} ON early TO PUBLIC")

    database.apply(**row_security_spec("to_jsonb(notes) ->> 'tenant' = 'ann'"))
    assert visible_tenants(database, "notes") == {"ann"}
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        visible_tenants(database, "early")


def test_a_partition_with_policies_or_an_entry_of_its_own_keeps_them(database):
    database.sql(PARTITIONED, ROWS)
    (entry,) = row_security_spec()["rowSecurity"]
    database.apply(rowSecurity=[entry])
    database.sql("CREATE POLICY own ON early USING (tenant = 'bob')")
    assert database.apply(rowSecurity=[entry]) == []
    assert visible_tenants(database, "early") == visible_tenants(database, '"Leaf"') == {"bob"}
    database.apply(rowSecurity=[entry, {**entry, "table": "Leaf"}])
    assert_isolated(database, '"Leaf"')
    database.apply(rowSecurity=[entry, {"table": "Leaf", "enabled": False}])
    assert visible_tenants(database, '"Leaf"') == {"ann", "bob"}


def test_lifting_force_on_the_table_shows_the_rows_of_its_partitions(database):
    database.sql(PARTITIONED, ROWS)
    database.apply(**row_security_spec())
    database.sql(
        """ALTER TABLE notes NO FORCE ROW LEVEL SECURITY; ALTER TABLE early DETACH PARTITION "Leaf";
           CREATE TABLE later PARTITION OF early DEFAULT; INSERT INTO notes SELECT * FROM "Leaf"; DROP TABLE "Leaf";
           ALTER TABLE notes FORCE ROW LEVEL SECURITY""",
        "ALTER TABLE early DETACH PARTITION later",
    )
    assert database.apply(**row_security_spec()) == []
    assert_isolated(database, "later")


def test_partitions_that_cannot_have_policies_are_reported(database):
    database.sql(NOTES, "SELECT")
    assert warnings(database.attempt(**row_security_spec())) == []
    database.sql(
        "CREATE TABLE theirs () INHERITS (notes)",
        "CREATE FOREIGN DATA WRAPPER w; CREATE SERVER s FOREIGN DATA WRAPPER w",
        "CREATE FOREIGN TABLE remote () INHERITS (notes) SERVER s; ALTER TABLE remote OWNER TO app",
        "SELECT",
        user="postgres",
    )
    outcome = database.attempt(**row_security_spec("true"))
    assert (outcome.pending, warnings(outcome)) == ([], [("PartitionsProtected", "False")])
    assert database.apply(**row_security_spec("true")) == []
    assert "public.remote, public.theirs" in database.attempt(**row_security_spec("true")).warnings[0].message


def test_pg_partman_sees_all_rows_and_its_partitions_are_protected(preloaded):
    policies = [
        *row_security_spec()["rowSecurity"][0]["policies"],
        {"name": "all", "using": "id < 0", "restrictive": True},
    ]
    spec = {"extensions": [{"name": "pg_partman"}], "rowSecurity": [{"table": "notes", "policies": policies}]}
    create = (
        f"{NOTES} PARTITION BY RANGE (id); SELECT partman.create_parent('public.notes', 'id', '10', p_premake := 1)"
    )
    preloaded.apply(**spec, initSql=create)
    preloaded.sql("INSERT INTO notes VALUES (11, 'ann'), (12, 'bob')", user="postgres")
    for _ in range(300):  # The background worker creates the next partition only if it sees these rows.
        if preloaded.sql("SELECT row_security_active(to_regclass('notes_p20'))") == [(True,)]:
            break
        time.sleep(0.1)
    preloaded.sql("INSERT INTO notes_p20 VALUES (21, 'ann'), (22, 'bob')", user="postgres")
    assert visible_tenants(preloaded, "notes_p20") == set()
    assert preloaded.sql("CALL partman.run_maintenance_proc()", "SELECT to_regclass('notes_p30') IS NOT NULL")[0][0]
    assert preloaded.apply(**spec) == []


def test_a_hypertable_is_reported_and_a_grant_does_not_reach_its_chunks(preloaded):
    spec = {"extensions": [{"name": "timescaledb"}], "initSql": f"{HYPERTABLE}; {ROWS}", **row_security_spec()}
    preloaded.apply(**spec)
    assert warnings(preloaded.attempt(**spec)) == [("PartitionsProtected", "False")]
    preloaded.sql(AS_ANN, "ALTER TABLE notes ADD title text", "INSERT INTO notes VALUES (3, 'ann'), (50, 'ann')")
    apply_role(preloaded, "clerk", grants=[{"tables": ["notes"], "privileges": ["SELECT"]}])
    assert visible_tenants(preloaded, "notes", "clerk") == {"ann"}
    chunks = preloaded.sql("SELECT show_chunks('notes')::text")
    assert len(chunks) == 2
    for (chunk,) in chunks:
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            visible_tenants(preloaded, chunk, "clerk")

    # The reason for the report. Once TimescaleDB accepts this, chunks can get the policies too.
    with pytest.raises(asyncpg.FeatureNotSupportedError):
        preloaded.sql(f"ALTER TABLE {chunks[0][0]} FORCE ROW LEVEL SECURITY")


def test_no_index_that_an_extension_manages_is_offered_for_dropping(preloaded):
    preloaded.apply(
        extensions=[{"name": name} for name in ("timescaledb", "pg_partman", "pg_cron")],
        initSql=f"{HYPERTABLE}; {ROWS}; CREATE INDEX ON notes (tenant); CREATE TABLE t (a int); CREATE INDEX ON t (a)",
    )

    async def droppable():
        async with preloaded.connect(preloaded.name, "postgres") as connection:
            return [index.name for index in (await read_catalog(connection)).indexes if index.droppable]

    assert in_loop(droppable()) == ["t_a_idx"]
