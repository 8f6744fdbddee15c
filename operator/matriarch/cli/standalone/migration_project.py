"""Choose what `migrate` applies: the flags decide, then the project's settings, then the files in its folder."""

from __future__ import annotations

import contextlib
import os
import shlex
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from matriarch.cli.standalone.migrate import Target
from matriarch.cli.terminal import usage
from matriarch.common.console import note
from matriarch.common.errors import Refused
from matriarch.common.prisma_project import package_folder
from matriarch.migrations.database import Timeouts
from matriarch.migrations.known_tools import PRISMA_MIGRATIONS
from matriarch.migrations.other_tools.redirection import ApplicationSettings
from matriarch.migrations.project_tool import PRISMA_8, detect_tool, detect_tools, tool_in, why_no_files
from matriarch.migrations.source import Tool
from matriarch.settings.project import DatabaseChoice, Project
from matriarch.settings.sources.dotenv import read_layers, read_values

if TYPE_CHECKING:  # It loads the backup engines.
    from matriarch.migrations.other_tools.local_command import LocalCommand

_NOT_PASSED_ON = ("BACKUP_", "PG")  # Matriarch's own secrets, and libpq's variables, which lead to the real server


def choose_files(url: str, directory: Path | None, tool: Tool | None, placeholders: Sequence[str]) -> Target:
    values: dict[str, str] = {}
    for placeholder in placeholders:
        name, separator, value = placeholder.partition("=")
        if not name or not separator:
            usage("--placeholder takes NAME=VALUE.")
        values[name] = value

    project = Project.find()
    directory = directory or project.migrations
    tool = tool or project.tool
    if directory is None and not PRISMA_MIGRATIONS.is_dir():
        tools = detect_tools(project.root)
        if len(tools) == 1 and tools[0].migrations is not None:
            directory = Path(os.path.relpath(project.root / tools[0].migrations))
            tool = tool or ("sql" if tools[0].tool == "sql" else "prisma")
        elif tools and tools != [PRISMA_8]:  # Prisma 8 is refused later, with its own message.
            usage(" ".join(why_no_files(tools)))
    return Target(url, directory or PRISMA_MIGRATIONS, tool or "prisma", values)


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
        package = package_folder(directory.absolute()) if directory else None
        folder = package or project.root
        detected = tool_in(folder) if directory or project.migrations else detect_tool(folder)
        if detected == PRISMA_8:
            runs_by_default = (tool or project.tool) != "sql" and not (directory and any(directory.rglob("*.sql")))
        else:
            runs_by_default = not (tool or directory or project.tool or project.migrations)
        if detected is None or not detected.command or not (runs_by_default or tool == "command"):
            if tool == "command":
                usage("--tool command needs a command, as in -- alembic upgrade head.")
            return None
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
        configured = project.database(None, quiet=True)
        if configured and configured.address not in [database.address for database in databases]:
            databases.append(configured)
        # An exported DATABASE_URL may name staging, while the tool reads production from a variable of its own.
        saved = project.saved_database()
        if saved and saved.address not in [database.address for database in databases]:
            databases.append(saved)
    # A script such as `npm run migrate` may change to the tool's folder first.
    tool_folders = [project.root / tool.folder for tool in detect_tools(project.root)]
    folders = list(dict.fromkeys([folder, project.root, *tool_folders]))
    files = {path: values for directory in folders for path, values in project.application_variables(directory).items()}
    default_files: dict[str, str] = {}
    with contextlib.suppress(OSError, Refused):
        default_files = read_values(folder / ".env", folder / ".env.local")
    return ApplicationSettings(
        sources=[dict(os.environ), *files.values()],
        real_urls=[database.url for database in databases],
        folders=folders,
        loaded_by_default=default_files | dict(os.environ),
        passed_on=_variables_to_pass_on([folder / ".env", project.root / ".env"], files.values()),
        dotenv_files=list(files),
    )


def _variables_to_pass_on(paths: Sequence[Path], all_files: Collection[Mapping[str, str]]) -> dict[str, str]:
    """Return the variables of `.env` for a tool that does not load the file, because a start script exports it."""
    variables = {}
    with contextlib.suppress(OSError, Refused):
        for name, variable in read_layers(*paths).items():
            # A tool that does load its files would prefer an exported value to that of `.env.local`.
            is_overridden = any(file.get(name, variable.text) != variable.text for file in all_files)
            if not (variable.problem or is_overridden or name.startswith(_NOT_PASSED_ON)):
                variables[name] = variable.text
    return variables
