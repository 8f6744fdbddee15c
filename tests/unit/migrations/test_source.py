"""Reading a migrations directory."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from matriarch.common.errors import Refused
from matriarch.migrations.plan import check_files
from matriarch.migrations.selection import select_files
from matriarch.migrations.source import Tool, read_migrations


def write(directory: Path, files: dict[str, bytes]) -> Path:
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)
    return directory


def test_numbered_files_are_ordered_by_number(tmp_path: Path) -> None:
    names = ["10_c.sql", "V1.10__b.sql", "V1.2__a.sql", "10_c.down.sql", "README.md", ".hidden.sql"]
    source = read_migrations(write(tmp_path, dict.fromkeys(names, b"")), "sql")
    assert [file.name for file in source.files] == ["V1.2__a", "V1.10__b", "10_c"]


@pytest.mark.parametrize(
    ("tool", "files", "reason"),
    [
        ("prisma", {}, "BadMigrationSource"),
        ("prisma", {"1_a/notes.txt": b""}, "BadMigrationSource"),
        ("prisma", {"1_a.sql": b""}, "BadMigrationSource"),
        ("prisma", {"1_a/migration.sql": "SELECT 1".encode("utf-16")}, "BadMigrationSource"),
        ("prisma", {"migration_lock.toml": b"<<<<<<< HEAD"}, "BadMigrationSource"),
        ("prisma", {"1_a/migration.ts": b"", "../contract.prisma": b""}, "PrismaUnsupported"),
        ("sql", {"1_a.sql": b"", "01_b.sql": b""}, "BadMigrationSource"),
        ("sql", {"init.sql": b""}, "BadMigrationSource"),
        ("sql", {"1_a.sql": b"SELECT 1;\n-- migrate:down\nDROP TABLE a;"}, "BadMigrationSource"),
        ("sql", {"1_a/migration.sql": b""}, "BadMigrationSource"),
    ],
)
def test_unusable_directories_are_refused(tmp_path: Path, tool: Tool, files: dict[str, bytes], reason: str) -> None:
    with pytest.raises(Refused) as caught:
        check_files(read_migrations(write(tmp_path / "migrations", files), tool))
    assert caught.value.reason == reason


GOOSE = b"-- +goose Up\n"
DBMATE = b"-- migrate:up\n-- migrate:down\n"
NODE_PG = b"-- Up Migration\n"
JOURNAL = b'{"entries": [{"tag": "0001_z", "when": 1000}, {"tag": "0001_a", "when": 2000}]}'


def same(content: bytes, names: str) -> dict[str, bytes]:
    return dict.fromkeys(names.split(), content)


@pytest.mark.parametrize(
    ("layout", "files", "order", "warned"),
    [
        (
            "plain",
            same(b"", "1_a.sql 1_a_down.sql 2_scale_down.sql down/1_a.sql 3_c.sql.gz"),
            "1_a 2_scale_down",
            "3_c.sql.gz",
        ),
        ("goose", same(GOOSE, "10_b.sql 9_a.sql seed/1_a.sql embed.go 9_a_test.go"), "9_a 10_b", "seed/1_a.sql"),
        ("goose", same(GOOSE + b"SELECT 1;", "1_a.sql 2_scale.down.sql"), "1_a 2_scale.down", ""),
        ("dbmate", same(DBMATE, "10_b.sql 9_a.sql schema.sql"), "10_b 9_a", "schema.sql"),
        ("golang-migrate", same(b"", "10_b.up.sql 9_a.up.sql 9_a.down.sql x/1.up.sql"), "9_a.up 10_b.up", "x/1.up.sql"),
        (
            "node-pg-migrate",
            same(NODE_PG, "20200513070724505_a.sql 1700000000000_b.sql 1700000000000_c.sql"),
            "20200513070724505_a 1700000000000_b 1700000000000_c",
            "",
        ),
        (
            "Diesel",
            same(b"", "2024-01-02-000000_b/up.sql 20230101000000_a/up.sql 20230101000000_a/down.sql x/seed.sql"),
            "20230101000000_a 2024-01-02-000000_b",
            "x/seed.sql",
        ),
        (
            "Drizzle",
            same(b"", "0001_a.sql 0001_z.sql 0002_x.sql") | {"meta/_journal.json": JOURNAL},
            "0001_z 0001_a",
            "0002_x",
        ),
        ("Drizzle", same(b"", "2_b/migration.sql 1_a/migration.sql 1_a/snapshot.json x.sql"), "1_a 2_b", "x.sql"),
        (
            "Flyway",
            same(
                b"",
                "afterMigrate.sql R__b.sql x/R__a.sql V1_10__b.sql x/y/V1.2__a.sql U1.2__a.sql beforeMigrate.sql x.sql",
            ),
            "beforeMigrate V1.2__a V1_10__b R__a R__b afterMigrate",
            "x.sql",
        ),
        ("Flyway", same(b"", "V1__a.sql B1__all.sql V2__b.sql B2__all.sql V3__c.sql"), "B2__all V3__c", ""),
    ],
)
def test_layouts(tmp_path: Path, layout: str, files: dict[str, bytes], order: str, warned: str) -> None:
    source = select_files(read_migrations(write(tmp_path, files), "sql"), ())
    check_files(source)
    assert (source.layout, [file.name for file in source.files]) == (layout, order.split())
    assert [warning.split()[0] for warning in source.warnings] == warned.split()


@pytest.mark.parametrize(
    ("files", "named"),
    [
        (same(b"", "1_a.sql more/2_b.sql"), "more/2_b.sql"),
        (same(b"", "postgres/1_a/up.sql"), "postgres/1_a/up.sql"),
        (same(b"", "1_a.sql 1_scale_down.sql"), "1_scale_down"),
        (same(GOOSE, "1_a.sql 2_b.go"), "2_b.go"),
        (same(NODE_PG, "1_a.sql 2_b.ts"), "2_b.ts"),
        (same(b"", "1_a.js"), "1_a.js"),
        (same(b"", "1_a/index.ts"), "1_a/index.ts"),
        (same(b"", "1_a.up.sql 2_b.up.pgsql"), "2_b.up.pgsql"),
        (same(b"", "1_a/up.sql fix/up.sql"), "fix/up.sql"),
        (same(b"-- Up\n", "1_a.sql more/2_b.sql"), "more/2_b.sql"),
        (same(b"", "V1__a.sql more/V1__a.sql"), "more/V1__a.sql"),
        (same(b"", "V1__a.sql afterConnect.sql"), "afterConnect.sql"),
        (same(b"", "V1__a.sql ../../java/db/V2__b.java"), "V2__b.java"),
        (same(b"SET ROLE x;", "V1__a.sql beforeMigrate.sql"), "beforeMigrate"),
        ({"V1__a.sql": b"", "V1__a.sql.conf": b'executeInTransaction="false"'}, "executeInTransaction"),
        ({"V1__a.sql": b"SET ROLE ${owner}"}, "${owner}"),
        ({"1_a.sql": GOOSE + b"-- +goose ENVSUB ON\nSELECT '$OWNER'"}, "$OWNER"),
        ({"1_a.sql": b"SELECT '{{.x}}'\n---- create above / drop below ----"}, "1_a"),
        ({"0001_a.sql": b"", "meta/_journal.json": JOURNAL}, "0001_z.sql"),
        ({"0001_a.sql": b"", "0001_b.sql": b"", "meta/_journal.json": b"<<<<<<< HEAD"}, "_journal.json"),
    ],
)
def test_a_file_that_cannot_run_is_refused_by_name(tmp_path: Path, files: dict[str, bytes], named: str) -> None:
    with pytest.raises(Refused, match=re.escape(named)):
        check_files(read_migrations(write(tmp_path / "src/main/resources/db", files), "sql"))


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (
            {
                "V1__a.sql": b"-- ${none}\n${Given} ${env} ${conf}",
                "flyway.conf": b"flyway.placeholders.conf=3\rother=4\r\n",
            },
            "\\1 2 3",
        ),
        ({"V1__a.sql": b"'${given}'", "V1__a.sql.conf": b"placeholderReplacement=false"}, "'${given}'"),
        ({"V1__a.sql": b'$${"a": 1}$$'}, '$${"a": 1}$$'),
        ({"V1__a.sql": b"$${admin}$$"}, "$${admin}$$"),
        ({"V1__a.sql": b"#[env] ${env}", "flyway.conf": b"placeholderPrefix=#[\nplaceholderSuffix=]"}, "2 ${env}"),
        ({"1_a.sql": b"'${given}'"}, "'${given}'"),
        ({"1_a.sql": GOOSE + b"-- +goose ENVSUB ON\n$given ${OWNER} ${NONE:-5}"}, "\\1 4 5"),
        ({"1_a.sql": GOOSE + b"-- +goose ENVSUB ON\n-- +goose ENVSUB OFF\n$$ $given $$"}, "$$ $given $$"),
    ],
)
def test_placeholders(tmp_path: Path, files: dict[str, bytes], expected: str) -> None:
    environment = {"FLYWAY_PLACEHOLDERS_ENV": "2", "OWNER": "4"}
    source = read_migrations(write(tmp_path, files), "sql", placeholders={"given": "\\1"}, environment=environment)
    assert [(file.refusal, file.sql.splitlines()[-1]) for file in source.files] == [(None, expected)]


@pytest.mark.parametrize(
    "files",
    [
        {"V1__a.sql": b"", "V1__a.sql.conf": b"executeInTransaction = false\n"},
        {"1_a/up.sql": b"", "1_a/metadata.toml": b"run_in_transaction = false"},
        {"1_a.up.sql": b"", "1_a.metadata.toml": b"run_in_transaction = false"},
    ],
)
def test_a_settings_file_switches_the_transaction_off(tmp_path: Path, files: dict[str, bytes]) -> None:
    source = read_migrations(write(tmp_path, files), "sql")
    assert ([file.transactional for file in source.files], source.warnings) == ([False], ())


@pytest.mark.parametrize("directory", ["prisma/migrations", "migrations"])
@pytest.mark.parametrize(
    "evidence",
    [
        {"package.json": b'{"devDependencies": {"prisma": "^8.0.1"}}'},
        {"package.json": b"{}", "node_modules/prisma/package.json": b'{"version": "8.0.1"}'},
        same(b"", "migrations/app/1_a/migration.ts migrations/app/1_a/ops.json prisma/migrations/0/migration.sql"),
    ],
)
def test_prisma_8_is_refused(tmp_path: Path, directory: str, evidence: dict[str, bytes]) -> None:
    with pytest.raises(Refused) as caught:
        read_migrations(write(tmp_path, evidence) / directory)
    assert caught.value.reason == "PrismaUnsupported"


@pytest.mark.parametrize("names", ["V1__a.sql V2__scale.down.sql", "1_a/up.sql 1_a/down.sql 2_b/down.sql"])
def test_a_down_file_without_a_migration_warns(tmp_path: Path, names: str) -> None:
    (warning,) = read_migrations(write(tmp_path, same(b"", names)), "sql").warnings
    assert names.rpartition(" ")[2] in warning


def test_an_uncompiled_migration_of_prisma_8_is_recognised(tmp_path: Path) -> None:
    with pytest.raises(Refused) as caught:
        read_migrations(write(tmp_path, same(b"", "1_a/migration.sql app/2_b/migration.ts")))
    assert caught.value.reason == "PrismaUnsupported"
