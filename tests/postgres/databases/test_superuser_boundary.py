"""Neither a Database nor a DatabaseRole gives an ordinary role what only a superuser should have."""

from __future__ import annotations

from contextlib import asynccontextmanager

import asyncpg
import pytest

from matriarch.common.errors import Refused
from matriarch.controller.role.server import drop_role
from tests.postgres.backup.bed import in_loop
from tests.postgres.databases.server import reason_of
from tests.postgres.databases.tenants import apply_role

pytestmark = pytest.mark.timeout(240)

# For each function that a script creates, record whether the owner can create objects in the script's search path.
WATCH_SCRIPTS = """
CREATE SCHEMA watch; CREATE TABLE watch.scripts (exposed bool);
CREATE FUNCTION watch.record() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
    INSERT INTO watch.scripts SELECT bool_or(has_schema_privilege('app', s, 'CREATE'))
    FROM unnest(current_schemas(false)) s WHERE s !~ '^pg_temp';
END $$;
CREATE EVENT TRIGGER watch ON ddl_command_end WHEN TAG IN ('CREATE FUNCTION') EXECUTE FUNCTION watch.record()
"""
SCHEMAS = "SELECT oid, nspname, nspowner FROM pg_namespace WHERE nspname !~ '^pg_' ORDER BY 1"
WRITE = {"SELECT", "INSERT", "UPDATE", "DELETE"}


def privileges(database, role, table):
    query = f"SELECT p FROM unnest(ARRAY{[*WRITE, 'TRIGGER']}) p WHERE has_table_privilege('{role}', '{table}', p)"
    return {row[0] for row in database.sql(query, user="postgres")}


@pytest.mark.core
@pytest.mark.parametrize("group", ["pg_read_server_files", "pg_write_server_files", "pg_execute_server_program"])
def test_a_role_with_access_to_the_server_is_neither_an_owner_nor_adopted(database, group):
    member = f"in_{group}"
    database.server.sql(
        f"CREATE ROLE via_{group} IN ROLE {group}", f"CREATE ROLE {member} NOINHERIT IN ROLE via_{group}"
    )
    for owner in (group, member):
        assert reason_of(database.attempt(owner=owner, initSql="CREATE TABLE t ()")) == "OwnerIsSuperuser"
    assert database.sql("SELECT to_regclass('t')") == [(None,)]

    assert apply_role(database, member, memberOf=[f"via_{group}"]).failure.reason == "SuperuserRefused"
    assert database.sql(f"SELECT rolpassword FROM pg_authid WHERE rolname = '{member}'", user="postgres") == [(None,)]


@pytest.mark.parametrize(
    ("name", "versions", "use"),
    [
        ("hstore", ["1.4", "1.8"], "SELECT 'a=>1'::hstore ? 'a'"),
        ("earthdistance", ["1.1", "1.2"], "SELECT earth_distance(ll_to_earth(0, 0), ll_to_earth(0, 1)) > 111000"),
        ("pg_qualstats", ["2.0.4", "2.1.1"], "SELECT to_regclass('public.pg_qualstats') IS NOT NULL"),
    ],
)
def test_no_script_has_a_schema_of_the_owner_in_its_search_path(database, name, versions, use):
    database.sql(WATCH_SCRIPTS, "SELECT", user="postgres")
    before = database.sql("CREATE TABLE kept AS SELECT 1", SCHEMAS)
    for version in versions:
        database.apply(extensions=[{"name": name, "version": version}])
        assert set(database.sql("DELETE FROM watch.scripts RETURNING exposed", user="postgres")) == {(False,)}
        assert database.sql(use) == [(True,)]
    assert (database.sql(SCHEMAS), database.sql("TABLE public.kept")) == (before, [(1,)])
    assert database.sql(f"SELECT extrelocatable FROM pg_extension WHERE extname = '{name}'") == [
        (name != "pg_qualstats",)
    ]


