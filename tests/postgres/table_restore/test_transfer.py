"""What a copy contains, and who can read it. The database `backup` stands for the temporary server."""

from __future__ import annotations

from dataclasses import dataclass

import asyncpg
import pytest

from matriarch.backup.postgresql.tables.catalog import select_tables
from matriarch.backup.postgresql.tables.transfer import TableTransfer
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.jobs.spec import TablesTask
from tests.postgres.backup.bed import Postgres, in_loop

TABLE = "CREATE TABLE t AS SELECT 1 AS id, 'secret' AS value"
ROLES = ("app", "reader", "reads_all")
PROTECT = "ALTER TABLE t ENABLE ROW LEVEL SECURITY"
FORCE = f"{PROTECT}, FORCE ROW LEVEL SECURITY"


@dataclass
class Databases:
    server: Postgres

    def create(self, script: str, since: str = "") -> None:
        """Run `script` in both databases, and then `since` in the live one."""
        for database, sql in (("backup", script), ("live", f"{script}; {since}")):
            self.server.sql(f"CREATE DATABASE {database} OWNER app")
            self.server.sql(
                f"DO $script$ BEGIN EXECUTE $sql$ SET ROLE app; {sql} $sql$; END $script$", database=database
            )

    def restore(self, *names: str, user: str = "postgres", **options) -> list[str]:
        task = TablesTask(backup="", names=names, folder="", **{"into_schema": "old", "restore_id": "1", **options})
        tracker = ProgressTracker()

        async def run() -> None:
            async with (
                self.server.server().session("backup", name="test") as backup,
                self.server.server(user).session("live", name="test") as live,
                live.transaction(),
            ):
                tables = await select_tables(backup, names, has_unlogged_rows=False)
                await TableTransfer(backup, live, task, tracker, StopFlag()).run(tables, "a backup")

        in_loop(run())
        return tracker.warnings

    def rows(self, table: str, database: str = "live", user: str = "postgres") -> list[str]:
        try:
            return sorted(r for (r,) in self.server.sql(f"SELECT r::text FROM {table} r", database=database, user=user))
        except asyncpg.InsufficientPrivilegeError:
            return []


@pytest.fixture
def databases(target: Postgres) -> Databases:
    target.sql(*(f"CREATE ROLE {role} LOGIN" for role in ROLES), "GRANT pg_read_all_data TO reads_all")
    return Databases(target)


@pytest.mark.parametrize(
    ("then", "since", "readers"),
    [
        ("GRANT SELECT ON t TO reader", "REVOKE ALL ON t FROM reader", ["app", "reads_all"]),
        ("GRANT SELECT (id) ON t TO reader", "DROP TABLE t", ["app", "reads_all"]),
        (PROTECT, "DROP TABLE t", ["app"]),
        (FORCE, "DROP TABLE t", []),
        ("", FORCE, []),
        ("", "RESET ROLE; ALTER TABLE t OWNER TO reader", ["reads_all"]),
        ("REVOKE ALL ON t FROM app", "", ["reads_all"]),
    ],
)
def test_no_role_gains_access(databases: Databases, then: str, since: str, readers: list[str]) -> None:
    defaults = "ALTER DEFAULT PRIVILEGES FOR ROLE app, postgres GRANT ALL ON"
    databases.create(
        f"{TABLE}; {then}", f"{since}; RESET ROLE; {defaults} TABLES TO PUBLIC; {defaults} SCHEMAS TO PUBLIC"
    )
    databases.restore("t")
    databases.server.sql("GRANT USAGE ON SCHEMA old TO PUBLIC", database="live")
    assert [role for role in ROLES if databases.rows("old.t", user=role)] == readers
    assert databases.rows("old.t") == ["(1,secret)"]


def test_an_owner_restores_its_table_but_another_role_cannot(databases: Databases) -> None:
    databases.create(f"{TABLE}; {FORCE}", "GRANT CREATE ON DATABASE live TO reader")
    with pytest.raises(Refused) as caught:
        databases.restore("t", user="reader")
    assert caught.value.reason == "PermissionDenied"
    databases.restore("t", user="app")
    assert (databases.rows("old.t", user="app"), databases.rows("old.t")) == ([], ["(1,secret)"])


def test_a_publication_of_all_tables_does_not_get_the_copy(databases: Databases) -> None:
    databases.create(TABLE, "RESET ROLE; CREATE PUBLICATION everything FOR ALL TABLES")
    assert len(databases.restore("t")) == 1
    assert databases.server.sql("SELECT schemaname FROM pg_publication_tables", database="live") == [("public",)]


