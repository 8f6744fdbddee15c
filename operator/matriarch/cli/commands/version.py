"""The `version` command."""

from __future__ import annotations

import typer

from matriarch import __version__


def version() -> None:
    """Show the version of this program."""
    typer.echo(__version__)
