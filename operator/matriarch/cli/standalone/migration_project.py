"""Choose what `migrate` applies: the flags decide, then the project's settings, then the files in its folder."""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from matriarch.cli.settings.project import Project
from matriarch.cli.standalone.migrate import Target
from matriarch.cli.terminal import note, usage
from matriarch.common.prisma_project import package_folder
from matriarch.migrations.database import Timeouts
from matriarch.migrations.known_tools import PRISMA_8, PRISMA_MIGRATIONS, detect_tool
from matriarch.migrations.source import Tool

if TYPE_CHECKING:  # It loads the backup engines.
    from matriarch.migrations.other_tools.local_command import LocalCommand


def choose_files(url: str, directory: Path | None, tool: Tool | None, placeholders: Sequence[str]) -> Target:
    parts = [placeholder.partition("=") for placeholder in placeholders]
    if not all(name and sign for name, sign, _ in parts):
        usage("--placeholder takes NAME=VALUE.")
    project = Project.find()
    directory = directory or project.migrations
    tool = tool or project.tool
    if directory is None and not PRISMA_MIGRATIONS.is_dir() and (found := detect_tool(project.root)):
        if found.migrations is not None:
            directory = Path(os.path.relpath(project.root / found.migrations))
            tool = tool or ("sql" if found.tool == "sql" else "prisma")
        elif found != PRISMA_8:  # which has a refusal of its own
            usage(f"This project uses {found.name}. Run `migrate check` or `migrate deploy`, or add --migrations.")
    return Target(url, directory or PRISMA_MIGRATIONS, tool or "prisma", {name: value for name, _, value in parts})


def choose_command(
    url: str, directory: Path | None, tool: str | None, words: Sequence[str], timeouts: Timeouts
) -> LocalCommand | None:
    """Return None if Matriarch applies the files itself."""
    if words and tool != "command":
        usage("To run a command, write --tool command -- COMMAND.")
    folder = Path()
    found = None
    if not words:
        project = Project.find()
        folder = project.root if directory is None else package_folder(directory.absolute()) or project.root
        found = detect_tool(folder)
        if found == PRISMA_8:
            applies = (tool or project.tool) != "sql" and not (directory and any(directory.rglob("*.sql")))
        else:
            applies = not (tool or directory or project.tool or project.migrations)
        if found is None or not found.command or not (applies or tool == "command"):
            return (
                usage("--tool command needs a command, as in -- alembic upgrade head.") if tool == "command" else None
            )
        words = found.command
        note(f"using {found.name}: {shlex.join(words)}")
    from matriarch.migrations.other_tools.local_command import LocalCommand

    return LocalCommand(tuple(words), folder, timeouts, url, redirects_django=bool(found and found.name == "Django"))
