"""Choose what `migrate` applies: the flags decide, then the project's settings, then the files in its folder."""

from __future__ import annotations

import contextlib
import os
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from matriarch.cli.settings.project import DatabaseChoice, Project
from matriarch.cli.standalone.migrate import Target
from matriarch.cli.terminal import note, usage
from matriarch.common.errors import Refused
from matriarch.common.prisma_project import package_folder
from matriarch.migrations.database import Timeouts
from matriarch.migrations.known_tools import PRISMA_MIGRATIONS
from matriarch.migrations.other_tools.redirection import ApplicationSettings
from matriarch.migrations.project_tool import PRISMA_8, detect_tool, detect_tools, tool_in, why_no_files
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
    if directory is None and not PRISMA_MIGRATIONS.is_dir():
        tools = detect_tools(project.root)
        if len(tools) == 1 and tools[0].migrations is not None:
            directory = Path(os.path.relpath(project.root / tools[0].migrations))
            tool = tool or ("sql" if tools[0].tool == "sql" else "prisma")
        elif tools and tools != [PRISMA_8]:  # which has a refusal of its own
            usage(" ".join(why_no_files(tools)))
    return Target(url, directory or PRISMA_MIGRATIONS, tool or "prisma", {name: value for name, _, value in parts})


def choose_command(
    url: str, directory: Path | None, tool: str | None, words: Sequence[str], timeouts: Timeouts
) -> LocalCommand | None:
    """Return None if Matriarch applies the files itself."""
    if words and tool != "command":
        usage("To run a command, write --tool command -- COMMAND.")
    folder = Path()
    detected = None
    if not words:
        project = Project.find()
        folder = project.root if directory is None else package_folder(directory.absolute()) or project.root
        detected = tool_in(folder) if directory or project.migrations else detect_tool(folder)
        if detected == PRISMA_8:
            applies = (tool or project.tool) != "sql" and not (directory and any(directory.rglob("*.sql")))
        else:
            applies = not (tool or directory or project.tool or project.migrations)
        if detected is None or not detected.command or not (applies or tool == "command"):
            return (
                usage("--tool command needs a command, as in -- alembic upgrade head.") if tool == "command" else None
            )
        words = detected.command
        folder /= detected.folder
        note(f"using {detected.label}: {shlex.join(words)}")
    from matriarch.migrations.other_tools.local_command import LocalCommand

    is_django = detected is not None and detected.name == "Django"
    settings = _application_settings(url, folder.absolute())
    return LocalCommand(tuple(words), folder, timeouts, url, redirects_django=is_django, settings=settings)


def _application_settings(url: str, folder: Path) -> ApplicationSettings:
    """Gather every place from which a command in this folder may take its database."""
    project = Project.find()
    databases = [DatabaseChoice(url)] if url else []
    with contextlib.suppress(Refused):  # With --url or --empty, the project's own setting need not be valid.
        own = project.database(None, quiet=True)
        if own and own.address not in [database.address for database in databases]:
            databases.append(own)
    # A script such as `npm run migrate` may change to the tool's folder first.
    tool_folders = [project.root / tool.folder for tool in detect_tools(project.root)]
    folders = list(dict.fromkeys([folder, project.root, *tool_folders]))
    files = [variables for each in folders for variables in project.application_variables(each)]
    return ApplicationSettings([dict(os.environ), *files], [database.url for database in databases], folders)
