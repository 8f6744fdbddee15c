"""Taking over a database that another tool has migrated."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from matriarch.common.errors import Refused
from matriarch.migrations.foreign_history import flyway_checksum
from matriarch.migrations.resolve import adopt
from tests.migrations.folders import FOLDERS, execute, insert_log_sql, logged_numbers, write_sql_migrations
from tests.migrations.project import Project

COUNTER = "schema_migrations (version bigint, dirty boolean)"
GOOSE = "goose_db_version (id integer, version_id bigint, is_applied boolean)"
DRIZZLE = "__drizzle_migrations (id integer, hash text, created_at numeric)"
DRIZZLE_ROWS = "(1, '', 1704067201123), (2, '', 1704067202123)"
FLYWAY = "own_name (installed_rank integer, version text, type text, script text, checksum integer, success boolean)"
FLYWAY_ROWS = "(1, '1', 'BASELINE', '<< Flyway Baseline >>', NULL, true), (2, '2', 'SQL', 'sub/V2__m.sql', NULL, %s)"


def prepare(project: Project, layout: str, table: str, rows: str) -> None:
    """Apply the first two migrations, and write the other tool's history."""
    write_sql_migrations(project, FOLDERS[layout])
    applied_sql = f"{insert_log_sql(1)} {insert_log_sql(2)}"
    table_name = table.split(maxsplit=1)[0]
    execute(project, f"{applied_sql} CREATE TABLE {table}; INSERT INTO {table_name} VALUES {rows}")


def refusal(action: Callable[[], object]) -> str:
    with pytest.raises(Refused) as caught:
        action()
    return caught.value.reason


HISTORIES = {
    "dbmate": ("schema_migrations (version text)", "('001'), ('002')"),
    "goose": (GOOSE, "(1, 0, true), (2, 1, true), (3, 2, true), (5, 3, false), (4, 3, true)"),
    "golang-migrate": (COUNTER, "(2, false)"),
    "flyway": (
        FLYWAY,
        FLYWAY_ROWS % "true" + ", (3, '3', 'SQL', 'V3__m.sql', 1, true), (4, '3', 'UNDO_SQL', 'U3__m.sql', 1, true)",
    ),
    "diesel": (
        "__diesel_schema_migrations (version text, run_on text)",
        "('20240101000000', ''), ('20240102000000', '')",
    ),
    "node-pg-migrate": ("pgmigrations (id integer, name text, run_on text)", "(1, '1_m', 'x'), (2, '2_m', 'x')"),
    "node-sqlite": ("migrations (id integer, name text, up text, down text)", "(1, 'm', '', ''), (2, 'm', '', '')"),
    "tern": ("schema_version (version integer)", "(2)"),
    "sql-migrate": ("gorp_migrations (id text, applied_at text)", "('1_m.sql', ''), ('2_m.sql', '')"),
    "drizzle": (DRIZZLE, DRIZZLE_ROWS),
    "drizzle-1": (DRIZZLE, DRIZZLE_ROWS),
}


@pytest.mark.parametrize("layout", HISTORIES)
def test_a_deploy_continues_where_the_other_tool_stopped(project: Project, layout: str) -> None:
    prepare(project, layout, *HISTORIES[layout])
    assert len(project.call(adopt, dry_run=True).applied) == 2
    assert refusal(project.deploy) == "NotBaselined"
    assert [len(project.call(adopt).applied) for _ in range(2)] == [2, 0]
    project.deploy()
    assert logged_numbers(project) == [1, 2, 3]


@pytest.mark.parametrize(("resolution", "expected"), [("applied", [1, 2, 3]), ("rolled-back", [1, 2, 2, 3])])
@pytest.mark.parametrize(
    "history",
    [("golang-migrate", COUNTER, "(2, true)"), ("flyway", FLYWAY, FLYWAY_ROWS % "false")],
    ids=["dirty", "failed"],
)
def test_a_failed_entry_must_be_resolved(
    sqlite: Project, history: tuple[str, str, str], resolution: str, expected: list[int]
) -> None:
    prepare(sqlite, *history)
    (failed,) = sqlite.call(adopt).failed
    assert refusal(sqlite.deploy) == "UnresolvedMigration"
    sqlite.resolve(failed, resolution)
    assert sqlite.call(adopt).failed == ()
    sqlite.deploy()
    assert logged_numbers(sqlite) == expected


def test_a_migration_that_drizzle_skipped_must_be_resolved(sqlite: Project) -> None:
    prepare(sqlite, "drizzle", DRIZZLE, "(1, 'other', 1704067202123)")
    report = json.loads(sqlite.run("adopt", "--tool", "sql", "-o", "json", expect=1).stdout)
    assert (report["failed"], report["applied"], report["pending"]) == (["0001_m"], ["0002_m"], ["0003_m"])
    assert report["warnings"][0].startswith("0002_m")  # Its hash differs.


