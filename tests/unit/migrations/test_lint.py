"""Which statements count as destructive, locking or not atomic."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.common.errors import Refused
from matriarch.migrations.drivers.base import Column, Table
from matriarch.migrations.lint import lint
from matriarch.migrations.source import Engine, MigrationFile
from matriarch.migrations.squawk import BLOCKING_INDEX
from matriarch.migrations.statements import split_statements

COLUMNS = (Column("id"), Column("mail"))
REBUILD = 'CREATE TABLE n (id); INSERT INTO n SELECT {} FROM "guest"; DROP TABLE guest; ALTER TABLE n RENAME TO guest;'


def rules(sql: str, kind: str, engine: Engine = "postgresql") -> list[str]:
    schema = "public" if engine == "postgresql" else ""
    tables = [Table(schema, "guest", COLUMNS), Table(schema, "Odd, name", COLUMNS)]
    return [finding.rule for finding in lint([MigrationFile("1", sql)], tables, engine) if finding.kind == kind]


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("drop table if exists other, PUBLIC.Guest cascade", ["drop-table"]),
        ('DROP/* x */TABLE"Odd, name"', ["drop-table"]),
        ('ALTER TABLE "guest" ADD x numeric(1, 2),\nDROP COLUMN "mail", DROP id', ["drop-column"] * 2),
        ("ALTER TABLE guest RENAME TO old; ALTER TABLE old RENAME mail TO m; ALTER TABLE old DROP m", ["drop-column"]),
        ("CREATE TABLE IF NOT EXISTS guest (); TRUNCATE ONLY guest", ["truncate"]),
        ("DELETE FROM guest -- WHERE id = 1", ["delete-without-where"]),
        ("WITH gone AS (DELETE FROM guest RETURNING *) SELECT FROM gone WHERE true", ["delete-without-where"]),
        ("DO $$ BEGIN IF true THEN DROP TABLE guest; END IF; END $$", ["drop-table"]),
        ("DROP SCHEMA public CASCADE", ["drop-schema"]),
        ("DROP TYPE mood CASCADE", ["drop-cascade"]),
        ("DELETE FROM guest WHERE id IN (SELECT 1)", []),
        ("SELECT 'DROP TABLE guest'; -- DROP TABLE guest", []),
        ("CREATE TABLE n (); DROP TABLE n; ALTER TABLE guest ADD x int; ALTER TABLE guest DROP x", []),
        ("ALTER TABLE guest ALTER mail DROP NOT NULL, DROP CONSTRAINT mail", []),
    ],
)
def test_destructive_statements(sql: str, expected: list[str]) -> None:
    assert rules(sql, "Destructive") == expected


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        (REBUILD.format('"id", coalesce("mail", 1)'), []),
        (REBUILD.format("*"), []),
        (REBUILD.format("id, (SELECT id FROM owner LIMIT 1), mail"), []),
        (REBUILD.format("id IS DISTINCT FROM 1, id, mail"), []),
        (REBUILD.format("id, (SELECT id FROM owner LIMIT 1)"), ["drop-column"]),
        (REBUILD.format("id, mail").replace("n SELECT", "n (id, m) SELECT") + REBUILD.format("id, m"), []),
        (REBUILD.format("id"), ["drop-column"]),
        (REBUILD.format("*") + "DROP TABLE guest", ["drop-table"]),
        ("ALTER TABLE guest RENAME TO o; CREATE TABLE guest (id); INSERT INTO guest SELECT * FROM o; DROP TABLE o", []),
        ("CREATE TABLE n (id); DROP TABLE guest; ALTER TABLE n RENAME TO guest", ["drop-table"]),
        ("DELETE FROM [GUEST]", ["delete-without-where"]),
    ],
)
def test_a_sqlite_rebuild_is_destructive_only_if_data_disappears(sql: str, expected: list[str]) -> None:
    assert rules(sql, "Destructive", "sqlite") == expected


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ('CREATE INDEX "i" ON "guest"("mail")', ["require-concurrent-index-creation"]),
        ("ALTER TABLE guest nonsense (; ", []),
        ("ALTER TABLE guest nonsense; ALTER TABLE guest ALTER mail TYPE int", ["changing-column-type"]),
        ("VACUUM FULL guest", ["exclusive-lock"]),
        ("REPACK guest", ["exclusive-lock"]),
        ("REPACK (CONCURRENTLY false) guest", ["exclusive-lock"]),
        ("REPACK (VERBOSE, CONCURRENTLY) guest", []),
        ("CREATE INDEX CONCURRENTLY i ON guest (mail); CREATE TABLE n (a int); CREATE INDEX ON n (a)", []),
        ("CREATE TABLE n (a int); ALTER TABLE n ADD FOREIGN KEY (a) REFERENCES guest", []),
        (
            "CREATE TABLE n (a int); ALTER TABLE guest ADD FOREIGN KEY (id) REFERENCES n",
            ["adding-foreign-key-constraint"],
        ),
        ('CREATE TABLE n (a int); CREATE INDEX "I" ON n (a); DROP INDEX public."I"', []),
        ("CREATE INDEX ON guest (mail); DROP INDEX old", [BLOCKING_INDEX, "require-concurrent-index-deletion"]),
    ],
)
def test_locking_statements(sql: str, expected: list[str]) -> None:
    assert rules(sql, "Locking") == expected


@pytest.mark.parametrize(
    ("sql", "expected"),
    [
        ("BEGIN; SELECT 1; SAVEPOINT a; ROLLBACK TO a; COMMIT; -- done", []),
        ("ALTER TYPE t ADD VALUE 'a'; ALTER TYPE t ADD VALUE 'b' AFTER 'a'; SELECT 'c'", []),
        ("ALTER TYPE t ADD VALUE 'a'; SELECT 'a'::t", ["several-transactions"]),
        ("DROP INDEX CONCURRENTLY i", ["outside-transaction"]),
        ("REPACK (CONCURRENTLY) guest", ["outside-transaction"]),
        ("REPACK USING INDEX", ["outside-transaction"]),
        ("REPACK (VERBOSE) guest USING INDEX", []),
    ],
)
def test_files_that_are_not_atomic(sql: str, expected: list[str]) -> None:
    assert rules(sql, "NotAtomic") == expected


@pytest.mark.parametrize(
    ("sql", "count"),
    [
        ('ALTER TABLE guest ADD COLUMN "a" numeric(9, 2) NOT NULL, ADD b int, ADD c text not null', 2),
        ("ALTER TABLE guest ADD a int NOT NULL DEFAULT 0, ADD b serial NOT NULL, ADD CHECK (id IS NOT NULL)", 0),
        ("ALTER TABLE guest ADD a int NOT NULL GENERATED ALWAYS AS IDENTITY, ADD b int CHECK (id IS NOT NULL)", 0),
        ("CREATE TABLE n (id int NOT NULL); ALTER TABLE n ADD a int NOT NULL", 0),
        ("CREATE TABLE n (id int NOT NULL, a text NOT NULL); INSERT INTO n (id) SELECT id FROM guest", 1),
    ],
)
def test_new_required_columns(sql: str, count: int) -> None:
    assert rules(sql, "MayFail", "sqlite") == ["required-column"] * count


def test_a_rollback_is_refused() -> None:
    with pytest.raises(Refused) as caught:
        rules("BEGIN; SELECT 1; ROLLBACK;", "NotAtomic")
    assert caught.value.reason == "BadMigrationSource"


@given(st.text("ax'\"$();-/*\\\n E", max_size=40), st.sampled_from(["postgresql", "sqlite"]))
def test_splitting_loses_no_text_outside_comments(sql: str, engine: Engine) -> None:
    statements = list(split_statements(sql, engine))
    assert all(statement.text in sql for statement in statements)
    if "--" not in sql and "/*" not in sql:
        assert sum(statement.text.count("x") for statement in statements) == sql.count("x")
