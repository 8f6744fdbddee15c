"""Reading a migrations directory."""

from __future__ import annotations

from pathlib import Path

import pytest

from matriarch.common.errors import Refused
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
        read_migrations(write(tmp_path / "migrations", files), tool)
    assert caught.value.reason == reason
