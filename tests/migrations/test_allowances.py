"""A deploy stops for exactly the objects that lose data, and the allowances that it advises let it through."""

from __future__ import annotations

import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from matriarch.migrations.comparison.rows import ChangedRows, MovedValues
from matriarch.migrations.deploy import DeployFailed, DeployProgress
from matriarch.migrations.rehearsal import check_rehearsal, rehearse
from tests.migrations.allowances import advised_allowances, assert_needs, rehearse_on_clone
from tests.migrations.project import Project

COLUMNS = "id integer PRIMARY KEY, a text, b text, blank text"
START = f"""CREATE TABLE t ({COLUMNS}); CREATE UNIQUE INDEX once ON t (a); CREATE TABLE unused (id integer);
INSERT INTO t VALUES (1, 'a1', 'b1', NULL), (2, 'a2', 'b2', NULL), (3, 'a3', NULL, NULL);"""


def rebuild(columns: str = COLUMNS, values: str = "*", where: str = "true") -> str:
    copy = f"CREATE TABLE n ({columns}); INSERT INTO n SELECT {values} FROM t WHERE {where};"
    return f"{copy} DROP TABLE t; ALTER TABLE n RENAME TO t;"


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (["DROP TABLE unused; ALTER TABLE t DROP blank"], ""),
        (["UPDATE t SET b = NULL", "ALTER TABLE t DROP b"], "3:t.b"),
        (["DELETE FROM t WHERE id < 9; DROP TABLE t"], "2:t"),
        (["DROP INDEX once; ALTER TABLE t DROP a; ALTER TABLE t DROP b"], "2:t.a 2:t.b"),
        (["ALTER TABLE t DROP b; DROP TABLE t"], "2:t"),
        (["ALTER TABLE t RENAME b TO c; ALTER TABLE t RENAME TO u", "ALTER TABLE u DROP c"], "3:u.c"),
        (["CREATE TABLE u AS SELECT * FROM t WHERE id = 1; DROP TABLE t"], "2:t"),
        ([f"CREATE TABLE u AS SELECT * FROM t; DROP TABLE t; CREATE TABLE t ({COLUMNS})"], "2:t"),
        (["CREATE TABLE u (id integer); COMMIT; ALTER TABLE t DROP b"], "2:t.b"),
    ],
)
def test_without_a_rehearsal(project: Project, files: list[str], expected: str) -> None:
    project.prepare(START, *files)
    assert_needs(project, expected)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ([rebuild("id, a, c", "id, a, b"), rebuild("id, a, c", "id, a, c")], ""),
        ([f"CREATE TABLE u ({COLUMNS}); INSERT INTO u SELECT * FROM t; DROP TABLE t"], ""),
        (
            ["DROP TABLE f; CREATE VIRTUAL TABLE f USING fts5(a, b, content=t); INSERT INTO f (f) VALUES ('rebuild')"],
            "",
        ),
        ([rebuild("id, a", "id, a", "b IS NOT 'x'")], "2:t.b"),
        (["CREATE TEMP TABLE c AS SELECT * FROM t LIMIT 1; DROP TABLE t; CREATE TABLE t AS SELECT * FROM c"], "2:t"),
    ],
)
def test_sqlite_rebuilds_without_a_rehearsal(sqlite: Project, files: list[str], expected: str) -> None:
    sqlite.prepare(START + "CREATE VIRTUAL TABLE f USING fts5(a, content='t')", *files)
    assert_needs(sqlite, expected)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ([rebuild("id integer PRIMARY KEY, a text, c text", "id, upper(a), b")], ""),
        (["CREATE TABLE u AS SELECT * FROM t", "DROP TABLE t"], ""),
        (["ALTER TABLE t ADD c text; UPDATE t SET c = b", "ALTER TABLE t DROP b"], ""),
        (["UPDATE t SET blank = b; ALTER TABLE t DROP b; DROP TABLE unused; VACUUM"], ""),
        (["DELETE FROM t WHERE a = 'a1'; INSERT INTO t (id, a) VALUES (9, 'a1')", "UPDATE t SET a = b, b = a"], ""),
        (["UPDATE t SET b = NULL WHERE b = 'b1'", "UPDATE t SET b = nullif(b, 'b2')"], ""),
        ([rebuild("id integer PRIMARY KEY, a text, c text", "id, a, '[' || b || ']'")], ""),
        ([rebuild("id integer PRIMARY KEY, a text, c text", "id, a, substr(b, 2)")], "2:t.b"),
        (["CREATE TABLE u AS SELECT b, id FROM t WHERE id < 3; ALTER TABLE t DROP b", "DROP TABLE u"], "3:u"),
        (["CREATE TABLE u AS SELECT b, id + 1 AS id FROM t; ALTER TABLE t DROP b"], "2:t.b"),
        (["UPDATE t SET b = NULL WHERE b IS NOT NULL"], "2:t.b"),
        (["ALTER TABLE t ADD c text; UPDATE t SET c = b WHERE id = 1; ALTER TABLE t DROP b"], "2:t.b"),
        ([rebuild("id integer PRIMARY KEY, a text", "id, a", "id > 1")], "2:t 2:t.b"),
        ([rebuild("id integer PRIMARY KEY, b text, a text, blank text")], "2:t.a 2:t.b"),
        (["DELETE FROM t; INSERT INTO t VALUES (1, 'x', 'x', ''), (2, 'y', 'y', ''), (3, 'z', 'z', '')"], "2:t"),
        (["DELETE FROM t WHERE id = 1; VACUUM; ALTER TABLE t DROP b", "DROP TABLE t"], "2:t 2:t.b 3:t"),
    ],
)
def test_with_a_rehearsal(project: Project, files: list[str], expected: str) -> None:
    project.prepare(START, *files)
    assert_needs(project, expected, rehearse_on_clone(project))


