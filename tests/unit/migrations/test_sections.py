"""Which statements of a migration file run."""

from __future__ import annotations

import pytest

from matriarch.migrations.source.sections import parse_migration
from matriarch.migrations.statements import split_statements

UP = "UPDATE a SET plan = 'basic'"
DOWN = "UPDATE a SET plan = 'free'"


def statements(text: str) -> list[tuple[int, str]]:
    file = parse_migration("1_a", text)
    assert (file.refusal, file.text) == (None, text)
    return [(statement.line, statement.text.strip()) for statement in split_statements(file.sql, "postgresql")]


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    ("up", "down"),
    [
        ("-- +goose Up", "-- +goose Down"),
        ("--+goose up ", "  --  +goose DOWN"),
        ("-- migrate:up", "-- migrate:down transaction:false"),
        ("-- +migrate Up", "-- +migrate Down"),
        ("-- Up Migration", "-- Down Migration"),
        ("---- up migration: plans", "---- down migration: plans"),
        ("-- Up", "-- Down"),
        ("-- Don't edit", "---- create above / drop below ----"),
    ],
)
def test_only_the_up_section_runs(up: str, down: str, line_end: str) -> None:
    for semicolon in (";", ""):
        assert statements("\ufeff" + line_end.join([up, UP + semicolon, down, DOWN])) == [(2, UP)]


def test_sections_in_any_order_keep_their_line_numbers() -> None:
    assert statements(f"-- Down Migration\n{DOWN};\n-- Up Migration\n{UP};") == [(4, UP)]
    assert statements(f"-- migrate:up\n{UP}\n-- migrate:down\n{DOWN}\n" * 2) == [(2, UP), (6, UP)]


@pytest.mark.parametrize(
    "divider",
    [
        "-- Down",
        "-- DOWN MIGRATION",
        "-- ==== Rollback ====",
        "/* down */",
        "-- //@UNDO",
        "-- !Downs",
        "-- +mig Down",
        "-- tool:down",
        "-- name: down",
        "-- [down]",
        "-- Revert",
        "-- downgrade()",
        "-- Down: restore the plans",
        "-- DOWN (rollback)",
        "-- Rollback script",
        "-- migrate down",
        "---- >8 ----",
        "-- up above / down below",
        "-- +goose Down",
        "-- To undo:",
        "-- Undo changes",
        "-- Revert this migration",
        "-- ==== ROLLBACK plans ====",
    ],
)
def test_an_unknown_or_unpaired_divider_is_refused(divider: str) -> None:
    assert parse_migration("1_a", f"{UP};\n{divider}\n{DOWN};").refusal


@pytest.mark.parametrize(
    "text",
    [
        f"-- Up\n{UP};\n-- Down to the old plans\n{DOWN};",
        f"-- Up Migration\n{UP};\n-- Down\n{DOWN};",
        f"-- +goose Up\n{UP};\n-- +gose Down\n{DOWN};",
        f"-- +goose Up\n{UP}; -- +goose Down\n{DOWN};",
        f"-- migrate:up\n{UP};\n  -- migrate:down\n{DOWN};",
        f"-- @down\n{DOWN};\n-- @up\n{UP};",
        "CREATE TABLE a (x int);\n-- Undo everything if needed\nDROP TABLE a;",
        *(
            f"-- {up}\n{UP};\n-- {down}\nSELECT restore_plans();"
            for up, down in (
                ("goose Up", "goose Down"),
                ("+goose Up", "+goose Dwon"),
                ("migrateUp", "migrateDown"),
                ("Forward migration: new plans", "Reverse migration: old plans"),
                ("Runs when the migration is applied", "Runs when the migration is rolled back"),
                ("UP", "ROLLBACK (run manually)"),
                ("up", "teardown"),
            )
        ),
        f"{UP};\n-- Rollback: restore the plans\n{DOWN};",
        f"{UP};\n-- Down migration for 002\n{DOWN};",
        f"INSERT INTO a VALUES (1);\n-- 2_a.down.sql\n{DOWN};",
        "INSERT INTO a VALUES (1);\n-- To roll back, run:\nDELETE FROM a WHERE x = 1;",
    ],
)
def test_the_context_reveals_a_divider(text: str) -> None:
    assert parse_migration("1_a", text).refusal


