"""The effect check allows a delete of particular rows, even a table's last, and rolls back a delete of all rows."""

from __future__ import annotations

import re

import pytest

from matriarch.migrations.deploy import DeployFailed
from matriarch.migrations.guards.losses import Loss
from tests.migrations.project import Project

START = """CREATE TABLE t (id integer PRIMARY KEY, a text); INSERT INTO t VALUES (1, 'ann'), (2, 'bob');
CREATE TABLE u (id integer PRIMARY KEY, t integer REFERENCES t ON DELETE CASCADE, k text);
INSERT INTO u VALUES (1, 1, 'old');"""
PARTITIONS = """CREATE TABLE t (id int, a text) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF t DEFAULT;
CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10); INSERT INTO t VALUES (1), (11);"""
SKIPPED_SEED = "DO $$ BEGIN INSERT INTO u VALUES (1); EXCEPTION WHEN unique_violation THEN NULL; END $$;"


def assert_rolled_back(project: Project) -> None:
    with pytest.raises(DeployFailed) as caught:
        project.deploy()
    assert caught.value.reason == "DestructiveMigration"
    assert project.sql("SELECT count(*) FROM t") == [(2,)]


@pytest.mark.parametrize(
    "sql",
    [
        "DELETE FROM u WHERE 'old' = coalesce(k, '')",
        "DELETE FROM u AS x WHERE x.k <> 'new'",
        'DELETE FROM "u" WHERE (length("k") < 8 AND (t > 0 OR id > 5))',
        "DELETE FROM u WHERE EXISTS (SELECT 1 FROM t WHERE t.id = u.t AND a = 'ann')",
        "WITH bad AS (SELECT id FROM u WHERE k = 'old') DELETE FROM u WHERE id IN (SELECT id FROM bad)",
        "UPDATE t SET a = NULL WHERE id = 2; DELETE FROM t WHERE a IS NOT NULL",
    ],
)
def test_a_condition_on_the_row_may_match_the_last_row(project: Project, sql: str) -> None:
    project.prepare(START, sql)
    project.deploy()
    assert project.sql("SELECT * FROM u") == []


@pytest.mark.parametrize(
    "condition",
    [
        "a LIKE '%'",
        "t.id > 0",
        "NOT (id IS NULL)",
        "id = 1 OR id <> 1",
        "id IN (SELECT x.id FROM t x)",
        "a IN (SELECT a FROM u WHERE k = 'old')",
        "EXISTS (SELECT 1 FROM u WHERE id = 1)",
    ],
)
def test_a_condition_that_ignores_the_row_may_not(project: Project, condition: str) -> None:
    project.prepare(START, f"DELETE FROM t WHERE {condition}")
    assert_rolled_back(project)


@pytest.mark.parametrize(
    ("project", "sql", "rows"),
    [
        ("postgresql", "MERGE INTO u USING (VALUES ('old')) v(k) ON u.k = v.k WHEN MATCHED THEN DELETE", 0),
        ("postgresql", "DELETE FROM u USING t WHERE u.t=t.id AND t.a='ann'", 0),
        ("postgresql", "DO $$ BEGIN DELETE FROM u WHERE k = 'old'; RAISE NOTICE 'delete from u'; END $$", 0),
        ("postgresql", "CREATE VIEW v AS TABLE u; DELETE FROM v WHERE k ~ '^o'", 0),
        ("postgresql", "CREATE PROCEDURE p(x text) LANGUAGE sql AS 'DELETE FROM u WHERE k = x'; CALL p('old')", 0),
        ("postgresql", "DO $$ BEGIN EXECUTE format('DELETE FROM %I WHERE k = %L', 'u', 'old'); END $$", 0),
        ("postgresql", "DO $$ BEGIN INSERT INTO u VALUES (2); DELETE FROM u WHERE id > 1; END $$", 1),
        ("postgresql", "ALTER TABLE u ALTER t TYPE bigint;" + SKIPPED_SEED, 1),
        ("postgresql", "SAVEPOINT s; DELETE FROM u WHERE true; ROLLBACK TO s", 1),
        ("sqlite", "SAVEPOINT s; DELETE FROM u WHERE true; ROLLBACK TO s", 1),
        ("sqlite", "CREATE TRIGGER g UPDATE ON t BEGIN DELETE FROM u WHERE t = old.id; END; UPDATE t SET a = a", 0),
    ],
    indirect=["project"],
)
def test_indirect_and_undone_deletes(project: Project, sql: str, rows: int) -> None:
    project.prepare(START, sql)
    project.deploy()
    assert project.sql("SELECT count(*) FROM u") == [(rows,)]


