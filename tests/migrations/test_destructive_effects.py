"""A deploy without a rehearsal rolls back what destroys existing data, however the SQL is spelt."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Refused
from matriarch.migrations.deploy import DeployFailed
from tests.migrations.project import Project

pytestmark = pytest.mark.core

START = """CREATE TABLE t (id integer PRIMARY KEY, n text, g integer); CREATE TABLE unused (id integer);
INSERT INTO t VALUES (1, 'a', NULL), (2, 'b', NULL);"""
REBUILD = """CREATE TABLE n (id integer PRIMARY KEY, n text, g integer); INSERT INTO n SELECT {};
DROP TABLE t; ALTER TABLE n RENAME TO t;"""


def dynamic(*statements: str) -> str:
    return "DO $do$ BEGIN " + "".join(f"EXECUTE $sql${statement}$sql$;" for statement in statements) + " END $do$;"


@pytest.mark.parametrize(
    ("project", "sql"),
    [
        ("postgresql", "DO 'BEGIN DROP TABLE t; END';"),
        ("postgresql", dynamic("DROP TABLE t")),
        ("postgresql", f"SAVEPOINT a; {dynamic('DROP TABLE t')} SAVEPOINT b; ROLLBACK TO b;"),
        ("postgresql", dynamic("ALTER TABLE t DROP n, ADD n text")),
        ("postgresql", dynamic("TRUNCATE t", "INSERT INTO t VALUES (7), (8), (9)")),
        ("postgresql", dynamic("DELETE FROM t", "INSERT INTO t VALUES (7), (8), (9)")),
        ("postgresql", "ALTER TABLE t ALTER g TYPE bigint;" + dynamic("TRUNCATE t")),
        (
            "postgresql",
            "CREATE TABLE p (i int PRIMARY KEY); ALTER TABLE t ADD FOREIGN KEY (g) REFERENCES p; TRUNCATE p CASCADE",
        ),
        ("postgresql", "CREATE VIEW v AS TABLE t; DELETE FROM v;"),
        ("postgresql", "CREATE FUNCTION f() RETURNS void LANGUAGE sql AS 'DELETE FROM t'; SELECT f();"),
        ("postgresql", "MERGE INTO t USING (SELECT) s ON true WHEN MATCHED THEN DELETE;"),
        ("postgresql", "CREATE DOMAIN d AS text; ALTER TABLE t ALTER n TYPE d; DROP DOMAIN d CASCADE;"),
        ("postgresql", "ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; DELETE FROM t WHERE 1 = 1;"),
        ("sqlite", "DELETE FROM t WHERE id = 1 OR true; INSERT INTO t (id) VALUES (3);"),
        ("sqlite", "DROP TABLE 't';"),
        ("sqlite", "ALTER TABLE 't' RENAME TO u; ALTER TABLE u DROP n; ALTER TABLE u ADD n;"),
        ("sqlite", "CREATE TRIGGER x AFTER INSERT ON unused BEGIN DELETE FROM t; END; INSERT INTO unused VALUES (1);"),
        ("sqlite", REBUILD.format("* FROM t LIMIT 0")),
        ("sqlite", REBUILD.format("id, NULL AS n, g FROM t")),
        ("sqlite", "PRAGMA writable_schema = ON; DELETE FROM sqlite_schema WHERE name = 't';"),
    ],
    indirect=["project"],
)
def test_a_destructive_migration_stays_pending_until_it_is_allowed(project: Project, sql: str) -> None:
    project.prepare(START, "SELECT 1;", sql)
    with pytest.raises((DeployFailed, Refused)) as caught:
        project.deploy(allow_destructive=["2"])
    assert (caught.value.reason, project.states()["3"]) == ("DestructiveMigration", "Pending")
    assert project.sql("SELECT * FROM t ORDER BY id") == [(1, "a", None), (2, "b", None)]
    assert project.deploy(allow_destructive=["3"]).applied[-1].name == "3"


@pytest.mark.parametrize(
    ("project", "sql", "rows"),
    [
        ("postgresql", "INSERT INTO t VALUES (3); ALTER TABLE t ALTER id TYPE bigint; CLUSTER t USING t_pkey;", 3),
        ("postgresql", dynamic("ALTER TABLE t ALTER id TYPE bigint", "INSERT INTO t VALUES (3), (4), (5)"), 5),
        ("postgresql", dynamic("ALTER TABLE t RENAME n TO m", "ALTER TABLE t ADD n int", "ALTER TABLE t DROP n"), 2),
        ("postgresql", dynamic("TRUNCATE unused", "DELETE FROM t WHERE id > 1"), 1),
        ("postgresql", "BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE t SET g = 1; COMMIT;", 2),
        ("postgresql", "DO $$ BEGIN DELETE FROM t WHERE g IS NULL; END $$; ALTER TABLE t ALTER g TYPE bigint;", 0),
        ("postgresql", "DELETE FROM t USING (SELECT 1) s WHERE id IN (1, 2);", 0),
        ("sqlite", "DELETE FROM t WHERE n IN ('a', 'b');" + REBUILD.format("* FROM t"), 0),
        ("sqlite", REBUILD.format("id, n, coalesce(g, 0) FROM t") + REBUILD.format("* FROM t WHERE id = 1"), 1),
        (
            "sqlite",
            "ALTER TABLE t RENAME TO o; CREATE TABLE t (a, b, c); INSERT INTO t SELECT * FROM o; DROP TABLE o",
            2,
        ),
        ("sqlite", "CREATE TEMP TABLE c AS SELECT * FROM t; DROP TABLE c; ALTER TABLE t RENAME n TO m;", 2),
    ],
    indirect=["project"],
)
def test_lossless_changes_and_targeted_deletes_need_no_permission(project: Project, sql: str, rows: int) -> None:
    project.prepare(START, sql)
    project.deploy()
    assert project.sql("SELECT count(*) FROM t") == [(rows,)]


def test_rows_may_leave_a_partition_but_it_may_not_be_truncated(postgresql: Project) -> None:
    postgresql.prepare(
        """CREATE TABLE t (id int) PARTITION BY LIST (id); CREATE TABLE one PARTITION OF t FOR VALUES IN (1);
        CREATE TABLE rest PARTITION OF t DEFAULT; INSERT INTO t VALUES (1), (2);""",
        "UPDATE t SET id = id + 10;",
        dynamic("TRUNCATE rest"),
    )
    with pytest.raises(DeployFailed) as caught:
        postgresql.deploy()
    assert (caught.value.failure.migration, caught.value.reason) == ("3", "DestructiveMigration")
    assert postgresql.sql("SELECT id FROM t ORDER BY 1") == [(11,), (12,)]