def test_old_values_fit_although_their_types_have_changed(databases: Databases) -> None:
    databases.create(
        """
        CREATE TYPE "Kept" AS ENUM ('a'); CREATE TYPE renamed AS ENUM ('a'); CREATE TYPE dropped AS ENUM ('a');
        CREATE DOMAIN code AS varchar(3); CREATE TYPE pair AS (a int, b "Kept"); CREATE TYPE grown AS (a int);
        CREATE TABLE t (a "Kept"[], b renamed, c dropped[], d code[], e pair, f grown, g regclass, h tstzrange,
                        i char(2) COLLATE "C", id int GENERATED ALWAYS AS IDENTITY,
                        twice int GENERATED ALWAYS AS (id * 2) STORED);
        INSERT INTO t VALUES ('{a}', 'a', '{a}', '{abc}', '(1,a)', '(1)', 'pg_class', '(,)', 'x')
        """,
        """
        DROP TABLE t; DROP TYPE dropped; ALTER TYPE renamed RENAME VALUE 'a' TO 'b'; ALTER TYPE "Kept" ADD VALUE 'b';
        ALTER DOMAIN code ADD CHECK (false); ALTER TYPE grown ADD ATTRIBUTE b int
        """,
    )
    assert len(databases.restore("t")) == 4
    assert databases.rows("old.t") == databases.rows("t", "backup")
    types = (
        "SELECT format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'old.t'::regclass AND attnum > 0"
    )
    assert [name for (name,) in databases.server.sql(f"{types} ORDER BY attnum", database="live")] == [
        '"Kept"[]',
        "text",
        "text",
        "character varying(3)[]",
        "pair",
        "text",
        "text",
        "tstzrange",
        "character(2)",
        "integer",
        "integer",
    ]


def test_partitions_children_and_equal_names_leave_the_live_tables_alone(databases: Databases) -> None:
    databases.create("""
        CREATE TABLE t (id serial PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1);
        CREATE TABLE t2 PARTITION OF t DEFAULT; INSERT INTO t VALUES (DEFAULT), (DEFAULT);
        CREATE SCHEMA other; CREATE TABLE other.t (id int REFERENCES t); INSERT INTO other.t VALUES (1);
        CREATE TABLE "Child.""x" (more text) INHERITS (other.t); INSERT INTO "Child.""x" VALUES (2, 'more')
    """)
    before = databases.server.dump("live")
    for _ in range(2):  # a retried Job
        databases.restore("public.t", "other.t")
    assert databases.rows("old.public_t") == databases.rows("old.other_t") == ["(1)", "(2)"]
    assert databases.rows('old."Child.""x"') == ["(2,more)"]
    databases.server.sql("DROP SCHEMA old CASCADE", database="live", user="app")
    assert databases.server.dump("live") == before


def test_a_refusal_changes_nothing(databases: Databases) -> None:
    databases.create(f"""
        {TABLE}; CREATE TABLE first (); CREATE VIEW a_view AS TABLE t; CREATE UNLOGGED TABLE cache ();
        CREATE SCHEMA used; CREATE TABLE used.u (); RESET ROLE;
        CREATE FUNCTION expose() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            IF to_regclass('exposed.t') IS NOT NULL THEN CREATE POLICY everyone ON exposed.t USING (true); END IF;
        END $$;
        CREATE EVENT TRIGGER expose ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION expose()
    """)
    databases.server.sql('ALTER ROLE app SET search_path = "Early", public')
    databases.restore("t", restore_id="earlier")
    before = databases.server.dump("live")
    for name, options, reason in (
        ("t", {}, "TargetNotEmpty"),
        ("missing", {}, "TableNotFound"),
        ("a_view", {}, "UnsupportedTable"),
        ("cache", {}, "UnsupportedTable"),
        ("t", {"into_schema": "used"}, "TargetNotEmpty"),
        ("t", {"into_schema": "app"}, "BadSpec"),
        ("t", {"into_schema": "Early"}, "BadSpec"),
        ("t", {"into_schema": "new", "free_bytes": 100}, "NoRoom"),
        ("t", {"into_schema": "exposed", "user": "app"}, "PermissionDenied"),
    ):
        with pytest.raises(Refused) as caught:
            databases.restore("first", name, **options)
        assert caught.value.reason == reason, (name, options)
    assert databases.server.dump("live") == before
