"""The database itself, its schemas and extensions, and the SQL that runs once."""

from __future__ import annotations

import asyncpg
import pytest
import yaml

from dev.host import PROJECT
from matriarch.controller.database.apply import drop_database
from matriarch.postgres.sql import quote
from tests.migrations.project import wait_until
from tests.postgres.backup.bed import in_loop
from tests.postgres.databases.server import Managed, reason_of

pytestmark = pytest.mark.timeout(240)

ODD = "a\"b'c;\n\\000 $$ {x} %s é"


def sample_spec(name):
    spec = yaml.safe_load((PROJECT / "manifests/samples" / name).read_text())["spec"]
    return {key: value for key, value in spec.items() if key != "cluster"}


def test_the_sample_creates_a_database_with_its_locale_and_tables(plain_server):
    catalog = Managed(plain_server, "catalog")
    catalog.apply(**sample_spec("database.yaml"))

    assert catalog.sql("SELECT x FROM unnest(ARRAY['z', 'ä', 'b']) x ORDER BY x") == [("ä",), ("b",), ("z",)]
    assert catalog.sql("SELECT tableowner FROM pg_tables WHERE tablename = 'products'") == [("app",)]
    assert catalog.sql("SELECT '[0,3]'::vector <-> '[4,0]'") == [(5.0,)]
    assert catalog.attempt(**sample_spec("database.yaml")).locale_difference is None
    assert catalog.attempt(locale="C").locale_difference is not None
    assert in_loop(drop_database("catalog", catalog.connect)) is None
    assert "catalog" not in plain_server.databases()


def test_odd_names_stay_names(plain_server):
    plain_server.sql(f"CREATE ROLE {quote(ODD)} LOGIN")
    odd = Managed(plain_server, ODD)
    name = quote(ODD)
    table = quote(ODD, ODD)
    odd.apply(
        owner=ODD,
        schemas=[{"name": ODD}],
        extensions=[{"name": "uuid-ossp", "schema": ODD}],
        initSql=f"CREATE TABLE {table} ({name} text PRIMARY KEY, {quote(ODD + '2')} text)",
        rowSecurity=[{"table": f"{ODD}.{ODD}", "policies": [{"name": ODD, "roles": [ODD], "using": "true -- all"}]}],
        audit={"tables": [f"{ODD}.{ODD}"], "redact": [ODD + "2"], "schema": ODD + "log"},
    )

    log = quote(ODD + "log", "audit_log")
    query = f"SELECT user_id, table_name, record_id, new_values::text LIKE '%secret%' FROM {log}"
    assert odd.sql(f"INSERT INTO {table} VALUES ('k', 'secret')", query, user=ODD) == [
        (ODD, f"{ODD}.{ODD}"[:50], "k", False)
    ]
    assert odd.sql("SELECT policyname FROM pg_policies", user=ODD) == [(ODD,)]
    assert in_loop(drop_database(ODD, odd.connect)) is None


def test_a_changed_owner_and_dropped_objects_are_corrected(database):
    spec = {"owner": "app", "schemas": [{"name": "billing"}], "extensions": [{"name": "earthdistance"}]}
    assert database.apply(**spec) == ["schema billing", "extension cube", "extension earthdistance"]
    database.sql(
        "DROP SCHEMA billing; DROP EXTENSION earthdistance",
        f"ALTER DATABASE {database.name} OWNER TO reader",
        user="postgres",
    )
    assert database.apply(**spec) == [f"database {database.name}", "schema billing", "extension earthdistance"]


def test_an_extension_is_updated_only_to_a_listed_version(database):
    database.apply(extensions=[{"name": "hstore", "version": "1.4"}])
    assert database.attempt(extensions=[{"name": "hstore"}]).extensions["hstore"] == "1.4"
    assert database.attempt(extensions=[{"name": "hstore", "version": "1.8"}]).extensions["hstore"] == "1.8"


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"extensions": [{"name": "postgis"}]}, "ExtensionUnavailable"),
        ({"extensions": [{"name": "hstore", "version": "99"}]}, "ExtensionUnavailable"),
        ({"extensions": [{"name": "pglogical"}]}, "ExtensionRefused"),
        ({"extensions": [{"name": "citus"}]}, "ExtensionRefused"),
        ({"extensions": [{"name": "file_fdw"}]}, "ExtensionRefused"),
        ({"extensions": [{"name": "timescaledb"}]}, "WaitingForRestart"),
        ({"schemas": [{"name": "s", "owner": "missing_role"}]}, "MissingRole"),
        ({"owner": "missing_role"}, "MissingRole"),
        ({"owner": "postgres"}, "OwnerIsSuperuser"),
    ],
)
def test_init_sql_does_not_run_while_something_before_it_is_missing(database, spec, expected):
    assert reason_of(database.attempt(**spec, initSql="CREATE TABLE t ()")) == expected
    assert database.sql("SELECT to_regclass('t')") == [(None,)]
    assert database.recorded == {"plpgsql"}