@pytest.mark.parametrize(
    ("sql", "write"),
    [("DROP TABLE unused", "INSERT INTO unused VALUES (1)"), ("ALTER TABLE t DROP blank", "UPDATE t SET blank = 'x'")],
)
def test_what_the_application_writes_during_the_deploy_counts(project: Project, sql: str, write: str) -> None:
    def write_meanwhile(progress: DeployProgress) -> None:
        with ThreadPoolExecutor() as thread:
            thread.submit(project.sql, write).result(timeout=30)

    project.prepare(START, sql)
    with pytest.raises(DeployFailed) as caught:
        project.deploy(allow_destructive=rehearse_on_clone(project).verified, progress=write_meanwhile)
    assert caught.value.reason == "DestructiveMigration"


@pytest.mark.parametrize(("condition", "expected"), [("liked", ""), ("liked OR id = 2", "2:t.liked")])
def test_a_flag_may_become_a_list_of_keys(project: Project, condition: str, expected: str) -> None:
    project.prepare(
        "CREATE TABLE t (id integer PRIMARY KEY, liked boolean); INSERT INTO t VALUES (1, true), (2, false)",
        f"CREATE TABLE likes AS SELECT id FROM t WHERE {condition}; ALTER TABLE t DROP liked",
    )
    assert_needs(project, expected, rehearse_on_clone(project))


def test_equal_columns_are_not_taken_for_exchanged(sqlite: Project) -> None:
    sqlite.prepare(START + "UPDATE t SET b = a", rebuild("id integer PRIMARY KEY, a, b, blank", "*", "id < 3"))
    assert_needs(sqlite, "2:t", rehearse_on_clone(sqlite))


def test_the_text_decides_if_a_stored_procedure_commits(postgresql: Project) -> None:
    procedure = "CREATE PROCEDURE p() LANGUAGE plpgsql AS 'BEGIN COMMIT; END';"
    postgresql.prepare(START + procedure, "DO $$ BEGIN DROP TABLE t; CALL p(); END $$")
    assert_needs(postgresql, "2:t")


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ([rebuild()], ["t.once"]),
        (["DROP INDEX once; CREATE UNIQUE INDEX once ON t (a, b)"], ["t.once"]),
        (["DROP INDEX once; CREATE UNIQUE INDEX once ON t (a) WHERE b IS NULL"], ["t.once"]),
        ([rebuild("id integer, a text UNIQUE, b text, blank text")], ["t.t_pkey"]),
        ([rebuild(), "ALTER TABLE t RENAME a TO c", "CREATE UNIQUE INDEX other ON t (lower(c))"], []),
        (["UPDATE t SET b = 'x'"], ["t.b"]),
        (["UPDATE t SET b = 'b1' WHERE id > 0"], ["t.b"]),
        (
            [rebuild(values="id, a, coalesce(substr(b, 1, 1), 'b'), blank") + "CREATE UNIQUE INDEX once ON t (a)"],
            ["t.b"],
        ),
        (["UPDATE t SET b = 'b1' WHERE b = 'b2' OR b IS NULL", "UPDATE t SET b = 'x', blank = 'x'"], []),
        (["UPDATE t SET b = 'b1' WHERE id = 2", "UPDATE t SET b = coalesce(b, 'b1')"], []),
        (["ALTER TABLE t ADD c text; UPDATE t SET c = b, b = 'x'"], []),
    ],
)
def test_overwritten_values_need_an_allowance_and_lost_unique_indexes_are_reported(
    project: Project, files: list[str], expected: list[str]
) -> None:
    project.prepare(START, *files)
    rehearsal = project.call(rehearse)
    overwritten = [loss.object_name for _, loss in rehearsal.unallowed([])]
    dropped = [loss for migration in rehearsal.migrations for loss in migration.dropped]
    assert overwritten + [loss.object_name for loss in dropped if loss.kind == "Unique"] == expected
    assert set(overwritten) <= {"t.b"}
    check_rehearsal(rehearsal, ["2:t.b"])


def test_the_report_names_columns_and_constraints(project: Project) -> None:
    project.prepare(
        """CREATE TABLE t (id integer PRIMARY KEY, a integer REFERENCES t, b integer CHECK (b > 0));
        INSERT INTO t VALUES (1, 1, 5), (2, 2, 6)""",
        rebuild("id integer PRIMARY KEY, a integer, b integer") + "UPDATE t SET a = b",
    )
    (found,) = project.call(rehearse).migrations
    assert (found.changed, found.moved) == ((ChangedRows("t", 2, ("a",)),), (MovedValues("t", "b", "a"),))
    assert {loss.column for loss in found.dropped} == {"t_a_fkey", "t_b_check"}


@pytest.mark.core
def test_allowing_a_column_does_not_allow_a_rebuild_to_empty_its_table(sqlite: Project) -> None:
    sqlite.prepare(START)
    sqlite.add("2_kind", rebuild("id, a, kind", "id, a, 'staff'", "b = 't'"))
    assert advised_allowances(sqlite, ["2_kind:t.b"]) == ["2_kind:t"]
    options = ("--store", "store", "--rehearse", "--allow-destructive", "prisma/migrations/2_kind:t.b", "-o", "json")
    report = json.loads(sqlite.run("deploy", *options, expect=1).stdout)
    assert [loss["kind"] for loss in report["rehearsal"]["migrations"][0]["losses"]] == ["Column", "Rows"]
    assert re.findall(r"2_kind:\S+", report["error"]["message"]) == ["2_kind:t"]
    assert sqlite.sql("SELECT count(*) FROM t") == [(3,)]