@pytest.mark.parametrize(
    "text",
    [
        *(
            f"{UP};\n{prose}\n{DOWN};"
            for prose in (
                "-- Round down",
                "-- Down votes are counted separately",
                "-- Revert the change of migration 12",
                "-- Downgrade expired accounts",
                "-- Rollback: not needed",
                "-- Down migration is not supported",
                "--rollback DROP TABLE a;",
                "-- Rollback:\n-- DROP TABLE a;",
                "-- Undo log",
                "-- Drop-down options",
                "-- Revert migration 012",
                "-- See 1_a.down.sql",
                "-- 1_a.down.sql reverts this",
                "-- Down: none",
                "-- ==== Down votes ====",
            )
        ),
        f"-- Rollback:\n-- DROP TABLE a;\n{UP};\n{DOWN};",
        f"-- Up migration\n-- Down migration is in another file\n{UP};\n{DOWN};",
        f"-- Up migration\n{UP};\n-- Down migration is in 1_a.down.sql\n{DOWN};",
        f"{UP};\n-- Rollback\n-- not needed\n{DOWN};",
        f"ALTER TABLE a ADD plan text;\n-- Rollback: drop the column\n{UP};",
        f"-- Round up\n{UP};\n-- Round down\n{DOWN};",
        f"-- Up votes\n{UP};\n-- Down votes\n{DOWN};",
        f"{UP};\n{DOWN};\n-- Down\n-- DROP TABLE a;",
        f"{UP}; -- down\n{DOWN};",
        f"CREATE TABLE vote (\n-- up\na int,\n-- down\nb int);\n{UP};",
        f"ALTER TABLE vote\n-- up\nADD a int,\n-- down\nADD b int;\n{UP};",
        f"INSERT INTO a VALUES ('\n-- Up\n-- Down\n');\n{UP};",
        f"DO $$ BEGIN\n-- Rollback\nNULL; END $$;\n{UP};",
    ],
)
def test_prose_is_no_divider(text: str) -> None:
    assert len(statements(text)) == 2


@pytest.mark.parametrize(
    ("text", "transactional"),
    [
        ("-- +goose NO TRANSACTION\n-- +goose Up\n", False),
        ("-- migrate:up transaction:false\n", False),
        ("-- +migrate Up notransaction\n", False),
        ("---- tern: disable-tx ----\n", False),
        ("-- migrate:up\n-- migrate:down transaction:false\n", True),
    ],
)
def test_no_transaction_directives(text: str, transactional: bool) -> None:
    assert parse_migration("1_a", text).transactional == transactional


@pytest.mark.parametrize("name", ["[it's]", "`it's`", "`a(b`"])
def test_a_quoted_name_of_sqlite_hides_no_marker(name: str) -> None:
    sql = parse_migration("1_a", f"-- Up\nCREATE TABLE {name} (x);\n{UP};\n-- Down\n{DOWN};").sql
    assert (UP in sql, DOWN in sql) == (True, False)


def test_an_up_section_that_the_tool_skips_warns() -> None:
    pair = f"-- Up\n{UP};\n-- Down\n{DOWN};\n"
    assert [bool(parse_migration("1_a", pair * count).warning) for count in (1, 2)] == [False, True]


def test_client_syntax_is_translated_outside_strings() -> None:
    assert statements(f"{UP}--> statement-breakpoint\n{DOWN}") == [(1, UP), (2, DOWN)]
    assert statements(f"\\restrict aB3\n{UP};\n\\unrestrict aB3\n") == [(2, UP)]
    literal = "SELECT '\r--> statement-breakpoint\n\\restrict a'"
    assert statements(f"-- comment\r{literal}") == [(2, literal)]