def test_what_the_other_tool_applies_later_does_not_run_again(sqlite: Project) -> None:
    prepare(sqlite, "goose", *HISTORIES["goose"])
    sqlite.call(adopt)
    write_sql_migrations(sqlite, {"00004_code.go": ""})
    assert refusal(sqlite.deploy) == "BadMigrationSource"
    execute(sqlite, f"{insert_log_sql(3)} INSERT INTO goose_db_version VALUES (6, 3, true), (7, 4, true)")
    assert refusal(sqlite.deploy) == "NotBaselined"
    assert sqlite.call(adopt).applied == ("00003_m", "00004_code.go")
    assert sqlite.plan().up_to_date


def test_only_changed_repeatable_migrations_stay_pending(sqlite: Project) -> None:
    assert flyway_checksum("\ufeff1234\r\n56789\n") == 0xCBF43926 - 2**32  # the check value of CRC-32
    unchanged_checksum = flyway_checksum(insert_log_sql(5))
    rows = f", (3, NULL, 'SQL', 'R__a.sql', {unchanged_checksum}, true), (4, NULL, 'SQL', 'R__b.sql', 1, true)"
    prepare(sqlite, "flyway", FLYWAY, FLYWAY_ROWS % "true" + rows)
    write_sql_migrations(sqlite, {"R__a.sql": insert_log_sql(5), "R__b.sql": insert_log_sql(6)})
    assert sqlite.call(adopt).pending == ("V3__m", "R__b")


def test_a_history_that_is_ahead_of_the_files_is_refused(sqlite: Project) -> None:
    prepare(sqlite, "golang-migrate", COUNTER, "(9, false)")
    assert refusal(lambda: sqlite.call(adopt)) == "MigrationMissing"
    assert len(sqlite.call(adopt, allow_missing=True).applied) == 3


def test_a_single_version_may_cover_the_earlier_ones(sqlite: Project) -> None:
    prepare(sqlite, "golang-migrate", "schema_migrations (version integer)", "(2)")
    assert len(sqlite.call(adopt).failed) == 1
    assert refusal(sqlite.deploy) == "UnresolvedMigration"


def test_a_list_of_versions_does_not_cover_its_gaps(sqlite: Project) -> None:
    write_sql_migrations(sqlite, {f"{number}_a.sql": insert_log_sql(number) for number in (1, 2, 3)})
    execute(sqlite, "CREATE TABLE schema_version (version); INSERT INTO schema_version VALUES (0), (1), (3)")
    assert sqlite.call(adopt).pending == ("2_a",)


def test_an_unused_history_table_needs_no_adoption(sqlite: Project) -> None:
    write_sql_migrations(sqlite, FOLDERS["goose"])
    execute(sqlite, f"CREATE TABLE {GOOSE}; INSERT INTO goose_db_version VALUES (1, 0, true)")
    assert len(sqlite.deploy().applied) == 3


def test_drizzles_history_is_found_in_its_own_schema_until_a_reset(postgresql: Project) -> None:
    postgresql.sql("CREATE SCHEMA drizzle")
    prepare(postgresql, "drizzle", f"drizzle.{DRIZZLE}", DRIZZLE_ROWS)
    assert postgresql.call(adopt).pending == ("0003_m",)
    postgresql.call(lambda database, _: database.set_development(marked=True))
    postgresql.run("reset", "--tool", "sql", "--url", postgresql.url, "--yes")
    assert logged_numbers(postgresql) == [1, 2, 3]


def test_the_history_of_another_tenant_is_not_adopted(postgresql: Project) -> None:
    table, rows = HISTORIES["node-pg-migrate"]
    postgresql.sql("CREATE SCHEMA tenant")
    prepare(postgresql, "node-pg-migrate", f"tenant.{table}", f"{rows}, (3, '3_m', 'x')")
    assert refusal(lambda: postgresql.call(adopt)) == "NotResolvable"
    execute(postgresql, f"CREATE TABLE {table}; INSERT INTO pgmigrations VALUES {rows}")
    postgresql.call(adopt)
    postgresql.deploy()
    assert logged_numbers(postgresql) == [1, 2, 3]


def test_another_applications_history_only_warns(postgresql: Project) -> None:
    write_sql_migrations(postgresql, FOLDERS["golang-migrate"])
    execute(postgresql, f"CREATE SCHEMA other; CREATE TABLE other.a (); CREATE TABLE other.{COUNTER}")
    postgresql.sql("INSERT INTO other.schema_migrations VALUES (2, false)")
    assert refusal(lambda: postgresql.call(adopt)) == "NotResolvable"
    assert len(postgresql.call(adopt, table="other.schema_migrations", dry_run=True).applied) == 2
    assert (len(postgresql.deploy().plan.warnings), logged_numbers(postgresql)) == (1, [1, 2, 3])


@pytest.mark.parametrize("command", ["adopt --up-to", "resolve --applied 1_m.up.sql --applied"])
def test_a_database_without_a_history_gets_its_baseline_in_one_command(sqlite: Project, command: str) -> None:
    write_sql_migrations(sqlite, FOLDERS["golang-migrate"])
    execute(sqlite, insert_log_sql(1) + insert_log_sql(2))
    sqlite.run(*command.split(), "2_typo", "--tool", "sql", expect=1)
    assert sqlite.plan().needs_baseline
    sqlite.run(*command.split(), "2", "--tool", "sql")
    sqlite.deploy()
    assert logged_numbers(sqlite) == [1, 2, 3]
