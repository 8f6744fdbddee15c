"""Recognise how a project migrates its database, by the names of the files in its folder and subfolders."""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from matriarch.common.project_folders import project_folders
from matriarch.migrations.known_tools import PRISMA_MIGRATIONS

_SQL_FOLDERS = ("migrations", "db/migrations", "drizzle", "src/main/resources/db/migration", "db/migration")
# Matriarch names these tools, but runs them only on request: each has a file pattern and its usual command.
_OTHER_TOOLS = (
    ("Knex", "knexfile.*", "npx knex migrate:latest"),
    ("Rails", "db/migrate/*.rb", "bin/rails db:migrate"),
    ("Laravel", "artisan", "php artisan migrate --force"),
    ("Ecto", "priv/repo/migrations", "mix ecto.migrate"),
    ("Flask-Migrate", "migrations/alembic.ini", "flask db upgrade"),
)


@dataclass(frozen=True, slots=True)
class ProjectTool:
    name: str
    tool: Literal["prisma", "sql", "command"]
    migrations: Path | None = None  # relative to the project's root
    command: tuple[str, ...] = ()  # runs in `folder`
    folder: Path = Path()  # relative to the project's root
    suggested_command: str = ""

    @property
    def label(self) -> str:
        place = self.migrations or self.folder
        return f"{self.name} in {place}" if place.parts else self.name


PRISMA_8 = ProjectTool("Prisma 8", "command", command=("npx", "--no", "prisma", "db", "migrate"))


def detect_tool(root: Path) -> ProjectTool | None:
    """Return the project's tool, or None if it has none or several."""
    tools = detect_tools(root)
    return tools[0] if len(tools) == 1 else None


def detect_tools(root: Path) -> list[ProjectTool]:
    """Return the tool of this folder, or else those of its subfolders."""
    if tool := tool_in(root):
        return [tool]
    tools: list[ProjectTool] = []
    for folder in project_folders(root):
        if any(folder.path.is_relative_to(outer_tool.folder) for outer_tool in tools):
            continue
        with contextlib.suppress(OSError):
            if tool := tool_in(root, folder.path):
                migrations = folder.path / tool.migrations if tool.migrations else None
                tools.append(replace(tool, folder=folder.path, migrations=migrations))
    return tools


def tool_in(root: Path, subfolder: Path = Path()) -> ProjectTool | None:
    """Return the tool of exactly this folder, with paths that are relative to it."""
    folder = root / subfolder
    if any(folder.glob("migrations/*/*/ops.json")):  # After an upgrade, prisma/migrations may still exist.
        return PRISMA_8
    if (folder / PRISMA_MIGRATIONS).is_dir() or (folder / "prisma/schema.prisma").is_file():
        return ProjectTool("Prisma", "prisma", PRISMA_MIGRATIONS)
    if any((folder / name / "contract.prisma").is_file() for name in ("prisma", "src/prisma")):
        return PRISMA_8
    if (folder / "alembic.ini").is_file():
        return ProjectTool("Alembic", "command", command=(_python_program(root, folder, "alembic"), "upgrade", "head"))
    if (folder / "manage.py").is_file():
        command = (project_python(root, folder), "manage.py", "migrate", "--noinput")
        return ProjectTool("Django", "command", command=command)
    for name in _SQL_FOLDERS:
        if any((folder / name).rglob("*.sql")):
            is_prisma = (folder / name / "migration_lock.toml").is_file()
            if is_prisma:
                return ProjectTool("Prisma", "prisma", Path(name))
            return ProjectTool("SQL", "sql", Path(name))
    for name, pattern, suggestion in _OTHER_TOOLS:
        if any(folder.glob(pattern)):
            return ProjectTool(name, "command", suggested_command=suggestion)
    return None


def why_no_files(tools: Sequence[ProjectTool]) -> tuple[str, str]:
    """Explain why there is no single folder of SQL files to read, and return the next step too."""
    if not tools:
        return "No migrations were found in this project.", "Name their folder with --migrations."
    if len(tools) > 1:
        labels = ", ".join(tool.label for tool in tools)
        step = "Choose one with --migrations, or run `matriarch init` in its application's folder."
        return f"This project has several sets of migrations: {labels}.", step
    (tool,) = tools
    cause = f"This project uses {tool.label}, whose migrations are not SQL files."
    if tool.command:
        return cause, "Run `matriarch migrate check` or `matriarch migrate deploy`."
    place = f" in {tool.folder}" if tool.folder.parts else ""
    return cause, f"Run `matriarch migrate check --tool command -- {tool.suggested_command}`{place}."


def project_python(root: Path, folder: Path) -> str:
    return _python_program(root, folder, "python" if shutil.which("python") else "python3")


def _python_program(root: Path, folder: Path, name: str) -> str:
    """Prefer the project's virtual environment, which need not be activated. Its path starts at `folder`."""
    paths = (base / environment / "bin" / name for base in (folder, root) for environment in (".venv", "venv"))
    return next((os.path.relpath(path, folder) for path in paths if os.access(path, os.X_OK)), name)