@pytest.mark.parametrize(
    ("project", "sql"),
    [
        ("postgresql", "DELETE FROM t USING u WHERE u.k = 'old'"),
        ("postgresql", "DO $$ BEGIN DELETE FROM t WHERE id = 1; EXECUTE 'DELETE FROM ' || 't'; END $$"),
        ("postgresql", "MERGE INTO t USING t s ON t.id = s.id WHEN MATCHED THEN DELETE"),
        ("postgresql", "SAVEPOINT a; DELETE FROM t WHERE true; SAVEPOINT b; ROLLBACK TO b"),
        ("sqlite", """DELETE FROM t WHERE "typo" NOT IN ('a')"""),
        (
            "sqlite",
            """PRAGMA foreign_keys = OFF; CREATE TRIGGER g UPDATE ON u BEGIN
            DELETE FROM t; INSERT INTO t (id) VALUES (1); END; UPDATE u SET k = k""",
        ),
        (
            "sqlite",
            """CREATE TABLE n (id integer PRIMARY KEY, a); INSERT INTO n (id) VALUES (1);
            INSERT INTO n SELECT * FROM t WHERE 0; DROP TABLE t; ALTER TABLE n RENAME TO t""",
        ),
    ],
    indirect=["project"],
)
def test_other_ways_to_lose_all_rows(project: Project, sql: str) -> None:
    project.prepare(START, sql)
    assert_rolled_back(project)


@pytest.mark.parametrize(
    "sql", ["DELETE FROM low WHERE true", "WITH d AS (DELETE FROM t WHERE true) INSERT INTO t VALUES (2)"]
)
def test_a_partition_may_not_be_emptied(postgresql: Project, sql: str) -> None:
    postgresql.prepare(PARTITIONS, sql)
    assert_rolled_back(postgresql)


@pytest.mark.parametrize(
    "sql",
    [
        "ALTER TABLE t ALTER a TYPE varchar(9); UPDATE t SET id = id + 20",
        """ALTER TABLE t DETACH PARTITION rest; CREATE TABLE high PARTITION OF t FOR VALUES FROM (10) TO (20);
        INSERT INTO t TABLE rest; DELETE FROM rest WHERE id >= 10 AND id < 20""",
    ],
)
def test_rows_may_move_between_partitions(postgresql: Project, sql: str) -> None:
    postgresql.prepare(PARTITIONS, sql)
    postgresql.deploy()
    assert postgresql.sql("SELECT count(*) FROM t") == [(2,)]


@pytest.mark.parametrize("sql", ["DROP TABLE u", "TRUNCATE u", "DELETE FROM u"])
def test_a_loss_that_a_block_has_committed_fails_the_deploy(postgresql: Project, sql: str) -> None:
    postgresql.prepare(START, f"DO $$ BEGIN EXECUTE '{sql}'; COMMIT; END $$")
    with pytest.raises(DeployFailed) as caught:
        postgresql.deploy()
    assert (caught.value.reason, caught.value.failure.outcome) == ("DestructiveMigration", "Partial")


@pytest.mark.parametrize(
    ("project", "sql"),
    [
        ("postgresql", "ALTER TABLE t ALTER a TYPE integer USING NULL"),
        (
            "sqlite",
            """CREATE TABLE n (id integer PRIMARY KEY, a); INSERT INTO n SELECT id, NULL AS a FROM t ORDER BY t.a;
            DROP TABLE t; ALTER TABLE n RENAME TO t""",
        ),
    ],
    indirect=["project"],
)
def test_a_rewrite_may_discard_a_column_only_if_it_has_no_values(project: Project, sql: str) -> None:
    project.prepare(START, sql)
    assert_rolled_back(project)
    project.sql("UPDATE t SET a = NULL")
    project.add("2", sql.replace("ORDER BY t.a", ""))
    assert len(project.deploy().applied) == 1


LARGE = """CREATE TABLE t (id integer PRIMARY KEY, a text, old boolean);
WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 100)
INSERT INTO t SELECT i, 'old', true FROM n;"""


@pytest.mark.parametrize(
    "condition",
    [
        "id BETWEEN 1 AND 999",
        "a IS NOT NULL",
        "(t.a IN ('old', 'older') OR id = 0) AND id > 0",
        "old",
        "id IN (SELECT id FROM t WHERE a = 'old')",
    ],
)
def test_a_condition_on_the_row_may_empty_a_larger_table_with_a_warning(project: Project, condition: str) -> None:
    project.prepare(LARGE, f"DELETE FROM t WHERE {condition}")
    (applied,) = project.deploy().applied
    assert (applied.side_effects, project.sql("SELECT * FROM t")) == ((Loss("Rows", "t", rows=100),), [])


def test_the_command_names_each_table_that_became_empty(project: Project) -> None:
    undone = "SAVEPOINT s; DELETE FROM t WHERE id < 9; ROLLBACK TO s; DELETE FROM t WHERE id = 2"
    project.prepare(START, undone, "DELETE FROM t WHERE id - id = 0", "SELECT 1")
    output = project.run("deploy", "--store", "backups", "--no-rehearse").stderr
    assert re.findall(r"warning: (\d): .* all rows of (\w)", output) == [("3", "t"), ("3", "u")]


def test_a_large_partition_may_be_emptied_by_its_range(postgresql: Project) -> None:
    postgresql.prepare(
        PARTITIONS + "INSERT INTO t SELECT 12 FROM generate_series(1, 200)",
        """ALTER TABLE t DETACH PARTITION rest; CREATE TABLE high PARTITION OF t FOR VALUES FROM (10) TO (20);
        INSERT INTO t TABLE rest; DELETE FROM rest WHERE id >= 10 AND id < 20""",
    )
    postgresql.deploy()
    assert postgresql.sql("SELECT count(*) FROM t") == [(202,)]
