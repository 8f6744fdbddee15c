"""Render docs/reference/cli.md from the help texts of the `matriarch` command."""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator

from typer.core import TyperCommand, TyperGroup
from typer.main import get_group

from matriarch.cli.main import build_app
from matriarch.cli.terminal import Exit

_TOP = """\
<!-- Generated from operator/matriarch/cli/ by `make generate`. Change it there. -->
# Command line

The command is installed as `matriarch` and as the plugin `kubectl matriarch`. Every subcommand accepts `--help`.

Each command that takes `--namespace` also takes `--context` and `--kubeconfig FILE`. They default to the current
context, and to KUBECONFIG or ~/.kube/config.

With `-o json`, a command that fails without a result prints `{"error": {"reason": "…", "message": "…"}}`.

| Exit code | Meaning |
|---|---|
"""

_EXIT_CODES = {
    Exit.OK: "Success.",
    Exit.DEGRADED: "The command failed, or found an unhealthy cluster or a damaged backup.",
    Exit.USAGE: "Invalid usage, or a missing or invalid key.",
    Exit.NOT_FOUND: "The resource, backup or bucket was not found.",
    Exit.UNREACHABLE: "The store or server is unreachable.",
    Exit.INTERRUPTED: "Interrupted.",
}


def page() -> str:
    """Return the whole page. An exit code without a description raises KeyError."""
    exit_codes = "".join(f"| {code.value} | {_EXIT_CODES[code]} |\n" for code in Exit)
    return _TOP + exit_codes + "".join(_sections(get_group(build_app()), "matriarch"))


def _sections(command: TyperCommand | TyperGroup, path: str) -> Iterator[str]:
    """Yield the section of a command, then those of its subcommands."""
    context = command.make_context(path, [], resilient_parsing=True)
    text, _, preformatted = inspect.cleandoc(command.help or "").partition("\n\n\b\n")
    yield f"\n## {path}\n\n{_escape(text)}\n"
    if preformatted:
        yield f"\n```text\n{preformatted}\n```\n"
    usage = " ".join([path, *command.collect_usage_pieces(context)])
    yield f"\n```text\n{usage}\n```\n"
    parameters = [parameter for parameter in command.params if parameter.name not in ("kube_context", "kubeconfig")]
    records = [record for parameter in parameters if (record := parameter.get_help_record(context))]
    if records:
        yield "\n| Argument or option | Description |\n|---|---|\n"
    for name, description in records:
        # A table cell cannot hold a line break or a bare "|", which separates choices.
        cell = _escape(" ".join(description.split())).replace("|", "\\|")
        yield f"| `{name.replace('|', ', ')}` | {cell} |\n"
    if isinstance(command, TyperGroup):
        for name, subcommand in sorted(command.commands.items()):
            if isinstance(subcommand, TyperCommand | TyperGroup) and not subcommand.hidden:
                yield from _sections(subcommand, f"{path} {name}")


def _escape(text: str) -> str:
    """Protect help text from Markdown: options become code spans, and `<` and `*` stay literal."""
    replacements = {"<": "&lt;", "*": "\\*"}

    def replace(found: re.Match[str]) -> str:
        return found[0] if found[0].startswith("`") else replacements.get(found[0], f"`{found[0]}`")

    code_span = r"`[^`]*`"
    option = r"(?<![\w-])--[a-z][a-z-]*"
    return re.sub(f"{code_span}|{option}|[<*]", replace, text)
