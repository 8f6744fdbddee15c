"""Objects that CASCADE or a rebuild drops without naming them, in a deploy and in its rehearsal."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Refused
from matriarch.migrations.rehearsal import Loss, check_rehearsal, rehearse
from tests.migrations.allowances import advised_allowances, assert_needs, rehearse_on_clone
from tests.migrations.project import Project

FUNCTION = "CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';"
STAMP = "CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END';"
TRIGGER = "CREATE TRIGGER stamp BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION stamp();"
START = f"""{FUNCTION} {STAMP}
CREATE DOMAIN positive AS int CONSTRAINT sign CHECK (f(VALUE) > 0);
CREATE TABLE t (id int PRIMARY KEY, n int DEFAULT f(1), g int GENERATED ALWAYS AS (f(id)) STORED,
                CONSTRAINT small CHECK (f(id) < 9));
CREATE TABLE child (t int REFERENCES t, note text DEFAULT '' UNIQUE CHECK (note <> '?'));
CREATE UNIQUE INDEX once ON t (f(id)); CREATE POLICY tenant ON t AS RESTRICTIVE USING (f(id) = 1);
CREATE VIEW v AS SELECT f(id) FROM t; CREATE VIEW w AS TABLE v; {TRIGGER} INSERT INTO t VALUES (1);"""
LOST_TRIGGER = Loss("Trigger", "t", "stamp")


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("DROP FUNCTION stamp CASCADE", {LOST_TRIGGER}),
        ("DO $$ BEGIN EXECUTE format('DROP FUNCTION %I CASCADE', 'stamp'); COMMIT; END $$", {LOST_TRIGGER}),
        ("CREATE PROCEDURE p() LANGUAGE sql AS 'DROP FUNCTION stamp CASCADE'; CALL p()", {LOST_TRIGGER}),
        (
            "DROP FUNCTION f CASCADE",
            {
                Loss("Policy", "t", "tenant"),
                Loss("Default", "t", "n"),
                Loss("GeneratedColumn", "t", "g"),
                Loss("Constraint", "t", "small"),
                Loss("Constraint", "positive", "sign"),
                Loss("Index", "t", "once"),
                Loss("View", "v"),
                Loss("View", "w"),
            },
        ),
        ("DROP VIEW v CASCADE", {Loss("View", "w")}),
        ("ALTER TABLE t DROP CONSTRAINT t_pkey CASCADE", {Loss("Constraint", "child", "child_t_fkey")}),
        # These objects are named, created again, or part of what is named.
        (f"DROP FUNCTION stamp CASCADE; {STAMP} {TRIGGER}", set()),
        ("SAVEPOINT s; DROP FUNCTION f CASCADE; ROLLBACK TO s", set()),
        ("DROP TRIGGER stamp ON t CASCADE; DROP FUNCTION stamp CASCADE; DROP VIEW IF EXISTS v, w CASCADE", set()),
        ("DO $$ BEGIN EXECUTE format('DROP POLICY %I ON t CASCADE', 'tenant'); END $$", set()),
        ("DO $$ BEGIN ALTER TABLE t ALTER n DROP DEFAULT, DROP g; DROP VIEW w CASCADE; END $$", set()),
        ("ALTER TABLE child DROP note CASCADE; DROP TABLE child CASCADE; DROP DOMAIN positive CASCADE", set()),
    ],
)
def test_an_allowed_deploy_warns_of_each_object(postgresql: Project, sql: str, expected: set[Loss]) -> None:
    postgresql.prepare(START, sql, "SELECT 1")
    applied, later = postgresql.deploy(allow_destructive=["2"]).applied
    assert set(applied.side_effects) == expected
    assert (len(applied.warnings), later.warnings) == (len(expected), ())


def test_a_rehearsal_needs_permission_for_the_loss(postgresql: Project) -> None:
    postgresql.prepare(START, "DROP FUNCTION stamp CASCADE")
    rehearsal = postgresql.call(rehearse)
    assert rehearsal.migrations[0].losses == (LOST_TRIGGER,)
    with pytest.raises(Refused) as caught:
        check_rehearsal(rehearsal)
    assert caught.value.reason == "DestructiveMigration"
    check_rehearsal(rehearsal, ["2"])


@pytest.mark.parametrize(
    ("existing", "pending"),
    [(START, ["DROP FUNCTION stamp CASCADE", STAMP + TRIGGER]), ("SELECT 1", [START, "DROP FUNCTION f CASCADE"])],
    ids=["restored later", "created by the deploy"],
)
def test_a_rehearsal_compares_with_the_start_of_the_deploy(
    postgresql: Project, existing: str, pending: list[str]
) -> None:
    postgresql.prepare(existing, *pending)
    assert [migration.losses for migration in postgresql.call(rehearse).migrations] == [(), ()]


def test_a_rehearsal_stops_only_for_objects_that_guard_data(postgresql: Project) -> None:
    postgresql.prepare(START, "DROP FUNCTION f CASCADE")
    (found,) = postgresql.call(rehearse).migrations
    assert sorted(loss.object_name for loss in found.losses) == ["t.n", "t.tenant"]
    assert sorted(loss.object_name for loss in found.dropped) == ["positive.sign", "t.g", "t.once", "t.small", "v", "w"]


POLICY = "CREATE POLICY own ON t AS RESTRICTIVE USING (f(id) = 1);"
ENABLE = "ALTER TABLE t ENABLE ROW LEVEL SECURITY;"
PROTECTED = {
    "postgresql": f"{FUNCTION} {STAMP} CREATE TABLE t (id int); CREATE TABLE u (id int); {POLICY} {ENABLE} {TRIGGER}",
    "sqlite": "CREATE TABLE t (id int); INSERT INTO t VALUES (1); CREATE TRIGGER stamp UPDATE ON t BEGIN SELECT 1; END",
}
SQLITE_TRIGGER = "CREATE TRIGGER stamp UPDATE ON t BEGIN SELECT 2; END;"
REBUILD = "CREATE TABLE n (id int); INSERT INTO n SELECT id FROM t; DROP TABLE t; ALTER TABLE n RENAME TO t;"
RENAME_FIRST = "ALTER TABLE t RENAME TO o; CREATE TABLE t (id int); INSERT INTO t SELECT id FROM o; DROP TABLE o;"
KEEP_OLD = "ALTER TABLE t RENAME TO o; CREATE TABLE t (LIKE o INCLUDING ALL); INSERT INTO t TABLE o;"
CASCADE = "DROP FUNCTION f CASCADE;"


@pytest.mark.parametrize(
    ("project", "files", "needed"),
    [
        ("postgresql", [CASCADE], "2:t.own"),
        ("postgresql", [f"{CASCADE} {FUNCTION}", POLICY.replace("ON t", "ON u")], "2:t.own"),
        ("postgresql", [f"DO $$ BEGIN {CASCADE} COMMIT; END $$"], "2:t.own"),
        ("postgresql", [f"{CASCADE} CREATE INDEX CONCURRENTLY ON u (id)"], "2:t.own"),
        ("postgresql", [REBUILD + REBUILD], "2:t.own 2:t.row-security 2:t.stamp"),
        ("postgresql", [RENAME_FIRST + TRIGGER + POLICY], "2:t.row-security"),
        ("postgresql", [KEEP_OLD], "2:t.own 2:t.row-security"),
        ("postgresql", [KEEP_OLD + POLICY + ENABLE], ""),
        ("postgresql", [f"{KEEP_OLD} CREATE INDEX CONCURRENTLY ON t (id); {POLICY} {ENABLE}"], ""),
        ("postgresql", [REBUILD + POLICY, TRIGGER + ENABLE], "2:t.row-security"),
        ("postgresql", [REBUILD + TRIGGER + POLICY + ENABLE], ""),
        ("postgresql", [f"{CASCADE} DROP POLICY IF EXISTS own ON t"], ""),
        ("postgresql", [CASCADE, FUNCTION + POLICY], "2:t.own"),
        ("postgresql", [f"DO $$ BEGIN {CASCADE} COMMIT; {FUNCTION} {POLICY} END $$"], ""),
        ("postgresql", ["DROP TABLE t CASCADE"], ""),
        ("postgresql", ["DO $$ BEGIN DROP TABLE IF EXISTS work CASCADE; COMMIT; UPDATE t SET id = 2; END $$"], ""),
        ("sqlite", [REBUILD], "2:t.stamp"),
        ("sqlite", [RENAME_FIRST], "2:t.stamp"),
        ("sqlite", ["CREATE TABLE n AS SELECT * FROM t; DROP TABLE t"], "2:t.stamp"),
        ("sqlite", [f"DROP TRIGGER stamp; {SQLITE_TRIGGER} {REBUILD}"], "2:t.stamp"),
        ("sqlite", [f"{REBUILD} DROP TRIGGER IF EXISTS stamp"], ""),
        ("sqlite", [REBUILD + SQLITE_TRIGGER], ""),
        ("sqlite", [REBUILD, SQLITE_TRIGGER], ""),
        ("sqlite", ["DROP TABLE t"], "2:t"),
    ],
    indirect=["project"],
)
def test_a_deploy_and_its_rehearsal_refuse_the_same_losses(project: Project, files: list[str], needed: str) -> None:
    query = "SELECT oid FROM pg_policy" if project.engine == "postgresql" else "SELECT name FROM sqlite_schema"
    project.prepare(PROTECTED[project.engine], *files)
    before = project.sql(query)
    refused = rehearse_on_clone(project).unallowed(())
    assert sorted(f"{name}:{loss.object_name}" for name, loss in refused) == needed.split()

    assert advised_allowances(project, []) == needed.split()
    if needed:
        assert project.sql(query) == before
        assert_needs(project, needed)


FORCE = "ALTER TABLE t FORCE ROW LEVEL SECURITY;"
FORCED = f"{PROTECTED['postgresql']} INSERT INTO t VALUES (1); {FORCE}"


@pytest.mark.parametrize(
    ("ending", "needed"), [("", "2:t.forced-row-security"), (f"{FORCE} UPDATE t SET id = id;", "")]
)
def test_a_rebuild_must_force_row_security_again(postgresql: Project, ending: str, needed: str) -> None:
    postgresql.prepare(FORCED, REBUILD + TRIGGER + POLICY + ENABLE + ending)
    refused = rehearse_on_clone(postgresql).unallowed(())
    assert [f"{name}:{loss.object_name}" for name, loss in refused] == needed.split()
    assert advised_allowances(postgresql, ["2:t"]) == needed.split()  # Only a rehearsal sees that the rows were copied.
    assert advised_allowances(postgresql, ["2:t", *needed.split()]) == []


def test_a_rehearsal_vouches_for_a_trigger_that_dynamic_sql_restores(postgresql: Project) -> None:
    postgresql.prepare(START, "DROP FUNCTION stamp CASCADE", f"{STAMP} DO $$ BEGIN EXECUTE '{TRIGGER}'; END $$")
    assert_needs(postgresql, "", rehearse_on_clone(postgresql))