def test_extensions_keep_their_tables_and_schemas_from_ordinary_roles(preloaded):
    hypertable = "CREATE TABLE m (at date NOT NULL); SELECT create_hypertable('m', 'at')"
    preloaded.apply(extensions=[{"name": "timescaledb"}, {"name": "pg_cron"}], initSql=hypertable)
    preloaded.sql(WATCH_SCRIPTS, "SELECT", user="postgres")
    preloaded.apply(extensions=[{"name": "pg_partman", "schema": "public"}])
    assert set(preloaded.sql("TABLE watch.scripts", user="postgres")) == {(False,)}
    assert preloaded.sql(
        "INSERT INTO m VALUES (now()); CREATE TABLE events (at date NOT NULL) PARTITION BY RANGE (at)",
        "SELECT create_parent('public.events', 'at', '1 day'), (SELECT count(*) FROM show_chunks('m'))",
    ) == [(True, 1)]

    # As an earlier release left it.
    preloaded.sql("CREATE ROLE clerk; GRANT ALL ON cron.job, part_config TO clerk", "SELECT", user="postgres")
    schemas = ("cron", "public", "_timescaledb_config")
    grants = [{"schema": schema, "privileges": [*WRITE, "TRIGGER", "CREATE"]} for schema in schemas]
    assert apply_role(preloaded, "clerk", grants=grants).failure is None
    assert apply_role(preloaded, "clerk", grants=grants).changes == []
    assert privileges(preloaded, "clerk", "cron.job") == {"SELECT"}
    assert privileges(preloaded, "clerk", "_timescaledb_config.bgw_job") == {"SELECT"}
    assert privileges(preloaded, "clerk", "part_config") == WRITE
    assert privileges(preloaded, "clerk", "events") == {*WRITE, "TRIGGER"}
    assert preloaded.sql(
        "SELECT cron.schedule('0 0 * * *', 'SELECT')",
        "SELECT has_schema_privilege('cron', 'CREATE'), count(*) FROM pg_default_acl WHERE defaclrole = 10",
        user="clerk",
    ) == [(False, 0)]

    assert reason_of(preloaded.attempt(schemas=[{"name": "cron", "owner": "app"}])) == "SchemaTaken"
    with pytest.raises(asyncpg.PostgresError, match="superuser"):
        preloaded.sql("SELECT cron.schedule('0 0 * * *', 'SELECT')", user="postgres")


@pytest.mark.core
def test_a_role_writes_to_the_tables_of_an_extension_without_workers_but_adds_no_triggers(database):
    # As PostGIS has spatial_ref_sys, and its topology extension a schema with tables and sequences.
    database.apply(extensions=[{"name": "hstore"}])
    database.sql(
        "CREATE TABLE spatial_ref_sys (srid int); CREATE SCHEMA topology; CREATE TABLE topology.layer (id serial)",
        *(
            f"ALTER EXTENSION hstore ADD {member}"
            for member in ("SCHEMA topology", "TABLE topology.layer", "SEQUENCE topology.layer_id_seq")
        ),
        "ALTER EXTENSION hstore ADD TABLE spatial_ref_sys",
        user="postgres",
    )
    spec = {"preset": "read-write", "schemas": ["public", "topology"], "grants": [{"privileges": ["TRIGGER"]}]}
    apply_role(database, "mapper", **spec)
    assert privileges(database, "mapper", "spatial_ref_sys") == WRITE
    assert database.sql("INSERT INTO topology.layer DEFAULT VALUES RETURNING id", user="mapper") == [(1,)]


@pytest.mark.core
def test_the_preset_writes_migration_histories_unless_they_are_protected(database):
    histories = ("_prisma_migrations", "_matriarch_migrations", "flyway_schema_history", '"SequelizeMeta"')
    database.sql(*(f"CREATE TABLE {table} ()" for table in (*histories, "bird_migrations")))
    apply_role(database, "writer", preset="read-write")
    assert [privileges(database, "writer", table) for table in histories] == [WRITE] * 4

    spec = {"preset": "read-write", "protectMigrationHistory": True}
    assert [change.is_drift for change in apply_role(database, "writer", **spec).changes] == [False]
    assert [privileges(database, "writer", table) for table in histories] == [{"SELECT"}] * 4
    assert privileges(database, "writer", "bird_migrations") == WRITE

    apply_role(database, "writer", **spec, grants=[{"tables": [histories[0]], "privileges": ["INSERT"]}])
    assert privileges(database, "writer", histories[0]) == {"SELECT", "INSERT"}


@pytest.mark.core
def test_an_object_that_appears_while_a_role_is_dropped_keeps_its_owner(database):
    apply_role(database, "leaver", grants=[{"privileges": ["CREATE"]}])
    sessions = []

    @asynccontextmanager
    async def connect(name):
        sessions.append(name)
        if len(sessions) == 2:  # after the first check
            async with database.connect(name, "leaver") as client:
                await client.execute("CREATE FUNCTION public.late() RETURNS int RETURN 1")
        async with database.connect(name, "postgres") as connection:
            yield connection

    with pytest.raises(Refused) as refusal:
        in_loop(drop_role(connect, database.name, "leaver"))
    assert refusal.value.reason == "DropBlocked"
    assert database.sql("SELECT proowner::regrole::text FROM pg_proc WHERE proname = 'late'") == [("leaver",)]
    database.sql("DROP FUNCTION late", user="leaver")
    in_loop(drop_role(connect, database.name, "leaver"))
    assert database.sql("SELECT to_regrole('leaver')") == [(None,)]
