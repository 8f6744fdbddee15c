"""List and read the files below a migrations folder."""

from __future__ import annotations

import os
import tomllib
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from matriarch.common.errors import NextStep, Refused
from matriarch.migrations.next_steps import adopt_after
from matriarch.migrations.source.model import MigrationFile, bad_source
from matriarch.migrations.source.names import file_number, is_code, is_down, is_sql
from matriarch.migrations.source.sections import parse_migration


@dataclass(frozen=True, slots=True)
class Folder:
    root: Path
    paths: tuple[Path, ...]  # of all files, relative to the root, sorted
    subfolders: tuple[str, ...]  # directly below the root, sorted

    def sql_files(self, depth: int = 1) -> list[Path]:
        """Return the SQL files at this depth, without down files."""
        return [path for path in self.paths if len(path.parts) == depth and is_sql(path) and not is_down(path)]

    def text(self, path: Path) -> str:
        try:
            text = (self.root / path).read_bytes().decode()
        except UnicodeDecodeError:
            text = None
        if text is None or "\0" in text:
            raise bad_source(f"{self.root / path} is not UTF-8 text. Save it as UTF-8.")
        return text

    def toml(self, path: Path) -> dict[str, Any]:
        """Return the file's settings, or none if it does not exist."""
        try:
            return tomllib.loads((self.root / path).read_text("utf-8-sig"))
        except FileNotFoundError:
            return {}
        except ValueError as error:
            raise bad_source(
                f"{self.root / path} is not valid TOML: {error}. Restore it from version control."
            ) from None

    def migration(self, path: Path, name: str | None = None) -> MigrationFile:
        """Read a migration for the tool `sql`."""
        if not is_sql(path):
            refusal = "it is not a .sql file, so Matriarch cannot run it."
            step = adopt_after("its own tool")
            # No checksum covers code: it is edited whenever the libraries that it calls change.
            return MigrationFile(path.name, "", refusal=refusal, next_step=step, unread_before_0_4=True)
        name = name or path.stem
        if len(path.parts) == 1:
            return parse_migration(name, self.text(path))
        try:
            return replace(parse_migration(name, self.text(path)), unread_before_0_4=True)
        except Refused as error:
            return MigrationFile(name, "", refusal=str(error), unread_before_0_4=True)

    def leftovers(self, used: Collection[Path]) -> list[Path]:
        """Return the other files that someone might expect to run."""
        known = set(used)
        return [path for path in self.paths if path not in known and _looks_runnable(path)]


def _looks_runnable(path: Path) -> bool:
    if is_sql(path):
        return not is_down(path)
    numbered = any(map(file_number, path.parts))
    return numbered and (is_code(path) or (is_sql(Path(path.stem)) and path.suffix != ".conf"))


def ignored_by(tool: str, paths: Collection[Path]) -> tuple[str, ...]:
    return tuple(f"{path} is not run, because {tool} ignores it too." for path in paths)


def unpaired_down_files(folder: Folder, files: Collection[MigrationFile]) -> Iterator[str]:
    """Warn of each down file whose up file is missing, or that is a migration with an unlucky name."""
    scripts = [path for path in folder.paths if is_sql(path) or is_code(path)]
    versions = {path: file_number(path.name) or file_number(path.parent.name) for path in scripts}
    ups = {version for path, version in versions.items() if not is_down(path)}
    ups |= {file_number(file.name) for file in files}
    for path, version in versions.items():
        if version and version not in ups:
            yield f"{path} is not run, because it is named as a down file, but no migration has its version."


def refuse_only_code(folder: Folder) -> None:
    """Raise Refused for a folder such as Alembic's. It would otherwise count as empty, and so as up to date."""
    is_prisma = Path("migration_lock.toml") in folder.paths
    code = [path for path in folder.paths if is_code(path)]
    if code and not is_prisma and not any(map(is_sql, folder.paths)):
        raise bad_source(
            f"{folder.root} has no SQL files, but code such as {code[0]}. Only its own tool can tell what is pending.",
            NextStep(
                command="Deploy it with `matriarch migrate deploy --tool command -- COMMAND`.",
                resource="Run that tool with `tool: command`.",
            ),
        )


def list_folder(root: Path) -> Folder:
    subfolders = tuple(entry.name for entry in _entries(root) if entry.is_dir())
    return Folder(root, tuple(_walk(root, Path(), frozenset())), subfolders)


def _entries(directory: Path) -> list[os.DirEntry[str]]:
    # Hidden entries include the `..data` folder of a mounted ConfigMap.
    with os.scandir(directory) as entries:
        visible = [entry for entry in entries if entry.name[0] != "." and entry.name != "lost+found"]
    return sorted(visible, key=lambda entry: entry.name)


def _walk(root: Path, relative: Path, ancestors: frozenset[tuple[int, int]]) -> Iterator[Path]:
    status = (root / relative).stat()
    if (identity := (status.st_dev, status.st_ino)) in ancestors:  # a loop of symbolic links
        return
    for entry in _entries(root / relative):
        if not entry.is_dir():
            yield relative / entry.name
        elif entry.name != "node_modules":
            yield from _walk(root, relative / entry.name, ancestors | {identity})
