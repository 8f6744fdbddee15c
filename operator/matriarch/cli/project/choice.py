"""Choose the database for `matriarch init`: ask if the project has several, and name those that are left out."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

import typer

from matriarch.cli.project import backup_service
from matriarch.cli.project.candidates import Candidate, Rank, distinct, is_auxiliary, unattended_choice
from matriarch.cli.project.discovery import Discovery
from matriarch.cli.terminal import fail, usage
from matriarch.common.console import note, printable, warn
from matriarch.common.database_url import sqlite_path
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.migrations.project_tool import ProjectTool
from matriarch.settings.project import PROJECT_FILE, DatabaseChoice
from matriarch.settings.sources.reference import services_behind

_MAX_LISTED = 20
_USE_URL = "add --url file:./dev.db or --url postgresql://user@host/database"
_URL_IN_CONTAINER = "`matriarch init --url file:PATH`, with its path in the container, prints the service to add."


def choose_database(root: Path, tool: ProjectTool | None) -> Candidate:
    discovery = Discovery(root, tool)
    discovery.search()
    warn(*discovery.doubts)
    candidates = distinct(discovery.candidates)[:_MAX_LISTED]
    _report_unreachable(root, candidates)
    if not candidates:
        folders = ", ".join(backup_service.data_folders(root))
        in_volume = printable(f" Is it a SQLite file in a Compose volume, at {folders}? {_URL_IN_CONTAINER}")
        usage(
            "No database was found in this folder's settings, Compose files or SQLite files. Create the application's "
            f".env or its database first, or {_USE_URL}.{in_volume if folders else ''}"
        )
    chosen = unattended_choice(candidates, has_doubts=bool(discovery.doubts))
    is_only_one = all(each.rank is Rank.AUXILIARY for each in candidates[1:])
    is_clear = chosen is not None and (is_only_one or os.environ.get("DATABASE_URL"))
    if not is_clear and sys.stdin.isatty():
        return _ask(candidates)
    if chosen is None:
        if len(candidates) == 1:
            require_published_port(root, candidates[0])
        lines = "".join(f"  {_describe(each)}\n      {_command_for(each)}\n" for each in candidates)
        usage(f"It is unclear which database the application uses:\n{lines}Run one of these commands, or {_USE_URL}.")
    if chosen.is_guess:
        warn(
            f"No setting was found that names {DatabaseChoice(chosen.url).address}. Check that the application uses it."
        )
    for other in candidates[1:]:
        if other.rank is not Rank.AUXILIARY:
            step = f"To use it instead, remove {PROJECT_FILE} and run `{_command_for(other)} --store NEW_FOLDER`."
            warn(f"Also found, and not backed up: {_describe(other)}. {step}")
        elif other.identity.server or os.path.lexists(other.identity.name):
            note(f"Left out:   {_describe(other)}")
    return chosen


def _report_unreachable(root: Path, candidates: Sequence[Candidate]) -> None:
    """Print the backup service if the project's only database is open to containers alone. Name any others."""
    files = [file for file in backup_service.volume_files(root) if not is_auxiliary(str(file.path))]
    servers = [
        each for each in candidates if services_behind(root, each.file, each.url) and not is_auxiliary(each.origin)
    ]
    is_only_one = len(files) + len(servers) == 1 and all(each.rank is Rank.AUXILIARY for each in candidates)
    if is_only_one and servers:
        require_published_port(root, servers[0])
    if is_only_one and files:
        _refuse_volume_file(files[0])
    for file in files:
        warn(f"Also found: {file}, which needs a backup service. {_URL_IN_CONTAINER}")


def require_published_port(root: Path, candidate: Candidate) -> None:
    if services := services_behind(root, candidate.file, candidate.url):
        backup_service.print_for_postgresql(services[0], candidate.url)
        usage(
            f"Nothing is backed up yet: {candidate.origin} leads to the Compose service {services[0].name}, which has "
            'no single published port. Add the service above, or publish `ports: ["127.0.0.1:5432:5432"]`, start the '
            "database again and repeat this command."
        )


def refuse_if_in_volume(root: Path, url: str) -> None:
    """The file of `url` does not exist on this machine. Print the backup service if a Compose volume has it."""
    named = backup_service.volume_files(root)
    files = backup_service.volume_files(root, url) or [
        file for file in named if file.path.name == sqlite_path(url).name
    ]
    if files:
        _refuse_volume_file(files[0], Reason.DATABASE_NOT_FOUND)


def _refuse_volume_file(file: backup_service.VolumeFile, reason: str = "Usage") -> NoReturn:
    backup_service.print_for_sqlite(file)
    message = f"Nothing is backed up yet: only a container can open {file}. Add the service above."
    fail(Refused(message, reason=reason))


def _ask(candidates: Sequence[Candidate]) -> Candidate:
    numbered = {str(number): each for number, each in enumerate(candidates, 1)}
    note("These databases were found:")
    for number, each in numbered.items():
        note(f"  {number}. {_describe(each)}")
    while (answer := typer.prompt("Which one should be backed up?", prompt_suffix=" ", err=True)) not in numbered:
        note(f"Enter a number from 1 to {len(numbered)}, or press Ctrl-C and use --url.")
    return numbered[answer]


def _describe(candidate: Candidate) -> str:
    return printable(f"{DatabaseChoice(candidate.url).address}, from {candidate.origin}")


def _command_for(candidate: Candidate) -> str:
    if candidate.reference is not None:
        return printable(f"matriarch init --from {shlex.quote(str(candidate.reference))}")
    url = "URL" if candidate.identity.server else shlex.quote(f"file:{candidate.identity.name}")
    return printable(f"matriarch init --url {url}")
