"""Read `NAME/migration.sql`, the layout of Prisma and of Drizzle since 1.0. The order is that of the names as text."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

from matriarch.common.errors import NextStep, Refused
from matriarch.common.prisma_project import package_folder, prisma_major
from matriarch.migrations.reasons import MigrationReason
from matriarch.migrations.source.comments import BREAKPOINT, normalize
from matriarch.migrations.source.folder import Folder, ignored_by
from matriarch.migrations.source.model import Layout, MigrationFile, MigrationSource, Tool, bad_source
from matriarch.migrations.source.names import file_number, is_down, is_sql, javascript_order
from matriarch.migrations.source.sections import parse_migration

_LOCK_FILE = Path("migration_lock.toml")
_FLYWAY_UNDO_NAME = re.compile(r"U\d[\d._]*__")
_SELECT_SQL = NextStep(command="Add --tool sql.", resource="Set `tool: sql`.")


def matches(folder: Folder) -> bool:
    has_numbered_files = any(file_number(path.stem) for path in folder.sql_files())
    return not has_numbered_files and any(path.name == "migration.sql" for path in folder.sql_files(depth=2))


def read(folder: Folder, tool: Tool) -> MigrationSource:
    paths = {name: Path(name, "migration.sql") for name in folder.subfolders}
    if any(map(is_sql, folder.paths)) and not any(path.name == "migration.sql" for path in folder.paths):
        raise bad_source(f"{folder.root} contains SQL files, but no Prisma migration folders.", _SELECT_SQL)
    if missing := sorted(set(paths.values()) - set(folder.paths)):
        place = folder.root / missing[0].parent
        fix = f"Use {place} as the directory" if place.name == "migrations" else "Restore it or delete the folder"
        raise bad_source(f"{place} contains no migration.sql. {fix}.")
    source = _read_files(folder, paths, tool)
    if tool == "sql" and source.layout == "Prisma":
        raise bad_source(f"{folder.root} contains Prisma migration folders. Select the tool `prisma`.")
    return source


def read_config_map(folder: Folder) -> MigrationSource:
    """Read the keys `NAME.sql` as `NAME/migration.sql`."""
    paths = [path for path in folder.paths if path != _LOCK_FILE]
    for path in paths:
        if path.suffix != ".sql" or path.stem == "migration":
            raise bad_source(
                f"The ConfigMap's key {path} does not name a Prisma migration. Use the name of its folder, as in "
                "20250709035454_init.sql, or `tool: sql` for the files of another tool."
            )
    return _read_files(folder, {path.stem: path for path in paths}, "prisma")


def _read_files(folder: Folder, paths: dict[str, Path], tool: Tool) -> MigrationSource:
    texts = {name: folder.text(paths[name]) for name in sorted(paths, key=javascript_order)}
    provider = folder.toml(_LOCK_FILE).get("provider")
    has_snapshots = any(path.name == "snapshot.json" for path in folder.paths)
    is_drizzle = provider is None and (has_snapshots or any(BREAKPOINT in text for text in texts.values()))
    layout: Layout = "Drizzle" if is_drizzle else "Prisma"
    files = tuple(
        whole_file(name, text, layout, _created_at(name) if is_drizzle else None) for name, text in texts.items()
    )
    warnings = ignored_by(layout, folder.leftovers(paths.values()))
    return MigrationSource(tool, files, None if provider is None else str(provider), layout, warnings)


def whole_file(name: str, text: str, layout: Layout, created_at: int | None) -> MigrationFile:
    """Return the migration of a tool that has no sections. It is refused if another tool's down half would run."""
    refusal = None
    if is_down(Path(f"{name}.sql")) or _FLYWAY_UNDO_NAME.match(name) or _has_down_section(text):
        advice = " For the files of another tool, select the tool `sql`." if layout == "Prisma" else ""
        refusal = f"it contains a down migration, which {layout} would run too. Remove that.{advice}"
    return MigrationFile(name, text, up_sql=normalize(text), refusal=refusal, created_at=created_at)


def _has_down_section(text: str) -> bool:
    return ("down" in text.lower() or "drop below" in text) and parse_migration("", text).has_down


def _created_at(name: str) -> int | None:
    with contextlib.suppress(ValueError):
        return int(datetime.strptime(f"{name[:14]}Z", "%Y%m%d%H%M%S%z").timestamp()) * 1000
    return None


def refuse_prisma_8(directory: Path, *, whole_project: bool = True) -> None:
    """Raise Refused (PrismaUnsupported) if the folder, or the project around it, belongs to Prisma 8."""
    if evidence := next(_prisma_8_files(directory.absolute(), whole_project=whole_project), None):
        raise Refused(
            f"{evidence} shows that this project uses Prisma 8, whose migrations are TypeScript.",
            reason=MigrationReason.PRISMA_UNSUPPORTED,
            next_step=NextStep(
                command="Run Prisma's own command with --tool command.",
                resource="Run Prisma's own command with `tool: command`.",
            ),
        )


def _prisma_8_files(directory: Path, *, whole_project: bool) -> Iterator[Path]:
    parent = directory.parent
    package = package_folder(parent) or (parent.parent if parent.name == "prisma" else parent)
    for folder in (directory, package / "migrations") if whole_project else (directory,):
        for path in (*folder.glob("*/ops.json"), *folder.glob("*/*/ops.json")):
            if path.with_name("migration.ts").exists() or path.with_name("migration.json").exists():
                yield path
    if not whole_project:
        return
    if not (directory / "app" / "migration.sql").exists():
        yield from directory.glob("app/*/migration.ts")
    # Prisma 7 can be installed beside 8, and allows any name for a part of its schema.
    if not any(directory.glob("*/migration.sql")):
        if (prisma_major(package) or 0) >= 8:
            yield package / "package.json"
        prisma_folders = (package / "prisma", package / "src" / "prisma")
        contracts = [folder / "contract.prisma" for folder in (directory, parent, *prisma_folders)]
        contracts += [folder / "contract.json" for folder in prisma_folders]
        yield from (contract for contract in contracts if contract.exists())