def test_a_missing_application_database_is_not_replaced_by_an_empty_one(plain_server):
    assert reason_of(Managed(plain_server, "app").attempt()) == "DatabaseMissing"


def test_init_sql_runs_once_even_if_it_is_edited(database):
    database.apply(initSql="CREATE TABLE IF NOT EXISTS runs (n int); INSERT INTO runs VALUES (1)")
    assert database.apply(initSql="INSERT INTO runs VALUES (2)") == []
    assert database.sql("TABLE runs") == [(1,)]
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        database.sql("DROP SCHEMA matriarch_initialized")


@pytest.mark.parametrize(
    "rest",
    ["SELECT 1 / 0", "COMMIT; SELECT 1", "RESET ROLE; ALTER ROLE app SUPERUSER", "SET ROLE postgres"],
)
def test_failed_init_sql_leaves_nothing_and_can_be_corrected(database, rest):
    assert reason_of(database.attempt(initSql=f"CREATE TABLE t (); {rest}")) == "InitSqlFailed"
    assert database.apply(initSql="CREATE TABLE t ()") == ["initSql"]


def test_failed_init_sql_is_reported_without_the_row_that_it_quotes(database):
    (failure,) = database.attempt(initSql="CREATE TABLE t AS SELECT 'hunter2' AS a; SELECT a::int FROM t").pending
    assert ("22P02" in str(failure), "hunter2" in str(failure)) == (True, False)


def test_the_owner_can_use_the_extensions_that_need_a_library(preloaded):
    listed = [{"name": name} for name in ("timescaledb", "age", "pg_cron", "pg_partman")]
    init = sample_spec("database-timescaledb.yaml")["initSql"] + sample_spec("database-age.yaml")["initSql"].replace(
        "DATABASE graph", "DATABASE tools"
    )
    spec = {"extensions": listed, "initSql": init, "audit": {"tables": ["readings"], "pgaudit": ["ddl", "role"]}}
    preloaded.apply(**spec)

    assert preloaded.sql(
        "INSERT INTO readings VALUES (now(), 'a', 1), (now() - interval '3 days', 'a', 2)",
        "SELECT (SELECT count(*) FROM show_chunks('readings')), array_agg(table_name) FROM audit.audit_log",
    ) == [(2, ["readings", "readings"])]
    assert preloaded.apply(**spec) == []
    assert preloaded.sql(
        "LOAD '$libdir/plugins/age'",
        "SELECT * FROM cypher('social', $$ CREATE (:P {n: 1})-[:E]->(:P {n: 2}) $$) AS (v agtype)",
        "SELECT n::text FROM cypher('social', $$ MATCH (:P)-[:E]->(b) RETURN b.n $$) AS (n agtype)",
    ) == [("2",)]
    with pytest.raises(asyncpg.InsufficientPrivilegeError):
        preloaded.sql("SELECT load_labels_from_file('social', 'P', 'people.csv')")

    preloaded.sql(
        "CREATE TABLE ticks (who name); CREATE TABLE events (at date NOT NULL) PARTITION BY RANGE (at)",
        "SELECT cron.schedule('1 seconds', 'INSERT INTO ticks SELECT current_user')",
        "SELECT partman.create_parent('public.events', 'at', '1 day', p_premake := 1)",
        "UPDATE partman.part_config SET premake = 5, infinite_time_partitions = true",
    )
    wait_until(lambda: preloaded.sql("SELECT DISTINCT who FROM ticks") == [("app",)])
    owners = "SELECT DISTINCT tableowner FROM pg_tables WHERE tablename LIKE 'events_p%'"
    wait_until(lambda: preloaded.sql("SELECT count(*) > 6 FROM pg_partition_tree('events')") == [(True,)], 30)
    assert preloaded.sql(owners) == [("app",)]

    preloaded.server.sql("CREATE TABLE elsewhere ()", "DROP TABLE elsewhere")  # fails if AGE's library is loaded there
    assert preloaded.sql("SHOW pgaudit.log") == [("ddl,role",)]
    assert "AUDIT: SESSION" in (preloaded.server.folder / "log").read_text()
    assert set(preloaded.apply(extensions=listed)) == {"pgaudit settings", "audit triggers of readings"}
