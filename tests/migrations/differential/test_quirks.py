"""Small folders that each probe one rule of a tool: how it orders, parses and runs its files."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from dev.host import DevError
from tests.migrations.differential.comparison import Comparison, snapshot

STEPS = "CREATE TABLE steps (position integer, name text);\n"
GOOSE_UP = "-- +goose Up\n"
GOOSE_DOWN = "-- +goose Down\n"
DBMATE_UP = "-- migrate:up\n"
DBMATE_DOWN = "-- migrate:down\n"
NODE_UP = "-- Up Migration\n"
NODE_DOWN = "-- Down Migration\n"
BREAKPOINT = "--> statement-breakpoint\n"
FAMILY = """CREATE TABLE parent (id integer PRIMARY KEY);
CREATE TABLE child (parent_id integer REFERENCES parent ON DELETE CASCADE);
INSERT INTO parent VALUES (1), (2);
INSERT INTO child VALUES (1), (2);
"""
REBUILD_PARENT = """CREATE TABLE new_parent (id integer PRIMARY KEY, name text);
INSERT INTO new_parent (id) SELECT id FROM parent;
DROP TABLE parent;
ALTER TABLE new_parent RENAME TO parent;
"""
REPLACE_PARENT = "INSERT OR REPLACE INTO parent VALUES (1);\n"
DELETE_PARENT = "DELETE FROM parent WHERE id = 1;\n"
SET_SEARCH_PATH = "CREATE SCHEMA shop;\nSET search_path = shop, public;\n"
BAD = "INSERT INTO missing VALUES (1);\n"


def step(name: str) -> str:
    return f"INSERT INTO steps SELECT count(*), '{name}' FROM steps;\n"


UP = step("up")
DOWN = step("down")


def goose(sql: str) -> str:
    return GOOSE_UP + sql + GOOSE_DOWN + DOWN


def dbmate(sql: str) -> str:
    return DBMATE_UP + sql + DBMATE_DOWN + DOWN


def node(sql: str) -> str:
    return NODE_UP + sql + NODE_DOWN + DOWN


def drizzle(*scripts: str) -> dict[str, str]:
    """Return the files and the journal. Each line of a script is one statement."""
    tags = {f"{index:04}_change": BREAKPOINT.join(sql.splitlines()) for index, sql in enumerate((STEPS, *scripts))}
    entries = [{"idx": index, "when": 1000 + index, "tag": tag, "breakpoints": True} for index, tag in enumerate(tags)]
    return {"meta/_journal.json": json.dumps({"entries": entries})} | {f"{tag}.sql": sql for tag, sql in tags.items()}


FIRST = {
    "goose": {"01_init.sql": goose(STEPS)},
    "dbmate": {"01_init.sql": dbmate(STEPS)},
    "node-pg-migrate": {"01_init.sql": node(STEPS)},
    "prisma": {"01_init/migration.sql": STEPS},
    "drizzle": drizzle(),
}


def case(tool: str, name: str, *files: str | dict[str, str], engine: str = "postgresql") -> Any:
    """Describe the files that follow FIRST. Those without a name are numbered from 2."""
    named: dict[str, str] = {}
    for number, file in enumerate(files, start=2):
        named |= {f"{number:02}_change.sql": file} if isinstance(file, str) else file
    return pytest.param(tool, engine, FIRST[tool] | named, id=f"{tool}-{name}")


SAME = [
    case("goose", "crlf", goose(step("two\nlines")).replace("\n", "\r\n")),
    case("goose", "annotation-without-space", f"--+goose Up\n{UP}--+goose Down\n{DOWN}"),
    case("goose", "comment-and-blank-line-in-string", goose(step("a\n\n-- b\nc"))),
    case(
        "goose", "block-without-semicolon", goose(f"-- +goose StatementBegin\n{UP[:-2]}\n-- +goose StatementEnd\n{UP}")
    ),
    case("goose", "no-transaction-in-down-half", goose("VACUUM steps;\n" + UP) + "-- +goose NO TRANSACTION\n"),
    case("goose", "ignored-files", goose(UP), {"old/3_a.sql": goose(DOWN), "4_b.sql.bak": goose(DOWN)}),
    case("goose", "named-down", {"2_scale.down.sql": goose(UP), "3_shut_down.sql": goose(UP)}),
    case("goose", "envsub", goose("-- +goose ENVSUB ON\n" + step("${REGION:-eu}"))),
    case("goose", "rebuild", goose(FAMILY), goose(REBUILD_PARENT), engine="sqlite"),
    case("goose", "replace", goose(FAMILY), goose(REPLACE_PARENT), engine="sqlite"),
    case("dbmate", "unpadded-numbers", {"9_a.sql": dbmate(step("9")), "10_b.sql": dbmate(step("10"))}),
    case("dbmate", "crlf", dbmate(step("two\nlines")).replace("\n", "\r\n")),
    case("dbmate", "ignored-files", dbmate(UP), {"schema.sql": DOWN, "old/3_a.sql": dbmate(DOWN)}),
    case("dbmate", "names-without-underscore", {"2.sql": dbmate(step("2")), "3-b.sql": dbmate(step("3"))}),
    case("dbmate", "rebuild", dbmate(FAMILY), dbmate(REBUILD_PARENT), engine="sqlite"),
    case("dbmate", "replace", dbmate(FAMILY), dbmate(REPLACE_PARENT), engine="sqlite"),
    case("node-pg-migrate", "text-after-marker", f"  -- UP  migration: adds\n{UP}\t--down migrations follow\n{DOWN}"),
    case("node-pg-migrate", "second-up-marker", node(UP) + node(step("again"))),
    case("node-pg-migrate", "same-number", {f"2_{name}.sql": node(step(name)) for name in ("B", "a10", "a9", "_c")}),
    case("node-pg-migrate", "ignored-files", node(UP), {".3_a.sql": node(DOWN), "old/4_b.sql": node(DOWN)}),
    case("drizzle", "other-tools-divider", drizzle(UP + NODE_DOWN + UP)),
    case("drizzle", "delete", drizzle(FAMILY, DELETE_PARENT), engine="sqlite"),
    case(
        "prisma", "order-of-names", {f"{name}/migration.sql": step(name) for name in ("2_a", "2_B", "2_a-b", "2", "z")}
    ),
    case("prisma", "unpadded-numbers", {f"{name}/migration.sql": step(name) for name in ("1_a", "10_b", "9_c")}),
    case("prisma", "ignored-files", {"2_a/migration.sql": UP, "2_a/data.sql": DOWN, "3_b.sql": DOWN}),
]
SEARCH_PATH = [
    case("goose", "search-path", goose(SET_SEARCH_PATH), goose(FAMILY)),
    case("node-pg-migrate", "search-path", node(SET_SEARCH_PATH), node(FAMILY)),
    case("drizzle", "search-path", drizzle(SET_SEARCH_PATH, FAMILY)),
    case("prisma", "search-path", {"2_a/migration.sql": SET_SEARCH_PATH, "3_b/migration.sql": FAMILY}),
]
FAILING = [
    case("goose", "failure", goose(UP + BAD)),
    case("goose", "failure-without-transaction", "-- +goose NO TRANSACTION\n" + goose(UP + BAD)),
    case("dbmate", "failure", dbmate(UP + BAD)),
    case("goose", "duplicate-version", goose(UP), {"2_other.sql": goose(UP)}),
]
# The tool skips statements without notice, or runs a down section.
REFUSED = [
    case("dbmate", "indented-directive", dbmate(f"{UP}  {DBMATE_DOWN}{UP}")),
    case("node-pg-migrate", "sql-before-up-marker", step("before") + node(UP)),
    case("node-pg-migrate", "only-down-marker", UP + NODE_DOWN + DOWN),
]


@pytest.mark.parametrize(("tool", "engine", "files"), SAME)
def test_same_result(comparison: Comparison, files: dict[str, str]) -> None:
    empty = snapshot(comparison.theirs)
    comparison.write(files)
    comparison.run_tool(comparison.theirs)
    comparison.deploy()
    assert snapshot(comparison.ours) == snapshot(comparison.theirs) != empty


@pytest.mark.parametrize(("tool", "engine", "files"), FAILING)
def test_a_failure_leaves_the_same_state(comparison: Comparison, files: dict[str, str]) -> None:
    comparison.write(files)
    with pytest.raises(DevError, match=r'"missing" does not exist|duplicate version'):
        comparison.run_tool(comparison.theirs)
    comparison.deploy(expect=1)
    assert snapshot(comparison.ours) == snapshot(comparison.theirs)


@pytest.mark.parametrize(("tool", "engine", "files"), REFUSED)
def test_an_ambiguous_file_is_refused_before_anything_runs(comparison: Comparison, files: dict[str, str]) -> None:
    empty = snapshot(comparison.ours)
    comparison.write(files)
    comparison.run_tool(comparison.theirs)
    assert "BadMigrationSource" in comparison.deploy(expect=1).stderr
    assert snapshot(comparison.ours) == empty


@pytest.mark.parametrize(("tool", "engine", "files"), SEARCH_PATH)
def test_a_search_path_ends_with_its_file_and_warns(comparison: Comparison, files: dict[str, str]) -> None:
    """The tools keep it until the run ends, so their result depends on which files are deployed together."""
    comparison.write(files)
    comparison.run_tool(comparison.theirs)
    assert "search_path" in comparison.deploy().stderr
    schema = "SELECT schemaname FROM pg_tables WHERE tablename = 'parent'"
    assert comparison.theirs.sql(schema) == [("shop",)]
    assert comparison.ours.sql(schema) == [("public",)]


@pytest.mark.parametrize(("tool", "engine"), [("node-pg-migrate", "postgresql")])
def test_the_schema_parameter_gives_the_search_path_of_node_pg_migrate(comparison: Comparison, tool: str) -> None:
    """Without the parameter, PostgreSQL prefers the schema that is named like the user."""
    comparison.write(FIRST[tool] | {"2_a.sql": node("CREATE SCHEMA app;\n"), "3_b.sql": node(FAMILY)})
    comparison.run_tool(comparison.theirs)
    replace(comparison, ours=replace(comparison.ours, url=f"{comparison.ours.url}&schema=public")).deploy()
    assert snapshot(comparison.ours) == snapshot(comparison.theirs)


@pytest.mark.parametrize(("tool", "engine"), [("goose", "sqlite")])
def test_a_delete_that_leaves_orphans_with_goose_is_rolled_back(comparison: Comparison) -> None:
    comparison.write({"1_a.sql": goose(FAMILY), "2_b.sql": goose(DELETE_PARENT)})
    comparison.run_tool(comparison.theirs)
    assert len(comparison.theirs.sql("PRAGMA foreign_key_check")) == 1
    assert "MigrationFailed" in comparison.deploy(expect=1).stderr
    assert comparison.ours.sql("SELECT id FROM parent JOIN child ON parent_id = id ORDER BY id") == [(1,), (2,)]


@pytest.mark.parametrize(("tool", "engine"), [("drizzle", "sqlite")])
def test_a_rebuild_keeps_the_rows_that_drizzle_loses(comparison: Comparison) -> None:
    """Drizzle runs the file inside a transaction, where SQLite ignores the pragma, so DROP TABLE cascades."""
    comparison.write(drizzle(FAMILY, f"PRAGMA foreign_keys=OFF;\n{REBUILD_PARENT}PRAGMA foreign_keys=ON;"))
    comparison.run_tool(comparison.theirs)
    comparison.deploy()
    assert comparison.theirs.sql("SELECT * FROM child") == []
    assert comparison.ours.sql("SELECT * FROM child") == [(1,), (2,)]


@pytest.mark.parametrize(
    ("tool", "engine", "files"),
    [
        case("goose", "repaired", goose(UP), goose(UP + BAD)),
        case("dbmate", "repaired", dbmate(UP), dbmate(UP + BAD), engine="sqlite"),
        case("node-pg-migrate", "repaired", node(UP), node(UP + BAD)),
        case("drizzle", "repaired", drizzle(UP, UP + BAD), engine="sqlite"),
    ],
)
def test_adoption_after_the_tool_failed(comparison: Comparison, tool: str, files: dict[str, str]) -> None:
    """Drizzle and node-pg-migrate roll back the whole run, the others only the failed file."""
    comparison.write(FIRST[tool])
    comparison.run_tool(comparison.ours)
    comparison.write(files)
    with pytest.raises(DevError):
        comparison.run_tool(comparison.ours)

    comparison.write({name: text.replace(BAD.strip(), step("repaired")) for name, text in files.items()})
    comparison.run_tool(comparison.theirs)
    comparison.matriarch("adopt")
    comparison.deploy()
    assert snapshot(comparison.ours) == snapshot(comparison.theirs)
