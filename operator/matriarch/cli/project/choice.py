"""Choose the database for `matriarch init`: ask if the project has several, and name those that are left out."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

import typer

from matriarch.cli.project.candidates import Candidate, Rank, distinct, unattended_choice
from matriarch.cli.project.discovery import Discovery
from matriarch.cli.settings.project import PROJECT_FILE, DatabaseChoice
from matriarch.cli.settings.sources.reference import services_behind
from matriarch.cli.terminal import note, printable, usage, warn
from matriarch.migrations.project_tool import ProjectTool

_MAX_LISTED = 20
_USE_URL = "add --url file:./dev.db or --url postgresql://user@host/database"


def choose_database(root: Path, tool: ProjectTool | None) -> Candidate:
    discovery = Discovery(root, tool)
    discovery.search()
    warn(*discovery.doubts)
    candidates = distinct(discovery.candidates)[:_MAX_LISTED]
    if not candidates:
        usage(
            "No database was found in this folder's settings, Compose files or SQLite files. Create the application's "
            f".env or its database first, or {_USE_URL}."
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


def require_published_port(root: Path, candidate: Candidate) -> None:
    if services := services_behind(root, candidate.file, candidate.url):
        usage(
            f"{candidate.origin} leads to the Compose service {services[0].name}, which has no single published port. "
            'Add `ports: ["127.0.0.1:5432:5432"]` to the service and start it again, or run Matriarch in its network.'
        )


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
