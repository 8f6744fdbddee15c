"""The `completion` command."""

from __future__ import annotations

import os
from typing import Annotated, Literal

import typer

COMPLETE_VARIABLE = "_MATRIARCH_COMPLETE"
"""The scripts set this variable when they ask the command for candidates."""


def completion(
    shell: Annotated[Literal["bash", "zsh", "fish"], typer.Argument(help="bash, zsh or fish.", metavar="SHELL")],
) -> None:
    """Print the script that completes commands, options and cluster names in a shell.

    Load it with `eval "$(matriarch completion bash)"`, the same for zsh, or `matriarch completion fish | source`.
    """
    from typer._completion_shared import get_completion_script

    typer.echo(get_completion_script(prog_name="matriarch", complete_var=COMPLETE_VARIABLE, shell=shell))


def prepare_completion() -> None:
    """Register the shells, if one is asking. Typer does so only together with its own --install-completion option."""
    if os.environ.get(COMPLETE_VARIABLE):
        from typer.completion import get_completion_inspect_parameters

        get_completion_inspect_parameters()
