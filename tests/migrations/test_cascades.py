"""Objects that CASCADE drops without naming them: a deploy warns, and a rehearsal reports them."""

from __future__ import annotations

import pytest

from matriarch.common.errors import Refused
from matriarch.migrations.rehearsal import Loss, check_rehearsal, rehearse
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
def test_a_deploy_warns_of_each_object(postgresql: Project, sql: str, expected: set[Loss]) -> None:
    postgresql.prepare(START, sql, "SELECT 1")
    applied, later = postgresql.deploy().applied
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
