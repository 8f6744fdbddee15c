"""All commands with their flags, and a way to run them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import typer
from typer.testing import CliRunner

from matriarch.cli.main import build_app


def walk_commands(command: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    yield path, command
    for name, child in getattr(command, "commands", {}).items():
        yield from walk_commands(child, f"{path} {name}".strip())


COMMANDS = dict(walk_commands(typer.main.get_command(build_app())))
FLAGS = {path: {flag for option in command.params for flag in option.opts} for path, command in COMMANDS.items()}


def run(line: str) -> Any:
    return CliRunner().invoke(build_app(), line.split(), catch_exceptions=False)
