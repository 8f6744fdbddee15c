"""The indexes, checks, triggers and collations of the source, and the materialized views of the target."""

from __future__ import annotations

import asyncpg
import pytest

ACCOUNTS = """
    CREATE TABLE account (id INTEGER PRIMARY KEY, email TEXT COLLATE NOCASE UNIQUE, team INTEGER, owner BOOLEAN,
                          credit INTEGER CHECK (credit >= 0) CHECK (credit < 100), code TEXT CHECK (code GLOB 'A*'));
    CREATE UNIQUE INDEX one_owner ON account (team) WHERE owner;
    CREATE INDEX by_credit ON account (credit);
    CREATE TRIGGER keep_owner BEFORE DELETE ON account WHEN old.owner BEGIN SELECT raise(ABORT, 'owner'); END;
    INSERT INTO account VALUES (1, 'a@example.com', 1, 1, 5, 'A');
"""
BARE = "CREATE TABLE account (id serial PRIMARY KEY, email text UNIQUE, team int, owner boolean, credit int, code text)"


def create_target(databases, script):
    databases.postgres(f"DO $script$ BEGIN {script.strip().removesuffix(';')}; END $script$")


def messages(result, reason):
    return [notice["message"] for notice in result["notices"] if notice["reason"] == reason]


def assert_names(found, *parts):
    assert len(found) == len(parts), found
    assert all(any(part in message for message in found) for part in parts), found


def test_exact_rules_are_created_and_the_others_are_named(databases):
    databases.sqlite(ACCOUNTS)
    databases.postgres(BARE)
    lacking = ("NOCASE", "GLOB", "by_credit", "keep_owner")
    for options in (["--dry-run"], []):  # The second run would find nothing to create if the first one wrote.
        result = databases.move(*options)
        assert_names(messages(result, "RuleCreated"), "one_owner", ">= 0", "< 100")
        assert_names(messages(result, "NotInTarget"), *lacking)
    again = databases.move()
    assert (again["outcome"], messages(again, "RuleCreated")) == ("AlreadyMoved", [])
    assert_names(messages(again, "NotInTarget"), *lacking)

    databases.postgres("INSERT INTO account (team, owner, credit) VALUES (1, false, 0)")
    for row in ("1, true, 0", "2, true, -1", "2, true, 100"):
        with pytest.raises(asyncpg.IntegrityConstraintViolationError):
            databases.postgres(f"INSERT INTO account (team, owner, credit) VALUES ({row})")


def test_a_target_with_the_same_rules_gets_no_note(databases):
    databases.sqlite("""
        CREATE TABLE team (id INTEGER PRIMARY KEY);
        CREATE TABLE "User" (id TEXT PRIMARY KEY, "teamId" INTEGER REFERENCES team, mail TEXT COLLATE NOCASE UNIQUE,
            age INTEGER CHECK ("age" >= 0), data TEXT CHECK ((JSON_VALID("data") OR "data" IS NULL)),
            staff BOOLEAN CHECK (staff IN (0, 1)), role TEXT CHECK (role IN ('a', 'b')));
        CREATE INDEX by_team ON "User" ("teamId");
        CREATE INDEX by_id ON "User" (lower(id));
        CREATE UNIQUE INDEX one_a ON "User" ("teamId") WHERE role = 'a';
        CREATE TRIGGER Touch AFTER UPDATE ON "User" BEGIN SELECT 1; END;
    """)
    create_target(
        databases,
        """
        CREATE EXTENSION citext; CREATE TYPE role AS ENUM ('a', 'b'); CREATE TABLE team (id int PRIMARY KEY);
        CREATE TABLE "user" (id text PRIMARY KEY, team_id int REFERENCES team, mail citext UNIQUE,
            age int CHECK (age >= 0), data jsonb, staff boolean, role role);
        CREATE INDEX ON "user" (team_id, age);
        CREATE INDEX ON "user" (lower(id));
        CREATE UNIQUE INDEX ON "user" (team_id) WHERE role = 'a';
        CREATE TRIGGER touch BEFORE UPDATE ON "user" FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
    """,
    )
    assert databases.move("--names", "snake_case")["notices"] == []


