"""Lifting row security must not change what a migration means, or outlast it."""

from __future__ import annotations

import pytest

from matriarch.migrations.deploy import DeployFailed
from tests.migrations.project import Project

START = """CREATE TABLE note (tenant text, n int); INSERT INTO note VALUES ('a', 0), ('b', 0);
CREATE TABLE total (id int PRIMARY KEY); INSERT INTO total VALUES (1);
CREATE FUNCTION tenant() RETURNS text RETURN current_setting('app.tenant', true);
CREATE FUNCTION notes(int, int) RETURNS int LANGUAGE plpgsql AS
    'BEGIN RETURN (SELECT count(*) FROM note); EXCEPTION WHEN others THEN RETURN 0; END';
ALTER TABLE note ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON note USING (tenant = tenant() OR current_setting('app.bypass', true) = 'on');"""
ADD = "UPDATE note SET n = n + 1;"
AS_A = "SET app.tenant = 'a';"


def for_each(tenants: str) -> str:
    body = f"PERFORM set_config('app.tenant', t, true); {ADD}"
    return f"DO $$ DECLARE t text; BEGIN FOR t IN {tenants} LOOP {body} END LOOP; END $$;"


def values(project: Project) -> list[int]:
    return [n for (n,) in project.as_superuser().sql("SELECT n FROM note ORDER BY tenant, n")]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        (for_each("VALUES ('a'), ('b')"), [1, 1]),
        (ADD + for_each("VALUES ('a'), ('b')") + "RESET app.tenant;" + ADD, [3, 3]),
        (f"SET matriarch.rows = 'tenant'; {AS_A} {ADD}", [1, 0]),
        (f"SET matriarch.rows = 'all'; {AS_A} {ADD}", [1, 1]),
        (f"SET app.bypass = 'on'; {ADD}", [1, 1]),
        (f"DO $$ BEGIN PERFORM set_config('app.bypass', 'on', true); {ADD} END $$;", [1, 1]),
        (f"{AS_A} INSERT INTO note VALUES ('a', 5); UPDATE total SET id = 2;", [0, 5, 0]),
        (f"{AS_A} UPDATE note SET n = 1 WHERE tenant = 'a';", [1, 0]),
        (f"{AS_A} CREATE FUNCTION f() RETURNS void LANGUAGE sql AS '{ADD}';", [0, 0]),
        (f"{ADD} SAVEPOINT s; ALTER TABLE note NO FORCE ROW LEVEL SECURITY; ROLLBACK TO s;", [1, 1]),
        (
            """UPDATE note SET n = NULL; ALTER TABLE note ADD FOREIGN KEY (n) REFERENCES total INITIALLY DEFERRED;
            UPDATE note SET n = 1; ALTER TABLE total NO FORCE ROW LEVEL SECURITY;""",
            [1, 1],
        ),
    ],
)
def test_each_row_changes_as_intended_and_stays_protected(postgresql: Project, sql: str, expected: list[int]) -> None:
    postgresql.prepare(START, sql)
    postgresql.deploy()
    assert values(postgresql) == expected
    assert postgresql.sql("TABLE note") == []


@pytest.mark.parametrize(
    "sql",
    [
        for_each("VALUES ('a'), ('b')") + ADD,
        "SELECT set_config('app.tenant', 'a', false); COMMIT; DELETE FROM note WHERE n = 0;",
        for_each("SELECT tenant FROM note"),
        f"DO $$ BEGIN COMMIT; SET row_security = on; {ADD} END $$;",
    ],
)
def test_a_statement_whose_rows_are_ambiguous_fails(postgresql: Project, sql: str) -> None:
    postgresql.prepare(START, sql)
    with pytest.raises(DeployFailed, match=r"matriarch\.rows|row_security"):
        postgresql.deploy()
    assert values(postgresql) == [0, 0]


@pytest.mark.parametrize("sql", [AS_A + ADD, f"DO $$ BEGIN PERFORM set_config('app.tenant', 'a', true); {ADD} END $$;"])
def test_a_stated_tenant_limits_the_statement_with_a_warning(postgresql: Project, sql: str) -> None:
    postgresql.prepare(START, f"{sql} RESET app.tenant; SELECT 1; {ADD}")
    (applied,) = postgresql.deploy().applied
    assert (values(postgresql), len(applied.warnings)) == ([2, 1], 1)


def test_a_default_tenant_does_not_limit_a_backfill(postgresql: Project) -> None:
    postgresql.prepare(START, ADD)
    ((name,),) = postgresql.sql("SELECT current_database()")
    postgresql.as_superuser().sql(f"ALTER DATABASE {name} {AS_A}")
    postgresql.deploy()
    assert values(postgresql) == [1, 1]


@pytest.mark.parametrize(
    ("definition", "use"),
    [
        ("CREATE DOMAIN d AS int DEFAULT notes(0, 0)", "ALTER TABLE total ADD n d"),
        (
            "CREATE AGGREGATE g(int) (sfunc = notes, stype = int)",
            "ALTER TABLE total ADD n int; UPDATE total SET n = (SELECT g(1))",
        ),
        (
            "CREATE OPERATOR ### (function = notes, leftarg = int, rightarg = int)",
            "ALTER TABLE total ADD n int DEFAULT 1 ### 1",
        ),
    ],
)
def test_a_function_that_is_called_indirectly_sees_all_rows(postgresql: Project, definition: str, use: str) -> None:
    postgresql.prepare(START + definition, use)
    postgresql.deploy()
    assert postgresql.sql("SELECT n FROM total") == [(2,)]


@pytest.mark.parametrize(
    ("policy", "sql", "expected"),
    [("USING (true)", ADD, [1, 1]), ("FOR INSERT WITH CHECK (true)", "INSERT INTO note VALUES ('c', 5)", [0, 0, 5])],
)
def test_another_roles_table_is_usable_if_no_row_is_hidden(
    postgresql: Project, policy: str, sql: str, expected: list[int]
) -> None:
    postgresql.prepare(f"{START} CREATE POLICY open ON note {policy}", sql)
    postgresql.as_superuser().sql("ALTER TABLE note OWNER TO postgres")
    postgresql.as_superuser().sql("GRANT ALL ON note TO app")
    postgresql.deploy()
    assert values(postgresql) == expected