def test_a_rule_is_only_named_if_it_could_mean_something_else(databases):
    databases.sqlite("""
        CREATE TABLE item (id INTEGER PRIMARY KEY, size TEXT CHECK (size < 'small'), price REAL CHECK (price > 0),
                           stock INTEGER CHECK (stock >= 0), name TEXT, parent INTEGER REFERENCES item);
        CREATE UNIQUE INDEX folded ON item (name COLLATE NOCASE) WHERE stock > 0;
        CREATE UNIQUE INDEX taken ON item (stock) WHERE name IS NULL;
        CREATE UNIQUE INDEX whole ON item (price);
        INSERT INTO item VALUES (1, 'large', 0.001, 1, 'a', NULL);
    """)
    create_target(
        databases,
        """
        CREATE TYPE size AS ENUM ('small', 'large'); CREATE SEQUENCE taken;
        CREATE TABLE item (id int, size size, price numeric(9, 2), stock int CONSTRAINT own CHECK (stock > -1),
                           name text, parent int);
    """,
    )
    result = databases.move("--round", "*")
    assert messages(result, "RuleCreated") == []
    lacking = ("primary key", "size <", "price >", "its own", "folded", "taken", "whole", "foreign key")
    assert_names(messages(result, "NotInTarget"), *lacking)
    assert databases.postgres("SELECT count(*) FROM item") == [(1,)]


def test_a_derived_schema_has_its_rules_in_a_second_run(databases):
    databases.sqlite(ACCOUNTS)
    first = databases.move("--create-schema")
    assert messages(first, "NotInTarget") == messages(first, "RuleCreated") == []
    second = databases.move("--create-schema")
    assert messages(second, "RuleCreated") == []
    assert_names(messages(second, "NotInTarget"), "NOCASE", "GLOB", "keep_owner")


def test_materialized_views_get_the_moved_rows(databases):
    databases.sqlite("CREATE TABLE sale (amount INTEGER); INSERT INTO sale VALUES (1), (2), (-4)")
    create_target(
        databases,
        """
        CREATE TABLE sale (amount int); CREATE SCHEMA reports;
        CREATE VIEW totals AS SELECT 0::bigint AS total;
        CREATE MATERIALIZED VIEW reports.doubled AS SELECT 2 * total AS total FROM totals;
        CREATE MATERIALIZED VIEW summed AS SELECT sum(amount) AS total FROM sale;
        CREATE OR REPLACE VIEW totals AS TABLE summed;
        CREATE FUNCTION sales() RETURNS bigint LANGUAGE plpgsql
            AS 'BEGIN RETURN (SELECT count(*) FROM public.sale); END';
        CREATE MATERIALIZED VIEW counted AS SELECT sales();
        CREATE MATERIALIZED VIEW unused AS TABLE sale WITH NO DATA;
        ALTER TABLE sale ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE POLICY positive ON sale USING (amount > 0);
    """,
    )
    databases.server.sql("CREATE MATERIALIZED VIEW of_admin AS TABLE sale", database="app")
    result = databases.move()
    assert [(notice["reason"], notice["table"]) for notice in result["notices"]] == [("ViewNotRefreshed", "of_admin")]
    assert databases.postgres("SELECT * FROM summed, reports.doubled, counted") == [(3, 6, 2)]
    assert databases.postgres("SELECT matviewname FROM pg_matviews WHERE NOT ispopulated") == [("unused",)]


def test_a_view_that_cannot_be_refreshed_rolls_the_move_back(databases):
    databases.sqlite("CREATE TABLE sale (note TEXT); INSERT INTO sale VALUES ('secret')")
    create_target(
        databases, "CREATE TABLE sale (note text); CREATE MATERIALIZED VIEW numbers AS SELECT note::int FROM sale"
    )
    _, errors = databases.run(exit_code=1)
    assert ("numbers" in errors, "secret" in errors) == (True, False)
    assert databases.postgres("TABLE sale") == []
